"""The forward passes and the memory that the main job's work needs."""

from collections.abc import Container, Sequence
from dataclasses import is_dataclass

import torch

from ..attribution.methods.captum import Captum
from ..core.components.plugin_errors import is_plugin
from ..core.components.user_code import UserFunction
from ..inference.engine import Engine
from ..inference.game.session import ImageSession
from ..inference.players import build_blank_view
from ..inference.players.segment_anything import SegmentAnything
from ..studies.base.work import RequestedRows
from ..studies.base.work.costs import WorkCosts
from .forecast import CurvesForecast
from .forward_counts import count_forwards
from .work import CurvesWork


class CurvesCosts(WorkCosts[CurvesWork]):
    """The expected forward passes and memory of a run that computes orders with its methods."""

    def forecast_image(self, requested: RequestedRows, known: RequestedRows) -> CurvesForecast:
        """Return the forecast for an image's rows and stored orders."""
        return CurvesForecast(self.work, requested, known)

    def estimate_forwards(self, requested: RequestedRows, known: Container[object]) -> int:
        """Return the expected number of forward passes for the requested rows of one image."""
        return count_forwards(self.work.results, self.work.n_players, requested, known).total()

    def find_kept_heatmaps(self, image_keys: Sequence[str]) -> dict[str, list[bool]]:
        """Find the images whose heatmaps are on disk already, and thus cost no forward pass.

        Returns:
            For the key of each result (a method under a metric), one flag for each image.
        """
        stores = self.work.heatmap_stores
        is_kept = {name: list(map(store.has_image, image_keys)) for name, store in stores.items()}
        results = self.work.results.items()
        return {key: is_kept[result.method] for key, result in results if result.method in is_kept}

    @property
    def can_share_gpu(self) -> bool:
        """False with an `answer`, Captum, Segment Anything or a plugin, whose memory is unknown."""
        work = self.work
        components = [work.players, work.masking, *work.methods.values(), *work.metrics.values()]
        components += [scoring.curve_masking for scoring in work.scorings]
        return work.answer is None and not any(map(_needs_unknown_memory, components))

    def measure_smallest_request(self) -> tuple[int, int]:
        """Return the coalitions in an average greedy step, and the tokens of the smallest one.

        Such a step tries half of the players. The tokens are counted with one player visible.
        """
        work = self.work
        view = build_blank_view(work.model.preprocessing)
        session = ImageSession(work.model, view, work.blank_regions_HW, "")
        first_player_CN = torch.eye(work.n_players, dtype=torch.bool)[:1]
        counting = session.count_max_tokens(work.masking, first_player_CN)
        (n_tokens,) = Engine(work.model).run([counting], in_flight=1)
        return max(1, work.n_players // 2), n_tokens


class TransferCosts(CurvesCosts):
    """The expected forward passes of a run that scores the stored orders of another model."""

    def estimate_forwards(self, requested: RequestedRows, known: Container[object]) -> int:
        """Return the expected number of forward passes for those rows that have a stored order."""
        with_orders = [row_id for row_id in requested if row_id in known]
        return super().estimate_forwards(with_orders, known)


def _needs_unknown_memory(component: object) -> bool:
    """Check whether a component, or one of its settings, runs code that is not ours."""
    if is_plugin(component) or isinstance(component, Captum | SegmentAnything | UserFunction):
        return True
    settings = getattr(component, "__dict__", {}).values()
    return any(map(_needs_unknown_memory, filter(is_dataclass, settings)))
