"""The Weights & Biases tracker, in online or offline mode."""

import logging
import math
import os
import shutil
import sys
import tempfile
import textwrap
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import Any, Literal

import numpy as np
import wandb

from ...analysis.report.document import Chart
from ...core.components.user_code.functions import hide_packed_functions
from ...core.storage import Storage
from ...core.system.credentials import redact_secrets
from ...core.system.error_messages import end_sentence, format_one_line
from ...core.system.share_links import hide_links
from ...errors import RunError
from . import charts, records
from .metadata import TIME_KEY, get_directory_name, resolve_location, sanitize_name
from .options import TrackingOptions
from .results import TrackedResults
from .staged_files import stage_files_in
from .wandb_session import hide_agent, shut_down_service

logger = logging.getLogger(__name__)

MAX_ALERT_TITLE_LENGTH = 63
PATIENCE_S = 30
"""The timeout for starting a run. The upload at the end may take four times as long. Data that is
not uploaded in time stays on disk for `pixel-quorum sync`."""
ELAPSED_TIME_KEY = "run/seconds"
PRIVATE_SETTINGS: dict[str, Any] = {"x_disable_meta": True, "disable_git": True, "save_code": False}
"""With these, W&B does not describe the process, its repository and its code."""


class WandbRun:
    """An open run of W&B.

    In online mode, an existing run with the same ID is resumed. If W&B cannot be reached, the run
    becomes an offline run.

    Attributes:
        run_id: The ID to record, which is new if the server has refused the requested ID.
    """

    def __init__(self, options: TrackingOptions, job: str, run_id: str, config: Mapping[str, Any]):
        self.run_id = run_id
        self._storage = Storage(options.out)
        self._is_online = options.mode == "online"
        # W&B needs a local directory in which it can change modes. Otherwise `close` copies it.
        self._is_in_place = self._storage.is_local and _allows_chmod(self._storage.path())
        self._local_directory = self._storage.path() if self._is_in_place else tempfile.mkdtemp()
        name = get_directory_name(options.out)
        entity = redact_secrets(options.entity)
        arguments = {
            "project": sanitize_name("project", redact_secrets(options.project)),
            "entity": entity,
            "group": sanitize_name("label", redact_secrets(options.group) or name),
            "job_type": job,
            "tags": [sanitize_name("tag", str(tag)) for tag in redact_secrets(options.tags) if tag],
            "id": run_id,
            "dir": self._local_directory,
        }
        if options.run_label:
            name += f"-{options.run_label}"
        if self._is_online:
            is_resumed = any(x.id == run_id for x in records.read_records(self._storage))
            try:
                self.run = self._start_online(name, arguments, options.private, is_resumed)
            except Exception as error:
                self._switch_to_offline("W&B could not start an online run", error)
                # The same service would refuse a second run with this ID, and so may the server.
                if not shut_down_service() or is_resumed:
                    arguments["id"] = records.create_run_id(run_id, "offline")
        if not self._is_online:
            name += "" if options.run_label else f"-{job}"
            self.run = _init_run("offline", name, arguments, options.private)
        self._run_folder = Path(self.run.dir).parent
        self.run.config.update(dict(config), allow_val_change=True)
        self.run.define_metric("run/*", step_metric=ELAPSED_TIME_KEY)
        self._entity = (self.run.entity if self._is_online else None) or entity
        if self._is_online and self._entity:
            charts.publish_preset(self._entity)

    def log_progress(self, progress: Mapping[str, Any]) -> None:
        """Log the progress as metrics that are plotted over the elapsed seconds."""
        self.run.log(
            {
                ELAPSED_TIME_KEY: progress["seconds"],
                "run/images": progress["done"],
                "run/in_flight": progress["in_flight"],
                "run/share": progress["share"],
                "run/forwards_per_s": progress["forwards_per_s"],
                "run/images_per_s": sum(actor["images_per_s"] for actor in progress["actors"]),
                "run/failed_rows": progress["failed_rows"],
            }
        )

    def numbers(self, values: Mapping[str, Any]) -> None:
        """Log final values by storing them in the run's summary."""
        self.run.summary.update(_sanitize_keys(values))

    def log_history(self, steps: Sequence[Mapping[str, Any]]) -> None:
        """Log the steps that the run lacks. The summary keeps no value of an earlier step."""
        for values in steps[min(self.run.step, len(steps) - 1) :]:
            # W&B would stamp an earlier step with the time at which it is logged again.
            stamp = {"_timestamp": values[TIME_KEY]} if TIME_KEY in values else {}
            self.run.log(_sanitize_keys(values) | stamp)
        self.numbers({key: steps[-1].get(key) for values in steps for key in values})

    def log_artifact(self, name: str, kind: str, paths: Sequence[str], uses: Sequence[str]) -> None:
        """Log an artifact with references to those of the paths that exist.

        W&B can declare `uses` as inputs only online. For offline runs, `pixel-quorum sync` does it.

        No files are uploaded. Files in an object store are named in the artifact's metadata,
        because W&B would query the store for a reference, using its own client library.
        """
        if self._is_online:
            for input_name in uses:
                self.run.use_artifact(f"{input_name}:latest")
        artifact = wandb.Artifact(name, type=kind)
        location = resolve_location(self._storage.out)
        existing = [path for path in paths if self._storage.fs.exists(self._storage.path(path))]
        if self._storage.is_local:
            for path in filter(self._is_free_of_links, existing):
                artifact.add_reference(
                    f"file://{location}/{path}", name=path, checksum=False, max_objects=1_000_000
                )
        elif existing:
            artifact.metadata = {
                "location": hide_links(redact_secrets(location)),
                "paths": hide_links(existing),
            }
        self.run.log_artifact(artifact)

    def log_results(self, results: TrackedResults) -> None:
        """Log a study's curves as custom charts and hidden metrics, and its tables and values."""
        for axis in dict.fromkeys(chart.axis for chart in results.charts.values()):
            self._log_curve_points(axis, [x for x in results.charts.values() if x.axis == axis])
        # The folder of any other run is moved before a later upload.
        is_folder_final = self._is_in_place and not self._is_online
        with stage_files_in(self._run_folder) if is_folder_final else nullcontext():
            for key, chart in results.charts.items():
                self.run.log({key: charts.build_custom_chart(chart, self._entity)})
            for key, rows in results.tables.items():
                plot = results.plots.get(key, "")
                self.run.log({key: charts.build_panel(key, plot, _build_table(rows))})
        self._log_final_values(results)

    def send_alert(self, title: str, text: str, level: str) -> None:
        """Raise a W&B alert, which W&B delivers by email or chat."""
        if len(title) > MAX_ALERT_TITLE_LENGTH:
            text = f"{title}\n{text}"
            title = textwrap.shorten(title, MAX_ALERT_TITLE_LENGTH, placeholder=" ...")
        self.run.alert(title=title, text=text, level=level)

    def close(self, *, failed: bool = False) -> None:
        """Finish the run. If its upload fails or times out, keep it as an offline run.

        Raises:
            RunError: If an offline run cannot be copied to the run directory.
        """
        try:
            self.run.finish(exit_code=int(failed))
        except Exception as error:  # The upload timed out, or W&B's service process has ended.
            if isinstance(error, ConnectionError):
                shut_down_service()
            if self._is_online:
                self._switch_to_offline("W&B did not receive the whole run", error)
                folder = self._run_folder
                folder.rename(folder.with_name(f"offline-{folder.name}"))
        if not self._is_in_place:
            self._move_offline_runs_to_storage()

    def _start_online(
        self, name: str, arguments: Mapping[str, Any], is_private: bool, is_resumed: bool
    ) -> Any:
        """Start an online run. W&B refuses the ID of a deleted run for ever, in several ways."""
        try:
            return _init_run("online", name, arguments, is_private)
        except Exception:
            if not is_resumed:
                raise
        new_id = records.create_run_id(self.run_id.partition("-")[0], "online")
        run = _init_run("online", name, {**arguments, "id": new_id}, is_private)
        logger.error("W&B cannot resume the run %s, so it continues as %s.", self.run_id, new_id)
        records.replace_run_id(self._storage, self.run_id, new_id)
        self.run_id = new_id
        return run

    def _is_free_of_links(self, path: str) -> bool:
        """Check that no file at a path is named after a share link, as a file of rows may be."""
        files = self._storage.fs.find(self._storage.path(path))
        return hide_links(files) == files

    def _switch_to_offline(self, problem: str, error: Exception) -> None:
        """Treat the run as offline from now on, and tell the user how to upload it later."""
        self._is_online = False
        logger.error(
            "%s: %s The run is kept, and `pixel-quorum sync out=%s` uploads it.",
            problem,
            end_sentence(format_one_line(error)),
            self._storage.out,
        )

    def _move_offline_runs_to_storage(self) -> None:
        """Copy offline runs to the run directory, and delete the temporary directory.

        If a copy fails, `RunError` is raised and the temporary directory is kept.
        """
        for directory in Path(self._local_directory).glob("wandb/offline-run-*"):
            shut_down_service()  # The service may keep writing files until it has ended.
            destination = self._storage.path("wandb", directory.name)
            try:
                self._storage.fs.put(f"{directory}/", f"{destination}/", recursive=True)
            except Exception as error:
                raise RunError(
                    f"The directory {destination} cannot be written: "
                    f"{end_sentence(format_one_line(error))} The W&B run stays in {directory}, "
                    f"and `pixel-quorum sync out={self._local_directory}` uploads it."
                ) from None
        shutil.rmtree(self._local_directory, ignore_errors=True)

    def _log_final_values(self, results: TrackedResults) -> None:
        """Log a study's numbers and texts, telling W&B for each mean which direction is best."""
        values = _sanitize_keys(results.values)
        directions = {
            sanitize_name("key", name): direction
            for name, direction in results.directions.items()
            if name in results.values
        }
        for key, direction in directions.items():
            self._define_hidden_metric(key, summary=direction)
        self.run.log({key: values[key] for key in directions})
        self.numbers({key: value for key, value in values.items() if key not in directions})

    def _log_curve_points(self, axis: str, axis_charts: Sequence[Chart]) -> None:
        """Log every point of the charts with this x axis, so that users can build panels.

        The metrics get neither an automatic panel nor an entry in the summary.
        """
        series = {}
        for chart in axis_charts:
            for title, band in chart.lines.items():
                name = f"curve/{chart.name}/{title}/{chart.quantity}"
                series[sanitize_name("key", name)] = band.mean_G
                series[sanitize_name("key", f"{name}_low")] = band.low_G
                series[sanitize_name("key", f"{name}_high")] = band.high_G
        axis = sanitize_name("key", axis)
        self._define_hidden_metric(axis, summary="none")
        series = {key: values_G for key, values_G in series.items() if not np.isnan(values_G).all()}
        for key in series:
            self._define_hidden_metric(key, summary="none", step_metric=axis)
        for index, x in enumerate(axis_charts[0].x_G):
            points = {key: float(values_G[index]) for key, values_G in series.items()}
            self.run.log(
                {axis: float(x)} | {key: y for key, y in points.items() if not math.isnan(y)}
            )

    def _define_hidden_metric(self, key: str, **metric_options: str) -> None:
        """Define a metric that gets no automatic panel."""
        self.run.define_metric(key, hidden=True, **metric_options)


def _sanitize_keys(values: Mapping[str, Any]) -> dict[str, Any]:
    return {sanitize_name("key", name): value for name, value in values.items()}


def _init_run(
    mode: Literal["online", "offline"], name: str, arguments: Mapping[str, Any], is_private: bool
) -> Any:
    """Start a W&B run and return it. Only an online run is resumed, because that needs a server.

    Offline, this sets `WANDB_ERROR_REPORTING=false` for the rest of the process.
    """
    if mode == "offline":
        # W&B's error reports would open connections, which an offline run must not do.
        os.environ["WANDB_ERROR_REPORTING"] = "false"
    original_argv = sys.argv
    # W&B stores the command line.
    shown = hide_links(redact_secrets(hide_packed_functions(sys.argv)))
    sys.argv = sys.argv[:1] if is_private else shown
    try:
        with hide_agent():
            return wandb.init(
                mode=mode,
                name=sanitize_name("label", name),
                reinit="create_new",  # The process may be a caller's, with a run of its own.
                resume="allow" if mode == "online" else None,
                settings=wandb.Settings(
                    silent=True,
                    console="off",
                    # Listing the packages is slow, and the run that computes the rows has them.
                    x_save_requirements=arguments["job_type"] not in ("aggregate", "cell"),
                    init_timeout=PATIENCE_S,
                    finish_timeout=4 * PATIENCE_S,
                    finish_timeout_raises=True,
                    **(PRIVATE_SETTINGS if is_private else {}),
                ),
                **arguments,
            )
    finally:
        sys.argv = original_argv


def _allows_chmod(folder: str) -> bool:
    """Create a folder, and check whether the modes of its files can change, unlike on SMB."""
    Path(folder).mkdir(parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile(dir=folder, prefix=".") as file:
        try:
            os.chmod(file.name, 0o640)
        except OSError:
            return False
    return True


def _build_table(rows: Sequence[Mapping[str, Any]]) -> Any:
    """Convert rows with equal keys into a W&B table. A uint8 (H, W, 3) array becomes an image.

    There must be at least one row, and all rows must have their keys in the same order.
    """
    # W&B stores a picture once for each `Image` object, and many rows share their arrays.
    arrays = {id(x): x for row in rows for x in row.values() if isinstance(x, np.ndarray)}
    images = {key: wandb.Image(array, file_type="jpg") for key, array in arrays.items()}
    data: list[Any] = [[images.get(id(value), value) for value in row.values()] for row in rows]
    return wandb.Table(columns=list[Any](rows[0]), data=data)
