"""Run the steps of a search for findings in turn, and record them in the manifest."""

import json
import math
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict
from functools import cached_property, partial
from itertools import chain, compress
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.report.image_reader import RunImageReader
from ...analysis.statistics.units import COPIES_PATH, Units, save_groups
from ...core.components.options import read_options
from ...core.storage import RunDir, rewrite
from ...data import build_dataset
from ...data.listings import share_listings
from ...errors import UsageError
from .concepts.judging import select_concept_findings
from .concepts.plan import build_donor_pool, plan_concept_classes, plan_context_classes
from .concepts.verdicts import Concept, separate_contexts
from .cue_findings import Finding, attach_images, attach_presence, select_significant_cues
from .cue_groups import build_groups
from .duplicates import find_copies, read_grey_picture
from .features import DEFAULT_ENCODER, load_encoder
from .image_text import load_network
from .locating.phrases import convert_to_phrase, names_an_object
from .locating.plan import MIN_IMAGE_SIDE, ObjectSearch, attach_objects, build_step_input
from .locating.table import save_box_table
from .manifest import read_manifest
from .object_check import check_objects, drop_objects
from .options import FindingsOptions
from .results import format_image_ids, load_concepts, load_swaps, read_images, select_findings
from .rows import (
    EVIDENCE,
    MANIFEST_PATH,
    METHOD,
    STEP_DESCRIPTIONS,
    Group,
    ImageRecord,
    encode_cells,
    format_image_id,
)
from .sampling import build_pool, find_stray_classes, select_independent, shuffle_images
from .step_runner import Session, StepRunner
from .stress_work import MAX_EXAMINED_MISTAKES, plan_stress
from .swaps import ShortcutKind
from .swaps.work import build_kinds, describe_kind, plan_swaps
from .trial_images import MAX_IMAGES_OF_OTHER_CLASSES

MAX_MARK_SHARE = 0.5
"""A cue that covers more of an image is no mark, but a property of the whole image."""
MAX_CURES_PER_FINDING = 8
"""The number of a finding's misclassified images for which a cure is searched."""
RUN_SETTINGS = ("out", "dataset", "model", "plugins", "cluster", "lock", "retry", "max_failed")
"""The settings of a run that the steps take over, besides `engine`."""
SEARCH_OPTIONS = (
    *("images", "groups", "concepts", "encoder", "boxes", "masks"),
    *("detector", "image_text_model", "phrases", "duplicates", "kinds"),
)
"""The options that decide which rows a search computes."""


@share_listings()
def compute_findings(
    settings: Mapping[str, Any],
    session: Session,
    options: FindingsOptions | None = None,
    on_verdict: Callable[[], object] | None = None,
) -> None:
    """Compute the missing rows of all steps, and write the manifest that `load_findings` reads.

    No stored orders are needed. A step is skipped if it has too few images. Finally, the rows that
    the new rows replace are deleted.

    Args:
        settings: The settings of a run. Only `RUN_SETTINGS` and `engine` are used.
        session: A `RunSession` of the study `evidence`, whose workers compute the rows.
        options: The options of the search, or None for the defaults. If they mark concepts, the
            options that are at their defaults take the values of the previous search.
        on_verdict: Called as soon as the stored rows give the verdict. The steps after it only
            describe the concepts that are no findings.

    Raises:
        UsageError: If the model is no classifier, or if an option is invalid.
        RunError: If a step is stopped, or if too many of its rows fail.
    """
    previous = read_manifest(RunDir(settings["out"], EVIDENCE))
    previous_marks = previous.get("marks", {})
    options = _inherit_options(options or FindingsOptions(), previous.get("options", {}))
    kinds = build_kinds(options.kinds, settings.get("plugins", ()))
    runner = StepRunner(build_step_settings(settings, options), session)
    manifest = runner.manifest
    manifest["options"] = _select_changed_options(options)

    search = _Search(runner, options, _survey_images(runner))
    search.keep_independent_images()
    if "stray_classes" in previous or not previous:  # An earlier release's search keeps its rows.
        search.set_stray_classes_aside()
    manifest["seeks_foregrounds"] = previous.get("seeks_foregrounds", not previous)
    manifest["corrects_contexts_apart"] = previous.get("corrects_contexts_apart", not previous)
    search.locate_objects()
    search.test_classes()
    search.test_cues()
    search.test_swaps(kinds)
    concepts = load_concepts(runner.run, manifest, options.confidence)

    ids = {concept.id for concept in concepts}
    manifest["marks"] = {
        concept_id: role for concept_id, role in previous_marks.items() if concept_id in ids
    }
    if n_lost := len(previous_marks) - len(manifest["marks"]):
        print(f"The concepts have changed, so {n_lost} of your marks no longer apply.")
    try:
        manifest["marks"] = _update_marks(manifest["marks"], options, ids)
    except UsageError:  # A mistyped ID must not hide the results, which list the valid IDs.
        search.describe_concepts(concepts, None)
        raise
    search.describe_concepts(concepts, on_verdict)


class _Search:
    """The steps that follow the first pass over the images, and what they hand to each other.

    Attributes:
        evidence: The rows of the first pass, in a fixed order.
        images: The record of each of these rows.
        shuffled: The records in random order, with only one image of each unit and class.
    """

    def __init__(self, runner: StepRunner, options: FindingsOptions, evidence: pa.Table):
        self.runner = runner
        self.options = options
        self.manifest = runner.manifest
        self.evidence = evidence
        self.images = _build_image_records(evidence)
        dataset = evidence["dataset"][0].as_py() if self.images else None
        self.shuffled = shuffle_images(self.images, dataset)
        self._all_shuffled = self.shuffled
        self._units = Units()
        self._stray_classes = set[int]()
        self._cues: list[Finding] = []
        self._object_search = ObjectSearch(runner, options)
        self._located = self._object_search.located
        provenance = runner.run.index_provenance()
        self._reader = RunImageReader(
            self.manifest["evidence"], provenance, runner.settings.get("plugins", ())
        )

    def keep_independent_images(self) -> None:
        """Group the copies, and keep the first image of each unit and class for the tests."""
        read = partial(read_grey_picture, self._reader)
        copies = find_copies(self.evidence, read) if self.options.duplicates else ()
        self._units = Units.load(self.runner.run, copies)
        self.shuffled = select_independent(self.shuffled, self._units)

    def set_stray_classes_aside(self) -> None:
        """Leave rare predictions outside the dataset's classes out of the later searches."""
        self._stray_classes = find_stray_classes(self.images)
        self.manifest["stray_classes"] = len(self._stray_classes)

    def _drop_stray_groups(self, groups: Sequence[Group]) -> list[Group]:
        """Return the groups whose class has not been set aside."""
        return [group for group in groups if group["predicted"] not in self._stray_classes]

    def locate_objects(self) -> None:
        """Check the boxes or masks, or let the detector stand in if no image has any."""
        annotations = (self.evidence[name] for name in ("object_share", "object_error"))
        if any(len(column.drop_null()) for column in annotations):
            box_fit = self.runner.settings["dataset"].get("box_fit")
            problems = check_objects(self.evidence, self.options.masks, box_fit)
            self.manifest["object_problems"] = problems
            self.shuffled = drop_objects(self.shuffled, problems)
            return
        self._object_search.locate_sample(self.shuffled, self._reader.class_names, self._image_side)
        if self.manifest.get("seeks_foregrounds"):
            self._object_search.locate_foregrounds(self.shuffled, self._mistakes)
        self.manifest["located"] = self._located
        self.shuffled = attach_objects(self.shuffled, self._located["objects"])

    def test_classes(self) -> None:
        """Run the context step and the concept step."""
        boxes = build_step_input(self._located["objects"])
        groups = self.manifest["context_groups"] = plan_context_classes(self.shuffled)
        pool = build_donor_pool(self.shuffled, groups)
        self.runner.run_on_groups("context", groups, pool, **boxes)

        groups = self._drop_stray_groups(plan_concept_classes(self.shuffled))
        has_feature_map = self.evidence["grid"].null_count < len(self.evidence)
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
        self.manifest.update({"concept_groups": groups, "encoder": encoder})
        pool = build_donor_pool(self.shuffled, groups)
        self.runner.run_on_groups(
            "concepts", groups, pool, concepts=self.options.concepts, encoder=encoder, **boxes
        )

    def test_cues(self) -> None:
        """Run the trials, and then the census and the cures of those cues that are findings."""
        runner, independent = self.runner, {image[:2] for image in self.shuffled}
        is_distinct = [image[:2] in independent for image in self.images]
        distinct = list(compress(self.images, is_distinct))
        # The trials do not use located objects, so their rows stay valid when a phrase changes.
        records = {image[:2]: image for image in distinct}
        shuffled = [records[image[:2]] for image in self.shuffled]
        all_groups = self._drop_stray_groups(
            build_groups(self.evidence, is_distinct, distinct, shuffled, self.options.images)
        )
        groups = all_groups[: self.options.groups]
        n_classes = len(pc.unique(self.evidence["prediction"]))
        self.manifest.update({"groups": groups, "classes": n_classes})
        self.manifest["untried"] = len(all_groups) - len(groups)
        targets = (group["predicted"] for group in groups)
        pool = build_pool(shuffled, targets, MAX_IMAGES_OF_OTHER_CLASSES)
        runner.run_on_groups("trials", groups, pool)

        findings = select_significant_cues(
            groups, runner.read_rows("trials"), n_classes, self.options.confidence
        )
        if not findings:
            return
        classes = {finding.target for finding in findings}
        cue_groups = [{**finding.group, "cue": finding.kind} for finding in findings]
        candidates = [image for image in self.images if image.prediction in classes]
        step_file = runner.write_group_file(cue_groups, pool)
        runner.run_on_images("census", candidates, step_file)
        runner.run_on_images("presence", self.images, step_file)

        census = runner.read_rows("census")
        confirmed = attach_images(findings, census, census.schema.empty_table())
        self._cues = attach_presence(confirmed, runner.read_rows("presence"))
        mistakes = [
            (row["shard"], row["key"])
            for finding in self._cues
            for row in finding.misclassified_images[:MAX_CURES_PER_FINDING]
        ]
        if mistakes:
            runner.run_on_images("cures", mistakes, None)

    def test_swaps(self, kinds: Mapping[str, ShortcutKind]) -> None:
        """Test the edge and the plugins' kinds. A mark at the edge is not to be reported twice."""
        marks = [cue for cue in self._cues if cue.row["share"] < MAX_MARK_SHARE]
        marked = {image for cue in marks for image in cue.present_in}
        unmarked = [image for image in self.shuffled if image[:2] not in marked]
        groups, pool = plan_swaps(kinds, unmarked)
        self.manifest["swap_groups"] = groups
        self.manifest["kinds"] = {name: describe_kind(kind) for name, kind in kinds.items()}
        needs_objects = any(kind.needs_objects for kind in kinds.values())
        self.runner.run_on_groups(
            "swaps",
            groups,
            pool,
            kinds=self.options.kinds,
            versions=[kind.version for kind in kinds.values()],
            **build_step_input(self._located["objects"] if needs_objects else {}),
        )

    def _stress_findings(self) -> None:
        """Run the stress test of all findings, including the concepts that the user has marked."""
        run, confidence = self.runner.run, self.options.confidence
        concepts = load_concepts(run, self.manifest, confidence)
        swaps = load_swaps(run, self.manifest, concepts, confidence)
        findings = sorted(select_findings(self._cues, concepts, swaps), key=lambda entry: entry.id)
        objects = self._located["objects"] | self._located["mistakes"]
        groups, pool = plan_stress(findings, self.shuffled, attach_objects(self._mistakes, objects))
        self.runner.run_on_groups("stress", groups, pool, **build_step_input(objects))

    def describe_concepts(
        self, concepts: Sequence[Concept], on_verdict: Callable[[], object] | None
    ) -> None:
        """Run the remaining steps, beginning with those that the verdict needs, and save."""
        # A concept of unknown role is examined too, because the user may mark it as context later.
        examined = [entry for entry in concepts if entry.is_relied_on and entry.role != "object"]
        mistakes = self._sample_mistakes({concept.target for concept in examined})
        self._stress_findings()
        contexts, parts = separate_contexts(concepts)
        profile = partial(self._profile, examined=examined, mistakes=mistakes)
        steps = {
            "context": partial(profile, "context", "context", 0, contexts),
            "object": partial(self._test_postponed, concepts),
            "concept": partial(profile, "concept", "concepts", self.options.concepts, parts),
        }
        if on_verdict:
            needed = {finding.kind for finding in select_concept_findings(concepts)}
            for name in list(steps):
                if name in needed or self.manifest.get("marks"):  # Marks can make anything count.
                    steps.pop(name)()
            self.save()
            on_verdict()
        for run_step in steps.values():
            run_step()
        self.save()
        _discard_replaced_rows(self.runner)

    def _test_postponed(self, concepts: Sequence[Concept]) -> None:
        """Test the concepts that are the object."""
        postponed = [concept for concept in concepts if concept.is_postponed]
        objectives = _list_objectives(postponed)
        all_groups = self.manifest.get("concept_groups", [])
        groups = [{**group, "postponed": objectives[group["predicted"]]} for group in all_groups]
        self.runner.run_on_groups(
            "object_concepts",
            [group for group in groups if group["postponed"]],
            build_donor_pool(self.shuffled, all_groups),
            source=self.manifest.get("concepts"),
            ids=[concept.id for concept in postponed],
            concepts=self.options.concepts,
            **build_step_input(self._located["objects"]),
        )

    def _profile(
        self,
        kind: str,
        source_step: str,
        n_concepts: int,
        concepts: Sequence[Concept],
        examined: Sequence[Concept],
        mistakes: Mapping[int, Sequence[ImageRecord]],
    ) -> None:
        """Name the contexts or the concepts, and remove those in `examined` from real mistakes."""
        if not concepts:
            return
        ids = {concept.id for concept in examined}
        objectives = _list_objectives([concept for concept in concepts if concept.id in ids])
        targets = {concept.target for concept in concepts}
        all_groups = self.manifest[f"{kind}_groups"]
        groups = [
            {
                **group,
                "examined": objectives[target],
                "mistakes": mistakes[target] if objectives[target] else [],
                "phrase": self._get_phrase(target),
            }
            for group in all_groups
            if (target := group["predicted"]) in targets and (self._namer or objectives[target])
        ]
        self.runner.run_on_groups(
            f"{kind}_profiles",
            groups,
            build_donor_pool(self.shuffled, all_groups),
            source=self.manifest.get(source_step),
            ids=[concept.id for concept in concepts],
            concepts=n_concepts,
            encoder=self.manifest.get("encoder"),
            image_text_model=self._namer,
            **build_step_input(self._located["objects"] | self._located["mistakes"]),
        )

    def save(self) -> None:
        """Write the near-duplicates, the table of located boxes and, last, the manifest."""
        run = self.runner.run
        save_groups(run, COPIES_PATH, self._units.copies)
        if "located" in self.manifest:
            save_box_table(run, self._located, self._reader.class_names)
        run.write(run.path(MANIFEST_PATH), json.dumps(self.manifest).encode())

    @property
    def _image_side(self) -> float:
        """The side of a square with as many pixels as the median image."""
        return math.sqrt(np.median(self.evidence["pixels"]))

    @property
    def _mistakes(self) -> list[ImageRecord]:
        """The misclassified images in random order, with only one of each unit and class."""
        wrong = (
            image for image in self._all_shuffled if image.label not in (None, image.prediction)
        )
        independent = select_independent(wrong, self._units)
        return drop_objects(independent, self.manifest.get("object_problems", {}))

    def _sample_mistakes(self, targets: set[int]) -> defaultdict[int, list[ImageRecord]]:
        """Return a random sample of the images that wrongly get each class, with their objects."""
        mistakes = defaultdict[int, list[ImageRecord]](list)
        wrong = [image for image in self._mistakes if image.prediction in targets]
        for image in attach_objects(wrong, self._located["objects"]):
            if len(mistakes[image.prediction]) < MAX_EXAMINED_MISTAKES:
                mistakes[image.prediction].append(image)
        if self._located["objects"]:
            self._object_search.locate_mistakes(list(chain.from_iterable(mistakes.values())))
            for target, images in mistakes.items():
                mistakes[target] = attach_objects(images, self._located["mistakes"])
        return mistakes

    @cached_property
    def _namer(self) -> str | None:
        """The model that names the concepts. If it is None, the manifest says why."""
        namer = self.options.image_text_model
        if min(self._image_side, *self._reader.preprocessing["input_size"][1:]) < MIN_IMAGE_SIDE:
            self.manifest["no_names"] = f"The images have less than {MIN_IMAGE_SIDE} pixels a side."
        elif namer is None:
            self.manifest["no_names"] = "They are switched off by image_text_model=null."
        elif "phrases" not in self.manifest:  # That step has loaded the model already.
            try:
                load_network("image_text_model", namer)
            except UsageError as error:
                self.manifest["no_names"] = str(error)
        return None if "no_names" in self.manifest else namer

    def _get_phrase(self, target: int) -> str:
        """Return the words for the object of a class, or "" if its name has none."""
        names = self._reader.class_names
        phrase = convert_to_phrase(names[target]) if target < len(names) else ""
        phrase = self._located["classes"].get(str(target), {}).get("phrase", phrase)
        return phrase if names_an_object(phrase) else ""


def _list_objectives(concepts: Sequence[Concept]) -> defaultdict[int, list[str]]:
    """Return the `objective` of each concept's row, by class."""
    objectives = defaultdict[int, list[str]](list)
    for concept in concepts:
        objectives[concept.target].append(concept.row["objective"])
    return objectives


def _survey_images(runner: StepRunner) -> pa.Table:
    """Look at every image once, and return the rows of the dataset's images in a fixed order."""
    runner.run_on_dataset("evidence")
    runner.settings = {**runner.settings, "first_pass": runner.manifest["evidence"]}
    refs = build_dataset(runner.settings).index()
    current = {format_image_id(ref.shard, ref.key) for ref in refs}
    stored = set(format_image_ids(runner.run.read(["shard", "key"])).to_pylist())
    runner.manifest["gone"] = sorted(stored - current)
    evidence = read_images(runner.run, runner.manifest)
    if evidence["header"].null_count:
        runner.run_on_dataset("survey")
        evidence = read_images(runner.run, runner.manifest).filter(pc.field("header").is_valid())
    return evidence


def _discard_replaced_rows(runner: StepRunner) -> None:
    """Delete the rows about earlier groups and classes of the same model."""
    stored = set[str]()
    for metadata in runner.run.read_all_metadata():
        config = metadata["config"]
        # Up to version 5, the settings `trials` and `census` named the step's file.
        is_about_groups = any(map(config.get, ("step_file", "trials", "census")))
        if is_about_groups and config["model"] == runner.settings["model"]:
            stored.update(metadata["fingerprints"].values())
    replaced = list(stored - {runner.manifest.get(step) for step in STEP_DESCRIPTIONS})
    if replaced:
        rewrite.discard_rows(
            runner.run, lambda rows: np.isin(rows["fingerprint"].to_pylist(), replaced)
        )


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


def build_step_settings(settings: Mapping[str, Any], options: FindingsOptions) -> dict[str, Any]:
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
