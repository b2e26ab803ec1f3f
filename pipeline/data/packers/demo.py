"""Read the sample images that ship with scikit-image, scikit-learn and Matplotlib."""

import io
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path

from PIL import Image

from ...errors import UsageError
from .entries import Entry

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
PHOTOGRAPHS: dict[str, tuple[str, str]] = {
    "cat": ("skimage", "data/chelsea.png"),  # Stefan van der Walt, CC0
    "espresso": ("skimage", "data/coffee.png"),  # Rachel Michetti, CC0
    "tripod": ("skimage", "data/camera.png"),  # Lav Varshney, CC0
    "motorcycle": ("skimage", "data/motorcycle_left.png"),  # Middlebury stereo data, 2014
    "temple": ("sklearn", "datasets/images/china.jpg"),  # danielbuechele on Flickr, CC BY 2.0
    "suit": ("matplotlib", "mpl-data/sample_data/grace_hopper.jpg"),  # US Navy, public domain
}
"""For each subject: the package, and the path in it."""


class Demo:
    """The reader for the demo images, which it takes from the installed packages."""

    def entries(self) -> Iterator[Entry]:
        """Locate the demo images without importing their packages."""
        for package, file, label in DEMO_IMAGES:
            path = _locate_file(package, file)
            details = {"source": f"{package}/{file}"}
            yield Entry.of_file(path, path.stem, label=label, details=details)

    def class_names(self) -> list[str]:
        """Return an empty list, because `dataset.class_names=imagenet` provides the names."""
        return []


class Photographs:
    """The reader for unlabelled photographs of subjects that an ImageNet model can name."""

    def entries(self) -> Iterator[Entry]:
        """Convert each photograph to a PNG file that is named after its subject."""
        for subject, (package, file) in PHOTOGRAPHS.items():
            encoded = io.BytesIO()
            with Image.open(_locate_file(package, file)) as image:
                image.save(encoded, "png")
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
