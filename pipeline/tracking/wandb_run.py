"""Open, fill and close a W&B run."""

import logging
import os
import shutil
import sys
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Literal

import numpy as np
import wandb
from wandb.sdk.artifacts.artifact_manifest_entry import ArtifactManifestEntry
from wandb.sdk.lib.paths import LogicalPath

from pipeline.errors import RunError
from pipeline.statistics import fill_missing_columns
from pipeline.storage import Storage
from pipeline.studies import Chart, StudySummary
from pipeline.system.credentials import redact_secrets
from pipeline.system.error_messages import format_one_line
from pipeline.tracking import charts, metadata
from pipeline.tracking.metadata import sanitize_name

logger = logging.getLogger(__name__)

PATIENCE_S = 30
"""Seconds that W&B may take to answer at the beginning, and four times that to upload at the end;
what is not uploaded stays on disk for pixel-quorum sync."""
CLOCK = "run/seconds"


class WandbRun:
    """A run that is open."""

    def __init__(
        self,
        settings: Mapping[str, Any],
        job: str,
        id: str,
        config: Mapping[str, Any],
    ):
        """Online a run of this id goes on, if there is one; where W&B does not answer, the run is
        an offline one."""
        tracking = redact_secrets(settings["tracking"])
        self._place = Storage(settings["out"])
        self._online = tracking["mode"] == "online"
        self._folder = self._place.path() if self._place.is_local else tempfile.mkdtemp()
        Path(self._folder).mkdir(parents=True, exist_ok=True)
        called = metadata.get_directory_name(settings["out"])
        about = {
            "project": sanitize_name("project", tracking["project"]),
            "entity": tracking["entity"],
            "group": sanitize_name("label", tracking["group"] or called),
            "job_type": job,
            "tags": [sanitize_name("tag", str(tag)) for tag in tracking["tags"] if tag],
            "id": id,
            "dir": self._folder,
        }
        if self._online:
            try:
                self.run = _opened("online", about | {"name": sanitize_name("label", called)})
            except Exception as error:
                logger.warning("W&B: %s; %s", format_one_line(error), self._later)
                self._online = False
                _forget_service()  # which would not begin another run of this id
        if not self._online:
            self.run = _opened(
                "offline", about | {"name": sanitize_name("label", f"{called}-{job}")}
            )
        self.run.config.update(redact_secrets(config), allow_val_change=True)
        self.run.define_metric("run/*", step_metric=CLOCK)
        self._entity = (self.run.entity if self._online else None) or tracking["entity"]
        if self._online and self._entity:
            charts.publish_preset(self._entity)

    def log_progress(self, told: Mapping[str, Any]) -> None:
        """What progress.json says, over the seconds of the run."""
        self.run.log(
            {
                CLOCK: told["seconds"],
                "run/images": told["done"],
                "run/in_flight": told["in_flight"],
                "run/share": told["share"],
                "run/forwards_per_s": told["forwards_per_s"],
                "run/images_per_s": sum(actor["images_per_s"] for actor in told["actors"]),
                "run/failed_rows": told["failed_rows"],
            }
        )

    def numbers(self, numbers: Mapping[str, Any]) -> None:
        """Into the summary."""
        self.run.summary.update(dict(numbers))

    def log_artifact(self, name: str, kind: str, paths: Sequence[str], uses: Sequence[str]) -> None:
        """What lies below <out>, by reference; online, artifacts that it stands on are inputs of
        this run (offline W&B cannot say so: pixel-quorum sync does)."""
        if self._online:
            for other in uses:
                self.run.use_artifact(f"{other}:latest")
        made = wandb.Artifact(name, type=kind)
        for path in paths:
            if not self._place.fs.exists(self._place.path(path)):
                continue
            where = f"{metadata.resolve_location(self._place.out)}/{path}"
            if self._place.is_local:
                made.add_reference(
                    f"file://{where}", name=path, checksum=False, max_objects=1_000_000
                )
            else:  # add_reference would ask the store, by a library of its own
                entry = ArtifactManifestEntry(path=LogicalPath(path), ref=where, digest=where)
                made.manifest.add_entry(entry)
        self.run.log_artifact(made)

    def log_study(self, found: StudySummary, samples: int) -> None:
        """Curves, in charts with intervals and as a hidden history over their axis; the table, so
        many photographs, and numbers with the direction in which they are better."""
        for axis in dict.fromkeys(chart.axis for chart in found.charts):
            self._history(axis, [chart for chart in found.charts if chart.axis == axis])
        for chart in found.charts:
            drawn = charts.build_custom_chart(chart, self._entity)
            self.run.log({f"curves/{chart.name}/{chart.quantity}": drawn})
        if found.rows:
            self.run.log({found.name: _table(fill_missing_columns(found.rows))})
        if samples and (rows := fill_missing_columns(list(found.build_samples(samples)))):
            self.run.log({f"{found.name}/images": _table(rows)})
        numbers = {sanitize_name("key", name): number for name, number in found.numbers.items()}
        aims = {
            sanitize_name("key", name): way
            for name, way in found.directions.items()
            if name in found.numbers
        }
        for name, way in aims.items():
            self._hide(name, summary=way)
        self.run.log({name: numbers[name] for name in aims})
        self.numbers({name: number for name, number in numbers.items() if name not in aims})
        self.numbers(found.texts)

    def send_alert(self, title: str, text: str, level: str) -> None:
        """As W&B sends it by mail or chat; `level`: INFO, WARN or ERROR."""
        self.run.send_alert(title=title, text=text, level=level)

    def close(self, *, failed: bool = False) -> None:
        """Upload what is left, for a while; what W&B has not taken by then is an offline run. Where
        <out> is a store, the files of offline runs go there."""
        try:
            self.run.finish(exit_code=int(failed))
        except Exception as error:  # a TimeoutError, or W&B's own process has ended
            if isinstance(error, ConnectionError):
                _forget_service()
            if self._online:
                logger.warning("W&B has not taken all of the run: %s; %s", error, self._later)
                self._online = False
                files = Path(self.run.dir).parent
                files.rename(files.with_name(f"offline-{files.name}"))
        if self._place.is_local:
            return
        for files in Path(self._folder).glob("wandb/offline-run-*"):
            _forget_service()  # until it has ended, it may still be writing
            to = self._place.path("wandb", files.name)
            try:
                self._place.fs.put(f"{files}/", f"{to}/", recursive=True)
            except Exception as error:
                stays = f"the W&B run stays in {files}"
                raise RunError(
                    f"{to} cannot be written: {format_one_line(error)}; {stays}"
                ) from None
        shutil.rmtree(self._folder, ignore_errors=True)

    @property
    def _later(self) -> str:
        return f"it is kept, and pixel-quorum sync out={self._place.out} uploads it"

    def _history(self, axis: str, drawn: Sequence[Chart]) -> None:
        """Every point, for panels of one's own; none by itself, and no end point in the summary."""
        lines = {
            sanitize_name("key", f"curve/{chart.name}/{title}/{chart.quantity}{side}"): values_G
            for chart in drawn
            for title, band in chart.lines.items()
            for side, values_G in (("", band.mean_G), ("_low", band.low_G), ("_high", band.high_G))
        }
        self._hide(axis, summary="none")
        for name in lines:
            self._hide(name, summary="none", step_metric=axis)
        for i, x in enumerate(drawn[0].x_G):
            points = {name: float(values_G[i]) for name, values_G in lines.items()}
            self.run.log({axis: float(x)} | points)

    def _hide(self, key: str, **how: str) -> None:
        """No panel by itself for a key, whose points W&B would take for levels of nesting."""
        self.run.define_metric(key.replace(".", r"\."), hidden=True, **how)


def _opened(mode: Literal["online", "offline"], about: Mapping[str, Any]) -> Any:
    """Begin a run, or go on with it, where it can be known that there is one. W&B's reports of its
    own errors are connections, too, which an offline run has none of."""
    if mode == "offline":
        os.environ["WANDB_ERROR_REPORTING"] = "false"
    given, sys.argv = sys.argv, redact_secrets(sys.argv)  # W&B keeps the command line
    try:
        return wandb.init(
            mode=mode,
            resume="allow" if mode == "online" else None,
            settings=wandb.Settings(
                silent=True,
                console="off",
                init_timeout=PATIENCE_S,
                finish_timeout=4 * PATIENCE_S,
                finish_timeout_raises=True,
            ),
            **about,
        )
    finally:
        sys.argv = given


def _forget_service() -> None:
    """Of W&B's own process, which may have ended, as where all of a job are told to: at exit it
    would be missed, with forty lines."""
    with suppress(Exception):
        wandb.teardown()


def _table(rows: Sequence[Mapping[str, Any]]) -> Any:
    """Pictures are arrays (H, W, 3) of uint8."""
    data: list[Any] = [
        [wandb.Image(v) if isinstance(v, np.ndarray) else v for v in row.values()] for row in rows
    ]
    return wandb.Table(columns=list[Any](rows[0]), data=data)
