"""Open the run directories that earlier releases have written."""

import json
import shutil
import tarfile
from contextlib import chdir, contextmanager
from pathlib import Path
from unittest.mock import patch

import pyarrow.parquet as pq
import pytest
from filelock import FileLock

import pixel_quorum
from pixel_quorum.analysis.statistics import means
from pixel_quorum.curves.analysis import row_values
from tests.support.commands import run_job_inline
from tests.support.processes import ROOT


def get_archive_path(commit: str) -> Path:
    return ROOT / "tests" / "fixtures" / f"release_{commit}.tar.xz"


@contextmanager
def use_released_draws():
    """Compute intervals as the releases did: by the images' full names, without an unseen tail."""
    with (
        patch.object(row_values, "_number_repeated_keys", iter),
        patch.object(means, "TAIL_REACH", 0),
    ):
        yield


@contextmanager
def unpack_archive(commit: str, archive_path: Path | None = None):
    """Work in the directory in which a release's archive was made, whose path its files hold."""
    directory = Path(f"/tmp/pixel-quorum-{commit}")
    with FileLock(f"{directory}.lock"):
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(mode=0o700)
        with tarfile.open(archive_path or get_archive_path(commit)) as archive:
            archive.extractall(directory)
        with chdir(directory):
            yield
        shutil.rmtree(directory)


@contextmanager
def unpack_release_with_old_intervals(commit: str):
    """Work in the archive of a release before 0.8.0, and compute intervals as that release did."""
    with unpack_archive(commit), use_released_draws():
        yield


def read_row_files(out):
    return {path: path.read_bytes() for path in Path(out, "results").rglob("*.parquet")}


def list_numbers(summary):
    """Leave out the deletion's `flip`, which releases averaged over each method's own images."""
    return {
        (row["method"], row["objective"], row["masking"], row["judge"], column): value
        for row in summary.to_pylist()
        for column, value in row.items()
        if isinstance(value, int | float) and (column, row["objective"]) != ("flip", "deletion")
    }


def approximate_stored(numbers):
    """Allow for the rounding of earlier releases, which summed the bootstrap's draws in float32."""
    return pytest.approx(numbers, rel=1e-6, abs=2**-23, nan_ok=True)


def assert_has_numbers(summary, stored):
    before, after = list_numbers(stored), list_numbers(summary)
    assert before and len(summary) == len(stored)
    assert {key: after[key] for key in before} == approximate_stored(before)


def read_files():
    return {path: path.read_bytes() for path in Path().rglob("*") if path.is_file()}


def assert_opens_with_stored_numbers(out, plugins=()):
    files = read_files()
    result = pixel_quorum.load_comparison(out, plugins=plugins)
    assert result.rows.num_rows == pq.read_table(f"{out}/results").num_rows
    assert_has_numbers(result.aucs, pq.read_table(f"{out}/summary.parquet"))
    assert run_job_inline("verify", f"out={out}") == 0
    assert read_files() == files


def assert_audit_is_repeated_unchanged(command):
    def read_rows():
        return {path: path.read_bytes() for path in Path("audit").glob("*/*.parquet")}

    rows, stored = read_rows(), pq.read_table("audit/audit.parquet")
    assert rows
    assert run_job_inline(*command) == 0
    assert read_rows() == rows
    assert pq.read_table("audit/audit.parquet") == stored


def read_quantities(out):
    quantities = json.loads(Path(out, "verdict.json").read_text())["quantities"]
    return {(quantity["kind"], quantity["subject"]): quantity for quantity in quantities}


def assert_check_is_repeated_unchanged(command, out):
    files, stored = read_row_files(out), read_quantities(out)
    assert files and stored
    Path(out, "verdict.json").unlink()
    assert run_job_inline(*command) == 0
    assert read_row_files(out) == files
    repeated = read_quantities(out)
    assert repeated.keys() == stored.keys()
    for title, quantity in stored.items():
        assert repeated[title] == pytest.approx(quantity, abs=1e-6)


def is_scored_in_another_box(row):
    """Earlier releases have scored the heatmap of a wrong prediction in the box of the label."""
    return row["measure"] in ("pointing", "energy") and row["target"] != row["label"]
