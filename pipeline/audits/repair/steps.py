"""Run the steps of a repair in turn, from the stored findings to the new weights."""

import shlex
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, fields, replace
from itertools import count
from typing import Any

import pyarrow as pa
import torch

from ...analysis.statistics.classifications import DEFAULT_THRESHOLD
from ...analysis.statistics.units import Units, list_image_names, unite_unknown_subjects
from ...core.components import compute_fingerprint
from ...core.storage import Storage
from ...core.system.credentials import redact_secrets
from ...data import build_dataset
from ...data.identities import NO_IDENTITY
from ...errors import UsageError
from ...models import Model
from ...runtime.run.session import RunSession
from ...studies.base import AggregationOptions
from ...studies.base.work.loading import build_model_loader
from ..findings.base.editor import UNUSED_EDITS
from ..findings.base.step_runner import Session
from ..findings.effects.paired import MIN_PAIRS
from ..findings.results import AnyFinding
from ..predictions.table_model import NEEDS_NETWORK, is_prediction_table
from ..verdict.remedies import MAX_REFIT_CLASSES
from ..verdict.results import Verdict, build_verdict
from .balanced_fit import FIELD_ANCHORS, BalancedSearch
from .cross_fitting import LayerSearch, cross_fit
from .export import export_training_images
from .features import ImageFeatures
from .field import FieldImages, describe_learning_curve
from .gains import CLASSES
from .groups import MIN_GROUP_IMAGES, Grouping, list_groupings
from .guard import UNKNOWN_SUBJECTS, check_unit_count
from .invariant_fit import InvariantSearch
from .judgement import Judgement, record_decision
from .options import RepairOptions
from .plan import (
    NO_FOLD,
    PlannedImage,
    describe_folds,
    get_class,
    has_label,
    is_from_field,
    plan_images,
    select_findings,
)
from .result import REPAIRS_DIRECTORY, RepairResult
from .rows import ROWS_VERSION
from .source import FindingsSource, compute_step
from .subjects import add_subjects
from .weights import RefittableNetwork, SavedWeights, UnfittableModelError
from .work import N_VIEWS

WORK_DIRECTORY = "work"
"""The run directory of the intermediate rows, inside `REPAIRS_DIRECTORY`."""


def repair_model(
    command: Mapping[str, Any],
    session: RunSession,
    options: RepairOptions,
    field_dataset: Mapping[str, Any] | None = None,
) -> RepairResult:
    """Repair the chosen findings of a run, and write the outcome into a directory of its own.

    `command` has the settings `out` and `plugins`, and any other `EXECUTION_SETTINGS`. `session`
    runs the study `repair`. `field_dataset` has the settings of the dataset that `options.field`
    names. The outcome is also stored as repair.json. A refusal is an outcome, not an error.
    """
    source = FindingsSource.open(command["out"], command["plugins"])
    aggregation = AggregationOptions(confidence=options.confidence)
    verdict = build_verdict(command["out"], source.stored.evidence, source.stored, aggregation)
    chosen = select_findings(verdict, options)
    groupings = list_groupings(verdict, options.findings, options.groups)
    settings = source.build_settings(
        source.run.location(REPAIRS_DIRECTORY, WORK_DIRECTORY), command
    )
    if is_prediction_table(settings["model"]):
        raise UsageError(NEEDS_NETWORK)
    # The weights are saved in fp32, so they are fitted and measured in fp32.
    settings["engine"] = {**settings["engine"], "precision": "fp32"}
    model = session.load_model(settings)
    if model.weights_hash != source.weights_hash:
        raise UsageError(
            f"out={command['out']}: The model's weights have changed since the search for "
            "shortcuts. Restore them, or run "
            f"`pixel-quorum findings out={shlex.quote(command['out'])}` again."
        )
    network, export_reason = None, "export=true is set"
    if not options.export:
        try:
            loader = build_model_loader(settings)
            network = RefittableNetwork.load(loader, model, command["plugins"])
        except UnfittableModelError as error:
            export_reason = str(error)
    field = None
    if field_dataset is not None:
        if network is None:
            raise UsageError(f"field: These images refit the last layer, but {export_reason}.")
        field = FieldImages.compute(
            field_dataset, source, session, settings, model, options.images, options.label_check
        )
    known_units = _find_units(verdict, settings, field, options.dataset.identity)
    units = known_units or verdict.units
    records = field.records if field else ()
    plan = plan_images(source.stored, chosen, groupings, options.images, records, units)
    step_input = {
        "plan": [image for image in plan if not is_from_field(image.record)],
        "chosen": [finding.id for finding in chosen],
        "findings": [finding.row["fingerprint"] for finding in (*chosen, *source.stored.findings)],
    }
    values = asdict(replace(options, findings=[], to=None))
    # The command's subclass adds settings such as `cluster`, on which no result depends.
    choices = {option.name: values[option.name] for option in fields(RepairOptions)}
    del choices["dataset"]  # The folds of the plan show its effect.
    choices["groups"] = [list(grouping.numbers.values()) for grouping in groupings]
    choices["field"] = [image for image in plan if is_from_field(image.record)]
    fingerprint = compute_fingerprint([ROWS_VERSION, source.weights_hash, step_input, choices])
    directory = _choose_directory(source.run, options.to, fingerprint)
    draft = RepairResult(
        status="refused",
        fingerprint=fingerprint,
        model=model.name,
        original_weights=source.weights_hash[:8],
        dataset=source.stored.evidence["dataset"][0].as_py(),
        findings=sorted(set(options.findings)),
        directory=directory.location().rstrip("/"),
        summary=["The repair was interrupted. Run the same command again."],
        images=dict(Counter("fit" if image.is_exported else "report" for image in plan)),
        confidence=options.confidence,
    )
    repair = _Repair(
        source=source,
        session=session,
        settings=settings,
        options=options,
        verdict=verdict,
        chosen=chosen,
        groupings=groupings,
        field=field,
        units=units,
        plan=plan,
        step_input=step_input,
        draft=draft,
    )
    if network is None:
        result = repair.export(export_reason)
    else:
        result = repair.refit(network) if known_units else record_decision(draft, UNKNOWN_SUBJECTS)
    result.save()
    return result


def _find_units(
    verdict: Verdict, settings: Mapping[str, Any], field: FieldImages | None, identity: Any
) -> Units | None:
    """Return the units of the audited and the field images, or None if the user must name them."""
    audited, identity = build_dataset(settings), None if identity is None else str(identity)
    # The rows keep the settings of the first audit, which a later audit may have changed.
    if verdict.setup.has_no_subjects or verdict.setup.identity:
        audited = replace(audited, identity=verdict.setup.identity or NO_IDENTITY)
    units = add_subjects(
        field.units if field else verdict.units, audited, field.data if field else None, identity
    )
    if (identity or audited.identity) == NO_IDENTITY:
        return units
    tables = [verdict.stored.evidence, *([field.rows] if field else [])]
    return unite_unknown_subjects(units, list(map(list_image_names, tables)))


@dataclass(frozen=True, kw_only=True)
class _Repair:
    """The inputs of one call of `repair_model`. `draft` has the fields that all outcomes share."""

    source: FindingsSource
    session: Session
    settings: Mapping[str, Any]
    options: RepairOptions
    verdict: Verdict
    chosen: Sequence[AnyFinding]
    groupings: Sequence[Grouping]
    field: FieldImages | None
    units: Units
    plan: Sequence[PlannedImage]
    step_input: Mapping[str, Any]
    draft: RepairResult

    def refit(self, network: RefittableNetwork) -> RepairResult:
        """Fit and measure a new last layer, and save it if the guard allows that."""
        judged = [
            image.record
            for image in self.plan
            if image.fold != NO_FOLD and is_from_field(image.record) == bool(self.field)
        ]
        if decision := check_unit_count(len(judged), len(set(self.units.number_images(judged)))):
            return record_decision(self.draft, decision)
        search, n_views = self._choose_search(network)
        print("Computing the features of clean images and of counter-examples ...", flush=True)
        rows = self._compute("features", views=n_views)
        groupings = self._complete_groupings(rows)
        if self.field:
            rows = pa.concat_tables([rows, self.field.rows])
        images = ImageFeatures.from_rows(rows, self.plan, groupings, n_views, self.units)
        self._check_pair_counts(images)
        print("Fitting the last layer ...", flush=True)
        fit = cross_fit(search, network.read_layer(), images)
        notes = describe_folds(self.units, int((images.fold_N == NO_FOLD).sum()))
        if self.field and isinstance(search, BalancedSearch):
            notes = [describe_learning_curve(search, fit, images), *self.field.notes, *notes]
        judgement = Judgement(fit, images, groupings, self.verdict, self.chosen)
        result = judgement.complete(self.draft, self.options.tolerance, notes)
        if result.status == "refused":
            return result
        saved = network.save(fit.layer, self._claim_directory(), self.settings["plugins"])
        summary = [
            *result.summary,
            "The original weights are unchanged. Use the repaired model with "
            + shlex.quote(f"model.{saved.setting}={saved.weights}"),
            f"To check it for regressions, run: {self._format_reevaluate_command(saved)}",
            "In Python, load it with this line:",
            saved.loading_code,
        ]
        return replace(result, weights=saved.weights, summary=summary)

    def _format_reevaluate_command(self, saved: SavedWeights) -> str:
        """Return the `reevaluate` command that checks the repaired weights for regressions."""
        run, plugins = self.source.run, self.settings["plugins"]
        settings = [
            f"baseline={run.location().rstrip('/')}",
            f"out={run.location('regression_checks')}",
        ]
        settings.append(f"model.weights={saved.weights}")
        if self.verdict.threshold is not None and not self.verdict.is_multi_label:
            settings.append(f"threshold={DEFAULT_THRESHOLD}")  # The new biases replace the audit's.
        settings += [f"plugins=[{','.join(plugins)}]"] if plugins else []
        return f"pixel-quorum reevaluate {shlex.join(redact_secrets(settings))}"

    def export(self, reason: str) -> RepairResult:
        """Write training images. `reason` says why the layer is not refitted."""
        if not self.chosen:
            raise UsageError(
                f"findings: The last layer is not refitted, because {reason}. Counter-examples "
                "can be exported only for a finding or a concept."
            )
        print("Building counter-examples ...", flush=True)
        rows = self._compute("training_images")
        shards, n_images = export_training_images(rows, self._claim_directory())
        if not n_images:
            raise UsageError(self._describe_shortage(self.chosen[0], 0))
        summary = [
            f"{n_images} counter-examples were written as a WebDataset to {self.draft.directory}.",
            f"The last layer was not refitted, because {reason}.",
            "Add the images to your training data, and test the new weights with pixel-quorum "
            "reevaluate. An image without a label is labelled with the model's prediction.",
        ]
        return replace(self.draft, status="exported", shards=shards, summary=summary)

    def _compute(self, step: str, **values: Any) -> pa.Table:
        """Compute and read the rows of all planned images. `values` join the step's input."""
        names = [(image.record.shard, image.record.key) for image in self.step_input["plan"]]
        return compute_step(self.session, self.settings, step, names, {**self.step_input, **values})

    def _claim_directory(self) -> Storage:
        """Mark the directory as this repair's, so that an interrupted command can continue."""
        self.draft.save()
        return Storage(self.draft.directory)

    def _choose_search(self, network: RefittableNetwork) -> tuple[LayerSearch, int]:
        """Return the search that the labels allow, and the number of views that it needs."""
        model, original = network.model, network.read_layer()
        n_classes = len(original.weight_KD)
        regions = {entry.id: entry.target for entry in self.chosen if entry.needs_partners}
        invariant = InvariantSearch(
            model=model,
            original=original,
            cues={entry.id: entry.target for entry in self.chosen if entry.id not in regions},
            regions=regions,
            unseen_fraction=1 - len({get_class(image.record) for image in self.plan}) / n_classes,
        )
        if obstacle := self._find_obstacle_to_balancing(model, n_classes):
            message = f"The groups cannot be balanced, because {obstacle}."
            if not self.chosen or self.field:
                raise UsageError(f"{message} Only findings can be repaired, without field.")
            print(f"{message} The fit uses only the counter-examples.")
            return invariant, N_VIEWS
        with torch.inference_mode():
            logits_1K = model.logits(torch.zeros(1, *model.preprocessing["input_size"]))
        blank_K = logits_1K[0].double().softmax(0)
        balanced = BalancedSearch(original, blank_K, has_findings=bool(self.chosen))
        if self.field:
            return replace(balanced, anchors=FIELD_ANCHORS), 1
        if invariant.cues and not regions:
            return replace(balanced, rival=invariant), N_VIEWS
        return balanced, 1

    def _find_obstacle_to_balancing(self, model: Model, n_classes: int) -> str | None:
        """Return a clause that says why the balanced fit cannot be used, or None if it can."""
        if n_classes > MAX_REFIT_CLASSES:
            return f"the model has more than {MAX_REFIT_CLASSES} classes"
        if model.output == "sigmoid":
            return "the model can give several classes to one image"
        counts = Counter(image.record.label for image in self.plan if has_label(image.record))
        rarest = min(range(n_classes), key=counts.__getitem__)
        if counts[rarest] < MIN_GROUP_IMAGES:
            name = self.verdict.name_class(rarest)
            return f"{name} has fewer than {MIN_GROUP_IMAGES} labelled images"
        return None

    def _complete_groupings(self, rows: pa.Table) -> list[Grouping]:
        """Add the grouping by the cues. Without any grouping, each class is one group."""
        groupings = list(self.groupings)
        with_cue = list_image_names(rows.select(["shard", "key"]).filter(rows["has_cue"]))
        if with_cue and not self.options.groups:
            conditions = ["without the cue", "with the cue"]
            groupings.append(Grouping("cue", conditions, dict.fromkeys(with_cue, 1)))
        return groupings or [CLASSES]

    def _check_pair_counts(self, images: ImageFeatures) -> None:
        """Raise UsageError if too few images can test a chosen finding."""
        for finding in self.chosen:
            tests = [images.pairs.get((finding.id, test)) for test in UNUSED_EDITS]
            n_images = max((len(pairs.image_M) for pairs in tests if pairs), default=0)
            if n_images < MIN_PAIRS:
                raise UsageError(self._describe_shortage(finding, n_images))

    def _describe_shortage(self, finding: AnyFinding, n_images: int) -> str:
        """Return the message for a finding that too few images suit."""
        is_limited = self.options.images < len(self.source.stored.evidence)
        return (
            f"findings={finding.id}: Only {n_images} images suit this finding, but {MIN_PAIRS} are "
            "needed. "
            + ("Raise the setting images." if is_limited else "Audit more images of its class.")
        )


def _choose_directory(run: Storage, to: str | None, fingerprint: str) -> Storage:
    """Return a directory in which the repair replaces nothing but its own files or a refusal.

    Raises UsageError if the directory `to` holds anything else.
    """

    def is_available(directory: Storage) -> bool:
        """Return whether the directory is empty, or holds this repair or only a refusal."""
        names = set(directory.list_names())
        earlier = RepairResult.load(directory) if names else None
        if earlier is None:
            return not names
        return earlier.fingerprint == fingerprint or names <= {"repair.json", "report"}

    if to is None:
        numbered = (Storage(run.location(REPAIRS_DIRECTORY, str(number))) for number in count(1))
        return next(filter(is_available, numbered))
    if not is_available(Storage(to)):
        raise UsageError(
            f"to={to}: This directory holds other files, and a repair never overwrites any. Give a "
            "new or empty directory."
        )
    return Storage(to)
