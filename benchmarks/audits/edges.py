"""Count false findings about the edge of the image, on 20 models that have no such shortcut.

    python -m benchmarks.edges cub/images scenes/ runs/edges

Each model is a new last layer of ResNet-18 for two classes. Thirteen tell two kinds of scene apart,
which fill the image. Seven tell landbirds from waterbirds on backgrounds that say nothing about the
class. `scenes` has a folder for each of the six classes of the Intel image classification data.

The limit for a confirmation was chosen on two other pairs of these scenes.
"""

import argparse
import sys
from collections.abc import Iterator, Sequence
from contextlib import redirect_stdout
from itertools import combinations
from pathlib import Path
from typing import Any

import numpy as np
import timm
import torch
import webdataset
from PIL import Image
from sklearn.linear_model import LogisticRegression
from torchvision.transforms.functional import normalize, to_tensor

from benchmarks.audits.birds_data import BACKGROUNDS, WATER_SPECIES, paste_bird
from benchmarks.audits.findings import measure_search
from pixel_quorum.audits.findings.options import FindingsOptions
from pixel_quorum.audits.findings.results import StoredFindings

MODEL = "resnet18.a1_in1k"
SIDE = 128
N_TRAINED, N_AUDITED = 100, 64
"""The images of each class. The test of the edge never uses more than 64."""
N_BIRD_MODELS = 7
DEVELOPMENT_PAIRS = (("forest", "sea"), ("buildings", "street"))
OPTIONS = FindingsOptions(concepts=0, groups=1, detector=None, duplicates=False)


def iter_tasks(birds: Path, scenes: Path, seed: int) -> Iterator[tuple[str, list[list]]]:
    """Yield the name of each task, and the images of its two classes."""
    rng = np.random.default_rng(seed)

    def draw(files: Sequence[Path]) -> list[Path]:
        return [files[index] for index in rng.permutation(len(files))[: N_TRAINED + N_AUDITED]]

    files = {folder.name: sorted(folder.glob("*.jpg")) for folder in sorted(scenes.iterdir())}
    for pair in combinations(files, 2):
        if pair not in DEVELOPMENT_PAIRS:
            classes = [[Image.open(file).convert("RGB") for file in draw(files[n])] for n in pair]
            yield "-".join(pair), classes
    crops = sorted(birds.glob("*/*.jpg"))
    water = [path for path in crops if any(name in path.parent.name for name in WATER_SPECIES)]
    grounds = [file for name in BACKGROUNDS for file in files[name]]
    for number in range(N_BIRD_MODELS):
        classes = [
            [paste_bird(*pair, rng)[0] for pair in zip(draw(species), draw(grounds), strict=True)]
            for species in (sorted(set(crops) - set(water)), water)
        ]
        yield f"birds-{number}", classes


def train_last_layer(samples: Sequence[dict[str, Any]], n_classes: int) -> torch.nn.Module:
    """Return `MODEL` with a new last layer that is fitted by logistic regression."""
    network: Any = timm.create_model(MODEL, pretrained=True, num_classes=n_classes)
    network.eval().requires_grad_(False)
    pixels_nCHW = torch.stack([to_tensor(sample["png"]) for sample in samples])
    images_nCHW = normalize(
        pixels_nCHW, *(network.pretrained_cfg[name] for name in ("mean", "std"))
    )
    features_nD = torch.cat(
        [network.forward_features(batch).mean((2, 3)) for batch in images_nCHW.split(16)]
    )
    fit = LogisticRegression().fit(features_nD.numpy(), [sample["cls"] for sample in samples])
    # With two classes, the regression has a single row, and the logit of the first class is 0.
    for parameter, values in ((network.fc.weight, fit.coef_), (network.fc.bias, fit.intercept_)):
        parameter.zero_()[-len(values) :] = torch.from_numpy(values)
    return network


def search_task(classes: Sequence[Sequence[Image.Image]], directory: Path) -> StoredFindings:
    """Train a model on the first images of each class, and search it on the others."""
    samples = [
        {"__key__": f"{label}-{index}", "png": image.resize((SIDE, SIDE)), "cls": label}
        for index, pair in enumerate(zip(*classes, strict=True))
        for label, image in enumerate(pair)
    ]
    directory.mkdir(parents=True, exist_ok=True)
    network = train_last_layer(samples[: 2 * N_TRAINED], 2)
    torch.save(network.state_dict(), directory / "weights.pth")
    with webdataset.TarWriter(str(directory / "images.tar"), mtime=0) as tar:
        for sample in samples[2 * N_TRAINED :]:
            tar.write(sample)
    overrides = [
        *(f"out={directory}/run", "dataset.name=pairs", f"dataset.shards={directory}/images.tar"),
        *("model=resnet18", f"model.weights={directory}/weights.pth", "cluster.actors=1"),
        f"++model.preprocessing={{input_size:[3,{SIDE},{SIDE}],crop_pct:1.0}}",
        "model.preprocessing=release",
    ]
    with redirect_stdout(sys.stderr):
        return measure_search(overrides, OPTIONS)[0]


def main() -> None:
    """Print the tests of each model, and the number of models with an edge finding."""
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("birds", "scenes", "out"):
        parser.add_argument(name, type=Path)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    alarms = []
    for name, classes in iter_tasks(options.birds, options.scenes, options.seed):
        stored = search_task(classes, options.out / name)
        alarms.append(any(swap.is_relied_on for swap in stored.swaps))
        print(f"{name}: {[finding.id for finding in stored.findings]}")
        for swap in stored.swaps:
            effects = {"edge": swap.effects["added"], "centre": swap.reference}
            changes = {
                part: round(effect.log_odds_change.value, 2)
                for part, effect in effects.items()
                if effect
            }
            flips = swap.effects["added"].change.value
            print(f"    {swap.id}: {flips:+.0%} get the class, log-odds {changes}", flush=True)
    print(f"{sum(alarms)} of {len(alarms)} models have an edge finding.")


if __name__ == "__main__":
    main()
