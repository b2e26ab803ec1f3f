"""Build the work of one step from the settings that `search.steps` sends to the workers."""

import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any

from ...analysis.statistics.units import ImageName, list_image_names
from ...core.components import compute_fingerprint
from ...core.components.options import read_options
from ...core.components.run_settings import replace_retired_precision
from ...core.storage import RunDir
from ...data import build_dataset
from ...errors import UsageError
from ...migrations.audits import upgrade_step_settings
from ...models import Model
from ...studies.base.work import load_configured_model, open_dataset_for_model
from ...studies.base.work.costs import WorkCosts
from ..predictions.table_model import NEEDS_NETWORK, TableModel
from .annotations.locator import ObjectLocator
from .base.editor import Editor
from .base.work import GroupCosts, GroupWork, StepWork
from .concepts.editor import ConceptEditor, ContextEditor
from .concepts.follow_ups import PostponedTestWork, ProfileWork
from .concepts.work import ConceptWork, ContextWork
from .cues.census import CensusWork, PresenceWork
from .cues.cures import CureWork
from .cues.editor import CueEditor
from .cues.trial_images import TrialImageLoader
from .cues.trials import TrialWork
from .first_pass.work import EvidenceWork, TablePassWork
from .locating.detection import DetectionWork
from .locating.foreground import ForegroundCosts, ForegroundWork
from .locating.phrases import PhraseWork
from .networks.map_store import MapStore
from .rows import DESCRIPTION_COLUMNS, EVIDENCE, METHOD, ROWS_VERSION, ImageRecord, encode_cells
from .stress import StressWork
from .swaps.editor import SwapEditor
from .swaps.work import SwapWork, build_kinds


@dataclass(frozen=True, kw_only=True)
class StepOptions:
    """The settings that choose a step. The steps of a repair extend them.

    Attributes:
        boxes: The fields of `BoxOptions`.
        masks: The fields of `MaskOptions`.
        step: The name of the step. A search has those of `ROW_STEPS`.
        step_file: The path of the step's JSON file within the run directory, if it has one.
        first_pass: The fingerprint of the rows of the step `evidence`, once that has run.
        plugins: Other packages whose classes the settings may name.
    """

    out: str
    dataset: dict[str, Any]
    boxes: dict[str, Any]
    masks: dict[str, Any] = field(default_factory=dict)
    step: str = "evidence"
    step_file: str | None = None
    first_pass: str | None = None
    plugins: list[str] = field(default_factory=list)


def build(settings: Mapping[str, Any], device: str = "cpu", model: Model | None = None) -> StepWork:
    """Build the object with which a worker computes one step of the search for shortcuts."""
    options = read_options(StepOptions, settings)
    model = model or load_configured_model(settings, device)
    version = {"findings": ROWS_VERSION, **model.feature_identity, **model.cam_layer_identity}
    if options.step == "survey":
        version["columns"] = list(DESCRIPTION_COLUMNS)
    arguments = build_work_arguments(settings, options, model, version)
    first_pass = options.first_pass or arguments["fingerprints"][METHOD]
    arguments["maps"] = MapStore(
        f"{options.out} {first_pass} {model.weights_hash} {model.cam_layer}"
    )
    if isinstance(model, TableModel):
        if options.step != "evidence":
            raise UsageError(NEEDS_NETWORK)
        return TablePassWork(**arguments)
    return _BUILDERS[options.step](_StepInput(settings, options, arguments))


def build_costs(work: StepWork) -> WorkCosts:
    """Return the object that estimates the forward passes of a step."""
    if isinstance(work, ForegroundWork):
        return ForegroundCosts(work)
    return GroupCosts(work) if isinstance(work, GroupWork) else WorkCosts(work)


def open_test(
    run: RunDir, row: Mapping[str, Any], overrides: Mapping[str, Any], model: Model | None
) -> tuple[StepWork, Editor]:
    """Rebuild the worker object that tested a stored shortcut, and the shortcut's image editor.

    The editor adds the shortcut to images or removes it. `overrides` holds the present values of
    the settings `dataset` and `plugins`.
    """
    stored = upgrade_step_settings(run.read_settings(row["fingerprint"]))
    settings = {**stored, **overrides, "out": run.out}
    work = build(replace_retired_precision(settings), model=model)
    return work, _EDITORS[settings["step"]](work, run, row)


@dataclass(frozen=True)
class _StepInput:
    """Reads a step's file, and derives the arguments of its work. `common` suits every work."""

    settings: Mapping[str, Any]
    options: StepOptions
    common: dict[str, Any]

    @cached_property
    def run(self) -> RunDir:
        """The run directory of the search for shortcuts."""
        return RunDir(self.options.out, EVIDENCE)

    @cached_property
    def file(self) -> dict[str, Any]:
        """The parsed JSON input that the driver has written for this step."""
        assert self.options.step_file is not None
        return read_step_file(self.run, self.options.step_file)

    @cached_property
    def pool(self) -> list[ImageRecord]:
        """The records of the additional images that the step's edits and control images use."""
        return [ImageRecord(*values) for values in self.file["others"]]

    @cached_property
    def for_images(self) -> dict[str, Any]:
        """The constructor arguments for a step that loads further images and their object boxes."""
        dataset = self.options.dataset | {"keys": self.run.location(self.file["images"])}
        refs = build_dataset({**self.settings, "dataset": dataset}).index()
        return self.common | {
            "objects": replace(self.common["objects"], located=self.file.get("located", {})),
            "refs": {(ref.shard, ref.key): ref for ref in refs},
        }

    @property
    def for_groups(self) -> dict[str, Any]:
        """The constructor arguments for a step that processes classes or groups of images."""
        groups = {tuple(group["tried"][0][:2]): group for group in self.file["groups"]}
        return self.for_images | {"groups": groups, "pool": self.pool}

    @property
    def for_concepts(self) -> dict[str, Any]:
        """The constructor arguments for a concept step, with the number of concepts and encoder."""
        values = {"n_concepts": self.file["concepts"], "encoder": self.file.get("encoder")}
        return self.for_groups | values

    @property
    def for_census(self) -> dict[str, Any]:
        """The constructor arguments for a step that finds the images with a known mark or tint."""
        # The settings of earlier releases lack this. They are only built for their fingerprints.
        fingerprint = self.options.first_pass
        targets = {group["predicted"] for group in self.file["groups"]} if fingerprint else ()
        return self.for_images | {
            "groups": self.file["groups"],
            "image_loader": self.build_loader(),
            "first_pass": {
                name: (target, cells)
                for target in targets
                for name, cells in _read_cells(self.run, fingerprint, target)
            },
        }

    @property
    def for_profiles(self) -> dict[str, Any]:
        """The constructor arguments for a step that names concepts or backgrounds."""
        values = {name: self.file[name] for name in ("source", "image_text_model")}
        return self.for_concepts | values | {"run": self.run}

    def build_loader(self) -> TrialImageLoader:
        """Build the loader of the images that test suspected marks, tints and patterns."""
        return TrialImageLoader(EvidenceWork(**self.for_images), self.pool)

    def open_editor(self, source: Mapping[str, Any]) -> Editor:
        """Return the editor that adds or removes the stored shortcut which `source` identifies."""
        row, *_ = self.run.read(status="ok", **source).to_pylist()
        overrides = {"dataset": self.options.dataset, "plugins": self.options.plugins}
        return open_test(self.run, row, overrides, self.common["model"])[1]


def _build_detection(step: _StepInput) -> StepWork:
    """Build the worker object that runs the object detector with each class's text prompt."""
    phrases = {int(label): phrase for label, phrase in step.file["phrases"].items()}
    return DetectionWork(**step.common, detector=step.file["detector"], phrases=phrases)


_BUILDERS: dict[str, Callable[[_StepInput], StepWork]] = {
    "evidence": lambda step: EvidenceWork(**step.common),
    "survey": lambda step: EvidenceWork(**step.common),
    "phrases": lambda step: PhraseWork(
        **step.for_groups, image_text_model=step.file["image_text_model"]
    ),
    "objects": _build_detection,
    "mistaken_objects": _build_detection,
    "foregrounds": lambda step: ForegroundWork(**step.for_groups),
    "context": lambda step: ContextWork(**step.for_groups),
    "concepts": lambda step: ConceptWork(**step.for_concepts),
    "object_concepts": lambda step: PostponedTestWork(
        **step.for_concepts, run=step.run, source=step.file["source"]
    ),
    "context_profiles": lambda step: ProfileWork(**step.for_profiles, editor_type=ContextEditor),
    "concept_profiles": lambda step: ProfileWork(**step.for_profiles, editor_type=ConceptEditor),
    "trials": lambda step: TrialWork(**step.for_groups, image_loader=step.build_loader()),
    "screenings": lambda step: TrialWork(
        **step.for_groups, image_loader=step.build_loader(), only_screens=True
    ),
    "census": lambda step: CensusWork(**step.for_census),
    "presence": lambda step: PresenceWork(**step.for_census),
    "cures": lambda step: CureWork(**step.common),
    "swaps": lambda step: SwapWork(
        **step.for_groups, kinds=build_kinds(step.file["kinds"], step.options.plugins)
    ),
    "stress": lambda step: StressWork(**step.for_groups, open_editor=step.open_editor),
}
_EDITORS: dict[str, Callable[..., Editor]] = {
    "trials": CueEditor,
    "context": ContextEditor,
    "concepts": ConceptEditor,
    "swaps": SwapEditor,
}
"""The editor of the shortcuts that each step tests."""


def _read_cells(run: RunDir, fingerprint: Any, prediction: int) -> Iterator[tuple[ImageName, str]]:
    """Yield the name and encoded most salient region of each image that is predicted as a class."""
    where = {"fingerprint": fingerprint, "prediction": prediction, "status": "ok"}
    rows = run.read(["shard", "key", "cells"], **where)
    return zip(list_image_names(rows), map(encode_cells, rows["cells"].to_numpy()), strict=True)


def build_work_arguments(
    settings: Mapping[str, Any], options: StepOptions, model: Model, version: Mapping[str, Any]
) -> dict[str, Any]:
    """Open the dataset, and return the constructor arguments that all steps of a search share.

    They include the fingerprint under which the results are stored. `version` holds the name of the
    study and the version of its rows.
    """
    data, classes, identity = open_dataset_for_model(settings, model)
    # The name of the file is a hash of its content, so it identifies the input of the step.
    identity |= {**version, "step": options.step, "file": options.step_file}
    identity |= {"boxes": options.boxes, "masks": options.masks}
    return {
        "data": data,
        "model": model,
        "classes": classes,
        "fingerprints": {METHOD: compute_fingerprint(identity)},
        "objects": ObjectLocator.from_settings(options.boxes, options.masks),
    }


def read_step_file(run: RunDir, path: str) -> dict[str, Any]:
    """Read the input that the driver has written for a step."""
    try:
        return json.loads(run.fs.cat_file(run.path(path)))
    except (FileNotFoundError, ValueError) as error:
        raise UsageError(
            f"out={run.out}: The file {path} is missing or damaged. Run {run.kind.job} again, "
            "which restores it."
        ) from error
