"""The protocol that every attribution method implements, and the result that a method returns."""

from collections.abc import Callable, Generator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

import torch
from torch import Tensor

from ...core.components import get_component_name
from ...core.components.limits import Component
from ...core.components.traits import Trait, Traits
from ...core.facts import EXPLAINED_OUTPUTS
from ...inference.game import (
    OBJECTIVES,
    Game,
    Objective,
    Outputs,
    Query,
    build_toy_game,
    drive_coroutine,
)

if TYPE_CHECKING:
    from ...models import Model


@dataclass(frozen=True, kw_only=True)
class Attribution:
    """The result of one method for one image and one objective.

    Attributes:
        order: The players, the most important player first. If a search stopped early, the list
            holds only the first players.
        evaluations: The number of forward passes that the method used.
        scores_N: The importance of each player, if the method computes scores.
        path: The model's outputs after each player of `order`, under the game's masking. Only a
            search that evaluated these coalitions provides them.
        singles_N: The target's log-odds when a single player is visible (insertion) or when a
            single player is hidden (deletion).
        pairs: The interaction of each pair of players i < j, in row-major order.
        heat_hw: The downsampled heatmap of a method that scores pixels. See
            `pixel_quorum.inference.players.downsample_heatmap`.
        full_heat_HW: The heatmap at the resolution of the input. Rows do not store it, and only
            the metrics that need it get it.
        exact_heat_HW: That heatmap in float64, if a function has returned it so. Rounding it to
            `full_heat_HW` may have made different values equal.
        is_enlarged: Whether the method has returned a coarser heatmap than `full_heat_HW`.
        details: Additional JSON-compatible results that are specific to the method.
        method: The method that produced this result. The evaluation fills it in for the metric.
        masking: The masking that the method used, also filled in for the metric. None means that
            the method and the metric use the same masking.
        explain_image: Also filled in for the metric. Given another normalised image and an
            objective, it returns a coroutine that runs the method and returns a heatmap (H, W).
        has_gain_map: Whether the evaluation has replaced `scores_N` by a search's gain map.
    """

    order: list[int]
    evaluations: int
    scores_N: Tensor | None = None
    path: Outputs | None = None
    singles_N: Tensor | None = None
    pairs: Tensor | None = None
    heat_hw: Tensor | None = None
    full_heat_HW: Tensor | None = None
    is_enlarged: bool = False
    exact_heat_HW: Tensor | None = None
    details: dict[str, Any] | None = None
    method: Method | None = None
    masking: Any = None
    explain_image: Callable[[Tensor, Objective], Generator[Query, Any, Tensor]] | None = None
    has_gain_map: bool = False


Explanation = dict[Objective, Attribution]
"""The attribution of one image for each objective."""

MethodCoroutine = Generator[Query, Any, Explanation]
"""A coroutine that yields queries, receives their answers and returns an explanation."""


class Method(Protocol):
    """An attribution method. It is a frozen dataclass whose fields are its settings.

    A method may have these optional members:

    - `scored`: False if its attributions have no `scores_N`. The default is True.
    - `explains`: the output that it explains, such as `logit`, `log_odds` or `probability`. The
      default is its setting `read`, or else `unknown`.
    - `reads_logits`: True if it depends on the logits themselves, but explains another output.
    - `usual_forwards(n_players)`: the typical number of forward passes. A run then plans with this
      number instead of the upper bound from `most_forwards`.
    - `has_separate_orders`: True if it computes an order for each objective, so that the costs of
      its rows add up. The default is False, which means that one order serves both.
    - `explain_objective(game, objective)`: A coroutine for only one of its separate orders.
    - `is_control`: True if it ignores the model. A table folds it into the row of `controls`.
      Nothing else makes a method a control.
    - `description`: For a control, the phrase by which a table's protocol names it.
    - `is_stored`: True if its result was computed elsewhere, so that no metric can run it again.
    - `has_pooled_heatmap`: True if it returns the result of `rank_players_by_heatmap`.
    - `has_interactions`: True if its rows must have `own_value` and `interaction`, even if it does
      not evaluate every single player itself. The default is False. The heatmap of a search with
      these columns follows its gains.
    - `uses_run_masking`: False if it never hides players with the run's masking, as a `HeatMap`.
    - `other_maskings`: the further maskings, or their names, that it uses as a fill or a baseline.
    - `searched_maskings`: the names of the maskings under which a search inside it runs.
      A comparison under several maskings does not count them as unseen.
    - `searched_objectives`: the curves that its search optimises. The default is all that it has.
    """

    @property
    def searches(self) -> bool:
        """Whether the method evaluates the curve of its order and returns it as `path`."""
        ...

    @property
    def objectives(self) -> tuple[Objective, ...]:
        """The objectives (insertion, deletion) for which the method returns an order."""
        ...

    def most_forwards(self, n_players: int) -> int:
        """Return an upper bound on the cost of explaining one image.

        Args:
            n_players: The number of players of the image.

        Returns:
            The largest possible number of forward passes, for all objectives together.
        """
        ...

    def explain(self, game: Game) -> MethodCoroutine:
        """Rank the players of one image.

        Args:
            game: The image's game, which includes the outputs of the empty and the full coalition.

        Yields:
            Queries. The caller sends back the answer to each query.

        Returns:
            An attribution for each of the method's objectives.
        """
        ...


class MethodTraits(Traits):
    """Reads the optional attributes of a method. None means that the caller derives the default."""

    searches = Trait(False)
    scored = Trait(True)
    explains = Trait[str | None](None)
    read = Trait[Any](None)
    reads_logits = Trait(False)
    usual_forwards = Trait[Callable[[int], int] | None](None)
    has_separate_orders = Trait[bool | None](None)
    explain_objective = Trait[Callable[..., Generator[Query, Any, Attribution]] | None](None)
    is_stored = Trait(False)
    is_control = Trait(False)
    description = Trait("")
    is_placeholder = Trait(False)
    has_one_heatmap = Trait(False)
    can_keep_heatmap = Trait(False)
    heatmap_uses_players = Trait(False)
    has_pooled_heatmap = Trait[bool | None](None)
    has_whole_heatmap = Trait(False)
    has_interactions = Trait(False)
    has_gains = Trait(False)
    may_lack_heatmap = Trait(False)
    uses_run_masking = Trait[bool | None](None)
    other_maskings = Trait[Sequence[Any]](())
    searched_maskings = Trait[Sequence[str]](())
    searched_objectives = Trait[Sequence[str]](OBJECTIVES)


def get_explained_output(method: Any, model: Model | None = None) -> str:
    """Return the key of `EXPLAINED_OUTPUTS` for what a method explains, given a model or none."""
    traits = MethodTraits(method)
    declared = "nothing" if traits.is_control else traits.explains or traits.read
    if not isinstance(declared, str) or declared not in EXPLAINED_OUTPUTS:
        return "unknown"
    is_scalar = model is not None and model.output == "scalar"
    return "output" if is_scalar and declared in ("logit", "log_odds") else declared


def count_usual_forwards(method: Method, n_players: int) -> int:
    """Return a method's typical number of forward passes, or else its upper bound."""
    return (MethodTraits(method).usual_forwards or method.most_forwards)(n_players)


class ScoringMethod(Component):
    """The base class of methods that score every player and serve both objectives.

    Such a method does not evaluate the curve of its order.

    Attributes:
        forwards: The number of forward passes per image. Most subclasses make it a setting.
    """

    forwards: int = 1
    searches = False
    objectives = OBJECTIVES

    def most_forwards(self, n_players: int) -> int:
        """Return the largest number of forward passes: `forwards`, for any number of players."""
        return self.forwards


def list_used_maskings(method: Any, run_masking: Any) -> list[Any]:
    """Return the maskings with which a method finds its orders in a run with this masking."""
    return [
        *([run_masking] if uses_masking(method) else ()),
        *MethodTraits(method).other_maskings,
    ]


def list_searched_maskings(method: Any, run_masking: Any) -> list[str]:
    """Name the maskings whose curves a method optimises, by its own search or an inner one."""
    traits = MethodTraits(method)
    used = list_used_maskings(method, run_masking) if traits.searches else []
    return [*map(get_component_name, used), *traits.searched_maskings]


def uses_masking(method: Any) -> bool:
    """Check whether a method hides players with the run's masking. An unknown method may do so."""
    if (declared := MethodTraits(method).uses_run_masking) is not None:
        return declared
    return not hasattr(method, "most_forwards") or method.most_forwards(2) > 0


def rank_players(scores_N: Tensor) -> list[int]:
    """Sort the players by descending score.

    Args:
        scores_N: The importance of each player.

    Returns:
        The player indices. Among equal scores, the lowest index comes first.
    """
    return torch.argsort(scores_N, descending=True, stable=True).tolist()


def use_for_all_objectives(
    attribution: Attribution, objectives: Sequence[Objective]
) -> Explanation:
    """Build the explanation of a method whose order does not depend on the objective.

    Args:
        attribution: The method's only result.
        objectives: The objectives that the method serves.

    Returns:
        A dictionary that maps each objective to the same attribution object, which is not copied.
    """
    return dict.fromkeys(objectives, attribution)


def play(
    method: Method, value: Callable[[Tensor], Any], n_players: int, *, key: str = ""
) -> Mapping[Objective, Attribution]:
    """Run a coalition-based method on a Python function instead of a model.

    Args:
        method: A method that only evaluates coalitions. Heatmap methods need a model.
        value: A function that maps boolean coalitions (C, N) to the target's log-odds (C,), or to
            `Outputs`.
        n_players: The number of players N.
        key: The sample key, which seeds the method's random numbers.

    Returns:
        An attribution for each of the method's objectives.
    """
    game, answer_query = build_toy_game(value, n_players, key=key)
    return drive_coroutine(method.explain(game), answer_query)
