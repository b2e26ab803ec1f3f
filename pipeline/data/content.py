"""Compose and compare the column `content`, which records the inputs of a row.

The text starts with `Sample.content`, the hash of the image and its label. A row that depends on
further inputs has an entry `<name>=<hash>` for each, as in `3f2a9c0d11e7b645 json=7c01aa9e`.
"""

import hashlib
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple

from .samples import Sample

IMAGE_INPUT = ""
"""The name under which `split_content` returns the hash of the image and its label."""
PLAYERS_INPUT = ":players"
"""The name of a file outside the dataset from which an image's players are read."""
CLASSES_INPUT = ":classes"
"""The name of the class names by which a metric chooses among a sample's annotations."""
METRIC_BOXES_INPUT = ":boxes"
"""The name of the way in which a metric reads boxes that are more than plain pixels."""
ANSWER_BOXES_INPUT = ":answer"
"""The same for the labelled box that is explained."""
MASKS_INPUT = ":masks"
"""The name of the files outside the dataset that hold the masks of an image's object."""
HEATMAP_INPUT_PREFIX = ":heatmap-"
"""The start of the name of a stored heatmap. Only the rows of its own method record it."""
PARTNERS_INPUT_PREFIX = ":partners-"
"""The start of the name of the three other images of a mosaic."""
DONORS_INPUT_PREFIX = ":donors-"
"""The start of the name of the images from which the masking `donors` has filled."""
DRAW_PREFIXES = (PARTNERS_INPUT_PREFIX, DONORS_INPUT_PREFIX)
ORDER_INPUTS = (IMAGE_INPUT, PLAYERS_INPUT, ANSWER_BOXES_INPUT, HEATMAP_INPUT_PREFIX)
"""The inputs on which an order depends. Others matter to the metric."""
CLASS_NAME_INPUTS = (CLASSES_INPUT, METRIC_BOXES_INPUT, ANSWER_BOXES_INPUT)
"""The inputs whose hash is that of the model's class names."""


class RecordedInput(NamedTuple):
    """One entry of the column, which `str` spells as it is stored.

    Attributes:
        reading: A suffix such as `.2`, if earlier releases have read the same bytes differently.
    """

    name: str
    hash: str
    reading: str = ""

    def __str__(self) -> str:
        return f"{self.name}={self.hash}{self.reading}".removeprefix("=")


def add_inputs(sample: Sample, inputs: Mapping[str, bytes], reading: str = "") -> Sample:
    """Record further inputs in the content of a sample.

    An input that is a member of the sample is named by its extension.
    """
    entries = [RecordedInput(name, hash_input(value), reading) for name, value in inputs.items()]
    return replace(sample, content=" ".join([sample.content, *map(str, entries)]))


def hash_input(value: bytes) -> str:
    """Return the hash under which `content` records an input."""
    return hashlib.blake2b(value, digest_size=4).hexdigest()


def hash_image_file(encoded: bytes) -> str:
    """Return the column `image_hash`, which unlike `content` does not change with a label."""
    return hashlib.sha256(encoded).hexdigest()[:16]


def split_content(content: str | None) -> dict[str, str]:
    """Parse the column `content` into the hash and the reading of each input, by its name."""
    return {name: value + reading for name, value, reading in _parse_content(content)}


def keep_own_heatmaps(content: str, own_names: Collection[str]) -> str:
    """Remove all stored heatmaps from a value of `content`, except those with these names."""
    inputs = _parse_content(content)
    return " ".join(str(x) for x in inputs if x.name in own_names or not _is_heatmap(x.name))


def keep_data_inputs(content: str) -> str:
    """Remove the inputs that belong to a model: its class names and its stored heatmaps."""
    inputs = _parse_content(keep_own_heatmaps(content, ()))
    return " ".join(str(x) for x in inputs if x.name not in CLASS_NAME_INPUTS)


def list_heatmap_hashes(content: str | None) -> list[str]:
    """Return the hashes of the files of the stored heatmaps that a value of `content` records."""
    return list({x.name: x.hash for x in _parse_content(content) if _is_heatmap(x.name)}.values())


def have_different_inputs(
    first: str | None, second: str | None, names: Collection[str] | None = None
) -> bool:
    """Return whether an input that two values of `content` both record has different hashes.

    `names` limits the comparison to these inputs. `HEATMAP_INPUT_PREFIX` means all heatmaps.
    """
    if first == second:
        return False
    first_hashes, second_hashes = split_content(first), split_content(second)
    return any(
        first_hashes[name] != second_hashes[name]
        for name in first_hashes.keys() & second_hashes.keys()
        if names is None or (HEATMAP_INPUT_PREFIX if _is_heatmap(name) else name) in names
    )


def _parse_content(content: str | None) -> Iterator[RecordedInput]:
    for entry in (content or "").split():
        name, _, value = entry.rpartition("=")
        digest, dot, reading = value.partition(".")
        yield RecordedInput(name, digest, dot + reading)


def _is_heatmap(name: str) -> bool:
    return name.startswith(HEATMAP_INPUT_PREFIX)
