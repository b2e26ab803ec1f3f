"""Run the documented commands on small stand-ins for typical user models and images."""

import re
from pathlib import Path

import numpy as np
import pytest
import timm
import torch
import transformers
from PIL import Image

from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from tests.support.files import encode
from tests.support.processes import ROOT, run_job
from tests.support.small_clip import save_small_models
from tests.support.small_transformers import build_classifier

SMALL_RUN = {"dataset.limit": "2", "tracking": "disabled", "cluster.actors": "1"}


def read_documented_settings(page: str, prefix: str) -> dict[str, str]:
    """Read the settings of the command in the manual that starts with `prefix`."""
    text = (ROOT / "docs" / page).read_text().replace("\\\n", " ")
    code = re.search(rf"{re.escape(prefix)}[^`\n]*", text)
    assert code, f"{page} has no {prefix}"
    words = re.findall(r"'([^']+)'|(\S+)", code[0].partition("#")[0])
    pairs = ("".join(word).partition("=") for word in words)
    return {key: value for key, separator, value in pairs if separator}


def run_evaluation(out: Path, ray: str, *overrides: dict[str, str]) -> list[dict]:
    """Run `run` and return its rows. Later settings override earlier ones."""
    settings: dict[str, str] = {}
    for override in (*overrides, SMALL_RUN, {"out": str(out)}):
        settings |= override
    run_job("run", "report=false", *(f"{key}={value}" for key, value in settings.items()), ray)
    rows = RunDir(str(out), CURVES).read().to_pylist()
    assert rows and all(row["status"] == "ok" for row in rows), rows
    return rows


@pytest.fixture(scope="module")
def folder(tmp_path_factory) -> Path:
    """Two photographs of two classes, and scans of 16 bits."""
    root = tmp_path_factory.mktemp("mine")
    rng = np.random.default_rng(0)
    for i, name in enumerate(("cat", "dog")):
        (root / "pets" / name).mkdir(parents=True)
        pixels = rng.integers(0, 255, (70, 80, 3), dtype=np.uint8)
        (root / "pets" / name / f"{i}.jpg").write_bytes(encode(Image.fromarray(pixels)))
        (root / "ct").mkdir(exist_ok=True)
        levels = rng.integers(0, 2000, (70, 70), dtype=np.uint16)
        (root / "ct" / f"{i}.png").write_bytes(encode(Image.fromarray(levels), "PNG"))
    return root


@pytest.mark.slow
def test_transformers_classifier_is_evaluated_and_exported(folder, shared_ray):
    model_directory = folder / "vit"
    build_classifier("ViT").save_pretrained(model_directory)
    transformers.ViTImageProcessor(size={"height": 64, "width": 64}).save_pretrained(
        model_directory
    )
    rows = run_evaluation(
        folder / "run",
        shared_ray,
        read_documented_settings("datasets.md", "dataset=/data/pets"),
        {"dataset": str(folder / "pets"), "masking": "token_drop", "players.grid": "2"},
        {
            "model": "transformers",
            "model.name": str(model_directory),
            "methods": "[moxi_insertion,rollout]",
        },
    )
    assert {(row["key"], row["label"]) for row in rows} == {("cat/0", 0), ("dog/1", 1)}
    export_settings = read_documented_settings("files.md", "pixel-quorum export out=runs/mine") | {
        "out": str(folder / "run")
    }
    run_job(
        "export",
        *(f"{key}={value}" for key, value in (export_settings | {"only": "[rollout]"}).items()),
    )
    map_files = sorted((folder / "run" / "maps").rglob("*.npy"))
    assert len(map_files) == 2 and np.load(map_files[0]).shape == (56, 56)


@pytest.mark.slow
def test_clip_is_evaluated_with_class_names(folder, shared_ray):
    save_small_models(folder)
    model_settings = {"model.name": str(folder / "clip"), "model.classes": "[cat,dog]"}
    rows = run_evaluation(
        folder / "words",
        shared_ray,
        read_documented_settings("models.md", "pixel-quorum run dataset=imagenet model=clip"),
        {"dataset": "images", "dataset.path": str(folder / "pets"), "target": "dog"},
        {"players.grid": "2", "methods": "[moxi_insertion]"} | model_settings,
    )
    assert {row["target"] for row in rows} == {1}


@pytest.mark.thorough
def test_greyscale_checkpoint_is_evaluated_on_windowed_scans(folder, shared_ray):
    model = timm.create_model("test_efficientnet", in_chans=1, num_classes=2)
    state = {f"module.{name}": weight for name, weight in model.state_dict().items()}
    torch.save({"epoch": 3, "state_dict": state}, folder / "mine.pth")
    rows = run_evaluation(
        folder / "scans",
        shared_ray,
        read_documented_settings("datasets.md", "pixel-quorum run dataset=folder dataset.name=ct"),
        {
            "model": "timm",
            "dataset": "images",
            "dataset.path": str(folder / "ct"),
            "dataset.window": "[1000,500]",
        },
        {"model.name": "test_efficientnet", "model.weights": str(folder / "mine.pth")},
        {"model.preprocessing": "release", "model.output": "softmax"},
        {"model.kwargs.num_classes": "2", "players.grid": "2", "methods": "[moxi_insertion]"},
    )
    assert len(rows) == 2 and {row["target"] for row in rows} <= {0, 1}
