"""Results are marked as incomplete exactly until their rows arrive."""

import shutil
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from pipeline.core.storage import RunDir, open_rows
from pipeline.core.storage.scope import list_join_gaps
from pipeline.curves.joining import join_runs
from pipeline.curves.joining.gaps import lacks_rows
from pipeline.curves.rows import CURVES
from tests.curves.joining.runs import BOTH, OURS, run, run_slices, save_image

pytestmark = pytest.mark.thorough


def read_gaps(out: str, rows: str = "current") -> str:
    return " ".join(list_join_gaps(open_rows(out, CURVES, rows)))


def interrupt(out: str, how: str) -> None:
    for file in Path(out, "results").iterdir():
        pq.write_table(pq.read_table(file).slice(2), file)
    if how != "stopped":
        Path(out, "scope/last.json").unlink()
    if how == "killed at once":
        shutil.rmtree(f"{out}/results")


@pytest.mark.parametrize("how", ["stopped", "killed"])
def test_unfinished_target_is_marked_until_its_command_is_repeated(how):
    run("baselines")
    run("mine", OURS)
    interrupt("mine", how)
    for _ in range(2):
        assert join_runs("mine", ["baselines"]).is_unfinished
        assert "results of ours" in read_gaps("mine")
    assert join_runs("copy", ["mine"]).is_unfinished
    run("mine", OURS)
    assert not read_gaps("mine")
    assert not join_runs("mine", ["baselines"]).gaps
    assert not join_runs("copy", ["mine"]).gaps


def test_run_unmarks_only_the_results_that_it_completes():
    run("part-0", BOTH, "dataset.slice=0/2")
    join_runs("all", ["part-0"])
    run("all")
    assert not read_gaps("all", "last")
    run("all", OURS, "dataset.limit=2")
    assert "1/2 for some results of ours." in read_gaps("all")
    assert lacks_rows(RunDir("all", CURVES))
    run("all", OURS, "dataset.slice=1/2")
    assert not lacks_rows(RunDir("all", CURVES))


@pytest.mark.parametrize("how", ["stopped", "killed", "killed at once"])
def test_deleted_unfinished_source_counts_until_another_covers_its_slice(how):
    run_slices()
    shutil.copytree("part-1", "retry")
    interrupt("part-1", how)
    assert join_runs("all", ["part-*"]).is_unfinished
    shutil.rmtree("part-1")
    assert join_runs("all", ["part-*"]).gaps
    assert not join_runs("all", ["retry"]).gaps


def test_slices_that_shifted_between_two_joins_stay_marked():
    run("part-0", "dataset.slice=0/2")
    join_runs("all", ["part-0"])
    save_image("photos/00.png", 10)
    run("part-1", "dataset.slice=1/2")
    run("unrelated", OURS)
    for source in ("part-1", "unrelated"):
        join_runs("all", [source])
        assert "images were added or removed" in read_gaps("all")
    run(shutil.copytree("all", "completed"))
    assert not read_gaps("completed")
    run("retry", "dataset.slice=0/2")
    assert not join_runs("all", ["retry"]).gaps
