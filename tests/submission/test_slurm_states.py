"""The Slurm backend against scripted command output. `test_slurm` uses a real Slurm."""

import subprocess
from subprocess import CompletedProcess

import pytest

from pipeline.errors import RunError
from pipeline.submission import State, lifecycle, programs, slurm
from pipeline.submission.slurm import SBATCH_OUTPUT_PATTERN, parse_slurm_state
from tests.support.submissions import JOB, backend


@pytest.mark.parametrize(
    ("phase", "words"),
    {
        "pending": "PENDING CONFIGURING REQUEUED REQUEUE_FED REQUEUE_HOLD RESV_DEL_HOLD SUSPENDED "
        "SPECIAL_EXIT",
        "running": "RUNNING COMPLETING RESIZING SIGNALING STAGE_OUT STOPPED REVOKED SOMETHING_NEW",
        "succeeded": "COMPLETED",
        "stopped": "CANCELLED CANCELLED+",
        "failed": "BOOT_FAIL DEADLINE FAILED NODE_FAIL OUT_OF_MEMORY PREEMPTED TIMEOUT",
    }.items(),
)
def test_every_state_is_known(phase, words):
    assert {parse_slurm_state(f"{word} None\n").phase for word in words.split()} == {phase}


def test_who_cancelled_it_and_why_it_waits_is_told():
    assert parse_slurm_state("PENDING Priority") == State(phase="pending", message="Priority")
    assert parse_slurm_state("CANCELLED by 1000").message.startswith(
        "Slurm reports CANCELLED by 1000. The images"
    )
    assert parse_slurm_state("SOMETHING_NEW").message == "Slurm reports SOMETHING_NEW."
    assert parse_slurm_state("CLUSTER: gpu\nRUNNING None") == State(phase="running")
    assert (
        parse_slurm_state("COMPLETED None\nPENDING Resources").phase == "pending"
    )  # jobs of an array
    assert parse_slurm_state("") is None


@pytest.mark.parametrize(
    ("said", "found"),
    [
        ("123", ("123", None)),
        ("123;gpu", ("123", "gpu")),
        ("Submitted batch job 123", ("123", None)),
        ("Submitted batch job 123 on cluster gpu", ("123", "gpu")),
        ("sbatch: info: 2 accounts\n123\nsbatch: warning: slow", ("123", None)),
    ],
)
def test_a_jobs_number_is_found(said, found):
    match = SBATCH_OUTPUT_PATTERN.search(said)
    assert match and match.groups() == found


class Controller:
    """squeue, sacct, sbatch and scancel: `answers` are given in turn, the last again and again."""

    def __init__(self, monkeypatch, **answers: list[str | tuple[int, str]]):
        self.answers, self.asked = answers, []
        monkeypatch.setattr(subprocess, "run", self.run)
        monkeypatch.setattr(programs, "RETRY_DELAYS_S", (0.0, 0.0))

    def run(self, command, **more):
        self.asked.append(command)
        mine = self.answers.setdefault(command[0], [""])
        said = mine.pop(0) if len(mine) > 1 else mine[0]
        code, text = said if isinstance(said, tuple) else (0, said)
        return CompletedProcess(command, code, "" if code else text, text if code else "")


GONE = (1, "slurm_load_jobs error: Invalid job id specified")
BUSY = (1, "slurm_load_jobs error: Unable to contact slurm controller (connect failure)")
LOST = (1, "sbatch: error: Batch job submission failed: Socket timed out on send/recv operation")


@pytest.fixture
def place(tmp_path):
    return backend("slurm", f"submit.folder={tmp_path}", "submit.gpus=0")


def send(place) -> str:
    return lifecycle.submit_job(place, JOB, "x", again=False, log=print)


def test_a_requeued_job_is_not_over_whatever_it_has_left_behind(place, tmp_path, monkeypatch):
    queue = ["RUNNING None", "COMPLETING None", "PENDING BeginTime", "RUNNING None", "FAILED None"]
    Controller(monkeypatch, sbatch=["7;gpu"], squeue=list(queue))
    send(place)
    (tmp_path / "x" / "exit").write_text("stopped 1")
    phases = [place.get_state("x").phase for _ in queue]
    assert phases == ["running", "running", "pending", "running", "stopped"]


def test_a_controller_that_is_away_has_ended_no_job(place, monkeypatch):
    slurm_ = Controller(monkeypatch, sbatch=["7"], squeue=[BUSY, BUSY, "RUNNING None"])
    send(place)
    assert place.get_state("x") == State(phase="running")
    slurm_.answers["squeue"] = [BUSY]
    with pytest.raises(RunError, match="Unable to contact"):
        place.get_state("x")
    assert sum(command[0] == "sbatch" for command in slurm_.asked) == 2  # --test-only, and once


def test_a_job_that_the_queue_has_forgotten_is_asked_of_the_accounts(place, monkeypatch):
    accounts = ["", (1, "Slurm accounting storage is disabled"), "NODE_FAIL", "COMPLETED"]
    asked = Controller(monkeypatch, sbatch=["7;gpu"], squeue=[GONE], sacct=accounts).asked
    send(place)
    assert place.get_state("x").phase == "pending"  # it was sent a moment ago
    monkeypatch.setattr(slurm, "REGISTRATION_DELAY_S", -1.0)
    assert [place.get_state("x").phase for _ in range(4)] == ["failed"] * 3 + ["succeeded"]
    assert all("--clusters=gpu" in command for command in asked if command[0] != "sbatch")


def test_a_job_whose_number_was_lost_is_found_by_its_name(place, tmp_path, monkeypatch):
    Controller(monkeypatch, sbatch=["", LOST], squeue=["  41\n", "PENDING None"])
    assert send(place) == "x"
    assert (tmp_path / "x" / "number").read_text() == "41"
    assert place.get_state("x").phase == "pending"


@pytest.mark.parametrize("runs", [True, False])
def test_stopping_tells_the_script_alone(place, tmp_path, monkeypatch, runs):
    queue = ["RUNNING None" if runs else "PENDING Priority"]
    slurm_ = Controller(monkeypatch, sbatch=["7"], squeue=queue)
    send(place)
    place.stop("x")
    how = ["--batch", "--signal=TERM"] if runs else []
    assert slurm_.asked[-1] == ("scancel", *how, "7")
    assert (tmp_path / "x" / "stop").exists()  # which the script looks for before it queues anew
