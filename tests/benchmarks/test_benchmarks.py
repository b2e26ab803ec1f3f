"""The benchmarks run the same games as the jobs, and their timing helpers are fair."""

import importlib
import json
import os
import sys
from unittest.mock import Mock

import numpy as np
import pytest
import torch

from benchmarks import gpu, host, turns
from pipeline.inference.engine import Engine
from pipeline.runtime.run.settings import WORKER_ENVIRONMENT


@pytest.mark.parametrize(
    "name",
    [
        "audit",
        "certainty",
        "gpu",
        "host",
        "index",
        "moxi",
        "perturbations",
        "resume",
        "runtimes",
        "screened",
        "searches",
        "undesirable_minimum",
        "verified",
    ],
)
def test_benchmarks_can_be_imported(name):
    assert importlib.import_module(f"benchmarks.{name}").main


def test_null_model_evaluates_every_coalition_of_both_searches():
    work = host.build_null_work(grid=3)
    engine = Engine(work.model, tokens_per_batch=40)
    rows_by_image = list(
        engine.run([host.create_image_task(work, i) for i in range(3)], in_flight=2)
    )
    assert engine.counters.forwards == 3 * (2 + 2 * 9 * 10 // 2)
    for rows in rows_by_image:
        assert [row["status"] for row in rows] == ["ok", "ok"]
        assert all(sorted(row["order"]) == list(range(9)) for row in rows)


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


@pytest.mark.slow
def test_gpu_benchmark_runs_every_schedule(tmp_path, capsys):
    arguments = ["--device", "cpu", "--short", "--budget", "2", "--in-flight", "2"]
    gpu.main([*arguments, "--out", str(tmp_path)])
    rows = [line for line in capsys.readouterr().out.splitlines() if line.startswith("| test_")]
    assert len(rows) == 2 * 2 * len(gpu.SCHEDULES)
    lines = json.loads((tmp_path / "gpu.json").read_text())["lines"]
    assert {line["schedule"] for line in lines} == set(gpu.SCHEDULES)
    forwards = {
        (line["model"], line["schedule"], line["in flight"]): line["forwards/image"]
        for line in lines
    }
    for model, grid in gpu.SHORT_CASES:
        n = grid**2
        assert forwards[model, "fp32", 1] == forwards[model, "bf16", 4] == 2 + n + n - 1
