"""Run the steps of a repair in turn, from the stored findings to the new weights."""

import shlex
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from itertools import count
from typing import Any, Protocol

import pyarrow as pa

from ..components import build_from_settings, compute_fingerprint
from ..errors import UsageError
from ..findings.effects import MIN_PAIRS
from ..findings.results import AnyFinding
from ..findings.step_runner import Session
from ..models import Model
from ..storage import Storage
from .export import export_training_images
from .features import RoleFeatures
from .fit import N_FOLDS, LayerFit
from .measure import LayerComparison
from .options import RepairOptions
from .plan import PlannedImage, plan_images, select_findings
from .result import REPAIRS_DIRECTORY, RepairResult
from .rows import ROWS_VERSION
from .source import FindingsSource, compute_step
from .weights import RefittableNetwork, UnfittableModelError

WORK_DIRECTORY = "work"
"""The run directory of the intermediate rows, inside `REPAIRS_DIRECTORY`."""
MIN_PAIRS_BY_ROLE = {"fit": N_FOLDS, "report": MIN_PAIRS}
"""The number of images of each role from which a chosen finding needs pairs."""


class ModelSession(Session, Protocol):
    """The part of a `RunSession` of the study `repair` that a repair uses."""

    def load_model(self, settings: Mapping[str, Any]) -> Model:
        """Load the driver's copy of the model.

        Args:
            settings: The settings of the coming step.

        Returns:
            The model on the CPU.
        """
        ...


def repair_model(
    command: Mapping[str, Any], session: ModelSession, options: RepairOptions
) -> RepairResult:
    """Repair the chosen findings of a run, and write the outcome into a directory of its own.

    Args:
        command: The settings `out` and `plugins`, and any other `EXECUTION_SETTINGS`.
        session: A `RunSession` of the study `repair`, whose workers run the model.
        options: The options of the repair.

    Returns:
        The outcome, which is also stored as repair.json. A refusal is an outcome, not an error.

    Raises:
        UsageError: If a finding is unknown or has too few images, if the weights have changed since
            the search, or if the directory holds something else.
        RunError: If the work is stopped, or if too many images fail.
    """
    source = FindingsSource.open(command["out"], command["plugins"])
    chosen = select_findings(source.stored, options.findings)
    plan = plan_images(source.stored, chosen, options.images)
    settings = source.build_settings(
        source.run.location(REPAIRS_DIRECTORY, WORK_DIRECTORY), command
    )
    # The weights are saved in fp32, so they are fitted and measured in fp32.
    settings["engine"] = {**settings["engine"], "precision": "fp32"}
    step_input = {
        "plan": plan,
        "chosen": [finding.id for finding in chosen],
        "findings": [finding.row["fingerprint"] for finding in (*chosen, *source.stored.findings)],
    }
    choices = asdict(replace(options, findings=[], to=None))
    fingerprint = compute_fingerprint([ROWS_VERSION, source.weights_hash, step_input, choices])
    directory = _choose_directory(source.run, options.to, fingerprint)

    model = session.load_model(settings)
    if model.weights_hash != source.weights_hash:
        raise UsageError(
            f"out={command['out']}: The model's weights have changed since the search for "
            f"shortcuts. Restore them, or run `pixel-quorum findings out={command['out']}` again."
        )
    draft = RepairResult(
        status="refused",
        fingerprint=fingerprint,
        model=model.name,
        dataset=source.stored.evidence["dataset"][0].as_py(),
        findings=step_input["chosen"],
        directory=directory.location().rstrip("/"),
        summary=["The repair was interrupted. Run the same command again."],
        images=dict(Counter(image.role for image in plan)),
        confidence=options.confidence,
    )
    repair = _Repair(source, session, settings, options, chosen, plan, step_input, draft)
    if options.export:
        result = repair.export("export=true is set")
    else:
        loader = build_from_settings(settings, "model")
        try:
            network = RefittableNetwork.load(loader, model, command["plugins"])
        except UnfittableModelError as error:
            result = repair.export(str(error))
        else:
            result = repair.refit(network)
    result.save()
    return result


@dataclass(frozen=True)
class _Repair:
    """The inputs of one call of `repair_model`. `draft` has the fields that all outcomes share."""

    source: FindingsSource
    session: Session
    settings: Mapping[str, Any]
    options: RepairOptions
    chosen: Sequence[AnyFinding]
    plan: Sequence[PlannedImage]
    step_input: Mapping[str, Any]
    draft: RepairResult

    def refit(self, network: RefittableNetwork) -> RepairResult:
        """Fit and measure a new last layer, and save it unless it is useless or costs too much."""
        print("Computing the features of clean images and of counter-examples ...", flush=True)
        rows = self._compute("features")
        fit, report = (self._collect_features(rows, role) for role in MIN_PAIRS_BY_ROLE)
        print("Fitting the last layer ...", flush=True)
        original = network.read_layer()
        targets = {finding.id: finding.target for finding in self.chosen}
        tolerance = self.options.tolerance
        layer_fit = LayerFit(network.model, original, targets)
        layer, regularisation = layer_fit.fit_and_choose(fit, tolerance)

        stored = self.source.stored
        comparison = LayerComparison((original, layer), report, stored, self.options.confidence)
        costs = comparison.assess_costs(sorted(set(targets.values())), tolerance)
        others = [finding for finding in stored.findings if finding.id not in targets]
        repairs = [comparison.assess_finding(finding, is_chosen=True) for finding in self.chosen]
        assessments = [
            *repairs,
            costs,
            *(comparison.assess_finding(finding, is_chosen=False) for finding in others),
        ]
        outcomes = [sentence for assessment in assessments for sentence in assessment.summary]
        counts = (len(features.class_N) for features in (fit, report))
        result = replace(
            self.draft,
            images=dict(zip(MIN_PAIRS_BY_ROLE, counts, strict=True)),
            regularisation=regularisation._asdict(),
            topics=[topic for assessment in assessments for topic in assessment.topics],
        )
        headline = "The repair was refused, so no weights were written."
        if all(repair.has_failed for repair in repairs):
            reason = (
                "The new layer leaves most of the shortcut. The last layer's inputs may not tell "
                "the shortcut from the object. Set export=true to get images for your own training."
            )
            return replace(result, summary=[headline, reason, *outcomes])
        if costs.objections:
            advice = (
                "Raise the tolerance to accept this cost, or set export=true to get images for "
                "your own training."
            )
            return replace(result, summary=[headline, *costs.objections, *outcomes, advice])
        saved = network.save(layer, self._claim_directory(), self.settings["plugins"])
        summary = [
            "The last layer was refitted, and the cost is within the tolerances.",
            *outcomes,
            "The original weights are unchanged. Use the repaired model with "
            + shlex.quote(f"model.{saved.setting}={saved.weights}"),
            "In Python, load it with this line:",
            saved.loading_code,
        ]
        return replace(result, status="repaired", weights=saved.weights, summary=summary)

    def export(self, reason: str) -> RepairResult:
        """Write training images. `reason` says why the layer is not refitted."""
        print("Building counter-examples ...", flush=True)
        rows = self._compute("training_images")
        shards, n_images = export_training_images(rows, self._claim_directory())
        if not n_images:
            raise UsageError(self._describe_shortage(self.chosen[0], "fit", 0))
        summary = [
            f"{n_images} counter-examples were written as a WebDataset to {self.draft.directory}.",
            f"The last layer was not refitted, because {reason}.",
            "Add the images to your training data, and test the new weights with pixel-quorum "
            "reevaluate. An image without a label is labelled with the model's prediction.",
        ]
        return replace(self.draft, status="exported", shards=shards, summary=summary)

    def _compute(self, step: str) -> pa.Table:
        """Compute and read the rows of all planned images."""
        names = [(image.record.shard, image.record.key) for image in self.plan]
        return compute_step(self.session, self.settings, step, names, self.step_input)

    def _claim_directory(self) -> Storage:
        """Mark the directory as this repair's, so that an interrupted command can continue."""
        self.draft.save()
        return Storage(self.draft.directory)

    def _collect_features(self, rows: pa.Table, role: str) -> RoleFeatures:
        """Return the features of a role. Too few pairs of a chosen finding raise UsageError."""
        features = RoleFeatures.from_rows(rows, self.plan, role)
        pairs = features.pairs if features else {}
        for finding in self.chosen:
            counts = [
                len(test_pairs.image_M.unique())
                for name, test_pairs in pairs.items()
                if name[0] == finding.id
            ]
            if max(counts, default=0) < MIN_PAIRS_BY_ROLE[role]:
                raise UsageError(self._describe_shortage(finding, role, max(counts, default=0)))
        assert features is not None
        return features

    def _describe_shortage(self, finding: AnyFinding, role: str, n_images: int) -> str:
        """Return the message for a finding that too few images of a role suit."""
        is_limited = self.options.images < len(self.source.stored.evidence)
        return (
            f"findings={finding.id}: Only {n_images} images suit this finding in the part of the "
            f"images that serves the {role}, but {MIN_PAIRS_BY_ROLE[role]} are needed. "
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
