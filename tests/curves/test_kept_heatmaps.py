"""An expensive heatmap is computed once, and scores like one that is computed afresh."""

import shutil
import sys
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest
import torch
from PIL import Image

from pixel_quorum.attribution.methods.base import MethodTraits
from pixel_quorum.attribution.methods.heatmaps import CostedHeatmap
from pixel_quorum.attribution.methods.rise import Rise
from pixel_quorum.core.components.user_code import functions
from pixel_quorum.curves.joining import join_runs
from pixel_quorum.curves.kept_heatmaps import decode_heatmaps, encode_heatmaps
from pixel_quorum.inference.game.session import CoroutineCost, ImageSession
from pixel_quorum.runtime.run.reuse.worklist import Worklist
from tests.support import pets
from tests.support.commands import run_job_inline

pytestmark = pytest.mark.usefixtures("one_thread")
N_IMAGES = 3
SETTINGS = (*pets.SETTINGS, "model.weights=pets.pth", "label_check=skip", "report=false")
MINE = """
import torch

def ours(model, images, targets):
    masks = (torch.rand(40, 1, *images.shape[2:]) > 0.5).float()
    with torch.no_grad():
        logits = model(images * masks)[:, targets[0]]
    return float(open("sign.txt").read()) * (logits.view(-1, 1, 1, 1) * masks).mean(0).double()
"""
OURS = "methods=[mine.py:ours]"


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    pets.save_pets(tmp_path / "pets", [{"name": "cat"}] * N_IMAGES, with_boxes=False)
    torch.save(pets.network().state_dict(), "pets.pth")
    Path("mine.py").write_text(MINE)
    Path("sign.txt").write_text("1")


@pytest.fixture
def run(monkeypatch):
    """Run a command, and return the key of the image of each heatmap that it has computed."""
    keys, play = [], ImageSession.play

    def record_heatmap(session, coroutine, *arguments):
        if coroutine.__name__ == "request_heatmaps":
            keys.append(session.key)
        return play(session, coroutine, *arguments)

    def run_command(*arguments, out="run"):
        keys.clear()
        names = {word.partition("=")[0] for word in arguments}
        settings = [word for word in SETTINGS if word.partition("=")[0] not in names]
        assert run_job_inline("run", "pets", *settings, *arguments, f"out={out}") == 0
        functions._ADMITTED.clear()
        sys.modules.pop("mine", None)
        return list(keys)

    monkeypatch.setattr(ImageSession, "play", record_heatmap)
    return run_command


def read_rows(out):
    rows = pq.read_table(f"{out}/results").to_pylist()
    return {(row["fingerprint"], row["key"], row["objective"]): row for row in rows}


def check_equals_fresh(run, *arguments, out="run"):
    shutil.rmtree("fresh", ignore_errors=True)
    assert run(*arguments, out="fresh")
    rows = read_rows(out)
    for identity, fresh in read_rows("fresh").items():
        assert rows[identity] | {"seconds": 0} == fresh | {"seconds": 0}


def list_files(out="run"):
    return sorted(Path(out, "kept-heatmaps").glob("*/*"))


@pytest.mark.sampled(every=2)
@pytest.mark.thorough
@pytest.mark.parametrize(
    "method",
    [
        [OURS],
        ["methods=[rise]", "methods.rise.forwards=40"],
        ["methods=[hsic_grid8]", "methods.hsic_grid8.method.forwards=40"],
    ],
    ids=["function", "rise", "own players"],
)
def test_other_players_maskings_and_metrics_reuse_the_heatmap(run, method):
    assert len(run(*method)) == N_IMAGES == len(list_files())
    others = ("players.grid=4", "masking=blur", "metrics=[regions,sparseness]")
    assert not run(*method, *others)
    check_equals_fresh(run, *method, *others)
    costs = {(row["key"], row["evaluations"], row["seconds"]) for row in read_rows("run").values()}
    assert len(costs) == N_IMAGES and all(n >= 40 and seconds > 0 for _, n, seconds in costs)


@pytest.mark.thorough
def test_only_changed_images_and_changed_code_get_new_heatmaps(run):
    run(OURS)
    path = min(path for path in Path("pets").rglob("*") if path.suffix in (".png", ".jpg"))
    Image.open(path).rotate(90).save(path)
    (key,) = run(OURS, "players.grid=4")
    assert path.stem in key
    Path("sign.txt").write_text("-1")  # Only the trial can notice this edit.
    assert len(run(OURS, "players.grid=4")) == N_IMAGES
    check_equals_fresh(run, OURS, "players.grid=4")
    Path("sign.txt").write_text("1")
    assert not run(OURS, "masking=blur")


@pytest.mark.thorough
def test_a_heatmap_belongs_to_its_class_however_that_was_chosen(run):
    run(OURS)
    n_others = sum(row["target"] != 0 for row in read_rows("run").values()) // 2
    assert len(run(OURS, "target=0")) == n_others
    assert len(run(OURS, "target=1")) >= N_IMAGES - n_others
    check_equals_fresh(run, OURS, "target=1")


@pytest.mark.thorough
def test_a_join_passes_on_heatmaps_whose_trials_had_other_revisions(run):
    run(OURS, "dataset.slice=0/2", out="first")
    run(OURS, "dataset.slice=1/2", "players.grid=4", out="second")
    join_runs("run", ["first", "second"])
    assert not run(OURS, "masking=blur")
    check_equals_fresh(run, OURS, "masking=blur")


@pytest.mark.thorough
def test_damaged_and_unfinished_files_are_replaced(run):
    run(OURS)
    files = list_files()
    files[0].write_bytes(files[0].read_bytes()[:100])
    files[1].rename(files[1].with_name(f".{files[1].name}.{'0' * 32}"))
    assert len(run(OURS, "players.grid=4")) == 2
    assert list_files() == files


@pytest.mark.thorough
def test_the_estimate_of_a_run_leaves_out_the_passes_of_kept_heatmaps(run, monkeypatch):
    estimates, shuffle = [], Worklist.shuffle

    def record_estimate(worklist, *arguments):
        estimates.append(worklist.n_forwards)
        return shuffle(worklist, *arguments)

    rise = ("methods=[rise,random_0]", "methods.rise.forwards=40")
    run(*rise, "players.grid=4", "dataset.limit=2")
    monkeypatch.setattr(Worklist, "shuffle", record_estimate)
    run(*rise, "players.grid=2")
    run(*rise, "players.grid=2", out="fresh")
    with_two_kept, with_none_kept = estimates
    assert with_none_kept - with_two_kept == 2 * 40


def test_cheap_heatmaps_are_not_kept(run):
    assert run("methods=[saliency,gradcam]")
    assert not Path("run/kept-heatmaps").exists()


@pytest.mark.parametrize("dtype", [torch.bfloat16, torch.float32, torch.float64])
def test_a_file_loses_nothing(dtype):
    heat_hw = torch.from_numpy(np.random.default_rng(0).normal(size=(5, 7))).to(dtype)
    heatmaps = [
        CostedHeatmap(heat_hw, 500, ["insertion"]),
        CostedHeatmap(-heat_hw, 9, ["deletion"]),
    ]
    decoded, cost = decode_heatmaps(encode_heatmaps(heatmaps, CoroutineCost(1.5, 7)))
    assert cost == (1.5, 7)
    for old, new in zip(heatmaps, decoded, strict=True):
        assert old[1:] == new[1:] and torch.equal(old.heat_hw.double(), new.heat_hw.double())


def test_a_subclass_that_may_read_the_players_keeps_no_heatmap():
    @dataclass(frozen=True, kw_only=True)
    class OwnExplanation(Rise):
        def explain(self, game):
            return super().explain(game)

    assert MethodTraits(Rise()).can_keep_heatmap
    assert not MethodTraits(OwnExplanation()).can_keep_heatmap
