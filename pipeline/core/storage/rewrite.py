"""Remove rows and replace parts so that no other row is lost, whenever the process dies.

    <out>/staging/<kind>/rewrite.json    {"old": [parts], "new": [part]}, during a rewrite

The steps are: write the plan, write the new part atomically, remove the old parts, remove the plan.
A process that finds a plan can see from the new part's existence which steps remain. In the
meantime, readers see some rows twice and count them once.

The caller must hold the lock of the run directory.
"""

import json
import posixpath
import uuid
from collections.abc import Callable, Mapping, Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...errors import UsageError
from . import parts
from .directory import RunDir
from .provenance import list_fingerprints

REWRITE_PLAN_FILE = "rewrite.json"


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


def replace_parts(run: RunDir, old: Sequence[str], rows: pa.Table | None) -> None:
    """Replace some parts by one new part, or remove them.

    A part is one finished Parquet file of rows. The caller must hold the lock of the run directory.
    If the process dies, `recover_rewrite` finishes or abandons the replacement.
    """
    new = []
    if rows is not None:
        # The random name can never belong to another part, so its existence proves this write.
        new.append(f"{parts.get_part_prefix(rows)}-{uuid.uuid4().hex[:24]}.parquet")
    plan = json.dumps({"old": list(old), "new": new}, indent=1).encode()
    run.write_with_retries(_get_plan_path(run), plan)
    if rows is not None:
        content = parts.serialize_table(rows)
        run.write_with_retries(run.get_part_path(new[0]), content)
    recover_rewrite(run)


def remove_rows_from_part(run: RunDir, name: str, drop_R: np.ndarray) -> None:
    """Rewrite one part without some of its rows. A part that loses all its rows is removed."""
    if drop_R.all():
        replace_parts(run, [name], None)
    else:
        table = run.read_part(run.get_part_path(name))
        replace_parts(run, [name], table.filter(pa.array(~drop_R)))


def recover_rewrite(run: RunDir) -> None:
    """Finish a pending rewrite if its new part exists, and otherwise abandon it.

    A rewrite replaces some Parquet files (parts) by a new file. Finishing it deletes the old files.
    In both cases, the file with the plan of the rewrite is deleted.
    """
    plan = _read_plan(run)
    if plan is None:
        return
    old, new = plan
    if set(run.list_names(run.kind.folder)).issuperset(new):
        for name in old:
            run.remove(run.get_part_path(name))
    run.remove(_get_plan_path(run))


def _get_plan_path(run: RunDir) -> str:
    """Return the path of the plan file, which exists only during a rewrite."""
    return run.path("staging", run.kind.folder, REWRITE_PLAN_FILE)


def _read_plan(run: RunDir) -> tuple[list[str], list[str]] | None:
    """Return the names of the old and new Parquet files of the pending rewrite, or else None."""
    path = _get_plan_path(run)
    try:
        plan = json.loads(run.read_with_retries(path))
        old, new = plan["old"], plan["new"]
        if any(posixpath.basename(name) != name for name in [*old, *new]):
            raise ValueError("a part's name contains a directory")
    except FileNotFoundError:
        return None
    except (ValueError, TypeError, KeyError) as error:
        raise UsageError(f"{path} is not a valid rewrite plan ({error}). Remove it.") from None
    return old, new
