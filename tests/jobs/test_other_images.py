"""Partners and donors come from the whole split, and stored rows follow their changes."""

import io
import tarfile
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest

from pixel_quorum import load_comparison
from pixel_quorum.errors import UsageError
from tests.support import pets
from tests.support.commands import STATEMENTS, run_job_inline

pytestmark = [pytest.mark.usefixtures("one_thread"), pytest.mark.thorough]
CATS, DOGS = ([f"{name}{number}" for number in range(12)] for name in ("cat", "dog"))
MOSAIC = ("metrics=[mosaic]",)
DONORS = ("metrics=[regions]", "masking=donors", "masking.count=1")


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write_tar(path, keys, redrawn=None, *, labelled=True):
    """Write the picture that each key names. `redrawn` gives some keys a new picture of a class."""
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    with tarfile.open(path, "w:gz" if path.endswith(".gz") else "w") as tar:
        for key in keys:
            name, file = (redrawn or {}).get(key, key[:3]), io.BytesIO()
            rng = np.random.default_rng([*key.encode(), key in (redrawn or {})])
            pets.draw_pet(name, rng)[0].save(file, "PNG")
            members = {"png": file.getvalue(), "cls": b"0" if name == "cat" else b"1"}
            for extension in members if labelled else ["png"]:
                member = tarfile.TarInfo(f"{key}.{extension}")
                member.size = len(members[extension])
                tar.addfile(member, io.BytesIO(members[extension]))


def run(*settings, data="tars", out="run"):
    """Return the rows of a directory after a command, by their key, method and objective."""
    common = ("dataset.name=pets", "methods=[saliency]", "label_check=skip", "cluster.actors=0")
    assert (
        run_job_inline("run", data, *pets.SETTINGS, *STATEMENTS, *common, *settings, f"out={out}")
        == 0
    )
    rows = pq.read_table(f"{out}/results").to_pylist()
    return {(row["key"], row["method"], row["objective"]): row for row in rows}


def assert_same_results(rows, expected):
    assert rows.keys() == expected.keys()
    for name, row in rows.items():
        assert row["mosaic_keys"] == expected[name]["mosaic_keys"]
        assert row["content"] == expected[name]["content"]
        assert row["value"] == pytest.approx(expected[name]["value"], abs=1e-5)


def list_recomputed(before, after):
    return {name[0] for name in before if before[name] != after[name]}


@pytest.mark.sampled(every=2)
@pytest.mark.usefixtures("without_report")
@pytest.mark.parametrize("settings", [MOSAIC, DONORS])
def test_one_archive_for_each_class_gives_the_rows_of_one_tar(settings):
    write_tar("tars/all.tar", CATS + DOGS)
    write_tar("archives/a.tar.gz", DOGS)
    write_tar("archives/b.tar.gz", CATS[::-1])
    assert_same_results(run(*settings, data="archives", out="archived"), run(*settings))


@pytest.mark.slow
@pytest.mark.usefixtures("without_report")
def test_three_unlabelled_images_of_another_class_suffice():
    write_tar("tars/all.tar", [*(f"cat{x}" for x in range(150)), *DOGS[:3]], labelled=False)
    rows = run(*MOSAIC, "dataset.limit=4", "dataset.seed=null")
    assert [sorted(row["mosaic_keys"]) for row in rows.values()] == [DOGS[:3]] * 4


@pytest.mark.slow
@pytest.mark.usefixtures("without_report")
@pytest.mark.parametrize("new_class", ["dog", "cat"])
def test_a_changed_image_recomputes_only_the_mosaics_that_show_it(new_class, capsys):
    write_tar("tars/cats.tar", CATS)
    write_tar("tars/dogs.tar", DOGS)
    before = run(*MOSAIC)
    write_tar("tars/dogs.tar", DOGS, {"dog0": new_class})
    after = run(*MOSAIC)
    rows = [*before.values(), *after.values()]
    showing = {row["key"] for row in rows if "dog0" in (row["key"], *row["mosaic_keys"])}
    assert 1 < len(showing) < 12
    assert f"{len(showing)} rows of {len(showing)} changed samples" in capsys.readouterr().out
    assert_same_results(after, run(*MOSAIC, out="fresh"))


@pytest.mark.slow
@pytest.mark.usefixtures("without_report")
def test_a_finished_run_with_a_cached_plan_notices_a_tar_beyond_its_limit():
    model = ("model=timm", "model.name=test_resnet", "model.weights=random")
    settings = (*DONORS, "dataset.limit=4", "dataset.seed=null", "players.grid=2")
    arguments = ("tars", *model, *settings, "methods=[random_0]", "label_check=skip", "out=run")
    write_tar("tars/cats.tar", CATS)
    contents = []
    for redrawn in ({}, dict.fromkeys(DOGS, "dog")):
        write_tar("tars/dogs.tar", DOGS, redrawn)
        assert run_job_inline("run", *arguments, "cluster.actors=0") == 0
        assert Path("run/finished.json").exists()
        contents.append(set(pq.read_table("run/results")["content"].to_pylist()))
    assert contents[0].isdisjoint(contents[1])


@pytest.mark.slow
@pytest.mark.usefixtures("without_report")
def test_an_order_is_not_reused_after_its_donor_has_changed():
    settings = (*DONORS, "methods=[moxi_insertion]")
    write_tar("tars/cats.tar", CATS)
    write_tar("tars/dogs.tar", DOGS)
    before = run(*settings)
    write_tar("tars/dogs.tar", DOGS, dict.fromkeys(DOGS[:6], "dog"))
    run(*settings, "metrics=[sparseness]")
    kept = pq.read_table("run/results", filters=[("judge", "==", "regions")])["key"].to_pylist()
    fresh = run(*settings, out="fresh")
    same = [name[0] for name in before if before[name]["content"] == fresh[name]["content"]]
    assert sorted(kept) == sorted(same)
    assert 6 < len(same) < 18


@pytest.mark.slow
def test_mosaics_with_a_replaced_partner_stay_out_of_tables_until_they_are_computed_again():
    def count_images():
        assert run_job_inline("aggregate", "out=run") == 0
        table = load_comparison("run").table.to_pylist()
        return [record["mosaic/n"] for record in table if record.get("mosaic/n")]

    write_tar("tars/cats.tar", CATS)
    write_tar("tars/dogs.tar", DOGS)
    rows = run(*MOSAIC).values()
    n_unchanged = sum("dog0" not in (row["key"], *row["mosaic_keys"]) for row in rows)
    write_tar("tars/dogs.tar", DOGS, {"dog0": "dog"})
    run(*MOSAIC, "methods=[input_x_gradient]")
    run("metrics=[regions]")  # It compares the old rows too, but cannot check their partners.
    assert n_unchanged < 23
    assert count_images() == [n_unchanged] * 2
    run(*MOSAIC)
    assert count_images() == [24] * 2


@pytest.mark.slow
@pytest.mark.usefixtures("without_report")
def test_each_split_keeps_its_own_partners(capsys):
    write_tar("tars/train/0.tar", CATS[:6] + DOGS[:6])
    write_tar("tars/test/0.tar", CATS[6:] + DOGS[6:])
    rows = run("-m", *MOSAIC, "dataset.split=train,test")
    assert len(rows) == 24
    assert all(set(row["mosaic_shards"]) == {row["shard"]} for row in rows.values())
    capsys.readouterr()
    run(*MOSAIC, "dataset.split=train")
    assert "nothing to compute" in capsys.readouterr().out


@pytest.mark.slow
def test_a_join_takes_different_tars_but_no_second_mosaic_of_an_image():
    for part in range(2):
        write_tar(f"tars/{part}.tar", CATS[part::2] + DOGS[part::2])
        run(*MOSAIC, data=f"tars/{part}.tar", out=f"part{part}")
    assert run_job_inline("aggregate", "out=joined", "join=[part0,part1]") == 0
    assert load_comparison("joined").table["mosaic/n"].to_pylist() == [24]
    run(*MOSAIC, "methods=[input_x_gradient]", out="whole")
    with pytest.raises(UsageError, match="mosaic partners or donors differ"):
        run_job_inline("aggregate", "out=mixed", "join=[part0,whole]")


@pytest.mark.usefixtures("without_report")
def test_images_of_one_label_are_refused_before_any_row_under_donors():
    write_tar("tars/cats.tar", CATS)
    with pytest.raises(UsageError, match="needs donors with another label"):
        run(*DONORS)
