"""The Slurm backend against a real Slurm that the tests start in a temporary directory.

This needs Debian's slurmctld, slurmd, slurm-client and munge. It also needs root, because slurmd
starts jobs as root.
"""

import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import pytest

from pipeline.errors import RunError, UsageError
from pipeline.submission import Job, State, lifecycle
from tests.support.processes import ROOT
from tests.support.submissions import backend

PROGRAMS = ("munged", "slurmctld", "slurmd", "sbatch")
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        os.getuid() != 0 or not all(shutil.which(name) for name in PROGRAMS),
        reason="needs root and apt-get install slurmctld slurmd slurm-client munge",
    ),
]

SETTINGS = """
ClusterName=one
SlurmctldHost={host}(127.0.0.1)
AuthType=auth/munge
AuthInfo=socket={folder}/munge.sock,cred_expire=3
SlurmUser=root
CommunicationParameters=NoCtldInAddrAny,NoInAddrAny
SlurmctldPort={ports[0]}
SlurmdPort={ports[1]}
SlurmctldPidFile={folder}/slurmctld.pid
SlurmdPidFile={folder}/slurmd.pid
StateSaveLocation={folder}/state
SlurmdSpoolDir={folder}/spool
SlurmctldLogFile={folder}/slurmctld.log
SlurmdLogFile={folder}/slurmd.log
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
MpiDefault=none
SelectType=select/cons_tres
SelectTypeParameters=CR_Core
KillWait=20
ReturnToService=2
NodeName={host} NodeAddr=127.0.0.1 CPUs={cores} RealMemory=1000 State=UNKNOWN
PartitionName=all Nodes={host} Default=YES MaxTime=INFINITE State=UP
PartitionName=other Nodes={host} MaxTime=INFINITE State=UP
"""


def free_ports(n: int) -> list[int]:
    sockets = [socket.socket() for _ in range(n)]
    for one in sockets:
        one.bind(("127.0.0.1", 0))
    ports = [one.getsockname()[1] for one in sockets]
    for one in sockets:
        one.close()
    return ports


@pytest.fixture(scope="module")
def slurm():
    """A cluster of one node; ends with the processes that it has started."""
    folder = Path(tempfile.mkdtemp(prefix="slurm"))  # munge refuses folders that others may write
    (folder / "state").mkdir()
    (folder / "key").write_bytes(os.urandom(128))
    (folder / "key").chmod(0o400)
    given = {"folder": folder, "host": socket.gethostname().split(".")[0], "ports": free_ports(2)}
    (folder / "slurm.conf").write_text(SETTINGS.format(cores=os.cpu_count(), **given))
    munge = {name: f"--{name}-file={folder}/munge.{name}" for name in ("pid", "log", "seed")}
    key, socket_ = f"--key-file={folder}/key", f"--socket={folder}/munge.sock"
    with pytest.MonkeyPatch.context() as patch, (folder / "said").open("wb") as said:
        patch.setenv("SLURM_CONF", str(folder / "slurm.conf"))
        started = []
        for command in (
            ["munged", "--foreground", "--force", key, socket_, *munge.values()],
            ["slurmctld", "-D"],
            ["slurmd", "-D"],
        ):
            started.append(subprocess.Popen(command, stdout=said, stderr=subprocess.STDOUT))
            time.sleep(2)
        try:
            limit = time.monotonic() + 60
            while b"idle" not in subprocess.run(["sinfo"], capture_output=True).stdout:
                assert time.monotonic() < limit, (folder / "said").read_text()
                time.sleep(0.5)
            yield
        finally:
            for process in reversed(started):
                process.terminate()
                process.wait(30)
            shutil.rmtree(folder)


@pytest.fixture
def submitted(slurm, tmp_path):
    """Submits a script of Python and returns back end and id."""

    def submit(code: str, *overrides: str):
        place = backend("slurm", f"submit.folder={tmp_path}", "submit.gpus=0", *overrides)
        job = Script(name="evaluate", overrides=[code], settings={}, metadata={})
        return place, lifecycle.submit_job(place, job, "one", again=False, log=print)

    return submit


class Script(Job):
    def command(self, python="python"):
        return [python, "-c", *self.overrides]


DRAINS = """
import os, signal, sys, time
if os.path.exists({mark!r}):
    sys.exit(print("the rest is done"))
open({mark!r}, "w").close()
signal.signal(15, lambda *_: (print("drained", flush=True), sys.exit(1)))
print("begun", flush=True)
time.sleep(300)
"""


def ended(place, id: str) -> State:
    return lifecycle.wait_for_job(place, id, follow=False, poll_s=0.5, log=print)


def test_a_job_of_ours_runs_and_is_found_again(slurm, tmp_path):
    project = tmp_path / "my project"
    project.mkdir()
    given = ["submit=slurm", "submit.gpus=0", "poll_s=0.5"]
    command = [*given, "--follow", "--", "python", "-m", "jobs.demo", "out=demo"]
    for said in ("8 photographs into 2 demo shards", "has already succeeded"):
        done = subprocess.run(
            [sys.executable, "-m", "jobs.submit", *command],
            cwd=project,
            env=os.environ | {"PYTHONPATH": str(ROOT)},
            capture_output=True,
            text=True,
            timeout=200,
        )
        assert done.returncode == 0 and said in done.stdout, done.stdout + done.stderr
    assert len(list((project / "demo").glob("*.tar"))) == 2


@pytest.mark.parametrize("name", ["top5%a", "100% of Ann's #2", 'a "b" $HOME'])
def test_the_log_arrives_in_a_folder_with_any_name(submitted, tmp_path, monkeypatch, name):
    (tmp_path / name).mkdir()
    monkeypatch.chdir(tmp_path / name)
    place, id = submitted("print('hello')", "submit.folder=runs")
    assert ended(place, id) == State(phase="succeeded", code=0)
    assert place.read_log(id) == "hello\n"


def test_settings_win_over_the_variables_of_slurm(submitted, tmp_path, monkeypatch):
    variables = {"SBATCH_PARTITION": "all", "SQUEUE_PARTITION": "all", "SBATCH_WAIT": "1"}
    for name, value in (variables | {"SBATCH_ERROR": str(tmp_path / "elsewhere")}).items():
        monkeypatch.setenv(name, value)
    code = "import os, sys; sys.exit(os.environ['SLURM_JOB_PARTITION'])"
    place, id = submitted(code, "submit.partition=other")
    assert ended(place, id).code == 1 and place.read_log(id) == "other\n"


def test_a_part_of_a_node_can_be_requested(submitted):
    code = "import os; print(os.environ['SLURM_CPUS_ON_NODE'], os.environ['SLURM_MEM_PER_CPU'])"
    place, id = submitted(code, "submit.options=['--mem-per-cpu=100M','-c 1']")
    assert ended(place, id).phase == "succeeded" and place.read_log(id) == "1 100\n"


def test_a_limit_of_two_minutes_is_refused(submitted, tmp_path):
    with pytest.raises(UsageError, match=r"submit\.time=2: .* at least 4 minutes"):
        submitted("", "submit.time=2")
    assert list(tmp_path.iterdir()) == []


def test_the_exit_status_arrives(submitted):
    assert ended(*submitted("import sys; sys.exit(3)")) == State(phase="failed", code=3)


def test_time_is_up_so_the_job_drains_and_is_queued_anew(submitted, tmp_path):
    code = DRAINS.format(mark=str(tmp_path / "mark"))
    place, id = submitted(code, "submit.time=00:03:00", "submit.notice_s=60")
    while "begun" not in place.read_log(id):
        time.sleep(0.2)
    number = (tmp_path / id / "number").read_text()
    subprocess.run(["scontrol", "update", f"JobId={number}", "TimeLimit=1"], check=True)  # sooner
    assert ended(place, id) == State(phase="succeeded", code=0)
    words = [line for line in place.read_log(id).splitlines() if not line.startswith("slurmstepd")]
    assert words == ["begun", "drained", "the rest is done"]


def test_what_is_cancelled_is_not_queued_anew(submitted, tmp_path):
    place, id = submitted(DRAINS.format(mark=str(tmp_path / "mark")))
    while "begun" not in place.read_log(id):
        time.sleep(0.2)
    assert place.get_state(id).phase == "running"
    assert lifecycle.stop_job(place, id, poll_s=0.5, log=print).phase == "stopped"
    assert "drained" in place.read_log(id)
    time.sleep(8)  # longer than a job that was queued anew would wait
    assert place.get_state(id).phase == "stopped"


def test_what_slurm_queues_anew_by_itself_is_followed(submitted, tmp_path):
    """As PreemptMode=REQUEUE does: every process of the job is told to end, and the same begins."""
    place, id = submitted(DRAINS.format(mark=str(tmp_path / "mark")))
    while "begun" not in place.read_log(id):
        time.sleep(0.2)
    subprocess.run(["scontrol", "requeue", (tmp_path / id / "number").read_text()], check=True)
    assert ended(place, id) == State(phase="succeeded", code=0)
    assert "the rest is done" in place.read_log(id)


def test_what_slurm_refuses_is_told_before_anything_is_queued(submitted, tmp_path):
    with pytest.raises(RunError, match=r"sbatch failed: .*invalid partition"):
        submitted("", "submit.partition=nowhere")
    with pytest.raises(RunError, match="--dry-run shows what the job requests"):
        submitted("", "submit.options=['--mem=9T']")
    assert list(tmp_path.iterdir()) == []
    place = backend("slurm", "submit.gpus=0")
    slow = Job(name="x", overrides=[], settings={"cluster": {"grace_s": 300.0}}, metadata={})
    with pytest.raises(UsageError, match=r"within submit\.notice_s=120\. Lower cluster\.grace_s"):
        place.check(slow, print)
