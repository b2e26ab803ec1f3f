"""What the release b0f71f69 has stored opens whole, gives the same means and is not recomputed.

The archive holds the inputs of d8debf47's archive, and the results of the commands in `write_runs`.
"""

import shutil
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest
from PIL import Image

from tests.migrations.test_release_448260c6 import NETWORK, REEVALUATE
from tests.support.commands import DEFAULT_METRICS, run_job_inline
from tests.support.releases import (
    assert_check_is_repeated_unchanged,
    assert_opens_with_stored_numbers,
    read_row_files,
    unpack_release_with_old_intervals,
)

pytestmark = pytest.mark.usefixtures("one_thread")
COMMANDS = {
    "default": (
        *(*NETWORK, DEFAULT_METRICS, "dataset.limit=8"),
        "methods=[moxi_robust,moxi_fast,gradcam,random_0,mine.py:ours]",
    ),
    "sweep": ("-m", *NETWORK, "methods=[moxi_fast,gradcam]", "masking=zero,blur"),
}
MAP_EXPORTS = {
    "default/maps/mask_png_top4": ("what=mask", "top=4", "only=[moxi_fast]"),
    "default/maps/masked_png_flip": ("what=masked", "only=[moxi_robust]"),
    "default/maps/heat_npy": ("what=heat", "only=[gradcam,ours]"),
}
"""The arguments of `export`, by the directory that they write."""
CHECK = (*REEVALUATE, "baseline=default", "out=checks", "model.weights=pets.pth")


def write_runs():
    for command in (
        *(("run", *COMMANDS[out], f"out={out}") for out in COMMANDS),
        ("export", "out=default", "what=steps"),
        *(("export", "out=default", *arguments) for arguments in MAP_EXPORTS.values()),
        ("reevaluate", "promote=true", "baseline=default", "out=default"),
        CHECK,
    ):
        assert run_job_inline(*command) == 0


def list_maps(directory):
    return [Path(directory, x) for x in pq.read_table(f"{directory}/index")["path"].to_pylist()]


def read_maps(directory):
    rows = pq.read_table(f"{directory}/index").to_pylist()
    return {
        (row["fingerprint"], row["objective"], row["key"]): (
            np.load(path) if path.suffix == ".npy" else np.asarray(Image.open(path))
        )
        for row, path in zip(rows, list_maps(directory), strict=True)
    }


def read_steps():
    order = [(name, "ascending") for name in ("fingerprint", "objective", "key", "step")]
    return pq.read_table("default/steps").sort_by(order)


@pytest.fixture(autouse=True)
def stored_runs(without_report):
    with unpack_release_with_old_intervals("b0f71f69"):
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


def test_the_steps_are_exported_again_with_the_stored_values():
    stored = read_steps()
    assert stored.num_rows
    for only in ("only=[gradcam]", "only=[]"):
        assert run_job_inline("export", "out=default", "what=steps", only) == 0
        assert read_steps().select(stored.column_names) == stored


@pytest.mark.parametrize("directory", MAP_EXPORTS)
def test_a_repeated_export_keeps_the_stored_maps(directory):
    write_times = {path: path.stat().st_mtime_ns for path in list_maps(directory)}
    assert write_times
    assert run_job_inline("export", "out=default", *MAP_EXPORTS[directory]) == 0
    assert {path: path.stat().st_mtime_ns for path in list_maps(directory)} == write_times


@pytest.mark.parametrize("directory", MAP_EXPORTS)
def test_a_new_export_draws_the_stored_maps(directory):
    stored = read_maps(directory)
    shutil.rmtree(directory)
    assert run_job_inline("export", "out=default", *MAP_EXPORTS[directory]) == 0
    np.testing.assert_equal(read_maps(directory), stored)


def test_the_stored_regression_check_keeps_its_rows_and_its_quantities():
    assert_check_is_repeated_unchanged(CHECK, "checks")


def test_the_baseline_passes_a_new_regression_check():
    shutil.rmtree("checks")
    assert run_job_inline(*CHECK) == 0
    assert read_row_files("checks")
