"""The protocol that every metric implements, including the metrics of plugins."""

from collections.abc import Callable, Generator, Mapping, Sequence
from typing import Any, Protocol

from ...core.components.traits import Trait, Traits
from ...inference.game import OBJECTIVES, Game, Objective, Query
from ..methods import Attribution

MetricTask = Generator[Query, Any, dict[str, Any]]
"""The coroutine of a metric. It yields queries to the model and returns the columns of the row."""


class Metric(Protocol):
    """A metric: a frozen dataclass that scores the explanation of one image.

    A metric may also have these optional members:

    - `measures`: A mapping from each name in the column `measure` to its `Measure`, which holds its
      title, direction, range, definition and tolerance.
    - `has_curve`: False if the value does not depend on the objective. The default is True.
    - `reads_pixels`: True if it calls `compute_pixel_importance`, which then returns the heatmap at
      its own resolution. False if it scores the players, so that its results say "over patches".
    - `reads_magnitudes`: True if it reads more than the order, so that a search gives it the map of
      its gains as `scores_N`. The default is the value of `reads_pixels`.
    - `reads_heatmap_scale`: True if multiplying the heatmap by a positive number may matter.
    - `ranks_pixels`: True if it orders the players by the ranks of the whole heatmap's pixels.
    - `reads_labels`: True if it needs the true class, `game.view.sample.label`.
    - `scored_objectives`: The objectives that get a row. The default is both.
    - `members`: The extensions of further files of a sample, such as `json` for boxes, that
      `game.view.sample` must contain.
    - `explains_again`: How many times the metric runs the explanation method again for an image.
    - `explains_other_images`: True if it calls `attribution.explain_image`. It then gets the
      partners of a mosaic as `game.view.partners`, and scores only a method's first objective.
    - `follows_order(objective)`: Whether the curve in the column `log_odds` takes one player per
      step, in the method's order. Only such a curve yields interactions. The default is True.
    - `fits(methods, n_players)`: Raises UsageError for methods that the metric cannot score.
    """

    def forwards(self, n_players: int, /) -> int:
        """Return the cost of scoring one order for one objective.

        Args:
            n_players: The number of players of the image.

        Returns:
            The maximum number of forward passes, if the search has not already seen the curve.
        """
        ...

    def judge(self, attribution: Attribution, objective: Objective, game: Game, /) -> MetricTask:
        """Score one explanation.

        Args:
            attribution: The method's order and scores. If `attribution.path` is not None, it holds
                the outputs along the order under the game's masking, so they need no new query.
            objective: `insertion` or `deletion`.
            game: The image's game under the evaluation masking.

        Returns:
            A coroutine that returns the columns of the row, including `measure` and `value`. If
            the curve ranks the players anew, they include that `order`, the most important first.
        """
        ...


class MetricTraits(Traits):
    """Reads the optional attributes of a metric, with their defaults. See `Metric`."""

    has_curve = Trait(True)
    reads_pixels = Trait[bool | None](None)
    reads_magnitudes = Trait[bool | None](None)
    reads_peak = Trait(False)
    reads_heatmap_scale = Trait(False)
    ranks_pixels = Trait(False)
    explains_again = Trait(0)
    explains_other_images = Trait(False)
    follows_order = Trait[Callable[[Objective], bool] | None](None)
    fits = Trait[Callable[[Mapping[str, Any], int], None] | None](None)
    members = Trait[Sequence[str]](())
    field = Trait[str | None](None)
    folder = Trait[str | None](None)
    masking = Trait[Any](None)
    insertion_masking = Trait[Any](None)
    deletion_masking = Trait[Any](None)
    scored_objectives = Trait[Sequence[Objective]](OBJECTIVES)
    reads_labels = Trait(False)

    def select_objectives(self, method: Any) -> list[Objective]:
        """Return those objectives of a method that the metric scores."""
        names: list[Objective] = [x for x in method.objectives if x in self.scored_objectives]
        return names[:1] if self.explains_other_images else names

    @property
    def is_over_players(self) -> bool:
        """Whether the metric declares that it scores whole patches or regions, and not pixels."""
        return self.reads_pixels is not None and not self.reads_pixels

    @property
    def depends_on_magnitudes(self) -> bool:
        """The declaration `reads_magnitudes`, or its default."""
        return bool(self.reads_pixels if self.reads_magnitudes is None else self.reads_magnitudes)

    @property
    def uses_curve_masking(self) -> bool:
        """Whether the metric draws a curve, and has no masking of its own for it."""
        own_masking = self.masking or self.insertion_masking or self.deletion_masking
        return self.has_curve and not own_masking
