"""Nothing secret is written down or printed, wherever it comes from."""

import io
import os
import subprocess
import sys
from pathlib import Path

import pyarrow.parquet as pq
import pytest
from PIL import Image

from pixel_quorum.core.system.credentials import REDACTED, redact_secrets
from pixel_quorum.core.system.error_messages import format_one_line
from pixel_quorum.core.system.hidden_settings import restore_settings
from pixel_quorum.core.system.terminal import GuardedStream
from pixel_quorum.data.shard_listing import derive_shard_names
from pixel_quorum.errors import UsageError
from tests.support.processes import ROOT, run_job

SECRET = "fAke+Secret/0123456789abcdefghij"


@pytest.mark.parametrize(
    "text",
    [
        f"s3://AKIA0:{SECRET}@bucket/run",
        f"cannot read https://user:{SECRET}@host/x.tar: gone",
        f"https://{SECRET.replace('/', '')}@github.example/x",
        f"https://host/x.tar?X-Amz-Date=1&X-Amz-Signature={SECRET}&X-Amz-Expires=9",
        f"https://host/x.tar?sv=1&sig={SECRET}",
        f"pixel-quorum run +model.kwargs.token={SECRET} out=a",
        f"dataset.storage.secret_access_key='{SECRET}'",
        f"AWSAccessKeyId={SECRET}&Expires=1",
        f"run -m methods.ours.api_key=first,{SECRET} out=a",
        f"run methods.ours.key={SECRET}",
    ],
)
def test_credentials_in_text_are_redacted(text):
    redacted = redact_secrets(text)
    assert (
        SECRET not in redacted and SECRET.replace("/", "") not in redacted and REDACTED in redacted
    )
    assert redact_secrets(redacted) == redacted
    assert redacted[:2] == text[:2]


@pytest.mark.parametrize(
    "text",
    [
        "s3://bucket/run",
        "http://127.0.0.1:8265/a@b",
        "hf://datasets/timm/imagenet-1k-wds@main/x.tar",
        "masking=token_drop engine.tokens_per_batch=4096 dataset.keys=keys.txt",
        "RAY_AUTH_TOKEN_PATH and RAY_AUTH_MODE=token",
        "gs://bucket/x-{000..127}.tar",
        "sftp://user@host/x",
        "-m methods.ours.token=cls,mean +model.kwargs.class_token=false use_auth_token=true",
        "methods.ours.key=blocks.11.attn pad_token=<|endoftext|> signature=genuine",
        "show key=0f3a0f3a0f3a0f3a0f3a",
    ],
)
def test_text_that_only_resembles_credentials_is_unchanged(text):
    assert redact_secrets(text) == text


def test_settings_are_redacted_by_key_and_by_environment_value(monkeypatch):
    monkeypatch.setenv("MY_STORE_KEY", "plain-enough")
    monkeypatch.setenv("WANDB_API_KEY", SECRET)
    monkeypatch.setenv("RAY_AUTH_TOKEN_PATH", "/root/.ray/auth_token")
    monkeypatch.setenv("SOME_PASSWORD", "short")
    settings = {
        "api_key": "abc",
        "nested": [{"secret_token": "abc", "token": 7, "name": f"x {SECRET} y"}, "plain-enough"],
        "path": "/root/.ray/auth_token is short",
    }
    assert redact_secrets(settings) == {
        "api_key": REDACTED,
        "nested": [
            {"secret_token": REDACTED, "token": 7, "name": f"x {REDACTED} y"},
            "plain-enough",
        ],
        "path": "/root/.ray/auth_token is short",
    }


@pytest.mark.parametrize("password", ["research", "golden_retriever", "ResNet50", "pr0j3ct_x9"])
def test_password_that_names_a_folder_is_hidden_only_as_a_credential(
    password, tmp_path, monkeypatch
):
    monkeypatch.setenv("DB_PASSWORD", password)
    (tmp_path / password).mkdir()
    settings = {"path": f"{tmp_path}/{password}/*.png", "token": "mean"}
    assert redact_secrets(settings) == settings
    assert redact_secrets({"password": password}) == {"password": "***$DB_PASSWORD"}
    assert password not in redact_secrets(f"db://me:{password}@host/x?password={password}")
    assert format_one_line(OSError(f"{password} is wrong")) == "*** is wrong"


def test_hidden_setting_comes_from_its_variable_or_is_asked_for(monkeypatch):
    monkeypatch.setenv("HF_TOKEN", SECRET)
    settings = {"model": {"kwargs": {"token": SECRET}, "name": "vit"}}
    stored = redact_secrets(settings)
    assert SECRET not in repr(stored) and redact_secrets(stored) == stored
    assert restore_settings(stored) == settings
    # Anyone may have written the settings, so no variable is ever sent to their server.
    for value in ("***", "***/photos", ["https://host/a.tar?***$HF_TOKEN"]):
        with pytest.raises(UsageError, match=r"Give dataset\.path again"):
            restore_settings({"dataset": {"path": value}})


def test_guarded_stream_redacts_print_and_writelines(monkeypatch):
    monkeypatch.setenv("HF_TOKEN", SECRET)
    raw_stream = io.StringIO()
    stream = GuardedStream(raw_stream)
    print("a", SECRET, file=stream, flush=True)
    stream.writelines([SECRET, "\n"])
    assert raw_stream.getvalue() == f"a {REDACTED}\n{REDACTED}\n" and not stream.isatty()


def test_guarded_stream_tolerates_broken_pipe():
    """A reader such as `head` closes the pipe early. Later output is discarded."""
    read, write = os.pipe()
    os.close(read)
    with os.fdopen(write, "w") as raw_stream:
        stream = GuardedStream(raw_stream)
        print("x" * 100_000, file=stream)
        print("more", file=stream, flush=True)


def test_unencodable_characters_are_escaped():
    raw_stream = io.TextIOWrapper(io.BytesIO(), "ascii", newline="\n")
    print("out=猫", file=GuardedStream(raw_stream), flush=True)
    assert raw_stream.buffer.getvalue() == b"out=\\u732b\n"


@pytest.mark.thorough
@pytest.mark.parametrize("output", [">&- 2>&- <&-", "> /dev/full", ""])
def test_job_succeeds_with_closed_or_full_output(output, tmp_path):
    """The job also handles non-ASCII paths in an ASCII locale."""
    (tmp_path / "猫").mkdir()
    Image.new("RGB", (9, 9)).save(tmp_path / "猫" / "é.png")
    overrides = f"images={tmp_path}/猫 dataset.name=x out={tmp_path}/out"
    locale = "LC_ALL=POSIX PYTHONUTF8=0 PYTHONCOERCECLOCALE=0"
    command = f"{locale} {sys.executable} -m pixel_quorum.jobs.pack {overrides} {output}"
    process = subprocess.run(["sh", "-c", command], cwd=ROOT, capture_output=True, encoding="utf-8")
    assert process.returncode == 0
    warning = "The output cannot be written: No space left on device. The job continues.\n"
    assert process.stderr == (warning if "full" in output else "")
    assert len(list(tmp_path.glob("out/*.tar"))) == 1


@pytest.mark.parametrize("output", [">&-", "2>&-", "> /dev/full", "2> /dev/full"])
def test_job_list_succeeds_with_closed_or_full_output(output):
    command = f"{sys.executable} -m pixel_quorum {output}"
    assert not subprocess.run(["sh", "-c", command], cwd=ROOT, capture_output=True).returncode


def test_shard_name_ignores_url_signature():
    urls = [f"https://host/x.tar?X-Amz-Date={i}&X-Amz-Signature={SECRET}" for i in range(2)]
    assert derive_shard_names(urls[:1]) == derive_shard_names(urls[1:]) == ["x.tar"]
    assert derive_shard_names(["https://host/get?id=1", "https://host/get?id=2"]) == [
        "get?id=1",
        "get?id=2",
    ]


@pytest.mark.thorough
def test_a_run_directory_and_wandb_hold_no_secret(tmp_path, demo_shards, forked_worker_env):
    """Secrets come from the environment, from a failing URL and from the tracking settings."""
    shards = [demo_shards, f"memory://user:{SECRET}@host/x.tar"]
    out, home = tmp_path / "run", tmp_path / "home"
    home.mkdir()
    common = ["tracking=offline", "tracking.private=false", f"out={out}"]
    random = ["model.name=test_resnet", "model.weights=random"]
    overrides = ["dataset.name=demo", "dataset.limit=1", "players=patch2", "methods=[random_0]"]
    overrides += [f"dataset.shards={demo_shards}", f"tracking.tags=[{SECRET}]", "cluster.actors=1"]
    overrides += [f"tracking.group=https://user:{SECRET}@host/paper"]
    env = {"WANDB_API_KEY": SECRET, "AWS_SECRET_ACCESS_KEY": SECRET[::-1], "HOME": str(home)}
    env |= forked_worker_env
    output = capture_job_output(["run", "report=false", *random, *overrides, *common], env)
    output += capture_job_output(["aggregate", "resamples=10", *common], env)
    wrong = [f"dataset.shards={shards[1]}", "dataset.name=demo", *common]
    output += capture_job_output(["run", "report=false", *random, *wrong], env, 2)
    files = [path for path in out.rglob("*") if path.is_file()]
    kinds = {path.name for path in files} | {path.suffix for path in files}
    assert {"config.yaml", "command.txt", "index.html", ".parquet", ".wandb"} <= kinds
    for secret in (SECRET, SECRET[::-1]):
        assert secret not in output
        for path in files:
            assert secret.encode() not in read_contents(path), path


def read_contents(path: Path) -> bytes:
    """Return a file's bytes, followed by the decoded metadata and rows of a Parquet file."""
    content = path.read_bytes()
    if path.suffix == ".parquet":
        table = pq.read_table(path)
        content += repr(table.schema.metadata).encode() + repr(table.to_pylist()).encode()
    return content


def capture_job_output(command: list[str], env: dict[str, str], code: int = 0) -> str:
    process = run_job(*command, env=env, check=False)
    assert process.returncode == code, process.stdout + process.stderr
    return process.stdout + process.stderr
