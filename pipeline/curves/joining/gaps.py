"""Find what a join lacks: the rest of an unfinished source, and the slices that no source has."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from functools import cached_property
from itertools import islice
from typing import Any, TypedDict

import numpy as np

from ...core.storage import RunDir, ScopeEntry
from ...core.storage.outdated import SCOPE_FOLDER
from ...data.selection import parse_slice
from ...runtime.run.early_stopping import DECISION_FILE
from ..analysis.subject import join_words
from .datasets import describe_selection
from .directories import Directory
from .index import RowIndex, list_distinct

PREFIX = "The results are incomplete, because"
INTERRUPTED = f"{PREFIX} the last join has not finished. Run it again."
SHIFTED = (
    f"{PREFIX} images were added or removed between the runs of two slices. Repeat their commands, "
    "and join them again."
)
MAX_NAMED = 8
WHOLE = "0/1"


class Request(TypedDict):
    """What one source was to compute, and why it has not finished, if it has not.

    Each of the `slices` is a fingerprint, the selection of its images, and one slice of these.
    """

    slices: list[tuple[str, str, str]]
    problem: str


class Gaps:
    """Compares the current rows with the requests of these sources and of the earlier ones.

    `replaced` holds the fingerprints whose rows the target gives up.

    Attributes:
        requests: The request of each source by its location, which the next join reads again.
        sentences: The fingerprints that each gap affects, by its description. Empty means all.
    """

    def __init__(self, index: RowIndex, replaced: Collection[str]):
        self._index, self._replaced = index, replaced
        self._requested_images: dict[tuple[str, int], np.ndarray] = {}
        target = index.target
        self.requests: dict[str, Request] = {
            location: {**request, "slices": [x for x in request["slices"] if x[0] not in replaced]}
            for location, request in self._read_requests(target).items()
            if location != target.location or not request["problem"]
        }
        # A source itself is more recent than what another join has recorded of it.
        for source in sorted(index.sources, key=lambda source: not source.last_join):
            self.requests |= self._read_requests(source)
        self.sentences: dict[str, list[str]] = {
            f"{PREFIX} {request['problem']}. Let its command finish, and join it again.": []
            for request in self.requests.values()
            if request["problem"]
        }
        self.is_unfinished = bool(self.sentences)
        self.sentences |= self._describe_missing_slices() | self._describe_shifted_slices()

    @property
    def is_target_unfinished(self) -> bool:
        """Whether the target lacks rows of its own last command, which a join ignores."""
        target = self._index.target
        return bool(target.last_join["gaps"] if target.last_join else self._find_problem(target))

    def _read_requests(self, directory: Directory) -> dict[str, Request]:
        if join := directory.last_join:
            is_unfinished = INTERRUPTED in join["gaps"] and directory is not self._index.target
            own = join["requests"].get(directory.location, {"slices": []})
            problem = f"the join into {directory.name} has not finished" * is_unfinished
            return join["requests"] | {directory.location: own | {"problem": problem}}
        slices = _list_slices(directory.requested)
        earlier = directory.fingerprints - {fingerprint for fingerprint, *_ in slices}
        slices += [entry for entry in _list_slices(directory.stored) if entry[0] in earlier]
        return {directory.location: Request(slices=slices, problem=self._find_problem(directory))}

    def _find_problem(self, directory: Directory) -> str:
        name = directory.name
        if directory.holder and directory is not self._index.target:
            return f"{name} is still being computed, or its job was killed ({directory.holder})"
        if not directory.parts:
            return f"{name} has no rows yet"
        if directory.scope is None:  # The first releases had no such folder.
            is_recorded = bool(directory.run.list_names(SCOPE_FOLDER))
            return f"the last command in {name} has not finished" * is_recorded
        n_missing = 0 if _has_stopped_with_verdict(directory) else self._count_missing(directory)
        return f"{name} lacks {n_missing:,} of its rows" * bool(n_missing)

    def _count_missing(self, directory: Directory) -> int:
        """Count the rows that the last command has requested, and that no directory has."""
        types = {value: code for code, value in enumerate(self._index.row_type.values)}
        missing: dict[tuple[str, str], int] = defaultdict(int)
        for entry in directory.entries:
            image_n = self._number_images(entry)
            for method, objective in entry.provenance["wanted"]:
                row_type = entry.provenance["fingerprints"][method], objective
                is_stored_n = self._is_stored[types.get(row_type, -1), image_n]
                missing[row_type] = max(missing[row_type], int((~is_stored_n).sum()))
        return sum(missing.values())

    def _number_images(self, entry: ScopeEntry) -> np.ndarray:
        """Return the code of each requested image, or -1. Most entries share their keys."""
        name = entry.provenance["config"]["dataset"]["name"]
        if (selection := (name, id(entry.keys_by_shard))) not in self._requested_images:
            codes = (
                self._image_codes.get((name, shard, key), -1)
                for shard, keys in entry.keys_by_shard.items()
                for key in keys.to_pylist()
            )
            self._requested_images[selection] = np.fromiter(codes, np.int64)
        return self._requested_images[selection]

    @cached_property
    def _image_codes(self) -> dict[tuple[str, str, str], int]:
        return {image: code for code, image in enumerate(self._index.image.values)}

    @cached_property
    def _is_stored(self) -> np.ndarray:
        """Whether each type of row exists for each image. The index -1 is for unknown values."""
        index = self._index
        is_stored = np.zeros((len(index.row_type.values) + 1, len(index.image.values) + 1), bool)
        stored_N = index.current_N | ~(index.in_target_N | index.outdated_N)
        is_stored[index.row_type.code_N[stored_N], index.image.code_N[stored_N]] = True
        return is_stored

    def _describe_missing_slices(self) -> dict[str, list[str]]:
        index = self._index
        current = {x for (x,) in list_distinct(index.current_N, index.fingerprint)}
        slices: dict[tuple[str, str], set[str]] = defaultdict(set)
        for request in self.requests.values():
            for fingerprint, selection, part in request["slices"]:
                if fingerprint in current:
                    slices[fingerprint, selection].add(part)
        for directory in index.directories:  # A directory may have computed several in turn.
            for fingerprint, selection, part in _list_slices(directory.stored):
                is_kept = directory is not index.target or fingerprint not in self._replaced
                if is_kept and part != WHOLE and (fingerprint, selection) in slices:
                    slices[fingerprint, selection].add(part)
        affected: dict[str, set[str]] = defaultdict(set)
        for (fingerprint, _), parts in slices.items():
            if missing := _list_missing_slices(parts):
                affected[_name_first(missing)].add(fingerprint)
        sentences = {}
        for missing, fingerprints in affected.items():
            methods = _name_first(sorted({index.methods[x] for x in fingerprints}))
            subject = "" if fingerprints == current else f" for some results of {methods}"
            text = f"{PREFIX} no joined directory has dataset.slice={missing}{subject}."
            sentences[text] = sorted(fingerprints)
        return sentences

    def _describe_shifted_slices(self) -> dict[str, list[str]]:
        """Find slices that share images. They have divided different lists, and so miss others."""
        images: dict[tuple[str, str, int], dict[int, np.ndarray]] = defaultdict(dict)
        for source in self._index.sources:
            for entry in source.entries:
                for fingerprint, selection, part in _list_slices([entry.provenance]):
                    number, n_slices = parse_slice(part)
                    images[fingerprint, selection, n_slices][number] = self._number_images(entry)
        affected = set()
        for (fingerprint, *_), by_slice in images.items():
            image_n = np.concatenate(list(by_slice.values()))
            if np.bincount(image_n[image_n >= 0]).max(initial=0) > 1:
                affected.add(fingerprint)
        return {SHIFTED: sorted(affected)} if affected else {}


def lacks_rows(run: RunDir) -> bool:
    """Check whether a directory lacks rows that its last run or join has requested."""
    return Gaps(RowIndex([Directory(run)]), ()).is_target_unfinished


def _has_stopped_with_verdict(directory: Directory) -> bool:
    stops_early = any((x["config"].get("until") or {}).get("method") for x in directory.requested)
    return stops_early and bool(
        directory.run.read_optional_json(DECISION_FILE, dict).get("verdict")
    )


def _list_slices(provenances: Iterable[Mapping[str, Any]]) -> list[tuple[str, str, str]]:
    slices = {
        (fingerprint, describe_selection(dataset), dataset.get("slice") or WHOLE)
        for provenance in provenances
        for dataset in [provenance["config"].get("dataset", {})]
        for fingerprint in provenance["fingerprints"].values()
    }
    return sorted(slices)


def _list_missing_slices(texts: Collection[str]) -> list[str]:
    """Return the first missing slices of the division that lacks fewest. 0/2 holds 0/4 and 2/4."""
    slices = set(map(parse_slice, texts))
    sizes = sorted({n for _, n in slices}, reverse=True)

    def list_missing(n: int) -> list[str]:
        divisors = [size for size in sizes if n % size == 0]
        missing = (f"{i}/{n}" for i in range(n) if slices.isdisjoint((i % x, x) for x in divisors))
        return list(islice(missing, MAX_NAMED + 1))

    return min(map(list_missing, sizes), key=len)


def _name_first(names: list[str]) -> str:
    return join_words(names if len(names) <= MAX_NAMED else [*names[:MAX_NAMED], "others"])
