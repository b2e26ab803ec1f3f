"""The benchmarks run the same games as the jobs, and their timing helpers are fair."""

import importlib
import os
import sys
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest
import torch
from PIL import Image

from benchmarks.gpu import operations, recording, replay
from benchmarks.support import turns
from pixel_quorum.runtime.run.settings import WORKER_ENVIRONMENT

FOLDER = Path(turns.__file__).parents[1]
PROGRAMS = [
    ".".join(path.relative_to(FOLDER).with_suffix("").parts)
    for path in sorted(FOLDER.rglob("*.py"))
    if "\ndef main(" in path.read_text()
]


@pytest.mark.thorough
@pytest.mark.parametrize("name", PROGRAMS)
def test_benchmarks_can_be_imported(name):
    if peer := {"pairs.rivals": "lightgbm", "real_data.label_errors": "cleanlab"}.get(name):
        pytest.importorskip(peer)
    assert importlib.import_module(f"benchmarks.{name}").main


def test_benchmark_restarts_once_with_the_worker_environment(monkeypatch):
    execve = Mock()
    monkeypatch.setattr(turns.os, "execve", execve)
    monkeypatch.delenv("GOMP_SPINCOUNT", raising=False)
    monkeypatch.setenv("MALLOC_ARENA_MAX", "2")
    turns.restart_in_worker_environment()
    (program, command, environment), _ = execve.call_args
    assert [program, *command] == [sys.executable, sys.executable, *sys.orig_argv[1:]]
    assert environment == os.environ | WORKER_ENVIRONMENT | {"MALLOC_ARENA_MAX": "2"}
    monkeypatch.setattr(turns.os, "environ", environment)
    turns.restart_in_worker_environment()
    execve.assert_called_once()


def test_turns_alternate_their_order():
    calls = []
    runs = {name: lambda piece, n=name: calls.append(f"{n}{piece}") or piece for name in "ab"}
    timings = turns.run_in_turns(runs, [1, 2], 2, torch.device("cpu"))
    assert calls == "a1 b1 b2 a2 b1 a1 a2 b2".split()
    assert [[turn.result for turn in piece] for piece in timings["a"]] == [[1, 1], [2, 2]]
    assert turns.collect_seconds(timings["b"], "cpu").shape == (2, 2)


def test_ratio_cancels_a_slowdown_of_both_sides():
    slowed_PR = np.random.default_rng(0).uniform(1, 10, (4, 5))
    assert turns.estimate_ratio(3 * slowed_PR, slowed_PR) == pytest.approx((3, 3, 3))
    value, low, high = turns.estimate_ratio(slowed_PR, slowed_PR[:, ::-1])
    assert low < value < high and value == pytest.approx(1)


@pytest.mark.thorough
def test_a_replay_makes_the_calls_of_a_real_run(tmp_path, monkeypatch):
    monkeypatch.setattr(replay, "gc", Mock())
    (images := tmp_path / "images").mkdir()
    for index, pixels in enumerate(np.random.default_rng(0).integers(256, size=(2, 80, 80, 3))):
        Image.fromarray(pixels.astype(np.uint8)).save(images / f"{index}.png")
    overrides = [f"dataset={images}", "model=test_vit", "model.weights=random", "players.grid=5"]
    overrides += ["model.kwargs.depth=2", "masking=token_drop", "metrics=[regions]"]
    overrides.append("methods=[moxi_fast,gradcam,random_0]")
    recording.record_images(overrides, tmp_path)
    real, replayed = (
        replay.replay_images(overrides, tmp_path, 2, stride, 2**30) for stride in (1, 3)
    )
    assert real["equal"] == replayed["equal"] == 1 and real["difference"] < 1e-4
    assert replayed["calls"] == real["calls"] == real["waits"]
    for name in ("flops", "operations"):
        assert replayed[name] == pytest.approx(real[name], rel=0.15)
    monkeypatch.setattr(operations, "MIN_SKIPPED_NUMBERS", 10_000)
    skipped = replay.replay_images(overrides, tmp_path, 2, 3, 2**30, computes=False)
    for name in ("flops", "calls", "equal"):
        assert skipped[name] == replayed[name]
    # A skipped operation may choose another layout, which a later `reshape` then has to copy.
    assert skipped["operations"] == pytest.approx(replayed["operations"], rel=0.02)
    with pytest.raises(RuntimeError, match="left its recording"):
        replay.replay_images([*overrides, "methods.moxi_fast.quality=draft"], tmp_path, 2, 3, 2**30)
