"""Put two images side by side, as ground truth for explaining a class that is not predicted.

Each pair of demo images gives two samples, one with each image's class as the label. A sample's
JSON records which half shows the labelled class.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import combinations
from pathlib import Path

import numpy as np
from PIL import Image, ImageOps

from pixel_quorum.data.decoding.images import decode_image
from pixel_quorum.data.encoding import encode_png
from pixel_quorum.data.packers import Entry
from pixel_quorum.data.packers.demo import Demo

SIDE_PIXELS = 224


@dataclass(frozen=True, kw_only=True)
class Composites:
    """A source for packing: square images whose halves are centre crops of two demo images."""

    def entries(self) -> Iterator[Entry]:
        """Yield two samples for each pair of demo images, labelled with either half's class."""
        halves = [(entry, _crop_to_half(Path(str(entry.image)))) for entry in Demo().entries()]
        for (left_entry, left_image), (right_entry, right_image) in combinations(halves, 2):
            composite = Image.new("RGB", (SIDE_PIXELS, SIDE_PIXELS))
            composite.paste(left_image, (0, 0))
            composite.paste(right_image, (SIDE_PIXELS // 2, 0))
            for half, label in (("left", left_entry.label), ("right", right_entry.label)):
                yield Entry(
                    key=f"{left_entry.key}+{right_entry.key}-{half}",
                    image=encode_png(np.asarray(composite)),
                    extension="png",
                    label=label,
                    details={"half": half},
                )

    def class_names(self) -> list[str]:
        """Return no names, because `dataset.class_names=imagenet` provides them."""
        return []


def _crop_to_half(path: Path) -> Image.Image:
    """Read an image, and resize and crop it to fill one half of a composite."""
    size = (SIDE_PIXELS // 2, SIDE_PIXELS)
    return ImageOps.fit(decode_image(path.read_bytes()), size, Image.Resampling.BICUBIC)
