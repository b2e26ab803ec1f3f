"""Results are marked as incomplete exactly until their rows arrive."""

import json
import re
import shutil
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from pixel_quorum.core.storage import RunDir, Storage, open_rows
from pixel_quorum.core.storage.gaps import lacks_rows, list_gaps
from pixel_quorum.core.storage.requests import SAMPLES_FILE
from pixel_quorum.core.storage.selections import Selection
from pixel_quorum.curves.joining import join_runs
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from tests.curves.joining.runs import BOTH, OURS, read_rows, run, run_slices, save_image

pytestmark = pytest.mark.thorough


def read_gaps(out: str, rows: str = "current") -> str:
    return " ".join(list_gaps(open_rows(out, CURVES, rows))).replace(f"{Path.cwd()}/", "")


def interrupt(out: str, how: str) -> None:
    for file in Path(out, "results").iterdir():
        pq.write_table(pq.read_table(file).slice(2), file)
    if how != "stopped":  # An earlier release has recorded a command only when it ended.
        Path(out, "scope/last.json").unlink()
        Path(out, "scope/requests-results.json").unlink()
    if how == "killed at once":
        shutil.rmtree(f"{out}/results")


@pytest.mark.sampled(every=2)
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


@pytest.mark.slow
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


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("how", ["stopped", "killed", "killed at once"])
def test_deleted_unfinished_source_counts_until_another_covers_its_slice(how):
    run_slices()
    shutil.copytree("part-1", "retry")
    interrupt("part-1", how)
    assert join_runs("all", ["part-*"]).is_unfinished
    shutil.rmtree("part-1")
    assert join_runs("all", ["part-*"]).gaps
    assert not join_runs("all", ["retry"]).gaps


@pytest.mark.slow
def test_slices_that_shifted_between_two_joins_stay_marked():
    run("part-0", "dataset.slice=0/2")
    join_runs("all", ["part-0"])
    save_image("photos/00.png", 10)
    run("later/part-1", "dataset.slice=1/2")
    run("unrelated", OURS)
    for source in ("later/part-1", "unrelated"):
        join_runs("all", [source])
        assert "images were added or removed" in read_gaps("all")
    run(shutil.copytree("all", "completed"))
    assert not read_gaps("completed")
    run("later/retry", "dataset.slice=0/2")
    assert not join_runs("all", ["later/retry"]).gaps


@pytest.mark.sampled(every=4)
@pytest.mark.parametrize(
    ("setting", "clause"),
    [
        ("target=3", "target is prediction in part-0, but 3 in part-1"),
        ("masking=blur", ": masking is Zero in part-0, but Blur in part-1"),
        ("dataset.limit=4", "dataset.limit is not set in part-0, but 4 in part-1"),
        ("methods.random_0.seed=7", "methods.random_0.seed is 0 in part-0, but 7 in part-1"),
        ("+model.preprocessing.crop_pct=0.5", "crop_pct is 0.95 in part-0, but 0.5 in part-1"),
    ],
)
def test_slices_with_other_settings_name_the_setting_and_both_values(setting, clause):
    run("part-0", "dataset.slice=0/2")
    run("part-1", "dataset.slice=1/2", setting)
    assert len(join_runs("all", ["part-*"]).gaps) == 2
    assert read_gaps("all").count(clause) == 2


@pytest.mark.slow
def test_a_slice_that_is_repeated_under_the_right_name_completes_the_join():
    shutil.copytree("photos", "val")
    run("part-0", "dataset.slice=0/2")
    run("part-1", "dataset.slice=1/2", data="val")
    join_runs("all", ["part-*"])
    assert "dataset.name is photos in part-0, but val in part-1" in read_gaps("all")
    run("part-1", "dataset.slice=1/2", "dataset.name=photos", data="val")
    n_source_rows = len(read_rows("part-1"))
    run("whole")
    for target in ("all", "new"):
        assert not join_runs(target, ["part-*"]).gaps
        assert read_rows(target) == read_rows("whole")
    assert len(read_rows("part-1")) == n_source_rows


@pytest.mark.slow
def test_the_slice_of_an_earlier_release_is_named_as_the_cause_of_an_overlap():
    sample = ("dataset.limit=6", "dataset.name=photos")
    run("elsewhere/new", *sample, "dataset.slice=1/2")
    shard = pq.read_table("elsewhere/new/results")["shard"][0].as_py()
    images = [[shard, path.stem] for path in sorted(Path("photos").iterdir())[::2]]
    earlier = [vars(Selection(name="photos", limit=6, seed=0)), "0/2", images]
    Path("old/scope").mkdir(parents=True)
    Storage("old").write(f"old/{SAMPLES_FILE}", json.dumps({"requests": [earlier]}).encode())
    run("old", *sample, "dataset.slice=0/2")
    with pytest.raises(UsageError, match=r"shares \d images? with the slice 0/2 .*old, .* 0\.6"):
        run("new", *sample, "dataset.slice=1/2")
    assert "drawn by version 0.6" in join_runs("all", ["old", "elsewhere/new"]).gaps[0]
    shutil.move("old", "elsewhere")
    run("again", *sample, "dataset.slice=0/2")
    run("new", *sample, "dataset.slice=1/2")
    assert not join_runs("both", ["again", "new"]).gaps


def test_a_new_slice_is_refused_until_an_overlapping_slice_of_another_division_is_renewed():
    run("half", "dataset.slice=0/2")
    save_image("photos/00.png", 10)
    for _ in range(2):
        with pytest.raises(UsageError, match=r"1/4 shares .* because images were added or removed"):
            run("quarter", "dataset.slice=1/4")
    assert not read_rows("quarter")
    run("elsewhere/quarter", "dataset.slice=1/4")
    gaps = join_runs("all", ["half", "elsewhere/quarter"]).gaps
    assert "images were added or removed" in " ".join(gaps)
    run("half", "dataset.slice=0/2")
    run("quarter", "dataset.slice=1/4")
    assert read_rows("quarter") == read_rows("elsewhere/quarter")


@pytest.mark.slow
def test_two_outdated_slices_can_be_renewed_one_after_the_other(caplog):
    run_slices()
    save_image("photos/00.png", 10)
    run_slices()
    assert len(re.findall(r"shares \d images? with the slice", caplog.text)) == 1
    assert not join_runs("all", ["part-*"]).gaps
