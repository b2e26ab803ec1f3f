"""Write the training images of a repair as a WebDataset."""

import io
import json
from collections.abc import Iterator
from itertools import batched
from typing import Any

import pyarrow as pa
import webdataset

from ...core.storage import Storage
from .features import list_image_names

IMAGES_PER_SHARD = 500


def export_training_images(rows: pa.Table, directory: Storage) -> tuple[list[str], int]:
    """Write tars whose samples have the members `png`, `cls` and `json`.

    Returns:
        The location of each tar, and the number of images in all of them.
    """
    shards: list[str] = []
    n_images = 0
    for portion in batched(_iter_samples(rows), IMAGES_PER_SHARD, strict=False):
        buffer = io.BytesIO()
        with webdataset.TarWriter(buffer, mtime=0) as tar:  # type: ignore[attr-defined]
            for index, sample in enumerate(portion, start=n_images):
                tar.write({"__key__": f"{index:07}", **sample})
        name = f"counter-examples-{len(shards):06}.tar"
        directory.write(directory.path(name), buffer.getvalue())
        shards.append(directory.location(name))
        n_images += len(portion)
    return shards, n_images


def _iter_samples(rows: pa.Table) -> Iterator[dict[str, Any]]:
    """Yield the members of each training image, in the order of the original images."""
    names = list_image_names(rows)
    for index in sorted(range(len(names)), key=names.__getitem__):
        shard, key = names[index]
        for image in rows["training_images"][index].as_py():
            origin = {name: image[name] for name in ("finding", "edit")} | {
                "shard": shard,
                "key": key,
            }
            yield {
                "png": image["png"],
                "cls": str(image["label"]).encode(),
                "json": json.dumps(origin).encode(),
            }
