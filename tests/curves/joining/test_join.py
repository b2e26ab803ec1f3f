"""A joined directory works like that of a single run."""

import gc
import shutil
from pathlib import Path

import fsspec
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from pixel_quorum.api import load_comparison
from pixel_quorum.core.storage import Storage, open_rows
from pixel_quorum.curves.joining import join_runs
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data import build_dataset
from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.runtime.run.reuse.lock import Lock
from tests.curves.joining.runs import (
    BOTH,
    N_IMAGES,
    OURS,
    assert_nothing_to_compute,
    list_files,
    read_rows,
    run,
    run_slices,
    save_image,
)
from tests.support.commands import run_job_inline
from tests.support.counting_s3 import serve_counting_s3
from tests.support.files import write_tar

pytestmark = pytest.mark.thorough


def aggregate(*arguments: str) -> None:
    assert run_job_inline("aggregate", "gallery=0", "resamples=50", *arguments) == 0


@pytest.mark.slow
def test_function_joined_with_baselines_has_the_paired_tests_of_a_single_run():
    run("single", "methods=[mine.py:ours,gradcam,random_0]")
    shutil.copytree("photos", "elsewhere/photos")
    run("baselines", "methods=[gradcam,random_0]", "model.label=theirs", data="elsewhere/photos")
    shutil.rmtree("elsewhere")
    run_slices(OURS)
    Path("part-0.log").write_text("A glob also matches the log of a task.")
    Path("channel.txt").rename("hidden.txt")  # The function would now fail.
    sources = list_files("[pb]a*/**/*")

    aggregate("out=all", "join=[part-*,baselines]")
    aggregate("out=single")

    assert list_files("[pb]a*/**/*") == sources
    assert read_rows("all") == read_rows("single")
    joined, single = (pq.read_table(f"{out}/comparisons.parquet") for out in ("all", "single"))
    assert len(single) and repr(joined.to_pylist()) == repr(single.to_pylist())
    assert run_job_inline("show", "out=all", "key=1", "only=[gradcam]", "dpi=20") == 0
    assert run_job_inline("verify", "out=all") == 0
    Path("hidden.txt").rename("channel.txt")
    assert_nothing_to_compute("all", "methods=[mine.py:ours,gradcam,random_0]")


@pytest.mark.slow
def test_repeat_adds_only_the_rows_by_which_the_sources_have_grown():
    run_slices()
    assert join_runs("all", ["part-*"]).n_added == 2 * N_IMAGES
    files = list_files("all/results/*")
    assert join_runs("all", ["*"]).n_added == 0
    save_image("photos/00.png", 10)  # It moves the later images to the other slice.
    run("part-0", "dataset.slice=0/2")
    assert "images were added or removed" in join_runs("shifted", ["part-*"]).gaps[0]
    run("part-1", "dataset.slice=1/2")
    result = join_runs("all", ["part-{0,1}/"])
    assert (result.n_added, result.gaps) == (2, [])
    assert files.items() < list_files("all/results/*").items()
    run("single")
    assert read_rows("all") == read_rows("single")
    assert run_job_inline("verify", "out=all") == 0


@pytest.mark.slow
def test_regression_check_covers_the_tars_of_all_sources_after_these_are_deleted():
    for number, keys in enumerate(("012", "345")):
        members = {f"{key}.png": Path(f"photos/{key}.png").read_bytes() for key in keys}
        write_tar(Path(f"tars/{number}.tar"), members)
        run(f"part-{number}", BOTH, "dataset.name=photos", data=f"tars/{number}.tar")
    join_runs("all", ["part-*"])
    for number in range(2):
        shutil.rmtree(f"part-{number}")
    common = ("baseline=main", "baselines=baselines", "plugins=[torch]")
    assert run_job_inline("reevaluate", "promote=true", "out=all", *common) == 0
    assert run_job_inline("reevaluate", "out=night", "model.weights=random", *common) == 0
    assert [row[:3] for row in read_rows("night")] == [row[:3] for row in read_rows("all")]
    assert_nothing_to_compute("all", BOTH, "dataset.name=photos", data="tars/*.tar")


@pytest.mark.slow
def test_stored_settings_cover_all_slices_after_a_run_of_another_method():
    run_slices()
    join_runs("all", ["part-*"])
    run("all", OURS)
    for settings in open_rows("all", CURVES).list_settings():
        assert len(list(build_dataset(settings).index())) == N_IMAGES


@pytest.mark.slow
def test_list_of_sweeps_gives_the_table_of_one_sweep():
    run_slices("-m", "masking=zero,blur")
    run("single", "-m", "masking=zero,blur")
    joined, single = load_comparison([Path("part-0"), "part-1"]), load_comparison("single")
    assert repr(joined) == repr(single)
    assert joined.aucs.column_names == single.aucs.column_names
    assert joined.rows["value"] == single.rows["value"]
    folder = Path(joined.out)
    del joined
    gc.collect()
    assert not folder.exists()


@pytest.mark.slow
def test_other_models_and_metrics_give_the_tables_of_one_directory():
    commands = [("metrics=[regions]",), ("metrics=[sparseness]",), ("model.name=test_convnext",)]
    for number, arguments in enumerate(commands):
        for out in ("single", f"part-{number}"):
            run(out, OURS, *arguments)
    joined = load_comparison(["part-*"])
    assert len(joined.aucs["model"].unique()) == 2
    assert repr(joined) == repr(load_comparison("single"))


def test_table_explains_a_gap_that_only_one_source_knows():
    for out, method in (("a", "gradcam"), ("b", "random_0")):
        run(out, f"methods=[{method}]", "metrics=[regions,sparseness]")
    assert "The measure sparseness needs scores" in repr(load_comparison(["a", "b"]))


@pytest.mark.slow
def test_last_rows_are_those_of_the_last_commands():
    run("part-0", OURS, "dataset.slice=0/3")
    run_slices()
    assert "1/3 and 2/3 for some results of ours" in join_runs("all", ["part-*"]).gaps[0]
    last = load_comparison("all", rows="last")
    assert last.rows["method"].to_pylist() == ["random_0"] * 2 * N_IMAGES
    assert "incomplete" not in last.protocol


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("completion", ["source", "joined source", "run"])
def test_missing_slice_marks_the_results_until_it_arrives(completion):
    run_slices()
    join_runs("all", ["part-0"])
    with pytest.warns(UserWarning, match=r"dataset\.slice=1/2"):
        assert "on 3 images (incomplete)" in load_comparison("all").protocol
    if completion == "run":
        run("all")
    else:
        join_runs("other", ["part-1"])
        assert not join_runs("all", ["part-1" if completion == "source" else "other"]).gaps
    assert "incomplete" not in load_comparison("all").protocol


def test_running_source_gives_a_marked_report_and_an_error(capsys):
    run_slices()
    with Lock(Storage("part-1"), wait_s=0), pytest.raises(RunError, match="unfinished"):
        aggregate("out=all", "join=[part-*]", "tracking=offline")
    assert "are new.\nwarning: The results are incomplete" in capsys.readouterr().out
    assert "part-1 has not finished" in Path("all/report/index.html").read_text()
    assert "(incomplete)" in Path("all/tables/results.tex").read_text()
    assert not Path("all/wandb").exists()
    assert join_runs("all", ["part-0"]).is_unfinished
    assert not join_runs("all", ["part-1"]).gaps


def test_source_that_lacks_requested_rows_is_unfinished():
    run_slices()
    (file,) = Path("part-1/results").iterdir()
    pq.write_table(pq.read_table(file).slice(2), file)
    assert "part-1 lacks 2 of its rows" in join_runs("a", ["part-*"]).gaps[0]
    n_rows = len(pq.read_table(file)) + 2
    file.unlink()
    assert f"part-1 lacks {n_rows} of its rows" in join_runs("c", ["part-*"]).gaps[0]
    with pytest.raises(RunError, match="no rows yet in part-1"):
        join_runs("d", ["part-1"])


@pytest.mark.parametrize("source", ["absent", "absent-*", "photos", "mine.py"])
def test_source_that_is_no_run_is_refused_before_anything_is_written(source):
    with pytest.raises(UsageError, match="run directory of"):
        join_runs("all", [source])
    assert not Path("all").exists()


def test_pattern_in_out_leads_to_the_setting_join():
    with pytest.raises(UsageError, match="join="):
        aggregate("out=part-*")


def test_only_the_given_samples_are_copied():
    run("single")
    join_runs("task", ["single"], samples={"photos": pa.array(["0", "2", "4"])})
    assert read_rows("task") == [row for row in read_rows("single") if row[0] in "024"]
    assert_nothing_to_compute("task", "dataset.slice=0/2")


def test_rows_of_the_first_release_keep_their_results():
    old = Path(__file__).parents[2] / "fixtures" / "old_run"
    run("new")
    assert not join_runs("all", [str(old), "new"]).gaps
    assert join_runs("all", [str(old), "new"]).n_added == 0
    expected = [x for out in (old, "new") for x in load_comparison(out).aucs["value"].to_pylist()]
    joined = load_comparison("all", rows="last").aucs["value"].to_pylist()
    assert sorted(joined) == pytest.approx(sorted(expected))


@pytest.mark.slow
def test_rows_travel_to_and_from_s3(monkeypatch):
    run_slices(BOTH)
    with serve_counting_s3() as (_, url):
        options = {"endpoint_url": url, "key": "test", "secret": "test"}
        monkeypatch.setitem(fsspec.config.conf, "s3", options)
        store = fsspec.filesystem("s3")
        store.mkdir("joined")
        store.put("part-1", "joined/part-1", recursive=True)
        assert not join_runs("s3://joined/all", ["part-0", "s3://joined/part-*"]).gaps
        assert not join_runs("all", ["s3://joined/all/"]).gaps
    assert read_rows("all") == sorted(read_rows("part-0") + read_rows("part-1"))
    assert_nothing_to_compute("all", BOTH)
