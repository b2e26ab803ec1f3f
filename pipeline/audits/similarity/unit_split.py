"""Split the audited and the training images again, so that no unit is on both sides.

Each unit goes to the side of one of its images, chosen at random. A unit that has not leaked thus
stays where it is, and large units are as likely to be held out as small ones.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import numpy as np
import pyarrow as pa
from scipy.sparse import coo_array
from scipy.sparse.csgraph import connected_components

from ...analysis.statistics.units import ImageName, list_image_names
from ...core.storage import Storage
from ...core.system.credentials import redact_secrets
from ...core.system.csv_text import format_csv
from ...data.members import WholeFile
from ...data.shards import Shards

UNIT_SPLIT_PATH = "split_by_unit.csv"
SPLIT_NAMES = ("test", "train")
LABEL_SEPARATOR = "|"


class Part(NamedTuple):
    """The audited or the training images, with their `labels` and their known subjects."""

    data: Shards
    rows: pa.Table
    subjects: Mapping[ImageName, str]


def save_unit_split(
    run: Storage, audited: Part, training: Part, copies: Sequence[tuple[ImageName, ImageName]]
) -> None:
    """Write the list `UNIT_SPLIT_PATH`. Each of `copies` is an audited and a training image."""
    parts = (audited, training)
    images = [
        (side, name) for side, part in enumerate(parts) for name in list_image_names(part.rows)
    ]
    indices = {image: index for index, image in enumerate(images)}
    links = [(indices[0, own], indices[1, other]) for own, other in copies]
    first_by_subject: dict[str, int] = {}
    for index, (side, name) in enumerate(images):
        if subject := parts[side].subjects.get(name):
            links.append((index, first_by_subject.setdefault(subject, index)))
    graph = coo_array((np.ones(len(links)), np.transpose(links)), shape=(len(images), len(images)))
    _, unit_n = connected_components(graph, directed=False)
    shuffled_n = np.random.default_rng(0).permutation(len(images))
    chosen_u = shuffled_n[np.unique(unit_n[shuffled_n], return_index=True)[1]]

    records = [record for part in parts for record in _describe_images(part)]
    for record, unit in zip(records, unit_n.tolist(), strict=True):
        record |= {"split": SPLIT_NAMES[images[chosen_u[unit]][0]], "identity": f"unit{unit}"}
    location = ["path"] if all(record["path"] for record in records) else ["path", "shard", "key"]
    text = format_csv([*location, "label", "split", "identity"], records)
    run.write(run.path(UNIT_SPLIT_PATH), text.encode())


def _describe_images(part: Part) -> Iterator[dict[str, str]]:
    """Yield the location and the labels of each row. An image inside a shard has no path."""
    paths = {}
    for ref in part.data.index():
        if isinstance(file := next(iter(ref.members.values()), None), WholeFile):
            paths[ref.shard, ref.key] = redact_secrets(file.url.removeprefix("file://"))
    for name, labels in zip(
        list_image_names(part.rows), part.rows["labels"].to_pylist(), strict=True
    ):
        yield {
            "path": paths.get(name, ""),
            "shard": name[0],
            "key": name[1],
            "label": LABEL_SEPARATOR.join(labels),
        }
