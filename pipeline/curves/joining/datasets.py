"""Find the settings with which `show`, the report and `reevaluate` read all images of a join."""

import json
import logging
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import combinations, product
from typing import Any

from ...core.storage.joined import JoinedDatasets
from ...core.storage.selections import Selection
from ...core.system.counts import format_count
from ...data import build_dataset
from ...data.listings import PATH_SETTINGS, SELECTION_SETTINGS
from ...errors import UsageError
from ...runtime.run.reuse.stamps import STAMPS_FILE
from .directories import Directory
from .index import RowIndex, list_distinct

logger = logging.getLogger(__name__)

Settings = Mapping[str, Any]

NO_SELECTION = dict.fromkeys((*SELECTION_SETTINGS, "split")) | {"only_with_boxes": False}
"""The values with which the settings that choose samples choose all of them."""


def join_datasets(index: RowIndex, plugins: Sequence[str]) -> JoinedDatasets:
    """Give the settings of each data set one location, and a selection that covers all rows."""
    by_name: dict[str, list[Settings]] = defaultdict(list)
    for dataset in keep_distinct(x for own in index.directories for x in _list_datasets(own)):
        by_name[dataset["name"]].append(dataset)
    images: dict[str, set[tuple[str, str]]] = defaultdict(set)
    for ((name, shard, key),) in list_distinct(index.current_N, index.image):
        images[name].add((shard, key))
    pairs = []
    for name, datasets in by_name.items():
        selection = {}
        if len(set(map(Selection.read, datasets))) > 1:
            selection = NO_SELECTION
        elif len({dataset.get("slice") for dataset in datasets}) > 1:
            selection = {"slice": None}
        location = _choose_location(datasets, images[name], plugins)
        for dataset in datasets:
            own_location = {key: value for key, value in location.items() if dataset.get(key)}
            if (joined := _update(dataset, selection | own_location)) != dataset:
                pairs.append([dataset, joined])
    return JoinedDatasets(pairs)


def check_image_names(index: RowIndex) -> None:
    """Refuse images that would count twice in one data set, and warn if they are in two.

    A data set may have duplicates of its own. Directories are therefore compared only if they have
    read different files, and it takes more than half of the images of the smaller one.
    """
    files = {directory: _identify_files(directory) for directory in index.directories}
    first_with_files = {own: directory for directory, own in reversed(files.items())}
    origin = index.directory.map(lambda directory: first_with_files[files[directory]])
    digest = index.content.map(lambda content: content.partition(" ")[0])
    known_N = index.current_N & index.ok_N & ~digest.mark([""])
    names: dict[str, dict[Directory, set[tuple[str, ...]]]] = defaultdict(dict)
    for value, directory, image in list_distinct(known_N, digest, origin, index.image):
        names[value].setdefault(directory, set()).add(image)
    sizes = Counter(directory for own in names.values() for directory in own)
    twins = defaultdict(list)
    for own in names.values():
        for first, second in combinations(own, 2):
            if own[first].isdisjoint(own[second]):
                twins[first, second].append((min(own[first]), min(own[second])))
    for (first, second), pairs in twins.items():
        if files[first] & files[second] or 2 * len(pairs) <= min(sizes[first], sizes[second]):
            continue
        (name, shard, key), (other_name, other_shard, other_key) = pairs[0]
        text = f"join: {first.name} and {second.name} share {format_count(len(pairs), 'images')}"
        if name == other_name:
            raise UsageError(
                f"{text} under different names, such as {key} in {shard} and {other_key} in "
                f"{other_shard}. These would count twice, and could not be paired. Compute both "
                "runs from the same tars or the same folder."
            )
        logger.warning(
            "%s, but call their data sets %s and %s, so their methods are not compared with each "
            "other. To compare them, compute both with the same dataset.name.",
            *(text, name, other_name),
        )


def keep_distinct[Value](values: Iterable[Value]) -> list[Value]:
    """Remove the repetitions among values that JSON can hold."""
    return list({json.dumps(value, sort_keys=True): value for value in values}.values())


def _list_datasets(directory: Directory) -> list[Settings]:
    datasets = (x.dataset for x in (*directory.requested, *directory.stored))
    return [dataset for dataset in datasets if "name" in dataset]


def _identify_files(directory: Directory) -> frozenset[object]:
    """Pair a directory's paths with the stamps of its shards, which may have been packed anew."""
    stamps = directory.run.read_optional_json(STAMPS_FILE, dict).items() or [None]
    return frozenset(product(set(map(_describe_paths, _list_datasets(directory))), stamps))


def _update(dataset: Settings, changes: Mapping[str, Any]) -> dict[str, Any]:
    """Change only those settings that a data set's class has."""
    return {name: changes.get(name, value) for name, value in dataset.items()}


def _choose_location(
    datasets: Sequence[Settings], images: Collection[tuple[str, str]], plugins: Sequence[str]
) -> dict[str, Any]:
    """Return the paths at which this machine has all the images, if the directories differ."""
    with_boxes = [dataset for dataset in datasets if dataset.get("boxes")]
    paths_of_boxes = keep_distinct(dataset["boxes"] for dataset in with_boxes)
    if not images or max(len(set(map(_describe_paths, datasets))), len(paths_of_boxes)) == 1:
        return {}

    def get_location(dataset: Settings) -> dict[str, Any]:
        return {name: dataset[name] for name in (*PATH_SETTINGS, "boxes") if dataset.get(name)}

    useful: list[Settings] = []
    urls: dict[str, str] = {}
    missing = set(images)
    for dataset in keep_distinct(_update(x, NO_SELECTION) for x in (*with_boxes, *datasets)):
        found, own_urls = _list_images(dataset, plugins)
        if found.issuperset(images):
            return get_location(dataset)
        if found & missing:
            useful.append(dataset)
            urls, missing = own_urls | urls, missing - found
    if not missing:
        given = (dataset.get("path") or [] for dataset in useful)
        paths = [path for own in given for path in ([own] if isinstance(own, str) else own)]
        united = _update(useful[0], {"path": keep_distinct(paths), "shards": list(urls.values())})
        if _list_images(united, plugins)[0].issuperset(images):
            return get_location(united)
    logger.warning(
        "join: No location that the directories name has all images of %s. The tables cover them "
        "all, but `show` and a regression check need a run in this directory that finds them.",
        datasets[0]["name"],
    )
    return get_location(useful[0]) if len(useful) == 1 else {}


def _list_images(
    dataset: Settings, plugins: Sequence[str]
) -> tuple[set[tuple[str, str]], dict[str, str]]:
    """Return the shards and keys of a data set and the URL of each shard, if it can be opened."""
    try:
        data = build_dataset({"dataset": dataset, "plugins": plugins})
        images = {(x.shard, key) for x, _ in data.select_samples() for key in x.keys.to_pylist()}
        return images, dict(zip(data.shard_names(), data.urls(), strict=False))
    except UsageError, OSError:
        return set(), {}


def _describe_paths(dataset: Settings) -> str:
    return json.dumps([dataset.get(name) for name in PATH_SETTINGS])
