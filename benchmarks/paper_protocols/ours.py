"""The example images, and our results for the authors' raw heatmaps of 14 x 14 cells.

A folder of examples has `images/<WordNet ID>/<name>.jpg` and `masks/<name>.png`. In a mask, 1 is
the object and 255 is ignored.
"""

import csv
from collections.abc import Mapping
from itertools import product
from pathlib import Path
from typing import Any

import numpy as np
import skimage.data
import timm
from PIL import Image, ImageDraw
from torchvision import transforms

from pixel_quorum import compare_methods

MODEL = "vit_tiny_patch16_224.augreg_in21k_ft_in1k"
RECORD = Path(__file__).parents[2] / "tests" / "fixtures" / "paper_protocols.json"
CHEFER_METRICS = [
    f"chefer_{name}" for name in ("positive", "negative", "pixel_accuracy", "map", "miou")
]
CHEFER_TRANSFORM = transforms.Compose(
    [transforms.Resize((224, 224)), transforms.ToTensor(), transforms.Normalize(0.5, 0.5)]
)
TIS_TRANSFORM = transforms.Compose(
    [
        *(transforms.ToTensor(), transforms.Resize(256), transforms.CenterCrop(224)),
        transforms.Normalize((0.485, 0.456, 0.406), (0.229, 0.224, 0.225)),
    ]
)
TIS_FILLS = {"blur": "blur", "zero": "black"}
"""Our name and the authors' name of each fill."""
EXAMPLES = {
    "chelsea": ("n02124075", (60, 20, 380, 290)),
    "coffee": ("n07920052", (160, 10, 420, 300)),
    "rocket": ("n03773504", (290, 110, 350, 410)),
    "astronaut": ("n04266014", (350, 0, 470, 290)),
}
"""A class, which the model need not predict, and an ellipse for photographs of scikit-image."""


def write_examples(folder: Path) -> None:
    """Write the examples whose results the tests hold."""
    for name, (label, box) in EXAMPLES.items():
        for part in (f"images/{label}", "masks"):
            (folder / part).mkdir(parents=True, exist_ok=True)
        image = Image.fromarray(getattr(skimage.data, name)())
        image.save(folder / f"images/{label}/{name}.jpg", quality=95)
        mask = Image.new("L", image.size)
        ImageDraw.Draw(mask).ellipse(box, fill=1, outline=255, width=6)
        mask.save(folder / f"masks/{name}.png")


def compute_chefer_table(
    folder: Path, heatmaps: Mapping[str, Any], target: str, out: Path
) -> dict[str, float]:
    """Return the mean of each of Chefer's columns."""
    settings = [f"target={target}", f"masks.folder={folder}/masks", "masks.ignore=255"]
    _compare(folder, heatmaps, out, CHEFER_TRANSFORM, CHEFER_METRICS, settings)
    return dict(zip(CHEFER_METRICS, _read_table(out), strict=True))


def compute_tis_curves(
    folder: Path, heatmaps: Mapping[str, Any], n_steps: int, out: Path
) -> dict[str, list[float]]:
    """Return the mean curves without their first points, each followed by its mean in the table."""
    settings = [
        f"metrics.{fill}.{setting}"
        for fill in TIS_FILLS
        for setting in (f"masking={fill}", "area=mean", f"pixels={224 * 224 // n_steps}")
    ]
    metrics = dict.fromkeys(TIS_FILLS, "rise")
    rows = _compare(folder, heatmaps, out, TIS_TRANSFORM, metrics, settings).rows.to_pylist()
    curves = {}
    columns = product(TIS_FILLS, ("insertion", "deletion"))
    for (fill, objective), mean in zip(columns, _read_table(out), strict=True):
        own = [row for row in rows if (row["curve_masking"], row["objective"]) == (fill, objective)]
        curves[f"{objective}, {fill}"] = [*np.mean([x["probability"][1:] for x in own], 0), mean]
    return curves


def _read_table(out: Path) -> list[float]:
    with open(out / "run/tables/results.csv", encoding="utf-8-sig") as file:
        (row,) = csv.DictReader(file)
    return [float(value) for heading, value in row.items() if f"{heading}/low" in row]


def _compare(
    folder: Path,
    heatmaps: Mapping[str, Any],
    out: Path,
    transform: Any,
    metrics: Any,
    settings: list[str],
) -> Any:
    out.mkdir(parents=True, exist_ok=True)
    np.savez(out / "maps.npz", **heatmaps)
    settings = [
        *(f"methods.heatmaps.path={out}/maps.npz", "methods.heatmaps.covers=input"),
        *("label_check=skip", "tracking=disabled", *settings),
    ]
    return compare_methods(
        timm.create_model(MODEL, pretrained=True).eval(),
        folder / "images",
        transform=transform,
        methods=["heatmaps"],
        metrics=metrics,
        settings=settings,
        out=out / "run",
        workers=0,
        verbose=False,
    )
