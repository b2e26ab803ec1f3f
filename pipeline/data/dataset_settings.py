"""Build the dataset from a job's settings, and pick the settings that fingerprints depend on."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from ..core.components import build_from_settings

if TYPE_CHECKING:
    from .shards import Shards


def build_dataset(settings: Mapping[str, Any]) -> Shards:
    """Build only the dataset of a job, without loading a model or reading any file.

    Only the settings `dataset` and `plugins` are read.
    """
    return build_from_settings(settings, "dataset")


def get_dataset_fingerprint_settings(node: Mapping[str, Any]) -> dict[str, Any]:
    """Return the dataset settings that enter the fingerprint of a row.

    `exif=null` and `exif=false` share a fingerprint, because an image that is stored upright gives
    the same row under both. `Sample.content` distinguishes the images that are turned.
    """
    always = {"name": node.get("name"), "label": node.get("label"), "exif": bool(node.get("exif"))}
    optional = {name: node[name] for name in ("image", "window", "box_fit") if node.get(name)}
    if node.get("transparency") == "ignore":
        optional["transparency"] = "ignore"
    return always | optional
