"""Build a batch of masked images (B, C, H, W) from images and fills.

A CPU is limited by the work per pixel, so it copies runs of pixels. A GPU is limited by the number
of operations, so it selects the pixels of all rows at once, from images that stay on the device.
The results are equal. In tensor names, R counts the runs of an image, S the slots and F the fills.
"""

from functools import cached_property
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from ...core.system.devices import choose_memory_format, copy_array_to_device
from ...models import Model
from .protocol import ImageCoalitions
from .slots import Slot, open_slots


class _PixelRuns(NamedTuple):
    """An image cut into equally long runs of pixels, each of which belongs to one player.

    Attributes:
        source: The bytes of each run (2R, bytes): first those of the fill, then those of the image.
        player_R: The player of each run.
        index_R: The numbers from 0 to R - 1.
    """

    source: np.ndarray
    player_R: np.ndarray
    index_R: np.ndarray


class _ImageTensors(NamedTuple):
    image_CHW: Tensor
    fill_CHW: Tensor
    regions_P: Tensor


class ImageWithFill(_ImageTensors):
    """Everything that is needed to compose the masked versions of one image.

    Attributes:
        image_CHW: The normalised image.
        fill_CHW: The values of hidden pixels. A single colour has the shape (C, 1, 1).
        regions_P: The player of each pixel, flattened to P = H * W.
    """

    _slot: Slot | None = None

    def occupy_slot(self, device: torch.device) -> Slot:
        """Return this image's slot on a device, to which the first call copies it."""
        if self._slot is None:
            self._slot = open_slots(device, self.image_CHW.dtype, self.image_CHW.shape).add(*self)
        return self._slot

    @cached_property
    def runs(self) -> _PixelRuns:
        """The longest possible runs, in the image's dtype. The tensors must be on the CPU."""
        image_CHW, regions_P = self.image_CHW, self.regions_P.numpy()
        borders = np.flatnonzero(np.diff(regions_P, append=-1)) + 1
        player_R = regions_P[:: np.gcd.reduce(borders)].copy()
        both_2CHW = torch.stack([self.fill_CHW.to(image_CHW).expand_as(image_CHW), image_CHW])
        source = _view_bytes(both_2CHW.permute(0, 2, 3, 1).contiguous())
        return _PixelRuns(source.reshape(2 * len(player_R), -1), player_R, np.arange(len(player_R)))


def compose_by_copying(model: Model, parts: list[ImageCoalitions]) -> Tensor:
    """Copy each run of pixels from the image or from its fill, on a CPU."""
    first_CHW = parts[0].prepared.image_CHW
    masked_BHWC = first_CHW.new_empty(sum(map(len, parts)), *model.input_hw, len(first_CHW))
    masked_bytes = _view_bytes(masked_BHWC).reshape(len(masked_BHWC), -1)
    start = 0
    for prepared, coalitions_CN in parts:
        source, player_R, index_R = _as_image(prepared).runs
        index_CR = (coalitions_CN.numpy() * len(index_R)).take(player_R, 1)
        index_CR += index_R
        rows = masked_bytes[start : start + len(index_CR)]
        # The default mode would write into a buffer first.
        source.take(index_CR, 0, rows.reshape(*index_CR.shape, -1), mode="clip")
        start += len(rows)
    return masked_BHWC.permute(0, 3, 1, 2).to(model.dtype)


class ResidentRows(NamedTuple):
    """The rows of a batch, as indices into tensors that are on the device.

    Attributes:
        images_SCHW: The image in each slot.
        fills_FCHW: The values of hidden pixels, for each slot or for each row.
        regions_SP: The player of each pixel of each slot.
        slot_B: The slot of each row.
        fill_B: The index of each row's fill.
        visible_BN: The coalition of each row.
    """

    images_SCHW: Tensor
    fills_FCHW: Tensor
    regions_SP: Tensor
    slot_B: Tensor
    fill_B: Tensor
    visible_BN: Tensor

    def mark_visible_pixels(self) -> Tensor:
        """Return whether each pixel of each row is visible, (B, H, W)."""
        regions_BP = self.regions_SP.index_select(0, self.slot_B).long()
        return self.visible_BN.gather(1, regions_BP).unflatten(1, self.images_SCHW.shape[2:])


def gather_resident_rows(model: Model, parts: list[ImageCoalitions], n_rows: int) -> ResidentRows:
    """Upload the coalitions of a batch, and pad it to `n_rows` with its last image, all hidden."""
    own_slots = [_as_image(part.prepared).occupy_slot(model.device) for part in parts]
    coalitions = [part.coalitions_CN.numpy() for part in parts]
    slot_B = np.full(n_rows, own_slots[-1].index)
    visible_BN = np.zeros((n_rows, max(sets_CN.shape[1] for sets_CN in coalitions)), dtype=bool)
    start = 0
    for slot, sets_CN in zip(own_slots, coalitions, strict=True):
        stop = start + len(sets_CN)
        slot_B[start:stop] = slot.index
        visible_BN[start:stop, : sets_CN.shape[1]] = sets_CN
        start = stop
    slots = own_slots[0].slots
    device_slot_B = copy_array_to_device(slot_B, model.device)
    return ResidentRows(
        slots.images_SCHW,
        slots.fills_SCHW,
        slots.regions_SP,
        slot_B=device_slot_B,
        fill_B=device_slot_B.clone(),  # Compiled code would rely on their being one tensor.
        visible_BN=copy_array_to_device(visible_BN, model.device),
    )


def select_pixels(model: Model, rows: ResidentRows) -> Tensor:
    """Take each pixel of each row from its image or from its fill."""
    masked_BCHW = torch.where(
        rows.mark_visible_pixels()[:, None],
        rows.images_SCHW.index_select(0, rows.slot_B),
        rows.fills_FCHW.index_select(0, rows.fill_B),
    )
    return convert_for_model(masked_BCHW, model)


def convert_for_model(x_BCHW: Tensor, model: Model) -> Tensor:
    """Give a batch the dtype and the memory layout in which a model computes."""
    return x_BCHW.to(model.dtype, memory_format=choose_memory_format(model.device, model.dtype))


def _as_image(prepared: tuple[Tensor, Tensor, Tensor]) -> ImageWithFill:
    """Accept a plain tuple too, which a plugin's `prepare` may return."""
    return prepared if isinstance(prepared, ImageWithFill) else ImageWithFill(*prepared)


def _view_bytes(tensor: Tensor) -> np.ndarray:
    """Return the memory of a contiguous tensor of any dtype, including those that NumPy lacks."""
    return tensor.detach().view(-1).view(torch.uint8).numpy()
