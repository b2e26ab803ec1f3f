"""Write tars and encoded images for tests."""

import io
import tarfile
from pathlib import Path

from PIL import Image


def write_tar(path: Path, members: dict[str, bytes]) -> Path:
    """Write a tar with the given content for each member name, and return its path."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with tarfile.open(path, "w") as tar:
        for name, content in members.items():
            info = tarfile.TarInfo(name)
            info.size = len(content)
            tar.addfile(info, io.BytesIO(content))
    return path


def encode(image: Image.Image, format: str = "JPEG", **options) -> bytes:
    """Encode an image in memory. `options` are passed to Pillow's `save`."""
    buffer = io.BytesIO()
    image.save(buffer, format, **options)
    return buffer.getvalue()
