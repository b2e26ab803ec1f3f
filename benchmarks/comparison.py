"""Compare all methods on three released models, each under two maskings.

The results are the table in docs/choosing.md and the page docs/reference/comparison.md.

    python -m benchmarks.comparison --to docs

The benchmark reads the ImageNet tar files in data/imagenet. All other arguments are passed to
`pixel-quorum recommend`. If you run it again, also with more images, it computes only missing rows.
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

from benchmarks.reproduction.running import run_job
from pipeline.evaluation.rows import CURVES
from pipeline.game import OBJECTIVES
from pipeline.recommendation import collect_measurements
from pipeline.report.tables import Table
from pipeline.statistics.certainty import estimate_mean
from pipeline.storage import RunDir

MethodSummary = dict[str, Any]
"""One row of comparison.parquet. `worth` is the method's mean quality, `less` is its mean gap to
the reference method, and the suffixes `_low` and `_high` mark the bounds of their intervals."""

METHODS = (
    *("random_0", "gradcam", "gradcam_pp", "layercam", "eigencam", "saliency", "input_x_gradient"),
    *("integrated_gradients", "libragrad", "libragrad_ig", "libragrad_gradcam", "attnlrp", "lrp"),
    *("fullgrad", "rollout", "chefer", "legrad", "grad_eclip", "tokentm", "occlusion"),
    *("moxi_minus", "rise_players", "kernel_shap", "moxi_fast"),
)
COMMON_OVERRIDES = (
    *("players.grid=4", "engine.precision=bf16", "thorough=true", "tracking=disabled"),
    *("methods.rise_players.forwards=64", "methods.kernel_shap.forwards=64"),
    *("methods.occlusion.patch=32", "methods.occlusion.stride=32"),
    f"methods=[{','.join(METHODS)}]",
)
REFERENCE_METHOD = "moxi_fast"
N_PROTOTYPE_CLASSES = 100
"""For an encoder without a classifier, each of this many images becomes a class of its own."""
TABLE_HEADERS = ("method", "n", "forwards", "device s", "worth")
PAGE_INTRODUCTION = f"""# Methods compared

The tables show how far each method falls behind `moxi_fast` under each masking, with the 95%
interval of the difference on the same ImageNet images. The quality of a method is the mean of its
insertion AUC and 1 minus its deletion AUC, with 4 x 4 patches and in bf16. `worth` is this quality
under the first masking. `device s` is the time in seconds for one image on a busy CPU core, so use
it only to compare methods. DINOv2 has no classifier, so each of {N_PROTOTYPE_CLASSES} images is its
own class, and a closer crop of the image serves as the prototype. The number of images, n, is lower
for a method whose heatmap is constant on some images and therefore ranks nothing.

`python -m benchmarks.comparison` writes these tables and a [Parquet file](../comparison.parquet).
[Choosing a method](../choosing.md) draws the conclusions.
"""


class ModelSetup(NamedTuple):
    """The settings with which one model is evaluated.

    Attributes:
        name: The model's repository on the Hugging Face hub.
        side: The height and width of the input in pixels.
        maskings: The names of the two maskings.
        n_images: The number of images.
    """

    name: str
    side: int
    maskings: Sequence[str]
    n_images: int


MODELS = {
    "ResNet-50": ModelSetup("timm/resnet50.a1_in1k", 128, ("zero", "blur"), 12),
    "ViT-B/16": ModelSetup("google/vit-base-patch16-224", 128, ("token_drop", "zero"), 8),
    "DINOv2-S/14": ModelSetup("facebook/dinov2-small", 112, ("token_drop", "zero"), 8),
}


def evaluate_model(
    setup: ModelSetup, out: Path, extra_overrides: Sequence[str]
) -> dict[str, dict[str, MethodSummary]]:
    """Run all methods on one model under each of its maskings.

    Args:
        setup: The model and its settings.
        out: The run directory.
        extra_overrides: The overrides from the command line.

    Returns:
        The summaries by masking and then by method. Methods that do not suit the model are missing.
    """
    overrides = [
        *COMMON_OVERRIDES,
        *_prepare_model_overrides(setup, out),
        f"dataset.limit={setup.n_images}",
        f"out={out}",
        *extra_overrides,
    ]
    summaries = {}
    for masking in setup.maskings:
        # Unlike `evaluate`, `recommend` skips the methods that do not suit the model.
        run_job("recommend", f"masking={masking}", *overrides)
        rows = RunDir(str(out), CURVES).read()
        summaries[masking] = summarise_methods(
            rows.filter(pc.starts_with(rows["masking"], masking))
        )
    return summaries


def summarise_methods(rows: pa.Table) -> dict[str, MethodSummary]:
    """Compute each method's cost, its quality and its gap to the reference method.

    Args:
        rows: The result rows of one model under one masking.

    Returns:
        The summary of each method, by name.
    """
    pairs = zip(rows["method"].to_pylist(), rows["fingerprint"].to_pylist(), strict=True)
    fingerprints = dict(sorted(dict(pairs).items()))
    measurements = collect_measurements(rows, fingerprints, OBJECTIVES)
    qualities = measurements.get_quality_arrays()
    summaries = {}
    for method, quality_n in qualities.items():
        summary: MethodSummary = {
            "method": method,
            "images": int(np.isfinite(quality_n).sum()),
            "forwards": measurements.compute_mean_forwards(method),
            "device_s": measurements.compute_mean_seconds(method),
        }
        gap_n = qualities[REFERENCE_METHOD] - quality_n
        for column, values_n in (("worth", quality_n), ("less", gap_n)):
            estimate = estimate_mean(values_n[np.isfinite(values_n)], within=(-1, 1))
            summary[column] = estimate.mean
            summary[f"{column}_low"] = estimate.low
            summary[f"{column}_high"] = estimate.high
        summaries[method] = summary
    return summaries


def format_model_section(setup: ModelSetup, summaries: dict[str, dict[str, MethodSummary]]) -> str:
    """Format the results of one model as Markdown, with the best method first.

    Args:
        setup: The model and its settings.
        summaries: The result of `evaluate_model`.

    Returns:
        A sentence on how well the two maskings agree, and a table of their common methods.
    """
    first, second = summaries.values()
    names = [name for name in first if name in second]
    names.sort(key=lambda name: -first[name]["worth"] - second[name]["worth"])
    rows = [_format_method_row(first[name], second[name]) for name in names]
    table = Table([*TABLE_HEADERS, *summaries], rows).to_markdown()
    first_qualities = [first[name]["worth"] for name in names]
    second_qualities = [second[name]["worth"] for name in names]
    tau = kendalltau(first_qualities, second_qualities).statistic
    return (
        f"`{setup.name}`, {setup.side} x {setup.side} pixels. "
        f"Kendall's tau between maskings: {tau:.2f}.\n\n{table}"
    )


def _format_method_row(first: MethodSummary, second: MethodSummary) -> list[str]:
    """Return a method's cost and quality under the first masking, and its gap under both."""
    gaps = ["{less:.3f} [{less_low:.3f}, {less_high:.3f}]".format(**row) for row in (first, second)]
    return [
        f"`{first['method']}`",
        str(first["images"]),
        f"{first['forwards']:,.0f}",
        f"{first['device_s']:.2f}",
        f"{first['worth']:.3f}",
        *(["", ""] if first["method"] == REFERENCE_METHOD else gaps),
    ]


def _prepare_model_overrides(setup: ModelSetup, out: Path) -> list[str]:
    """Return the overrides for a model and its dataset. For DINOv2, create the prototypes first.

    Prototypes that already exist in `out` are reused.
    """
    overrides = [f"model.preprocessing.input_size=[3,{setup.side},{setup.side}]"]
    if "dino" not in setup.name:
        return ["dataset=imagenet", f"model={setup.name}", *overrides]
    shard = out / "classes.tar"
    prototypes = out / "prototypes.safetensors"
    overrides += [f"model.name={setup.name}", "dataset.name=imagenet", f"dataset.shards={shard}"]
    if not prototypes.exists():
        out.mkdir(parents=True, exist_ok=True)
        _write_one_class_per_image(shard)
        run_job("prototypes", *overrides, "model.preprocessing.crop_pct=0.7", f"out={prototypes}")
    return ["model=dual_encoder", *overrides, f"model.prototypes={prototypes}", "model.scale=20"]


def _write_one_class_per_image(path: Path) -> None:
    """Write a shard of the first ImageNet images, in which each image has a different label."""
    shards = sorted(glob("data/imagenet/**/*.tar", recursive=True))
    samples = islice(webdataset.WebDataset(shards, shardshuffle=False), N_PROTOTYPE_CLASSES)
    with webdataset.TarWriter(str(path), mtime=0) as writer:
        for label, sample in enumerate(samples):
            writer.write({"__key__": sample["__key__"], "jpg": sample["jpg"], "cls": label})


def main() -> None:
    """Evaluate the models, and write the Markdown page and the Parquet file."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--out", type=Path, default="runs/comparison", help="The directory for the runs."
    )
    parser.add_argument("--to", type=Path, help="The directory for the tables (default: --out).")
    parser.add_argument(
        "--model", action="append", choices=MODELS, help="A model to evaluate (default: all)."
    )
    options, extra_overrides = parser.parse_known_args()
    records: list[MethodSummary] = []
    sections = [PAGE_INTRODUCTION]
    for title in options.model or MODELS:
        setup = MODELS[title]
        summaries = evaluate_model(
            setup, options.out / setup.name.partition("/")[2], extra_overrides
        )
        sections.append(f"## {title}\n\n{format_model_section(setup, summaries)}")
        for masking, by_method in summaries.items():
            labels = {"model": setup.name, "masking": masking}
            records += [labels | summary for summary in by_method.values()]
    page = "\n".join(sections)
    directory = options.to or options.out
    (directory / "reference").mkdir(exist_ok=True)
    (directory / "reference" / "comparison.md").write_text(page, encoding="utf-8")
    pq.write_table(pa.Table.from_pylist(records), directory / "comparison.parquet")
    print(page)


if __name__ == "__main__":
    main()
