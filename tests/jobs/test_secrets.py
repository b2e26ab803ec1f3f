"""Made-up secrets reach no written byte and no output, wherever they are planted."""

import gc
import gzip
import io
import os
import random
import shlex
import shutil
import string
import sys
import tarfile
import threading
import zipfile
from contextlib import nullcontext, redirect_stderr, redirect_stdout, suppress
from dataclasses import replace
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import quote

import fsspec
import numpy as np
import pyarrow.parquet as pq
import pytest
import torch
import yaml
from PIL import Image

from pixel_quorum import compare_methods
from pixel_quorum.analysis.report.provenance import collect_provenance
from pixel_quorum.core.components.user_code.functions import pack_functions, read_arguments
from pixel_quorum.core.components.user_code.pickling import load_object, save_object
from pixel_quorum.core.components.user_code.snapshot import (
    Snapshot,
    capture_object,
    capture_reference,
)
from pixel_quorum.core.components.user_code.sources import Source
from pixel_quorum.core.storage import Storage
from pixel_quorum.core.system.credentials import redact_secrets
from pixel_quorum.core.system.terminal import GuardedStream
from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.jobs.submit import _reject_credentials
from tests.support.commands import run_job_inline
from tests.support.releases import read_row_files

RUN = (
    *("model=timm", "model.name=test_resnet", "model.weights=random", "label_check=skip"),
    *("players.grid=2", "methods=[random_0]", "metrics=[regions]", "out=out"),
)
IN_COMMANDS = (
    '-H "Authorization: Bearer {}"',
    '-H "X-Api-Key: {}"',
    "-u me:{}",
    "-p{}",
    "--frobnicate={}",
    "--cookie 'id={}'",
    "{}",
    "https://store.invalid/a?key={}",
)
IN_URLS = (
    "http://me:{}@HOST/val.tar",
    "http://{}@HOST/val.tar",
    "http://HOST/val.tar?key={}",
    "http://HOST/val.tar?download=true&x={}&y=1",
    "http://HOST/val.tar?{}",
)


def make_secrets(count: int, seed: int = 0) -> list[str]:
    rng = random.Random(seed)
    alphabet = string.ascii_letters + string.digits
    return ["".join(rng.choices(alphabet, k=rng.randint(12, 40))) + "7x" for _ in range(count)]


def unpack(content: bytes) -> bytes:
    """Return some bytes, followed by whatever they hold in a compressed form."""
    if content.startswith(b"PK"):
        with zipfile.ZipFile(io.BytesIO(content)) as archive:
            return content + b"".join(unpack(archive.read(name)) for name in archive.namelist())
    if content.startswith(b"PAR1"):
        table = pq.read_table(io.BytesIO(content))
        return content + repr([table.schema.metadata, table.to_pylist()]).encode()
    return content


def find_secrets(secrets: list[str], output: str, folder: str = ".") -> list[str]:
    """Name the places in a folder that hold a secret, in their path or content."""
    contents = {str(x): unpack(x.read_bytes()) for x in Path(folder).rglob("*") if x.is_file()}
    contents["the output"] = output.encode()
    return [
        name
        for name, content in contents.items()
        if any(secret.encode() in content or secret in name for secret in secrets)
    ]


def run_visibly(job: str, *arguments: str, fails: bool = False) -> str:
    """Run a command, and return what its own process would print, with its error."""
    output = io.StringIO()
    stream = GuardedStream(output)
    with redirect_stdout(stream), redirect_stderr(stream):
        try:
            assert not run_job_inline(job, *arguments) and not fails
        except (UsageError, RunError) as error:
            if not fails:
                raise
            print(error)
    return output.getvalue()


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))
    rng = np.random.default_rng(0)
    for name in ("val.tar", "val-0.tar", "val-1.tar"):
        with tarfile.open(name, "w") as tar:
            pixels = rng.integers(256, size=(32, 32, 3), dtype=np.uint8)
            Image.fromarray(pixels).save("Musterfrau.png")
            tar.add("Musterfrau.png")
    Path("Musterfrau.png").unlink()
    Path("fetch").write_text('#!/bin/sh\ncat "$1" || { echo "bad: $*" >&2; exit 7; }\n')
    Path("fetch").chmod(0o755)


@pytest.fixture
def host(tmp_path):
    class Handler(SimpleHTTPRequestHandler):
        def log_message(self, *arguments):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), partial(Handler, directory=tmp_path)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


def build_pipe(archive: str, secrets: list[str]) -> str:
    words = map(str.format, IN_COMMANDS, secrets, strict=True)
    return f"pipe:./fetch {archive} {' '.join(words)}"


def test_pipe_is_recorded_without_its_arguments_and_is_still_read():
    secrets = make_secrets(len(IN_COMMANDS))
    source = (build_pipe("val-{0..1}.tar", secrets), "dataset.allow_pipe=true")
    tracking = ("tracking=offline", "tracking.private=false")
    output = run_visibly("run", *source, *RUN, *tracking)
    rows = read_row_files("out")
    output += run_visibly("run", *source, *RUN, "report=false")
    assert read_row_files("out") == rows
    assert set(pq.read_table("out/results")["shard"].to_pylist()) == {"val-0.tar", "val-1.tar"}
    output += run_visibly("export", "out=out", "what=overlay")  # This needs the images.
    output += run_visibly("run", *source, *RUN, "--cfg", "job")
    output += run_visibly("run", source[0], *RUN, fails=True)
    output += run_visibly("submit", "submit=local", "--", "run", *source, *RUN, fails=True)
    failure = run_visibly("run", build_pipe("gone.tar", secrets), source[1], *RUN, fails=True)
    assert "exit status 7: bad: gone.tar" in failure and "may contain a credential" in output
    assert "pipe:fetch ***" in Path("out/config.yaml").read_text()
    assert list(Path("out/wandb").rglob("*.wandb")) and len(list(Path("out/maps").rglob("*.png")))
    assert find_secrets(secrets, output + failure) == []


def test_urls_and_variables_are_hidden(host, monkeypatch):
    *secrets, in_variable, in_setting = make_secrets(len(IN_URLS) + 2, seed=1)
    monkeypatch.setenv("MY_STORE_KEY", in_variable)
    urls = [url.replace("HOST", host).format(x) for url, x in zip(IN_URLS, secrets, strict=True)]
    urls[0], urls[1] = urls[0].replace("val", "val-0"), urls[1].replace("val", "val-1")
    shards = f"dataset.shards=[{','.join(map(repr, urls))}]"
    settings = ("dataset.name=val", f"tracking.tags=[{in_variable}]", "tracking.private=false")
    group = f"tracking.group='password={in_setting}'"
    output = run_visibly("run", shards, *settings, group, *RUN)
    assert len(set(pq.read_table("out/results")["shard"].to_pylist())) == len(urls)
    for url in urls:
        output += run_visibly("run", url.replace("val", "gone"), *RUN, fails=True)
    assert find_secrets([*secrets, in_variable, in_setting], output) == []


def test_password_of_the_run_directory_is_not_written_into_it():
    (secret,) = make_secrets(1, seed=4)
    out = f"memory://me:{secret}@store/run"
    tracking = ("tracking=offline", "tracking.private=false")
    output = run_visibly("run", "./val.tar", *RUN[:-1], f"out={out}", *tracking)
    output += run_visibly("reevaluate", f"out={out}", "baseline=first", "promote=true")
    output += run_visibly("compare", f"out={out}", f"against={out}")
    fsspec.filesystem("memory").get(f"{out}/", "copy/", recursive=True)
    assert Path("copy/report/index.html").exists()
    assert find_secrets([secret], output) == []


def test_report_hides_a_command_that_an_earlier_release_has_recorded():
    secrets = make_secrets(len(IN_COMMANDS), seed=6)
    command = build_pipe("val.tar", secrets)
    Path("config.yaml").write_text(yaml.safe_dump({"dataset": {"shards": command}, "out": "host"}))
    Path("dataset.txt").write_text(f"{command} was streamed.\nkept")
    Path("command.txt").write_text(f"2025 {shlex.join(['pixel-quorum', 'run', command])}\n")
    shown = repr(collect_provenance(Storage("."), []))
    assert "kept" in shown and not any(secret in shown for secret in (*secrets, "host"))


@pytest.mark.slow
def test_audit_and_regression_check_hide_a_pipe():
    secrets = make_secrets(len(IN_COMMANDS), seed=5)
    source = (build_pipe("val-{0..1}.tar", secrets), "dataset.allow_pipe=true")
    output = run_visibly("run", "-m", *source, *RUN, "masking=zero,mean", "report=false")
    output += run_visibly("run", *source, *RUN[:-1], "out=first", "report=false")
    output += run_visibly("reevaluate", "out=first", "baseline=base", "promote=true")
    with suppress(AssertionError):  # Two images may not decide the check.
        output += run_visibly("reevaluate", "out=night", "baseline=base")
    output += run_visibly("audit", *source, *RUN[:5], "findings.enabled=false", "out=audit")
    assert Path("night/verdict.json").exists() and Path("audit/report/index.html").exists()
    assert find_secrets(secrets, output) == []


@pytest.mark.parametrize("seed", range(20))
def test_texts_hide_secrets_in_any_surroundings(seed):
    rng, (secret,) = random.Random(seed), make_secrets(1, seed)
    sources = [f"pipe:{space}curl {word} x.tar" for word in IN_COMMANDS for space in ("", " ")]
    for source in (*sources, *IN_URLS):
        frame = rng.choice(["{}", "dataset={}", "a='{}' b=1", 'x=["{}","y"]', "Failed on '{}'."])
        redacted = redact_secrets(frame.format(source.format(secret)))
        assert secret not in redacted and redact_secrets(redacted) == redacted


@pytest.mark.parametrize(
    ("argument", "is_refused"),
    [
        ("pipe:ssh me@gpu1.example.org cat /data/val-{00..15}.tar", False),
        ("pipe:aws s3 cp s3://bucket/val.tar -", False),
        ('pipe:curl -sL https://store.invalid/a.tar -H "Authorization: Bearer $TOKEN"', False),
        ("pipe:curl -u $NAME:$WORD https://store.invalid/a.tar?key=$KEY | gzip -d", False),
        ("export HF_TOKEN=$(cat ~/token)", False),
        ("export HF_TOKEN=abc", True),
        *((f"pipe:curl {x.format(*make_secrets(1))} a.tar", True) for x in IN_COMMANDS),
    ],
)
def test_submit_refuses_only_arguments_that_may_hold_a_secret(argument, is_refused):
    with pytest.raises(UsageError, match="credential") if is_refused else nullcontext():
        _reject_credentials([f"dataset.shards='{argument}'"])


def test_tracker_gets_no_picture_and_no_file_name_by_default():
    def find_private_files(folder):
        files = [path for path in Path(folder, "wandb").rglob("*") if path.is_file()]
        assert any(path.suffix == ".wandb" for path in files)
        return [x for x in files if x.suffix == ".jpg" or b"Musterfrau" in x.read_bytes()]

    run_visibly("run", "./val.tar", *RUN, "tracking=offline")
    assert find_private_files("out") == []
    run_visibly("aggregate", "out=out", "tracking=offline", "tracking.private=false")
    assert find_private_files("out")


def test_tracker_gets_no_error_of_a_failed_row_by_default():
    Path("mine.py").write_text(
        "def fragile(model, images, targets):\n"
        "    if images[0].mean() > 9: raise ValueError('Musterfrau is too bright.')\n"
        "    return images[:, 0]\n"
    )
    Path("photos").mkdir()
    for level in (0, 10, 20, 255):
        Image.new("RGB", (32, 32), (level,) * 3).save(f"photos/{level}.png")
    words = [word for word in RUN if not word.startswith("methods")]
    words += ["methods=[mine.py:fragile,random_0]", "model.preprocessing.std=[0.01,0.01,0.01]"]
    run_visibly("run", "photos/", *words, "max_failed=0.5", "tracking=offline")
    assert "Musterfrau" in Path("out/report/index.html").read_text()
    files = [path for path in Path("out/wandb").rglob("*") if path.is_file()]
    assert any("values" in path.name for path in files)
    assert not [path for path in files if b"Musterfrau" in path.read_bytes()]


HOLDERS = {
    "global": "KEPT = {}\ndef function(): return KEPT",
    "closure": "def make(kept): return lambda: kept\nfunction = make({})",
    "default": "def function(kept={}): return kept",
    "partial": "function = partial(lambda kept: kept, kept={})",
    "attribute": "box = SimpleNamespace(a=[dict(b=({},))])\nfunction = lambda: box.a[0]['b'][0]",
    "bytes": "KEPT = ({}).encode()\ndef function(): return KEPT.decode()",
    "class": "class Box: kept = {}\ndef function(): return Box.kept",
}


@pytest.mark.parametrize("variable", ["HF_TOKEN", "UNREMARKABLE"])
@pytest.mark.parametrize("holder", HOLDERS)
def test_function_is_stored_with_the_name_of_a_secret_variable(holder, variable, monkeypatch):
    secret, renewed = make_secrets(2, seed=2)
    monkeypatch.setenv(variable, secret)
    namespace = {"__name__": "__main__", "partial": partial, "SimpleNamespace": SimpleNamespace}
    namespace["os"] = os
    exec(HOLDERS[holder].format(f"'Bearer ' + os.environ['{variable}'] + '!'"), namespace)
    content = capture_object(namespace["function"], "function").encode()
    assert secret.encode() not in unpack(content)
    if namespace.pop("Box", None):
        gc.collect()  # A class that this process still has would not be loaded again.
    monkeypatch.setenv(variable, renewed)
    assert Snapshot.decode(content).load("function", "cpu")[0]() == f"Bearer {renewed}!"
    monkeypatch.delenv(variable)
    with pytest.raises(UsageError, match=f"Set {variable} "):
        Snapshot.decode(content).load("function", "cpu")


def test_source_files_and_modules_are_stored_without_secret_variables(monkeypatch):
    secret = f"{make_secrets(1, seed=3)[0]}/+"
    monkeypatch.setenv("HF_TOKEN", secret)
    Path("with_token.py").write_text(f"def function():\n    return {secret!r}\n")
    content = capture_reference("with_token.py:function").encode()
    assert Snapshot.decode(content).load("function", "cpu")[0]() == secret
    module = torch.nn.Linear(1, 1)
    module.url = f"https://store.invalid/?key={quote(secret, safe='')}"
    saved = save_object(module)
    assert load_object(io.BytesIO(saved), "cpu").url == module.url
    assert secret[:-2].encode() not in unpack(content) + unpack(saved)


RANDOM, HEX = "Zq7Lm2Xv9Kd4Rt8Wp1Nc5Yb", "0f3a" * 10
METHOD_WITH_SECRET = """
def notify(mail):
    mail.login("lab", "correct horse")

def ours(model, images, targets, power=3):
    return images.sum(1) ** power
"""
WITH_FUNCTION = (*(word for word in RUN if "methods" not in word), "methods=[mine.py:ours]")


def test_code_leaves_the_private_folder_only_for_a_baseline_or_a_coauthor(tmp_path, monkeypatch):
    Path("mine.py").write_text(METHOD_WITH_SECRET)
    packed = pack_functions(["mine.py:ours"])
    monkeypatch.setattr(sys, "orig_argv", ["pixel-quorum", "run", packed])
    output = run_visibly("run", "./val.tar", *WITH_FUNCTION, "report=false")
    assert find_secrets(["correct horse", "images.sum", packed], output, "out") == []
    (private,) = Path("cache").glob("code-*")
    assert private.stat().st_mode & 0o077 == 0

    promote = ("reevaluate", "out=out", "baseline=base", "promote=true")
    assert "a copy of the code of ours" in run_visibly(*promote)
    assert "with the secrets" in run_visibly("export", "out=out", "what=code", "to=given")
    assert [path.read_text() for path in Path("given").glob("*/*.py")] == [METHOD_WITH_SECRET]
    assert Path("given/images-val.txt").read_text() == "val.tar Musterfrau\n"

    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "another machine"))
    Path("mine.py").unlink()
    (record,) = Path("out/code").glob(f"{'[0-9a-f]' * 16}.json")
    assert read_arguments({"snapshot": record.stem}, Storage("out")) == {"power": 3}
    run_visibly("reevaluate", "out=night", "baseline=base", "plugins=[torch]", "strict=false")
    assert find_secrets(["correct horse"], "", "night") == []
    shutil.rmtree(tmp_path / "another machine")
    run_visibly("reevaluate", "out=night", "baseline=base", "promote=true", "accept=inconclusive")
    shutil.rmtree("baselines")
    assert "export what=code" in run_visibly(*promote, fails=True)
    shutil.copytree("given", "out/code", dirs_exist_ok=True)
    run_visibly(*promote)


def test_a_notebooks_function_and_module_leave_no_secret_in_the_run_directory():
    source = (
        "import torch\nPASSWORD = 'correct horse'\n"
        "class Network(torch.nn.Sequential):\n"
        "    def log_in(self): return PASSWORD\n"
        "def ours(model, images, targets): return images.sum(1) * len(PASSWORD)\n"
    )
    exec(source, notebook := {"__name__": "__main__"})
    network = notebook["Network"](torch.nn.Flatten(), torch.nn.Linear(3 * 8 * 8, 2))
    settings = ["players.grid=2", "report=false", "tracking=disabled", "model.output=softmax"]
    compare_methods(
        network,
        [torch.rand(3, 8, 8)],
        methods=[notebook["ours"]],
        metrics=["regions"],
        out="out",
        workers=0,
        settings=settings,
    )
    assert find_secrets(["correct horse"], "", "out") == []
    run_visibly("reevaluate", "out=out", "baseline=base", "promote=true", "plugins=[torch]")
    shutil.rmtree("cache")
    run_visibly("reevaluate", "out=night", "baseline=base", "plugins=[torch]", "strict=false")


def test_a_credential_that_an_earlier_release_has_left_out_is_needed_only_if_it_is_read(
    monkeypatch,
):
    text = (
        "KEY = '<pixel-quorum credential KEY_0F3A>'\nfunction = lambda reads: reads and KEY + '!'"
    )
    Path("holder.py").write_text("function = print")
    stored = replace(
        capture_reference("holder.py:function"), sources={"holder": Source("holder.py", text)}
    ).encode()

    def call(reads):
        return Snapshot.decode(stored).load("function", "cpu")[0](reads)

    assert call(reads=False) is False
    with pytest.raises(UsageError, match="variable KEY_0F3A "):
        call(reads=True)
    monkeypatch.setenv("KEY_0F3A", HEX)
    assert call(reads=True) == f"{HEX}!"


def test_a_copy_of_a_file_lacks_its_script():
    Path("script.py").write_text(
        "def function(): return NAME\n"
        f"if __name__ == '__main__':\n    login(\n        {HEX!r})\nelse:\n    NAME = 'imported'\n"
    )
    content = capture_reference("script.py:function").encode()
    assert Snapshot.decode(content).load("function", "cpu")[0]() == "imported"
    assert HEX.encode() not in unpack(content)


def test_ordinary_values_of_a_function_need_no_variable(monkeypatch):
    monkeypatch.setenv("DB_PASSWORD", "research")
    values = {
        "token": "cls",
        "key": "blocks.11.attn",
        "revision": HEX,
        "class": "Wav2Vec2ForSequenceClassification",
        "folder": "research/photos",
        "scenes": [{"token": f"{HEX}{number}"} for number in range(20)],
    }
    source = f"VALUES = {values}\ndef function(password=None, model=None): return VALUES"
    Path("plain.py").write_text(source)
    exec(source, namespace := {"__name__": "__main__"})
    snapshots = [capture_reference("plain.py:function"), capture_object(namespace["function"], "f")]
    contents = [snapshot.encode() for snapshot in snapshots]
    monkeypatch.delenv("DB_PASSWORD")
    assert [Snapshot.decode(x).load("function", "cpu")[0]() for x in contents] == [values] * 2


def test_regression_check_gives_a_function_its_arguments_or_stops(monkeypatch):
    Path("mine.py").write_text(
        "def ours(model, images, targets, token='cls', api_key=''):\n"
        "    with open('seen.txt', 'w') as file: print(token, api_key[::-1], file=file)\n"
        "    return model(images).gather(1, targets[:, None])[..., None] * images[:, 0]\n"
    )
    words = [word for word in RUN if not word.startswith("methods")]
    words += ["methods=[mine.py:ours]", "methods.ours.token=mean", f"methods.ours.api_key={RANDOM}"]
    check = ("reevaluate", "out=night", "baseline=base", "plugins=[torch]", "strict=false")
    promote = ("reevaluate", "out=out", "baseline=base", "promote=true")
    output = run_visibly("run", "./val.tar", *words) + run_visibly(*promote)
    output += run_visibly(*check, fails=True)
    assert "Give methods.ours.api_key again" in output
    monkeypatch.setenv("SERVICE_LOGIN", RANDOM)
    output += run_visibly("run", "./val.tar", *words, "report=false") + run_visibly(*promote)
    Path("seen.txt").unlink()
    output += run_visibly(*check)
    assert Path("seen.txt").read_text() == f"mean {RANDOM[::-1]}\n"
    monkeypatch.delenv("SERVICE_LOGIN")
    output += run_visibly(*check, fails=True)
    assert "Set SERVICE_LOGIN" in output and find_secrets([RANDOM], output) == []


def test_signed_url_serves_its_own_command_and_is_never_requested_without_its_signature(host):
    run_visibly("run", f"http://{host}/val.tar?key={RANDOM}", *RUN)
    assert "data:image/" in (report := Path("out/report/index.html").read_text())
    assert "dataset.shards again" not in report
    assert "dataset.shards again" in run_visibly("export", "out=out", "what=overlay", fails=True)


@pytest.mark.parametrize("is_private", [False, True])
def test_share_links_reach_no_report_table_or_tracker(is_private, host):
    keys = ["pQ7xTb2LmZk9Wds", "Hn4Rv8cYe3Ja6Ut"]
    for key in keys:
        Path("s", key).mkdir(parents=True)
        shutil.copy("val.tar", f"s/{key}/0.tar")
    # The data set is named after the folder of its numbered tars.
    links = ",".join(f"'http://{host}/s/{key}/{{0..0}}.tar'" for key in keys)
    tracking = ("tracking=offline", f"tracking.private={is_private}")
    run_visibly("run", "-m", f"dataset={links}", *RUN, *tracking)
    assert f"{host}/***" in Path("out/report/index.html").read_text()
    for folder in ("report", "tables", "wandb"):
        assert Path("out", folder).is_dir() and find_secrets(keys, "", f"out/{folder}") == []


@pytest.mark.parametrize("path", ["{}.tar", "{}7.tar.gz", "s/{}/{{0..0}}.tar"])
def test_a_data_set_is_not_named_after_the_key_of_its_link(path, host):
    link = path.format(RANDOM)
    Path(link).parent.mkdir(parents=True, exist_ok=True)
    content = Path("val.tar").read_bytes()
    Path(link.replace("{0..0}", "0")).write_bytes(
        gzip.compress(content) if "gz" in link else content
    )
    run_visibly("run", f"dataset='http://{host}/{link}'", *RUN)
    run_visibly("export", "out=out", "what=steps")
    run_visibly("export", "out=out", "what=mask", "top=1", "format=tar")
    assert pq.read_table("out/results")["dataset"][0].as_py().startswith("link-")
    for folder in ("report", "tables", "steps", "maps"):
        assert find_secrets([RANDOM], "", f"out/{folder}") == []


def test_a_run_that_was_named_after_the_key_of_its_link_is_resumed(host):
    shutil.copy("val.tar", f"{RANDOM}.tar")
    command = ("run", f"http://{host}/{RANDOM}.tar", *RUN, "report=false")
    run_visibly(*command, f"dataset.name={RANDOM}")
    rows = read_row_files("out")
    run_visibly(*command)
    assert read_row_files("out") == rows
