"""No command replaces or deletes a file that it has not written."""

import shutil
from dataclasses import replace
from importlib import import_module
from pathlib import Path

import fsspec
import numpy as np
import pytest
from PIL import Image

from pixel_quorum.core.storage import RunDir, Storage
from pixel_quorum.core.storage.written_files import RECEIPT_FOLDERS
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.run.reuse.lock import Lock
from tests.support.commands import run_job_inline
from tests.support.processes import ROOT

MINE = b"epoch,loss\n0,2.31\n"
MODEL = ("model=timm", "model.name=test_resnet", "model.weights=random")
DATA = ("dataset=images", "dataset.path=photos", "dataset.name=photos", "label_check=skip")
RUN = (*MODEL, *DATA, "players.grid=2", "methods=[random_0]", "metrics=[regions]")
WITH_ROWS = {"aggregate", "compare", "export", "figures", "findings", "select", "show"}

CASES = {
    "aggregate": (["out=out"], ["tables/results.tex", "summary.csv", "report/index.html"]),
    "answers": (["out=out"], ["config.yaml"]),
    "audit": ([*MODEL, *DATA, "out=out"], ["config.yaml", "findings.csv", "report/index.html"]),
    "compare": (["out=out", "against=out"], ["drift.csv", "drift.md", "report/drift.html"]),
    "demo": (["out=out"], ["manifest.json", "classnames.txt", "demo-000000.tar"]),
    "evidential": ([*MODEL, *DATA[:3], "out=out/head.safetensors"], ["head.safetensors"]),
    "fig5": (["out=out", "report=true"], ["config.yaml", "summary.csv"]),
    "findings": (["out=out", "to=out/to"], ["to/labels.json", "report/verdict.json"]),
    "pack": (["images=photos", "dataset.name=x", "out=out"], ["manifest.json", "x-000000.tar"]),
    "prototypes": ([*MODEL[1:], *DATA[:3], "out=out/p.safetensors"], ["p.safetensors"]),
    "quickstart": (["out=out"], ["curves/config.yaml", "curves/summary.csv"]),
    "recommend": ([*MODEL, *DATA, "out=out"], ["recommendation.md", "config.yaml"]),
    "reevaluate": (["out=out", "baseline=b", "model.weights=c.pth"], ["verdict.json", "drift.csv"]),
    "run": (
        [*RUN, "out=out"],
        ["summary.csv", "config.yaml", "dataset.txt", "tables/results.tex", "progress.json"],
    ),
    "select": (["out=out", "keys=out/keys.txt"], ["keys.txt"]),
    "setsum": (["out=out"], ["setsum.png", "config.yaml"]),
    "show": (["out=out", "key=cat/0", "file=out/cat.png"], ["cat.png"]),
    "undesirable": ([*MODEL, *DATA, "out=out"], ["config.yaml"]),
}
"""The arguments of a command, and some of the files that it would write."""
TESTED_BY_OUTPUT = {"export", "figures"}
"""The names of these commands' files depend on the rows."""
WITHOUT_FIXED_NAMES = {
    *("check", "plan", "verify"),  # These write nothing.
    *("compact", "sync"),  # These touch only the parts, and the folders that W&B has named.
    *("repair", "submit"),  # These write only into a directory that is new or empty.
}


def read_files(folder: str) -> dict[str, bytes]:
    files = (path for path in Path(folder).rglob("*") if path.is_file())
    return {path.relative_to(folder).as_posix(): path.read_bytes() for path in files}


def put_file(path: str) -> None:
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_bytes(MINE)


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    folder = tmp_path_factory.mktemp("project")
    rng = np.random.default_rng(0)
    for name in ("cat/0", "cat/1", "dog/0"):
        (folder / "photos" / name).parent.mkdir(parents=True, exist_ok=True)
        Image.fromarray(rng.integers(256, size=(32, 32, 3), dtype=np.uint8)).save(
            folder / "photos" / f"{name}.png"
        )
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        assert not run_job_inline("run", *RUN, "out=finished")
    return folder


@pytest.fixture(autouse=True)
def work_in_project(project, monkeypatch):
    monkeypatch.chdir(project)
    shutil.rmtree("out", ignore_errors=True)


def test_every_command_is_covered():
    jobs = {path.stem for path in (ROOT / "jobs").glob("[!_]*.py")}
    assert jobs == CASES.keys() | TESTED_BY_OUTPUT | WITHOUT_FIXED_NAMES


@pytest.mark.parametrize(
    ("job", "name"), [(job, name) for job, (_, names) in CASES.items() for name in names]
)
def test_command_is_refused_before_it_writes_anything(job, name, monkeypatch):
    if not name.endswith(".tar"):  # The names of the tars are known only once they are planned.
        module = import_module(f"pixel_quorum.jobs.{job}")
        unstartable = replace(module.main, job=lambda _: pytest.fail("The job has started."))
        monkeypatch.setattr(module, "main", unstartable)
    if job in WITH_ROWS:
        shutil.copytree("finished", "out")
    put_file(f"out/{name}")
    before = read_files("out")
    with pytest.raises(UsageError, match=f"{name} would be replaced.*out="):
        run_job_inline(job, *CASES[job][0])
    assert read_files("out") == before


def test_sweep_is_refused():
    put_file("out/sweep.csv")
    with pytest.raises(UsageError, match=r"sweep\.csv would be replaced"):
        run_job_inline("run", "-m", *RUN, "masking=zero,mean", "out=out")
    assert read_files("out") == {"sweep.csv": MINE}


def test_each_file_of_a_run_is_found_before_computing():
    names = [
        name
        for name in read_files("finished")
        if not name.startswith(
            (".", "file-receipts/", "results/", "lock/", "staging/", "code/trials/")
        )
    ]
    assert len(names) > 15
    for name in names:
        put_file(f"out/{name}")
        with pytest.raises(UsageError, match="would be replaced"):
            run_job_inline("run", *RUN, "out=out")
        assert read_files("out") == {name: MINE}
        shutil.rmtree("out")


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize(
    ("job", "suffix", "arguments"), [("export", ".npy", []), ("figures", ".png", ["formats=[png]"])]
)
def test_file_with_the_name_of_a_map_or_figure_is_kept(job, suffix, arguments):
    shutil.copytree("finished", "out")
    assert not run_job_inline(job, "out=out", *arguments)
    name = min(name for name in read_files("out") if name.endswith(suffix))
    shutil.rmtree("out")
    shutil.copytree("finished", "out")
    put_file(f"out/{name}")
    with pytest.raises(UsageError, match="would be replaced"):
        run_job_inline(job, "out=out", *arguments)
    assert read_files("out")[name] == MINE


def test_unrelated_files_stay_and_do_not_stop_a_repeated_command():
    tables = [f"tables/mine.{extension}" for extension in ("txt", "csv", "md", "tex")]
    names = ["notes.txt", "report/mine.html", "lock/.keep", "staging/results/mine/a.txt", *tables]
    for name in names:
        put_file(f"out/{name}")
    assert not run_job_inline("run", *RUN, "out=out")
    assert not run_job_inline("run", *RUN, "masking=mean", "out=out")
    files = read_files("out")
    assert [files.get(name) for name in names] == [MINE] * len(names)


@pytest.mark.parametrize("name", ["drift.csv", "summary.csv", "tables/results.tex"])
def test_directory_without_receipts_continues_and_protects_later_files(name):
    shutil.copytree("finished", "out", ignore=shutil.ignore_patterns(*RECEIPT_FOLDERS))
    storage = Storage("out")
    for own_name in ("summary.parquet", "scores.parquet"):
        storage.write(storage.path(own_name), b"new")
    put_file(f"out/{name}")
    storage = Storage("out")
    with pytest.raises(UsageError, match="would be replaced"):
        storage.write(storage.path(name), b"new")
    storage.write(storage.path("config.yaml"), b"new")


@pytest.mark.parametrize(
    "name", ["summary.csv", "scores.parquet", "tables/results.tex", "drift.md"]
)
def test_copy_without_hidden_files_still_tells_our_files_from_the_users(name):
    shutil.copytree("finished", "out", ignore=shutil.ignore_patterns(".*"))
    put_file(f"out/{name}")
    storage = Storage("out")
    with pytest.raises(UsageError, match="would be replaced"):
        storage.write(storage.path(name), b"new")
    for other in {"summary.csv", "scores.parquet", "config.yaml", "dataset.txt"} - {name}:
        storage.write(storage.path(other), b"new")


def test_hidden_receipts_stay_valid_when_a_command_is_recorded():
    storage = Storage("out")
    for name in ("a.csv", "b.csv", "command.txt"):
        storage.write(storage.path(name), b"1")
    shutil.rmtree("out/.pixel-quorum")
    put_file("out/b.csv")
    storage = Storage("out")
    storage.write(storage.path("a.csv"), b"2")
    with pytest.raises(UsageError, match="would be replaced"):
        storage.write(storage.path("b.csv"), b"2")


@pytest.mark.parametrize("out", ["out", "memory://user-files/out"])
def test_storage_replaces_and_removes_only_its_own_files(out):
    storage = Storage(out)
    for content in (b"1", b"2", b"1"):
        for name in ("a.csv", "b.csv", "c.json"):
            storage.write(storage.path(name), content)
    for name in ("b.csv", "d.json"):
        with fsspec.open(f"{out}/{name}", "wb") as file:
            file.write(MINE)
        with pytest.raises(UsageError, match=f"{name} would be replaced"):
            storage.write(storage.path(name), b"3")
    with Lock(storage, wait_s=0):
        pass
    RunDir(out, CURVES).remove_all()
    assert storage.fs.find(storage.path()) == [storage.path("b.csv"), storage.path("d.json")]
    assert storage.fs.cat_file(storage.path("b.csv")) == MINE
