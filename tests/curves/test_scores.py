"""The tidy table of scores equals what a plain loop reads from the raw files and rows."""

import json
from contextlib import chdir
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import torch
from PIL import Image
from torch import nn

from pixel_quorum import load_comparison
from tests.support.commands import run_job_inline
from tests.support.files import encode, write_tar

pytestmark = pytest.mark.usefixtures("one_thread")
SIDE, N_IMAGES, CLASSES = 16, 6, ["cat", "dog", "owl"]
CODE = "def mine(model, images, targets, alpha=1.0):\n    return (images[:, 0] + 2) ** alpha\n"
SETTINGS = (
    *("data.tar", "model=module", f"model.name={__name__}.build_network", "model.weights=net.pth"),
    f"model.preprocessing={{input_size:[3,{SIDE},{SIDE}],mean:[0.5,0.5,0.5],std:[0.5,0.5,0.5]}}",
    *("model.preprocessing.crop_pct=1.0", "players.grid=2", "label_check=skip", "out=out"),
    *("dataset.class_names=classes.txt", "methods=[mine.py:mine,random_0]"),
)
PIXELS = np.random.default_rng(0).integers(0, 256, (N_IMAGES, SIDE, SIDE, 3), np.uint8)


def build_network():
    torch.manual_seed(0)
    network = nn.Sequential(nn.Conv2d(3, 4, 4, 4), nn.Tanh(), nn.Flatten(), nn.Linear(64, 3))
    network[-1].weight.data *= 5
    return network.eval()


def list_boxes(number):
    return [[0, 0, 4 + number, 8], [2, 4, 12, 16]]


def mark_boxes(number):
    inside_HW = np.zeros((SIDE, SIDE), bool)
    for left, top, right, bottom in list_boxes(number):
        inside_HW[top:bottom, left:right] = True
    return inside_HW


def encode_png(pixels):
    return encode(Image.fromarray(pixels), "PNG")


def write_data(camera="old"):
    members = {}
    for number, pixels_HWC in enumerate(PIXELS):
        record = {"boxes": list_boxes(number), "camera": camera, "age": number, "value": "007"}
        members[f"{number}.png"] = encode_png(pixels_HWC)
        members[f"{number}.cls"] = str(number % 3).encode()
        members[f"{number}.json"] = json.dumps(record).encode()
    write_tar(Path("data.tar"), members)


@pytest.fixture(autouse=True)
def in_project(tmp_path):
    with chdir(tmp_path):
        write_data()
        (tmp_path / "mine.py").write_text(CODE)
        (tmp_path / "classes.txt").write_text("\n".join(CLASSES))
        torch.save(build_network().state_dict(), "net.pth")
        yield


def compute_probabilities():
    with torch.no_grad():
        images_BCHW = torch.tensor(PIXELS).permute(0, 3, 1, 2) / 127.5 - 1
        return build_network()(images_BCHW).softmax(1).numpy()


def read_scores():
    return pq.read_table("out/scores.parquet").to_pylist()


@pytest.mark.slow
def test_a_sweep_has_the_typed_names_and_the_facts_of_each_image():
    metrics = "metrics=[regions,imputed,pointing]"
    sweep = "methods.mine.alpha=0.5,2", "target=prediction,label"
    assert run_job_inline("run", "-m", *SETTINGS, metrics, *sweep) == 0
    scores, probability_BK = read_scores(), compute_probabilities()

    assert load_comparison("out").scores.to_pylist() == scores
    raw = {
        (row["fingerprint"], row["key"], row["objective"]): row
        for row in pq.read_table("out/results").to_pylist()
    }
    assert len(scores) == len(raw) == N_IMAGES * 3 * 3 * 2 * 2
    assert {row["metric"] for row in scores} == {"regions", "imputed", "pointing"}
    assert {(row["method"], row["sweep.methods.mine.alpha"]) for row in scores} == {
        *(("mine", 0.5), ("mine", 2), ("random_0", None))
    }
    assert {row["correct"] for row in scores} == {True, False}
    for row in scores:
        number = int(row["key"])
        label, prediction = number % 3, probability_BK[number].argmax()
        target = {"label": label, "prediction": prediction}[row["target_kind"]]
        assert row["sweep.target"] == row["target_kind"]
        assert row["value"] == raw[row["fingerprint"], row["key"], row["objective"]]["value"]
        assert (row["class_name"], row["target_name"]) == (CLASSES[label], CLASSES[target])
        assert row["correct"] == (label == prediction)
        assert row["confidence"] == pytest.approx(probability_BK[number, target], abs=1e-5)
        assert row["object_share"] == pytest.approx(mark_boxes(number).mean())
        assert (row["camera"], row["age"], row["json.value"]) == ("old", number, "007")
        assert row["more_is_better"] == (
            row["objective"] == "insertion" or row["metric"] == "pointing"
        )


def test_attributes_follow_a_corrected_shard_and_outlive_the_data(tmp_path):
    assert run_job_inline("run", *SETTINGS, "metrics=[regions]") == 0
    write_data(camera="newer")
    assert run_job_inline("aggregate", "out=out") == 0
    assert {row["camera"] for row in read_scores()} == {"newer"}

    scores = read_scores()
    (tmp_path / "data.tar").unlink()
    assert run_job_inline("aggregate", "out=out", "subset=correct") == 0
    assert read_scores() == [row for row in scores if row["correct"]]
    assert load_comparison("out").scores.to_pylist() == scores


def test_masks_give_the_size_of_the_object(tmp_path):
    (tmp_path / "masks").mkdir()
    for number in range(N_IMAGES):
        mask_HW = 255 * mark_boxes(number).astype(np.uint8)
        mask_HW[12:] = 0
        (tmp_path / "masks" / f"{number}.png").write_bytes(encode_png(mask_HW))
    assert run_job_inline("run", *SETTINGS, "metrics=[mask_energy]", "masks.folder=masks") == 0
    for row in read_scores():
        assert row["object_share"] == mark_boxes(int(row["key"]))[:12].sum() / SIDE**2


def test_rows_without_a_confidence_take_it_from_their_curves(tmp_path):
    assert run_job_inline("run", *SETTINGS, "metrics=[pointing,regions]", "report=false") == 0
    for path in (tmp_path / "out/results").rglob("*.parquet"):
        pq.write_table(pq.read_table(path).drop_columns("confidence"), path)
    scores = load_comparison("out").scores
    expected_N = compute_probabilities().max(1)[scores["key"].cast(pa.int32()).to_numpy()]
    np.testing.assert_allclose(scores["confidence"].to_numpy(), expected_N, atol=1e-5)


@pytest.mark.slow
def test_estimates_rank_no_images_and_figures_draws_exact_wins(tmp_path, capsys):
    settings = (*(x.replace("grid=2", "grid=4") for x in SETTINGS), "metrics=[regions]")
    question = "aggregate", "out=out", "against=random_0", "by=object_share"
    assert run_job_inline("run", *settings, "curve_points=2") == 0
    assert run_job_inline(*question) == 0
    assert "not ranked by estimated values" in capsys.readouterr().out
    assert not (tmp_path / "out/extremes.parquet").exists()

    assert run_job_inline("run", *settings) == 0
    assert run_job_inline(*question, "rows=last") == 0
    assert run_job_inline("figures", "out=out", "formats=[svg]", "only=[mine,random_0]") == 0
    (best,) = (
        row
        for row in pq.read_table("out/extremes.parquet").to_pylist()
        if (row["objective"], row["kind"], row["rank"]) == ("insertion", "win", 1)
    )
    figure = (tmp_path / "out/figures/wins_mine_regions_insertion.svg").read_text()
    assert f"{best['value']:.3f}" in figure
    assert f"{best['against_value']:.3f}" in figure
