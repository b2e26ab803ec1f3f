"""Find out whether a labelling tool showed photographs upright or as they are stored.

The size that an annotation states tells this for a photograph that is stored on its side. It does
not for one that is upside down, mirrored or square, so these follow the others.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from typing import Literal

from ..decoding.exif import TRANSPOSING_ORIENTATIONS, UPRIGHT, read_orientation
from ..decoding.images import open_image
from ..file_types import IMAGE_EXTENSIONS
from ..locations import to_local_path
from ..members import WholeFile
from ..packers.boxes.records import ImageBoxes
from ..samples import SampleRef

N_PROBED_IMAGES = 64
_HEADER_BYTES = 256 * 1024


def settle_orientation(
    images: Mapping[int, ImageBoxes], get_ref: Callable[[int], SampleRef]
) -> list[str]:
    """Set `is_upright` where only the other images tell it, and return notes on any doubt.

    Only the headers of local images are read, and beyond a sample only if the tool turned images.
    """
    undecided = [number for number, image in images.items() if not image.is_upright]
    # Cameras store landscapes, so a stated portrait is the likeliest to have been turned.
    undecided.sort(key=lambda number: not _is_portrait(images[number].size))
    views = Counter(_infer_view(images[n], get_ref(n)) for n in undecided[:N_PROBED_IMAGES])
    if views["upright"] > views["stored"]:
        for number in undecided:
            images[number].is_upright = _infer_view(images[number], get_ref(number)) == "either"
    if views["either"] and bool(views["upright"]) == bool(views["stored"]):
        return [
            "Some images have an EXIF rotation, and the annotations do not show whether their "
            "boxes were drawn on the upright image. If they were, dataset.exif=true is needed."
        ]
    return []


def _is_portrait(size: tuple[float, float] | None) -> bool:
    """Return whether a size is known, and higher than wide."""
    return size is not None and size[0] < size[1]


def _infer_view(
    annotation: ImageBoxes, ref: SampleRef
) -> Literal["upright", "stored", "either"] | None:
    """Return the view of an image that fits its stated size, or None without a known rotation."""
    try:
        header = _read_local_header(ref)
        with open_image(header) as image:
            orientation, (width, height) = read_orientation(image, header), image.size
    except OSError, ValueError:  # A damaged image is reported when its row is computed.
        return None
    if orientation == UPRIGHT:
        return None
    if orientation not in TRANSPOSING_ORIENTATIONS or width == height or not annotation.size:
        return "either"
    return "stored" if _is_portrait(annotation.size) == (width < height) else "upright"


def _read_local_header(ref: SampleRef) -> bytes:
    """Return the start of a sample's image, or nothing if it is remote or in a table."""
    location = next((ref.members[name] for name in IMAGE_EXTENSIONS if name in ref.members), None)
    if isinstance(location, WholeFile):
        path, offset, size = to_local_path(location.url), 0, _HEADER_BYTES
    elif type(location) is tuple:
        path, (offset, size) = to_local_path(ref.url), location
    else:
        return b""
    if path is None:
        return b""
    with open(path, "rb") as file:
        file.seek(offset)
        return file.read(min(size, _HEADER_BYTES))
