"""The script that pins a release writes what the tests of a release read."""

import tarfile
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from tests.migrations.test_release_d8debf47 import N_ROWS, write_runs
from tests.support.pin_release import write_archive
from tests.support.releases import get_archive_path, unpack_archive


def list_run_files(archive_path):
    """List the files at the top of each directory, whose names are not random."""
    with tarfile.open(archive_path) as archive:
        return {entry.name for entry in archive if entry.name.count("/") == 1 and entry.isfile()}


@pytest.mark.slow
def test_a_new_archive_has_the_files_and_the_rows_of_the_stored_archive(tmp_path, one_thread):
    path = tmp_path / "new.tar.xz"
    write_archive("00000000", write_runs, path)
    # A search has optimised these curves, so no method is the best, and none is compared with it.
    missing = list_run_files(get_archive_path("d8debf47")) - list_run_files(path)
    assert missing == {"estimates/comparisons.parquet"}
    assert path.stat().st_size < 400_000
    with unpack_archive("00000000", path):
        assert {out: pq.read_table(f"{out}/results").num_rows for out in N_ROWS} == N_ROWS
        assert Path("joined/scope/joined-inputs.json").exists() and not Path("promoted").exists()
