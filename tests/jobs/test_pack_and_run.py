"""Evaluating packed datasets on real Ray, with a command in which only `dataset=` changes."""

import json

import pytest

from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.jobs.run import main as run_command
from tests.support import layouts
from tests.support.commands import run_job_inline
from tests.support.processes import run_job

COMMON_SETTINGS = (
    *("model=timm", "model.name=test_resnet", "model.weights=random"),
    *("+model.kwargs.num_classes=10177", "players=patch2", "methods=[moxi_insertion,random_0]"),
    *("target=label", "tracking=disabled", "cluster.actors=1", "dataset.slice=0/1"),
    "out=runs/${dataset.name}",
)
LABELS = {
    "cub": {
        "001.Black_footed_Albatross/Black_footed_Albatross_0001_1": 0,
        "002.Laysan_Albatross/Laysan_Albatross_0001_1": 1,
        "003.Sooty_Albatross/Sooty_Albatross_0001_1": 2,
    },
    "celeba": {"000003": 2879},
    "folder": {"cat/1": 0, "cat/more/2": 0, "dog/1": 1},
}
"""The label of each image in the test split of each dataset."""


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    ["folder", *(pytest.param(name, marks=pytest.mark.slow) for name in ("cub", "celeba"))],
)
def test_same_command_evaluates_every_packed_dataset(name, tmp_path, monkeypatch, shared_ray):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))
    {"cub": layouts.write_cub, "celeba": layouts.write_celeba, "folder": layouts.write_pets}[name](
        tmp_path / "raw"
    )
    source = ["source=image_folder"] if name == "folder" else []
    run_job_inline("pack", f"dataset={name}", "images=raw", *source)
    settings = run_command.settings([f"dataset={name}", *COMMON_SETTINGS])
    assert settings["dataset"]["shards"] == f"data/{name}"
    run_job("run", "report=false", f"dataset={name}", *COMMON_SETTINGS, shared_ray, cwd=tmp_path)
    rows = RunDir(f"runs/{name}", CURVES).read().to_pylist()
    assert {(r["status"], r["error"]) for r in rows} == {("ok", None)}
    assert {r["key"]: r["label"] for r in rows} == LABELS[name]
    assert {r["dataset"] for r in rows} == {name} and len(rows) == 3 * len(LABELS[name])
    assert all(r["target"] == r["label"] for r in rows)
    manifest = json.loads((tmp_path / f"data/{name}/manifest.json").read_text())
    split = settings["dataset"]["split"] or ""
    split_shards = {shard["name"] for shard in manifest["shards"] if shard["split"] == split}
    assert {r["shard"] for r in rows} == split_shards
