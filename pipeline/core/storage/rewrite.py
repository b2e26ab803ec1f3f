"""Remove outdated rows from the parts of a run directory.

The caller must hold the lock of the run directory. `replacement` makes each step safe to interrupt.
"""

from collections.abc import Callable, Mapping, Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from . import parts
from .directory import RunDir
from .provenance import list_fingerprints
from .replacement import recover_rewrite, remove_rows_from_part, replace_parts


def discard_rows(
    run: RunDir, drop: Callable[[pa.Table], np.ndarray], further_columns: Sequence[str] = ()
) -> int:
    """Remove the rows that a function selects from all parts (finished Parquet files of rows).

    The Parquet files are rewritten, so the caller must hold the lock of the run directory. `drop`
    takes a part's identity columns, `status`, the `further_columns` and, if the kind has it,
    `content`, which is null in older parts. Several threads call it. The result is the number of
    removed rows.
    """
    recover_rewrite(run)
    columns = [*run.kind.identity_columns, "status", *further_columns]
    if "content" in run.kind.schema.names:
        columns.append("content")
    masks = run.map_part_tables(columns, lambda name, table: (name, np.asarray(drop(table), bool)))
    for name, drop_R in masks:
        if drop_R.any():
            remove_rows_from_part(run, name, drop_R)
    return sum(int(drop_R.sum()) for _, drop_R in masks)


def supersede_fingerprints(run: RunDir, successors: Mapping[str, str]) -> int:
    """Remove all rows with outdated fingerprints, and update the provenance of their parts.

    The Parquet files are rewritten, so the caller must hold the lock of the run directory.

    `successors` maps each outdated fingerprint to its replacement. The result is the number of
    removed rows.
    """
    recover_rewrite(run)
    outdated = pa.array(list(successors), pa.string())
    names = run.list_parts()
    n_removed = 0
    for name, stored in zip(
        names, run.map_part_paths(run.read_part_provenances, names), strict=True
    ):
        if all(list_fingerprints(provenance).isdisjoint(successors) for provenance in stored):
            continue
        table = run.read_part(run.get_part_path(name))
        remaining = table.filter(pc.invert(pc.is_in(table["fingerprint"], value_set=outdated)))
        n_removed += len(table) - len(remaining)
        for provenance in stored:
            listed = provenance["fingerprints"].items()
            provenance["fingerprints"] = {method: successors.get(x, x) for method, x in listed}
        replace_parts(run, [name], parts.set_provenances(remaining, stored) if remaining else None)
    return n_removed
