"""Job arrays on a real Slurm."""

import json
import os
import re
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import psutil
import pytest

from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.runtime.submission import Job, lifecycle
from tests.support.processes import ROOT
from tests.support.servers import serve_bucket, wait_until
from tests.support.submissions import build_preset_backend
from tests.support.wandb_files import read_wandb_runs

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("slurm")]

OPTIONS = ("submit.tasks=4", "submit.gpus=0", "submit.options=['-c1']")
JOB = Job(name="run", overrides=[], settings={}, metadata={})
PART = """
import os, signal, sys, time
part = sys.argv[1]
signal.signal(15, lambda *_: sys.exit("drained"))
print("begun", flush=True)
with open("starts", "a") as file:
    print(part, file=file)
while os.path.exists(f"hold-{part}"):
    time.sleep(0.1)
sys.exit("broken" if os.path.exists(f"fail-{part}") else 0)
"""


@pytest.fixture
def scheduler(tmp_path, monkeypatch):
    """A backend whose tasks and last job wait or fail as some files tell them."""
    (tmp_path / "Ann's 5%a").mkdir()
    monkeypatch.chdir(tmp_path / "Ann's 5%a")
    Path("part.py").write_text(PART)
    monkeypatch.setattr("pixel_quorum.runtime.submission.slurm.ARRAY_MODULE", "part")
    return build_preset_backend("slurm", *OPTIONS, "submit.folder=.")


def submit(scheduler, job=JOB) -> str:
    return lifecycle.submit_job(scheduler, job, "x", again=False, log=print)


def wait(scheduler, id: str, follow: bool = False):
    return lifecycle.wait_for_job(scheduler, id, follow=follow, poll_s=0.5, log=print)


def list_starts() -> list[str]:
    return sorted(Path("starts").read_text().split())


def wait_for_empty_queue() -> None:
    wait_until(lambda: not subprocess.check_output(["squeue", "--noheader"]))


def test_only_the_failed_task_or_last_job_is_submitted_again(scheduler, capsys):
    Path("fail-2").touch()
    state = wait(scheduler, submit(scheduler))
    assert state.exit_status == 1 and "Tasks 0-1,3 succeeded; task 2 failed" in state.message
    assert "  broken" in capsys.readouterr().out
    wait_for_empty_queue()
    assert "join" not in list_starts()
    Path("fail-2").rename("fail-join")
    assert wait(scheduler, submit(scheduler)).phase == "failed"
    Path("fail-join").unlink()
    assert wait(scheduler, submit(scheduler), follow=True).phase == "succeeded"
    assert re.findall(r"task (\d): begun", capsys.readouterr().out) == list("0123")
    assert submit(scheduler) == "x-3" and list_starts() == [*"01223", "join", "join"]


def test_a_cancelled_task_is_replaced_while_the_others_run_or_wait(scheduler):
    for index in "01":
        Path(f"hold-{index}").touch()
    submit(scheduler)
    wait_until(lambda: list_starts() == ["0", "1"])
    assert submit(scheduler) == "x"
    subprocess.run(["scancel", f"{Path('x/tasks/number').read_text()}_2"], check=True)
    with pytest.raises(UsageError, match="still at work with 4 tasks"):
        submit(replace(scheduler, tasks=2))
    assert submit(scheduler) == "x-2"
    Path("hold-1").unlink()
    wait_until(lambda: "0 running; tasks 1-3 succeeded" in scheduler.get_state("x-2").message)
    assert "Dependency" in subprocess.check_output(["squeue", "--name=x-2"], text=True)
    Path("hold-0").unlink()
    assert wait(scheduler, "x-2").phase == "succeeded" and list_starts() == [*"0123", "join"]


def test_a_throttled_array_leaves_a_core_idle(scheduler):
    Path("hold-0").touch()
    submit(replace(scheduler, max_running=1))
    wait_until(list_starts)
    wait_until(lambda: b"JobArrayTaskLimit" in subprocess.check_output(["squeue", "--format=%r"]))
    assert (
        list_starts() == ["0"]
        and "0 running; tasks 1-3 pending" in scheduler.get_state("x").message
    )
    Path("hold-0").unlink()
    assert wait(scheduler, "x").phase == "succeeded" and list_starts() == [*"0123", "join"]


def test_a_stop_ends_all_jobs_and_changed_inputs_repeat_all_tasks(scheduler):
    for index in "12":
        Path(f"hold-{index}").touch()
    submit(scheduler)
    wait_until(lambda: list_starts() == ["0", "1", "2"])
    state = lifecycle.stop_job(replace(scheduler, tasks=1), "x", poll_s=0.5, log=print)
    assert state.phase == "stopped" and "Task 0 succeeded; tasks 1-3 stopped" in state.message
    assert "drained" in scheduler.read_logs("x")["task 2: "]
    wait_for_empty_queue()
    for index in "12":
        Path(f"hold-{index}").unlink()
    changed = replace(JOB, metadata={"inputs": "other"})
    assert wait(scheduler, submit(scheduler, changed)).phase == "succeeded"
    assert list_starts() == [*"0011223", "join"]


def test_an_array_that_is_too_large_leaves_nothing_behind(scheduler):
    with pytest.raises(RunError, match="job array"):
        submit(replace(scheduler, tasks=5000))
    assert os.listdir() == ["part.py"]


@pytest.fixture
def store(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    with serve_bucket(tmp_path / "store") as bucket:
        yield bucket


def run_into_time_limit(task: str) -> None:
    """Lower a task's limit, and pause its command until Slurm's notice has reached it."""
    job_id = subprocess.check_output(["squeue", "-h", f"--jobs={task}", "-o%A"], text=True).strip()
    listing = subprocess.check_output(["scontrol", "listpids", job_id], text=True)
    processes = map(psutil.Process, sorted(map(int, re.findall(r"^\d+", listing, re.MULTILINE))))
    process = next(x for x in processes if "pixel_quorum.jobs._array" in x.cmdline())
    process.suspend()
    try:
        subprocess.run(["scontrol", "update", f"JobId={task}", "TimeLimit=10"], check=True)
        status = Path(f"/proc/{process.pid}/status")
        wait_until(lambda: re.search(r"ShdPnd:\s*\w*4000\n", status.read_text()))  # SIGTERM
    finally:
        process.resume()
    subprocess.run(["scontrol", "update", f"JobId={task}", "TimeLimit=600"], check=True)


def test_an_interrupted_array_on_s3_gives_the_table_of_a_local_run(guide_table, store, tmp_path):
    store.put(str(guide_table.folder / "tars"), "bucket/tars", recursive=True)
    command = ["run", "s3://bucket/tars/*.tar", *guide_table.settings, "out=s3://bucket/all"]
    options = ["submit=slurm", *OPTIONS, "submit.notice_s=600", f"submit.folder={tmp_path}"]

    def run(*flags: str, status: int = 0) -> str:
        words = ["submit", *options, *flags, "--", *command, "cluster.actors=0"]
        process = subprocess.run(
            [sys.executable, "-m", "pixel_quorum", *words],
            cwd=guide_table.folder,
            capture_output=True,
            text=True,
        )
        print(process.stdout)
        assert process.returncode == status, process.stderr
        return process.stdout

    def wait_for_first_image(task: int) -> None:
        def count_images() -> int:
            log = folder / f"tasks/{task}/log"
            assert not log.with_name("exit").exists(), log.read_text()
            files = store.glob(f"bucket/all/tasks/*/{task}-of-4/progress.json")
            return sum(json.loads(store.cat_file(file))["done"] for file in files)

        wait_until(count_images)

    folder = tmp_path / re.findall(r"(\S+): submitted", run("--no-wait"))[0]
    array = (folder / "tasks/number").read_text()
    wait_for_first_image(0)
    subprocess.run(["scancel", f"{array}_0"], check=True)
    wait_for_first_image(3)  # The last task has the number of the whole array.
    run_into_time_limit(f"{array}_3")
    wait_for_empty_queue()
    assert "Task 0 stopped; tasks 1-3 succeeded" in run("--status", status=1)
    assert "stopped by SIGTERM" in (folder / "tasks/3/log").read_text()
    assert store.ls("bucket/all") == ["bucket/all/tasks"]

    run("--follow")
    assert "#SBATCH --array=0\n" in Path(f"{folder}-2/tasks/job.sh").read_text()
    assert "nothing to compute" in Path(f"{folder}-2/log").read_text()
    run()  # Only a job can tell whether a file that the function reads has changed.
    assert "nothing to compute" in Path(f"{folder}-3/log").read_text()
    assert not Path(f"{folder}-3/tasks").exists()
    store.get("bucket/all", str(tmp_path / "all"), recursive=True)
    guide_table.assert_equal(tmp_path / "all")
    assert len(read_wandb_runs(tmp_path / "all")) == 1 and not store.find("bucket/all/tasks")
