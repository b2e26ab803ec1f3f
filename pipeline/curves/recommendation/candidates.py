"""Find the configured methods that work with a model, and sort them by their estimated cost."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Self

from ...attribution.methods.base import count_usual_forwards, list_searched_maskings
from ...attribution.metrics.direction import (
    get_declared_directions,
    get_direction_sign,
    get_measure_name,
)
from ...attribution.metrics.protocol import MetricTraits
from ...core.system.error_messages import end_sentence, format_one_line
from ...errors import UsageError
from ...studies.base import registry
from ...studies.base.work import Work, load_configured_model
from ..evaluation import Evaluation


@dataclass(frozen=True, kw_only=True)
class Candidates:
    """The methods among which a recommendation chooses.

    Attributes:
        names: The usable methods, sorted by their estimated forward passes per image.
        metric_forwards: For each usable method, the forward passes per image that its curves take.
        unranked: The searches that have optimised the curves, unless all usable methods have.
        signs: For each objective, 1 if a larger AUC is better, and -1 if a smaller AUC is.
        refused: The reason why each other method cannot be used.
    """

    names: Sequence[str]
    metric_forwards: Mapping[str, int]
    unranked: Collection[str]
    signs: Mapping[str, int]
    refused: Mapping[str, str]

    @classmethod
    def from_settings(cls, settings: Mapping[str, Any], objectives: Collection[str]) -> Self:
        """Load the model on the CPU and check each configured method separately.

        A method is refused unless it produces an order for each of `objectives`. `UsageError` is
        raised if fewer than two methods are usable.
        """
        model = load_configured_model(settings, "cpu")
        costs: dict[str, int] = {}
        metric_forwards: dict[str, int] = {}
        refused: dict[str, str] = {}
        optimised: list[str] = []
        signs = _find_signs(settings, objectives)
        for name, method_settings in settings["methods"].items():
            try:
                single_method_settings = {**settings, "methods": {name: method_settings}}
                work: Any = registry.build_work("curves", single_method_settings, model=model)
                _check_objectives(work, name, objectives)
                registry.build_checks(work).check_settings()
            except UsageError as error:
                reason = format_one_line(error).removeprefix(f"methods.{name}: ")
                refused[name] = reason.removeprefix(f"{name}: ")
                continue
            method = work.methods[name]
            costs[name] = count_usual_forwards(method, work.n_players)
            n_forwards = registry.build_costs(work).estimate_forwards(work.expected_rows, ())
            metric_forwards[name] = n_forwards - costs[name]
            if _has_optimised(work, name, signs):
                optimised.append(name)
        if len(costs) < 2:
            reasons = "".join(f" {name}: {end_sentence(text)}" for name, text in refused.items())
            raise UsageError(
                "methods: A recommendation needs at least two usable methods. Add more with "
                f"methods=[...].{reasons}"
            )
        names = sorted(costs, key=lambda name: (costs[name], name))
        return cls(
            names=names,
            metric_forwards=metric_forwards,
            unranked=optimised if len(optimised) < len(names) else [],
            signs=signs,
            refused=refused,
        )


def _find_signs(settings: Mapping[str, Any], objectives: Collection[str]) -> dict[str, int]:
    """Return the direction of each objective's AUC, or raise `UsageError` without curves."""
    ((name, metric),) = Evaluation.read(settings).build_metrics().items()
    if not MetricTraits(metric).has_curve:
        raise UsageError(
            f"metrics=[{name}]: A recommendation compares the areas under curves. Use "
            "metrics=[regions], or compare the methods with `pixel-quorum run`."
        )
    measure, directions = get_measure_name(metric), get_declared_directions(metric)
    return {x: get_direction_sign(measure, x, directions, "auc_probability") for x in objectives}


def _has_optimised(work: Any, name: str, signs: Mapping[str, int]) -> bool:
    """Check whether a method has searched on the very curves by which it would be ranked."""
    row = work.build_row("", "", *work.expected_rows[0])
    follows_order = signs.get("insertion") == 1 or signs.get("deletion") == -1
    searched = list_searched_maskings(work.methods[name], row["masking"])
    return follows_order and row["curve_masking"] in searched


def _check_objectives(work: Work, method: str, objectives: Collection[str]) -> None:
    """Raise `UsageError` if a method produces no order for one of the objectives."""
    for objective in objectives:
        if (method, objective) not in work.expected_rows:
            raise UsageError(
                f"The method has no order for {objective}. To include it, use "
                f"objective={'deletion' if objective == 'insertion' else 'insertion'}."
            )
