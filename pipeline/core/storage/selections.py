"""Say which selections of a data set's images stand behind some rows.

A directory keeps the rows of every command, so a table can pool two samples, or on request two
splits. `<out>/scope/selections.json` records what each selection covered when it was computed.
"""

import json
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, fields, replace
from functools import cached_property
from typing import Any, NamedTuple, Self

import pyarrow as pa
import pyarrow.compute as pc

from ...errors import UsageError
from ..components.options import read_options
from ..system.counts import format_count, join_words
from .directory import RunDir
from .files import Storage
from .outdated import SCOPE_FOLDER
from .provenance import StoredSettings
from .scope import RunView, ScopeEntry, was_joined_last

COVERAGE_FILE = f"{SCOPE_FOLDER}/selections.json"


@dataclass(frozen=True, kw_only=True)
class Selection:
    """The name of a data set, and its settings that choose images. `slice` only divides those."""

    name: str = ""
    split: str | None = None
    keys: str | None = None
    only_with_boxes: bool = False
    per_class: int | None = None
    limit: int | None = None
    seed: int | None = None

    @classmethod
    def read(cls, dataset: Mapping[str, Any]) -> Self:
        """Take the selection from the settings of a data set. Only a sample has a seed."""
        selection = read_options(cls, dataset)
        return selection if selection.is_sample else replace(selection, seed=None)

    @property
    def is_sample(self) -> bool:
        """Whether the number of images is limited."""
        return self.limit is not None or self.per_class is not None

    def format_settings(self) -> str:
        """Return the settings as a command takes them, or "" if all images are chosen."""
        values = ((field.name, getattr(self, field.name)) for field in fields(self)[1:])
        chosen = (f"dataset.{name}={x}" for name, x in values if x is not None and x is not False)
        in_order = ["dataset.seed=null"] if self.is_sample and self.seed is None else []
        return ", ".join([*chosen, *in_order])

    def describe(self) -> str:
        """Name the images in words, as in "the first 8 images of the split val"."""
        sizes = [format_count(self.limit, "images")] if self.limit is not None else []
        sizes += [f"{format_count(self.per_class, 'images')} per class"] if self.per_class else []
        text = " among the first ".join(sizes) if self.seed is None else " among ".join(sizes)
        if not sizes:
            text = "all images"
        elif self.seed is None:
            text = f"the first {text}"
        else:
            text = f"a random sample (seed {self.seed}) of {text}"
        text += " with boxes" * self.only_with_boxes
        text += f" of the split {self.split}" if self.split else ""
        return text + (f" in the list {self.keys}" if self.keys else "")

    def is_skewed(self, coverage: Coverage) -> bool:
        """Check whether `limit` has taken the first images, and has missed classes in that way."""
        is_cut = self.seed is None and self.limit is not None and self.limit == coverage.n_images
        return is_cut and coverage.lacks_classes

    def includes(self, other: Selection) -> bool:
        """Check whether the settings alone show that all images of `other` are chosen too."""
        if not self.is_sample:
            own_splits, other_splits = (set(str(x.split).split("+")) for x in (self, other))
            has_split = self.split is None or other_splits <= own_splits
            has_filters = has_split and self.keys in (None, other.keys)
            has_boxes = other.only_with_boxes or not self.only_with_boxes
            return self.name == other.name and has_filters and has_boxes
        if self.seed is None and other.limit is not None:
            is_longer = self.limit is None or self.limit >= other.limit
            return is_longer and replace(self, limit=other.limit) == other
        return self == other


@dataclass(frozen=True, kw_only=True)
class Coverage:
    """What a selection holds. A count is None if it is too slow to find, or if it does not apply.

    Attributes:
        n_all_classes: The number of classes in the whole data set.
        splits: The splits of the selected images, if there are several and none was chosen.
    """

    n_images: int | None = None
    n_classes: int | None = None
    n_all_classes: int | None = None
    splits: Sequence[str] = ()

    @property
    def lacks_classes(self) -> bool:
        """Whether the images have clearly fewer classes than a random sample of their size."""
        if not (self.n_images and self.n_classes and self.n_all_classes):
            return False
        expected = self.n_all_classes * (1 - (1 - 1 / self.n_all_classes) ** self.n_images)
        return self.n_classes <= 0.85 * expected

    def describe_classes(self) -> str:
        """Return a phrase such as "only 1 of 5 classes", or "" if the classes are unknown."""
        if not self.n_classes:
            return ""
        if self.n_classes > 1 and self.n_classes == self.n_all_classes:
            return f"all {self.n_classes:,} classes"
        if not self.n_all_classes:
            return "only 1 class" if self.n_classes == 1 else f"{self.n_classes:,} classes"
        return (
            "only " * self.lacks_classes + f"{self.n_classes:,} of {self.n_all_classes:,} classes"
        )


class UsedSelections(NamedTuple):
    """The selections behind some rows.

    Attributes:
        coverages: What each selection covers. None of them is known to include another.
        slices: The values of `dataset.slice`, unless some command took its selection whole.
        has_earlier_images: Whether earlier commands have chosen other images by the same settings,
            because the data set or the list of keys has changed since.
        is_one_command: Whether the last command has requested them all, as a sweep does.
    """

    coverages: Mapping[Selection, Coverage]
    slices: Sequence[str] = ()
    has_earlier_images: bool = False
    is_one_command: bool = False

    def describe(self) -> str:
        """Say how the images were chosen, as in "the first 8 images, covering 3 of 5 classes"."""
        phrases = []
        for selection, coverage in self.coverages.items():
            classes = coverage.describe_classes()
            split = coverage.splits[0] if len(coverage.splits) == 1 else ""
            details = [classes and f"covering {classes}", split and f"all in the split {split}"]
            phrases.append(", ".join(filter(None, [selection.describe(), *details])))
        if self.slices:
            phrases.append(
                f"of these, the slice{'s' * (len(self.slices) > 1)} {join_words(self.slices)}"
            )
        return "; ".join(phrases)

    def list_caveats(self, *, is_one_split: bool = False) -> list[str]:
        """Say if the images pool selections or splits, or lack classes, and how to choose others.

        Each phrase can follow "The images are".
        """
        caveats = self.describe_pooling()
        for selection, coverage in () if caveats else self.coverages.items():
            if len(coverage.splits) > 1 and not is_one_split:
                splits = join_words(coverage.splits)
                caveats.append(f"pooled from the splits {splits}; dataset.split chooses one")
            if selection.is_skewed(coverage):
                caveats.append(f"the first in the data set, covering {coverage.describe_classes()}")
        return caveats

    def describe_pooling(self) -> list[str]:
        """Return a caveat for each data set whose images come from several selections."""
        advice = "rows=last keeps those of the last command"
        if self.has_earlier_images:
            return [f"pooled with those that an earlier command has selected; {advice}"]
        phrases: dict[str, list[str]] = {}
        for selection in self.coverages:
            phrases.setdefault(selection.name, []).append(selection.describe())
        advice = "an out= for each separates them" if self.is_one_command else advice
        return [
            f"pooled from {len(own)} selections: {'; '.join(own)}; {advice}"
            for own in phrases.values()
            if len(own) > 1
        ]


def format_caveats(caveats: Iterable[str]) -> list[str]:
    """Return each distinct caveat as a sentence."""
    return [f"The images are {caveat}." for caveat in dict.fromkeys(caveats)]


def describe_pooled_selections(run: RunDir) -> list[str]:
    """Return a sentence for each data set whose visible rows come from several selections."""
    used = SelectionHistory(run).find_selections(run.index_stored_settings())
    return format_caveats(used.describe_pooling())


def check_one_split(run: RunView) -> None:
    """Raise a `UsageError` if the current rows would pool splits in one mean."""
    if splits := list_pooled_splits(run):
        choose = "Join each split into an out= of its own"
        if not was_joined_last(run):
            choose = "Set rows=last for the rows of the last command"
        raise UsageError(
            f"out={run.out}: The rows are from the splits {join_words(splits)}, which one mean "
            f"would pool. {choose}, or set rows=all to pool them."
        )


def list_pooled_splits(run: RunView) -> list[str]:
    """Return the splits of a result that separate commands have computed on several splits.

    There are none if the user has chosen the rows, as with `rows=all`.
    """
    if run.is_restricted or run.outdated is None:
        return []
    history = SelectionHistory(run)
    for fingerprint in history.list_results_on_several_splits():
        used = history.find_selections([fingerprint])
        splits = {selection.split or "all" for selection in used.coverages}
        if len(splits) > 1 and not used.is_one_command:
            return sorted(splits)
    return []


def load_coverages(directory: Storage) -> dict[Selection, Coverage]:
    """Read what the selections of a directory cover. Earlier releases have not recorded it."""
    pairs = directory.read_optional_json(COVERAGE_FILE, list)
    return {Selection.read(chosen): Coverage(**covered) for chosen, covered in pairs}


def record_coverages(directory: Storage, coverages: Mapping[Selection, Coverage]) -> None:
    """Add to the record of a directory. The caller must hold its lock."""
    merged = {**load_coverages(directory), **coverages}
    content = json.dumps([[asdict(x), asdict(y)] for x, y in merged.items()]).encode()
    directory.write_with_retries(directory.path(COVERAGE_FILE), content)


class SelectionHistory:
    """The selections of all commands whose rows a view of a run directory shows."""

    def __init__(self, run: RunDir):
        self._coverages = load_coverages(run)
        self._entries = run.scope.entries if isinstance(run, RunView) else ()
        if self._entries and was_joined_last(run):  # Its one selection stands for all its sources.
            self._entries = ()
        self._is_restricted = isinstance(run, RunView) and run.is_restricted
        self._run = run

    @cached_property
    def _stored(self) -> list[StoredSettings]:
        """The metadata of the files, each with the data set of the command that has written it."""
        by_part = self._run.map_part_paths(self._run.read_part_settings)
        return list({id(stored): stored for own in by_part for stored in own}.values())

    def list_results_on_several_splits(self) -> list[str]:
        """Return the fingerprints that commands with different splits have computed."""
        splits: dict[str, set[str | None]] = {}
        for stored in (*self._stored, *(entry.settings for entry in self._entries)):
            for fingerprint in stored.fingerprints.values():
                splits.setdefault(fingerprint, set()).add(stored.dataset.get("split"))
        return [fingerprint for fingerprint, own in splits.items() if len(own) > 1]

    def find_selections(
        self,
        fingerprints: Collection[str],
        list_images: Callable[[], Iterable[tuple[str, ...]]] | None = None,
    ) -> UsedSelections:
        """Return the selections behind the rows of some fingerprints.

        `list_images` returns the data set, the shard and the key of each image of those rows.
        Without it, they are read from the files.
        """
        wanted = set(fingerprints)
        entries = [x for x in self._entries if wanted & {*x.settings.fingerprints.values()}]
        requested = [entry.settings.dataset for entry in entries]
        if entries and self._is_restricted:
            return self._combine(requested)._replace(is_one_command=True)
        stored = [
            x.dataset for x in self._stored if x.dataset and wanted & {*x.fingerprints.values()}
        ]
        used = self._combine([*stored, *requested])
        may_change = any(selection.is_sample or selection.keys for selection in used.coverages)
        if not entries or not (may_change or len(used.coverages) > 1):
            return used
        last = self._combine(requested)
        images = list_images() if list_images else self._read_images(wanted)
        if _request_all_images(entries, images):
            return last._replace(is_one_command=True)
        return used._replace(has_earlier_images=last == used and not last.slices)

    def _read_images(self, fingerprints: Collection[str]) -> Iterable[tuple[str, ...]]:
        rows = self._run.read(["dataset", "shard", "key", "fingerprint"])
        rows = rows.filter(pc.is_in(rows["fingerprint"], pa.array(fingerprints, pa.string())))
        images = rows.group_by(["dataset", "shard", "key"]).aggregate([])
        return zip(*(column.to_pylist() for column in images.columns), strict=True)

    def _combine(self, datasets: Sequence[Mapping[str, Any]]) -> UsedSelections:
        slices: dict[Selection, set[str]] = {}
        for dataset in datasets:
            slices.setdefault(Selection.read(dataset), set()).add(dataset.get("slice") or "")
        whole = [selection for selection, own in slices.items() if "" in own]
        kept = [x for x in slices if not any(y != x and y.includes(x) for y in whole)]
        kept.sort(key=Selection.describe)
        return UsedSelections(
            {selection: self._coverages.get(selection, Coverage()) for selection in kept},
            sorted({part for x in kept if x not in whole for part in slices[x]}),
        )


def _request_all_images(entries: Sequence[ScopeEntry], images: Iterable[tuple[str, ...]]) -> bool:
    """Check whether some runs have requested each of the images."""
    requested = {
        (shard, key)
        for keys_by_shard in {id(x.keys_by_shard): x.keys_by_shard for x in entries}.values()
        for shard, keys in keys_by_shard.items()
        for key in keys.to_pylist()
    }
    return all((shard, key) in requested for _, shard, key in images)
