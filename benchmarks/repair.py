"""Find and repair two real shortcuts, and measure the repaired weights on unseen images.

    python -m benchmarks.watermark 'data/imagenet/val/*.tar' wqy-zenhei.ttc data/marked.tar
    python -m benchmarks.repair watermark runs/watermark data/marked.tar \\
        --font wqy-zenhei.ttc --unseen data/imagenette/images
    python -m benchmarks.repair tench runs/tench data/imagenette/images \\
        --settings dataset.boxes=data/imagenette/boxes.csv

`watermark` repairs the first finding for "carton". It then draws the true watermark, which the
repair has never been given, on the report images without one and on the images of `--unseen`.
`tench` repairs the context of "tench", for which the repair's own report has the figures.

Every step resumes. The figures are printed, and written to <out>/benchmark.json.
"""

import argparse
import json
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import torch
from PIL import Image, ImageOps
from pixel_quorum.data.images import read_sample_image
from pixel_quorum.findings.build import build
from pixel_quorum.findings.results import AnyFinding
from pixel_quorum.findings.work import StepWork
from pixel_quorum.repair.plan import plan_images
from pixel_quorum.repair.source import FindingsSource
from pixel_quorum.studies.work import load_configured_model

from pixel_quorum import load_repair
from pixel_quorum.jobs import evaluate, repair

from .findings import measure_search
from .watermark import IMAGE_SIDE, render_watermark

TARGETS = {"watermark": 478, "tench": 0}
"""The ImageNet classes "carton" and "tench"."""


def run_repair(out: str, finding: AnyFinding) -> dict[str, Any]:
    """Repair one finding, whatever it costs, so that the cost can be measured.

    Args:
        out: The run directory.
        finding: The finding.

    Returns:
        The settings of the command.
    """
    arguments = [f"out={out}", f"findings=[{finding.id}]", "tracking=disabled"]
    settings = repair.main.settings(arguments)
    try:
        repair.main.job(settings)
    except SystemExit:
        print("The default tolerances refuse this repair. It is repeated without them.")
        settings = repair.main.settings([*arguments, "tolerance.accuracy=1", "tolerance.recall=1"])
        repair.main.job(settings)
    return settings


def iter_images(work: StepWork, keys: set[str] | None) -> Iterator[tuple[Image.Image, int]]:
    """Read labelled images in the form that `benchmarks.watermark` stores.

    Args:
        work: The work that reads the dataset.
        keys: The keys of the images, or None for all.

    Yields:
        Each image and its label.
    """
    for ref in work.data.index():
        if keys is None or ref.key in keys:
            sample = work.read_sample(ref)
            image = read_sample_image(sample, 3)
            assert isinstance(image, Image.Image) and sample.label is not None
            yield ImageOps.fit(image, (IMAGE_SIDE, IMAGE_SIDE)), sample.label


@torch.inference_mode()
def measure_watermark(
    work: StepWork, keys: set[str] | None, weights: str, font: str, cache: Path
) -> dict[str, float]:
    """Classify images with and without the true watermark, before and after the repair.

    Args:
        work: The work with the original model and the images.
        keys: The keys of the images, or None for all.
        weights: The file of the repaired weights.
        font: A font file that has Chinese characters.
        cache: The file that keeps the features of the images.

    Returns:
        The number of images, the rates, and the fraction of the lost accuracy that comes back.
    """
    if not cache.exists():
        watermark, features, labels = render_watermark(font), [], []
        for image, label in iter_images(work, keys):
            marked = image.copy()
            marked.paste("white", mask=watermark)
            x_2CHW = torch.stack([work.model.transform(image), work.model.transform(marked)])
            features.append(work.model.encode(x_2CHW))
            labels.append(label)
        torch.save((torch.stack(features), torch.tensor(labels)), cache.with_suffix(".part"))
        cache.with_suffix(".part").replace(cache)
    features_N2D, label_N = torch.load(cache)
    source = FindingsSource.open(str(cache.parent), ()).settings
    repaired = load_configured_model(
        {**source, "model": source["model"] | {"weights": weights}}, "cpu"
    )
    figures: dict[str, float] = {"images": len(label_N)}
    for name, model in (("before", work.model), ("after", repaired)):
        clean_N, marked_N = model.classify(features_N2D).argmax(2).T
        figures[f"clean_{name}"] = float((clean_N == label_N).double().mean())
        figures[f"marked_{name}"] = float((marked_N == label_N).double().mean())
        figures[f"carton_{name}"] = float((marked_N == TARGETS["watermark"]).double().mean())
    lost = figures["clean_before"] - figures["marked_before"]
    return figures | {"recovered": (figures["marked_after"] - figures["marked_before"]) / lost}


def measure_unseen(
    options: argparse.Namespace, finding: AnyFinding, settings: Mapping[str, Any]
) -> dict[str, Any]:
    """Run `measure_watermark` on the report images without a watermark, and on `--unseen`.

    Args:
        options: The arguments of the program.
        finding: The finding that was repaired.
        settings: The result of `run_repair`.

    Returns:
        The figures of each set of images.
    """
    source = FindingsSource.open(options.out, ())
    plan = plan_images(source.stored, [finding], settings["images"])
    report_keys = {image.record.key for image in plan if image.role == "report"}
    sets: dict[str, tuple[Any, set[str] | None]] = {
        "report": (source.settings["dataset"], {k for k in report_keys if k.startswith("plain")})
    }
    if options.unseen:
        sets["unseen"] = (evaluate.main.settings([options.unseen])["dataset"], None)
    weights = load_repair(options.out).weights
    assert weights is not None
    return {
        name: measure_watermark(
            build({**source.settings, "dataset": dataset}),
            keys,
            weights,
            options.font,
            Path(options.out, f"features-{name}.pt"),
        )
        for name, (dataset, keys) in sets.items()
    }


def main(arguments: Sequence[str] | None = None) -> None:
    """Search, repair and measure.

    Args:
        arguments: The command line, or None for `sys.argv`.
    """
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("shortcut", choices=TARGETS)
    parser.add_argument("out", help="The run directory.")
    parser.add_argument("images", help="The folder or tar in which the shortcut is searched for.")
    parser.add_argument("--model", default="resnet18", help="An ImageNet model.")
    parser.add_argument("--settings", nargs="*", default=[], help="Further settings of the search.")
    parser.add_argument("--font", help="A font file that has Chinese characters.")
    parser.add_argument("--unseen", help="Further labelled ImageNet images, for `watermark`.")
    parser.add_argument("--searched", action="store_true", help="Use the findings that out has.")
    options = parser.parse_args(arguments)
    if options.shortcut == "watermark" and not options.font:
        parser.error("watermark needs --font.")

    if not options.searched:
        given = [options.images, f"model={options.model}", f"out={options.out}"]
        measure_search([*given, *options.settings])
    findings = FindingsSource.open(options.out, ()).stored.findings
    candidates = [
        finding
        for finding in findings
        if finding.target == TARGETS[options.shortcut]
        if (finding.kind == "context") == (options.shortcut == "tench")
    ]
    if not candidates:
        raise SystemExit(f"The search has not found the {options.shortcut} shortcut.")
    settings = run_repair(options.out, candidates[0])
    figures: dict[str, Any] = {"accepted": settings["tolerance"]["accuracy"] < 1}
    if options.shortcut == "watermark":
        figures |= measure_unseen(options, candidates[0], settings)
    print(json.dumps(figures, indent=1))
    figures["repair"] = load_repair(options.out).numbers
    Path(options.out, "benchmark.json").write_text(json.dumps(figures, indent=1), encoding="utf-8")


if __name__ == "__main__":
    main()
