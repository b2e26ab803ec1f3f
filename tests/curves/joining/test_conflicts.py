"""A join never mixes two versions of a method or of an image."""

import json
import shutil
from itertools import count
from pathlib import Path

import pytest

from pixel_quorum.api import load_comparison
from pixel_quorum.attribution.methods.gradcam import GradCam
from pixel_quorum.attribution.metrics.regions import Regions
from pixel_quorum.core.storage import Storage, open_rows
from pixel_quorum.core.storage.gaps import list_gaps
from pixel_quorum.curves.joining import join_runs
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data.stored_images import ImageTable
from pixel_quorum.errors import UsageError
from tests.curves.joining.runs import (
    BOTH,
    METHOD,
    N_IMAGES,
    OURS,
    assert_nothing_to_compute,
    edit_method,
    read_rows,
    run,
    run_slices,
    save_image,
)
from tests.support.files import write_tar

pytestmark = pytest.mark.thorough

CHANGES = {
    "source": (edit_method, "two versions of ours. They differ in"),
    "file": (lambda: Path("channel.txt").write_text("1"), "behind ours. Its source is the same"),
    "image": (lambda: save_image("photos/2.png", 20), "two versions of 1 image, such as 2 in"),
}


def assert_refused(cause: str) -> None:
    with pytest.raises(UsageError, match=f"join: .*{cause}"):
        join_runs("refused", ["a", "b"])
    assert not read_rows("refused")


def list_shown_keys(out: str) -> str:
    return "".join(sorted(open_rows(out, CURVES).read(objective="deletion")["key"].to_pylist()))


@pytest.mark.slow
@pytest.mark.parametrize(("change", "cause"), CHANGES.values(), ids=CHANGES)
def test_two_versions_are_refused_unless_the_source_is_known_to_be_newer(change, cause):
    run("a", BOTH)
    for out in ("follows", "overwritten"):
        join_runs(out, ["a"])
    change()
    run("b", BOTH)
    assert_refused(cause)
    with pytest.raises(UsageError, match=cause):
        join_runs("overwritten", ["b"])
    assert read_rows("overwritten") == read_rows("a") != read_rows("b")

    join_runs("overwritten", ["b"], overwrite=True)
    run("a", BOTH)
    join_runs("follows", ["a"])
    for out in ("follows", "overwritten"):
        assert read_rows(out) == read_rows("b")
        assert list_shown_keys(out) == list_shown_keys("b")
        assert_nothing_to_compute(out, BOTH)


@pytest.mark.slow
def test_edit_is_compared_with_its_previous_version_and_can_be_undone():
    run_slices(OURS)
    join_runs("all", ["part-*"])
    original = read_rows("all")
    edit_method()
    run_slices(OURS)
    assert "dataset.slice=1/2" in join_runs("all", ["part-0"]).gaps[0]
    assert not join_runs("all", ["part-1"]).gaps
    assert load_comparison("all").edits["n"].to_pylist() == [N_IMAGES] * 2
    Path("mine.py").write_text(METHOD)
    run_slices(OURS)
    assert join_runs("all", ["part-*"]).edited == ["ours"]
    assert_nothing_to_compute("all", OURS)
    assert read_rows("all") == original


@pytest.mark.slow
def test_interrupted_join_changes_nothing_or_says_so_and_can_be_repeated(monkeypatch):
    run_slices(BOTH)
    join_runs("earlier", ["part-*"])
    Path("channel.txt").write_text("1")
    save_image("photos/2.png", 20)
    run_slices(BOTH)
    expected = sorted(read_rows("part-0") + read_rows("part-1"))
    earlier = read_rows("earlier"), ImageTable.load(Storage("earlier")).records
    write = Storage.write

    def join_until(out: str, n_writes: int) -> None:
        numbers = count()

        def write_or_stop(storage, path, content):
            if "/lock/" not in path and next(numbers) >= n_writes:
                raise KeyboardInterrupt
            write(storage, path, content)

        with monkeypatch.context() as patch:
            patch.setattr(Storage, "write", write_or_stop)
            join_runs(out, ["part-*"])

    for n_writes in count(1):
        out = shutil.copytree("earlier", f"all-{n_writes}")
        try:
            join_until(out, n_writes)
            break
        except KeyboardInterrupt:
            rows = read_rows(out)
            is_unchanged = (rows, ImageTable.load(Storage(out)).records) == earlier
            assert is_unchanged or list_gaps(open_rows(out, CURVES)) or rows == expected
        assert not join_runs(out, ["part-*"]).gaps
        assert read_rows(out) == expected
        assert len(list_shown_keys(out)) == 2 * N_IMAGES
    assert n_writes > 10


def test_other_method_on_another_version_of_an_image_is_refused():
    run("a")
    save_image("photos/2.png", 20)
    run("b", OURS)
    assert_refused("such as 2 in photos. Their bytes or labels differ")


def test_other_box_of_an_image_is_refused():
    Path("lists").mkdir()  # Other tests would find boxes that lie directly in a folder "test_*".
    for out, method, right in (("a", OURS, 16), ("b", "methods=[gradcam]", 30)):
        lines = [f"{n}.png,2,2,{right if n == 3 else 16},16\n" for n in range(N_IMAGES)]
        Path("lists/boxes.csv").write_text("".join(["path,xmin,ymin,xmax,ymax\n", *lines]))
        run(out, method, "metrics=[pointing]", "dataset.boxes=lists/boxes.csv")
    assert_refused("1 image, such as 3 in photos. Their annotations")


def raise_version(monkeypatch, component: type) -> None:
    monkeypatch.setattr(component, "version", getattr(component, "version", 1) + 1, raising=False)


@pytest.mark.parametrize("changed", [GradCam, Regions])
def test_rows_of_another_release_are_refused_under_any_label_of_the_model(changed, monkeypatch):
    run("a", "methods=[gradcam]", "dataset.slice=0/2", "model.label=theirs")
    raise_version(monkeypatch, changed)
    run("b", "methods=[gradcam]", "dataset.slice=1/2")
    assert_refused("two versions of gradcam. Its settings are equal")


@pytest.mark.slow
def test_metric_of_another_release_is_refused_for_a_function_at_another_path(monkeypatch):
    Path("theirs").mkdir()
    shutil.copy("mine.py", "theirs/mine.py")
    run("a", "methods=[theirs/mine.py:ours]")
    raise_version(monkeypatch, Regions)
    run("b", OURS)
    assert_refused("two versions of ours. Its settings are equal")


@pytest.mark.slow
def test_join_follows_a_source_into_a_new_release_once_its_old_rows_are_gone(monkeypatch):
    run_slices(BOTH)
    join_runs("all", ["part-*"])
    old_rows = read_rows("all")
    raise_version(monkeypatch, Regions)
    run("single", BOTH)
    with pytest.raises(UsageError, match="all and single have two versions"):
        join_runs("all", ["single"])
    with monkeypatch.context() as patch:  # The run stops before it removes the old rows.
        patch.setattr("pixel_quorum.core.storage.rewrite.supersede_fingerprints", lambda *_: 0)
        run("part-0", BOTH, "dataset.slice=0/2")
    with pytest.raises(UsageError, match="part-0 has two versions"):
        join_runs("all", ["part-*"])
    assert read_rows("all") == old_rows

    run_slices(BOTH)
    result = join_runs("all", ["part-0"])
    assert result.edited == ["ours", "random_0"] and "dataset.slice=1/2" in result.gaps[0]
    assert not join_runs("all", ["part-1"]).gaps
    assert read_rows("all") == read_rows("single")
    assert_nothing_to_compute("all", BOTH)


def test_patched_gradients_stay_recorded_and_are_not_mixed_with_others():
    run("a", "methods=[gradcam]")
    shutil.copytree("a", "b")
    orders = open_rows("a", CURVES).read()["order_fingerprint"].unique().to_pylist()
    Storage("a").write("a/code/patched-orders.json", json.dumps(orders).encode())
    assert_refused("A patch has changed its gradients")
    join_runs("all", ["a"])
    assert json.loads(Path("all/code/patched-orders.json").read_text()) == orders
    assert join_runs("all", ["b"], overwrite=True).n_added == 2 * N_IMAGES
    assert_nothing_to_compute("all", "methods=[gradcam]")


@pytest.mark.slow
def test_common_rows_reveal_a_change_if_the_trials_had_different_images():
    run("a", OURS, "metrics=[sparseness]")
    Path("photos/0.png").unlink()
    Path("channel.txt").write_text("1")
    run("b", OURS, "metrics=[sparseness]")
    assert_refused("two versions of its code")


@pytest.mark.slow
def test_old_rows_of_a_source_that_stopped_after_its_new_trial_are_refused():
    run("a", OURS)
    Path("channel.txt").write_text("1")
    run("b", OURS)
    shutil.copy("b/code/trials.json", "a/code/trials.json")
    assert_refused("In a, the code behind ours has changed")


def test_successful_row_replaces_a_failed_one():
    run("good")
    Path("photos/2.png").write_bytes(Path("photos/2.png").read_bytes()[:60])
    run("bad", "max_failed=1")
    join_runs("all", ["bad"])
    assert [row[0] for row in read_rows("all") if row[3] == "failed"] == ["2", "2"]
    assert join_runs("all", ["bad", "good"]).n_added == 2
    assert join_runs("all", ["bad"]).n_added == 0
    assert read_rows("all") == read_rows("good")


@pytest.mark.parametrize("noticed_in", ["a", "all"])
def test_removed_image_is_left_out_until_it_returns(noticed_in):
    run("a")
    join_runs("all", ["a"])
    Path("photos/2.png").rename("2.png")
    run(noticed_in)
    assert not join_runs("all", ["a"]).gaps
    assert list_shown_keys("all") == "01345"
    Path("2.png").rename("photos/2.png")
    run(noticed_in)
    join_runs("all", ["a"])
    assert list_shown_keys("all") == "012345"
    assert read_rows("all") == read_rows("a")


@pytest.mark.slow
def test_run_notices_an_image_that_changed_between_two_slices():
    run("part-0", "dataset.slice=0/2")
    save_image("photos/2.png", 20)
    run("part-1", "dataset.slice=1/2")
    join_runs("all", ["part-1", "part-0"])
    run("all")
    run("single")
    assert read_rows("all") == read_rows("single")


@pytest.mark.slow
def test_same_images_under_other_names_never_count_twice(caplog):
    run("a")
    write_tar(Path("0.tar"), {path.name: path.read_bytes() for path in Path("photos").iterdir()})
    run("b", "dataset.name=photos", data="0.tar")
    assert_refused("share 6 images under different names")
    run("c", "dataset.name=packed", data="0.tar")
    join_runs("all", ["a", "c"])
    assert "call their data sets photos and packed" in caplog.text


def test_renamed_images_are_refused_but_duplicates_within_a_data_set_are_kept():
    for number in range(N_IMAGES):
        save_image(f"photos/{number}.png", number // 2)
    run_slices()
    for source in ("part-0", "part-1"):
        join_runs("a", [source])
    assert list_shown_keys("a") == "012345"
    for path in list(Path("photos").iterdir()):
        path.rename(path.with_stem(f"new-{path.stem}"))
    run("b")
    assert_refused("under different names")
