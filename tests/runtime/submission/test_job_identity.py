"""A submission is the same only if its work is."""

import os
import shlex
import shutil
import subprocess
import sys
import time
from importlib.machinery import PathFinder
from pathlib import Path
from unittest.mock import Mock

import pytest
import yaml
from PIL import Image

from pixel_quorum.errors import RunError
from pixel_quorum.jobs.submit import compose_job
from pixel_quorum.runtime.submission import Job, State, lifecycle
from pixel_quorum.runtime.submission.job_inputs import inspect_inputs
from tests.support.commands import run_job_inline
from tests.support.submissions import build_preset_backend
from tests.support.tagged_store import TaggedStore

FILES = {
    "own_nets.py": "def build():\n    from own_layers import blocks\n",
    "own_layers/blocks.py": "from . import widths\n",
    "own_layers/widths.py": "WIDTH = 1\n",
    "own_layers/unused.py": "",
    "own_method.py": "def ours(model, images, targets):\n"
    "    open('calls.txt', 'a').close()\n"
    "    return images * len(open('scale.json').read())\n",
    "list.csv": "path,label\nphotos/a.png,cat\n",
    **dict.fromkeys(["a.pth", "b.pth", "scale.json", "calls.txt", "notes.md", "run/rows"], "1"),
    **dict.fromkeys(["tars/x-0.tar", "tars/classnames.txt", "masks/deep/a.png"], "1"),
}
MODEL = ["model=module", "model.name=own_nets.build", "model.weights=a.pth"]
RUN = ["run", "photos/", *MODEL, "methods=[own_method.py:ours]", "out=run"]
TARS = ["run", "tars/*.tar", "out=run"]


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    for name, text in FILES.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    Path("photos").mkdir()
    Image.new("RGB", (8, 8)).save("photos/a.png")


def inspect(command, backend="local", *options) -> Job:
    built = build_preset_backend(backend, *options)
    return inspect_inputs(compose_job(command, built), built)


def append(name: str, text: str = "\nOTHER = 2\n") -> None:
    with open(name, "a") as file:
        file.write(text)


def test_files_and_commits_that_a_job_does_not_use_change_nothing():
    commit = "git add . && git -c user.name=a -c user.email=a@example.org commit -qm a"
    subprocess.run(f"git init -q && {commit}", shell=True, check=True)
    before = inspect(RUN)
    for name in ("notes.md", "own_layers/unused.py", "own_method.py", "b.pth", "calls.txt"):
        append(name)
    subprocess.run(commit, shell=True, check=True)
    for name in ("new.py", "photos/notes.md", "run/more"):
        append(name)
    after = inspect(RUN)
    assert (after.id, after.inputs) == (before.id, before.inputs)
    assert not after.has_unknown_inputs and not after.has_lost_results


def test_a_module_that_the_network_imports_changes_the_id():
    before = inspect(RUN)
    append("own_layers/widths.py")
    assert inspect(RUN).id != before.id


@pytest.mark.parametrize(
    ("command", "name"),
    [
        (RUN, "scale.json"),
        (["run", "list.csv", "out=run"], "photos/a.png"),
        ([*TARS, "-m", "model.weights=a.pth,b.pth:ema"], "b.pth"),
        (TARS, "tars/x-1.tar"),
        (TARS, "tars/classnames.txt"),
        ([*TARS, "masks.folder=masks"], "masks/deep/a.png"),
        (["pack", "images=photos"], "photos/b.png"),
    ],
)
def test_a_changed_input_is_other_work_under_the_same_id(command, name):
    before = inspect(command)
    append(name)
    after = inspect(command)
    assert after.id == before.id and after.inputs != before.inputs
    assert not before.has_unknown_inputs


def test_a_checkpoint_counts_by_its_content():
    before, status = inspect(RUN).inputs, os.stat("a.pth")
    Path("a.pth").write_text("1")
    assert inspect(RUN).inputs == before
    Path("a.pth").write_text("2")
    os.utime("a.pth", ns=(status.st_atime_ns, status.st_mtime_ns))
    assert inspect(RUN).inputs != before


def test_a_store_is_inspected_only_if_the_job_shares_our_credentials(tmp_path):
    url = f"tagged://{tmp_path.name}/x.tar"
    command = ["run", url, "out=/data/run"]
    TaggedStore().pipe(url, b"1")
    before = inspect(command)
    TaggedStore().pipe(url, b"22")
    assert inspect(command).inputs != before.inputs and not before.has_unknown_inputs
    assert inspect(command, "slurm", "submit.setup=['export AWS_PROFILE=lab']").has_unknown_inputs
    old, new = (inspect(command, "kuberay", f"submit.image=image:{tag}") for tag in (1, 2))
    assert old.has_unknown_inputs and old.inputs != new.inputs


def repeat(command, phase: str = "succeeded") -> str:
    """Return what is submitted for a command whose last submission has ended in some phase."""
    job = inspect(command)
    backend = Mock(recurring=False, get_state={"x": State(phase=phase, inputs=job.inputs)}.get)
    if lifecycle.submit_job(backend, job, "x", again=False, log=print) == "x":
        return "nothing"
    return "the rest" if backend.start.call_args.args[0].continues else "all tasks"


@pytest.mark.parametrize("code", [MODEL, ["methods=[own_method.py:ours]"], ["plugins=[own_nets]"]])
def test_a_finished_job_with_own_code_checks_its_rows_again(code):
    assert repeat([*TARS, *code]) == "the rest"
    assert repeat([*TARS, *code], "running") == "nothing"


def test_our_classes_are_not_looked_up_in_a_users_package_of_the_same_name(monkeypatch):
    before = inspect(TARS)
    Path("pipeline").mkdir()
    append("pipeline/__init__.py")
    # The command `pixel-quorum` leaves this name to the user.
    monkeypatch.setattr(sys, "meta_path", [PathFinder])
    PathFinder.invalidate_caches()
    after = inspect(TARS)
    assert after.id == before.id and not after.needs_check
    assert inspect([*TARS, "model=module", "model.name=pipeline.build"]).needs_check


def test_a_finished_job_writes_its_report_again_after_another_command():
    for command, expected in ((RUN, "the rest"), (TARS, "nothing")):
        append("run/command.txt", f"today {shlex.join(inspect(command).recorded_command)}\n")
        assert repeat(TARS) == expected


def test_successful_tasks_are_repeated_only_if_their_directory_is_lost():
    Path("run/config.yaml").write_text(yaml.safe_dump(inspect(RUN).settings))
    append("own_method.py", "\ndef ours(model, images, targets):\n    return -images\n")
    assert repeat(RUN, "stopped") == "the rest"
    assert repeat(["run", "photos/", "-m", "out=run,never_written"], "stopped") == "the rest"
    shutil.rmtree("run")
    assert repeat(RUN, "stopped") == repeat(TARS) == "all tasks"


@pytest.mark.parametrize(
    ("command", "n_runs"),
    [(TARS, 1), (["reevaluate", "baseline=./run", "out=run"], 2), (["aggregate", "out=run"], 2)],
)
def test_a_job_that_reads_a_run_directory_is_always_repeated(command, n_runs, monkeypatch):
    monkeypatch.setattr(Job, "command", lambda *_: ["true"])
    for _ in range(2):
        assert run_job_inline("submit", "poll_s=0.05", "--", *command) == 0
    assert len(os.listdir("runs/submitted")) == n_runs


def test_a_check_does_not_take_the_verdict_of_one_that_still_tests_older_weights(monkeypatch):
    script = "status=$(cat a.pth); touch begun; until [ -e go ]; do sleep 0.05; done; exit $status"
    monkeypatch.setattr(Job, "command", lambda *_: ["timeout", "60", "sh", "-c", script])
    check_arguments = [
        "poll_s=0.05",
        "--",
        "reevaluate",
        "baseline=main",
        "out=run",
        "model.weights=a.pth",
    ]
    Path("a.pth").write_text("0")
    run_job_inline("submit", "--no-wait", *check_arguments)
    while not Path("begun").exists():
        time.sleep(0.05)
    Path("a.pth").write_text("3")
    with pytest.raises(RunError, match="still running, but its inputs have changed"):
        run_job_inline("submit", "--no-wait", *check_arguments)
    monkeypatch.setattr("pixel_quorum.jobs.submit._log", lambda _: Path("go").touch())
    assert run_job_inline("submit", *check_arguments) == 3
    Path("a.pth").write_text("0")
    assert run_job_inline("submit", "--status", *check_arguments) == 3
