"""Which samples of a data set are used: listed ones, so many of each class, so many in all, one
part of n. Functions take shards with the places (int64, ascending) of their samples, and give such.
"""

import random
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import PurePosixPath

import numpy as np

from pipeline.data import IMAGE_EXTENSIONS
from pipeline.data.labels import compose_accents, strip_quotes
from pipeline.data.packers import derive_key
from pipeline.data.tar_index import ShardIndex
from pipeline.errors import UsageError

ShardSelection = tuple[ShardIndex, np.ndarray]
LabelReader = Callable[[ShardIndex, np.ndarray], np.ndarray]
"""Class indices of the samples at some places of a shard, -1 where there is none."""


def select_per_class(
    found: Iterable[ShardSelection], count: int, labels: LabelReader, seed: int | None
) -> Iterator[ShardSelection]:
    """So many of each class, the first or, with `seed`, any; samples without a label are left."""
    taken: Counter[int] = Counter()

    def wanted(label: int) -> bool:
        taken[label] += 1
        return label >= 0 and taken[label] <= count

    if seed is None:
        for index, places in found:
            held = [wanted(label) for label in labels(index, places).tolist()]
            yield index, places[np.array(held, dtype=bool)]
        return
    every = list(found)
    told = [labels(index, places) for index, places in every]
    label_n = np.concatenate([np.empty(0, np.int64), *told])
    held_n = np.zeros(len(label_n), dtype=bool)
    for sample in np.random.default_rng(seed).permutation(len(label_n)):
        held_n[sample] = wanted(int(label_n[sample]))
    yield from _split(every, held_n)


def select_random(
    found: Iterable[ShardSelection], count: int, seed: int
) -> Iterator[ShardSelection]:
    """So many, any."""
    every = list(found)
    total = sum(len(places) for _, places in every)
    held_n = np.zeros(total, dtype=bool)
    held_n[random.Random(seed).sample(range(total), min(count, total))] = True
    yield from _split(every, held_n)


def select_first(found: Iterable[ShardSelection], count: int) -> Iterator[ShardSelection]:
    """So many, the first; what follows is not looked at."""
    left = count
    for index, places in found:
        yield index, places[:left]
        left -= len(places)
        if left <= 0:
            return


def select_slice(found: Iterable[ShardSelection], part: int, of: int) -> Iterator[ShardSelection]:
    """Every `of`-th sample from the one numbered `part`: parts differ by one sample at the most."""
    before = 0
    for index, places in found:
        yield index, places[(part - before) % of :: of]
        before += len(places)


def parse_slice(text: str) -> tuple[int, int]:
    """`i/n` as (i, n), i from 0 to n - 1. Raises UsageError."""
    said = re.fullmatch(r"([0-9]{1,9})/([0-9]{1,9})", text)
    if not said or int(said[1]) >= int(said[2]):
        raise UsageError(f"dataset.slice={text}: give i/n, one of n parts, i from 0 to n - 1")
    return int(said[1]), int(said[2])


def _split(every: list[ShardSelection], held_n: np.ndarray) -> Iterator[ShardSelection]:
    begin = 0
    for index, places in every:
        yield index, places[held_n[begin : begin + len(places)]]
        begin += len(places)


_AROUND = " \t,;|"
_BETWEEN = re.compile(r"[ \t,;|]")
_TAR = re.compile(r"(\S.*?\.tar\"?)[ \t,;|]+(\S.*)")
_LABELLED = re.compile(r"(.*[^\s,;|])[\s,;|]+\"?-?[0-9]+(?:[.,]0)?\"?")


def format_key_list(places: Iterable[tuple[str, str]]) -> str:
    """The text of a list, of samples by shard and key."""
    return "".join(f"{shard} {key}\n" for shard, key in places)


class KeyList:
    """The samples that the text of a list names, of a data set's `shards`, by their names.

    A line is `<shard> <key>`, as jobs.select writes it, or a path with or without a label behind
    it, as papers publish them (`001.Black_footed_Albatross/x.jpg 0`); of a path counts what a key
    holds too. For the blank there may be the comma, semicolon or tab of a spreadsheet, and quotes
    around fields.

    Raises UsageError for a path that two samples of the data set fit.
    """

    def __init__(self, text: str, shards: Sequence[str], source: str):
        self.source = source
        self._keys: dict[str, dict[str, str]] = {}  # of a shard, what each may mean -> the key
        self._left: dict[str, set[str]] = {}  # of a shard, keys that are not found yet
        self._paths: dict[str, list[tuple[str, str]]] = {}  # by their last part; and what to call
        self._met: dict[str, str] = {}
        known = set(shards)
        for line in text.split("\n"):
            line = compose_accents(strip_quotes(line.strip(_AROUND)))
            if not line:
                continue
            shard, key = _placed(line, known)
            if shard:
                called = strip_quotes(key)
                self._left.setdefault(shard, set()).add(called)
                self._keys.setdefault(shard, {}).update(dict.fromkeys((called, key), called))
                continue
            first, *others = _paths(line)
            for path in (first, *others):
                self._paths.setdefault(path.rpartition("/")[2], []).append((path, first))

    def may_include_shard(self, shard: str) -> bool:
        """Whether samples of a shard may be listed."""
        return bool(self._paths) or shard in self._keys

    def find_positions(self, index: ShardIndex) -> np.ndarray:
        """Places of a shard's samples that are listed, int64, ascending."""
        keys, left = self._keys.get(index.shard, {}), self._left.get(index.shard, set())
        held = []
        for place, key in enumerate(index.keys.to_pylist()):
            said = compose_accents(key)
            listed = keys.get(said.strip(_AROUND))
            if listed is not None:
                left.discard(listed)
            if listed is not None or self._fits(index.shard, said):
                held.append(place)
        return np.array(held, dtype=np.int64)

    def iter_unmatched(self) -> Iterator[str]:
        """Paths and keys that fitted no sample so far."""
        for of_name in self._paths.values():
            yield from (path for path, called in of_name if path == called not in self._met)
        for shard, left in self._left.items():
            yield from (f"{shard} {key}" for key in sorted(left))

    def _fits(self, shard: str, key: str) -> bool:
        fitting = False
        for path, called in self._paths.get(key.rpartition("/")[2], ()):
            if key == path or key.endswith(f"/{path}") or path.endswith(f"/{key}"):
                here = f"{shard} {key}"
                if self._met.setdefault(called, here) != here:
                    raise UsageError(
                        f"dataset.keys={self.source}: {called} is {self._met[called]} and {here}; "
                        "write '<shard> <key>' instead"
                    )
                fitting = True
        return fitting


def _placed(line: str, shards: set[str]) -> tuple[str, str]:
    """Shard and key of a line, empty where it names no shard. Both may hold blanks."""
    for between in _BETWEEN.finditer(line):
        shard = strip_quotes(line[: between.start()])
        if shard in shards:
            return shard, line[between.end() :].strip(_AROUND)
    elsewhere = _TAR.fullmatch(line)
    return (strip_quotes(elsewhere[1]), elsewhere[2]) if elsewhere else ("", "")


def _paths(line: str) -> list[str]:
    """What a line may mean as keys, the likely one first: no label, no extension."""
    labelled = _LABELLED.fullmatch(line)
    said = [strip_quotes(labelled[1])] if labelled else []
    if not said or not _of_image(said[0]):
        said.append(line)  # a name that ends with a number
    found = [_key(path) for path in said]
    return list(dict.fromkeys([*found, *(_key(path.replace("\\", "/")) for path in said)]))


def _key(path: str) -> str:
    return derive_key(path).removeprefix("/") if _of_image(path) else str(PurePosixPath(path))


def _of_image(path: str) -> bool:
    return PurePosixPath(path).suffix[1:].lower() in IMAGE_EXTENSIONS
