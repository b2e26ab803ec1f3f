"""Submitting jobs: command lines, packages, dry runs, and jobs in the background."""

import os
import signal
import socket
import subprocess
import sys
import time
import zipfile
from importlib.metadata import version
from io import BytesIO
from pathlib import Path

import kubernetes_validate
import pytest
import yaml
from hydra.core.override_parser.overrides_parser import OverridesParser
from hypothesis import given, settings
from hypothesis import strategies as st
from omegaconf import OmegaConf

from pixel_quorum.core.components import build_component
from pixel_quorum.core.system.exit_statuses import VERDICT_STATUSES
from pixel_quorum.core.system.ray_token import read_ray_token
from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.jobs import submit
from pixel_quorum.jobs.submit import compose_job, translate_arguments
from pixel_quorum.runtime.config import CONF_DIR
from pixel_quorum.runtime.submission import Job, State, lifecycle
from pixel_quorum.runtime.submission.kuberay import parse_rayjob_state
from pixel_quorum.runtime.submission.package import build_package, find_unpackaged_files
from pixel_quorum.runtime.submission.ray import _describe_unplaceable_workers
from tests.support.processes import ROOT, run_job
from tests.support.submissions import JOB, WaitingJob, build_preset_backend

GOLDEN = ROOT / "tests" / "fixtures" / "submit"
OPTIONS = {
    "ray": ["submit.gpus=8", "submit.pip=[open_clip_torch]", "+submit.env.HF_TOKEN=abcdefgh"],
    "kuberay": ["submit.claim=shared", "submit.secret=store", "submit.pull_secret=login"],
    "kuberay_queue": ["submit.queue=research", "submit.deadline_s=86400"],
    "cronjob": ["submit.claim=shared", "submit.service_account=lab"],
    "slurm": ["submit.partition=gpu", "submit.setup=[module load cuda]"],
    "local": [],
}


def render_preview(name: str, tmp_path: Path) -> str:
    options = list(OPTIONS[name])
    if name == "ray":
        (tmp_path / "mine.py").write_text("print()\n")
        options.append(f"submit.working_dir={tmp_path}")
    text = build_preset_backend(name, *options).preview(JOB, JOB.id)
    for value, placeholder in (
        (str(tmp_path), "FOLDER"),
        (sys.executable, "PYTHON"),
        (os.getcwd(), "HERE"),
        (f'rayVersion: "{version("ray")}"', "rayVersion: RAY"),
    ):
        text = text.replace(value, placeholder)
    return text


@pytest.mark.parametrize("name", OPTIONS)
def test_a_dry_run_prints_what_would_be_sent(name, tmp_path):
    assert render_preview(name, tmp_path) == (GOLDEN / f"{name}.txt").read_text()


def test_every_backend_has_a_golden_preview():
    assert {p.stem for p in (CONF_DIR / "submit").glob("*.yaml")} == {
        n.split("_")[0] for n in OPTIONS
    }


@pytest.mark.parametrize("name", ["kuberay", "kuberay_queue", "cronjob"])
def test_manifests_match_the_kubernetes_schema(name, tmp_path):
    manifest = yaml.safe_load(render_preview(name, tmp_path))
    if name == "cronjob":
        documents = [manifest]
        assert manifest["spec"]["concurrencyPolicy"] == "Forbid"
    else:
        cluster = manifest["spec"]["rayClusterSpec"]
        groups = [cluster["headGroupSpec"], *cluster["workerGroupSpecs"]]
        groups.append({"template": manifest["spec"]["submitterPodTemplate"]})
        documents = [
            {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x"}} | group["template"]
            for group in groups
        ]
        assert cluster["authOptions"] == {"mode": "token"}
        assert len(manifest["metadata"]["name"]) <= 47  # KubeRay's limit
        limits = documents[1]["spec"]["containers"][0]["resources"]["limits"]
        assert limits["nvidia.com/gpu"] == 1
        queued = "kueue.x-k8s.io/queue-name" in manifest["metadata"]["labels"]
        assert cluster["enableInTreeAutoscaling"] != queued == (name == "kuberay_queue")
    for document in documents:
        kubernetes_validate.validate(document, "1.30", strict=True)
    documents[0]["spec"]["nonsense"] = 1
    with pytest.raises(kubernetes_validate.ValidationError):
        kubernetes_validate.validate(documents[0], "1.30", strict=True)


@pytest.mark.parametrize(("name", "n_pods"), [("kuberay", 3), ("cronjob", 1)])
def test_the_group_of_a_volume_can_be_chosen_or_left_alone(name, n_pods):
    def render(group: str) -> str:
        return build_preset_backend(name, f"submit.fs_group={group}").preview(JOB, "x")

    assert "fsGroup" not in render("null")
    assert render("0").count("fsGroup: 0\n") == n_pods


def test_job_scripts_are_valid_bash(tmp_path):
    for name in ("slurm", "local"):
        script = render_preview(name, tmp_path)
        subprocess.run(["bash", "-n"], input=script, text=True, check=True)
        assert ("#SBATCH --requeue" in script) == (name == "slurm")


PRINTABLE_CHARACTERS = st.characters(codec="utf-8", exclude_categories=["Cc", "Cs"])


@pytest.mark.thorough
@settings(deadline=None)
@given(
    st.lists(
        st.text(PRINTABLE_CHARACTERS, max_size=12) | st.text("$\\{}'\"=,[] ", max_size=6),
        min_size=1,
    )
)
def test_any_submitted_command_survives_override_parsing(words):
    (override,) = translate_arguments(["--", *words])
    parsed = OverridesParser.create().parse_override(override).value()
    assert OmegaConf.to_container(OmegaConf.create({"command": parsed}), resolve=True) == {
        "command": words
    }


@pytest.mark.parametrize(
    "word", ["out=${dataset.name}", r"\${x}", r"a\\${x}", "'", "\\", "\\'", ""]
)
def test_quotes_backslashes_and_interpolations_stay_literal(word):
    assert submit.main.settings(translate_arguments(["--", word]))["command"] == [word]


def test_flags_are_translated_to_overrides():
    flags = ["--wait", "--no-wait", "--follow", "--status"]
    assert translate_arguments(flags) == ["wait=true", "wait=false", "follow=true", "action=status"]
    assert translate_arguments(["--dry-run", "submit=ray"]) == ["action=dry_run", "submit=ray"]


DEMO = ["dataset=demo", "out=/shared/run"]


@pytest.mark.parametrize(
    "command",
    [
        ["python", "-m", "pixel_quorum", "run", *DEMO],
        ["/usr/bin/python3.12", "-m", "pixel_quorum", "run", *DEMO],
        ["pixel-quorum", "run", *DEMO],
        ["run", *DEMO],
    ],
)
def test_every_spelling_of_a_command_can_be_submitted(command):
    composed = compose_job(command, build_preset_backend("ray"))
    assert composed.name == "run"
    assert composed.overrides == [*DEMO, "cluster.address=auto"]
    assert composed.settings["cluster"]["address"] == "auto"


@pytest.mark.parametrize(
    ("name", "command", "message"),
    [
        ("ray", ["audid"], "'audid' is not a job that can be submitted. Use one of audit"),
        ("ray", ["run", "dataset=demo"], r"out=runs/demo: A relative directory would be lost"),
        ("ray", ["repair", "out=s3://bucket/run", "to=new"], "to=new: A relative directory"),
        (
            "ray",
            ["reevaluate", "out=s3://bucket/run", "baseline=main", "promote=true"],
            "baselines=baselines: A relative directory",
        ),
        ("ray", ["run", *DEMO, "players=no"], "players/no does not exist"),
        (
            "ray",
            ["run", *DEMO, "engine.precision=fp8"],
            "engine.precision=fp8: The value must be one of",
        ),
        ("local", ["run", "dataset=demo", f"out={ROOT}/LICENSE/x"], "must be a directory"),
        ("local", ["submit"], "'submit' is not a job that can be submitted"),
        (
            "slurm",
            ["run", *DEMO, "dataset.shards=https://me:hidden@host/x.tar"],
            r"dataset.shards=https://\*\*\*@host/x.tar: This argument may contain a credential",
        ),
    ],
)
def test_invalid_commands_are_rejected_before_submission(name, command, message):
    with pytest.raises(UsageError, match=message):
        compose_job(command, build_preset_backend(name))


def test_a_sweep_is_checked_by_its_first_cell():
    command = ["run", "-m", *DEMO, "players=patch2,patch7", "masking=zero,blur"]
    composed = compose_job(command, build_preset_backend("ray"))
    assert "players=patch2,patch7" in composed.overrides and "-m" in composed.overrides
    with pytest.raises(UsageError, match="players/no does not exist"):
        compose_job([*command[:4], "players=no,patch7"], build_preset_backend("ray"))


def test_a_job_without_workers_gets_no_cluster_settings():
    kuberay = build_preset_backend("kuberay")
    without_workers = compose_job(["aggregate", "out=s3://bucket/run"], kuberay)
    assert without_workers.overrides == ["out=s3://bucket/run"]


def test_job_id_depends_on_settings_and_code():
    def compute_id(**changed) -> str:
        return Job(**{**vars(JOB), **changed}).id

    assert compute_id() == JOB.id and JOB.id.startswith("run-")
    assert compute_id(metadata={**JOB.metadata, "revision": "4567"}) == JOB.id
    assert compute_id(code="4567") != JOB.id
    assert compute_id(settings={**JOB.settings, "out": "s3://bucket/other"}) != JOB.id


@pytest.fixture
def checkout(tmp_path) -> Path:
    """A repository with a job, data that git ignores, tars and a run."""
    folder = tmp_path / "checkout"
    files = {"jobs/x.py": "x", "pipeline/data/y.py": "y", ".gitignore": "/data/\n", "new.py": "n"}
    files |= {
        "data/demo/a.tar": "a",
        "data/demo/names.txt": "n",
        "runs/r/x": "r",
        "tests/b.tar": "b",
    }
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(content * 1000)
    subprocess.run(["git", "init", "-q", str(folder)], check=True)
    subprocess.run(["git", "-C", str(folder), "add", "jobs", "pipeline", "tests"], check=True)
    return folder


def test_a_package_holds_the_code_and_not_the_data(checkout):
    package = build_package(str(checkout), [], 50)
    assert set(package.files) == {"jobs/x.py", "pipeline/data/y.py", ".gitignore", "new.py"}
    names = zipfile.ZipFile(BytesIO(package.content)).namelist()
    assert names == sorted(package.files)
    os.utime(checkout / "new.py", (1, 1))
    assert build_package(str(checkout), [], 50) == package
    extended = build_package(str(checkout), ["data/demo"], 50)
    assert set(extended.files) - set(package.files) == {"data/demo/a.tar", "data/demo/names.txt"}
    assert extended.name != package.name
    job_settings = {
        "dataset": {"shards": ["data/demo/*.tar", "s3://x/y.tar"], "names": "data/demo/names.txt"},
        "more": {"keys": "tests/b.tar", "there": "jobs/x.py", "nowhere": "data/none/x.tar"},
    }
    assert list(find_unpackaged_files(job_settings, package)) == [
        "dataset.shards=data/demo/*.tar (data/demo/a.tar is not in the package)",
        "dataset.names=data/demo/names.txt (data/demo/names.txt is not in the package)",
        "more.keys=tests/b.tar (tests/b.tar is not in the package)",
    ]
    assert len(list(find_unpackaged_files(job_settings, extended))) == 1


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("model.weights={folder}/models/a.pth", set()),
        ("model.weights={folder}/models/a.pth dataset.name=models", set()),
        ("model.weights=models/a.pth", {"models/a.pth", "b.onnx"}),
        ("methods=[reader.py:ours]", {"models/a.pth", "b.onnx"}),
    ],
)
def test_only_a_job_that_may_read_checkpoints_uploads_them(
    checkout, monkeypatch, arguments, expected
):
    monkeypatch.chdir(checkout)
    Path("models").mkdir()
    for name in ("models/a.pth", "b.onnx"):
        Path(name).write_bytes(b"weights")
    Path("reader.py").write_text("def ours(model, images, targets):\n    open('models/a.pth')\n")
    words = ["run", "dataset=imagenet", "dataset.shards=/shared/x.tar", "out=/shared/run"]
    words += arguments.format(folder=checkout).split()
    ray = build_preset_backend("ray")
    files = ray._build_package(compose_job(words, ray)).files
    assert files.keys() & {"models/a.pth", "b.onnx"} == expected and "new.py" in files


def test_hidden_files_are_not_packaged_outside_git(checkout):
    subprocess.run(["rm", "-r", str(checkout / ".git")], check=True)
    assert set(build_package(str(checkout), [], 50).files) == {
        "jobs/x.py",
        "pipeline/data/y.py",
        "new.py",
    }


def test_package_errors_name_large_and_missing_files(checkout):
    (checkout / "weights").mkdir()
    (checkout / "weights" / "big.bin").write_bytes(b"x" * 2_000_000)
    with pytest.raises(
        UsageError, match=r"2\.0 MB, which is more than .* largest entries are weights 2\.0 MB, "
    ):
        build_package(str(checkout), [], 1)
    with pytest.raises(
        UsageError, match=r"submit\.include: data/none is not a file or directory inside"
    ):
        build_package(str(checkout), ["data/none"], 50)


@pytest.mark.thorough
def test_no_request_is_sent_to_another_host_without_a_token(monkeypatch, tmp_path):
    """The HTTP client is replaced, so a request that slips through fails the test unsent."""
    monkeypatch.setattr("requests.Session.request", lambda *_, **__: pytest.fail("It was sent."))
    monkeypatch.setenv("RAY_AUTH_TOKEN_PATH", str(tmp_path / "none"))
    monkeypatch.delenv("RAY_AUTH_TOKEN", raising=False)
    for address in ("http://192.0.2.1:8265", "https://192.0.2.1"):
        remote = build_preset_backend("ray", f"submit.address={address}")
        for action in (
            lambda remote=remote: remote.get_state("x"),
            lambda remote=remote: remote.check(JOB, print),
        ):
            with pytest.raises(UsageError, match="another host, and there is no token"):
                action()
    for address in ("192.0.2.1:8265", "http://me:hidden@192.0.2.1", "ray://192.0.2.1:10001"):
        with pytest.raises(UsageError, match="dashboard, such as http://<host>:8265"):
            build_preset_backend("ray", f"submit.address={address}")


def test_token_file_is_made_private(monkeypatch, tmp_path):
    path = tmp_path / "token"
    path.write_text("secret\n")
    path.chmod(0o644)
    monkeypatch.delenv("RAY_AUTH_TOKEN", raising=False)
    monkeypatch.setenv("RAY_AUTH_TOKEN_PATH", str(path))
    assert read_ray_token() == "secret"
    with socket.socket() as closed:  # It is bound but does not listen, so it refuses connections.
        closed.bind(("127.0.0.1", 0))
        address = f"http://127.0.0.1:{closed.getsockname()[1]}"
        with pytest.raises(RunError, match="The server does not respond"):
            build_preset_backend("ray", f"submit.address={address}").get_state("x")
    assert path.stat().st_mode & 0o777 == 0o600


def test_workers_too_large_for_every_node_are_reported():
    cluster = {"actors": None, "threads": 4, "gpus_per_actor": 2.0, "cpu_actors": 1}
    cluster |= {"address": "auto", "placement_timeout_s": 1}

    def describe_shortages(*nodes: dict[str, float]) -> list[str]:
        total = {name: sum(n.get(name, 0.0) for n in nodes) for name in ("CPU", "GPU")}
        return _describe_unplaceable_workers(nodes, total, cluster)

    assert describe_shortages({"CPU": 8.0, "GPU": 4.0}) == []
    assert describe_shortages({"CPU": 2.0, "GPU": 1.0}, {"CPU": 2.0, "GPU": 1.0}) == [
        "One worker needs 2 GPU, 1 CPU, but the largest node has 1 GPU, 2 CPU.",
        "One worker needs 4 CPU, but the largest node has 2 CPU.",
    ]
    assert describe_shortages({"CPU": 2.0}, {"CPU": 2.0}) == [
        "One worker needs 4 CPU, but the largest node has 2 CPU."
    ]
    assert describe_shortages({}) == ["The cluster has no CPU for workers."]


class FakeBackend:
    """A backend whose submissions have fixed states."""

    remote = recurring = False

    def __init__(self, **states: State):
        self.states, self.started, self.logs = states, [], {}

    def get_state(self, id):
        return self.states.get(id)

    def check(self, job, log): ...

    def start(self, job, id):
        self.started.append(id)

    def read_log(self, id):
        return "".join(f"{i}\n" for i in range(30))


def test_only_failed_or_explicitly_repeated_jobs_get_a_new_submission():
    messages: list[str] = []
    failed, succeeded = State(phase="failed", code=3), State(phase="succeeded", code=0)

    def submit_with_states(again: bool = False, **states: State) -> tuple[str, list[str]]:
        backend = FakeBackend(**states)
        return lifecycle.submit_job(
            backend, JOB, "x", again=again, log=messages.append
        ), backend.started

    assert submit_with_states() == ("x", ["x"])
    assert submit_with_states(x=failed) == ("x-2", ["x-2"])
    assert submit_with_states(**{"x": failed, "x-2": State(phase="running")}) == ("x-2", [])
    assert "x-2: A job with the same settings and code is already running." in messages
    assert submit_with_states(x=succeeded) == ("x", [])
    assert submit_with_states(x=succeeded, again=True) == ("x-2", ["x-2"])


def test_only_the_statuses_of_verdicts_are_not_called_failures():
    lines = {
        code: lifecycle.format_state("x", State(phase="failed", code=code)) for code in range(9)
    }
    verdicts = tuple(code for code, line in lines.items() if "finished with a verdict" in line)
    assert verdicts == VERDICT_STATUSES == (3, 4)


def test_waiting_for_a_failed_job_shows_its_last_lines_and_status():
    messages: list[str] = []
    backend = FakeBackend(x=State(phase="failed", code=-9, message="killed"))
    state = lifecycle.wait_for_job(backend, "x", follow=False, poll_s=0.1, log=messages.append)
    assert state.exit_status == 137
    assert messages[0] == "  10" and messages[-1] == "x: failed, exit status -9: killed"
    regression = State(phase="failed", code=3)
    assert lifecycle.format_state("x", regression) == "x: finished with a verdict, exit status 3"
    with pytest.raises(RunError, match="y: The submission has been deleted"):
        lifecycle.wait_for_job(backend, "y", follow=True, poll_s=0.1, log=messages.append)


def test_rayjob_status_gives_the_phase_and_exit_code():
    def parse_status(**status) -> State:
        return parse_rayjob_state({"spec": {}, "status": status})

    assert parse_status() == State(phase="pending")
    assert parse_status(jobDeploymentStatus="Running", jobStatus="RUNNING") == State(
        phase="running"
    )
    assert parse_status(jobDeploymentStatus="Complete", jobStatus="SUCCEEDED").exit_status == 0
    message = "Job entrypoint command failed with exit code 3, last available logs:\nerror"
    failed = parse_status(
        jobDeploymentStatus="Failed", jobStatus="FAILED", reason="AppFailed", message=message
    )
    assert failed.code == 3 and failed.message.startswith(
        "AppFailed: Job entrypoint command failed"
    )
    assert parse_status(jobDeploymentStatus="Failed", reason="DeadlineExceeded").exit_status == 1


@pytest.mark.slow
def test_background_job_runs_once_and_reports_its_exit_status(tmp_path):
    """A repeated command finds a successful job, but submits a failed job again."""
    overrides = ["submit=local", f"submit.folder={tmp_path}/submitted", "poll_s=0.2"]
    command = ["--", "python", "-m", "pixel_quorum", "demo", f"out={tmp_path}/demo"]
    first_output = run_job("submit", *overrides, *command).stdout
    assert "submitted" in first_output and "succeeded, exit status 0" in first_output
    assert len(list((tmp_path / "demo").glob("*.tar"))) == 2
    second_output = run_job("submit", *overrides, "--follow", *command).stdout
    assert (
        "has already succeeded. Add again=true" in second_output
        and "8 photographs into 2" in second_output
    )
    assert "succeeded" in run_job("submit", *overrides, "--status", *command).stdout
    failing_command = [
        "--",
        "pack",
        "dataset.name=x",
        f"images={tmp_path}/nowhere",
    ]
    failing_command += [f"out={tmp_path}/run"]
    failed = run_job("submit", *overrides, *failing_command, check=False)
    assert failed.returncode == 2 and "nowhere is not a directory" in failed.stdout
    assert "-2: submitted" in run_job("submit", *overrides, *failing_command, check=False).stdout


def test_background_job_is_reported_as_stopped_or_killed(tmp_path):
    local = build_component(
        {"_target_": "pixel_quorum.runtime.submission.local.Local", "folder": str(tmp_path)},
        "submit",
    )
    slow = WaitingJob(name="demo", overrides=["out=x"], settings={}, metadata={})
    messages: list[str] = []
    for stop in (lambda: lifecycle.stop_job(local, "x", poll_s=0.1, log=messages.append), None):
        id = lifecycle.submit_job(local, slow, "x", again=False, log=messages.append)
        while "ready" not in local.read_log(id):
            time.sleep(0.05)
        assert local.get_state(id) == State(phase="running")
        if stop:
            assert stop() == State(phase="stopped", code=5)
        else:
            pid = int((tmp_path / id / "process").read_text().split()[0])
            os.killpg(pid, signal.SIGKILL)
            time.sleep(0.5)
            assert local.get_state(id).phase == "failed" and id == "x-2"
    assert "drained" in local.read_log("x")
