"""Recover the random samples of version 0.6 and earlier, which were drawn by position.

Images are numbered in the order of the data set as it is now.
"""

import random
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

UNKNOWN = -1
ROW_FOLDERS = ("results", "evidence", "masks")
"""The folders in which those versions have stored the rows of a sample."""
FILTER_SETTINGS = ("name", "split", "keys", "only_with_boxes", "seed")
SIZE_SETTINGS = ("limit", "per_class")

Selection = Mapping[str, Any]
"""The `FILTER_SETTINGS` and the `SIZE_SETTINGS` of a data set."""
StoredImages = tuple[Mapping[str, Any], Iterable[tuple[str, str]]]
"""The settings of a data set, with the shard and the key of some of its images."""


class EarlierRequest(NamedTuple):
    """The images that a run directory has of one slice of a sample. The whole sample is `0/1`."""

    selection: Selection
    slice: str
    images: Sequence[Sequence[str]]


class KeptImages(NamedTuple):
    """The images that a sample takes before all others.

    Attributes:
        places: The first images in the order in which slices divide them, with `UNKNOWN` for those
            of slices that were computed elsewhere.
        spare: The images that follow, in no order.
    """

    places: np.ndarray
    spare: np.ndarray


def recover_requests(
    stored_images: Iterable[StoredImages],
    last_scope: Mapping[str, Any],
    read_selection: Callable[[Mapping[str, Any]], Selection],
) -> list[EarlierRequest]:
    """Find the samples of a directory from its Parquet files and the record `scope/last.json`."""

    def identify(dataset: Mapping[str, Any]) -> tuple[tuple, str]:
        return tuple(read_selection(dataset).items()), dataset.get("slice") or "0/1"

    images_by_request: dict[tuple[tuple, str], set[tuple[str, str]]] = {}
    for dataset, images in stored_images:
        images_by_request.setdefault(identify(dataset), set()).update(images)
    # The files of a command lack the images that were reused, and those that it did not reach.
    for dataset, images in _iter_last_requests(last_scope):
        images_by_request[identify(dataset)] = set(images)
    requests = (
        EarlierRequest(dict(selection), part, sorted(images))
        for (selection, part), images in images_by_request.items()
    )
    return [request for request in requests if request.selection["seed"] is not None]


def _iter_last_requests(record: Mapping[str, Any]) -> Iterator[StoredImages]:
    """Yield the settings of each data set in `scope/last.json`, with the requested images."""
    for provenance, _, number in record.get("entries", ()):
        images = [(shard, key) for shard, keys in record["samples"][number].items() for key in keys]
        yield provenance["config"].get("dataset", {}), images


def find_kept_images(
    selection: Selection,
    requests: Sequence[EarlierRequest],
    names: Iterable[tuple[str, str]],
    label_n: np.ndarray,
) -> KeptImages:
    """Say which images a sample needs in order to contain the earlier samples of its kind.

    `names` has the shard and the key of each candidate. Only `per_class` needs their labels.
    """
    number_by_name = {name: number for number, name in enumerate(names if requests else ())}
    samples: dict[tuple[int, ...], dict[str, set[int]]] = {}
    spare: set[int] = set()
    is_repeated = any(request.selection == selection for request in requests)
    for earlier, part, images in requests:
        numbers = {number_by_name.get((shard, key), UNKNOWN) for shard, key in images} - {UNKNOWN}
        if not _is_same_kind(earlier, selection):
            if is_repeated and earlier["name"] == selection["name"]:
                spare |= numbers  # The rows of another seed may have completed this sample.
        elif all((earlier[x] or 0) <= (selection[x] or 0) for x in SIZE_SETTINGS):
            sizes = tuple(earlier[name] or 0 for name in SIZE_SETTINGS)
            samples.setdefault(sizes, {}).setdefault(part, set()).update(numbers)
        else:
            spare |= numbers
    places = np.empty(0, int)
    for (limit, per_class), slices in sorted(samples.items(), reverse=True):
        drawn = _draw_by_position(label_n, limit, per_class, selection["seed"])
        own = drawn if set().union(*slices.values()) <= set(drawn) else _interleave(slices)
        places = np.concatenate([places, own[~np.isin(own, places)]])
    return KeptImages(places, np.array(sorted(spare), int))


def _is_same_kind(first: Selection, second: Selection) -> bool:
    has_same_sizes = all((first[x] is None) == (second[x] is None) for x in SIZE_SETTINGS)
    return has_same_sizes and all(first[name] == second[name] for name in FILTER_SETTINGS)


def _draw_by_position(label_n: np.ndarray, limit: int, per_class: int, seed: int) -> np.ndarray:
    """Repeat the draw, which gives the same images as long as no file was added or removed."""
    drawn = np.arange(len(label_n))
    if per_class:
        n_seen: Counter[int] = Counter()
        is_kept_n = np.zeros(len(label_n), bool)
        for number in np.random.default_rng(seed).permutation(len(label_n)):
            label = int(label_n[number])
            n_seen[label] += 1
            is_kept_n[number] = label >= 0 and n_seen[label] <= per_class
        drawn = drawn[is_kept_n]
    if limit:
        drawn = drawn[sorted(random.Random(seed).sample(range(len(drawn)), min(limit, len(drawn))))]
    return drawn


def _interleave(slices: Mapping[str, set[int]]) -> np.ndarray:
    """Put the images of the largest slices at the places from which those slices took them."""
    parts = {tuple(map(int, text.split("/"))): own for text, own in slices.items()}
    n_parts = min(n for _, n in parts)
    if n_parts == 1:
        return np.array(sorted(set().union(*slices.values())), int)
    places = np.full(n_parts * max(map(len, parts.values())), UNKNOWN)
    for part in range(n_parts):
        own = sorted(parts.get((part, n_parts), ()))
        places[part::n_parts][: len(own)] = own
    return places
