"""Fill hidden pixels from other images of the dataset, which are called donors.

A model that was fine-tuned on scans or leaves may read a flat colour as a sign of one class. Donors
of other classes keep the masked image closer to what it was trained on.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, ClassVar

import torch
from torch import Tensor

from ...core.components.limits import Component, at_least, setting
from ...errors import UsageError
from ...models import Model
from ..players import View
from ..players.view import Donor
from .pixel_masking import ImageWithFill, PixelMasking
from .protocol import Masking


@dataclass(frozen=True, kw_only=True)
class Donors(PixelMasking, Component, place="masking"):
    """A masking whose hidden pixels show the mean of a few images with another label.

    The donors of an image depend only on the dataset's split, on `seed` and on the image's name.
    """

    component_id: ClassVar[str] = "pipeline.masking.donors.Donors"
    version: ClassVar[int] = 2

    count: int = setting(4, at_least(1))  # The largest number of donors that are averaged.
    seed: int = setting(0, at_least(0))  # Chooses the donors of each image.

    def fill(self, model: Model, image_CHW: Tensor) -> Tensor:
        """Raise UsageError, because an image alone has no donors. See `begin_masking`."""
        raise UsageError(
            "masking=donors: Donors are other images of a dataset. Use this masking as masking or "
            "curve_maskings in `pixel-quorum run` or `audit`, or choose another masking."
        )

    def choose(self, view: View) -> Sequence[Donor]:
        """Return the donor images, which have another label than the view's."""
        assert view.sample is not None and view.draws is not None
        return view.draws.draw_donors(self.seed, self.count, view.sample.label)


def begin_masking(masking: Masking, model: Model, view: View, regions_HW: Tensor) -> Any:
    """Call `Masking.begin`, or do the same for a masking that needs the donors of the view.

    A placeholder image is its own donor. `ValueError` is raised if a real image has no donor.
    """
    if not isinstance(masking, Donors) or (view.draws is None and not view.blank):
        return masking.begin(model, view.image_CHW, regions_HW)
    if view.blank:
        return ImageWithFill(view.image_CHW, view.image_CHW.flip(1, 2), regions_HW.flatten())
    donors = masking.choose(view)
    if not donors:
        raise ValueError(
            "The dataset has too few donors for this image, which are images of another class and "
            "of another subject. Add such images, or choose another masking."
        )
    fill_CHW = torch.stack([donor.image_CHW for donor in donors]).mean(0)
    return ImageWithFill(view.image_CHW, fill_CHW, regions_HW.flatten())
