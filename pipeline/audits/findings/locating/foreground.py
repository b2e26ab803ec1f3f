"""Separate objects from their backgrounds without a name, if they usually lie in the centre.

For each class, a linear probe on the patch features of DINOv2 learns to tell the patches in the
centre from those in the corners. Its answer for all patches of an image is the mask. The features
also encode their position, so the probe learns from images that are shifted cyclically.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, ClassVar

import numpy as np
import torch
from scipy import ndimage
from torch import Tensor
from torch.nn.functional import normalize
from torchvision.transforms.functional import to_tensor

from ....inference.engine import ForwardCounter, ObjectRows, Request
from ....inference.engine.device import to_host
from ....inference.game.session import EngineCoroutine
from ....inference.masking.batch_budget import stack_on_device
from ....inference.players import View
from ....models import Model
from ....studies.base.work import Row
from ....studies.base.work.costs import WorkCosts
from ....studies.base.work.forward import SmallBatchProgram
from ..base.work import GroupWork
from ..concepts.work import SHEET_TILES
from ..editing.tiles import encode_tile
from ..networks.features import (
    DEFAULT_ENCODER,
    ENCODER_SIDE_PIXELS,
    encode_pixels,
    get_helper_network,
    load_encoder,
)
from ..row_views import LocatingRow
from ..rows import ImageRecord
from ..sampling import MAX_OBJECT_SHARE
from .detection import DetectionImage, read_detection_image

GRID = 16
"""The patches along each side of the encoder's input."""
CENTRE, CORNERS = [6, 7, 8, 9], [0, 1, 14, 15]
N_TRAINING_IMAGES = 24
IMAGES_PER_REQUEST = 8
UNSURE_RANGE = (0.25, 0.75)
MAX_UNSURE_SHARE = 0.3
"""A mask is not trusted if more of its patches have a probability in the `UNSURE_RANGE`."""
MIN_HIDDEN_PROBABILITY = 0.3
"""A missed part of the object would look like context, so doubtful patches are hidden too."""
N_PILOT_IMAGES, MIN_PILOT_MASKS = 16, 4
"""A class is given up if fewer of its first images have a trusted mask."""


@dataclass(frozen=True)
class _PatchProgram(SmallBatchProgram):
    """Answers with unit features (h, w, D) for each image (3, H, W) with values from 0 to 1."""

    def count_tokens(self, model: Model) -> int:
        """Return the number of patch tokens per image in the encoder, for sizing batches."""
        return GRID**2

    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> Tensor:
        """Compute the unit-length DINOv2 patch features (B, h, w, D) of a batch of images."""
        encoder = get_helper_network(load_encoder, DEFAULT_ENCODER, model.device)
        portions = stack_on_device(model, pieces).split(IMAGES_PER_REQUEST)
        maps_BDhw = torch.cat([encode_pixels(encoder, portion) for portion in portions])
        return to_host(normalize(maps_BDhw.float()).permute(0, 2, 3, 1))


@dataclass(frozen=True, kw_only=True)
class ForegroundWork(GroupWork):
    """The work that segments the objects in a class's sampled and misclassified images."""

    facet: ClassVar[str] = "foreground"
    forwards_per_row: ClassVar[int] = N_TRAINING_IMAGES

    def compute_columns(self, image: View, facets: Sequence[str]) -> EngineCoroutine[list[Row]]:
        """Segment the foreground of one class's images with a linear probe on DINOv2 patches.

        The result row holds each image's foreground as boxes, and a few thumbnails. The list ends
        early if too few of the first images get a reliable mask.
        """
        assert image.sample is not None
        group = self.groups[image.sample.shard, image.sample.key]
        records = [ImageRecord(*values) for values in (*group["tried"], *group["mistakes"])]
        probe = yield from self._fit_probe(records[:N_TRAINING_IMAGES])
        foregrounds: list[Row | None] = []
        tiles: list[str] = []
        for start in range(0, len(records), IMAGES_PER_REQUEST):
            if start == N_PILOT_IMAGES and sum(map(bool, foregrounds)) < MIN_PILOT_MASKS:
                break
            members = list(map(self._read, records[start : start + IMAGES_PER_REQUEST]))
            maps, *_ = yield Request(_PatchProgram(), ObjectRows(map(_to_pixels, members)))
            for member, map_hwD in zip(members, maps, strict=True):
                probability_P = probe.predict_proba(map_hwD.flatten(0, 1).numpy())[:, 1]
                mask_hw = build_mask(probability_P.reshape(GRID, GRID))
                foregrounds.append(
                    None if mask_hw is None else _build_foreground_entry(member, mask_hw, tiles)
                )
        row = LocatingRow(foregrounds=foregrounds, pictures=tiles)
        return [row.to_columns() | {"evaluations": 0}]

    def _fit_probe(self, records: Sequence[ImageRecord]) -> EngineCoroutine[Any]:
        """Fit a logistic regression that tells central patches (object) from corner patches."""
        from sklearn.linear_model import LogisticRegression  # The driver need not wait for this.

        shifts_I2 = np.random.default_rng(0).integers(GRID, size=(len(records), 2))
        shifted = (
            _to_pixels(self._read(record)).roll(shift, (1, 2))
            for record, shift in zip(
                records, (shifts_I2 * ENCODER_SIDE_PIXELS // GRID).tolist(), strict=True
            )
        )
        maps, *_ = yield Request(_PatchProgram(), ObjectRows(shifted))
        maps_IhwD = torch.stack(
            [
                map_hwD.roll(shift, (0, 1))
                for map_hwD, shift in zip(maps, (-shifts_I2).tolist(), strict=True)
            ]
        )
        patches = [maps_IhwD[:, lines][:, :, lines].flatten(0, 2) for lines in (CORNERS, CENTRE)]
        # The weight of the penalty for each patch is the same however many images there are.
        probe = LogisticRegression(alpha=len(records) / N_TRAINING_IMAGES)
        return probe.fit(torch.cat(patches).numpy(), np.repeat([0, 1], len(patches[0])))

    def _read(self, record: ImageRecord) -> DetectionImage:
        """Load an image both as the classifier's input and as an uncropped picture."""
        return read_detection_image(self, self.find_ref(record))


def build_mask(probability_hw: np.ndarray) -> np.ndarray | None:
    """Turn patch probabilities into an object mask with a one-patch margin, or None if unsure."""
    low, high = UNSURE_RANGE
    is_unsure_hw = (probability_hw > low) & (probability_hw < high)
    if is_unsure_hw.mean() > MAX_UNSURE_SHARE or probability_hw.max() < high:
        return None
    widened_hw = np.asarray(ndimage.binary_dilation(probability_hw > 0.5), bool)
    return ndimage.binary_fill_holes(widened_hw | (probability_hw > MIN_HIDDEN_PROBABILITY))


def convert_to_boxes(mask_hw: np.ndarray) -> np.ndarray:
    """Convert a mask to boxes (N, 4) in image fractions, one per horizontal run of patches."""
    rows, columns = np.nonzero(np.diff(mask_hw, axis=1, prepend=False, append=False))
    boxes_N4 = np.stack([columns[::2], rows[::2], columns[1::2], rows[::2] + 1], axis=1)
    return boxes_N4 / np.tile(mask_hw.shape[::-1], 2)


def _build_foreground_entry(
    image: DetectionImage, mask_hw: np.ndarray, tiles: list[str]
) -> Row | None:
    """Convert a foreground mask to pixel boxes and the fraction of the input that they cover.

    A thumbnail is appended to `tiles` if enough background is left for a test. The result is None
    if the foreground lies outside the model's input.
    """
    try:
        boxes, object_HW = image.mark_boxes(convert_to_boxes(mask_hw))
    except ValueError:  # The foreground lies outside the model's input.
        return None
    share = float(object_HW.float().mean())
    if share < MAX_OBJECT_SHARE and len(tiles) < SHEET_TILES:
        tiles.append(encode_tile(image.view, object_HW))
    return {"boxes": boxes, "share": share}


def _to_pixels(image: DetectionImage) -> Tensor:
    """Convert the uncropped image to an RGB tensor from 0 to 1 at the encoder's input size."""
    return to_tensor(image.whole.convert("RGB").resize([ENCODER_SIDE_PIXELS] * 2))


class ForegroundCosts(WorkCosts[ForegroundWork]):
    """The expected forward passes of the step, which runs the encoder instead of the model."""

    def measure_smallest_request(self) -> tuple[int, int]:
        """Return the size of the smallest encoder batch: its images, and the tokens per image."""
        return IMAGES_PER_REQUEST, GRID**2
