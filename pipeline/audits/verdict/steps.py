"""Run the steps of a verdict that lie before and after the search for shortcuts."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, cast

from ...analysis.statistics.units import SIBLINGS_PATH, SUBJECTS_PATH, group_images, save_groups
from ...core.storage import RunDir, Storage
from ...core.system.credentials import redact_secrets
from ...data import build_dataset
from ...data.identities import NO_IDENTITY, Identities, read_identities
from ...data.shards import Shards
from ...errors import UsageError
from ...models import Model
from ...runtime.run.session import RunSession
from ...studies.base import AggregationOptions
from ...studies.base.work import Work
from ...studies.base.work.class_level import fit_class_level, fit_label_column
from ...studies.base.work.class_matching import describe_renamed_classes
from ...studies.base.work.provenance import build_provenance
from ..findings.base.step_runner import HelperStudy
from ..findings.build import build as build_findings_work
from ..findings.image_rows import mark_sampled
from ..findings.manifest import Located, read_manifest
from ..findings.options import FindingsOptions
from ..findings.results import NOT_SEARCHED, StoredFindings, load_findings
from ..findings.rows import EVIDENCE
from ..findings.search.step_settings import build_step_settings
from ..findings.search.steps import FIRST_STEPS, LAST_STEPS, TEST_STEPS, Search, Step
from ..predictions.table_model import TableModel, is_prediction_table
from ..similarity.build import select_images
from ..similarity.leaks import search_leaks
from ..similarity.looks import find_looks
from ..similarity.rows import SIMILARITY
from .accuracy import LabelledImages
from .audit_setup import TOP_LABEL_DOUBT, AuditSetup
from .audited_data import AuditedData
from .decision import build_checks
from .failure_groups import MIN_GROUP_MISTAKES
from .remedies import forecast_probe
from .requested_images import count_required_classes, save_requested_images
from .requirements import read_requirements
from .results import Verdict, build_verdict, count_failed_images

MAX_IMAGES_BEFORE_VERDICT = 2000
"""The search for copies follows a provisional verdict if there are more training images."""
UNFINISHED_SEARCH_WARNING = (
    "The search for copies of training images has not ended. Run the audit again to continue it."
)

SHARED_PROPERTIES = ("preprocessing", "class_names", "n_classes")


def check_threshold(threshold: float | None, model: Model) -> None:
    """Raise UsageError if a threshold is given, but cannot decide the model's classes."""
    if threshold is not None and model.n_classes != 2 and model.output != "sigmoid":
        raise UsageError(
            f"threshold={threshold}: A threshold decides between two classes, or on each label of "
            f"a model with model.output=sigmoid. This model has {model.n_classes} classes."
        )


def check_renamed_folders(settings: Mapping[str, Any], work: Work) -> list[str]:
    """Ask whether folders with none of the user's class names are classes, or else cameras."""
    data, reading = work.data, describe_renamed_classes(work.data)
    is_confirmed = (
        data.class_outputs or data.class_in_name or settings["dataset"].get("class_level")
    )
    if not reading or not data.get_folder_layout() or is_confirmed:
        return []
    doubt = (
        f"No folder has a name from dataset.class_names. {reading} If the folders are no classes, "
        "add dataset.class_level=0."
    )
    if settings["label_check"] != "stop":
        return [doubt]
    raise UsageError(
        f"{doubt} If they are other classes, rename them. If this reading is right, add "
        f"dataset.class_level={data.class_level or 1}."
    )


def build_table_work(
    settings: Mapping[str, Any], options: FindingsOptions, model: TableModel
) -> Work:
    """Build the first pass of a table of predictions, which has no other work."""
    return build_findings_work(build_step_settings(settings, options), model=model)


def check_gate_settings(settings: Mapping[str, Any]) -> None:
    """Raise UsageError if a plugin's check cannot be loaded, or if a requirement is invalid."""
    checks = build_checks(settings["checks"], settings["plugins"])
    known = [check.name for check in checks]
    for name in read_requirements(settings["require"]).checks:
        if name not in known:
            raise UsageError(
                f"require.checks: There is no check {name}. The checks are {', '.join(known)}."
            )


def record_subjects(settings: Mapping[str, Any]) -> Identities:
    """Read the subjects of the dataset, and store which images share one."""
    identities = read_identities(build_dataset(settings))
    save_groups(Storage(settings["out"]), SUBJECTS_PATH, group_images(identities.values))
    return identities


def describe_setup(
    settings: Mapping[str, Any], data: AuditedData, work: Work, warnings: Sequence[str]
) -> tuple[AuditSetup, Identities]:
    """Find the subjects of an audit, and return them with its circumstances and doubts so far."""
    identities, model = record_subjects(settings), work.model
    warnings = [*data.warnings, *warnings, identities.warning]
    if model.output == "sigmoid" and not settings["findings"]["enabled"]:
        warnings.append(f"With findings.enabled=false, {TOP_LABEL_DOUBT}.")
    setup = AuditSetup(
        dataset=settings["dataset"]["name"],
        weights=model.weights_hash[:8],
        split=data.held_out.get("split"),
        other_splits=data.other_splits,
        split_choice=data.choice,
        split_column=settings["dataset"].get("split_column"),
        identity=identities.setting if identities.values else "",
        identity_source=identities.source,
        threshold=settings["threshold"],
        readings=list(filter(None, [data.table_reading, describe_renamed_classes(work.data)])),
        warnings=redact_secrets(list(dict.fromkeys(filter(None, warnings)))),
        has_last_layer=model.last_layer is not None,
        skips_label_check=settings["label_check"] == "skip",
        has_no_subjects=settings["dataset"].get("identity") == NO_IDENTITY,
        requirements=settings["require"],
        n_required_classes=count_required_classes(work.data, model),
        checks=settings["checks"],
    )
    if settings["require"]:
        requested = build_dataset({**settings, "dataset": data.requested})
        setup = _record_request(setup, Storage(settings["out"]), requested, model)
    return setup, identities


def _record_request(setup: AuditSetup, run: Storage, data: Shards, model: Model) -> AuditSetup:
    """Add the images and the classes that the requirements must cover to a set-up."""
    data = fit_label_column(fit_class_level(data, model), model)
    minima = read_requirements(setup.requirements).minima
    has_columns = any(minimum.scope == "groups" and minimum.subject for minimum in minima)
    return replace(
        setup,
        requested_images=save_requested_images(run, data, model, with_columns=has_columns),
        n_required_classes=count_required_classes(data, model),
    )


@dataclass
class AuditSteps:
    """The steps that an audit adds to the search for shortcuts.

    Attributes:
        channels: The number of channels of the model's input.
        on_first_answer: Receives what the first pass shows, unless the search is a repetition, and
            any provisional verdict.
        on_verdict: Called as soon as the stored rows give the whole verdict.
    """

    session: RunSession
    settings: Mapping[str, Any]
    data: AuditedData
    setup: AuditSetup
    identities: Identities
    channels: int
    on_first_answer: Callable[[Verdict], object]
    on_verdict: Callable[[], object]
    has_searched_leaks: bool = False

    def list_steps(self) -> list[Step]:
        """Return all steps in their order. A step without a title only reports."""
        leaks = Step("copies of training images" if self.data.training else "", self._search_leaks)
        tests, last = TEST_STEPS, [Step("", lambda _: self.on_verdict()), *LAST_STEPS]
        if is_prediction_table(self.settings["model"]):
            tests, last = [Step("", Search.finish_without_network)], []
        if self._searches_leaks_last:
            last = [Step("", self._give_provisional_verdict), leaks, *last]
            leaks = Step("", _ignore_siblings)
        return [
            *FIRST_STEPS,
            Step("", self._give_first_answer),
            leaks,
            Step("groups of similar images", self._group_by_look),
            *tests,
            *last,
        ]

    @cached_property
    def _searches_leaks_last(self) -> bool:
        """Whether the training images are so many that a provisional verdict comes first.

        A stored audit keeps its order, on which its samples for the tests of shortcuts depend.
        """
        if previous := read_manifest(Storage(self.settings["out"])):
            return bool(self.data.training) and previous.get("ignores_siblings", False)
        if not self.data.training:
            return False
        first = {**self.data.training, "limit": MAX_IMAGES_BEFORE_VERDICT + 1, "seed": None}
        n_images = build_dataset({**self.settings, "dataset": first}).count_selected()
        return n_images > MAX_IMAGES_BEFORE_VERDICT

    def record_leaks(self, stage: str = "Leaks") -> None:
        """Search any training images for copies of audited ones, and store the result."""
        if self.has_searched_leaks:
            return
        run, leaks = Storage(self.settings["out"]), None
        if training := self.data.training:
            held_out = {**self.settings, "dataset": self.data.held_out}
            helper = HelperStudy(self.session, "similarity")
            leaks = search_leaks(helper, held_out, training, self.identities, self.channels, stage)
            warnings = [*self.setup.warnings, *redact_secrets(list(leaks.warnings))]
            self.setup = replace(
                self.setup, warnings=warnings, leaks=leaks if leaks.n_training else None
            )
        save_groups(run, SIBLINGS_PATH, leaks.siblings if leaks else ())
        self.setup.save(run)
        self.has_searched_leaks = True

    def _give_first_answer(self, search: Search) -> None:
        if search.is_repeated or not len(search.evidence):
            return
        stored = StoredFindings(
            verdict=NOT_SEARCHED,
            evidence=search.evidence,
            image_reader=search.reader,
            units=search.units,
        )
        steps = self.list_steps()[len(FIRST_STEPS) : -len(LAST_STEPS)]
        self._announce(search, stored, [step.title for step in steps if step.title])

    def _give_provisional_verdict(self, search: Search) -> None:
        stored = load_findings(search.runner.run, self._build_options(search))
        if len(stored.evidence):
            self._announce(search, stored, ["copies of training images"])

    def _announce(self, search: Search, stored: StoredFindings, pending: Sequence[str]) -> None:
        run, options = search.runner.run, self._build_options(search)
        n_failed = count_failed_images(run, stored)
        verdict = build_verdict(run.out, stored.evidence, stored, options, n_failed, self.setup)
        self.on_first_answer(replace(verdict, pending=pending))

    def _build_options(self, search: Search) -> AggregationOptions:
        plugins = self.settings["plugins"]
        return AggregationOptions(confidence=search.options.confidence, plugins=plugins)

    def _search_leaks(self, search: Search) -> None:
        self.record_leaks(search.runner.stage)
        search.select_independent_images()  # The copies of one training image are one unit.

    def _group_by_look(self, search: Search) -> None:
        if not self.has_searched_leaks:  # If that search is interrupted, the set-up says so.
            unfinished = [*self.setup.warnings, UNFINISHED_SEARCH_WARNING]
            replace(self.setup, warnings=unfinished).save(search.runner.run)
        record_looks(self.session, self.settings, search)
        if len(search.evidence):
            stored = AuditSetup.load(search.runner.run, search.evidence)
            self.setup = replace(
                self.setup, looks=stored.looks, backbone_forecast=stored.backbone_forecast
            )


def _ignore_siblings(search: Search) -> None:
    """Let the tests of shortcuts use the same images before and after the search for copies."""
    search.manifest["ignores_siblings"] = True
    search.select_independent_images()


def record_looks(session: RunSession, settings: Mapping[str, Any], search: Search) -> None:
    """Store the clusters of image embeddings, and the estimated accuracy of a linear probe."""
    if not len(search.evidence):
        return
    run = Storage(settings["out"])
    setup = AuditSetup.load(run, search.evidence)
    confidence = search.options.confidence
    images = LabelledImages.select(search.evidence, search.units, confidence, setup.threshold)
    if images.is_wrong_n.sum() < MIN_GROUP_MISTAKES:
        return
    if images.sampled is not images:
        settings = select_images(settings, images.sampled.names)
    side = min(search.reader.preprocessing["input_size"][1:])
    helper = HelperStudy(session, "similarity")
    looks, embeddings = find_looks(helper, settings, images.sampled.rows, side, search.runner.stage)
    forecast = None
    if embeddings:
        is_embedded_n = mark_sampled(images.rows).copy()
        is_embedded_n[is_embedded_n] = embeddings.is_embedded_n
        forecast = forecast_probe(images, embeddings.embedding_mD, is_embedded_n)
    replace(setup, looks=looks, backbone_forecast=forecast).save(run)


def reuse_earlier_audit(
    earlier: str | None, settings: Mapping[str, Any], work: Work
) -> Located | None:
    """Reuse an earlier audit's embeddings and duplicate matches, and return its object boxes.

    The objects are returned only if both models have the same input and the same classes, because
    they are stored with the model's index of their class and their share of its input.
    """
    if not earlier:
        return None
    source, target = RunDir(earlier, SIMILARITY), RunDir(settings["out"], SIMILARITY)
    if not target.list_parts():
        for part in source.list_parts():
            content = cast(bytes, source.fs.read_bytes(source.get_part_path(part)))
            target.write(target.get_part_path(part), content)
    search = RunDir(earlier, EVIDENCE)
    manifest = read_manifest(search)
    if "located" not in manifest:
        return None
    stored, own = search.read_provenance(manifest["evidence"]), build_provenance(settings, work)
    is_alike = all(stored.get(key) == own[key] for key in SHARED_PROPERTIES)
    return manifest["located"] if is_alike else None
