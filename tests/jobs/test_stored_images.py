"""Later commands find a run's images through its table, and notice when they have changed."""

import os
import shutil
from pathlib import Path

import pyarrow.parquet as pq
import pytest

import pixel_quorum
from pixel_quorum.data.packers import inspection
from pixel_quorum.errors import RunError, UsageError
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.files import write_tar

pytestmark = pytest.mark.usefixtures("one_thread", "without_report")
NAMES = ["cat", "dog"] * 6
SOURCES = {"folder": "photos", "list": "list.csv", "tar": "pets.tar"}
FIRST_KEYS = {"folder": "cat/000", "list": "photos/cat/000", "tar": "cat/000"}


def write_sources(labels=NAMES, camera="old"):
    lines, members = ["path,label,patient_id,signature"], {}
    for i, (name, label) in enumerate(zip(NAMES, labels, strict=True)):
        key = f"{name}/{i:03}"
        lines.append(f"photos/{key}.png,{label},P{i // 2},{camera}")
        members[f"{key}.png"] = Path(f"photos/{key}.png").read_bytes()
        members[f"{key}.cls"] = b"%d" % (label == "dog")
        members[f"{key}.json"] = b'{"patient_id": %d, "signature": "%b"}' % (
            i // 2,
            camera.encode(),
        )
    Path("list.csv").write_text("\n".join(lines) + "\n")
    write_tar(Path("pets.tar"), members)


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    pets.save_pets(Path("photos"), [{"name": name} for name in NAMES], with_boxes=False)
    write_sources()


def run(source, *settings, out="run"):
    model = (*pets.SETTINGS, "plugins=[tests]", "label_check=skip")
    assert run_job_inline("run", source, *model, "methods=[saliency]", f"out={out}", *settings) == 0


def show(source):
    return "show", f"key={FIRST_KEYS[source]}", "file=cat.png", "dpi=20"


def read_scores(**options):
    return pixel_quorum.load_comparison("run", **options).scores


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("source", ["folder", "list"])
def test_later_commands_do_not_list_the_images_again(source, monkeypatch):
    run(SOURCES[source])
    monkeypatch.setattr(inspection, "_stat_image", lambda _: pytest.fail("They were listed."))
    assert set(read_scores()["class_name"].to_pylist()) == {"cat", "dog"}
    Path("elsewhere").mkdir()
    monkeypatch.chdir("elsewhere")
    assert run_job_inline(*show(source), "out=../run") == 0


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("source", ["list", "tar"])
def test_corrected_attributes_are_followed_and_corrected_labels_need_the_run(source):
    run(SOURCES[source])
    write_sources(camera="new")
    assert set(read_scores()["signature"].to_pylist()) == {"new"}
    write_sources(["dog", *NAMES[1:]])
    for command in (("aggregate",), ("select", "keys=keys.txt"), ("export",), show(source)):
        with pytest.raises(UsageError, match=r"labels of 1 image .*cat/000"):
            run_job_inline(*command, "out=run")
    assert all(read_scores(rows="all")["correct"].to_pylist())
    run(SOURCES[source])
    assert {x["key"] for x in read_scores().to_pylist() if not x["correct"]} == {FIRST_KEYS[source]}


def test_a_replaced_image_is_noticed_but_a_copied_image_is_not():
    run("photos")
    os.utime("photos/cat/000.png", (1, 1))
    assert len(read_scores()) == 2 * len(NAMES)
    shutil.copy("photos/cat/002.png", "photos/cat/000.png")
    with pytest.raises(UsageError, match="cat/000 has other pixels"):
        read_scores()


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("is_copied", [False, True])
def test_a_file_that_moves_to_another_class_has_a_changed_label(is_copied):
    run("photos")
    Path("photos/cat/002.png").rename("photos/cat/renamed.png")
    assert len(read_scores()) == 2 * len(NAMES)
    with pytest.raises(RunError, match="2 changed in results"):
        run_job_inline("verify", "out=run")
    Path("photos/cat/000.png").rename("photos/dog/000.png")
    if is_copied:
        os.utime("photos/dog/000.png", (1, 1))
    with pytest.raises(UsageError, match="cat/000 has other labels, and is now dog/000"):
        read_scores()
    run("photos")
    assert {x["key"] for x in read_scores().to_pylist() if not x["correct"]} == {"dog/000"}
    assert run_job_inline("verify", "out=run") == 0


def test_new_pixels_are_noticed_in_an_image_with_two_labels():
    lines = [f'photos/{key}.png,"[1, 0]"' for key in ("cat/000", "dog/001")]
    Path("both.csv").write_text("\n".join(["path,label", *lines]))
    run("both.csv", "model.output=sigmoid")
    os.utime("photos/dog/001.png", (1, 1))
    assert len(read_scores()) == 4
    shutil.copy("photos/cat/002.png", "photos/cat/000.png")
    with pytest.raises(UsageError, match=r"pixels of 1 image .*cat/000"):
        run_job_inline("export", "out=run", "what=masked", "top=1")


@pytest.mark.parametrize("source", ["folder", "tar"])
def test_verify_fails_for_changed_and_for_unreachable_images(source):
    run(SOURCES[source])
    shutil.copy("photos/cat/002.png", "photos/cat/000.png")
    write_sources()
    with pytest.raises(RunError, match=r"not whole: 2 changed in results\."):
        run_job_inline("verify", "out=run")
    run(SOURCES[source])
    Path("moved").mkdir()
    moved = Path(SOURCES[source]).rename(Path("moved", SOURCES[source]))
    with pytest.raises(RunError, match=r"not whole: 24 unreachable in results\."):
        run_job_inline("verify", "out=run")
    assert run_job_inline("verify", "out=run", f"shards={moved}") == 0


def test_only_a_resumed_run_reuses_the_copy_of_a_command():
    def hash_first_image(out):
        run("pipe:sh fetch.sh", "dataset.allow_pipe=true", out=out)
        rows = pq.read_table(f"{out}/results", filters=[("key", "=", "cat/000")])
        return rows["image_hash"][0]

    Path("fetch.sh").write_text("echo >> calls.txt; cat pets.tar")
    first = hash_first_image("first")
    shutil.copy("photos/cat/002.png", "photos/cat/000.png")
    write_sources()
    assert hash_first_image("first") == first != hash_first_image("second")
    assert Path("calls.txt").read_text() == "\n\n"


@pytest.mark.parametrize("flags", [(), ("-m", "masking=zero,mean")])
def test_two_tars_with_one_name_do_not_share_the_default_directory(flags):
    Path("other").mkdir()
    shutil.copy("pets.tar", "other/pets.tar")
    settings = (*pets.SETTINGS, "plugins=[tests]", "label_check=skip", "methods=[random_0]")
    assert run_job_inline("run", "pets.tar", *settings) == 0
    with pytest.raises(UsageError, match="runs/pets already has results"):
        run_job_inline("run", "other/pets.tar", *settings, *flags)


@pytest.mark.slow
@pytest.mark.parametrize("source", ["list", "tar"])
def test_a_usual_column_gives_the_subjects_also_once_the_images_are_gone(source):
    def read_bounds(out="run"):
        return pixel_quorum.load_comparison(out).aucs["value_low"].to_pylist()

    for identity in ("patient_id", "none"):
        run(SOURCES[source], f"dataset.identity={identity}", out=identity)
    run(SOURCES[source])
    bounds = read_bounds()
    assert bounds == read_bounds("patient_id") != read_bounds("none")
    if source == "tar":  # Only an aggregation reads the JSON in a tar.
        assert run_job_inline("aggregate", "out=run", "gallery=0") == 0
    Path(SOURCES[source]).unlink()
    assert read_bounds() == bounds
    subjects = pq.read_table("run/annotations.parquet")["subject"]
    assert len(subjects.drop_null().unique()) == len(NAMES) // 2


def test_moved_images_are_missed_aloud_and_found_through_shards(caplog):
    run("photos")
    Path("photos").rename("moved")
    with pytest.raises(UsageError, match="shards=<path>"):
        run_job_inline(*show("folder"), "out=run")
    assert "cannot be read" in caplog.text
    assert run_job_inline(*show("folder"), "out=run", "shards=moved") == 0
