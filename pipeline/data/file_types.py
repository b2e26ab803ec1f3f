"""Decide from its name whether a file is an image, or clutter left by an operating system."""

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
"""The file extensions of each supported format, by Pillow's name for the format.

Formats for which Pillow would start an external program are deliberately absent. NPY is NumPy's
array format, which Pillow does not read.

The order decides which member is the image if a sample has several. Camera formats come first,
because a PNG beside a JPEG is usually a mask or a label map. Arrays come last, because an array
beside an ordinary image is not the image.
"""
IMAGE_EXTENSIONS = tuple(
    extension for extensions in EXTENSIONS_BY_FORMAT.values() for extension in extensions
)
"""All image extensions in order of preference, in lower case and without the dot."""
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


def is_junk(name: str) -> bool:
    """Check whether a file or directory is hidden or was left by an operating system.

    Args:
        name: The last part of the path.

    Returns:
        True if the name starts with a dot or is one of `JUNK_NAMES`.
    """
    return name.startswith(".") or name.lower() in JUNK_NAMES
