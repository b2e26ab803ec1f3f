"""The Slurm backend against scripted command output. `test_slurm` uses a real Slurm."""

import subprocess
from subprocess import CompletedProcess

import pytest

from pixel_quorum.errors import RunError
from pixel_quorum.runtime.submission import State, lifecycle, programs, slurm_queue
from pixel_quorum.runtime.submission.slurm_queue import SBATCH_OUTPUT_PATTERN, parse_slurm_state
from tests.support.submissions import JOB, build_preset_backend


@pytest.mark.parametrize(
    ("phase", "states"),
    {
        "pending": "PENDING CONFIGURING REQUEUED REQUEUE_FED REQUEUE_HOLD RESV_DEL_HOLD SUSPENDED "
        "SPECIAL_EXIT",
        "running": "RUNNING COMPLETING RESIZING SIGNALING STAGE_OUT STOPPED REVOKED SOMETHING_NEW",
        "succeeded": "COMPLETED",
        "stopped": "CANCELLED CANCELLED+",
        "failed": "BOOT_FAIL DEADLINE FAILED NODE_FAIL OUT_OF_MEMORY PREEMPTED TIMEOUT",
    }.items(),
)
def test_every_slurm_state_maps_to_its_phase(phase, states):
    assert {parse_slurm_state(f"{state} None\n").phase for state in states.split()} == {phase}


def test_state_includes_the_reason_that_slurm_reports():
    assert parse_slurm_state("PENDING Priority") == State(phase="pending", message="Priority")
    assert parse_slurm_state("CANCELLED by 1000").message.startswith(
        "Slurm reports CANCELLED by 1000. The images"
    )
    assert parse_slurm_state("SOMETHING_NEW").message == "Slurm reports SOMETHING_NEW."
    assert parse_slurm_state("CLUSTER: gpu\nRUNNING None") == State(phase="running")
    # A job array has one line for each job.
    assert parse_slurm_state("COMPLETED None\nPENDING Resources").phase == "pending"
    assert parse_slurm_state("") is None


@pytest.mark.parametrize(
    ("output", "expected"),
    [
        ("123", ("123", None)),
        ("123;gpu", ("123", "gpu")),
        ("Submitted batch job 123", ("123", None)),
        ("Submitted batch job 123 on cluster gpu", ("123", "gpu")),
        ("sbatch: info: 2 accounts\n123\nsbatch: warning: slow", ("123", None)),
    ],
)
def test_job_number_is_parsed_from_sbatch_output(output, expected):
    match = SBATCH_OUTPUT_PATTERN.search(output)
    assert match and match.groups() == expected


class FakeController:
    """Simulates Slurm's commands. Each returns its `responses` in turn and repeats the last."""

    def __init__(self, monkeypatch, **responses: list[str | tuple[int, str]]):
        self.responses, self.commands = responses, []
        monkeypatch.setattr(subprocess, "run", self.run)
        monkeypatch.setattr(programs, "RETRY_DELAYS_S", (0.0, 0.0))

    def run(self, command, **kwargs):
        self.commands.append(command)
        remaining = self.responses.setdefault(command[0], [""])
        response = remaining.pop(0) if len(remaining) > 1 else remaining[0]
        code, text = response if isinstance(response, tuple) else (0, response)
        return CompletedProcess(command, code, "" if code else text, text if code else "")


UNKNOWN_JOB_ERROR = (1, "slurm_load_jobs error: Invalid job id specified")
OUTAGE_ERROR = (1, "slurm_load_jobs error: Unable to contact slurm controller (connect failure)")
TIMEOUT_ERROR = (
    1,
    "sbatch: error: Batch job submission failed: Socket timed out on send/recv operation",
)


@pytest.fixture
def scheduler(tmp_path):
    return build_preset_backend("slurm", f"submit.folder={tmp_path}", "submit.gpus=0")


def submit(scheduler) -> str:
    return lifecycle.submit_job(scheduler, JOB, "x", again=False, log=print)


def test_only_the_number_of_the_real_job_is_printed(scheduler, monkeypatch, capsys):
    FakeController(monkeypatch, sbatch=["sbatch: Job 6 to start at noon", "7;gpu"])
    submit(scheduler)
    assert capsys.readouterr().out.splitlines() == [
        "sbatch: The job is expected to start at noon",
        "x: submitted as Slurm job 7",
    ]


def test_exit_file_is_ignored_while_the_job_is_still_queued(scheduler, tmp_path, monkeypatch):
    queue = ["RUNNING None", "COMPLETING None", "PENDING BeginTime", "RUNNING None", "FAILED None"]
    FakeController(monkeypatch, sbatch=["7;gpu"], squeue=list(queue))
    submit(scheduler)
    (tmp_path / "x" / "exit").write_text("stopped 1")
    phases = [scheduler.get_state("x").phase for _ in queue]
    assert phases == ["running", "running", "pending", "running", "stopped"]


def test_controller_outage_is_not_reported_as_a_failed_job(scheduler, monkeypatch):
    controller = FakeController(
        monkeypatch, sbatch=["7"], squeue=[OUTAGE_ERROR, OUTAGE_ERROR, "RUNNING None"]
    )
    submit(scheduler)
    assert scheduler.get_state("x") == State(phase="running")
    controller.responses["squeue"] = [OUTAGE_ERROR]
    with pytest.raises(RunError, match="Unable to contact"):
        scheduler.get_state("x")
    # The first call of sbatch is the check with --test-only.
    assert sum(command[0] == "sbatch" for command in controller.commands) == 2


def test_state_comes_from_sacct_after_the_job_leaves_the_queue(scheduler, monkeypatch):
    sacct_responses = ["", (1, "Slurm accounting storage is disabled"), "NODE_FAIL", "COMPLETED"]
    commands = FakeController(
        monkeypatch, sbatch=["7;gpu"], squeue=[UNKNOWN_JOB_ERROR], sacct=sacct_responses
    ).commands
    submit(scheduler)
    assert scheduler.get_state("x").phase == "pending"  # It has only just been submitted.
    monkeypatch.setattr(slurm_queue, "REGISTRATION_DELAY_S", -1.0)
    assert [scheduler.get_state("x").phase for _ in range(4)] == ["failed"] * 3 + ["succeeded"]
    assert all("--clusters=gpu" in command for command in commands if command[0] != "sbatch")


def test_job_with_a_lost_id_is_found_by_name(scheduler, tmp_path, monkeypatch):
    FakeController(monkeypatch, sbatch=["", TIMEOUT_ERROR], squeue=["  41\n", "PENDING None"])
    assert submit(scheduler) == "x"
    assert (tmp_path / "x" / "number").read_text() == "41"
    assert scheduler.get_state("x").phase == "pending"


@pytest.mark.parametrize("is_running", [True, False])
def test_stop_signals_a_running_script_and_cancels_a_pending_job(
    scheduler, tmp_path, monkeypatch, is_running
):
    queue = ["RUNNING None" if is_running else "PENDING Priority"]
    controller = FakeController(monkeypatch, sbatch=["7"], squeue=queue)
    submit(scheduler)
    scheduler.stop("x")
    signal_options = ["--batch", "--signal=TERM"] if is_running else []
    assert controller.commands[-1] == ("scancel", *signal_options, "7")
    assert (tmp_path / "x" / "stop").exists()  # This file keeps the script from requeueing the job.
