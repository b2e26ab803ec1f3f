"""Later commands find a run's images through its table, and notice when they have changed."""

import os
import shutil
from pathlib import Path

import pyarrow.parquet as pq
import pytest

import pixel_quorum
from pixel_quorum.data.packers import inspection
from pixel_quorum.errors import UsageError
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


@pytest.mark.parametrize("source", ["folder", "list"])
def test_later_commands_do_not_list_the_images_again(source, monkeypatch):
    run(SOURCES[source])
    monkeypatch.setattr(inspection, "_stat_image", lambda _: pytest.fail("They were listed."))
    assert set(read_scores()["class_name"].to_pylist()) == {"cat", "dog"}
    Path("elsewhere").mkdir()
    monkeypatch.chdir("elsewhere")
    assert run_job_inline(*show(source), "out=../run") == 0


@pytest.mark.parametrize("source", ["list", "tar"])
def test_corrected_attributes_are_followed_and_corrected_labels_need_the_run(source):
    run(SOURCES[source])
    write_sources(camera="new")
    assert set(read_scores()["signature"].to_pylist()) == {"new"}
    write_sources(["dog", *NAMES[1:]])
    for command in (("aggregate",), ("select", "keys=keys.txt"), ("export",), show(source)):
        with pytest.raises(UsageError, match=r"1 image .*cat/000"):
            run_job_inline(*command, "out=run")
    assert all(read_scores(rows="all")["correct"].to_pylist())
    run(SOURCES[source])
    assert {x["key"] for x in read_scores().to_pylist() if not x["correct"]} == {FIRST_KEYS[source]}


def test_a_replaced_image_is_noticed_but_a_copied_image_is_not():
    run("photos")
    os.utime("photos/cat/000.png", (1, 1))
    assert len(read_scores()) == 2 * len(NAMES)
    shutil.copy("photos/cat/002.png", "photos/cat/000.png")
    with pytest.raises(UsageError, match="cat/000"):
        read_scores()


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
