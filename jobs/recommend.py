"""Recommend an explanation method for a model, using as few images as possible.

The candidate methods are tried on random images and sorted by their cost in forward passes. A
method is worth its cost if it beats the best cheaper method by more than a margin. More images are
added only for undecided comparisons. Running the command again, also with more methods, computes
only the missing rows. The curves use another masking than the searches, which would otherwise be
rewarded for the artefacts of their own masking. `pixel-quorum aggregate` turns the rows into a
report.

    pixel-quorum recommend dataset=demo
    pixel-quorum recommend model=timm model.name=resnet50 dataset=images dataset.path=photos
    pixel-quorum recommend methods=[gradcam,rise_players,moxi_fast] objective=deletion ...
    pixel-quorum recommend thorough=true dataset.limit=300 ...  # every method on every image
"""

import sys
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from pixel_quorum.core.components.limits import between, inside, one_of, setting
from pixel_quorum.core.components.options import read_options
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config import entry_point, record_command
from pixel_quorum.runtime.config.job_schemas import EvaluateConfig

if TYPE_CHECKING:
    from pixel_quorum.curves.recommendation import Recommendation
    from pixel_quorum.runtime.run.outcome import Outcome
    from pixel_quorum.runtime.run.session import RunSession

MIN_FIRST_ROUND_IMAGES = 8
"""Each further round doubles the total number of images."""
METHODS_WITH_BUDGET = ("integrated_gradients", "occlusion", "kernel_shap", "rise_players")
"""`conf/recommend.yaml` sets a smaller budget for these methods, even if they are not selected."""
OWN_MASKING_WARNING = (
    "warning: The curves use the masking of the searches, which favours them. To check this "
    "advice, give another masking, such as masking@curve_masking=blur."
)
RACE_SETTINGS = ("objective", "margin", "confidence", "thorough")
"""The settings that this command adds to the settings of an evaluation."""


@dataclass
class RecommendConfig(EvaluateConfig):
    """The settings of an evaluation and of the comparison. `conf/recommend.yaml` explains them."""

    curve_masking: Any = None
    objective: str = setting("both", one_of("both", "insertion", "deletion"))
    margin: float = setting(0.02, between(0, 1))
    confidence: float = setting(0.95, inside(0, 1))
    thorough: bool = False


@entry_point("recommend", RecommendConfig, positional_setting="dataset")
def main(settings: dict[str, Any]) -> None:
    """Compare the methods, print the recommendation and its cost, and save it in `out`.

    If too many rows fail, the remaining methods are compared before the `RunError` is raised.
    """
    from pixel_quorum.curves.recommendation import save_recommendation
    from pixel_quorum.runtime.run.session import RunSession
    from pixel_quorum.runtime.run.stopping import listen_for_stop

    config = read_options(RecommendConfig, settings)
    if config.dataset.get("slice"):
        raise UsageError(
            "dataset.slice: This command slices the images itself, once for each round. Remove "
            "the setting."
        )
    if config.curve_points:
        raise UsageError("curve_points: This command needs whole curves. Remove the setting.")
    # The evaluation settings are stored with the rows, so they must not contain anything else.
    evaluation = {name: value for name, value in settings.items() if name not in RACE_SETTINGS}
    evaluation["methods"] = _drop_unselected_budgets(config.methods)
    evaluation["curve_masking"] = config.curve_masking or choose_curve_masking(settings)
    with (
        listen_for_stop(evaluation) as stop,
        # The advice needs no interactions, so it does not add them to stored rows.
        RunSession("evaluate", stop, record=record_command, complete_rows=False) as session,
    ):
        recommendation, exhaustive_forwards = find_recommendation(
            evaluation,
            session,
            objective=config.objective,
            margin=config.margin,
            confidence=config.confidence,
            thorough=config.thorough,
        )
        total = replace(session.compute_total_outcome(), max_failed=config.max_failed)
    print(f"\n{recommendation.build_table().to_text()}\n\n{recommendation.format_advice()}\n")
    if evaluation["curve_masking"] == evaluation["masking"]:
        print(OWN_MASKING_WARNING, file=sys.stderr)
    print(
        f"forwards: {total.counters.forwards:,}; every method on every image would take about "
        f"{exhaustive_forwards:,}"
    )
    save_recommendation(config.out, recommendation)
    if total.failure is not None:
        raise total.failure


def choose_curve_masking(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings of a masking that differs from that of the searches.

    A run directory that was started with the same `masking` keeps the masking of its curves.
    """
    from pixel_quorum.core.compat.old_settings import upgrade_settings
    from pixel_quorum.core.storage import RunDir
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.runtime.config.composition import load_preset
    from pixel_quorum.runtime.verification import read_last_accepted_settings

    masking = settings["masking"]
    for stored in map(
        upgrade_settings, read_last_accepted_settings(RunDir(settings["out"], CURVES))
    ):
        if stored.get("masking") == masking and stored.get("curve_masking"):
            return stored["curve_masking"]
    name = "zero" if masking["_target_"].endswith((".Blur", ".TokenDrop")) else "blur"
    if any(
        method.get("_target_", "").endswith(".Robust") for method in settings["methods"].values()
    ):
        name = "linear_imputation"  # That search uses blur too.
    return upgrade_settings(load_preset("masking", name))


def _drop_unselected_budgets(methods: Mapping[str, Any]) -> dict[str, Any]:
    """Remove the entries that contain only the budget of a method that the user did not select."""
    return {
        name: method
        for name, method in methods.items()
        if name not in METHODS_WITH_BUDGET or "_target_" in method
    }


def find_recommendation(
    settings: dict[str, Any],
    session: "RunSession",
    *,
    objective: str,
    margin: float,
    confidence: float,
    thorough: bool,
) -> "tuple[Recommendation, int]":
    """Evaluate the methods in rounds until every comparison is settled or the images are used up.

    Args:
        settings: The complete settings of an evaluation with all candidate methods.
        session: The session that computes the rows.
        objective: "insertion", "deletion" or "both".
        margin: The gain in mean AUC that justifies a higher cost.
        confidence: The probability that a comparison is settled correctly.
        thorough: Whether to run every method on every image in a single round.

    Returns:
        The recommendation, and an estimate of the forward passes that running every method on every
        image would take.

    Raises:
        UsageError: If fewer than two methods are usable.
        RunError: If rows are missing, or if too many rows failed for all methods but one. Any other
            method with too many failed rows is left out.
    """
    from pixel_quorum.core.storage import RowScope
    from pixel_quorum.curves.recommendation import (
        RESULT_COLUMNS,
        Candidates,
        Race,
        Recommendation,
        collect_measurements,
        list_undecided_methods,
    )
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.data import build_dataset

    objectives = ("insertion", "deletion") if objective == "both" else (objective,)
    candidates = Candidates.from_settings(settings, objectives)
    n_images = sum(1 for _ in build_dataset(settings).index())
    n_rounds = 1 if thorough else max(1, (n_images // MIN_FIRST_ROUND_IMAGES).bit_length())
    race = Race(names=candidates.names, margin=margin, alpha=1 - confidence, rounds=n_rounds)
    scope = RowScope()
    refused = dict(candidates.refused)
    undecided_methods = list(candidates.names)
    fingerprints: dict[str, str] = {}
    for remaining_rounds in reversed(range(n_rounds)):
        outcome = _evaluate_round(settings, session, undecided_methods, 2**remaining_rounds)
        refused |= _find_failing_methods(settings["out"], outcome)
        names = [name for name in race.names if name not in refused]
        have_all_failed = refused.keys() >= set(undecided_methods)
        if outcome.failure is not None and (have_all_failed or len(names) < 2):
            raise outcome.failure
        fingerprints = {name: {**fingerprints, **outcome.fingerprints}[name] for name in names}
        # Rows that an earlier command stored for later rounds must not decide this round.
        scope |= outcome.scope
        rows = scope.open(settings["out"], CURVES).read([*RESULT_COLUMNS])
        measurements = collect_measurements(rows, fingerprints, objectives)
        race.names = measurements.sort_by_cost(names)
        comparisons = race.compare_methods(measurements.get_quality_arrays())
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
    )
    forwards_per_image = sum(
        measurements.compute_mean_forwards(name) + candidates.metric_forwards[name]
        for name in race.names
    )
    return recommendation, round(n_images * forwards_per_image)


def _evaluate_round(
    settings: Mapping[str, Any], session: "RunSession", method_names: list[str], stride: int
) -> "Outcome":
    """Run some methods on every `stride`-th image, and return the outcome.

    The run's `UsageError` or `RunError` is raised if it ended early.
    """
    methods = {name: settings["methods"][name] for name in method_names}
    dataset = {**settings["dataset"], "slice": f"0/{stride}" if stride > 1 else None}
    outcome = session.complete({**settings, "dataset": dataset, "methods": methods})
    if outcome.error is not None:
        raise outcome.error
    return outcome


def _find_failing_methods(out: str, outcome: "Outcome") -> dict[str, str]:
    """Return the errors of each method whose failed rows make a round fail, by its name."""
    from pixel_quorum.core.system.failures import format_failure_summary
    from pixel_quorum.curves.rows import CURVES

    if outcome.failure is None:
        return {}
    rows = outcome.scope.open(out, CURVES).read(["method", "status", "error"]).to_pylist()
    reasons = {}
    for name in outcome.fingerprints:
        own_rows = [row for row in rows if row["method"] == name]
        errors = Counter(str(row["error"]) for row in own_rows if row["status"] != "ok")
        if errors.total() > outcome.max_failed * len(own_rows):
            reasons[name] = format_failure_summary(errors, len(own_rows))
    return reasons


if __name__ == "__main__":
    main()
