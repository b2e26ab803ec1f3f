"""A check passes only on what it has seen of the checkpoint, with the checkpoint's own input."""

import json
from pathlib import Path

import numpy as np
import pytest
import torch

from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from pixel_quorum.reevaluation import report
from tests.support import pets
from tests.support.commands import run_job_inline

pytestmark = pytest.mark.usefixtures("one_thread", "without_report")
N_IMAGES = 12
HEATMAPS = ("methods=[heatmaps]", "methods.heatmaps.path=maps")
WITHOUT_PREPROCESSING = [setting for setting in pets.SETTINGS if "preprocessing" not in setting]


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(report, "plot_trend", lambda _: "")
    pets.save_pets(Path("pets"), [{"name": "cat"}, {"name": "dog"}] * 6, with_boxes=False)
    for version in (1, 2, 3):
        save_checkpoint(version)


def save_checkpoint(version, **recorded):
    state = pets.network(grass=version / 100).state_dict()
    torch.save({"state_dict": state, "args": recorded} if recorded else state, f"v{version}.pth")


def write_heatmaps(version, n_images=N_IMAGES):
    """Write files whose bytes depend on the version, and whose order does not."""
    for image in sorted(Path("pets").rglob("*.png"))[:n_images]:
        file = Path("maps", image.parent.name, f"{image.stem}.npy")
        file.parent.mkdir(parents=True, exist_ok=True)
        np.save(file, version * np.arange(16.0).reshape(4, 4))


def compute(*settings, model=pets.SETTINGS):
    arguments = ("pets", *model, "model.weights=v1.pth", "metrics=[regions]", "out=run")
    assert run_job_inline("run", *arguments, *settings) == 0


def check(version, *settings):
    arguments = ("baseline=run", "out=night", f"model.weights=v{version}.pth", "plugins=[tests]")
    status = run_job_inline("reevaluate", *arguments, "gallery=0", "label_check=skip", *settings)
    verdict = json.loads(Path("night/verdict.json").read_text())
    assert verdict["exit_status"] == status
    return verdict


def read_tested_input():
    verdict = json.loads(Path("night/verdict.json").read_text())
    fingerprints = verdict["checkpoint"]["fingerprints"].values()
    return RunDir("night", CURVES).read_stored_settings(fingerprints)[0].preprocessing


@pytest.mark.slow
def test_heatmaps_of_the_baseline_or_of_an_earlier_check_do_not_pass():
    write_heatmaps(1)
    compute(*HEATMAPS)
    assert check(1)["exit_status"] == 0
    stale = check(2, "strict=false")
    assert (stale["verdict"], stale["exit_status"]) == ("inconclusive", 4)
    assert "heatmaps is not tested on 12 images" in " ".join(stale["summary"])

    write_heatmaps(2, n_images=9)
    half_written = check(2)
    assert half_written["exit_status"] == 4
    assert {x["n"] for x in half_written["quantities"] if x["method"]} == {9}

    write_heatmaps(2)
    assert [check(version)["exit_status"] for version in (2, 3, 2)] == [0, 4, 0]


def test_a_checkpoint_is_tested_with_the_values_that_it_records():
    save_checkpoint(1, img_size=32, crop_pct=1.0, mean=[0.5] * 3, std=[0.5] * 3)
    save_checkpoint(2, img_size=40, mean=[0.4] * 3)
    compute("methods=[random_0]", model=WITHOUT_PREPROCESSING)
    check(2)
    tested = read_tested_input()
    assert (tested["input_size"], tested["mean"]) == ([3, 40, 40], [0.4] * 3)
    assert (tested["crop_pct"], tested["std"]) == (1.0, [0.5] * 3)


@pytest.mark.slow
def test_a_check_asks_if_a_checkpoint_contradicts_the_baselines_settings():
    save_checkpoint(1, std=[0.3] * 3)
    compute("methods=[random_0]")
    save_checkpoint(2, std=[0.3] * 3, mean=[0.5001] * 3)  # The baseline has overruled this std.
    check(2)
    assert read_tested_input()["std"] == [0.5] * 3

    save_checkpoint(3, mean=[0.4] * 3)
    with pytest.raises(UsageError, match=r"mean=\[0.4,0.4,0.4\]'. Otherwise.*\[0.5,0.5,0.5\]"):
        check(3)
    check(3, "+model.preprocessing.mean=[0.4,0.4,0.4]")
    assert read_tested_input()["mean"] == [0.4] * 3


@pytest.mark.thorough
def test_a_threshold_that_cannot_be_applied_is_refused():
    compute("methods=[random_0]")
    with pytest.raises(UsageError, match="have no probabilities"):
        check(2, "threshold=0.9")


@pytest.mark.slow
def test_a_check_leaves_out_the_training_images_that_the_audit_has_left_out():
    paths = list(map(str, sorted(Path("pets").rglob("*.png"))))
    lines = [
        f"{x},{Path(x).parent.name},{'train' if i % 3 else 'val'}" for i, x in enumerate(paths)
    ]
    Path("all.csv").write_text("\n".join(["path,label,split", *lines]))
    Path("keys.txt").write_text("\n".join(paths))
    model = (*pets.SETTINGS[:3], "model.weights=v1.pth", "label_check=skip")
    steps = ("findings.concepts=0", "evidence.enabled=false", "findings.image_text_model=null")
    run_job_inline("audit", "all.csv", "dataset.keys=keys.txt", *model, *steps, "out=run")
    counts = {x["n"] for x in check(2)["quantities"] if x["kind"] == "accuracy"}
    assert counts == {N_IMAGES // 3}
