"""Samples of a data set, located and read, and the extensions that mean an image."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from pipeline.components import build_from_settings

if TYPE_CHECKING:
    from pipeline.data.shards import Shards


class StorageUnavailableError(OSError):
    """A sample's bytes cannot be had now: the storage fails, which says nothing of the sample."""


@dataclass(frozen=True, kw_only=True)
class SampleRef:
    """One sample of one shard, located but not read: `members` says where each of them lies, by
    extension: (offset, size) in the tar, or another `pipeline.data.members.MemberLocation`."""

    shard: str
    url: str
    key: str
    members: dict[str, Any] = field(default_factory=dict)
    error: str | None = None


@dataclass(frozen=True, kw_only=True)
class Sample:
    """Encoded bytes of one image and its class index (None where the sample has no label).

    `alike`: further classes of that name, such as ImageNet's two cranes.
    `content`: 16 hex digits that change with the bytes of the image, the label or `members`, other
    members that were asked for, by extension; empty for samples that come from no shard. `exif`:
    whether the image is turned upright, as its EXIF tag says: None, with what was made for the
    stored pixels (boxes, label maps); True, which is made for the upright ones; or False.
    `window`: level and width of the numbers that go from black to white, None for all of them.
    """

    shard: str
    key: str
    encoded: bytes
    label: int | None
    content: str = ""
    members: Mapping[str, bytes] = field(default_factory=dict)
    exif: bool | None = False
    window: Sequence[float] | None = None
    same_name_labels: tuple[int, ...] = ()

    def resolve_label(self, prediction: int) -> int | None:
        """The class; of several of one name the one that is predicted, which is right as well."""
        return prediction if prediction in self.same_name_labels else self.label


def build_dataset(settings: Mapping[str, Any]) -> "Shards":
    """The data set alone, without a model."""
    return build_from_settings(settings, "dataset")


def get_dataset_fingerprint_settings(node: Mapping[str, Any]) -> dict[str, Any]:
    """What of a data set's settings addresses depend on. Images that are upright as they are stored
    give the same rows whether others are turned (null) or not; `content` tells of each."""
    found = {"name": node.get("name"), "label": node.get("label"), "exif": bool(node.get("exif"))}
    return found | {name: node[name] for name in ("image", "window") if node.get(name)}


EXTENSIONS_BY_FORMAT = {
    "JPEG": ("jpg", "jpeg", "jpe", "jfif"),
    "MPO": ("mpo",),
    "HEIF": ("heic", "heif", "hif"),
    "WEBP": ("webp",),
    "AVIF": ("avif",),
    "JPEG2000": ("jp2", "j2k", "j2c", "jpc", "jpf", "jpx"),
    "PNG": ("png", "apng"),
    "TIFF": ("tif", "tiff"),
    "BMP": ("bmp",),
    "DIB": ("dib",),
    "PPM": ("ppm", "pgm", "pbm", "pnm", "pfm"),
    "GIF": ("gif",),
    "NPY": ("npy",),
}
"""Pillow's names of formats of pixels, none that runs a program, and the extensions of their files;
and NumPy's arrays, which it does not read.

Cameras' formats come first: of several images of one key, the first of them is the photograph,
another is a mask or a map of it. Arrays come last: beside a photograph they are no image.
"""
IMAGE_EXTENSIONS = tuple(
    extension for known in EXTENSIONS_BY_FORMAT.values() for extension in known
)
"""Of images, in lower case, no dot."""
JUNK_NAMES = frozenset(
    "thumbs.db,desktop.ini,__macosx,$recycle.bin,system volume information,lost+found,@eadir,"
    "#recycle,#snapshot,@recycle,@recently-snapshot".split(",")
)
"""Files and folders that systems and disks on a network leave beside images, in lower case; others
begin with a dot."""


def is_junk(name: str) -> bool:
    """Whether a file or folder is hidden, or left by a system, by the last part of its path."""
    return name.startswith(".") or name.lower() in JUNK_NAMES
