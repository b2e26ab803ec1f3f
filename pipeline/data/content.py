"""Compose and compare the column `content`, which records the inputs of a row.

The text starts with `Sample.content`, the hash of the image and its label. A row that depends on
further inputs has an entry `<name>=<hash>` for each, as in `3f2a9c0d11e7b645 json=7c01aa9e`.
"""

import hashlib
from collections.abc import Collection, Mapping
from dataclasses import replace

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


def add_inputs(sample: Sample, inputs: Mapping[str, bytes]) -> Sample:
    """Record further inputs in the content of a sample.

    An input that is a member of the sample is named by its extension.
    """
    entries = [f"{name}={hash_input(value)}" for name, value in inputs.items()]
    return replace(sample, content=" ".join([sample.content, *entries]))


def hash_input(value: bytes) -> str:
    """Return the hash under which `content` records an input."""
    return hashlib.blake2b(value, digest_size=4).hexdigest()


def split_content(content: str | None) -> dict[str, str]:
    """Parse the column `content` into the hash of each recorded input, by its name."""
    entries = (entry.rpartition("=") for entry in (content or "").split())
    return {name: value for name, _, value in entries}


def keep_own_heatmaps(content: str, own_names: Collection[str]) -> str:
    """Remove all stored heatmaps from a value of `content`, except those with these names."""
    return _remove_inputs(content, [HEATMAP_INPUT_PREFIX], except_names=own_names)


def keep_data_inputs(content: str) -> str:
    """Remove the inputs that belong to a model: its class names and its stored heatmaps."""
    return _remove_inputs(content, [HEATMAP_INPUT_PREFIX, *CLASS_NAME_INPUTS])


def list_heatmap_hashes(content: str | None) -> list[str]:
    """Return the hashes of the files of the stored heatmaps that a value of `content` records."""
    return [
        value.partition(".")[0]
        for name, value in split_content(content).items()
        if _get_input_kind(name) == HEATMAP_INPUT_PREFIX
    ]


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
        if names is None or _get_input_kind(name) in names
    )


def _remove_inputs(content: str, kinds: Collection[str], except_names: Collection[str] = ()) -> str:
    named = ((entry.partition("=")[0], entry) for entry in content.split(" "))
    return " ".join(
        entry for name, entry in named if name in except_names or _get_input_kind(name) not in kinds
    )


def _get_input_kind(name: str) -> str:
    return HEATMAP_INPUT_PREFIX if name.startswith(HEATMAP_INPUT_PREFIX) else name
