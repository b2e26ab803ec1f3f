"""Which method should I use for this model? A short answer, from as few images as it takes.

Candidates are tried in order of their price, on random images, and have to be better than the best
cheaper one by more than a margin. More images follow only for what is not decided. The same command
again, or with more methods, computes what is missing; `aggregate` makes a report of it.

    pixel-quorum recommend dataset=demo
    pixel-quorum recommend model=timm model.name=resnet50 dataset=images dataset.path=photos
    pixel-quorum recommend methods=[gradcam,rise_players,moxi_fast] objective=deletion ...
    pixel-quorum recommend thorough=true dataset.limit=300 ...  # all beside all
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from jobs.evaluate import EvaluateConfig
from pipeline.components.limits import between, inside, one_of, setting
from pipeline.config import entry_point, record_command
from pipeline.errors import UsageError

if TYPE_CHECKING:
    from pipeline.recommendation import Recommendation
    from pipeline.run.session import RunSession

FIRST = 8
"""Images of the first round, at least; each further round has twice as many in all."""
SHORTENED = ("integrated_gradients", "occlusion", "kernel_shap", "rise_players")
"""Methods whose budget conf/recommend.yaml sets, asked for or not."""


@dataclass
class RecommendConfig(EvaluateConfig):
    """Settings: those of an evaluation, and when a method is worth its price. See
    conf/recommend.yaml."""

    objective: str = setting("both", one_of("both", "insertion", "deletion"))
    margin: float = setting(0.02, between(0, 1))
    confidence: float = setting(0.95, inside(0, 1))
    thorough: bool = False


@entry_point("recommend", RecommendConfig, positional_setting="dataset")
def main(settings: dict[str, Any]) -> None:
    """A few lines, a table, and what it took."""
    from pipeline.recommendation import save_recommendation
    from pipeline.run.lock import listen_for_stop
    from pipeline.run.session import RunSession

    if settings["dataset"].get("slice"):
        raise UsageError("dataset.slice: leave it out; rounds are slices of the images drawn")
    for name in SHORTENED:
        if "_target_" not in settings["methods"].get(name, {}):
            settings["methods"].pop(name, None)
    own = {name: settings.pop(name) for name in ("objective", "margin", "confidence", "thorough")}
    with (
        listen_for_stop(settings) as stop,
        RunSession("curves", stop, record=record_command) as session,
    ):
        found, everything = find_recommendation(settings, session, **own)
        spent = session.compute_total_outcome().counters.forwards
    print(f"\n{found.build_table().to_text()}\n\n{found.format_advice()}\n")
    print(f"forwards: {spent:,}; every method on every image would take some {everything:,}")
    save_recommendation(settings["out"], found)


def find_recommendation(
    settings: dict[str, Any],
    session: "RunSession",
    *,
    objective: str,
    margin: float,
    confidence: float,
    thorough: bool,
) -> "tuple[Recommendation, int]":
    """What is recommended, and the forwards that all methods on all images would take."""
    from pipeline.data import build_dataset
    from pipeline.evaluation.rows import CURVES
    from pipeline.recommendation import (
        RESULT_COLUMNS,
        Candidates,
        Race,
        Recommendation,
        collect_measurements,
        list_undecided_methods,
    )
    from pipeline.storage import RunDir

    objectives = ("insertion", "deletion") if objective == "both" else (objective,)
    candidates = Candidates.of(settings, objectives)
    total = sum(1 for _ in build_dataset(settings).index())
    rounds = 1 if thorough else 1 + max(0, (total // FIRST).bit_length() - 1)
    race = Race(names=candidates.names, margin=margin, alpha=1 - confidence, rounds=rounds)
    asked, run = list(candidates.names), RunDir(settings["out"], CURVES)
    prints: dict[str, str] = {}
    for left in reversed(range(rounds)):
        prints |= _computed(settings, session, asked, 2**left)
        values = collect_measurements(run.read([*RESULT_COLUMNS]), prints, objectives)
        race.names = values.sort_by_cost(candidates.names)
        compared = race.compare_methods(values.get_quality_arrays())
        asked = list_undecided_methods(compared)
        if not asked:
            break
    found = Recommendation(
        names=race.names,
        comparisons=compared,
        measurements=values,
        margin=margin,
        confidence=confidence,
        refused=candidates.refused,
    )
    each = [
        values.compute_mean_forwards(name) + candidates.judged[name] for name in candidates.names
    ]
    return found, round(total * sum(each))


def _computed(
    settings: Mapping[str, Any], session: "RunSession", asked: list[str], every: int
) -> Mapping[str, str]:
    """Explain each `every`-th image with the methods asked for; the addresses of their rows."""
    methods = {name: settings["methods"][name] for name in asked}
    drawn = {**settings["dataset"], "slice": f"0/{every}" if every > 1 else None}
    outcome = session.complete({**settings, "dataset": drawn, "methods": methods})
    if outcome.failure is not None:
        raise outcome.failure
    return outcome.fingerprints


if __name__ == "__main__":
    main()
