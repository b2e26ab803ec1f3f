"""Keep the images in flight on a GPU, in three tensors that a batch indexes by slot."""

import weakref
from threading import Lock

import torch
from torch import Tensor

from ...core.system.devices import to_device

FIRST_CAPACITY = 4
GROWTH = 1.5


class Slot:
    """The place of one image. It becomes free when this object is collected."""

    def __init__(self, slots: ImageSlots, index: int):
        self.slots = slots
        self.index = index


class ImageSlots:
    """The pixels, the fills and the regions of S images. The tensors are replaced as they grow.

    A device does its work in the order of the queue, so a slot can be overwritten as soon as the
    last batch that reads it has been launched.
    """

    @torch.inference_mode()
    def __init__(self, device: torch.device, dtype: torch.dtype, size: torch.Size):
        self.images_SCHW = torch.empty((0, *size), dtype=dtype, device=device)
        self.fills_SCHW = torch.empty((0, *size), dtype=dtype, device=device)
        self.regions_SP = torch.empty((0, size[1:].numel()), dtype=torch.int32, device=device)
        self._free_indices: list[int] = []
        self._lock = Lock()

    @torch.inference_mode()
    def add(self, image_CHW: Tensor, fill_CHW: Tensor, regions_P: Tensor) -> Slot:
        """Copy an image into a free slot, from the host or from the device."""
        device = self.images_SCHW.device
        with self._lock:
            if not self._free_indices:
                self._grow()
            slot = Slot(self, self._free_indices.pop())
            weakref.finalize(slot, self._free_indices.append, slot.index)
            self.images_SCHW[slot.index].copy_(to_device(image_CHW, device))
            self.fills_SCHW[slot.index].copy_(to_device(fill_CHW, device))
            self.regions_SP[slot.index].copy_(to_device(regions_P, device))
        return slot

    def _grow(self) -> None:
        """Add free slots. If memory runs out, nothing changes."""
        n_slots = len(self.images_SCHW)
        capacity = max(FIRST_CAPACITY, round(GROWTH * n_slots))
        tensors = (self.images_SCHW, self.fills_SCHW, self.regions_SP)
        grown = [tensor.new_empty((capacity, *tensor.shape[1:])) for tensor in tensors]
        for new, old in zip(grown, tensors, strict=True):
            new[:n_slots].copy_(old)
        self.images_SCHW, self.fills_SCHW, self.regions_SP = grown
        self._free_indices.extend(range(n_slots, capacity))


_OPEN_SLOTS: weakref.WeakValueDictionary[tuple, ImageSlots] = weakref.WeakValueDictionary()
_OPENING_LOCK = Lock()


def open_slots(device: torch.device, dtype: torch.dtype, size: torch.Size) -> ImageSlots:
    """Return the slots for images of one kind. Their memory is freed with their last image."""
    with _OPENING_LOCK:
        slots = _OPEN_SLOTS.get((device, dtype, size))
        if slots is None:
            slots = _OPEN_SLOTS[device, dtype, size] = ImageSlots(device, dtype, size)
        return slots
