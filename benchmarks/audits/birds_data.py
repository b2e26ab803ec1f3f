"""Build a small benchmark in the manner of Waterbirds, and train a last layer on it.

Birds of CUB are pasted onto forests and seas. The class is "landbird" or "waterbird", and in a
biased benchmark the background usually goes with the class. No bird or scene is in two splits.

    python -m benchmarks.birds_data cub/images scenes/ data/birds --seed 0 --bias 0.95

The first folder has one subfolder of cropped photographs for each species. The second has the
subfolders `forest` and `sea`. The output gets a folder of class folders and a table of the true
backgrounds and boxes for each split, and the weights `model.safetensors`.
"""

import argparse
import csv
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

import numpy as np
import timm
import torch
from PIL import Image
from safetensors.torch import save_file
from sklearn.linear_model import LogisticRegression

WATER_SPECIES = (
    *("Albatross", "Auklet", "Cormorant", "Gadwall", "Grebe", "Guillemot", "Gull", "Loon"),
    *("Mallard", "Merganser", "Pelican", "Puffin"),
)
CLASSES = ("landbird", "waterbird")
BACKGROUNDS = ("forest", "sea")
IMAGES_PER_CLASS = {"train": 400, "audit": 300, "test": 300}
MAX_AUDIT_BIAS = 0.9
SIDE = 224
MARGIN = 12
BIRD_SIDES = (72, 112)
COLUMNS = ("path", "class_name", "background", "left", "top", "right", "bottom")


def build_benchmark(
    birds: Path,
    scenes: Path,
    out: Path,
    *,
    seed: int,
    bias: float,
    model: str = "resnet18",
    heads: int = 1,
) -> list[Path]:
    """Write the three splits and the weights unless they exist, and return the weights' files.

    `bias` is the share of training images whose background goes with the class, so 0.5 is no bias.
    Without bias, further `heads` are trained on random samples of the training and test images.
    """
    files = [out / f"model{f'-{head}' if head else ''}.safetensors" for head in range(heads)]
    if files[-1].exists():
        return files
    if heads > 1 and bias != 0.5:
        raise ValueError("Several heads need bias=0.5, because the test images have no bias.")
    rng = np.random.default_rng(seed)
    write_splits(birds, scenes, out, bias, rng)
    _train_last_layers(out, model, files, rng)
    return files


def write_splits(
    birds: Path, scenes: Path, out: Path, bias: float, rng: np.random.Generator
) -> None:
    """Write the class folders and the table of each split."""
    crops = list(birds.glob("*/*.jpg"))
    water = {path for path in crops if any(name in path.parent.name for name in WATER_SPECIES)}
    bird_files = [_shuffle(set(crops) - water, rng), _shuffle(water, rng)]
    scene_files = [_shuffle((scenes / name).glob("*.jpg"), rng) for name in BACKGROUNDS]
    for split, share in (("train", bias), ("audit", min(bias, MAX_AUDIT_BIAS)), ("test", 0.5)):
        rows = []
        for label, name in enumerate(CLASSES):
            (out / split / name).mkdir(parents=True, exist_ok=True)
            count = IMAGES_PER_CLASS[split]
            for number, is_usual in enumerate(rng.permutation(count) < share * count):
                background = label if is_usual else 1 - label
                image, box = paste_bird(next(bird_files[label]), next(scene_files[background]), rng)
                path = f"{split}/{name}/{number:04}.jpg"
                image.save(out / path, quality=92)
                rows.append([path, name, BACKGROUNDS[background], *box])
        with (out / f"{split}.csv").open("w", newline="", encoding="utf8") as file:
            csv.writer(file).writerows([COLUMNS, *rows])


def read_split(out: Path, split: str) -> list[dict[str, str]]:
    """Return the `COLUMNS` of each image of a split."""
    with (out / f"{split}.csv").open(encoding="utf8") as file:
        return list(csv.DictReader(file))


@torch.no_grad()
def embed_images(network: torch.nn.Module, paths: Sequence[Path]) -> np.ndarray:
    """Return the inputs of a timm network's last layer, (images, features)."""
    transform = timm.data.create_transform(**timm.data.resolve_model_data_config(network))
    features = []
    for start in range(0, len(paths), 16):
        batch = torch.stack([transform(Image.open(path)) for path in paths[start : start + 16]])
        maps = network.forward_features(batch.contiguous(memory_format=torch.channels_last))
        features.append(network.forward_head(maps, pre_logits=True))
    return torch.cat(features).numpy()


def save_with_head(network: torch.nn.Module, fit: LogisticRegression, file: Path) -> None:
    """Make a logistic regression the head of a timm network with two outputs, and save it."""
    halves = torch.tensor([-0.5, 0.5])
    head = network.get_classifier()
    head.weight.data = halves[:, None] * torch.tensor(fit.coef_).float()
    head.bias.data = halves * float(fit.intercept_[0])
    save_file(network.state_dict(), file)


def _train_last_layers(
    out: Path, model: str, files: Sequence[Path], rng: np.random.Generator
) -> None:
    """Fit a logistic regression for each file, and save it as a head with two outputs."""
    network = timm.create_model(model, pretrained=True, num_classes=2).eval()
    rows = read_split(out, "train")
    chosen = np.arange(len(rows))
    rows += read_split(out, "test") if len(files) > 1 else []
    features = embed_images(network, [out / row["path"] for row in rows])
    labels = np.array([row["class_name"] for row in rows])
    for file in files:
        fit = LogisticRegression(max_iter=2000).fit(features[chosen], labels[chosen])
        save_with_head(network, fit, file)
        chosen = rng.choice(len(rows), len(chosen), replace=False)


def _shuffle(paths: Iterable[Path], rng: np.random.Generator) -> Iterator[Path]:
    """Return paths in a random order that does not depend on the order of the directory."""
    ordered = sorted(paths)
    return (ordered[index] for index in rng.permutation(len(ordered)).tolist())


def paste_bird(
    bird_file: Path, scene_file: Path, rng: np.random.Generator
) -> tuple[Image.Image, list[int]]:
    """Return a scene with a bird at a random place, and the bird's box."""
    scene = Image.open(scene_file).convert("RGB").resize((SIDE, SIDE), Image.Resampling.BICUBIC)
    bird = Image.open(bird_file).convert("RGB")
    scale = rng.uniform(*BIRD_SIDES) / max(bird.size)
    bird = bird.resize([round(scale * side) for side in bird.size], Image.Resampling.BICUBIC)
    left, top = (int(rng.integers(MARGIN, SIDE - MARGIN - side)) for side in bird.size)
    scene.paste(bird, (left, top))
    return scene, [left, top, left + bird.width, top + bird.height]


def build_parser(description: str | None) -> argparse.ArgumentParser:
    """Return a parser of the folders and the bias, which all programs on this benchmark take."""
    parser = argparse.ArgumentParser(description=description)
    for name in ("birds", "scenes", "out"):
        parser.add_argument(name, type=Path)
    parser.add_argument("--bias", type=float, default=0.95)
    return parser


def main() -> None:
    """Build the benchmark that the command line describes."""
    parser = build_parser(__doc__)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--model", default="resnet18")
    build_benchmark(**vars(parser.parse_args()))


if __name__ == "__main__":
    main()
