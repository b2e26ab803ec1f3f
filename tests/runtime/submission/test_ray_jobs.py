"""Run the commands of docs/clusters.md: start a head with a token, and submit jobs to it."""

import re
import shlex
import time
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from pixel_quorum.core.components import build_component
from pixel_quorum.core.system.ray_token import read_ray_token
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config import CONF_DIR
from pixel_quorum.runtime.submission import Job, State, lifecycle
from tests.support.processes import ROOT
from tests.support.ray_heads import Head, build_offline_environment
from tests.support.submissions import WaitingJob

pytestmark = pytest.mark.slow


def read_commands(path: str, heading: str) -> list[str]:
    """Return the commands of the first shell block under a heading."""
    _, _, section = (ROOT / path).read_text().partition(f"{heading}\n")
    block = re.search(r"```sh\n(.*?)```", section, re.S)
    assert block, (path, heading)
    return block[1].replace("\\\n", " ").strip().splitlines()


@pytest.fixture(scope="module")
def head(tmp_path_factory):
    head = Head(tmp_path_factory.mktemp("cluster"))
    try:
        for command in read_commands("docs/clusters.md", "## A Ray cluster"):
            process = head.run(command)
            assert process is None or process.returncode == 0, (
                process.stdout + process.stderr + head.log.read_text()
            )
            head.output += process.stdout if process else ""
        yield head
    finally:
        head.end()


@pytest.fixture
def build_backend(head, monkeypatch):
    """A function that builds a backend for the head. This process gets the head's token."""
    monkeypatch.setenv("RAY_AUTH_TOKEN_PATH", str(Path(head.env["HOME"]) / ".ray" / "auth_token"))

    def build(**overrides):
        settings = {"address": head.address, "working_dir": None, "include": [], "most_mb": 50}
        settings |= {"gpus": 0, "growing": False, "pip": [], "env": {}} | overrides
        return build_component(
            {"_target_": "pixel_quorum.runtime.submission.ray.RayJobs", **settings}, "submit"
        )

    return build


RAY_CLIENT_SCRIPT = """
import sys, time
from pixel_quorum.runtime.run.workers import cluster
from pixel_quorum.runtime.run.workers import actors as monitoring
monitoring.HEALTH_CHECK_INTERVAL_S, monitoring.CLUSTER_TIMEOUT_S = 0.2, 15.0
with cluster.connect_to_ray({"address": sys.argv[1]}):
    health = monitoring.HealthMonitor()
    until = time.monotonic() + 30
    while time.monotonic() < until:
        health.check()
        time.sleep(0.2)
"""


def test_health_check_passes_through_ray_client(head):
    process = head.run(f"python -c {shlex.quote(RAY_CLIENT_SCRIPT)} {head.client}")
    assert process and process.returncode == 0, process.stderr


class FailingJob(Job):
    def command(self, python="python"):
        return [python, "-c", "import sys; print('so far', 1); sys.exit(3)"]


def test_documented_commands_produce_results(head):
    assert re.search(r"package: \d+ files of .*, \d+\.\d MB", head.output)
    assert "has no GPU, so the workers will use CPUs" in head.output
    assert re.search(r"run-\w{12}: succeeded, exit status 0", head.output)
    assert "report/index.html" in head.output  # This is the job's own output.
    rows = pq.read_table(head.data / "runs" / "demo" / "results").to_pylist()
    assert {row["status"] for row in rows} == {"ok"} and len({row["key"] for row in rows}) == 2
    assert (Path(head.env["HOME"]) / ".ray" / "auth_token").stat().st_mode & 0o777 == 0o600


def test_the_status_lists_the_job_with_its_directory(head):
    process = head.run("pixel-quorum submit submit=ray --status")
    assert process and process.returncode == 0
    assert re.match(r"run-\w{12}: succeeded.*\n  submitted .*, out=.*/runs/demo\n", process.stdout)


def test_the_manual_keeps_a_head_offline_as_the_tests_do(tmp_path):
    commands = read_commands("docs/clusters.md", "## A Ray cluster")
    before_start = commands[: next(i for i, x in enumerate(commands) if x.startswith("ray start"))]
    variables = build_offline_environment(tmp_path)
    del variables["HOME"]
    assert {f"export {name}={value}" for name, value in variables.items()} <= set(before_start)
    (file,) = tmp_path.iterdir()
    assert f"echo '{file.read_text().strip()}' > ~/{file.name}" in "\n".join(before_start)


def test_repeated_submission_finds_the_finished_job(head):
    (command,) = (
        c for c in read_commands("docs/clusters.md", "## A Ray cluster") if "submit=ray" in c
    )
    process = head.run(command)
    assert process and process.returncode == 0
    assert "the same settings and code has already succeeded" in process.stdout


def test_submission_reports_the_exit_status_of_the_driver(head, build_backend):
    ray, messages = build_backend(), []
    failing_job = FailingJob(name="run", overrides=[], settings={}, metadata={"revision": "abc"})
    assert (
        lifecycle.submit_job(ray, failing_job, "ends", again=False, log=messages.append) == "ends"
    )
    state = lifecycle.wait_for_job(ray, "ends", follow=False, poll_s=0.5, log=messages.append)
    assert state.code == state.exit_status == 3
    assert "  so far 1" in messages and "failed with exit code 3" in messages[-1]
    assert (
        lifecycle.submit_job(ray, failing_job, "ends", again=False, log=messages.append) == "ends-2"
    )
    command = "python -m pixel_quorum submit submit=ray poll_s=0.5 -- run dataset.name=x "
    command += "dataset.shards=/data/none.tar out=/data/x"
    process = head.run(command)
    assert process and process.returncode == 2 and "none.tar does not exist" in process.stdout


def test_stop_lets_a_running_job_drain(build_backend):
    ray, messages = build_backend(), []
    slow = WaitingJob(name="run", overrides=[], settings={}, metadata={})
    id = lifecycle.submit_job(ray, slow, "slow", again=False, log=messages.append)
    while "ready" not in ray.read_log(id):
        time.sleep(0.3)
    assert ray.get_state(id) == State(phase="running")
    assert lifecycle.stop_job(ray, id, poll_s=0.3, log=messages.append).phase == "stopped"
    assert "drained" in ray.read_log(id)


def test_server_rejects_a_missing_or_wrong_token(head, build_backend, monkeypatch, tmp_path):
    monkeypatch.setenv("RAY_AUTH_TOKEN_PATH", str(tmp_path / "none"))
    monkeypatch.delenv("RAY_AUTH_TOKEN", raising=False)
    assert read_ray_token() is None
    with pytest.raises(UsageError, match="Unauthorized: Missing authentication token"):
        build_backend().get_state("ends")
    monkeypatch.setenv("RAY_AUTH_TOKEN", "0" * 64)
    with pytest.raises(UsageError, match="Forbidden: Invalid authentication token"):
        build_backend().get_state("ends")


def test_missing_gpus_are_an_error_unless_the_cluster_grows(build_backend):
    messages: list[str] = []
    job = Job(name="run", overrides=[], settings={}, metadata={})
    with pytest.raises(UsageError, match=r"has 0 GPUs, but submit\.gpus=8"):
        build_backend(gpus=8).check(job, messages.append)
    build_backend(gpus=8, growing=True).check(job, messages.append)
    assert messages[-1].startswith("note: ") and "has 0 GPUs" in messages[-1]


def test_docker_health_check_fails_only_for_an_unreachable_cluster(head, closed_address):
    (check,) = re.findall(r"HEALTHCHECK .*?CMD (.*?)\n\n", (ROOT / "Dockerfile").read_text(), re.S)
    check = check.replace("/tmp/ray", head.sessions).replace("\\\n", " ")
    check = check.replace("/opt/pixel-quorum", str(ROOT))
    process = head.run(check)
    assert process and process.returncode == 0, process.stderr
    assert head.run(check.replace(head.sessions, "/nowhere")).returncode == 0
    unreachable_check = f"echo {closed_address} > {head.sessions}/gone; " + check.replace(
        "ray_current_cluster", "gone"
    )
    assert head.run(unreachable_check).returncode != 0


def test_manual_mentions_every_backend():
    text = (ROOT / "docs" / "clusters.md").read_text()
    assert all(f"submit={path.stem}" in text for path in (CONF_DIR / "submit").glob("*.yaml"))
