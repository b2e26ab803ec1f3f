"""Find submitted jobs, and read how far they are."""

import getpass
import io
import json
import os
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest
import yaml

from pixel_quorum.runtime.run.progress import Progress
from pixel_quorum.runtime.run.rate import RateEstimator
from pixel_quorum.runtime.run.status import Status
from pixel_quorum.runtime.submission import State, kubectl, lifecycle, status
from pixel_quorum.runtime.submission.job_folder import SubmissionFolder
from tests.support.commands import run_job_inline
from tests.support.submissions import JOB, ScriptJob, build_preset_backend


@pytest.fixture
def log(monkeypatch) -> str:
    """Return what a run prints until 30 of its 60 images are done."""
    monkeypatch.setattr(
        RateEstimator, "update", lambda x, *_: setattr(x, "remaining_s", (180, 240))
    )
    stream, times = io.StringIO(), iter([0, 40, 80])
    progress = Progress(stage="Evaluation", started=0, clock=lambda: next(times), stream=stream)
    for n_done in (0, 10, 30):
        progress(Status(images=60, done=n_done, failures={"It is 1/2 px wide": 1}))
    return f"run: 0 of 240 rows are there\n{stream.getvalue()}warning: 3/4 images are odd\n"


@pytest.mark.parametrize(
    ("line", "state", "shown"),
    [
        ("Starting the workers ...", State(phase="running"), ""),
        ("Masks: 0/9 images, starting", State(phase="running"), "Masks: 0/9 images, no estimate"),
        ("Masks: 9/9 images, 100 %", State(phase="succeeded", code=0), "Masks: 9/9 images"),
        ("Predictions: 0/9 images, starting", State(phase="failed", code=3), ""),
        ("Predictions: 4/9 images, 44 %", State(phase="failed", code=1), "Predictions: 4/9 images"),
    ],
)
def test_the_status_shows_no_progress_that_is_unknown_or_outdated(line, state, shown):
    backend = SimpleNamespace(recurring=False, read_logs=lambda _: {"": f"{line}\n"})
    _, *lines = status.iter_status_lines(backend, "x", state)
    assert "".join(lines).strip().removesuffix(" of the time yet") == shown


def test_the_status_gives_the_finished_images_and_the_remaining_time(tmp_path, log, capsys):
    settings = ("submit=local", f"submit.folder={tmp_path}")
    local = build_preset_backend("local", settings[1])
    code = f"import time; print({log!r}, flush=True); time.sleep(60)"
    metadata = status.describe_origin({"out": "/runs/a"})
    job = ScriptJob(name="run", overrides=[code], settings={}, metadata=metadata)
    lifecycle.submit_job(local, job, "x", again=False, log=lambda _: None)
    try:
        while "odd" not in local.read_log("x"):
            time.sleep(0.05)
        progress = "  Evaluation: 30/60 images, 3 to 4 min to go"
        assert run_job_inline("submit", *settings, "--status", "id=x") == 0
        assert capsys.readouterr().out.splitlines() == ["x: running", progress]
        assert run_job_inline("submit", *settings, "--status") == 0
        first, origin, last = capsys.readouterr().out.splitlines()
        assert (first, last) == ("x: running", progress) and origin.endswith(", out=/runs/a")
    finally:
        state = lifecycle.stop_job(local, "x", poll_s=0.05, log=lambda _: None)
    assert list(status.iter_status_lines(local, "x", state))[1:] == ["  Evaluation: 30/60 images"]


def test_the_list_has_the_latest_jobs_of_one_user_and_one_backend(tmp_path):
    local, slurm = (
        build_preset_backend(x, f"submit.folder={tmp_path}") for x in ("local", "slurm")
    )
    assert "has no jobs" in next(status.iter_list_lines(local))
    for number in range(12):  # Like earlier releases, these record no user.
        folder = SubmissionFolder(str(tmp_path), f"old-{number}")
        folder.create({"job.sh": local.preview(JOB, folder.id), "exit": "0"})
        os.utime(folder.path / "job.sh", (1e9 + number,) * 2)
    for id, backend, user in (("other", local, "someone else"), ("big", slurm, getpass.getuser())):
        files = {"job.sh": backend.preview(JOB, id), "exit": "0"}
        SubmissionFolder(str(tmp_path), id).record_job(replace(JOB, metadata={"user": user}), files)
    note, *lines = status.iter_list_lines(local)
    assert "2 older jobs" in note
    assert lines[::2] == [f"old-{number}: succeeded, exit status 0" for number in range(2, 12)]
    assert [submission.id for submission in slurm.list_submissions()] == ["big"]


@pytest.mark.parametrize(("name", "phase"), [("kuberay", "pending"), ("cronjob", "scheduled")])
def test_kubernetes_lists_the_objects_of_the_user(name, phase, monkeypatch):
    backend, objects = build_preset_backend(name), {}
    for id, user in (("mine", getpass.getuser()), ("other", "someone else")):
        job = replace(JOB, metadata={"user": user, "out": "/data/run"})
        objects[id] = yaml.safe_load(backend.preview(job, id))
        objects[id]["metadata"]["creationTimestamp"] = "2027-01-15T12:00:00Z"

    def get(namespace, verb, kind, target, *options):
        if not target.startswith("--selector="):
            return json.dumps(objects[target])
        label, value = target.removeprefix("--selector=").split("=")
        items = [x for x in objects.values() if x["metadata"]["labels"].get(label) == value]
        return json.dumps({"items": items})

    monkeypatch.setattr(kubectl, "run_kubectl", get)
    state, origin = status.iter_list_lines(backend)
    assert state == f"mine: {phase}"
    assert origin.startswith("  submitted 2027-01-1") and origin.endswith("out=/data/run")
