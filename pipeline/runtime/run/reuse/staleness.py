"""Compare stored rows with the samples as they are now.

A row is *stale* if its image, its label, its class, or an annotation or another image that it
depends on has changed, and the run would build on it or on its order. Such a row of other settings,
and any row of an image that has left the dataset, is *outdated*. It stays stored, but summaries
leave it out.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from itertools import chain
from types import MappingProxyType
from typing import TYPE_CHECKING, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ....core.components import compute_fingerprint
from ....core.components.options import Settings
from ....core.storage import OutdatedRows, RunDir
from ....core.storage.parts import find_distinct_rows
from ....data import Sample
from ....data.classes.class_matching import remap_sample_label
from ....data.content import (
    ANSWER_BOXES_INPUT,
    CLASSES_INPUT,
    DRAW_PREFIXES,
    HEATMAP_INPUT_PREFIX,
    IMAGE_INPUT,
    MASKS_INPUT,
    METRIC_BOXES_INPUT,
    ORDER_INPUTS,
    add_inputs,
    have_different_inputs,
    split_content,
)
from ....data.listings import SELECTION_SETTINGS
from ....data.shard_index import ShardIndex
from ....data.shards import Shards
from ..errors import translate_write_errors
from .stamps import ShardStamps

if TYPE_CHECKING:
    from ....studies.base.work import Work

READER_THREADS = 8
MAX_COMPARED_IMAGES = 200
LOCATION_SETTINGS = ("name", "shards", "path", "split")
"""The dataset settings that decide which shards a dataset has."""
_OPTIONAL_PREFIXES = (HEATMAP_INPUT_PREFIX, *DRAW_PREFIXES)
"""The inputs that a row and its sample need not both record."""


class _StoredRow(NamedTuple):
    """The columns of a row that the comparison needs. A column that its kind lacks is None."""

    shard: str
    fingerprint: str
    order_fingerprint: str | None
    key: str
    dataset: str | None
    content: str | None
    label: int | None
    prediction: int | None
    target: int | None


_AlikeRows = dict[_StoredRow, list[str]]
"""Rows that stand for others with the same outcome, each with the fingerprints of all of these."""
_TYPE_COLUMNS, _SAMPLE_COLUMNS = _StoredRow._fields[:3], _StoredRow._fields[3:]


class _CurrentSample(NamedTuple):
    """A sample without its bytes, as the work reads it and as the dataset alone reads it.

    Either is None if the sample is unreadable. `plain` is read only for rows of other settings.

    Attributes:
        draws: For each row of the sample, the result of `_check_draws`.
        by_result: The sample as each result of the work reads it, by the result's fingerprint.
    """

    of_work: Sample | None
    plain: Sample | None
    draws: Mapping[_StoredRow, Mapping[str, bool]] = MappingProxyType({})
    by_result: Mapping[str, Sample] = MappingProxyType({})


def compare_with_samples(
    run: RunDir, work: Work, indexes: Sequence[ShardIndex], groups: Collection[tuple[str, str]]
) -> SampleComparison:
    """Read the samples of the rows with some fingerprints and shards, and compare the two."""
    columns = [name for name in _StoredRow._fields if name in run.kind.schema.names]
    comparison = SampleComparison(work, ShardStamps(run), OutdatedRows(run))
    rows_by_shard: dict[str, _AlikeRows] = defaultdict(lambda: defaultdict(list))
    for rows in run.map_part_tables(columns, lambda _, table: comparison.condense(table, groups)):
        for row, fingerprints in rows:
            rows_by_shard[row.shard][row] += fingerprints
            comparison.remember_prediction(row)
    with ThreadPoolExecutor(READER_THREADS) as pool:
        for index in indexes:
            comparison.compare_shard(index, rows_by_shard.pop(index.shard, {}), pool)
    return comparison


def record_removed_shards(run: RunDir, data: Shards, dataset_settings: Settings) -> None:
    """Mark the rows of shards that the same dataset settings found earlier, but no longer find.

    The caller must hold the run directory's lock.
    """
    location = compute_fingerprint([dataset_settings.get(name) for name in LOCATION_SETTINGS])
    with translate_write_errors(run.out):
        outdated = OutdatedRows(run)
        if not run.list_parts():
            outdated.clear()
        outdated.record_shards(data.name, location, data.shard_names())
        outdated.save()


def compare_stored_images(run: RunDir, data: Shards) -> list[bool]:
    """Return whether a dataset has each image that the rows of its name were computed from.

    A sample of those images is compared, in the shards that the dataset has. No model is needed.
    """
    columns = ["dataset", "shard", "key", "content", "label"]
    table = run.read(columns, dataset=data.name)
    shards = set(data.shard_names())
    rows: dict[tuple[str, str], list[_StoredRow]] = defaultdict(list)
    for row in table.group_by(columns).aggregate([]).to_pylist():
        if row["content"] and row["shard"] in shards:
            row["content"] = split_content(row["content"])[IMAGE_INPUT]
            rows[row["shard"], row["key"]].append(
                _StoredRow._make(map(row.get, _StoredRow._fields))
            )
    keys_by_shard: dict[str, list[str]] = defaultdict(list)
    for shard, key in sorted(rows)[:: 1 + len(rows) // MAX_COMPARED_IMAGES]:
        keys_by_shard[shard].append(key)

    def is_equal(index: ShardIndex, key: str) -> bool:
        if (position := pc.index(index.keys, key).as_py()) < 0:
            return False
        sample = _read_without_bytes(lambda: data.read(index.get_ref(position)))
        return any(
            _is_confirmed(row, _CurrentSample(None, sample)) for row in rows[index.shard, key]
        )

    are_equal: list[bool] = []
    for index, _ in replace(data, **dict.fromkeys(SELECTION_SETTINGS)).select_samples():
        are_equal += [is_equal(index, key) for key in keys_by_shard.pop(index.shard, ())]
        if not keys_by_shard:
            break
    return are_equal


def _is_used_by(work: Work, fingerprint: str, order_fingerprint: str | None) -> bool:
    """Return whether a row is one of the work's rows, or has an order that the work can reuse."""
    is_own = fingerprint in work.fingerprints.values()
    return is_own or order_fingerprint in work.order_fingerprints.values()


class SampleComparison:
    """Compares rows with their samples shard by shard, and collects the results.

    Attributes:
        stale_rows: The number of stale rows with each shard, key and fingerprint.
        outdated_keys: The keys of the outdated rows, for each compared fingerprint and shard.
        changed_shards: The names of the shards whose own stamp has changed.
        messages: A line for each shard in which samples have changed.
    """

    def __init__(self, work: Work, stamps: ShardStamps, outdated: OutdatedRows):
        self.work = work
        self.stamps = stamps
        self._outdated = outdated
        self.stale_rows: Counter[tuple[str, str, str]] = Counter()
        self.outdated_keys: dict[tuple[str, str], set[str]] = {}
        self.changed_shards: set[str] = set()
        self.messages: list[str] = []
        self._types_by_role: dict[tuple[object, ...], tuple[str, str, str | None]] = {}

    def condense(
        self, table: pa.Table, groups: Collection[tuple[str, str]]
    ) -> list[tuple[_StoredRow, list[str]]]:
        """Return the entries of `_AlikeRows` for the rows with some fingerprints and shards."""
        types, type_R = find_distinct_rows(table, _TYPE_COLUMNS)
        is_wanted = np.array([(name, shard) in groups for shard, name, _ in types], bool)
        if not is_wanted.any():
            return []
        table, type_R = table.filter(is_wanted[type_R]), type_R[is_wanted[type_R]]
        chosen = [self._choose_alike_type(*row_type) for row_type in types]
        role_R = np.array(list(map(chosen.index, chosen)))[type_R]
        table = table.append_column("role", pa.array(role_R))
        distinct, index_R = find_distinct_rows(table, ["role", *_SAMPLE_COLUMNS])
        entries: list[tuple[_StoredRow, list[str]]] = [
            (_StoredRow(*chosen[role], *sample), []) for role, *sample in distinct
        ]
        for index, row_type in zip(index_R.tolist(), type_R.tolist(), strict=True):
            entries[index][1].append(types[row_type][1])
        return entries

    def remember_prediction(self, row: _StoredRow) -> None:
        """Spare the work the classification of an image that one of its own rows has classified."""
        if self.work.candidates and self._is_own(row) and row.prediction is not None:
            content = split_content(row.content).get(IMAGE_INPUT, "")
            self.work.candidates.remember_prediction(content, row.prediction)

    def _choose_alike_type(
        self, shard: str, fingerprint: str, order: str | None
    ) -> tuple[str, str, str | None]:
        """Return the same values for all rows whose fingerprints the comparison treats alike."""
        own = fingerprint if fingerprint in self.work.fingerprints.values() else None
        has_stamp = self.stamps.get_row_stamp(fingerprint, shard) is not None
        role = shard, own, _is_used_by(self.work, fingerprint, order), has_stamp
        return self._types_by_role.setdefault(role, (shard, fingerprint, order))

    def compare_shard(self, index: ShardIndex, rows: _AlikeRows, pool: ThreadPoolExecutor) -> None:
        """Read the samples of some rows of a shard, and sort the rows into the attributes."""
        if self.stamps.has_changed(index):
            self.changed_shards.add(index.shard)
        samples = self._read_samples(index, rows, pool)
        causes: dict[str, str] = {}
        for fingerprint in set(chain.from_iterable(rows.values())):
            self.outdated_keys.setdefault((fingerprint, index.shard), set())
        for row, fingerprints in rows.items():
            current = samples.get(row.key)
            draws = current.draws.get(row, {}) if current else {}
            changed_draws = [name for name, is_same in draws.items() if not is_same]
            if current and _is_used_by(self.work, row.fingerprint, row.order_fingerprint):
                cause = self._find_change(
                    row, current.by_result.get(row.fingerprint, current.of_work)
                )
                if cause is None:
                    cause = self._find_changed_draw(row, changed_draws)
                if cause is not None:
                    self.stale_rows.update((row.shard, row.key, name) for name in fingerprints)
                    causes[row.key] = causes.get(row.key) or cause
                    continue
            is_valid = current is not None and (self._is_own(row) or _is_confirmed(row, current))
            # Only a work with the same draws can tell that a row shows the right images again.
            is_unchecked = len(draws) < sum(
                name.startswith(DRAW_PREFIXES) for name in split_content(row.content)
            )
            for fingerprint in fingerprints:
                was_outdated = row.key in self._outdated.get_keys(fingerprint, row.shard)
                if changed_draws or (is_unchecked and was_outdated) or not is_valid:
                    self.outdated_keys[fingerprint, row.shard].add(row.key)
        self._describe_changes(index, Counter(causes.values()))

    def describe(self) -> str:
        """Say what has changed, and how many rows that makes stale."""
        if not self.stale_rows:
            return ""
        n_samples = len({(shard, key) for shard, key, _ in self.stale_rows})
        noun = "changed samples" if self.messages else "samples that may have changed"
        total = f"{self.stale_rows.total()} rows of {n_samples} {noun} will be computed again."
        return "\n".join([*self.messages, total])

    def mark_stale_rows(self, table: pa.Table) -> np.ndarray:
        """Return a mask of the rows of one Parquet file that are in `stale_rows`."""
        columns = (table[name].to_pylist() for name in ("shard", "key", "fingerprint"))
        return np.array([row in self.stale_rows for row in zip(*columns, strict=True)], bool)

    def _is_own(self, row: _StoredRow) -> bool:
        """Return whether a row has one of the work's fingerprints."""
        return row.fingerprint in self.work.fingerprints.values()

    def _find_changed_draw(self, row: _StoredRow, names: Sequence[str]) -> str | None:
        """Return "partners" or "donors" if one of some changed draws makes a row stale."""
        draws = (self.work.draws[name] for name in names)
        used = next((draw for draw in draws if self._is_own(row) or draw.affects_orders), None)
        return used and ("partners" if used.is_for_mosaic else "donors")

    def _find_change(self, row: _StoredRow, sample: Sample | None) -> str | None:
        """Return what makes a row that the work builds on stale, or None if it is valid.

        The result is "image" (which includes the label), "heatmaps", "annotations", or an empty
        string if the row does not record an input that may have changed. Of a row that only
        provides its order, only the inputs of the order count.
        """
        if sample is None:
            return "image" if row.content else None
        names = None if self._is_own(row) else ORDER_INPUTS
        is_other_image = have_different_inputs(row.content, sample.content, [IMAGE_INPUT])
        if is_other_image or not _has_label(row, sample):
            return "image"
        if have_different_inputs(row.content, sample.content, [HEATMAP_INPUT_PREFIX]):
            return "heatmaps"
        if have_different_inputs(row.content, sample.content, names):
            return "annotations"
        unmatched = split_content(row.content).keys() ^ split_content(sample.content).keys()
        unmatched = {name for name in unmatched if names is None or name in names}
        unmatched = {name for name in unmatched if not name.startswith(_OPTIONAL_PREFIXES)}
        if unmatched & {METRIC_BOXES_INPUT, ANSWER_BOXES_INPUT}:
            return "annotations"  # The row has read these boxes as plain pixels.
        if unmatched:
            # A row that records other inputs and has no stamp is trusted until its shard changes.
            has_stamp = self.stamps.get_row_stamp(row.fingerprint, row.shard) is not None
            return "" if has_stamp or row.shard in self.changed_shards else None
        return None

    def _read_samples(
        self, index: ShardIndex, rows: Collection[_StoredRow], pool: ThreadPoolExecutor
    ) -> dict[str, _CurrentSample]:
        """Read those samples of the rows that the shard still has, and return them by key."""
        other_rows = [row for row in rows if not self._is_own(row)]
        keys_of_others = {row.key for row in other_rows}
        drawing_rows: dict[str, list[_StoredRow]] = defaultdict(list)
        for row in rows if self.work.draws else ():
            drawing_rows[row.key].append(row)
        targets = {
            row.key: row.target for row in rows if self._is_own(row) and row.target is not None
        }
        members = sorted({name for row in other_rows for name in _list_members(row)})

        def read_sample(position: int) -> tuple[str, _CurrentSample]:
            """Read one sample in both ways."""
            ref = index.get_ref(position)
            draws, by_result = {}, {}

            def read_and_check_draws() -> Sample:
                sample = self.work.read_sample(ref)
                for key, fingerprint in self.work.fingerprints.items():
                    own = self.work.add_result_inputs(sample, key, targets.get(ref.key))
                    by_result[fingerprint] = replace(own, encoded=b"", members={})
                for row in drawing_rows.get(ref.key, ()):
                    if row.content and row.target is not None:
                        draws[row] = _check_draws(self.work, sample, row.target, row.content)
                return sample

            of_work = _read_without_bytes(read_and_check_draws)
            plain = None
            if ref.key in keys_of_others:
                plain = _read_without_bytes(lambda: self.work.data.read(ref, (), members), members)
            return ref.key, _CurrentSample(of_work, plain, draws, by_result)

        keys = pa.array({row.key for row in rows}, pa.string())
        positions = np.flatnonzero(np.asarray(pc.is_in(index.keys, value_set=keys)))
        return dict(pool.map(read_sample, positions.tolist()))

    def _describe_changes(self, index: ShardIndex, causes: Counter[str]) -> None:
        """Add messages on a shard, given the number of its changed samples for each cause."""
        shard = index.shard
        if causes["image"]:
            count = f"{causes['image']} of its {len(index)}"
            is_same_file, is_decoded_alike = self.stamps.compare_images(index)
            if shard not in self.changed_shards or (is_same_file and is_decoded_alike):
                self.messages.append(f"{shard}: {count} images now have another class.")
            elif is_same_file:
                self.messages.append(f"{shard}: {count} images are now decoded differently.")
            else:
                self.messages.append(f"{shard} has changed: {count} samples have different bytes.")
        for cause in filter(causes.get, ("annotations", "heatmaps", "partners", "donors")):
            count = f"{causes[cause]} of its {len(index)}"
            self.messages.append(f"{shard}: {count} images now have other {cause}.")


def _read_without_bytes(read: Callable[[], Sample], members: Iterable[str] = ()) -> Sample | None:
    """Read a sample, add some members to its content, and drop its bytes. None is unreadable."""
    try:
        sample = read()
    except ValueError:
        return None
    inputs = {name: sample.members[name] for name in members if name in sample.members}
    return replace(add_inputs(sample, inputs), encoded=b"", members={})


def _list_members(row: _StoredRow) -> list[str]:
    """Return the extensions of the sample's members that a row's metric has read."""
    names = split_content(row.content)
    other_inputs = (*ORDER_INPUTS, CLASSES_INPUT, MASKS_INPUT, METRIC_BOXES_INPUT)
    return [
        name
        for name in names
        if name not in other_inputs and not name.startswith(_OPTIONAL_PREFIXES)
    ]


def _has_label(row: _StoredRow, sample: Sample) -> bool:
    """Return whether a row has the sample's current label, or stores no classes at all."""
    if row.prediction is None:
        return row.label in (None, sample.label)
    return row.label in (sample.label, sample.resolve_label(row.prediction))


def _is_confirmed(row: _StoredRow, current: _CurrentSample) -> bool:
    """Return whether a row of other settings was computed from the sample as it is now.

    The other model is not loaded, so the row's own label shows how that model numbers the class.
    """
    if current.plain is None:
        return not row.content
    stored = split_content(row.content)
    hashes = split_content(current.plain.content)
    if any(stored[name] != hashes.get(name) for name in _list_members(row)):
        return False
    plain = replace(current.plain, content=hashes[IMAGE_INPUT])
    candidates = [plain, current.of_work or plain]
    if plain.label is not None:
        labels = () if row.label is None else (row.label,)
        candidates.append(remap_sample_label(plain, {plain.label: labels}))
    return any(
        stored.get(IMAGE_INPUT) == split_content(sample.content)[IMAGE_INPUT]
        for sample in candidates
    )


def _check_draws(work: Work, sample: Sample, target: int, content: str) -> dict[str, bool]:
    """Return whether each draw that a stored row shares with a work is still the same.

    The result is empty for an image of another split.
    """
    from ....studies.base.work.draws import ImageDraws  # It imports PyTorch.

    stored = {name: value for name, value in split_content(content).items() if name in work.draws}
    if not (stored and work.candidates):
        return {}
    try:
        draws = ImageDraws(work.candidates, sample)
    except ValueError:
        return {}
    return {
        name: draws.matches(stored[name], draw, work.list_avoided_classes(draw, sample, target))
        for name, draw in work.draws.items()
        if name in stored
    }
