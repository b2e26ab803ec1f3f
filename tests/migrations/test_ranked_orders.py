"""The `imputed` rows of release 448260c6 do not pass off the method's order as their curve's."""

from pathlib import Path

import pyarrow.parquet as pq
import pytest

import pixel_quorum
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from tests.migrations.test_release_448260c6 import COMMANDS
from tests.support.commands import run_job_inline
from tests.support.releases import unpack_release_with_old_intervals

pytestmark = pytest.mark.usefixtures("one_thread")
COLUMNS = ("order", "method_order", "probability", "value")


@pytest.fixture
def stored(without_report):
    with unpack_release_with_old_intervals("448260c6"):
        yield read_files("recommended")


def index_curves(rows):
    return {
        (row["method"], row["key"], row["objective"]): {name: row.get(name) for name in COLUMNS}
        for row in rows
        if row["probability"]
    }


def read_files(out):
    paths = Path(out, "results").glob("*.parquet")
    return index_curves(row for path in paths for row in pq.read_table(path).to_pylist())


def withhold(stored):
    """Only `ours` has a heatmap."""
    return {
        key: row | ({"order": None, "method_order": row["order"]} if key[0] == "ours" else {})
        for key, row in stored.items()
    }


def test_only_the_wrong_orders_are_withheld_from_every_reader(stored):
    expected = withhold(stored)
    assert expected != stored
    assert index_curves(pixel_quorum.load_comparison("recommended").rows.to_pylist()) == expected
    run, columns = RunDir("recommended", CURVES), ["method", "key", "objective", *COLUMNS]
    assert index_curves(run.read(columns).to_pylist()) == expected
    batches = (x for part in run.list_parts() for x in run.iter_part_batches(part, columns, 7))
    assert index_curves(row for batch in batches for row in batch.to_pylist()) == expected


def test_a_join_copies_no_wrong_order(stored):
    assert run_job_inline("aggregate", "out=joined", "join=[recommended]") == 0
    assert read_files("joined") == withhold(stored)


def test_the_repeated_command_replaces_only_the_wrong_rows(stored):
    command = (*COMMANDS["recommended"][:-1], "metrics=[imputed]")
    for out in ("recommended", "fresh"):
        assert run_job_inline("run", *command, f"out={out}") == 0
    repeated, fresh = read_files("recommended"), read_files("fresh")
    assert repeated.keys() == stored.keys()
    for key, row in repeated.items():
        if key[0] == "ours":
            assert row["order"] == fresh[key]["order"]
            assert (row["method_order"] or row["order"]) == stored[key]["order"]
            assert row["value"] == pytest.approx(stored[key]["value"], abs=1e-4)
        else:
            assert row == stored[key]
    assert any(row["method_order"] for row in repeated.values())
