"""The KubeRay backend against a fake cluster that follows the source of KubeRay and Kueue."""

import json
import shlex
import subprocess
import sys
from subprocess import CompletedProcess, list2cmdline
from types import SimpleNamespace

import pytest
import yaml
from hypothesis import example, given, settings
from hypothesis import strategies as st

from pipeline.errors import RunError, UsageError
from pipeline.submission import State, lifecycle, programs
from pipeline.submission.cronjob import parse_cronjob_state
from pipeline.submission.kuberay import QUEUE_LABEL, build_entrypoint, parse_rayjob_state
from pipeline.system import retry
from tests.support.submissions import JOB, backend

REAL = subprocess.run


class Cluster:
    """kubectl, with an API server whose webhook, quota and operator do as Kueue's and KubeRay's."""

    def __init__(self, monkeypatch):
        self.jobs: dict[str, dict] = {}
        self.created: list[str] = []
        self.room, self.refusals = 0, []
        monkeypatch.setattr(subprocess, "run", self.run)
        monkeypatch.setattr(programs, "RETRY_DELAYS_S", (0.0, 0.0))
        monkeypatch.setattr(retry, "RETRY_DELAYS_S", (0.0,) * 4)

    def run(self, command, **more):
        if command[0] != "kubectl":
            return REAL(command, **more)
        assert more["input"] is not None, "kubectl would ask the terminal for a password"
        if self.refusals:
            return CompletedProcess(command, 1, "", self.refusals.pop(0))
        verb, *given = [word for word in command[1:] if not word.startswith("--")]
        return CompletedProcess(command, 0, getattr(self, verb)(command, given, more["input"]), "")

    def apply(self, command, given, manifest):
        assert "--dry-run=server" in command
        return ""

    def create(self, command, given, manifest):
        job = yaml.safe_load(manifest)
        if QUEUE_LABEL in job["metadata"]["labels"]:
            job["spec"]["suspend"] = True
        self.jobs[job["metadata"]["name"]] = job
        self.created.append(job["metadata"]["name"])
        return ""

    def get(self, command, given, _):
        if given[0] == "pods":
            return ""
        self.reconcile()
        return json.dumps(self.jobs[given[1]]) if given[1] in self.jobs else ""

    def delete(self, command, given, _):
        assert "--cascade=foreground" in command
        self.jobs[given[1]]["metadata"]["deletionTimestamp"] = "now"
        return ""

    def reconcile(self):
        """One step of Kueue and of the operator."""
        for name, job in list(self.jobs.items()):
            spec, status = job["spec"], job.setdefault("status", {})
            stage = status.get("jobDeploymentStatus", "")
            if "deletionTimestamp" in job["metadata"]:
                del self.jobs[name]
            elif QUEUE_LABEL in job["metadata"]["labels"]:
                spec["suspend"] = self.room < 1
            suspend = spec.get("suspend")
            status["jobDeploymentStatus"] = {
                "": "Initializing",
                "Initializing": "Suspending" if suspend else "Running",
                "Suspending": "Suspended",
                "Suspended": "Suspended" if suspend else "",
                "Running": "Suspending" if suspend else "Running",
            }.get(stage, stage)
            running = status["jobDeploymentStatus"] == "Running"
            status["jobStatus"] = "RUNNING" if running else ""


@pytest.fixture
def cluster(monkeypatch):
    return Cluster(monkeypatch)


def until(place, id: str, phase: str) -> State:
    """What is said of a job once it is in a phase; meanwhile it is never over."""
    while (found := place.get_state(id)).phase != phase:
        assert not found.is_over
    return found


def test_a_job_that_waits_for_quota_is_pending_and_sent_once(cluster):
    place, said = backend("kuberay", "submit.queue=research"), []
    id = lifecycle.submit_job(place, JOB, JOB.id, again=False, log=said.append)
    for _ in range(6):
        assert place.get_state(id).phase == "pending"
    assert lifecycle.submit_job(place, JOB, JOB.id, again=False, log=said.append) == id
    assert "waits for Kueue to admit it (queue research)" in said[-1]
    cluster.room = 1
    until(place, id, "running")
    cluster.room = 0  # preempted by another
    until(place, id, "pending")
    cluster.room = 1
    until(place, id, "running")
    assert cluster.created == [id]


def test_stopped_is_gone_however_much_room_there_is(cluster):
    place, said = backend("kuberay", "submit.queue=research"), []
    for room in (0, 1):
        cluster.room = room
        id = lifecycle.submit_job(place, JOB, JOB.id, again=False, log=said.append)
        until(place, id, "running" if room else "pending")
        assert lifecycle.stop_job(place, id, poll_s=0, log=said.append).phase == "stopped"
        cluster.room = 1
        assert place.get_state(id) is None and not cluster.jobs
    assert said[-1] == f"{JOB.id}: stopped"
    assert cluster.created == [JOB.id] * 2


def of(stage: str = "", word: str = "", **more) -> State:
    status = {"jobDeploymentStatus": stage, "jobStatus": word, **more}
    return parse_rayjob_state({"spec": {}, "status": status})


@pytest.mark.parametrize(
    ("stage", "phases"),
    {
        "": "pending pending pending pending pending pending",
        "Initializing": "pending pending pending pending pending pending",
        "Waiting": "pending pending pending pending pending pending",
        "Retrying": "pending pending pending pending pending pending",
        "Suspending": "pending pending pending pending pending pending",
        "Suspended": "pending pending pending pending pending pending",
        "Running": "pending pending running stopped succeeded failed",
        "Complete": "pending pending running stopped succeeded failed",
        "Failed": "failed failed failed stopped succeeded failed",
        "ValidationFailed": "failed failed failed failed failed failed",
    }.items(),
)
def test_every_state_of_the_crd_is_known(stage, phases):
    words = ("", "PENDING", "RUNNING", "STOPPED", "SUCCEEDED", "FAILED")
    assert [of(stage, word).phase for word in words] == phases.split()
    assert parse_rayjob_state({"metadata": {}, "spec": None, "status": None}).phase == "pending"


def test_what_is_said_of_an_end_and_of_a_word_nobody_knows():
    reason, message = "ValidationFailed", "The RayJob metadata is invalid:\n name"
    said = of("ValidationFailed", reason=reason, message=message)
    assert said.message == "ValidationFailed: The RayJob metadata is invalid: name"
    lost = of("Failed", "SUCCEEDED", reason="SubmissionFailed", message="BackoffLimitExceeded")
    assert lost == State(phase="succeeded", code=0)  # its log was lost, not its work
    assert of("Hibernating", "RUNNING") == State(
        phase="running", message="KubeRay reports Hibernating, and Ray reports RUNNING."
    )
    assert of("Running", "PAUSED") == State(
        phase="running", message="KubeRay reports Running, and Ray reports PAUSED."
    )


@pytest.mark.parametrize(
    ("said", "hint"),
    [
        ("error: You must be logged in to the server (Unauthorized)", "Log in to the cluster"),
        ("The connection to the server localhost:8080 was refused - did you", "Log in to the"),
        ("error: getting credentials: exec: gke-gcloud-auth-plugin not found", "Log in to the"),
        (
            'Error from server (Forbidden): rayjobs.ray.io "x" is forbidden: User "ann" cannot get '
            'resource "rayjobs" in API group "ray.io" in the namespace "default"',
            "permission in submit.namespace=default. Choose another namespace",
        ),
        (
            'error: the server doesn\'t have a resource type "rayjob"',
            "KubeRay operator is installed",
        ),
        (
            'Error from server (NotFound): namespaces "default" not found',
            "submit.namespace=default with a namespace that exists",
        ),
    ],
)
def test_what_kubectl_refuses_comes_with_the_way_on(cluster, said, hint):
    cluster.refusals = [said]
    with pytest.raises(UsageError, match=hint) as caught:
        lifecycle.submit_job(backend("kuberay"), JOB, "x", again=False, log=print)
    assert said.split(" - ")[0] in str(caught.value) and not cluster.created


def test_a_server_that_is_away_for_a_moment_has_ended_no_job(cluster, monkeypatch):
    place, said = backend("kuberay"), []
    id = lifecycle.submit_job(place, JOB, "x", again=False, log=said.append)
    cluster.refusals = ["Unable to connect to the server: net/http: TLS handshake timeout"]
    assert place.get_state(id).phase == "pending"
    answers = [RunError("not now")] * 12 + [State(phase="succeeded", code=0)]

    def look(id):
        if isinstance(answer := answers.pop(0), Exception):
            raise answer
        return answer

    away = SimpleNamespace(get_state=look)
    assert lifecycle.wait_for_job(away, "x", follow=False, poll_s=0, log=said.append).code == 0
    assert said[-2:] == [
        "x: The cluster does not respond (not now). The job may still be running. Trying again.",
        "x: succeeded, exit status 0",
    ]
    monkeypatch.setattr(lifecycle, "MAX_OUTAGE_S", -1.0)
    answers = [RunError("not now")] * 12
    with pytest.raises(RunError, match="Run the same command again to wait for it"):
        lifecycle.wait_for_job(away, "x", follow=False, poll_s=0, log=said.append)


def test_an_order_whose_answer_is_lost_is_not_given_twice(cluster):
    place, said = backend("kuberay"), []
    create = cluster.create

    def lost(*given):
        create(*given)
        cluster.refusals = []
        raise RunError("kubectl create: unexpected EOF")

    cluster.create = lost
    assert lifecycle.submit_job(place, JOB, "x", again=False, log=said.append) == "x"
    assert said == ["x: already submitted"] and cluster.created == ["x"]


def test_pods_are_told_to_end_only_when_the_job_has(tmp_path):
    place = backend("kuberay")
    spec = yaml.safe_load(place.preview(JOB, "x"))["spec"]
    assert "submitterConfig" not in spec  # KubeRay tries again, and asks for the job first
    head, worker = (
        group["template"]["spec"]
        for group in (
            spec["rayClusterSpec"]["headGroupSpec"],
            *spec["rayClusterSpec"]["workerGroupSpecs"],
        )
    )
    (told,) = head["containers"][0]["env"]
    assert 30 < int(told["value"]) < head["terminationGracePeriodSeconds"]
    assert told["name"] == "RAY_JOB_STOP_WAIT_TIME_S"
    commands = [
        pod["containers"][0]["lifecycle"]["preStop"]["exec"]["command"] for pod in (head, worker)
    ]
    assert commands[0][-1].endswith(f" {spec['jobId']}") and "ray job stop" in commands[0][-1]
    waits = [word.replace("/proc", str(tmp_path)) for word in commands[1]]
    (tmp_path / "7").mkdir()
    (tmp_path / "7" / "cmdline").write_text("ray::IDLE")
    assert subprocess.run(waits, timeout=20).returncode == 0
    (tmp_path / "7" / "cmdline").write_text("ray::Worker.exchange")
    with pytest.raises(subprocess.TimeoutExpired):
        subprocess.run(waits, timeout=0.3)


def test_the_submitter_and_the_autoscaler_are_as_restricted_as_the_head():
    place = backend("kuberay", "+submit.node_selector.pool=research")
    spec = yaml.safe_load(place.preview(JOB, "x"))["spec"]
    head = spec["rayClusterSpec"]["headGroupSpec"]["template"]["spec"]
    submitter = spec["submitterPodTemplate"]["spec"]
    assert submitter["securityContext"] == head["securityContext"]
    assert submitter["nodeSelector"] == head["nodeSelector"] == {"pool": "research"}
    assert submitter["restartPolicy"] == "Never" and "command" not in submitter["containers"][0]
    restricted = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    autoscaler = spec["rayClusterSpec"]["autoscalerOptions"]
    for container in (*head["containers"], *submitter["containers"], autoscaler):
        assert container["securityContext"] == restricted


@pytest.mark.parametrize(
    ("gpus", "gpus_per_actor", "actors"), [(1, 0.3, 12), (2, 0.4, 16), (3, 2.0, 4), (1, 0.0, 8)]
)
def test_only_workers_that_fit_on_four_pods_are_requested(gpus, gpus_per_actor, actors):
    cluster = {"address": "auto", "actors": None, "threads": 2, "gpus_per_actor": gpus_per_actor}
    overrides = backend("kuberay", f"submit.gpus={gpus}").get_extra_overrides({"cluster": cluster})
    assert overrides == [f"cluster.actors={actors}"]


MONDAY, TUESDAY = "2026-03-02T03:00:00Z", "2026-03-03T03:00:00Z"


@pytest.mark.parametrize(
    ("status", "phase"),
    [
        (None, "scheduled"),
        ({"lastScheduleTime": MONDAY}, "failed"),
        ({"lastScheduleTime": MONDAY, "active": [{"name": "x"}]}, "scheduled"),
        ({"lastScheduleTime": MONDAY, "lastSuccessfulTime": TUESDAY}, "scheduled"),
        ({"lastScheduleTime": TUESDAY, "lastSuccessfulTime": MONDAY}, "failed"),
    ],
)
def test_a_schedule_whose_latest_run_failed_is_reported_as_failed(status, phase):
    state = parse_cronjob_state({"status": status})
    assert (state.phase, state.exit_status) == (phase, int(phase == "failed"))


WORDS = st.text(st.sampled_from("ab \"'\\$`{},*&;()~#\n=é"), max_size=9)


@settings(max_examples=15, deadline=None)
@example(['dataset.shards="/data/x-{00..63}.tar"', "method='a  b'", "", " ", "Tom & Ann's", '\\"'])
@given(st.lists(WORDS, min_size=1, max_size=20))
def test_a_command_passes_three_shells_unchanged(words):
    """The submitter's, `ray job submit`, which is `list2cmdline`, and the driver's."""
    printf = "printf '%s\\0'"
    first = REAL(
        ["bash", "-c", f"{printf} {build_entrypoint(words)}"], capture_output=True, text=True
    )
    joined = list2cmdline(first.stdout.split("\0")[:-1])
    last = REAL(["sh", "-c", f"{printf} {joined}"], capture_output=True, text=True)
    assert last.stdout.split("\0")[:-1] == words


def test_a_plain_command_stays_readable():
    plain = [sys.executable, "-m", "jobs.evaluate", "out=s3://bucket/run"]
    assert build_entrypoint(plain) == shlex.join(plain)
    with pytest.raises(UsageError, match="contains a tab cannot be sent"):
        build_entrypoint(["a\tb"])
