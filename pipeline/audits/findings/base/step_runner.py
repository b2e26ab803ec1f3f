"""Let the workers compute one step of a search, and note its rows in the manifest.

Each step is a run of its own, whose rows are kept. The input of a step is written to files that are
named by a hash of their content. That name enters the step's fingerprint, so rows about other
groups are never mistaken for rows about the current groups.
"""

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Protocol

import pyarrow as pa

from ....core.storage import RunDir
from ....data.key_lists import format_key_list
from ....runtime.run.outcome import Outcome
from ....runtime.run.session import RunSession
from ..image_rows import read_step_rows
from ..manifest import Manifest, create_manifest
from ..rows import EVIDENCE, METHOD, ROWS_VERSION, STEP_UNITS, Group, ImageRecord


class Session(Protocol):
    """The part of a `RunSession` of the study `evidence` that the steps use."""

    def complete_step(
        self, settings: Mapping[str, Any], unit: str = "images", stage: str = ""
    ) -> Any:
        """Let the workers compute the results of a step that are not stored yet.

        The progress display calls the step `stage`, and counts in `unit`, a plural. The result is
        an `Outcome`. RunError is raised if the step is stopped, or if too many of its rows fail.
        """
        ...


@dataclass(frozen=True)
class HelperStudy:
    """Runs the steps of an auxiliary study, such as `similarity`, on an open session's workers."""

    session: RunSession
    name: str

    def complete_step(
        self, settings: Mapping[str, Any], unit: str = "images", stage: str = ""
    ) -> Outcome:
        """Let the workers compute the results of a step that are not stored yet."""
        return self.session.complete_step(settings, unit, stage, helper_study=self.name)


@dataclass
class StepRunner:
    """Runs the steps of a shortcut search on the workers, and reads their stored rows.

    Attributes:
        settings: The settings that all steps share.
        manifest: The content of the file `MANIFEST_PATH` so far.
        stage: What the progress display calls the present step.
    """

    settings: Mapping[str, Any]
    session: Session
    manifest: Manifest = field(default_factory=lambda: create_manifest(version=ROWS_VERSION))
    stage: str = "Shortcuts"

    @property
    def run(self) -> RunDir:
        """The run directory."""
        return RunDir(self.settings["out"], EVIDENCE)

    def read_rows(self, step: str, columns: Sequence[str] | None = None) -> pa.Table:
        """Return the stored results of a step without its failures. It is empty before the step."""
        return read_step_rows(self.run, self.manifest, step, columns)

    def run_on_dataset(self, step: str, **overrides: Any) -> None:
        """Run a step of the shortcut search on the dataset, and skip results that are stored.

        The manifest records the fingerprint under which the step's results can be found.
        """
        settings = {**self.settings, "step": step, **overrides}
        outcome = self.session.complete_step(settings, STEP_UNITS.get(step, "images"), self.stage)
        self.manifest[step] = outcome.fingerprints[METHOD]

    def run_on_images(
        self, step: str, images: Iterable[Sequence[Any]], step_file: str | None, **overrides: Any
    ) -> None:
        """Run a step of the shortcut search on the listed images, given as (shard, key, ...)."""
        dataset = self.inputs.select_images(self.settings["dataset"], images)
        self.run_on_dataset(step, step_file=step_file, dataset=dataset, **overrides)

    def run_on_groups(
        self, step: str, groups: Sequence[Group], pool: Sequence[ImageRecord], **values: Any
    ) -> None:
        """Run a step of the shortcut search once for each group of images, if there are any.

        Workers are given each group's first image. They read the groups, the `pool` of images of
        other classes and `values` from the step's input file.
        """
        if groups:
            step_file = self.write_group_file(groups, pool, **values)
            self.run_on_images(step, [group["tried"][0] for group in groups], step_file)

    def write_group_file(
        self, groups: Sequence[Group], pool: Sequence[ImageRecord], **values: Any
    ) -> str:
        """Write the groups of images that a step tests to a JSON file, and return its path.

        The file also holds the `pool` of images of other classes. The path is relative to the run
        directory.
        """
        images = [
            image for group in groups for image in (*group["tried"], *group.get("mistakes", ()))
        ]
        plan: dict[str, Any] = {
            "groups": [{**group, "members": None} for group in groups],
            "others": pool,
        }
        plan["images"] = self.inputs.write_key_list([*pool, *images])
        return self.inputs.write_json(plan | values)

    @property
    def inputs(self) -> StepInputs:
        """The writer of the steps' input files in the run directory."""
        return StepInputs(self.run, "findings")


@dataclass(frozen=True)
class StepInputs:
    """Writes the inputs of steps into a `folder` of a run directory."""

    run: RunDir
    folder: str

    def select_images(
        self, dataset: Mapping[str, Any], images: Iterable[Sequence[Any]]
    ) -> dict[str, Any]:
        """Return the settings of a dataset in which a list of keys replaces any other selection."""
        keys = self.run.location(self.write_key_list(images))
        return {**dataset, **dict.fromkeys(("limit", "per_class", "seed", "slice")), "keys": keys}

    def write_json(self, values: Mapping[str, Any]) -> str:
        """Write a step's input to a JSON file, and return its path in the run directory."""
        return self._write_hashed_file(json.dumps(values), "json")

    def write_key_list(self, images: Iterable[Sequence[Any]]) -> str:
        """Write the shards and keys of images to a file, and return its path in the run directory.

        The file has the format that the setting `dataset.keys` expects.
        """
        image_ids = sorted({(shard, key) for shard, key, *_ in images})
        return self._write_hashed_file(format_key_list(image_ids), "txt")

    def _write_hashed_file(self, text: str, extension: str) -> str:
        """Write text to a file that is named by its hash, unless that file exists and is intact."""
        run, content = self.run, text.encode()
        path = f"{self.folder}/{hashlib.sha256(content).hexdigest()[:16]}.{extension}"
        with suppress(FileNotFoundError):
            if run.fs.cat_file(run.path(path)) == content:
                return path
        run.write(run.path(path), content)
        return path
