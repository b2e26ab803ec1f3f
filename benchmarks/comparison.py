"""Every method beside every other, on three released models and under two maskings each: the table
of docs/choosing.md and its reference page.

    python -m benchmarks.comparison --to docs

It reads ImageNet's tars in data/imagenet. All that is not an option goes to `jobs.recommend`. The
same command goes on where an earlier one ended; with more images it computes what is missing.
"""

import argparse
from collections.abc import Sequence
from glob import glob
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import webdataset
from scipy.stats import kendalltau

from benchmarks.papers import job
from pipeline.evaluation.rows import CURVES
from pipeline.game import OBJECTIVES
from pipeline.recommendation import collect_measurements
from pipeline.report.tables import Table
from pipeline.statistics.certainty import estimate_mean
from pipeline.storage import RunDir

METHODS = (
    *("random_0", "gradcam", "gradcam_pp", "layercam", "eigencam", "saliency", "input_x_gradient"),
    *("integrated_gradients", "libragrad", "libragrad_ig", "libragrad_gradcam", "attnlrp", "lrp"),
    *("fullgrad", "rollout", "chefer", "legrad", "grad_eclip", "tokentm", "occlusion"),
    *("moxi_minus", "rise_players", "kernel_shap", "moxi_fast"),
)
SETTINGS = (
    *("players.grid=4", "engine.precision=bf16", "thorough=true", "tracking=disabled"),
    *("methods.rise_players.forwards=64", "methods.kernel_shap.forwards=64"),
    *("methods.occlusion.patch=32", "methods.occlusion.stride=32"),
    f"methods=[{','.join(METHODS)}]",
)
CLASSES = 100
"""Photographs that are a class each, for an encoder without classes of its own."""
FIRST = "moxi_fast"
BEHIND = "{less:.3f} [{less_low:.3f}, {less_high:.3f}]"
HEADS = ("method", "n", "forwards", "device s", "worth")
Line = dict[str, Any]


class Compared(NamedTuple):
    name: str
    side: int
    maskings: Sequence[str]
    images: int


MODELS = {
    "ResNet-50": Compared("timm/resnet50.a1_in1k", 128, ("zero", "blur"), 12),
    "ViT-B/16": Compared("google/vit-base-patch16-224", 128, ("token_drop", "zero"), 8),
    "DINOv2-S/14": Compared("facebook/dinov2-small", 112, ("token_drop", "zero"), 8),
}
HEAD = f"""# Methods compared

How far each method falls behind `moxi_fast`, with 95 % intervals of the difference on the
same photographs of ImageNet, under each way of hiding pixels. What is compared is the mean of
insertion area and 1 - deletion area over 4 x 4 patches, in bf16; `worth` is that mean under the
first masking. `device s` are seconds an image on a busy CPU core, to be held against each other
only. DINOv2's classes are {CLASSES} photographs, each known by the prototype of a closer crop.
A method has fewer photographs, n, where its map is constant on some and ranks nothing.
`python -m benchmarks.comparison` makes these tables and their [Parquet](../comparison.parquet);
[choosing a method](../choosing.md) says what follows from them.
"""


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--out", type=Path, default="runs/comparison")
    parser.add_argument("--to", type=Path, help="the manual's folder; else tables go into --out")
    parser.add_argument("--model", action="append", choices=MODELS, help="all, unless given")
    options, given = parser.parse_known_args()
    lines, page = list[Line](), [HEAD]
    for title in options.model or MODELS:
        one = MODELS[title]
        out = options.out / one.name.partition("/")[2]
        words = [*SETTINGS, *model(one, out), f"dataset.limit={one.images}", f"out={out}", *given]
        by_masking = {}
        for masking in one.maskings:
            job("recommend", f"masking={masking}", *words)  # which leaves out what does not suit
            rows = RunDir(str(out), CURVES).read()
            by_masking[masking] = measured(rows.filter(pc.starts_with(rows["masking"], masking)))
        page.append(f"## {title}\n\n{told(one, by_masking)}")
        for masking, methods in by_masking.items():
            lines += [{"model": one.name, "masking": masking} | line for line in methods.values()]
    to = options.to or options.out
    (to / "reference").mkdir(exist_ok=True)
    (to / "reference" / "comparison.md").write_text("\n".join(page), encoding="utf-8")
    pq.write_table(pa.Table.from_pylist(lines), to / "comparison.parquet")
    print("\n".join(page))


def model(one: Compared, out: Path) -> list[str]:
    """Settings of the model and its photographs."""
    words = [f"model.preprocessing.input_size=[3,{one.side},{one.side}]"]
    if "dino" not in one.name:
        return ["dataset=imagenet", f"model={one.name}", *words]
    tar, prototypes = out / "classes.tar", out / "prototypes.safetensors"
    words += [f"model.name={one.name}", "dataset.name=imagenet", f"dataset.shards={tar}"]
    if not prototypes.exists():
        out.mkdir(parents=True, exist_ok=True)
        shards = sorted(glob("data/imagenet/**/*.tar", recursive=True))
        samples = islice(webdataset.WebDataset(shards, shardshuffle=False), CLASSES)
        with webdataset.TarWriter(str(tar), mtime=0) as writer:
            for label, sample in enumerate(samples):
                writer.write({"__key__": sample["__key__"], "jpg": sample["jpg"], "cls": label})
        job("prototypes", *words, "model.preprocessing.crop_pct=0.7", f"out={prototypes}")
    return ["model=dual_encoder", *words, f"model.prototypes={prototypes}", "model.scale=20"]


def measured(rows: pa.Table) -> dict[str, Line]:
    """Of each method that suits the model, by the rows of one masking."""
    prints = dict(zip(rows["method"].to_pylist(), rows["fingerprint"].to_pylist(), strict=True))
    there, lines = (
        collect_measurements(rows, dict(sorted(prints.items())), OBJECTIVES),
        dict[str, Line](),
    )
    worth = there.get_quality_arrays()
    for method, worth_n in worth.items():
        line: Line = {"method": method, "images": int(np.isfinite(worth_n).sum())}
        line |= {
            "forwards": there.compute_mean_forwards(method),
            "device_s": there.compute_mean_seconds(method),
        }
        for name, values_n in (("worth", worth_n), ("less", worth[FIRST] - worth_n)):
            mean = estimate_mean(values_n[np.isfinite(values_n)], within=(-1, 1))
            line |= {name: mean.mean, f"{name}_low": mean.low, f"{name}_high": mean.high}
        lines[method] = line
    return lines


def told(one: Compared, by_masking: dict[str, dict[str, Line]]) -> str:
    """The best first: its price, and what it falls behind under each masking."""
    first, second = by_masking.values()
    names = [name for name in first if name in second]
    names.sort(key=lambda name: -first[name]["worth"] - second[name]["worth"])
    rows = [
        [
            f"`{name}`",
            *"{images} {forwards:,.0f} {device_s:.2f} {worth:.3f}".format(**first[name]).split(),
            *("" if name == FIRST else BEHIND.format(**one[name]) for one in (first, second)),
        ]
        for name in names
    ]
    table = Table([*HEADS, *by_masking], rows).to_markdown()
    worth = ([methods[name]["worth"] for name in names] for methods in (first, second))
    said = f"`{one.name}`, {one.side} x {one.side} pixels"
    return f"{said}. Kendall's tau between maskings: {kendalltau(*worth).statistic:.2f}.\n\n{table}"


if __name__ == "__main__":
    main()
