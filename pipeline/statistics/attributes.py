"""What is known of rows besides their columns.

Images have attributes, to choose them, to cluster them or to tell them apart: a column of their
rows, the beginning of their keys, or a field of their samples' json. Quantities have bounds, and
judges declare whether more of them is better.
"""

import json
import re
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pipeline.components import build_component
from pipeline.data import SampleRef
from pipeline.data.members import read_sample_members
from pipeline.errors import UsageError
from pipeline.metrics.direction import Directions, get_declared_directions
from pipeline.statistics import SUBSETS
from pipeline.statistics.certainty import UNBOUNDED, Range
from pipeline.storage import RunDir

READERS = 16
FORMS = "a column such as label, key:<what ends the part that counts>, or json.<field>"
SHARES = ("pointing", "energy", "monotonicity", "mas", "sparseness")
"""Measures without an area that lie between 0 and 1."""


def select_subset(
    run: RunDir, rows: pa.Table, subset: str, plugins: Sequence[str] = ()
) -> np.ndarray:
    """Which rows of a run are of a subset, (N,): `all`, `correct` (the prediction is the label),
    `wrong` (there is a label, and it is another), or <attribute>:<value>.

    Raises UsageError for one without rows.
    """
    if subset == "all":
        return np.ones(len(rows), dtype=bool)
    if subset in SUBSETS:
        right = pc.equal(rows["prediction"], rows["label"])  # null without a label
        wanted = right if subset == "correct" else pc.invert(right)
        chosen_N = np.asarray(pc.fill_null(wanted, False))
        if not chosen_N.any():
            how = "equals" if subset == "correct" else "differs from"
            raise UsageError(f"subset={subset}: no image has a label that its prediction {how}")
        return chosen_N
    name, _, value = subset.rpartition(":")
    if not name:
        raise UsageError(f"subset={subset}: use {', '.join(SUBSETS)} or <attribute>:<value>")
    texts = list(map(str, read_attribute(run, rows, name, "subset", plugins)))
    chosen_N = np.array([text == value for text in texts], dtype=bool)
    if not chosen_N.any():
        some = ", ".join(sorted(set(texts))[:5])
        raise UsageError(f"subset={subset}: no row is; {name} is {some}, ...")
    return chosen_N


def read_attribute(
    run: RunDir, rows: pa.Table, name: str, setting: str, plugins: Sequence[str] = ()
) -> list[Any]:
    """The attribute of each row, None where it has none.

    Raises UsageError that names the setting where there is no such attribute.
    """
    form, _, end = name.partition(":")
    if form == "key" and end:
        return [key.split(end)[0] for key in rows["key"].to_pylist()]
    form, _, field = name.partition(".")
    if form == "json" and field:
        return _fields(run, rows, field, setting, plugins)
    if name not in rows.column_names:
        raise UsageError(f"{setting}={name}: no row has it; give {FORMS}")
    return rows[name].to_pylist()


def _fields(
    run: RunDir, rows: pa.Table, field: str, setting: str, plugins: Sequence[str]
) -> list[Any]:
    """Read from the shards that the rows' files name."""
    made = {f: entry for entry in run.read_all_metadata() for f in entry["fingerprints"].values()}
    prints = pc.unique(rows["fingerprint"]).to_pylist()
    nodes = [made[f]["config"]["dataset"] for f in prints if f in made]
    of_sample: dict[tuple[str, str], Any] = {}
    for node in {json.dumps(node, sort_keys=True): node for node in nodes}.values():
        of_sample |= _of_samples(build_component(node, "dataset", plugins), field)
    places = zip(rows["shard"].to_pylist(), rows["key"].to_pylist(), strict=True)
    of_row = [of_sample.get(place) for place in places]
    if all(value is None for value in of_row):
        raise UsageError(f"{setting}=json.{field}: no sample has that field")
    return of_row


def _of_samples(data: Any, field: str) -> Mapping[tuple[str, str], Any]:
    def read(ref: SampleRef) -> tuple[tuple[str, str], Any]:
        place = (ref.shard, ref.key)
        if ref.error or "json" not in ref.members:
            return place, None
        try:
            sample = json.loads(read_sample_members(ref, ["json"])["json"])
        except ValueError:  # its row has failed, or never looked there
            return place, None
        value = sample.get(field) if isinstance(sample, dict) else None
        return place, json.dumps(value) if isinstance(value, list | dict) else value

    with ThreadPoolExecutor(READERS) as pool:
        return dict(pool.map(read, data.index()))


def get_value_range(measure: str, quantity: str = "value") -> Range:
    """Between what a row's quantity lies, where its judge measures `measure`: areas under
    probabilities and shares of images between 0 and 1."""
    area = re.match("(auc|mean)_(probability|top1)", measure if quantity == "value" else quantity)
    bounded = area is not None or (quantity == "value" and measure in SHARES)
    return (0.0, 1.0) if bounded else UNBOUNDED


def get_difference_range(within: Range) -> Range:
    """Between what the difference of two values lies that lie `within`."""
    widest = within[1] - within[0]
    return -widest, widest


def read_metric_directions(
    provenance: Sequence[Mapping[str, Any]], plugins: Sequence[str] = ()
) -> dict[str, Directions]:
    """What the judge of each fingerprint declares, by what a run's files say: the class itself,
    where it is ours or of `plugins`, else what it said when the rows were made."""
    by_print: dict[str, Directions] = {}
    for entry in provenance:
        more_is_better = entry.get("more_is_better")
        with suppress(UsageError, AttributeError):  # not there any more, or not allowed here
            judge = build_component(entry.get("config", {}).get("judge"), "judge", plugins)
            more_is_better = get_declared_directions(judge)
        if more_is_better is not None:
            by_print |= dict.fromkeys(entry.get("fingerprints", {}).values(), more_is_better)
    return by_print
