"""If the same settings now give another fingerprint, the new rows replace the old rows."""

from pathlib import Path

import pytest
from PIL import Image

from pixel_quorum.attribution.methods.gradcam import GradCam
from pixel_quorum.attribution.metrics.regions import Regions
from pixel_quorum.core.storage import RunDir, Writer
from pixel_quorum.core.storage.writer import register_writer
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.jobs import run as main_job
from pixel_quorum.runtime.verification import verify_run
from pixel_quorum.studies.base import build_work
from pixel_quorum.studies.base.work import Work, build_provenance
from tests.support.files import encode, write_tar
from tests.support.synthetic import make_curve_row
from tests.support.worklists import open_rows

METHODS = "methods=[gradcam,random_0]"


@pytest.fixture
def shard(tmp_path, monkeypatch) -> Path:
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))
    png = encode(Image.new("RGB", (8, 8)), "PNG")
    return write_tar(tmp_path / "s.tar", {f"{key}.png": png for key in "ab"})


def build_settings_and_work(shard: Path, *overrides: str) -> tuple[dict, Work]:
    options = [
        *("dataset.name=toy", f"dataset.shards={shard}", f"out={shard.parent / 'run'}"),
        *("model=timm", "model.name=test_resnet", "model.weights=random", "players=patch2"),
        *("tracking=disabled", METHODS, "metrics=[regions]", *overrides),
    ]
    settings = main_job.main.settings(options)
    return settings, build_work("curves", settings)


def write_rows(settings_and_work: tuple[dict, Work], *skipped_methods: str) -> RunDir:
    """Write the rows that a run would write, except those of the skipped methods."""
    settings, work = settings_and_work
    run = RunDir(settings["out"], CURVES)
    writer = Writer(run, register_writer(run), build_provenance(settings, work))
    writer.stage(
        [
            make_curve_row(key, work.fingerprints[name], name, objective=objective)
            for key in "ab"
            for name, objective in work.expected_rows
            if name not in skipped_methods
        ]
    )
    writer.close()
    return run


def drop_outdated_rows(run: RunDir, settings: dict, work: Work) -> int:
    n_rows = len(run.read(["key"]))
    rows, inspector = open_rows(run, work, settings)
    rows.drop_replaced(inspector, {}, is_finished=True)
    return n_rows - len(run.read(["key"]))


def read_fingerprints(run: RunDir) -> dict[str, set[str]]:
    fingerprints: dict[str, set[str]] = {}
    for row in run.read(["method", "fingerprint"]).to_pylist():
        fingerprints.setdefault(row["method"], set()).add(row["fingerprint"])
    return fingerprints


def test_new_method_version_replaces_only_that_methods_rows(shard, monkeypatch):
    previous = build_settings_and_work(shard)
    run = write_rows(previous)
    assert drop_outdated_rows(run, *previous) == 0
    monkeypatch.setattr(GradCam, "version", GradCam.version + 1)
    current = build_settings_and_work(shard)
    write_rows(current, "random_0")
    assert len(read_fingerprints(run)["gradcam"]) == 2
    assert drop_outdated_rows(run, *current) == 4
    assert read_fingerprints(run) == {
        name: {fingerprint} for name, fingerprint in current[1].fingerprints.items()
    }
    assert not any(tally.count for tally in verify_run(run).get_problems().values())
    assert drop_outdated_rows(run, *current) == 0


def test_new_metric_version_replaces_all_rows(shard, monkeypatch):
    run = write_rows(build_settings_and_work(shard))
    monkeypatch.setattr(Regions, "version", 9, raising=False)
    current = build_settings_and_work(shard)
    write_rows(current)
    assert drop_outdated_rows(run, *current) == 8
    assert read_fingerprints(run) == {
        name: {fingerprint} for name, fingerprint in current[1].fingerprints.items()
    }


@pytest.mark.sampled(every=2)
@pytest.mark.thorough
@pytest.mark.parametrize(
    "override",
    [
        "players=patch7",
        "engine.precision=bf16",
        "target=3",
        "methods.gradcam.eigen_smooth=true",
        "+model.kwargs.num_classes=9",
        "model.preprocessing.mean=[0,0,0]",
    ],
)
def test_rows_of_other_settings_are_kept(shard, monkeypatch, override):
    run = write_rows(build_settings_and_work(shard, override))
    monkeypatch.setattr(GradCam, "version", GradCam.version + 1)
    current = build_settings_and_work(shard)
    write_rows(current)
    before = read_fingerprints(run)
    assert drop_outdated_rows(run, *current) == 0 and read_fingerprints(run) == before
    assert len(before["gradcam"]) == 2
