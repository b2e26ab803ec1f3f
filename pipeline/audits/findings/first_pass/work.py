"""The evidence step: classify each image, and find the cells that its prediction rests on."""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import NamedTuple

import torch
from torch import Tensor
from torch.nn.functional import normalize

from ....inference.engine import ObjectRows, Request
from ....inference.engine.device import to_device
from ....inference.game.session import EngineCoroutine
from ....inference.players import View
from ....studies.base.work import Row, Work
from ...predictions.table_model import TableModel
from ..base.work import StepWork
from ..editing.cells import pool_to_cells, upsample_grid
from ..editing.class_probe import ClassProbe, compute_log_odds
from ..networks.features import InspectionProgram, coarsen_maps, has_feature_map
from ..sampling import draw_sort_key
from .image_properties import describe_image, describe_scores, reduce_features

PROJECTED_FEATURE_SIZE = 64
"""Features are stored as their projection onto this many random directions, which almost preserves
their distances (Johnson and Lindenstrauss)."""
PROJECTION_SEED = 0
MIN_EVIDENCE_HEAT = 0.5
"""A cell belongs to the evidence if its heat is at least this fraction of the image's maximum."""
ROUNDING_TOLERANCE = 1e-5
"""Contributions that differ by less than this fraction of the largest are equal. Their difference
is a rounding error, which depends on the other images of the batch."""
PATCHES_PER_SIDE = 4
"""The grid of the patches that are hidden in turn if the model has no feature map."""


class Evidence(NamedTuple):
    """The prediction for an image, and what it rests on.

    Attributes:
        heat_hw: How much each cell contributes to the prediction, from 0 to 1.
        features: The model's features of the evidence, and those of the whole image.
        cost: The columns `evaluations` and `seconds`.
        map_Dhw: The coarse feature map, if the model has one.
    """

    logits_K: Tensor
    heat_hw: Tensor
    features: tuple[Tensor, Tensor]
    cost: Row
    map_Dhw: Tensor | None = None


@dataclass(frozen=True, kw_only=True)
class EvidenceWork(StepWork):
    """The work that describes each image by its prediction, its evidence and its object.

    The evidence comes from the class activation map of one pass. For a model without a feature
    map, it comes from hiding each patch of a coarse grid in turn.
    """

    def __post_init__(self) -> None:
        super().__post_init__()
        _ = self._has_feature_map

    def compute_columns(self, image: View, facets: Sequence[str]) -> EngineCoroutine[list[Row]]:
        """Classify an image, and return its heatmap, features and properties as one result row.

        The row also describes the region that the prediction rests on, and its overlap with the
        annotated object.
        """
        find = self._read_activation_map if self._has_feature_map else self._hide_each_patch
        evidence = yield from find(image.image_CHW)
        if not evidence.logits_K.isfinite().all():
            raise ValueError("The model's output for this image is not finite. Check its weights.")
        if self.maps and image.sample and evidence.map_Dhw is not None:
            place = draw_sort_key(self.data.name, image.sample.shard, image.sample.key)
            self.maps.offer(image.image_CHW, evidence.map_Dhw, place)
        prediction = int(evidence.logits_K.argmax())
        size = image.image_CHW.shape[1:]
        features_2D = torch.stack(
            [values_D @ _get_random_projection(len(values_D)) for values_D in evidence.features]
        )
        row = {
            "prediction": prediction,
            "log_odds": float(compute_log_odds(self.model, evidence.logits_K[None], prediction)),
            "heat": pool_to_cells(upsample_grid(evidence.heat_hw, size)),
            "features": normalize(features_2D).flatten().half().numpy(),
            "grid": list(evidence.heat_hw.shape) if self._has_feature_map else None,
        }
        row["box_bounds"] = self.objects.measure_bounds(image)
        region_HW = upsample_grid(evidence.heat_hw >= MIN_EVIDENCE_HEAT, size)
        region = self.describe_region(image, region_HW, prediction)
        description = describe_image(image) | describe_scores(self, image, evidence.logits_K)
        description["embedding"] = reduce_features(evidence.features[1]).half().numpy()
        return [row | region | description | evidence.cost]

    @cached_property
    def _has_feature_map(self) -> bool:
        """Whether one pass of the model gives a class activation map."""
        return has_feature_map(self.model)

    def _read_activation_map(self, image_CHW: Tensor) -> EngineCoroutine[Evidence]:
        """Compute an image's logits, class activation map and features in one forward pass."""
        rows = ObjectRows([to_device(image_CHW, self.model.device)])
        (inspection,), seconds, *_ = yield Request(InspectionProgram(), rows)
        heat_hw = scale_to_heat(inspection.contribution_hw)
        weight_hw = heat_hw * (heat_hw >= MIN_EVIDENCE_HEAT)
        features = ((inspection.map_Dhw * weight_hw).sum((1, 2)), inspection.features_D)
        cost = {"evaluations": 1, "seconds": seconds}
        return Evidence(
            inspection.logits_K, heat_hw, features, cost, coarsen_maps(inspection.map_Dhw)
        )

    def _hide_each_patch(self, image_CHW: Tensor) -> EngineCoroutine[Evidence]:
        """Compute an image's logits, features and occlusion heatmap by hiding each patch in turn.

        A patch's heat is the loss in the predicted class's log-odds when the patch is hidden.
        """
        probe = ClassProbe(self.model, 0)
        image_CHW = to_device(image_CHW, self.model.device)
        patches_NHW = to_device(build_patch_masks(image_CHW.shape[1:]), self.model.device)
        images_BCHW = torch.cat([image_CHW[None], image_CHW * ~patches_NHW[:, None]])
        features_BD = yield from probe.run_model(images_BCHW, features=True)
        if self.model.has_features:
            logits_BK = yield from probe.run_model(images_BCHW)
        else:
            logits_BK = features_BD
        log_odds_B = compute_log_odds(self.model, logits_BK, int(logits_BK[0].argmax())).float()
        heat_N = scale_to_heat(log_odds_B[0] - log_odds_B[1:])
        lost_features_D = heat_N @ (features_BD[0] - features_BD[1:])
        heat_hw = heat_N.view(PATCHES_PER_SIDE, PATCHES_PER_SIDE)
        return Evidence(logits_BK[0], heat_hw, (lost_features_D, features_BD[0]), probe.cost)


def build_patch_masks(size: Sequence[int]) -> Tensor:
    """Return the masks (N, H, W) of a grid with `PATCHES_PER_SIDE` patches a side, row by row."""
    patch_N = torch.arange(PATCHES_PER_SIDE**2)
    return upsample_grid(patch_N.view(PATCHES_PER_SIDE, -1), size) == patch_N[:, None, None]


def scale_to_heat(contributions: Tensor) -> Tensor:
    """Scale values so that their median and all lower values are 0, and their maximum is 1."""
    excess = (contributions - contributions.median()).nan_to_num().clamp(min=0)
    if excess.max() <= ROUNDING_TOLERANCE * contributions.abs().max():
        return torch.zeros_like(excess)
    return excess / excess.max().clamp(min=1e-12)


@lru_cache(maxsize=4)
def _get_random_projection(n_features: int) -> Tensor:
    """Return a Gaussian matrix (n_features, PROJECTED_FEATURE_SIZE), the same in every process.

    The matrix is cached, so do not write to it.
    """
    generator = torch.Generator().manual_seed(PROJECTION_SEED)
    return torch.randn(n_features, PROJECTED_FEATURE_SIZE, generator=generator)


@dataclass(frozen=True, kw_only=True)
class TablePassWork(StepWork):
    """The work that stores what a first pass stores, except for the features and the evidence."""

    def compute_columns(self, image: View, facets: Sequence[str]) -> list[Row]:
        """Describe an image, and look up its prediction in a table instead of running a model.

        The table's output columns are left out of the image's metadata, where they would be
        mistaken for attributes by which images can be grouped.
        """
        assert isinstance(self.model, TableModel)
        row = describe_image(image) | look_up_prediction(self, image)
        attributes = json.loads(row["attributes"])
        kept = {name: x for name, x in attributes.items() if name not in self.model.output_columns}
        row["attributes"] = json.dumps(kept, ensure_ascii=False)
        no_region_HW = torch.zeros(image.image_CHW.shape[1:], dtype=torch.bool)
        return [
            row | self.describe_region(image, no_region_HW, row["prediction"]) | {"features": []}
        ]


def look_up_prediction(work: Work, image: View) -> Row:
    """Read an image's predicted class and any class scores from a table of predictions.

    The row records a cost of zero forward passes.
    """
    assert isinstance(work.model, TableModel) and image.sample is not None
    prediction, logits_K = work.model.look_up(image.sample.shard, image.sample.key)
    scores = {} if logits_K is None else describe_scores(work, image, logits_K)
    return {"prediction": prediction, "evaluations": 0, "seconds": 0.0, **scores}
