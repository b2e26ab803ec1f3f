"""If the same settings now give another fingerprint, the new rows replace the old rows."""

from pathlib import Path

import pytest
from PIL import Image

from jobs import evaluate
from pipeline.evaluation.rows import CURVES
from pipeline.methods.gradcam import GradCam
from pipeline.metrics.regions import Regions
from pipeline.run.resume import drop_outdated_rows
from pipeline.storage import RunDir, Writer
from pipeline.storage.writer import register_writer
from pipeline.studies import build_work
from pipeline.studies.work import Work, build_provenance
from pipeline.verification import verify_run
from tests.support.files import encode, write_tar
from tests.support.synthetic import curve

METHODS = "methods=[gradcam,random_0]"


@pytest.fixture
def shard(tmp_path, monkeypatch) -> Path:
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))
    picture = encode(Image.new("RGB", (8, 8)), "PNG")
    return write_tar(tmp_path / "s.tar", {f"{key}.png": picture for key in "ab"})


def asked(shard: Path, *overrides: str) -> tuple[dict, Work]:
    options = [
        *("dataset.name=toy", f"dataset.shards={shard}", f"out={shard.parent / 'run'}"),
        *("model=timm", "model.name=test_resnet", "model.weights=random", "players=patch2"),
        *("tracking=disabled", METHODS, *overrides),
    ]
    settings = evaluate.main.settings(options)
    return settings, build_work("curves", settings)


def commit(cell: tuple[dict, Work], *left_out: str) -> RunDir:
    """What a run of a cell writes, but for the methods whose rows are there."""
    settings, work = cell
    run = RunDir(settings["out"], CURVES)
    writer = Writer(run, register_writer(run), build_provenance(settings, work))
    writer.stage(
        [
            curve(key, work.fingerprints[name], name, objective=objective)
            for key in "ab"
            for name, objective in work.expected_rows
            if name not in left_out
        ]
    )
    writer.close()
    return run


def held(run: RunDir) -> dict[str, set[str]]:
    found: dict[str, set[str]] = {}
    for row in run.read(["method", "fingerprint"]).to_pylist():
        found.setdefault(row["method"], set()).add(row["fingerprint"])
    return found


def test_a_method_that_is_computed_otherwise_stands_there_once(shard, monkeypatch):
    before = asked(shard)
    run = commit(before)
    assert drop_outdated_rows(run, *before) == 0
    monkeypatch.setattr(GradCam, "version", GradCam.version + 1)
    now = asked(shard)
    commit(now, "random_0")
    assert len(held(run)["gradcam"]) == 2
    assert drop_outdated_rows(run, *now) == 4
    assert held(run) == {name: {print_} for name, print_ in now[1].fingerprints.items()}
    assert not any(tally.count for tally in verify_run(run).get_problems().values())
    assert drop_outdated_rows(run, *now) == 0


def test_a_judge_that_judges_otherwise_replaces_all_of_its_rows(shard, monkeypatch):
    run = commit(asked(shard))
    monkeypatch.setattr(Regions, "version", 9, raising=False)
    now = asked(shard)
    commit(now)
    assert drop_outdated_rows(run, *now) == 8
    assert held(run) == {name: {print_} for name, print_ in now[1].fingerprints.items()}


@pytest.mark.thorough
@pytest.mark.parametrize(
    "other",
    [
        "players=patch7",
        "engine.precision=bf16",
        "target=3",
        "methods.gradcam.eigen_smooth=true",
        "+model.kwargs.num_classes=9",
        "model.preprocessing.mean=[0,0,0]",
    ],
)
def test_rows_of_other_settings_stay(shard, monkeypatch, other):
    run = commit(asked(shard, other))
    monkeypatch.setattr(GradCam, "version", GradCam.version + 1)
    now = asked(shard)
    commit(now)
    before = held(run)
    assert drop_outdated_rows(run, *now) == 0 and held(run) == before
    assert len(before["gradcam"]) == 2
