"""Judge the stored orders of one model on another, without searching again.

The class explained is the one that an order was found for, whatever this model predicts. Players
are cut from the image as this model sees it.
"""

from collections.abc import Container, Mapping
from dataclasses import dataclass, replace
from typing import Any

from pipeline.engine import Task
from pipeline.errors import UsageError
from pipeline.evaluation.dry_run import run_dry_run
from pipeline.evaluation.work import CurvesWork, PreparedImage
from pipeline.game import Game, Objective
from pipeline.game.session import EngineCoroutine, ImageSession
from pipeline.methods import (
    Attribution,
    Method,
    MethodCoroutine,
    ScoringMethod,
    use_for_all_objectives,
)
from pipeline.models import Model
from pipeline.players import Players
from pipeline.studies.work import KnownRows, RequestedRows, Row

GEOMETRY_KEYS = ("interpolation", "input_size", "crop_pct", "crop_mode")
"""What of a model's preprocessing decides which part of an image it sees, and how finely."""


@dataclass(frozen=True, kw_only=True)
class PlaceholderMethod(ScoringMethod):
    """Stands for a method whose orders are there: any order, no forwards."""

    forwards = 0
    objectives: tuple[Objective, ...]
    scored: bool = True

    def explain(self, game: Game) -> MethodCoroutine:
        """Where what will be judged is tried, or timed."""
        yield from ()
        found = Attribution(order=list(range(game.n_players)), evaluations=0)
        return use_for_all_objectives(found, self.objectives)


@dataclass(frozen=True, kw_only=True)
class TransferWork(CurvesWork):
    """Orders that `lender` holds, judged on `model`: `masking` is `curve_masking`, since nothing
    else is played with, and `methods` are `Lent`."""

    def estimate_forwards(self, wanted: RequestedRows, known: Container[Any]) -> int:
        """Those of end points and judgements; none for an image without an order."""
        judged = sum(place in known for place in wanted)
        return 2 + judged * self.judge.forwards(self.n_players) if judged else 0

    def check_settings(self) -> None:
        """Without the players' prior, which cut them on the other model."""
        if getattr(self.judge, "explains_again", False):
            raise UsageError(
                f"orders={self.source_run}: the judge explains images again, which only the model of "
                "these orders can do; choose another judge"
            )
        run_dry_run(
            self.model,
            self.blank_regions_HW,
            maskings={"curve_masking": self.curve_masking},
            methods=self.methods,
            judge=self.judge,
            target=self.target,
        )

    def open_session(self, ready: PreparedImage) -> EngineCoroutine[ImageSession]:
        """Players that heat has cut are those of the order; a plan, which has none, takes any."""
        if ready.regions_HW is None:
            ready = ready._replace(regions_HW=self.blank_regions_HW, masking_states={})
        return (yield from super().open_session(ready))

    def compute_rows(self, ready: PreparedImage, wanted: RequestedRows, known: KnownRows) -> Task:
        sample, rows = ready.sample, list[Row]()
        of_class: dict[int, list[tuple[str, Objective]]] = {}
        for name, objective in wanted:
            row = known.get((name, objective))
            if problem := self._problem(name, objective, row, ready):
                said = {"label": sample.label, "content": sample.content}
                place = (sample.shard, sample.key)
                rows += self.build_failed_rows(*place, [(name, objective)], problem, **said)
            elif row is not None:
                of_class.setdefault(row["target"], []).append((name, objective))
        for target, mine in of_class.items():
            found = yield from replace(self, target=target)._compute_target_rows(ready, mine, known)
            for row in found:
                held = known[row["method"], row["objective"]]
                rows.append(row | ({"regions": held["regions"]} if row["status"] == "ok" else {}))
        return rows

    def _problem(
        self, name: str, objective: Objective, row: Row | None, ready: PreparedImage
    ) -> str:
        """Why an order cannot be judged here, if so."""
        if row is None:
            return f"{self.source_run} holds no order of {name} for {objective} of this image"
        if row["content"] and ready.sample.content not in ("", row["content"]):
            return (
                f"{self.source_run} holds an order of {name} for another image or label of this key"
            )
        if ready.regions_HW is None:
            return f"{self.source_run} does not keep the players that heat has cut for {name}"
        n_players = int(ready.regions_HW.max()) + 1
        if row["n_players"] != n_players:
            return (
                f"{name} ordered {row['n_players']} players in {self.source_run}, here the image is "
                f"cut into {n_players}"
            )
        return ""


def check_players_transferable(
    players: Players, model: Model, made_for: Mapping[str, Any], lender: str
) -> None:
    """Raise UsageError for players that are not the same ones on a model which sees images
    otherwise than the order's; `made_for`: GEOMETRY of that."""
    if getattr(players, "alike", False):
        return
    kept = getattr(players, "kept", False) or getattr(players, "prior", None) is not None
    for name in GEOMETRY_KEYS[kept:]:  # what is cut anew sees the finest differences
        there, here = _said(made_for[name]), _said(model.preprocessing[name])
        if there != here:
            raise UsageError(
                f"orders={lender}: {name} is {there} there, {here} here, and these players are cut "
                f"from what the model sees: give model.preprocessing.{name}={there}"
            )


def _said(value: Any) -> str:
    """As one gives it; JSON makes lists of tuples."""
    return f"[{','.join(map(str, value))}]" if isinstance(value, list | tuple) else str(value)


def build_placeholder_methods(methods: Mapping[str, Method]) -> dict[str, PlaceholderMethod]:
    """What stands for each."""
    return {
        name: PlaceholderMethod(
            objectives=tuple(method.objectives), scored=getattr(method, "scored", True)
        )
        for name, method in methods.items()
    }
