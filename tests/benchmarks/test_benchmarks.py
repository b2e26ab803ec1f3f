"""The benchmarks run the same games as the jobs, and their timing helpers are fair."""

import importlib
import os
import sys
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest
import torch

from benchmarks.gpu import peers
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


def test_the_plain_loop_of_the_gpu_benchmark_hides_one_more_patch_in_each_step():
    torch.manual_seed(0)
    network = torch.nn.Sequential(torch.nn.Flatten(), torch.nn.Linear(3 * 49, 5))
    x_BCHW, target_B = torch.randn(2, 3, 7, 7), torch.tensor([4, 1])
    rank_B1HW = torch.stack([torch.randperm(49) for _ in x_BCHW]).view(2, 1, 7, 7)
    curves_BS = peers.score_in_loop(network, x_BCHW, target_B, rank_B1HW)
    for image_CHW, target, rank_1HW, curve_S in zip(
        x_BCHW, target_B, rank_B1HW, curves_BS, strict=True
    ):
        for step, probability in enumerate(curve_S):
            image_CHW = image_CHW.masked_fill(rank_1HW == step, 0)
            assert probability == pytest.approx(
                network(image_CHW[None]).softmax(1)[0, target].item()
            )
