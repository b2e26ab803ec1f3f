"""Run the steps of a search for findings in turn, and record them in the manifest."""

import json
import math
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from copy import deepcopy
from functools import cached_property, partial
from itertools import chain
from operator import attrgetter
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ....analysis.duplicates import find_stored_copies, read_grey_picture
from ....analysis.report.image_reader import RunImageReader
from ....analysis.statistics.units import (
    COPIES_PATH,
    Units,
    format_image_ids,
    iter_image_names,
    save_groups,
)
from ....core.storage import RunDir, rewrite
from ....data import build_dataset
from ....data.listings import share_listings
from ....errors import UsageError
from ....migrations.audits import upgrade_step_settings
from ..annotations.check import check_objects, drop_objects
from ..base.budget import Budget, resolve_budget
from ..base.step_runner import Session, StepRunner
from ..concepts.follow_ups import bound_profile_passes
from ..concepts.kinds import separate_contexts
from ..concepts.plan import build_donor_pool, plan_concept_classes, plan_context_classes
from ..concepts.verdicts import Concept
from ..concepts.work import MAX_OBJECT_PAIRS, bound_concept_passes, bound_context_passes
from ..cues.groups import build_groups
from ..cues.result import Finding, attach_images, attach_presence, select_significant_cues
from ..cues.screening import (
    count_unscreened_trials,
    read_trials,
    run_trials,
)
from ..cues.trial_images import MAX_IMAGES_OF_OTHER_CLASSES
from ..image_rows import get_description_fingerprint, mark_sampled, read_images
from ..locating.phrases import convert_to_phrase, names_an_object
from ..locating.plan import MIN_IMAGE_SIDE, ObjectSearch, attach_objects, build_step_input
from ..locating.table import save_box_table
from ..manifest import Located, create_manifest, read_manifest
from ..networks.features import DEFAULT_ENCODER, load_encoder
from ..networks.image_text import load_network
from ..options import FindingsOptions, name_option
from ..results import AnyFinding, load_concepts, load_swaps, select_findings
from ..rows import (
    EVIDENCE,
    MANIFEST_PATH,
    PRESENCE_COLUMNS,
    ROW_STEPS,
    Group,
    ImageRecord,
    encode_cells,
)
from ..sampling import (
    build_pool,
    find_stray_classes,
    group_by_class,
    select_independent,
    shuffle_images,
)
from ..stress import (
    MAX_EXAMINED_MISTAKES,
    MAX_STRESSED_IMAGES,
    MIN_STRESSED_IMAGES,
    count_stress_passes,
    plan_stress,
)
from ..swaps.work import build_kinds, describe_kind, plan_swaps
from .step_settings import (
    build_step_settings,
    inherit_options,
    select_changed_options,
    update_marks,
)

NO_NETWORK = "Shortcuts cannot be tested on a table of predictions, because that needs the network."
CONTEXT_SHARE = 0.5
"""The share of a budget that the tests of the contexts may use."""
MAX_MARK_SHARE = 0.5
"""A cue that covers more of an image is no mark, but a property of the whole image."""
MAX_CURES_PER_FINDING = 8
"""The number of a finding's misclassified images for which a cure is searched."""


class Step(NamedTuple):
    """One step of a search. Its `title` says in the user's words what it finds out."""

    title: str
    run: Callable[[Search], object]


@share_listings()
def compute_findings(
    settings: Mapping[str, Any],
    session: Session,
    options: FindingsOptions | None = None,
    steps: Sequence[Step] | None = None,
    located: Located | None = None,
) -> None:
    """Run or resume the whole search for a classifier's shortcuts, and store its results.

    No stored orders are needed. A step is skipped if it has too few images. Finally, the rows that
    the new rows replace are deleted.

    Args:
        settings: The settings of a run. Only `RUN_SETTINGS` and `engine` are used.
        session: A `RunSession` of the study `evidence`, whose workers compute the rows.
        options: The options of the search, or None for the defaults. If they mark concepts, the
            options that are at their defaults take the values of the previous search.
        steps: The steps in their order. By default, these are `FIRST_STEPS`, `TEST_STEPS` and
            `LAST_STEPS`, between which an audit puts its own.
        located: The objects that another search has found in the same inputs, if any.
    """
    search = Search(settings, session, options or FindingsOptions(), located)
    steps = steps or (*FIRST_STEPS, *TEST_STEPS, *LAST_STEPS)
    titles = [step.title for step in steps if step.title]
    for title, run_step in steps:
        if title:
            search.runner.stage = f"Step {titles.index(title) + 1} of {len(titles)}, {title}"
        run_step(search)


class Search:
    """The steps of the search for shortcuts, and the state that they share.

    Attributes:
        evidence: The rows of the first pass, in a fixed order.
        images: The record of each of these rows that belongs to the sample.
        shuffled: The records in random order, with only one image of each unit and class.
        units: The copies and the subjects.
        is_repeated: Whether the run directory has a finished search of the same model.
    """

    def __init__(
        self,
        settings: Mapping[str, Any],
        session: Session,
        options: FindingsOptions,
        located: Located | None,
    ):
        self._previous = previous = read_manifest(RunDir(settings["out"], EVIDENCE))
        self.options = inherit_options(options, previous.get("options", {}))
        self._kinds = build_kinds(self.options.kinds, settings.get("plugins", ()))
        self.runner = StepRunner(build_step_settings(settings, self.options), session)
        self.manifest = manifest = self.runner.manifest
        manifest["options"] = select_changed_options(self.options)
        # An earlier release's search keeps its rules, and thus its rows.
        manifest["seeks_foregrounds"] = previous.get("seeks_foregrounds", not previous)
        manifest["corrects_contexts_apart"] = previous.get("corrects_contexts_apart", not previous)
        if previous.get("ignores_siblings"):
            manifest["ignores_siblings"] = True
        self._stray_classes = set[int]()
        self._cues: list[Finding] = []
        self._concepts: list[Concept] = []
        self._profiled = defaultdict[str, set[int]](set)
        self._marking_error: UsageError | None = None
        self._object_search = ObjectSearch(self.runner, self.options)
        self._located = self._object_search.located
        self._located.update(deepcopy(located or {}))

    def classify_images(self) -> None:
        """Run the model on every image, and draw the sample for the tests of shortcuts."""
        self.evidence = _classify_dataset(self.runner)
        self.is_repeated = self._previous.get("evidence") == self.manifest["evidence"]
        self._is_sampled_n = mark_sampled(self.evidence)
        self.images = _build_image_records(self.evidence, self._is_sampled_n)
        dataset = self.evidence["dataset"][0].as_py() if self.images else None
        self._all_shuffled = shuffle_images(self.images, dataset)
        run, plugins = self.runner.run, self.runner.settings.get("plugins", ())
        self.reader = RunImageReader(
            run, run.index_stored_settings()[self.manifest["evidence"]], plugins
        )
        total = resolve_budget(
            self.options.budget,
            self._previous if self.is_repeated else create_manifest(),
            len(self.evidence),
            self.reader.preprocessing["input_size"],
        )
        self._budget = Budget(self.runner, total)
        if "stray_classes" in self._previous or not self._previous:
            self._stray_classes = find_stray_classes(self.images)
            self.manifest["stray_classes"] = len(self._stray_classes)
        self._copies = []
        if self.options.duplicates:
            fingerprint = get_description_fingerprint(self.manifest)
            read = partial(read_grey_picture, self.reader)
            self._copies = find_stored_copies(run, fingerprint, self.evidence, read)
        self.select_independent_images()

    def select_independent_images(self) -> None:
        """Reload the sets of duplicates and subjects, and keep one image per set and class."""
        with_siblings = not self.manifest.get("ignores_siblings")
        self.units = Units.load(self.runner.run, self._copies, with_siblings=with_siblings)
        self.shuffled = select_independent(self._all_shuffled, self.units)

    def _drop_stray_groups(self, groups: Sequence[Group]) -> list[Group]:
        """Drop the image groups of classes that are rarely predicted and are no image's label."""
        return [group for group in groups if group["predicted"] not in self._stray_classes]

    def locate_objects(self) -> None:
        """Validate the dataset's boxes or masks, or detect the objects if no image has any."""
        annotations = (self.evidence[name] for name in ("object_share", "object_error"))
        if any(len(column.drop_null()) for column in annotations):
            data = build_dataset(self.runner.settings)
            problems = check_objects(self.evidence, self.options.masks, data)
            self.manifest["object_problems"] = problems
            self.shuffled = drop_objects(self.shuffled, problems)
            return
        if not self._located["classes"]:  # Otherwise another search has handed its objects on.
            self._object_search.locate_sample(
                self.shuffled, self.reader.class_names, self._image_side
            )
            if self.manifest.get("seeks_foregrounds"):
                self._object_search.locate_foregrounds(self.shuffled, self._mistakes)
        self.manifest["located"] = self._located
        self.shuffled = attach_objects(self.shuffled, self._located["objects"])

    def test_contexts(self) -> None:
        """Test for each class whether the model still predicts it with the object hidden."""
        boxes = build_step_input(self._located["objects"])
        groups = self.manifest["context_groups"] = plan_context_classes(self.shuffled)
        pool = build_donor_pool(self.shuffled, groups)
        self._budget.run_tests(
            "context",
            groups,
            pool,
            bound_context_passes,
            ranked=sorted(groups, key=lambda group: -group["of_images"]),
            allowance=lambda: CONTEXT_SHARE * (self._budget.total or 0) - self._budget.spent,
            usual_cost=lambda group: bound_context_passes(group) * 2 // 3,  # Many tests end early.
            **boxes,
        )

    def test_concepts(self) -> None:
        """Find each class's concepts (recurring regions), and test the model's reliance on them.

        The user's choices of which concepts are object or context are applied afterwards.
        """
        boxes = build_step_input(self._located["objects"])
        groups = self._drop_stray_groups(plan_concept_classes(self.shuffled))
        has_feature_map = self.evidence["grid"].null_count < len(self.evidence)
        encoder = self.options.encoder or (None if has_feature_map else DEFAULT_ENCODER)
        if not self.options.concepts:
            self.manifest["no_concepts"] = f"They are switched off by {name_option('concepts')}=0."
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
        self._reserve_passes_for_findings()
        self._budget.run_tests(
            "concepts",
            groups,
            pool,
            partial(bound_concept_passes, n_concepts=self.options.concepts),
            ranked=sorted(groups, key=lambda group: -group["of_images"]),
            concepts=self.options.concepts,
            encoder=encoder,
            **boxes,
        )
        self._concepts = load_concepts(self.runner.run, self.manifest, self.options.confidence)
        ids, marks = {concept.id for concept in self._concepts}, self._previous.get("marks", {})
        kept = self.manifest["marks"] = {name: role for name, role in marks.items() if name in ids}
        if n_lost := len(marks) - len(kept):
            print(f"The concepts have changed, so {n_lost} of your marks no longer apply.")
        try:
            self.manifest["marks"] = update_marks(kept, self.options, ids)
        except UsageError as error:  # It must not hide the results, which list the valid IDs.
            self._marking_error = error

    def test_cues(self) -> None:
        """Test marks, tints, positions and patterns by adding them to images of other classes.

        For each that the model relies on, find the images that have it, and the regions to hide so
        that its misclassified images become correct.
        """
        runner, independent = self.runner, {image[:2] for image in self.shuffled}
        is_distinct_n = self._is_sampled_n.copy()
        is_distinct_n[self._is_sampled_n] = [image[:2] in independent for image in self.images]
        distinct = [image for image in self.images if image[:2] in independent]
        # The trials do not use located objects, so their rows stay valid when a phrase changes.
        records = {image[:2]: image for image in distinct}
        shuffled = [records[image[:2]] for image in self.shuffled]
        all_groups = self._drop_stray_groups(
            build_groups(self.evidence, is_distinct_n, distinct, shuffled, self.options.images)
        )
        groups = all_groups[: self.options.groups]
        n_classes = len(pc.unique(self.evidence["prediction"]))
        self.manifest.update({"groups": groups, "classes": n_classes})
        self.manifest["untried"] = len(all_groups) - len(groups)
        targets = (group["predicted"] for group in groups)
        pool = build_pool(shuffled, targets, MAX_IMAGES_OF_OTHER_CLASSES)
        self._reserve_passes_for_findings()
        run_trials(self._budget, groups, pool)

        findings = select_significant_cues(
            groups,
            read_trials(runner.run, self.manifest),
            n_classes,
            self.options.confidence,
            count_unscreened_trials(self.manifest),
        )
        if not findings:
            return
        classes = {finding.target for finding in findings}
        cue_groups = [{**finding.group, "cue": finding.kind} for finding in findings]
        names = self.evidence.select(["shard", "key", "prediction"])
        candidates = iter_image_names(names.filter(pc.field("prediction").isin(classes)))
        step_file = runner.write_group_file(cue_groups, pool)
        runner.run_on_images("census", candidates, step_file)
        runner.run_on_images("presence", iter_image_names(names), step_file)

        census = runner.read_rows("census")
        confirmed = attach_images(findings, census, census.schema.empty_table())
        self._cues = attach_presence(confirmed, runner.read_rows("presence", PRESENCE_COLUMNS))
        mistakes = [
            (row["shard"], row["key"])
            for finding in self._cues
            for row in finding.misclassified_images[:MAX_CURES_PER_FINDING]
        ]
        if mistakes:
            runner.run_on_images("cures", mistakes, None)
        for step in ("census", "cures"):
            self._budget.charge(step)

    def _reserve_passes_for_findings(self) -> None:
        """Reserve forward passes of the budget for measuring the harm of the shortcuts so far."""
        if self._budget.total is not None:
            findings = self._list_findings()
            groups, _ = self._plan_stress(findings, MIN_STRESSED_IMAGES)
            self._budget.promised = count_stress_passes(groups) + self._bound_profiles(findings)

    def _plan_stress(
        self, findings: Sequence[AnyFinding], n_images: int
    ) -> tuple[list[Group], list[ImageRecord]]:
        """Choose the images in which each shortcut is added or removed to measure accuracy loss."""
        objects = self._located["objects"] | self._located["mistakes"]
        mistakes = attach_objects(self._mistakes, objects)
        return plan_stress(findings, self.shuffled, mistakes, n_images)

    def _bound_profiles(self, findings: Sequence[AnyFinding]) -> int:
        """Bound the forward passes for the follow-up analysis of background and concept shortcuts.

        That analysis removes them from misclassified images, and computes their activation vectors.
        """
        n_mistakes = Counter(image.prediction for image in self._mistakes)
        return sum(
            bound_profile_passes(min(n_mistakes[finding.target], MAX_EXAMINED_MISTAKES))
            for finding in findings
            if isinstance(finding, Concept)
        )

    def _list_findings(self) -> list[AnyFinding]:
        """Return the shortcuts of all types that the tests have confirmed so far, sorted by ID."""
        run, confidence = self.runner.run, self.options.confidence
        concepts = load_concepts(run, self.manifest, confidence)
        swaps = load_swaps(run, self.manifest, concepts, confidence)
        return sorted(select_findings(self._cues, concepts, swaps), key=lambda entry: entry.id)

    def test_swaps(self) -> None:
        """Test reliance on the image edge and on plugins' shortcut types, by copying them over.

        Images with a mark that was already found are left out, so that a mark at the edge is not
        reported twice.
        """
        kinds = self._kinds
        marks = [cue for cue in self._cues if cue.trial.share < MAX_MARK_SHARE]
        marked = {image for cue in marks for image in cue.present_in}
        unmarked = [image for image in self.shuffled if image[:2] not in marked]
        groups, pool = plan_swaps(kinds, unmarked)
        self.manifest["swap_groups"] = groups
        self.manifest["kinds"] = {name: describe_kind(kind) for name, kind in kinds.items()}
        needs_objects = any(kind.needs_objects for kind in kinds.values())
        self._reserve_passes_for_findings()
        self._budget.run_tests(
            "swaps",
            groups,
            pool,
            lambda group: 2 * len(group["trios"]),
            kinds=self.options.kinds,
            versions=[kind.version for kind in kinds.values()],
            **build_step_input(self._located["objects"] if needs_objects else {}),
        )

    def weigh_findings(self) -> None:
        """Measure the accuracy that each shortcut can cost and the errors it causes, and save."""
        if self.manifest.get("marks"):  # A mark can make a finding of what seemed to be the object.
            self._test_postponed()
        findings = self._list_findings()
        self._false_positives = self._sample_mistakes({entry.target for entry in self._examined})
        objects = self._located["objects"] | self._located["mistakes"]
        self._budget.promised = self._bound_profiles(findings)
        groups, pool = self._plan_stress(findings, MAX_STRESSED_IMAGES)
        if count_stress_passes(groups) > self._budget.left:  # No finding is left without its cost.
            groups, pool = self._plan_stress(findings, MIN_STRESSED_IMAGES)
        self.runner.run_on_groups("stress", groups, pool, **build_step_input(objects))
        self._budget.charge("stress")
        self._profile_concepts({finding.id for finding in findings})
        self._budget.promised = 0
        self._save()
        self.evidence = self.evidence.select(["pixels"])  # The verdict reads the rows anew.

    def finish_without_network(self) -> None:
        """Save a search that has only a table of predictions, and so cannot test any shortcut."""
        n_classes = len(pc.unique(self.evidence["prediction"]))
        self.manifest.update({"groups": [], "untried": 0, "classes": n_classes})
        self.manifest["not_searched"] = NO_NETWORK
        self._save()

    def describe_concepts(self) -> None:
        """Finish the search: test and name the remaining concepts, and delete outdated rows."""
        if "object_concepts" not in self.manifest:
            self._test_postponed()
        self._profile_concepts({concept.id for concept in self._concepts})
        self._save()
        _discard_replaced_rows(self.runner)
        if self._marking_error:
            raise self._marking_error

    @property
    def _examined(self) -> list[Concept]:
        """The backgrounds and concepts that the model relies on, except those on the object.

        They are removed from misclassified images, since the user may later declare any a shortcut.
        """
        return [entry for entry in self._concepts if entry.is_relied_on and entry.role != "object"]

    def _test_postponed(self) -> None:
        """Run the reliance tests that were postponed because their concepts lie on the object."""
        postponed = [concept for concept in self._concepts if concept.is_postponed]
        objectives = _list_row_names_by_class(postponed)
        all_groups = self.manifest.get("concept_groups", [])
        groups = [{**group, "postponed": objectives[group["predicted"]]} for group in all_groups]
        # A concept that the user has marked is tested even beyond the budget.
        budget = Budget(self.runner, None) if self.manifest.get("marks") else self._budget
        budget.run_tests(
            "object_concepts",
            [group for group in groups if group["postponed"]],
            build_donor_pool(self.shuffled, all_groups),
            lambda group: 2 * sum(MAX_OBJECT_PAIRS.values()) * len(group["postponed"]),
            source=self.manifest.get("concepts"),
            ids=[concept.id for concept in postponed],
            concepts=self.options.concepts,
            **build_step_input(self._located["objects"]),
        )

    def _profile_concepts(self, needed: Collection[str]) -> None:
        """Name the backgrounds and concepts with the given IDs, and test them on real errors.

        The work is done for whole classes, and classes that are already done are skipped.
        """
        sources = (("context", "context", 0), ("concept", "concepts", self.options.concepts))
        for source, concepts in zip(sources, separate_contexts(self._concepts), strict=True):
            targets = {concept.target for concept in concepts if concept.id in needed}
            if targets := targets - self._profiled[source[0]]:
                self._profiled[source[0]] |= targets
                self._profile(*source, concepts, targets)

    def _profile(
        self,
        kind: str,
        source_step: str,
        n_concepts: int,
        concepts: Sequence[Concept],
        wanted: Collection[int],
    ) -> None:
        """Run the step that names the backgrounds or the concepts of the `wanted` classes.

        Those that the model relies on are also removed from misclassified images, to see whether
        that corrects them.
        """
        ids = {concept.id for concept in self._examined}
        objectives = _list_row_names_by_class(
            [concept for concept in concepts if concept.id in ids]
        )
        targets = {concept.target for concept in concepts}
        all_groups = self.manifest[f"{kind}_groups"]
        groups = [
            {
                **group,
                "examined": objectives[target],
                "mistakes": self._false_positives[target] if objectives[target] else [],
                "phrase": self._get_phrase(target),
            }
            for group in all_groups
            if (target := group["predicted"]) in targets
            and (self._naming_model or objectives[target])
        ]
        due = [group for group in groups if group["predicted"] in wanted]
        if not due:
            return
        step_file = self.runner.write_group_file(
            groups,
            build_donor_pool(self.shuffled, all_groups),
            source=self.manifest.get(source_step),
            ids=[concept.id for concept in concepts],
            concepts=n_concepts,
            encoder=self.manifest.get("encoder"),
            image_text_model=self._naming_model,
            **build_step_input(self._located["objects"] | self._located["mistakes"]),
        )
        step = f"{kind}_profiles"
        self.runner.run_on_images(step, [group["tried"][0] for group in due], step_file)
        self._budget.charge(step, [group["name"] for group in due])

    def _save(self) -> None:
        """Write the near-duplicates, the detected boxes and, last, the search's JSON manifest."""
        run = self.runner.run
        save_groups(run, COPIES_PATH, self.units.copies)
        if "located" in self.manifest:
            save_box_table(run, self._located, self.reader.class_names)
        run.write(run.path(MANIFEST_PATH), json.dumps(self.manifest).encode())

    @property
    def _image_side(self) -> float:
        """The side of a square with as many pixels as the median image."""
        return math.sqrt(np.median(self.evidence["pixels"]))

    @property
    def _mistakes(self) -> list[ImageRecord]:
        """The misclassified images in random order, one per class and duplicate set or subject."""
        wrong = (
            image for image in self._all_shuffled if image.label not in (None, image.prediction)
        )
        independent = select_independent(wrong, self.units)
        return drop_objects(independent, self.manifest.get("object_problems", {}))

    def _sample_mistakes(self, targets: set[int]) -> defaultdict[int, list[ImageRecord]]:
        """Sample the false positives of each target class, and locate their objects if needed."""
        wrong = [image for image in self._mistakes if image.prediction in targets]
        wrong = attach_objects(wrong, self._located["objects"])
        mistakes = group_by_class(wrong, attrgetter("prediction"), MAX_EXAMINED_MISTAKES)
        if self._located["objects"]:
            self._object_search.locate_mistakes(list(chain.from_iterable(mistakes.values())))
            for target, images in mistakes.items():
                mistakes[target] = attach_objects(images, self._located["mistakes"])
        return mistakes

    @cached_property
    def _naming_model(self) -> str | None:
        """The name of the image-text model that names concepts, or None if none can be used.

        The reason for None is recorded in the manifest.
        """
        namer = self.options.image_text_model
        if min(self._image_side, *self.reader.preprocessing["input_size"][1:]) < MIN_IMAGE_SIDE:
            self.manifest["no_names"] = f"The images have less than {MIN_IMAGE_SIDE} pixels a side."
        elif namer is None:
            setting = name_option("image_text_model")
            self.manifest["no_names"] = f"They are switched off by {setting}=null."
        elif "phrases" not in self.manifest:  # That step has loaded the model already.
            try:
                load_network("image_text_model", namer)
            except UsageError as error:
                self.manifest["no_names"] = str(error)
        return None if "no_names" in self.manifest else namer

    def _get_phrase(self, target: int) -> str:
        """Return the words for the object of a class, or "" if its name has none."""
        names = self.reader.class_names
        phrase = convert_to_phrase(names[target]) if target < len(names) else ""
        phrase = self._located["classes"].get(str(target), {}).get("phrase", phrase)
        return phrase if names_an_object(phrase) else ""


FIRST_STEPS = (Step("the accuracy", Search.classify_images),)
TEST_STEPS = (
    Step("the places of the objects", Search.locate_objects),
    Step("backgrounds", Search.test_contexts),
    Step("marks, colours and positions", Search.test_cues),
    Step("the edge of the image", Search.test_swaps),
    Step("other things that the model uses", Search.test_concepts),
    Step("what each shortcut can cost", Search.weigh_findings),
)
"""The verdict is complete after these. The edge needs the marks, so that none is found twice."""
LAST_STEPS = (Step("the concepts that are no findings", Search.describe_concepts),)


def _list_row_names_by_class(concepts: Sequence[Concept]) -> defaultdict[int, list[str]]:
    """Return the names under which concepts are stored, such as "concept 2", grouped by class."""
    objectives = defaultdict[int, list[str]](list)
    for concept in concepts:
        objectives[concept.target].append(concept.region.subject)
    return objectives


def _classify_dataset(runner: StepRunner) -> pa.Table:
    """Classify every image of the dataset, and return their result rows in a fixed order."""
    runner.run_on_dataset("evidence")
    runner.settings = {**runner.settings, "first_pass": runner.manifest["evidence"]}
    current = [pa.array([], pa.string())] + [
        pc.binary_join_element_wise(index.shard, index.keys.take(positions).cast(pa.string()), "\t")
        for index, positions in build_dataset(runner.settings).select_samples()
    ]
    stored = format_image_ids(runner.run.read(["shard", "key"]))
    gone = stored.filter(pc.invert(pc.is_in(stored, pa.concat_arrays(current))))
    runner.manifest["gone"] = sorted(set(gone.to_pylist()))
    evidence = read_images(runner.run, runner.manifest)
    if evidence["header"].null_count:
        runner.run_on_dataset("survey")
        evidence = read_images(runner.run, runner.manifest).filter(pc.field("header").is_valid())
    return evidence


def _discard_replaced_rows(runner: StepRunner) -> None:
    """Delete the stored test results of this model that the present search has superseded."""
    stored = set[str]()
    for metadata in runner.run.read_all_metadata():
        config = upgrade_step_settings(metadata["config"])
        is_about_groups = bool(config.get("step_file"))
        if is_about_groups and config["model"] == runner.settings["model"]:
            stored.update(metadata["fingerprints"].values())
    replaced = list(stored - {runner.manifest.get(step) for step in ROW_STEPS})
    if replaced:
        rewrite.discard_rows(
            runner.run, lambda rows: np.isin(rows["fingerprint"].to_pylist(), replaced)
        )


def _build_image_records(evidence: pa.Table, is_sampled_n: np.ndarray) -> list[ImageRecord]:
    """Convert each sampled image's row to a record of its prediction, label and salient region."""
    evidence = evidence.select(list(ImageRecord._fields)).filter(is_sampled_n)
    columns = {name: evidence[name].to_pylist() for name in ImageRecord._fields if name != "cells"}
    columns["cells"] = list(map(encode_cells, evidence["cells"].to_numpy()))
    return list(map(ImageRecord, *(columns[name] for name in ImageRecord._fields), strict=True))
