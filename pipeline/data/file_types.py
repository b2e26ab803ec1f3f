"""Decide, mostly from its name, whether a file is an image, clutter, or the output of a program."""

import os
import re
from collections.abc import Collection

JPEG_SIGNATURE = b"\xff\xd8"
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
    "DICOM": ("dcm", "dicom", "ima"),
    "NPY": ("npy",),
}
"""The file extensions of each supported format, by Pillow's name for the format.

Formats for which Pillow would start an external program are deliberately absent. Pillow reads
neither DICOM nor NPY, which is NumPy's array format.

The order decides which member is the image if a sample has several. Camera formats come first,
because a PNG beside a JPEG is usually a mask or a label map. Arrays come last, because an array
beside an ordinary image is not the image.
"""
IMAGE_EXTENSIONS = tuple(
    extension for extensions in EXTENSIONS_BY_FORMAT.values() for extension in extensions
)
"""All image extensions in order of preference, in lower case and without the dot."""
IMAGE_SUFFIXES = tuple(f".{extension}" for extension in IMAGE_EXTENSIONS)
VOLUME_SUFFIXES = (".nii", ".nii.gz", ".nrrd", ".mha", ".mhd")
DICOM_PREFIX_BYTES = 132
_DICOM_START = re.compile(
    rb".{128}DICM|[\x02\x08]\0[\0-\x20]\0([A-Z]{2}|.\0\0\0)|\0\x08\0.[A-Z]{2}", re.DOTALL
)
"""Matches the preamble, or the first element of an old file that has no preamble."""
JUNK_NAMES = frozenset(
    {
        "thumbs.db",
        "desktop.ini",
        "__macosx",
        "$recycle.bin",
        "system volume information",
        "lost+found",
        "@eadir",
        "#recycle",
        "#snapshot",
        "@recycle",
        "@recently-snapshot",
    }
)
"""The lower-case names of files and directories that operating systems and network drives leave
beside images. Other such names start with a dot."""
ANNOTATION_SUFFIXES = (
    *(".csv", ".tsv", ".json", ".jsonl", ".xml", ".yaml", ".yml"),
    *(".txt", ".names", ".labels"),
)
"""The suffixes of the text files that may hold labels, boxes or class names."""
TABLE_SUFFIXES = (".parquet", ".arrow")
CHECKPOINT_TAR_SUFFIXES = (".pth.tar", ".pt.tar", ".ckpt.tar")
"""The suffixes of PyTorch checkpoints that look like tars but hold no images."""
_TOOL_DIRECTORIES = frozenset(
    {"wandb", "mlruns", "lightning_logs", "__pycache__", "node_modules", "site-packages"}
)
RUN_MARKERS = (
    ("config.yaml", "command.txt"),
    ("config.yaml", "results", "shards.json"),
    ("results", "staging", "lock"),
    ("summary.parquet", "report"),
)
"""A directory that contains all names of one of these groups was written by a command."""
_RUN_SUBDIRECTORIES = frozenset(
    {"results", "staging", "lock", "report", "maps", "figures", "shown", "evidence", "tensorboard"}
)
ROBOFLOW_LIST_NAME = "_classes.csv"
METADATA_FILE_NAMES = (
    "metadata.csv",
    "metadata.jsonl",
    "metadata.parquet",
    "images.csv",
    ROBOFLOW_LIST_NAME,
)
"""The names that `datasets`, `pixel-quorum pack` and Roboflow use for a list beside images."""


def is_dicom(encoded: bytes) -> bool:
    """Check whether the content of a file starts like DICOM."""
    return _DICOM_START.match(encoded) is not None


def is_bare_dicom_file(path: str | os.PathLike[str]) -> bool:
    """Check whether a local file is DICOM without a suffix, such as `IM0001` or `1.2.840.17`."""
    stem, suffix = os.path.splitext(os.path.basename(path))
    if (suffix and not suffix[1:].isdecimal()) or stem == "DICOMDIR" or not os.path.isfile(path):
        return False
    try:
        with open(path, "rb") as file:
            return is_dicom(file.read(DICOM_PREFIX_BYTES))
    except OSError:
        return False


def is_junk(name: str) -> bool:
    """Check whether a file or directory is hidden or was left by an operating system."""
    return name.startswith(".") or name.lower() in JUNK_NAMES


def is_run_directory(names: Collection[str]) -> bool:
    """Check whether a directory holds the results of one of our commands."""
    return any(all(name in names for name in markers) for markers in RUN_MARKERS)


def explain_skipped_directory(name: str, contents: Collection[str], *, is_in_run: bool) -> str:
    """Return why a subdirectory of a dataset is skipped, or an empty string if it is read.

    `is_in_run` means that its parent is both the dataset's root and a run directory.
    """
    if name.startswith("."):
        return "a hidden folder"
    if is_run_directory(contents) or (is_in_run and name in _RUN_SUBDIRECTORIES):
        return "the results of a run"
    return "the files of another program" if name in _TOOL_DIRECTORIES else ""


def is_image_table_name(path: str) -> bool:
    """Check whether a name is that of a table, and not of a hidden, metadata or cache file."""
    name = path.rpartition("/")[2]
    is_auxiliary = name in METADATA_FILE_NAMES or name.startswith(("cache-", "."))
    return name.endswith(TABLE_SUFFIXES) and not is_auxiliary
