"""Run the steps of a search for findings in turn, and record them in the manifest.

Each step is a run of its own, whose rows are kept. The input of a step is written to files that are
named by a hash of their content. That name enters the step's fingerprint, so rows about other
groups are never mistaken for rows about the current groups.
"""

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from typing import Any, Protocol

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..components.options import read_options
from ..data import build_dataset
from ..data.key_lists import format_key_list
from ..errors import UsageError
from ..storage import RunDir, rewrite
from . import verdicts
from .concepts.plan import build_donor_pool, plan_concept_classes, plan_context_classes
from .features import DEFAULT_ENCODER, load_encoder
from .groups import build_groups
from .options import FindingsOptions
from .results import format_image_ids, load_concepts, read_step_rows
from .rows import (
    EVIDENCE,
    MANIFEST_PATH,
    METHOD,
    ROWS_VERSION,
    STEP_DESCRIPTIONS,
    STEP_UNITS,
    Group,
    ImageRecord,
    encode_cells,
)
from .sampling import build_pool, shuffle_images
from .trial_images import MAX_IMAGES_OF_OTHER_CLASSES

MAX_CURES_PER_FINDING = 8
"""The number of a finding's misclassified images for which a cure is searched."""
RUN_SETTINGS = ("out", "dataset", "model", "plugins", "cluster", "lock", "retry", "max_failed")
"""The settings of a run that the steps take over, besides `engine`."""
SEARCH_OPTIONS = ("images", "groups", "concepts", "encoder", "boxes", "masks")
"""The options that decide which rows a search computes."""


class Session(Protocol):
    """The part of a `RunSession` of the study `evidence` that the steps use."""

    def complete_step(self, settings: Mapping[str, Any], unit: str = "images") -> Any:
        """Compute the missing rows of a step.

        Args:
            settings: The complete settings of the step.
            unit: What the progress display counts, in the plural.

        Returns:
            The `Outcome`.

        Raises:
            RunError: If the step is stopped, or if too many of its rows fail.
        """
        ...


def compute_findings(
    settings: Mapping[str, Any], session: Session, options: FindingsOptions | None = None
) -> None:
    """Compute the missing rows of all steps, and write the manifest that `load_findings` reads.

    No stored orders are needed. A step is skipped if it has too few images. Finally, the rows that
    the new rows replace are deleted.

    Args:
        settings: The settings of a run. Only `RUN_SETTINGS` and `engine` are used.
        session: A `RunSession` of the study `evidence`, whose workers compute the rows.
        options: The options of the search, or None for the defaults. If they mark concepts, the
            options that are at their defaults take the values of the previous search.

    Raises:
        UsageError: If the model is no classifier, or if an option is invalid.
        RunError: If a step is stopped, or if too many of its rows fail.
    """
    previous = RunDir(settings["out"], EVIDENCE).read_optional_json(MANIFEST_PATH, dict)
    previous_marks = previous.get("marks", {})
    options = _inherit_options(options or FindingsOptions(), previous.get("options", {}))
    search = _Search(_build_step_settings(settings, options), session, options)
    search.manifest["options"] = _select_changed_options(options)
    evidence = search.find_evidence()
    images = _build_image_records(evidence)
    shuffled = shuffle_images(images, evidence["dataset"][0].as_py() if images else None)
    search.test_classes(shuffled, has_feature_map=evidence["grid"].null_count < len(evidence))
    search.test_cues(evidence, images, shuffled)

    ids = {concept.id for concept in load_concepts(search.run, search.manifest, options.confidence)}
    search.manifest["marks"] = {
        concept_id: role for concept_id, role in previous_marks.items() if concept_id in ids
    }
    if n_lost := len(previous_marks) - len(search.manifest["marks"]):
        print(f"The concepts have changed, so {n_lost} of your marks no longer apply.")
    try:
        search.manifest["marks"] = _update_marks(search.manifest["marks"], options, ids)
    finally:  # A mistyped ID must not hide the results, which list the valid IDs.
        search.run.write(search.run.path(MANIFEST_PATH), json.dumps(search.manifest).encode())
        search.discard_replaced_rows()


@dataclass
class _Search:
    """The state of one call of `compute_findings`.

    Attributes:
        settings: The settings that all steps share.
        session: The session that computes the rows.
        options: The options of the search.
        manifest: The content of the file `MANIFEST_PATH` so far.
    """

    settings: Mapping[str, Any]
    session: Session
    options: FindingsOptions
    manifest: dict[str, Any] = field(default_factory=lambda: {"version": ROWS_VERSION})

    @property
    def run(self) -> RunDir:
        """The run directory."""
        return RunDir(self.settings["out"], EVIDENCE)

    def find_evidence(self) -> pa.Table:
        """Run the evidence step, and return the rows of the dataset's images in a fixed order."""
        self._complete("evidence", {})
        current = {f"{ref.shard}\t{ref.key}" for ref in build_dataset(self.settings).index()}
        stored = set(format_image_ids(self.run.read(["shard", "key"])).to_pylist())
        self.manifest["gone"] = sorted(stored - current)
        evidence = read_step_rows(self.run, self.manifest, "evidence")
        return evidence.sort_by([("shard", "ascending"), ("key", "ascending")])

    def test_classes(self, shuffled: Sequence[ImageRecord], *, has_feature_map: bool) -> None:
        """Run the context step and the concept step, given all images in random order."""
        groups = self.manifest["context_groups"] = plan_context_classes(shuffled)
        self._run_group_step("context", groups, build_donor_pool(shuffled, groups))

        groups = plan_concept_classes(shuffled)
        encoder = self.options.encoder or (None if has_feature_map else DEFAULT_ENCODER)
        if not self.options.concepts:
            self.manifest["no_concepts"] = "They are switched off by concepts=0."
        elif groups and encoder:
            try:
                load_encoder(encoder)
            except UsageError as error:
                if self.options.encoder:
                    raise
                self.manifest["no_concepts"] = f"The model exposes no feature map. {error}"
        if "no_concepts" in self.manifest:
            groups = []
        self.manifest |= {"concept_groups": groups, "encoder": encoder}
        pool = build_donor_pool(shuffled, groups)
        self._run_group_step(
            "concepts", groups, pool, concepts=self.options.concepts, encoder=encoder
        )

    def test_cues(
        self, evidence: pa.Table, images: Sequence[ImageRecord], shuffled: Sequence[ImageRecord]
    ) -> None:
        """Run the trials, and then the census and the cures of those cues that are findings."""
        all_groups = build_groups(evidence, images, shuffled, self.options.images)
        groups = all_groups[: self.options.groups]
        n_classes = len(pc.unique(evidence["prediction"]))
        self.manifest |= {"groups": groups, "classes": n_classes}
        self.manifest["untried"] = len(all_groups) - len(groups)
        targets = (group["predicted"] for group in groups)
        pool = build_pool(shuffled, targets, MAX_IMAGES_OF_OTHER_CLASSES)
        self._run_group_step("trials", groups, pool)

        trials = read_step_rows(self.run, self.manifest, "trials")
        confidence = self.options.confidence
        findings = verdicts.select_significant_cues(groups, trials, n_classes, confidence)
        if not findings:
            return
        classes = {finding.target for finding in findings}
        cue_groups = [{**finding.group, "cue": finding.kind} for finding in findings]
        candidates = [image for image in images if image.prediction in classes]
        self._run_step("census", candidates, _write_step_file(self.run, cue_groups, pool))
        census = read_step_rows(self.run, self.manifest, "census")
        mistakes = [
            (row["shard"], row["key"])
            for finding in verdicts.attach_images(findings, census, census.schema.empty_table())
            for row in finding.misclassified_images[:MAX_CURES_PER_FINDING]
        ]
        if mistakes:
            self._run_step("cures", mistakes, None)

    def discard_replaced_rows(self) -> None:
        """Delete the rows about earlier groups and classes of the same model."""
        stored = set[str]()
        for metadata in self.run.read_all_metadata():
            config = metadata["config"]
            # Up to version 5, the settings `trials` and `census` named the step's file.
            is_about_groups = any(map(config.get, ("step_file", "trials", "census")))
            if is_about_groups and config["model"] == self.settings["model"]:
                stored.update(metadata["fingerprints"].values())
        replaced = list(stored - {self.manifest.get(step) for step in STEP_DESCRIPTIONS})
        if replaced:
            rewrite.discard_rows(
                self.run, lambda rows: np.isin(rows["fingerprint"].to_pylist(), replaced)
            )

    def _run_group_step(
        self, step: str, groups: Sequence[Group], pool: Sequence[ImageRecord], **values: Any
    ) -> None:
        """Run a step on the first image of each group, if any. `values` go into the step's file."""
        if groups:
            step_file = _write_step_file(self.run, groups, pool, **values)
            self._run_step(step, [group["tried"][0] for group in groups], step_file)

    def _run_step(self, step: str, images: Iterable[Sequence[Any]], step_file: str | None) -> None:
        """Run a step on some images, each of which starts with its shard and key."""
        # The list of keys replaces every other way to select images.
        selection: dict[str, Any] = dict.fromkeys(("limit", "per_class", "seed", "slice"))
        selection["keys"] = self.run.location(_write_key_list(self.run, images))
        dataset = self.settings["dataset"] | selection
        self._complete(step, {"step_file": step_file, "dataset": dataset})

    def _complete(self, step: str, overrides: Mapping[str, Any]) -> None:
        """Announce a step, compute its missing rows, and note their fingerprint in the manifest."""
        print(f"\n{STEP_DESCRIPTIONS[step]}", flush=True)
        settings = {**self.settings, "step": step, **overrides}
        outcome = self.session.complete_step(settings, STEP_UNITS.get(step, "images"))
        self.manifest[step] = outcome.fingerprints[METHOD]


def _select_changed_options(options: FindingsOptions) -> dict[str, Any]:
    """Return those `SEARCH_OPTIONS` that differ from their defaults."""
    values, defaults = asdict(options), asdict(FindingsOptions())
    return {name: values[name] for name in SEARCH_OPTIONS if values[name] != defaults[name]}


def _inherit_options(options: FindingsOptions, previous: Mapping[str, Any]) -> FindingsOptions:
    """Complete options that mark concepts, because the IDs are those of the previous search."""
    if options.objects is None and options.context is None:
        return options
    values = {**asdict(options), **previous, **_select_changed_options(options)}
    return read_options(FindingsOptions, values)


def _build_step_settings(settings: Mapping[str, Any], options: FindingsOptions) -> dict[str, Any]:
    """Return the settings that all steps share, or raise UsageError if they cannot work."""
    if settings.get("answer") or settings["model"].get("output") == "scalar":
        raise UsageError(
            f"out={settings['out']}: The model of this run predicts no classes. Findings need the "
            "run of a classifier."
        )
    if options.masks.member and options.masks.folder:
        raise UsageError(
            "masks: Masks come either from the samples or from a directory. Set only one of "
            "masks.member and masks.folder."
        )
    if both := sorted(set(options.objects or ()) & set(options.context or ())):
        raise UsageError(
            f"context={both[0]}: This concept is listed in objects too. Remove it from one list."
        )
    return {name: settings[name] for name in RUN_SETTINGS if name in settings} | {
        # No step searches among candidates, so none needs a fast copy of the model.
        "engine": {name: value for name, value in settings["engine"].items() if name != "ranking"},
        "methods": {METHOD: {}},
        "target": "prediction",  # Findings explain predictions, even if the run explained labels.
        "boxes": asdict(options.boxes),
        "masks": asdict(options.masks),
    }


def _update_marks(
    marks: Mapping[str, str], options: FindingsOptions, ids: set[str]
) -> dict[str, str]:
    """Replace the marks of each role that the options list. An unknown ID raises UsageError."""
    updated = dict(marks)
    for name, role, listed in (
        ("objects", "object", options.objects),
        ("context", "context", options.context),
    ):
        if listed is None:
            continue
        if unknown := [concept_id for concept_id in listed if concept_id not in ids]:
            raise UsageError(
                f"{name}={unknown[0]}: No concept has this ID. Copy the ID from the report, which "
                "`pixel-quorum aggregate` writes."
            )
        updated = {concept_id: mark for concept_id, mark in updated.items() if mark != role}
        updated |= dict.fromkeys(listed, role)
    return updated


def _build_image_records(evidence: pa.Table) -> list[ImageRecord]:
    """Return what the later steps need to know about each image of the evidence rows."""
    columns = {name: evidence[name].to_pylist() for name in ImageRecord._fields if name != "cells"}
    columns["cells"] = list(map(encode_cells, evidence["cells"].to_numpy()))
    return list(map(ImageRecord, *(columns[name] for name in ImageRecord._fields)))


def _write_step_file(
    run: RunDir, groups: Sequence[Group], pool: Sequence[ImageRecord], **values: Any
) -> str:
    """Write the input of a step that reads groups, and return its path in the run directory."""
    group_images = [image for group in groups for image in group["tried"]]
    step = {
        "groups": [{**group, "members": None} for group in groups],
        "others": pool,
        "images": _write_key_list(run, [*pool, *group_images]),
        **values,
    }
    return _write_hashed_file(run, json.dumps(step), "json")


def _write_key_list(run: RunDir, images: Iterable[Sequence[Any]]) -> str:
    """Write the images as a file for `dataset.keys`, and return its path in the run directory."""
    image_ids = sorted({(shard, key) for shard, key, *_ in images})
    return _write_hashed_file(run, format_key_list(image_ids), "txt")


def _write_hashed_file(run: RunDir, text: str, extension: str) -> str:
    """Write text to a file that is named by its hash, and return its path in the run directory.

    An intact file is left alone, and a damaged file is replaced.
    """
    content = text.encode()
    path = f"findings/{hashlib.sha256(content).hexdigest()[:16]}.{extension}"
    with suppress(FileNotFoundError):
        if run.fs.cat_file(run.path(path)) == content:
            return path
    run.write(run.path(path), content)
    return path
