"""Check six sound and six harmful checkpoints with the default tolerances.

    python -m benchmarks.night_panel imagenette --model mobilenetv3_small_100 --out runs/panel

The folder holds `images/`, with 50 photographs of 224 x 224 pixels for each of ten classes, and
`boxes.csv`. The first ten photographs of each class are checked, with three methods on 4 x 4
patches. The second verdict of each checkpoint ignores the labels. Repeat the command to resume.

The manual's figures are for inputs of 128 pixels.
"""

import argparse
import csv
import json
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path

import torch
from torchvision.transforms.functional import to_pil_image

from pixel_quorum.jobs import reevaluate
from pixel_quorum.jobs import run as main_job

from .checkpoints import HARMFUL, SOUND, Network, iter_checkpoints, predict, read_photos, stamp

IN_PROCESS = ("cluster.actors=0", "cluster.threads=1", "tracking=disabled")
VARIANTS = {
    "with labels": (),
    "without labels": ("tolerance.accuracy=null", "tolerance.group_accuracy=null"),
}


def save_checked_photos(baseline: Network, data: Path, side: int, out: Path) -> None:
    """Write the stamped photographs and their boxes."""
    photos = read_photos(data / "images", side, slice(10))
    stamped_BCHW = stamp(photos.images_BCHW, predict(baseline, photos.images_BCHW))
    for path, image_CHW in zip(photos.paths, stamped_BCHW, strict=True):
        file = out / path.relative_to(data).with_suffix(".png")
        file.parent.mkdir(parents=True, exist_ok=True)
        to_pil_image(image_CHW).save(file)
    header, *boxes = csv.reader((data / "boxes.csv").read_text().splitlines())
    scaled = [
        [str(Path(path).with_suffix(".png")), name, *(str(float(x) * side / 224) for x in corners)]
        for path, name, *corners in boxes
        if data / path in photos.paths
    ]
    (out / "boxes.csv").write_text("\n".join(map(",".join, [header, *scaled])))


def compute_baseline(model: str, side: int, out: Path) -> None:
    """Compute the rows of the baseline."""
    settings = [
        *("dataset=images", f"dataset.path={out}/images", f"dataset.boxes={out}/boxes.csv"),
        *(f"model={model}", f"model.weights={out}/baseline.pth", "model.label=baseline"),
        f"model.preprocessing={{input_size:[3,{side},{side}],crop_pct:1.0}}",
        *("model.preprocessing=release", "model.output=softmax"),
        *("players.grid=4", "metrics=[regions,pointing,energy,average_drop]"),
        *("methods=[moxi_fast,gradcam,random_0]", "report=false"),
    ]
    if model.startswith("vit"):
        settings += ["masking=token_drop", f"+model.kwargs.img_size={side}"]
    assert not main_job.main.run([*settings, *IN_PROCESS, f"out={out}/baseline"])


def check(name: str, variant: str, out: Path) -> str:
    """Run one night, and describe its outcome."""
    settings = [f"baseline={out}/baseline", f"model.weights={out}/{name}.pth", "gallery=0"]
    settings += [f"model.label={name}", f"out={out}/nights/{name}", *VARIANTS[variant], *IN_PROCESS]
    settings.append("stop_early=false")  # The panel lists every cause of a verdict.
    with (
        (out / f"{name} {variant}.log").open("w") as log,
        redirect_stdout(log),
        redirect_stderr(log),
    ):
        status = reevaluate.main.run(settings)
    result = json.loads((out / "nights" / name / "verdict.json").read_text())
    quantities = result["quantities"]
    causes = sorted({x["kind"] for x in quantities if x["word"] == result["verdict"] != "pass"})
    accuracy = [
        f"{x['before']:.0%} to {x['now']:.0%}" for x in quantities if x["kind"] == "accuracy"
    ]
    return ", ".join([result["verdict"], f"status {status}", *accuracy, *causes])


def main() -> None:
    """Train the checkpoints if necessary, and print their verdicts."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("data", type=Path)
    parser.add_argument("--model", required=True)
    parser.add_argument("--out", type=Path, required=True)
    parser.add_argument("--side", type=int, default=128)
    options = parser.parse_args()
    out = options.out.resolve()
    if not all((out / f"{name}.pth").exists() for name in (*SOUND, *HARMFUL)):
        for name, network in iter_checkpoints(options.model, options.data / "images", options.side):
            if name == "baseline":
                save_checked_photos(network, options.data, options.side, out)
            torch.save(network.state_dict(), out / f"{name}.pth")
    compute_baseline(options.model, options.side, out)
    for variant in VARIANTS:
        for name in (*SOUND, *HARMFUL):
            kind = "sound" if name in SOUND else "harmful"
            print(f"{variant}: {name} ({kind}): {check(name, variant, out)}", flush=True)


if __name__ == "__main__":
    main()
