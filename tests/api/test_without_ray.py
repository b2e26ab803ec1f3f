"""With `workers=0`, the caller's own function runs in the caller's thread, and can be debugged."""

import importlib
import io
import os
import pdb
import random
import shutil
import signal
import sys
import threading
from pathlib import Path

import numpy as np
import pytest
import torch
import wandb

from pixel_quorum import compare_methods
from pixel_quorum.errors import RunError, UsageError
from tests.support import pets
from tests.support.wandb_files import read_wandb_run

pytestmark = pytest.mark.usefixtures("one_thread")


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    pets.save_pets(tmp_path / "pets", [{"name": "cat"}, {"name": "dog"}], with_boxes=False)


def compare(method, *settings, network=None, **arguments):
    return compare_methods(
        network or pets.network(),
        "pets",
        methods=[method],
        settings=[*pets.SETTINGS[2:], "label_check=skip", "tracking=disabled", *settings],
        **{"metrics": "regions", "out": "run", "workers": 0, "verbose": False} | arguments,
    )


def start_debugger(commands):
    """Return a real debugger that reads these commands, and prints to the standard output."""
    debugger = pdb.Pdb(stdin=io.StringIO(commands), nosigint=True, readrc=False)
    debugger.use_rawinput = False
    return debugger


@pytest.fixture
def type_at_breakpoints(monkeypatch):
    def prepare(commands):
        def stop():
            start_debugger(commands).set_trace(sys._getframe(1))

        monkeypatch.setattr(sys, "breakpointhook", stop)

    tracer = sys.gettrace()
    yield prepare
    sys.settrace(tracer)


def stop_at_the_dog(model, images, targets):
    if targets[0] == 1:
        side = images.shape[-1]
        breakpoint()
        return images.std(1) / side
    return images.std(1)


def test_the_function_itself_runs_in_this_thread_and_prints(without_report, capsys):
    threads = []

    def ours(model, images, targets):
        threads.append(threading.get_ident())
        print("class", int(targets))
        return images.std(1)

    compare(ours)
    assert set(threads) == {threading.get_ident()}
    output = capsys.readouterr()
    matching, *printed, warning = output.out.splitlines()
    assert matching.startswith("labels: ") and "cat is output 0" in matching
    assert len(printed) == len(threads)
    assert sorted(printed[-2:]) == ["class 0", "class 1"]  # The earlier calls are the trial.
    assert warning.startswith("warning: ours has changed values")
    assert output.err == ""


def test_a_breakpoint_shows_a_variable_beyond_the_deadline(
    type_at_breakpoints, without_report, capsys
):
    type_at_breakpoints("p side + 100\n!import time; time.sleep(0.5)\ncontinue\n")
    rows = compare(stop_at_the_dog, "cluster.image_deadline_s=0.1").rows
    assert capsys.readouterr().out.count("(Pdb) 132") == 1
    assert rows["status"].to_pylist() == ["ok"] * 4


def test_quitting_the_debugger_ends_the_call_without_a_failed_row(
    type_at_breakpoints, without_report
):
    type_at_breakpoints("quit\n")
    with pytest.raises(KeyboardInterrupt):
        compare(stop_at_the_dog)
    assert "commit" not in [thread.name for thread in threading.enumerate()]
    type_at_breakpoints("continue\n")
    assert compare(stop_at_the_dog).rows["status"].to_pylist() == ["ok"] * 4


@pytest.mark.parametrize(("first_failing", "error_type"), [(0, UsageError), (1, RunError)])
def test_a_post_mortem_opens_in_the_function(first_failing, error_type, without_report, capsys):
    def ours(model, images, targets):
        side = 5 if targets[0] >= first_failing else 32
        return images.std(1).numpy().reshape(side, side)

    with pytest.raises(error_type, match=r"test_without_ray\.py, line") as caught:
        compare(ours)
    debugger = start_debugger("p side + 100\nstep\n")
    debugger.reset()
    debugger.interaction(None, caught.tb)
    assert "(Pdb) 105" in capsys.readouterr().out


def test_ctrl_c_reaches_the_caller(without_report):
    def ours(model, images, targets):
        if targets[0] == 0:
            signal.raise_signal(signal.SIGINT)
        return images.std(1)

    with pytest.raises(KeyboardInterrupt, match="Ctrl-C"):
        compare(ours)


def test_the_caller_keeps_its_state_and_its_own_wandb_run(tmp_path, monkeypatch):
    def ours(model, images, targets):
        torch.manual_seed(random.randrange(9) + np.random.randint(9))
        torch.backends.cudnn.deterministic = True
        torch.set_float32_matmul_precision("medium")
        torch.set_num_threads(2)
        model[0].weight.data.zero_()
        return images.std(1)

    def read_state():
        return (
            (random.getstate(), np.random.get_state()[1].tolist(), torch.get_rng_state().tolist()),
            (torch.backends.cudnn.deterministic, torch.backends.cudnn.benchmark),
            (torch.get_num_threads(), torch.get_float32_matmul_precision()),
            (torch.is_grad_enabled(), torch.is_autocast_enabled("cpu")),
            (signal.getsignal(signal.SIGINT), signal.getsignal(signal.SIGTERM)),
            (sys.stdout, sys.breakpointhook, dict(os.environ), wandb.run, dict(own_run.config)),
            (network.training, network[0].weight.tolist()),
        )

    network = pets.network()
    monkeypatch.setattr(torch.backends.cudnn, "benchmark", True)
    monkeypatch.setenv("WANDB_ERROR_REPORTING", "false")
    with (
        wandb.init(mode="offline", dir=tmp_path) as own_run,
        torch.no_grad(),
        torch.autocast("cpu"),
    ):
        before = read_state()
        compare(ours, "tracking=offline", "cluster.threads=3", network=network)
        assert read_state() == before
        own_run.log({"loss": 1})
    assert len(list(Path("run/wandb").glob("offline-run-*"))) == 2


@pytest.fixture
def unused_wandb(monkeypatch):
    wandb.teardown()
    monkeypatch.setenv("WANDB_MODE", "offline")
    monkeypatch.setenv("WANDB_ERROR_REPORTING", "false")
    yield
    wandb.teardown()


@pytest.mark.thorough
def test_wandb_keeps_no_settings_and_no_hooks(unused_wandb, without_report, monkeypatch):
    hooks = (sys.exit, sys.excepthook)
    compare("random_0", "tracking=offline")
    assert (sys.exit, sys.excepthook) == hooks and list(Path("run/wandb").glob("offline-run-*"))
    monkeypatch.setenv("WANDB_PROJECT", "training")
    assert wandb.setup().settings.project == "training"


@pytest.mark.thorough
def test_wandb_keeps_no_hooks_beside_a_disabled_run(unused_wandb, without_report):
    with wandb.init(mode="disabled") as training:
        hooks = (sys.exit, sys.excepthook)
        compare("random_0", "tracking=offline")
        assert (sys.exit, sys.excepthook) == hooks and wandb.run is training
    assert list(Path("run/wandb").glob("offline-run-*"))


@pytest.mark.thorough
def test_wandb_stays_disabled_for_the_caller(unused_wandb, without_report):
    wandb.setup(wandb.Settings(mode="disabled"))
    compare("random_0", "tracking=offline")
    assert wandb.setup().settings.mode == "disabled"


@pytest.mark.thorough
@pytest.mark.parametrize("workers", [0, pytest.param(1, marks=pytest.mark.slow)])
def test_a_call_inside_the_trial_of_an_agent_logs_its_own_runs(workers, unused_wandb, monkeypatch):
    Path("trial.yaml").write_text("wandb_version: 1\nagents_rate:\n  value: 3\n")
    variables = {"SWEEP_ID": "s", "RUN_ID": "t", "PROJECT": "p", "SWEEP_PARAM_PATH": "trial.yaml"}
    for name, value in variables.items():
        monkeypatch.setenv(f"WANDB_{name}", value)
    with wandb.init():
        compare("random_0", "tracking=offline", "tracking.project=ours", workers=workers)
    runs = [read_wandb_run(folder)["run"][0] for folder in Path("run/wandb").glob("offline-run-*")]
    assert [run["project"] for run in runs] == ["ours"] * 2
    assert len({"t", *(run["run_id"] for run in runs)}) == 3
    assert "sweep_id" not in str(runs) and "agents_rate" not in str(runs)
    with wandb.init() as trial:
        assert (trial.id, trial.sweep_id, trial.config["agents_rate"]) == ("t", "s", 3)


@pytest.mark.thorough
def test_wandb_gets_its_tables_on_a_share_without_chmod(unused_wandb, tmp_path, monkeypatch):
    def refuse_on_the_share(function, position):
        def call(*arguments, **options):
            if Path(str(arguments[position])).absolute().is_relative_to(tmp_path / "run"):
                raise PermissionError("Operation not permitted")
            return function(*arguments, **options)

        return call

    monkeypatch.setattr(os, "chmod", refuse_on_the_share(os.chmod, 0))
    # W&B moves files from the temporary directory, which between two disks also copies their modes.
    monkeypatch.setattr(shutil, "move", refuse_on_the_share(shutil.move, 1))
    compare("random_0", "tracking=offline")
    logs = b"".join(file.read_bytes() for file in Path("run").glob("wandb/*/*.wandb"))
    assert b"auc_probability_low" in logs
    assert list(Path("run/wandb").rglob("*.table.json"))


def test_a_function_gets_the_modes_of_a_worker(without_report):
    def ours(model, images, targets):
        assert not (torch.are_deterministic_algorithms_enabled() or torch.backends.cudnn.allow_tf32)
        return images.std(1)

    torch.set_deterministic_debug_mode("error")
    torch.backends.cudnn.allow_tf32 = True
    compare(ours)
    assert torch.get_deterministic_debug_mode() == 2 and torch.backends.cudnn.allow_tf32


def test_a_function_that_remembers_its_network_gets_each_network(without_report):
    def gradient(model, images, targets):
        return torch.autograd.grad(model(images.requires_grad_())[0, targets], images)[0].abs()

    networks = []

    def remembering(model, images, targets):
        networks.append(model)
        return gradient(networks[0], images, targets)

    rows, expected = (
        compare(method, "players.grid=4", metrics=["sanity"]).rows.select(["value", "evaluations"])
        for method in (remembering, gradient)
    )
    assert rows == expected
    assert max(rows["value"].to_pylist()) < 1


def test_a_named_file_is_read_again_although_the_caller_has_imported_it(
    without_report, monkeypatch
):
    monkeypatch.syspath_prepend(Path.cwd())
    Path("edited_sign.py").write_text("SIGN = 1\n")
    code = "from edited_sign import SIGN\ndef ours(model, x, targets): return SIGN * x.std(1)\n"
    Path("edited_method.py").write_text(code)
    imported = importlib.import_module("edited_method")
    before = compare("edited_method.py:ours").rows["scores"].to_pylist()
    Path("edited_sign.py").write_text("SIGN = -1\n")
    after = compare("edited_method.py:ours").rows["scores"].to_pylist()
    assert np.any(before) and np.array_equal(after, np.negative(before))
    assert sys.modules.pop("edited_method") is imported
    assert sys.modules.pop("edited_sign").SIGN == 1


@pytest.mark.parametrize(
    ("workers", "setting", "message"),
    [
        (-1, "retry=none", "whole number"),
        (0, "cluster.actors=2", "contradicts"),
        (0, "cluster.cpu_actors=1", "workers of Ray"),
    ],
)
def test_an_unclear_number_of_workers_is_refused(workers, setting, message):
    with pytest.raises(UsageError, match=message):
        compare("random_0", setting, workers=workers)
