"""Score the stored orders of one model on another model, without running the methods again.

The explained class is the target that each order was computed for, whatever the scoring model
predicts. The players are recomputed from the image as the scoring model sees it, unless the stored
row contains them.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from ..attribution.methods import (
    Attribution,
    Method,
    MethodCoroutine,
    ScoringMethod,
    use_for_all_objectives,
)
from ..attribution.methods.base import MethodTraits
from ..attribution.methods.gain_map import has_gains, has_magnitudes
from ..attribution.metrics.full_heatmaps import has_pooled_heatmap
from ..attribution.metrics.player_maps import reads_gain_map
from ..core.components.options import Settings
from ..data.content import ORDER_INPUTS, have_different_inputs
from ..errors import UsageError
from ..inference.engine import Task
from ..inference.game import Game, Objective
from ..inference.players import Players
from ..inference.players.protocol import PlayersTraits
from ..models import Model
from ..studies.base.work import KnownRows, RequestedRows, Row
from .work import (
    CurvesWork,
    PreparedImage,
    must_store_regions,
)

CROP_KEYS = ("input_size", "crop_pct", "crop_mode")
"""The preprocessing settings that determine which part of an image a model sees."""
GEOMETRY_KEYS = ("interpolation", *CROP_KEYS)
"""The preprocessing settings that determine a model's input before its normalisation."""


@dataclass(frozen=True, kw_only=True)
class PlaceholderMethod(ScoringMethod):
    """Takes the place of a method whose orders are already stored. It needs no forward pass.

    Its fields are copied from the real method.
    """

    forwards = 0
    is_placeholder = True
    objectives: tuple[Objective, ...]
    scored: bool = True
    has_gains: bool = False
    has_pooled_heatmap: bool = False
    has_whole_heatmap: bool = False
    may_lack_heatmap: bool = False

    def explain(self, game: Game) -> MethodCoroutine:
        """Rank the players by index. Only the dry run and `pixel-quorum plan` call this."""
        yield from ()
        attribution = Attribution(order=list(range(game.n_players)), evaluations=0)
        return use_for_all_objectives(attribution, self.objectives)


@dataclass(frozen=True, kw_only=True)
class TransferWork(CurvesWork):
    """Scores the orders that are stored in `source_run` on `model`.

    No search runs, so each scoring has only one masking, and `methods` holds `PlaceholderMethod`s.
    """

    def compute_rows(
        self, image: PreparedImage, requested: RequestedRows, known: KnownRows
    ) -> Task:
        """Return a coroutine that scores each stored order for the class that it explains.

        An order that is missing or does not fit the image gives a row with the status `failed`.
        """
        rows: list[Row] = []
        requested_by_target: dict[int, list[tuple[str, Objective]]] = {}
        for row_id in requested:
            problem = self._find_problem(*row_id, known.get(row_id), image)
            if problem:
                rows += self._fail_rows(image, [row_id], problem)
            else:
                requested_by_target.setdefault(known[row_id]["target"], []).append(row_id)

        for target, row_ids in requested_by_target.items():
            work = replace(self, target=target)
            target_rows = yield from work._compute_target_rows(image, row_ids, known)
            regions = {self.fingerprints[key]: known[key, x]["regions"] for key, x in row_ids}
            for row in target_rows:
                if row["status"] == "ok":
                    row["regions"] = regions[row["fingerprint"]]
            rows += target_rows
        return rows

    def _find_problem(
        self, key: str, objective: Objective, stored_row: Row | None, image: PreparedImage
    ) -> str:
        """Return the reason why a stored order cannot be scored here, or an empty string."""
        run = self.source_run
        method_name, scoring = self.results[key]
        if stored_row is None:
            return (
                f"The run {run} has no order of {method_name} for {objective} of this image. "
                "Evaluate the image in that run first."
            )
        if have_different_inputs(stored_row["content"], image.sample.content, ORDER_INPUTS):
            return (
                f"The run {run} has an order of {method_name} for another image or label with this "
                "key. Use the same data as that run, or compute its orders again."
            )
        reads_gains = reads_gain_map(scoring.metric, self.methods[method_name])
        if reads_gains and stored_row["own_value"] is None:
            return (
                f"The run {run} did not store the gains of {method_name}, which this metric reads. "
                "Repeat that run's command, which adds them without a search."
            )
        if image.regions_HW is None:
            return (
                f"The run {run} did not store the heatmap-based regions of {method_name}. Compute "
                "its orders again."
            )
        n_players = int(image.regions_HW.max()) + 1
        if stored_row["n_players"] != n_players:
            return (
                f"The method {method_name} ordered {stored_row['n_players']} regions in {run}, but "
                f"here the image has {n_players}. Use the same `players` and preprocessing."
            )
        return ""


def check_players_transferable(
    players: Players, model: Model, source_geometry: Settings, source_run: str
) -> None:
    """Raise UsageError unless the players cover the same parts of an image for both models.

    Players that set `alike`, as a grid does, fit any geometry.
    """
    if PlayersTraits(players).alike:
        return
    # Stored players only need the same crop. Recomputed players even depend on the interpolation.
    keys = CROP_KEYS if must_store_regions(players) else GEOMETRY_KEYS
    source_values = {key: _format_setting_value(source_geometry[key]) for key in keys}
    for key, source_value in source_values.items():
        current_value = _format_setting_value(model.preprocessing[key])
        if source_value != current_value:
            # One key can change the default of another, so the advice gives all of them.
            settings = " ".join(f"model.preprocessing.{x}={source_values[x]}" for x in keys)
            raise UsageError(
                f"orders={source_run}: These regions depend on the model's input, and {key} is "
                f"{source_value} there, {current_value} here. Set {settings}."
            )


def build_placeholder_methods(methods: Mapping[str, Method]) -> dict[str, PlaceholderMethod]:
    """Replace methods by placeholders, because their orders are read from another run."""
    return {
        name: PlaceholderMethod(
            objectives=tuple(method.objectives),
            scored=has_magnitudes(method),
            has_gains=has_gains(method),
            may_lack_heatmap=not MethodTraits(method).has_pooled_heatmap,
            has_pooled_heatmap=has_pooled_heatmap(method),
            has_whole_heatmap=MethodTraits(method).has_whole_heatmap,
        )
        for name, method in methods.items()
    }


def _format_setting_value(value: object) -> str:
    """Format a value as on the command line, so that a tuple equals the list that JSON returns."""
    return f"[{','.join(map(str, value))}]" if isinstance(value, list | tuple) else str(value)
