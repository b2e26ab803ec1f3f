"""What the release 74ec24fc has stored opens whole, gives the same numbers and is not recomputed.

The archive holds the inputs of d8debf47's archive, and the results of the commands in `write_runs`.
"""

import shutil
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from tests.migrations.test_release_448260c6 import NETWORK, REEVALUATE
from tests.support.commands import run_job_inline
from tests.support.releases import (
    assert_check_is_repeated_unchanged,
    assert_opens_with_stored_numbers,
    read_row_files,
    unpack_archive,
)

pytestmark = pytest.mark.usefixtures("one_thread")
WITH_KEPT_HEATMAPS = (*NETWORK, "dataset.limit=8", "methods.rise.forwards=40")
COMMANDS = {
    "default": (*WITH_KEPT_HEATMAPS, "methods=[moxi_fast,rise,mine.py:ours]"),
    "sweep": ("-m", *NETWORK, "dataset.limit=8", "methods=[gradcam]", "target=prediction,rank2"),
}
EXPORTS = {
    "default/steps": ("what=steps",),
    "default/maps/mask_png_top4": ("what=mask", "top=4", "only=[moxi_fast]"),
    "default/maps/masked_tar_top4": ("what=masked", "top=4", "format=tar", "only=[ours]"),
}
"""The arguments of `export`, by the directory that they write."""
TABLE = Path("sweep/tables/custom/targets.csv")
CHECK = (*REEVALUATE, "baseline=default", "out=checks", "model.weights=pets.pth")


def write_runs():
    for command in (
        *(("run", *COMMANDS[out], f"out={out}") for out in COMMANDS),
        ("aggregate", "out=sweep", "table.name=targets", "table.columns=[target,objective]"),
        *(("export", "out=default", *arguments) for arguments in EXPORTS.values()),
        ("reevaluate", "promote=true", "baseline=default", "out=default"),
        CHECK,
    ):
        assert run_job_inline(*command) == 0


def read_exported_files(directory):
    paths = (path for path in Path(directory).rglob("*") if path.suffix in (".png", ".tar"))
    return {path: path.read_bytes() for path in paths}


@pytest.fixture(autouse=True)
def stored_runs(without_report):
    with unpack_archive("74ec24fc"):
        yield


@pytest.mark.parametrize("out", COMMANDS)
def test_the_rows_give_the_stored_numbers_without_a_change_to_any_file(out):
    assert_opens_with_stored_numbers(out)


@pytest.mark.parametrize("out", COMMANDS)
def test_the_same_command_computes_nothing(out):
    files = read_row_files(out)
    assert files
    assert run_job_inline("run", *COMMANDS[out], f"out={out}") == 0
    assert read_row_files(out) == files


def test_another_grid_scores_the_kept_heatmaps_and_keeps_no_others():
    def read_write_times():
        paths = Path("default/kept-heatmaps").rglob("*")
        return {path: path.stat().st_mtime_ns for path in paths if path.is_file()}

    write_times, n_stored = read_write_times(), pq.read_table("default/results").num_rows
    settings = [word for word in WITH_KEPT_HEATMAPS if word != "players.grid=4"]
    assert run_job_inline("run", *settings, "methods=[rise]", "players.grid=2", "out=default") == 0
    assert pq.read_table("default/results")["status"].to_pylist() == ["ok"] * (n_stored + 16)
    assert write_times and read_write_times() == write_times


@pytest.mark.parametrize("directory", EXPORTS)
def test_a_repeated_export_keeps_its_index_and_its_files(directory):
    def read_export():
        index = directory if directory.endswith("steps") else f"{directory}/index"
        return pq.read_table(index), read_exported_files(directory)

    stored = read_export()
    assert stored[0].num_rows
    assert run_job_inline("export", "out=default", *EXPORTS[directory]) == 0
    assert read_export() == stored


def test_the_stored_table_is_renewed_with_the_same_numbers():
    stored = TABLE.read_text()
    TABLE.unlink()
    assert run_job_inline("aggregate", "out=sweep") == 0
    assert TABLE.read_text() == stored


def test_the_stored_regression_check_keeps_its_rows_and_its_quantities():
    assert_check_is_repeated_unchanged(CHECK, "checks")


def test_the_baseline_passes_a_new_regression_check():
    shutil.rmtree("checks")
    assert run_job_inline(*CHECK) == 0
    assert read_row_files("checks")
