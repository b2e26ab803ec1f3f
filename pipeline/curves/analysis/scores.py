"""Build the tidy table of scores, with one row for each image, method, metric and objective."""

import json
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.report import GroupName
from ...analysis.report.content import shorten_title
from ...analysis.report.image_reader import load_class_names
from ...analysis.statistics.groups import IMAGE_COLUMNS, split_by_group
from ...attribution.metrics.direction import MORE_IS_BETTER
from ...core.cell_record import CellRecord
from ...core.class_ranks import parse_rank
from ...core.storage import RunDir, RunView
from ...core.storage.parts import find_distinct_rows, to_float_array
from ...core.storage.provenance import StoredSettings
from ...data.listings import IMAGE_OPTIONS
from ...data.stored_images import ImageId, ImageRecord
from ...studies.base.titles import GroupKey
from .annotations import Annotations
from .row_settings import RowSettings
from .scored_rows import ScoredRows

ROWS_PER_BATCH = 1 << 17
LEADING_COLUMNS = ("key", "method", "metric", "objective", "value")
SETTING_COLUMNS = ("model", "players", "masking", "curve_masking")
MODEL_LABELS = ("dataset", "model", "weights", "question")
_NUMBER = re.compile(r"-?(0|[1-9]\d{0,14})(\.\d+)?([eE][-+]?\d+)?")


@dataclass(frozen=True, kw_only=True)
class Scores:
    """The columns of scores.parquet for the N rows of a run, which are built on first use.

    Attributes:
        value_N: The metric's value for the row's image alone, or NaN.
        confidence_N: The column `confidence` of the rows. Rows of earlier releases have NaN.
        cells: The cells of all sweeps.
    """

    scored_rows: ScoredRows
    value_N: np.ndarray
    confidence_N: np.ndarray
    cells: Sequence[CellRecord]
    annotations: Annotations

    @cached_property
    def row_columns(self) -> dict[str, Any]:
        """The columns that need no access to the data set."""
        columns = self._describe_results() | self._describe_predictions()
        rows = self.scored_rows.stored_rows.rows
        columns |= {name: rows[name] for name in IMAGE_COLUMNS}
        columns |= self._describe_selections()
        columns["value"] = pa.array(self.value_N, from_pandas=True)
        return columns | {"in_mean": pa.array(self.scored_rows.counted_N)}

    @cached_property
    def columns(self) -> pa.Table:
        """All columns, in the order of `scored_rows`. Repeated values are dictionary-encoded."""
        columns = dict(self.row_columns)
        for name, column in self._describe_images().items():
            columns[f"json.{name}" if name in columns else name] = column
        return pa.table(dict.fromkeys(LEADING_COLUMNS) | columns)

    def iter_batches(self) -> Iterator[pa.Table]:
        """Yield the table in parts, with plain columns, which take much more memory."""
        schema = pa.schema(
            (field.name, getattr(field.type, "value_type", field.type))
            for field in self.columns.schema
        )
        for start in range(0, len(self.columns), ROWS_PER_BATCH):
            yield self.columns.slice(start, ROWS_PER_BATCH).cast(schema)

    @property
    def compared_value_N(self) -> np.ndarray:
        """The setting `quantity` for each row's image alone."""
        return self.value_N if self.scored_rows.quantity == "value" else self.scored_rows.value_N

    def mark_first_rows_of_images(self) -> np.ndarray:
        """Mark one successful row of each image for each model."""
        stored_rows = self.scored_rows.stored_rows
        row_n = np.flatnonzero(stored_rows.ok_N)
        pair_n = (stored_rows.image_N * len(self._models) + self._number_models())[row_n]
        is_first_N = np.zeros(len(stored_rows), bool)
        is_first_N[row_n[np.unique(pair_n, return_index=True)[1]]] = True
        return is_first_N

    @cached_property
    def _image_names(self) -> list[ImageId]:
        stored_rows = self.scored_rows.stored_rows
        return stored_rows.get_first_images(len(stored_rows))

    def _describe_results(self) -> dict[str, pa.Array]:
        """Return the columns that are equal in all rows of one fingerprint and objective."""
        scored_rows = self.scored_rows
        records = []
        for group in scored_rows.groups:
            key, own = group.key, group.settings
            records.append(
                {
                    "objective": key["objective"],
                    "more_is_better": MORE_IS_BETTER[group.get_sign()],
                    "is_estimate": own.is_estimate(key["objective"]),
                    **describe_group(key, group.name, own, group.measure),
                    "target_kind": _name_target_kind(own.stored),
                    "fingerprint": key["fingerprint"],
                }
            )
        columns = {name: pa.array([record[name] for record in records]) for name in records[0]}
        columns["more_is_better"] = columns["more_is_better"].cast(pa.bool_())
        for option in dict.fromkeys(option for cell in self.cells for option in cell.options):
            values = [self._find_swept_value(x["fingerprint"], option) for x in records]
            columns[f"sweep.{option}"] = _build_typed_column(values)
        return {name: _repeat(column, scored_rows.group_N) for name, column in columns.items()}

    def _find_swept_value(self, fingerprint: str, option: str) -> str | None:
        """Return an option's value, or None if the rows are the same for several values."""
        own_cells = (cell for cell in self.cells if fingerprint in cell.fingerprints.values())
        values = {cell.options[option] for cell in own_cells if option in cell.options}
        return values.pop() if len(values) == 1 else None

    def _describe_selections(self) -> dict[str, pa.Array]:
        """Return the swept settings that choose images, which only the last command records."""
        run = self.scored_rows.stored_rows.run
        requests = run.scope.entries if isinstance(run, RunView) else ()
        swept = {option for cell in self.cells for option in cell.options}
        columns = {}
        for option in (option for option in IMAGE_OPTIONS if option in swept):
            choices = [x.settings.dataset.get(option.removeprefix("dataset.")) for x in requests]
            if len(set(choices)) < 2:
                continue
            choices_by_image: dict[tuple[str, str], set[Any]] = {}
            for request, choice in zip(requests, choices, strict=True):
                for shard, keys in request.keys_by_shard.items():
                    for key in keys.to_pylist():
                        choices_by_image.setdefault((shard, key), set()).add(choice)
            found = (choices_by_image.get((shard, key), ()) for _, shard, key in self._image_names)
            values = _build_typed_column([next(iter(x)) if len(x) == 1 else None for x in found])
            columns[f"sweep.{option}"] = self._repeat_for_images(values)
        return columns

    def _describe_predictions(self) -> dict[str, Any]:
        """Return the columns that depend on the model and the image."""
        rows = self.scored_rows.stored_rows.rows
        return {
            "class_name": self.name_classes(pc.coalesce(rows["label"], rows["prediction"])),
            "target_name": self.name_classes(rows["target"]),
            "confidence": pa.array(self._complete_confidences(), from_pandas=True),
            "correct": pc.equal(rows["prediction"], rows["label"]),
            **{name: rows[name] for name in ("label", "prediction", "target")},
        }

    def name_classes(self, class_N: pa.ChunkedArray) -> pa.Array:
        """Name each row's class as its model does. A class without a name gets its index."""
        rows = pa.table({"model": self._number_models(), "class": class_N})
        pairs, pair_N = find_distinct_rows(rows, rows.column_names)
        texts = [name_class(self._class_names[model], index) for model, index in pairs]
        return _repeat(pa.array(texts, pa.string()), pair_N)

    @cached_property
    def _models(self) -> list[int]:
        """For each group of rows, the first group with the same data, model and question."""
        first_groups: dict[tuple[str | None, ...], int] = {}
        return [
            first_groups.setdefault(tuple(map(group.key.get, MODEL_LABELS)), group.index)
            for group in self.scored_rows.groups
        ]

    def _number_models(self) -> np.ndarray:
        return np.array(self._models)[self.scored_rows.group_N]

    @cached_property
    def _class_names(self) -> dict[int, list[str]]:
        """The distinct names of the classes, for each entry of `_models`."""
        groups, run = self.scored_rows.groups, self.scored_rows.stored_rows.run
        return {
            x: load_distinct_class_names(run, groups[x].settings.stored, self.scored_rows.plugins)
            for x in set(self._models)
        }

    def _complete_confidences(self) -> np.ndarray:
        """Take a missing confidence from another row of the image, or from the end of a curve."""
        stored_rows = self.scored_rows.stored_rows
        if not (np.isnan(self.confidence_N) & stored_rows.ok_N).any():
            return self.confidence_N
        image_N, group_N = stored_rows.image_N, self.scored_rows.group_N
        confidence_by_model = {x: np.full(image_N[-1] + 1, np.nan) for x in set(self._models)}
        rows_by_group = split_by_group(group_N, len(self._models))
        for group, model, row_n in zip(
            self.scored_rows.groups, self._models, rows_by_group, strict=True
        ):
            confidence_I = confidence_by_model[model]
            row_n = row_n[np.isnan(confidence_I[image_N[row_n]]) & stored_rows.ok_N[row_n]]
            confidence_I[image_N[row_n]] = self.confidence_N[row_n]
            row_n = row_n[np.isnan(self.confidence_N[row_n])]
            if group.settings.metric.has_curve and group.settings.metric.own_class:
                curves = stored_rows.read_columns(["probability"], row_n)["probability"]
                confidence_I[image_N[row_n]] = _read_whole_image_points(curves, group.objective)
        confidence_N = np.empty(len(image_N))
        for model, row_n in zip(self._models, rows_by_group, strict=True):
            confidence_N[row_n] = confidence_by_model[model][image_N[row_n]]
        return confidence_N

    def _describe_images(self) -> dict[str, pa.Array]:
        """Return the objects' share of each row's image, and the attributes of the data set."""
        stored, unknown = self.annotations.table.records, ImageRecord()
        annotations = [stored.get(image, unknown) for image in self._image_names]
        records = json.loads(f"[{','.join(x.attributes or '{}' for x in annotations)}]")
        columns = {"object_share": pa.array([x.object_share for x in annotations], pa.float64())}
        for name in dict.fromkeys(name for record in records for name in record):
            values = _build_typed_column([record.get(name) for record in records])
            columns[f"json.{name}" if name in columns else name] = values
        return {name: self._repeat_for_images(column) for name, column in columns.items()}

    def _repeat_for_images(self, values: pa.Array) -> pa.Array:
        """Give each row the value of its image, given one value for each of `_image_names`."""
        image_N = self.scored_rows.stored_rows.image_N
        return _repeat(values, (np.diff(image_N, prepend=-1) != 0).cumsum() - 1)


def describe_group(
    key: GroupKey, name: GroupName, own: RowSettings, measure: str | None = None
) -> dict[str, Any]:
    """Name the method, the metric and the set-up of some rows, as all tidy tables do."""
    shown = [key[column] for column in ("dataset", *SETTING_COLUMNS)]
    shown.append(own.metric.name or name.metric)
    variant = shorten_title(name.title, list(map(str, shown))).removeprefix(name.method)
    return {
        "method": name.method,
        "metric": own.metric.name or own.metric.label or measure or own.metric.measure,
        **{column: key[column] for column in SETTING_COLUMNS},
        "model": name.model,
        "variant": variant.removeprefix(", "),
    }


def load_distinct_class_names(
    run: RunDir, stored: StoredSettings, plugins: Sequence[str]
) -> list[str]:
    """Return the names of a model's classes. A name that is repeated gets the class's index."""
    names = load_class_names(run, stored, plugins)
    counts = Counter(names)  # ImageNet has two classes called "crane".
    return [name if counts[name] == 1 else f"{name} ({index})" for index, name in enumerate(names)]


def name_class(names: Sequence[str], index: int | None) -> str | None:
    """Return the name of a class, or its index if it has no name."""
    if index is None:
        return None
    return names[index] if 0 <= index < len(names) else str(index)


def _name_target_kind(stored: StoredSettings) -> str:
    if stored.answer:
        return "answer"
    if rank := parse_rank(stored.target):
        return "prediction" if rank == 1 else "rank"
    return str(stored.target) if stored.target in ("prediction", "label") else "fixed class"


def _read_whole_image_points(curves: pa.ChunkedArray, objective: str) -> np.ndarray:
    """Return the last point of each insertion curve, or the first of each deletion curve."""
    length_n = np.asarray(pc.fill_null(pc.list_value_length(curves), 0))
    points = np.concatenate([to_float_array(pc.list_flatten(curves)), [np.nan]])
    end_n = length_n.cumsum()
    index_n = end_n - 1 if objective == "insertion" else end_n - length_n
    return points[np.where(length_n > 0, index_n, -1)]


def _build_typed_column(values: Sequence[Any]) -> pa.Array:
    """Return numbers or Booleans if all values are such, and otherwise text, as for `007`."""
    texts = {x: x if isinstance(x, str) else json.dumps(x) for x in values if x is not None}
    words = set(texts.values())
    if words and (words <= {"true", "false"} or all(map(_NUMBER.fullmatch, words))):
        parsed = {value: json.loads(text) for value, text in texts.items()}
        return pa.array([parsed.get(value) for value in values])
    return pa.array([texts.get(value) for value in values], pa.string())


def _repeat(values: pa.Array, index_N: np.ndarray) -> pa.Array:
    """Return `values[index_N]` as a dictionary array with the narrowest indices."""
    values = values.cast(pa.string()) if pa.types.is_null(values.type) else values
    encoded = values.dictionary_encode()
    index_type = pa.from_numpy_dtype(np.min_scalar_type(-len(encoded.dictionary) - 1))
    indices = encoded.indices.cast(index_type).take(index_N)
    return pa.DictionaryArray.from_arrays(indices, encoded.dictionary)
