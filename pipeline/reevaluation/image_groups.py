"""Find the copies, the subjects and the error slices among a baseline's images.

Each check stores them in `<out>/groups/<weights>.json`. A promoted checkpoint thus inherits the
error slices of its baseline, including the groups on which it no longer fails.
"""

import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from functools import partial

import pyarrow as pa

from ..analysis.duplicates import find_copies, make_thumbnail, read_grey_picture
from ..analysis.report.image_reader import RunImageReader
from ..analysis.statistics.units import ImageName, Units, list_image_names
from ..core.components import compute_fingerprint
from ..core.storage import Storage
from .predictions import Predictions

GROUPS_DIRECTORY = "groups"
Images = Sequence[Sequence[str]]
"""The shard and the key of each image."""


@dataclass
class ImageGroups:
    """The groups among a baseline's images. The field names are the keys of the stored file.

    Attributes:
        duplicates: The groups of near-duplicates, or None if they have not been sought.
        failure_groups: The description and the images of each error slice, by its ID.
        subjects: The images of each subject, or None if they have not been read.
        threshold: The decision threshold of these weights, if they were given one.
        unfit_images: The images that the audit has ruled out, such as training or leaked images.
        problems: The titles of the problems that the audit of these weights has found.
    """

    duplicates: Sequence[Images] | None = None
    failure_groups: dict[str, tuple[str, Images]] = field(default_factory=dict)
    subjects: Sequence[Images] | None = None
    threshold: float | None = None
    unfit_images: Images = ()
    problems: Sequence[str] = ()

    @property
    def units(self) -> Units:
        """The units that the copies and the subjects form."""
        return Units(self.duplicates or (), self.subjects or ())


def read_inherited_groups(out: str, weights: str) -> ImageGroups:
    """Read what a check has stored for a checkpoint. The result is empty if there is nothing."""
    return ImageGroups(
        **Storage(out).read_optional_json(f"{GROUPS_DIRECTORY}/{weights}.json", dict)
    )


def save_image_groups(groups: ImageGroups, out: str, weights: str, threshold: float | None) -> None:
    """Hand the groups on to a checkpoint with its own threshold."""
    groups = replace(groups, threshold=threshold, problems=())
    run = Storage(out)
    run.write(run.path(GROUPS_DIRECTORY, f"{weights}.json"), json.dumps(asdict(groups)).encode())


def find_duplicates(
    out: Storage, predictions: Predictions, reader: RunImageReader
) -> Sequence[Images]:
    """Group the near-duplicates among the labelled images. The result is cached in `out`."""
    rows = predictions.rows.filter(predictions.rows["label"].is_valid())
    columns = (rows[name].to_pylist() for name in ("shard", "key", "content"))
    contents = {(shard, key): content for shard, key, content in zip(*columns, strict=True)}
    path = f"{GROUPS_DIRECTORY}/copies-{compute_fingerprint(sorted(contents.items()))}.json"
    if cached := out.read_optional_json(path, dict):
        return cached["groups"]
    thumbnails: dict[ImageName, bytes] = {}
    for image in sorted(contents):
        with suppress(ValueError):  # An unreadable image is reported as not compared.
            reader.read(*image)
            thumbnails[image] = make_thumbnail(reader.view.pixels_HWC)
    labels = dict(zip(list_image_names(rows), rows["label"].to_pylist(), strict=True))
    described = [
        {"shard": shard, "key": key, "label": labels[shard, key], "thumbnail": thumbnail}
        for (shard, key), thumbnail in thumbnails.items()
    ]
    read = partial(read_grey_picture, reader)
    groups = find_copies(pa.Table.from_pylist(described), read) if described else []
    if len(described) == len(contents):
        out.write(out.path(path), json.dumps({"groups": groups}).encode())
    return groups
