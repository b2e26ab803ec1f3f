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

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from pixel_quorum.core.components.limits import between, inside, one_of, setting
from pixel_quorum.core.components.metric_settings import check_single_metric
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config import entry_point, record_command
from pixel_quorum.runtime.config.job_schemas import CurvesConfig

METHODS_WITH_BUDGET = ("integrated_gradients", "occlusion", "kernel_shap", "rise_players")
"""`conf/recommend.yaml` sets a smaller budget for these methods, even if they are not selected."""
RACE_SETTINGS = ("curve_maskings", "objective", "margin", "confidence", "thorough")
"""The settings that this command adds to the settings of an evaluation."""


@dataclass(frozen=True)
class RecommendConfig(CurvesConfig):
    """The settings of an evaluation and of the comparison. `conf/recommend.yaml` explains them."""

    curve_maskings: Any = None
    objective: str = setting("both", one_of("both", "insertion", "deletion"))
    margin: float = setting(0.02, between(0, 1))
    confidence: float = setting(0.95, inside(0, 1))
    thorough: bool = False


@entry_point("recommend", RecommendConfig, positional_setting="dataset")
def main(config: RecommendConfig, settings: dict[str, Any]) -> None:
    """Compare the methods, print the recommendation and its cost, and save it in `out`.

    If too many rows fail, the remaining methods are compared before the `RunError` is raised.
    """
    from pixel_quorum.core.storage import Storage
    from pixel_quorum.curves.recommendation.rounds import choose_curve_masking, find_recommendation
    from pixel_quorum.data import build_dataset
    from pixel_quorum.data.selection_checks import check_selection
    from pixel_quorum.runtime.run.session import RunSession
    from pixel_quorum.runtime.run.stopping import listen_for_stop

    check_single_metric(config.metrics)
    if config.dataset.get("slice"):
        raise UsageError(
            "dataset.slice: This command slices the images itself, once for each round. Remove "
            "the setting."
        )
    if config.curve_points:
        raise UsageError("curve_points: This command needs whole curves. Remove the setting.")
    if len(config.curve_maskings) > 1:
        raise UsageError("curve_maskings: This command scores under one masking. List only one.")
    check_selection(build_dataset(settings))
    # The evaluation settings are stored with the rows, so they must not contain anything else.
    evaluation = {name: value for name, value in settings.items() if name not in RACE_SETTINGS}
    evaluation["methods"] = _drop_unselected_budgets(config.methods)
    chosen = next(iter(config.curve_maskings.values()), None)
    evaluation["curve_masking"] = chosen or choose_curve_masking(settings)
    with (
        listen_for_stop(evaluation) as stop,
        RunSession("curves", stop, record=record_command) as session,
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
    document, run = recommendation.build_document(), Storage(config.out)
    print(f"\n{document.to_text()}\n")
    print(
        f"forward passes: {total.counters.forwards:,}; every method on every image would take "
        f"about {exhaustive_forwards:,}"
    )
    run.write(run.path("recommendation.csv"), recommendation.build_table().to_csv().encode())
    run.write(run.path("recommendation.md"), document.to_markdown().encode())
    if total.failure is not None:
        raise total.failure


def _drop_unselected_budgets(methods: Mapping[str, Any]) -> dict[str, Any]:
    """Remove the entries that contain only the budget of a method that the user did not select."""
    return {
        name: method
        for name, method in methods.items()
        if name not in METHODS_WITH_BUDGET or "_target_" in method
    }


if __name__ == "__main__":
    main()
