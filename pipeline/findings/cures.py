"""The cure step: find the players to hide so that a misclassified image becomes correct."""

from dataclasses import dataclass

from ..evaluation.work import PreparedImage
from ..game.session import EngineCoroutine
from ..methods.subset import Subset
from ..scores.target import Target
from ..searches.greedy import Greedy
from ..studies.work import Row
from .cells import pool_to_cells
from .evidence import EvidenceWork, build_player_mask

CURE_SEARCH = Subset(
    score=Target(visible="others"), search=Greedy(), stop="flip", gain=True, area=0.25
)
"""The search hides the player that most raises the label, and repeats this until the model predicts
the label or a quarter of the image is hidden."""


@dataclass(frozen=True, kw_only=True)
class CureWork(EvidenceWork):
    """The work that searches each image for a small region whose hiding gives the true label."""

    def _compute_columns(self, image: PreparedImage, order_row: Row) -> EngineCoroutine[Row]:
        """Return the column `cure`, with the cells to hide so that the model predicts the label.

        It is an empty list if the search fails, or if the label is not a class of the model. The
        other columns hold the cost.

        The cells are the squares of a fixed, coarse grid over the image, and the column holds the
        fraction of each cell to hide.
        """
        session = yield from self._open_target_session(image, order_row)
        label = order_row["label"]
        _, n_classes = yield from session.evaluate_full_image(self.masking, max(label, 0))
        if not 0 <= label < n_classes:
            return {"cure": [], "evaluations": 1}
        game = yield from session.open_game(self.masking)
        attributions, cost = yield from session.play(CURE_SEARCH.explain(game), self.masking)
        (attribution,) = attributions.values()
        path = attribution.path
        cure: list[float] = []
        if path is not None and len(path) and path.top1_C[-1]:
            cure = pool_to_cells(build_player_mask(image, list(attribution.order))).tolist()
        return {"cure": cure, "evaluations": 2 + attribution.evaluations, "seconds": cost.seconds}
