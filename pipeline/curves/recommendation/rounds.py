"""Evaluate the candidates on more and more images, until their comparisons are settled."""

from collections import Counter
from collections.abc import Mapping
from typing import Any

from ...analysis.statistics.sequential import list_look_strides
from ...core.storage import RowScope, RunDir
from ...core.storage.provenance import ComponentSettings
from ...core.system.failures import format_failure_summary
from ...data import build_dataset
from ...runtime.config.composition import load_preset
from ...runtime.run.outcome import Outcome
from ...runtime.run.session import RunSession
from ...runtime.verification import read_last_accepted_settings
from ..analysis.magnitudes import read_magnitudes_note
from ..rows import CURVES
from .advice import Recommendation
from .candidates import Candidates
from .measurements import RESULT_COLUMNS, collect_measurements
from .race import Race, list_undecided_methods


def choose_curve_masking(settings: Mapping[str, Any]) -> ComponentSettings:
    """Choose a masking for scoring the curves that no search method has optimised against.

    A run directory that was started with the same `masking` keeps such a masking of its curves.
    """
    masking = settings["masking"]
    targets = (method.get("_target_", "") for method in settings["methods"].values())
    uses_blur = any(target.endswith(".Robust") for target in targets)  # That search adds blur.
    candidates = [
        stored["curve_masking"]
        for stored in read_last_accepted_settings(RunDir(settings["out"], CURVES))
        if stored.get("masking") == masking and stored.get("curve_masking")
    ]
    name = "zero" if masking["_target_"].endswith((".Blur", ".TokenDrop")) else "blur"
    names = ["linear_imputation", "zero"] if uses_blur else [name]
    candidates += [load_preset("masking", name) for name in names]
    return next(
        candidate
        for candidate in candidates
        if candidate != masking and not (uses_blur and candidate["_target_"].endswith(".Blur"))
    )


def find_recommendation(
    settings: dict[str, Any],
    session: RunSession,
    *,
    objective: str,
    margin: float,
    confidence: float,
    thorough: bool,
) -> tuple[Recommendation, int]:
    """Evaluate the methods in rounds until every comparison is settled or the images are used up.

    `settings` describes an evaluation with all candidates, and `objective` may also be "both".
    `margin` is the gain in mean AUC that justifies a higher cost, and `confidence` the probability
    that a comparison is settled correctly. With `thorough`, a single round covers all images.

    Returns:
        The recommendation, and an estimate of the forward passes that running every method on every
        image would take.

    Raises:
        UsageError: If fewer than two methods are usable.
        RunError: If rows are missing, or if too many rows failed for all methods but one. Any other
            method with too many failed rows is left out.
    """
    objectives = ("insertion", "deletion") if objective == "both" else (objective,)
    candidates = Candidates.from_settings(settings, objectives)
    n_images = sum(1 for _ in build_dataset(settings).index())
    strides = [1] if thorough else list_look_strides(n_images)
    race = Race(names=candidates.names, margin=margin, alpha=1 - confidence, rounds=len(strides))
    scope = RowScope()
    refused = dict(candidates.refused)
    undecided_methods = list(candidates.names)
    fingerprints: dict[str, str] = {}
    for stride in strides:
        outcome = _evaluate_round(settings, session, undecided_methods, stride)
        refused |= _find_failing_methods(settings["out"], outcome)
        names = [name for name in candidates.names if name not in refused]
        have_all_failed = refused.keys() >= set(undecided_methods)
        ranked = [name for name in names if name not in candidates.unranked]
        if outcome.failure is not None and (have_all_failed or len(names) < 2 or not ranked):
            raise outcome.failure
        fingerprints = {name: {**fingerprints, **outcome.fingerprints}[name] for name in names}
        # Rows that an earlier command stored for later rounds must not decide this round.
        scope |= outcome.scope
        rows = scope.open(settings["out"], CURVES).read([*RESULT_COLUMNS])
        measurements = collect_measurements(rows, fingerprints, candidates.signs)
        race.names = measurements.sort_by_cost(ranked)
        comparisons = race.compare_methods(measurements.quality, is_last=stride == 1)
        undecided_methods = list_undecided_methods(comparisons)
        if not undecided_methods:
            break
    recommendation = Recommendation(
        names=race.names,
        comparisons=comparisons,
        measurements=measurements,
        margin=margin,
        confidence=confidence,
        refused=refused,
        unranked=[name for name in names if name not in ranked],
        note=read_magnitudes_note(
            [scope.open(settings["out"], CURVES)],
            [("quality", *entry) for entry in fingerprints.items()],
            settings["plugins"],
        ),
    )
    forwards_per_image = sum(
        measurements.forwards[name] + candidates.metric_forwards[name] for name in names
    )
    return recommendation, round(n_images * forwards_per_image)


def _evaluate_round(
    settings: Mapping[str, Any], session: RunSession, method_names: list[str], stride: int
) -> Outcome:
    """Run some methods on every `stride`-th image, and return the outcome.

    The run's `UsageError` or `RunError` is raised if it ended early.
    """
    methods = {name: settings["methods"][name] for name in method_names}
    dataset = {**settings["dataset"], "slice": f"0/{stride}" if stride > 1 else None}
    session.study.chooses_slices = True
    outcome = session.complete({**settings, "dataset": dataset, "methods": methods})
    if outcome.error is not None:
        raise outcome.error
    return outcome


def _find_failing_methods(out: str, outcome: Outcome) -> dict[str, str]:
    """Map each method whose share of failed rows exceeds `max_failed` to its error summary."""
    if outcome.failure is None:
        return {}
    rows = (
        outcome.scope.open(out, CURVES).read(["method", "objective", "status", "error"]).to_pylist()
    )
    reasons = {}
    for name in outcome.fingerprints:
        own_rows = [row for row in rows if row["method"] == name]
        failed = [row for row in own_rows if row["status"] != "ok"]
        sizes, failures = (Counter(row["objective"] for row in x) for x in (own_rows, failed))
        if any(
            failures[objective] / size > outcome.max_failed for objective, size in sizes.items()
        ):
            errors = Counter(str(row["error"]) for row in failed)
            reasons[name] = format_failure_summary(errors, len(own_rows))
    return reasons
