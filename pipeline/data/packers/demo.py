"""Read the sample images that ship with scikit-image, scikit-learn and Matplotlib."""

import io
from collections.abc import Iterator
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path

from PIL import Image

from ...errors import UsageError
from .entries import Box, Entry

DEMO_IMAGES = (
    ("skimage", "data/chelsea.png", 282),  # tiger cat
    ("skimage", "data/coffee.png", 967),  # espresso
    ("skimage", "data/camera.png", 872),  # tripod, in greyscale
    ("skimage", "data/rocket.jpg", 657),  # missile
    ("skimage", "data/motorcycle_left.png", 665),  # moped
    ("sklearn", "datasets/images/china.jpg", 698),  # palace
    ("sklearn", "datasets/images/flower.jpg", 985),  # daisy
    ("skimage", "data/clock_motion.png", 892),  # wall clock, with motion blur
)
"""For each image: its package, its path in the package, and the nearest ImageNet class.

The classes are model-labelled guesses, so an accuracy against them says nothing about a model.
"""
QUICKSTART_IMAGES = (
    ("skimage", "data/chelsea.png", 285),  # Egyptian cat
    ("skimage", "data/coffee.png", 967),  # espresso
    ("skimage", "data/camera.png", 872),  # tripod, in greyscale
    ("skimage", "data/motorcycle_left.png", 665),  # moped
    ("matplotlib", "mpl-data/sample_data/grace_hopper.jpg", 457),  # bow tie
)
"""Images whose class ResNet-18 recognises. They are model-labelled, with its predictions."""
PHOTOGRAPHS: dict[str, tuple[str, str, Box | None]] = {
    "cat": ("skimage", "data/chelsea.png", None),  # Stefan van der Walt, CC0
    "espresso": ("skimage", "data/coffee.png", None),  # Rachel Michetti, CC0
    "tripod": ("skimage", "data/camera.png", None),  # Lav Varshney, CC0
    "motorcycle": ("skimage", "data/motorcycle_left.png", None),  # Middlebury stereo data, 2014
    "shuttle": ("skimage", "data/astronaut.png", (290, 0, 512, 290)),  # NASA, public domain
    "suit": ("matplotlib", "mpl-data/sample_data/grace_hopper.jpg", None),  # US Navy, public domain
}
"""For each subject: the package, the path in it, and the crop if the subject is only a detail."""


@dataclass(frozen=True, kw_only=True)
class Demo:
    """The reader for the demo images, which it takes from the installed packages.

    Attributes:
        images: The package, the path and the class of each image.
    """

    images: tuple[tuple[str, str, int], ...] = DEMO_IMAGES

    def entries(self) -> Iterator[Entry]:
        """Locate the demo images without importing their packages."""
        for package, file, label in self.images:
            path = _locate_file(package, file)
            details = {"source": f"{package}/{file}"}
            yield Entry.of_file(path, path.stem, label=label, details=details)

    def class_names(self) -> list[str]:
        """Return an empty list, because `dataset.class_names=imagenet` provides the names."""
        return []


class Photographs:
    """The reader for unlabelled photographs of subjects that an ImageNet model can name."""

    def entries(self) -> Iterator[Entry]:
        """Crop each photograph to its subject."""
        for subject, (package, file, crop) in PHOTOGRAPHS.items():
            encoded = io.BytesIO()
            with Image.open(_locate_file(package, file)) as image:
                image.crop(crop).save(encoded, "png")
            details = {"source": f"{package}/{file}"}
            yield Entry(key=subject, image=encoded.getvalue(), extension="png", details=details)

    def class_names(self) -> list[str]:
        """Return an empty list, because the photographs have no labels."""
        return []


def _locate_file(package: str, file: str) -> Path:
    spec = find_spec(package)
    if spec is None or spec.origin is None:
        raise UsageError(
            f"The demo needs the package {package!r}. Run `pip install 'pixel-quorum[demo]'`."
        )
    return Path(spec.origin).parent / file
