"""Compute the rows of one image: a mask for each variant and trial, and its controls."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import ClassVar

import numpy as np
import torch
from torch import Tensor

from ...attribution.methods.undesirable import OptimisedMasks, Undesirable
from ...core.components.limits import MASK_CONTROLS
from ...core.storage import RowKind
from ...data import Sample, SampleRef
from ...errors import UsageError
from ...inference.engine import ObjectRows, Request, Task
from ...inference.game import create_sample_rng
from ...inference.game.session import EngineCoroutine, ImageSession
from ...inference.masking.blur import Blur
from ...inference.players import View
from ...inference.players.patch_grid import PatchGrid
from ..base.work import KnownRows, RequestedRows, Row, Work
from ..base.work.targets import find_requested_class, select_target
from .controls import (
    CELL_MASK_CONTROLS,
    DRAWS_PER_CONTROL,
    SAME_AREA_CONTROLS,
    build_control_mask,
    build_greedy_control,
    scale_to_area,
)
from .measurements import compute_residual, measure_mask
from .programs import (
    MaskedImage,
    MaskedLogits,
    MaskRequest,
    MeanSaliency,
    OptimiseMasks,
)
from .rows import MASKS

_NON_FINITE_LOSS = (
    "The loss is not finite for this image. Check that the model's output and gradient are finite, "
    "or lower methods.<name>.noise or methods.<name>.rate."
)


@dataclass(frozen=True, kw_only=True)
class MasksWork(Work):
    """The work that computes one row for each image, variant and trial.

    Attributes:
        trials: The number of optimisations for each image and variant.
        greedy_grid: The number of patches per side for the control `greedy`.
    """

    kind: ClassVar[RowKind] = MASKS
    variants: Mapping[str, Undesirable]
    trials: int = 1
    controls: Sequence[str] = MASK_CONTROLS
    greedy_grid: int = 14

    def __post_init__(self):
        if self.trials < 1:
            raise UsageError(f"trials={self.trials}: The value must be at least 1.")
        if unknown := set(self.controls) - set(MASK_CONTROLS):
            raise UsageError(
                f"controls: There are no controls {sorted(unknown)}. Choose from "
                f"{list(MASK_CONTROLS)}."
            )

    @property
    def expected_rows(self) -> list[tuple[str, int]]:
        """One row for each variant and trial."""
        return [(name, trial) for name in self.variants for trial in range(self.trials)]

    def prepare_image(
        self, ref: SampleRef, requested: RequestedRows, known: KnownRows
    ) -> tuple[Sample, Tensor]:
        """Read the sample and preprocess its image."""
        return self.load_image(ref)

    def compute_rows(
        self, image: tuple[Sample, Tensor], requested: RequestedRows, known: KnownRows
    ) -> Task:
        """Choose the target, optimise the masks, and evaluate their controls.

        An error in one batch of variants fails only the rows of that batch.
        """
        sample, image_CHW = image
        columns: Row = {"label": sample.label, "content": sample.content}
        try:
            logits_K = yield from self._compute_unmasked_logits(image_CHW)
            prediction = columns["prediction"] = int(logits_K.argmax())
            sample = replace(sample, label=sample.resolve_label(prediction))
            columns["label"] = sample.label
            requested_class = yield from find_requested_class(self.target, sample, image_CHW)
            columns["target"] = select_target(requested_class, prediction, len(logits_K))
        except Exception as error:
            return self.build_failed_rows(sample.shard, sample.key, requested, error, **columns)
        rows: list[Row] = []
        for shared_variant, batch in self._group_into_batches(requested).items():
            try:
                rows += yield from self._compute_batch_rows(
                    sample, image_CHW, columns["target"], shared_variant, batch
                )
            except Exception as error:
                rows += self.build_failed_rows(sample.shard, sample.key, batch, error)
        return [row | columns for row in rows]

    @property
    def control_draws(self) -> list[str]:
        """The names of the requested controls that are cell masks, once for each of their draws.

        A cell mask is a low-resolution mask of the same form as the optimised mask.
        """
        names = [name for name in CELL_MASK_CONTROLS if name in self.controls]
        return [name for name in names for _ in range(DRAWS_PER_CONTROL.get(name, 1))]

    def _compute_unmasked_logits(self, image_CHW: Tensor) -> EngineCoroutine[Tensor]:
        """Return the logits (K,) of the image, or raise ValueError if there is only one class."""
        # A mask of ones lets this request share a batch with the masked images of other samples.
        variant = next(iter(self.variants.values())).shared_settings
        unmasked = MaskedImage(image_CHW, torch.ones(variant.cells, variant.cells))
        (logits_K,), *_ = yield Request(MaskedLogits(variant), ObjectRows([unmasked]))
        if len(logits_K) < 2:
            raise ValueError(
                "The model has only one class, so no pixel can favour another class. Use a model "
                "with at least two classes."
            )
        return logits_K

    def _group_into_batches(self, requested: RequestedRows) -> Mapping[Undesirable, RequestedRows]:
        """Group the requested rows by the settings that masks must share to be in one batch."""
        batches = defaultdict[Undesirable, list[tuple[str, int]]](list)
        for name, trial in requested:
            batches[self.variants[name].shared_settings].append((name, trial))
        return batches

    def _compute_batch_rows(
        self,
        sample: Sample,
        image_CHW: Tensor,
        target: int,
        shared_variant: Undesirable,
        batch: RequestedRows,
    ) -> EngineCoroutine[list[Row]]:
        """Optimise the masks of one batch together, evaluate their controls and build the rows.

        A mask whose final loss is not finite gives a failed row.
        """
        requests = []
        for name, trial in batch:
            variant = self.variants[name]
            # The seed depends on the sample and the trial, but not on the worker or the batch.
            seed = int(create_sample_rng(variant.seed, sample.key, trial).integers(2**62))
            requests.append(MaskRequest(image_CHW, target, variant, seed))
        results, seconds, *_ = yield Request(OptimiseMasks(shared_variant), ObjectRows(requests))
        measurements = [
            measure_mask(result, shared_variant, sample.label, target, self.model.input_hw)
            for result in results
        ]
        areas = [columns["area"] for columns in measurements]
        control_columns = yield from self._evaluate_cell_masks(
            image_CHW, target, shared_variant, requests, results, areas
        )
        greedy_by_area = {}
        if "greedy" in self.controls:
            finite_areas = [area for area in areas if np.isfinite(area)]
            greedy_by_area = yield from self._evaluate_greedy_control(
                sample, image_CHW, target, shared_variant, finite_areas
            )
        cost = {"seconds": seconds / len(batch), "evaluations": shared_variant.most_forwards(0)}
        rows = []
        for index, row_id in enumerate(batch):
            if not bool(results[index].final_loss_B.isfinite()):
                rows += self.build_failed_rows(sample.shard, sample.key, [row_id], _NON_FINITE_LOSS)
                continue
            row = self.build_row(sample.shard, sample.key, *row_id)
            row |= measurements[index] | control_columns[index]
            row |= greedy_by_area.get(areas[index], {})
            rows.append(row | cost | {"status": "ok"})
        return rows

    def _evaluate_cell_masks(
        self,
        image_CHW: Tensor,
        target: int,
        variant: Undesirable,
        requests: list[MaskRequest],
        results: list[OptimisedMasks],
        areas: list[float],
    ) -> EngineCoroutine[list[Row]]:
        """Return, for each optimisation, the residuals with its best mask and with its controls."""
        saliency_cc = torch.zeros(variant.cells, variant.cells)
        if "inverse_saliency" in self.controls:
            saliency_rows = ObjectRows([(image_CHW, target)])
            (saliency_cc,), *_ = yield Request(MeanSaliency(variant), saliency_rows)
        height, width = self.model.input_hw
        pixel_areas_1HW = torch.full((1, height, width), 1 / (height * width))
        cell_areas_cc = variant.sum_per_cell(pixel_areas_1HW)[0]
        masks: list[Tensor] = []
        for request, result, area in zip(requests, results, areas, strict=True):
            masks.append(result.best_mask_Bcc[0])
            masks += self._draw_control_masks(
                result.mask_Bcc[0], area, request.seed, saliency_cc, cell_areas_cc
            )
        masked_images = ObjectRows([MaskedImage(image_CHW, mask_cc) for mask_cc in masks])
        logits, *_ = yield Request(MaskedLogits(variant), masked_images)
        residuals = [compute_residual(logits_K, target) for logits_K in logits]
        names = ["best", *self.control_draws]
        return [
            _average_residuals(names, residuals[start : start + len(names)])
            for start in range(0, len(residuals), len(names))
        ]

    def _draw_control_masks(
        self, mask_cc: Tensor, area: float, seed: int, saliency_cc: Tensor, cell_areas_cc: Tensor
    ) -> list[Tensor]:
        """Return a control mask for each entry of `control_draws`."""
        # With one generator per control, its draws do not depend on which other controls are used.
        rngs = {
            name: np.random.default_rng([seed, index]) for index, name in enumerate(MASK_CONTROLS)
        }
        controls = []
        for name in self.control_draws:
            control_cc = build_control_mask(name, mask_cc, saliency_cc, rngs[name])
            if name in SAME_AREA_CONTROLS and np.isfinite(area):
                control_cc = scale_to_area(control_cc, area, cell_areas_cc)
            controls.append(control_cc)
        return controls

    def _evaluate_greedy_control(
        self,
        sample: Sample,
        image_CHW: Tensor,
        target: int,
        variant: Undesirable,
        areas: list[float],
    ) -> EngineCoroutine[dict[float, Row]]:
        """Return, for each area, the residual after greedily blurring patches of about that area.

        One search serves all areas, because a smaller area takes a prefix of its order.
        """
        regions_HW = PatchGrid(grid=self.greedy_grid).cut(*self.model.input_hw)
        view = View(image_CHW, self.model.preprocessing, sample)
        session = ImageSession(self.model, view, regions_HW, sample.key)
        budgets = {area: round(area * self.greedy_grid**2) for area in areas}
        blur = Blur(sigma=variant.sigma, kernel=variant.kernel)
        yield from session.evaluate_full_image(blur, target)
        game = yield from session.open_game(blur)
        method = build_greedy_control(budget=max(budgets.values(), default=0))
        attributions, _ = yield from session.play(method.explain(game), blur)
        attribution = attributions["deletion"]
        assert attribution.path is not None
        log_odds = [game.ends.value_C[1], *attribution.path.value_C]
        columns_by_area: dict[float, Row] = {}
        for area, budget in budgets.items():
            n_patches = min(budget, len(attribution.order))
            residual = float(log_odds[n_patches].neg().double().sigmoid())
            columns_by_area[area] = {"greedy_patches": n_patches, "residual_greedy": residual}
        return columns_by_area


def _average_residuals(names: Sequence[str], residuals: Sequence[float]) -> Row:
    """Return the mean residual of each name as `residual_<name>`, and `probability_best`."""
    draws = defaultdict[str, list[float]](list)
    for name, residual in zip(names, residuals, strict=True):
        draws[name].append(residual)
    columns = {f"residual_{name}": float(np.mean(values)) for name, values in draws.items()}
    return columns | {"probability_best": 1 - columns["residual_best"]}
