"""The mosaic, which tests whether an explanation finds the one image of four that shows its target.

The idea is that of the grid pointing game (Boehle et al., CVPR 2021) and of Focus (Arias-Duart et
al., 2022). Both take the cell's share of the positive values, which sharpening a map increases. The
default here takes its share of the top pixels instead, which depends only on their order.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar, Literal

import torch
from torch import Tensor
from torch.nn.functional import adaptive_avg_pool2d

from ...core.components.limits import at_least, setting, up_to
from ...errors import UsageError
from ...inference.game import Game, Objective
from ...inference.game.definition import create_sample_rng
from ...inference.players import downsample_heatmap, encode_heatmap
from ..methods import Attribution
from .importance import scale_heatmap
from .localisation import compute_energy, compute_top_share
from .measures import UNIT_RANGE, BaseMetric, Measure, Measures
from .protocol import MetricTask

N_PARTNERS = 3
RANDOM_STREAM = 2021
"""It keeps the choice of the cell independent of the random numbers of a method with that seed."""
PICTURE_CELLS_PER_SIDE = 28
"""Rows store the mosaic's heatmap at this size, only for the report's pictures."""


@dataclass(frozen=True, kw_only=True)
class Mosaic(BaseMetric, place="metric"):
    """Explain a 2 x 2 mosaic for the image's target, and score the share in the image's cell.

    The other cells hold images of the data set for which the model does not predict the target.
    They and the cell depend only on the split, the model, the target, `seed` and the image.
    """

    component_id: ClassVar[str] = "pipeline.judges.mosaic.Mosaic"
    version: ClassVar[int] = 2

    # mosaic: the cell's share of the top pixels | mosaic_energy: its share of the positive values
    measure: Literal["mosaic", "mosaic_energy"] = "mosaic"
    top: float = setting(0.1, up_to(0.25))  # For mosaic: the fraction of the pixels that count.
    seed: int = setting(0, at_least(0))  # Chooses the cell and the three other images.

    measures: ClassVar[Measures] = {
        "mosaic": Measure(more_is_better=True, value_range=UNIT_RANGE),
        "mosaic_energy": Measure(more_is_better=True, value_range=UNIT_RANGE),
    }
    has_curve: ClassVar[bool] = False
    explains_again: ClassVar[int] = 1
    explains_other_images: ClassVar[bool] = True

    @property
    def reads_magnitudes(self) -> bool:
        """Whether the metric depends on the heatmap's values, and not only on their ranking."""
        return self.measure == "mosaic_energy"

    def forwards(self, n_players: int) -> int:
        """Return 2 passes, for the whole and the hidden mosaic. All methods share the partners."""
        return 2

    def judge(self, attribution: Attribution, objective: Objective, game: Game) -> MetricTask:
        """Return the share as `value`, with the mosaic's images and heatmap for the report.

        Raises:
            ValueError: If the data set has fewer than three partners for the image.
        """
        if game.ends.is_scalar:
            raise UsageError(
                "metrics: The mosaic needs images in which the model does not find the explained "
                "class, but this model has a scalar output. Choose another metric."
            )
        if game.view is not None and game.view.blank:
            return {"measure": self.measure, "value": 0.0}
        if game.view is None or game.view.partners is None or attribution.explain_image is None:
            raise UsageError(
                "metrics: The mosaic explains the image again beside other images of its data "
                "set. Use it with a method in `pixel-quorum run` or compare_methods."
            )
        partners = game.view.partners
        if len(partners) < N_PARTNERS:
            raise ValueError(
                "The mosaic has too few partners. It needs three other images in which the model "
                "does not find the explained class. Add images of other predicted classes, or "
                "choose another metric."
            )
        cell = int(create_sample_rng(self.seed, game.key, RANDOM_STREAM).integers(N_PARTNERS + 1))
        images = [partner.image_CHW for partner in partners]
        images.insert(cell, game.view.image_CHW)
        heatmap_HW = yield from attribution.explain_image(compose_mosaic(images), objective)

        inside_HW = torch.zeros(heatmap_HW.shape, dtype=torch.bool)
        inside_HW[locate_cell(cell, heatmap_HW.shape)] = True
        if self.reads_magnitudes:
            value = compute_energy(heatmap_HW, inside_HW)
        else:
            value = compute_top_share(heatmap_HW, inside_HW, self.top)
        picture_hw = downsample_heatmap(scale_heatmap(heatmap_HW), PICTURE_CELLS_PER_SIDE)
        return {
            "measure": self.measure,
            "value": value,
            "mosaic_cell": cell,
            "mosaic_shards": [partner.shard for partner in partners],
            "mosaic_keys": [partner.key for partner in partners],
            "mosaic_heat": encode_heatmap(picture_hw),
        }


def locate_cell(cell: int, size: Sequence[int]) -> tuple[slice, slice]:
    """Return the rows and the columns of a cell. The later cells take the pixel of an odd side."""
    rows, columns = (
        slice(side // 2, side) if is_second else slice(0, side // 2)
        for side, is_second in zip(size, divmod(cell, 2), strict=True)
    )
    return rows, columns


def compose_mosaic(images: Sequence[Tensor]) -> Tensor:
    """Shrink four images (C, H, W) by averaging their pixels, and lay them out at that size."""
    mosaic_CHW = torch.empty_like(images[0])
    for cell, image_CHW in enumerate(images):
        cell_Chw = mosaic_CHW[:, *locate_cell(cell, mosaic_CHW.shape[1:])]
        cell_Chw.copy_(adaptive_avg_pool2d(image_CHW, (cell_Chw.shape[1], cell_Chw.shape[2])))
    return mosaic_CHW
