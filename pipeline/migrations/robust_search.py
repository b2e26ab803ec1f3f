"""Describe the rows that `moxi_robust` has stored up to release 0.6.0, with another search."""

from dataclasses import dataclass
from typing import Any, ClassVar, NoReturn


@dataclass(frozen=True, kw_only=True)
class EarlierRobust:
    """Stands for the `moxi_robust` of release 0.6.0 when its stored rows are read.

    It has that search's settings and its own `component_id`, so the two searches' rows stay apart.
    """

    component_id: ClassVar[str] = "pipeline.attribution.methods.robust.Robust"
    explains = "log_odds"
    searches = has_interactions = has_separate_orders = True
    scored = False
    objectives = ("insertion", "deletion")

    masking: Any
    samples: int
    prior: float
    memory: float
    smoothing: float
    shortlist: int
    margin: float
    seed: int

    @property
    def other_maskings(self) -> tuple[Any, ...]:
        """The maskings that the search has used besides the run's masking."""
        return (self.masking,)

    def explain(self, game: Any) -> NoReturn:
        """Raise ValueError, because this search has been removed and cannot compute new orders."""
        raise ValueError("moxi_robust has another search now. Repeat the run of these orders.")
