"""Train a Vision Transformer so small that an exact search over 196 patches takes only seconds.

    python -m benchmarks.small_transformer --shards 'data/imagenet-*.tar' --out runs/small

Each image is a class of its own, and the network learns to recognise it from random crops. The
command writes the weights, a shard of the images with these classes, and a `model.json` for
`benchmarks.screened`.
"""

import argparse
import json
import math
import time
from pathlib import Path
from typing import Any

import timm
import torch
from safetensors.torch import save_file
from torch import Tensor, nn
from torchvision.transforms import v2
from webdataset import TarWriter

from pipeline.data.images import decode_image
from pipeline.data.shards import Shards

TIMM_NAME = "vit_tiny_patch16_224"
ARCHITECTURE: dict[str, Any] = {"embed_dim": 64, "depth": 4, "num_heads": 2}
PREPROCESSING = {"mean": [0.5] * 3, "std": [0.5] * 3, "crop_pct": 1.0}
BATCH_SIZE = 64


def relabel_images(shards: str, path: Path) -> Tensor:
    """Copy all images into a new shard in which each image has a class of its own.

    Args:
        shards: The pattern of the source shards.
        path: The tar file to write.

    Returns:
        The uint8 images, resized and cropped to the shape (n, 3, 256, 256).
    """
    data = Shards(name="images", shards=shards)
    resize = v2.Compose([v2.PILToTensor(), v2.Resize(256), v2.CenterCrop(256)])
    images = []
    with TarWriter(str(path)) as tar:
        for label, ref in enumerate(data.index()):
            encoded = data.read(ref).encoded
            images.append(resize(decode_image(encoded)))
            tar.write({"__key__": f"{label:06}", "jpg": encoded, "cls": label})
    return torch.stack(images)


def train_network(images_nCHW: Tensor, epochs: int) -> nn.Module:
    """Train the network on random crops. All images of a batch share the same crop.

    Args:
        images_nCHW: The uint8 images. The label of an image is its index.
        epochs: The number of passes over the images.

    Returns:
        The network in eval mode.
    """
    torch.manual_seed(0)
    module = timm.create_model(TIMM_NAME, num_classes=len(images_nCHW), **ARCHITECTURE)
    augment = v2.Compose([v2.RandomResizedCrop(224, scale=(0.4, 1.0)), v2.RandomHorizontalFlip()])
    optimiser = torch.optim.AdamW(module.parameters(), weight_decay=0.05)
    n_batches = math.ceil(len(images_nCHW) / BATCH_SIZE)
    scheduler = torch.optim.lr_scheduler.OneCycleLR(optimiser, 2e-3, epochs * n_batches)
    for epoch in range(epochs):
        mean_loss = 0.0
        for labels_B in torch.randperm(len(images_nCHW)).split(BATCH_SIZE):
            logits_BK = module(_normalise(augment(images_nCHW[labels_B])))
            loss = nn.functional.cross_entropy(logits_BK, labels_B)
            optimiser.zero_grad()
            loss.backward()
            optimiser.step()
            scheduler.step()
            mean_loss += float(loss.detach()) / n_batches
        if epoch % 10 == 0:
            print(f"epoch {epoch}: loss {mean_loss:.3f}", flush=True)
    return module.eval()


def count_recognised_images(module: nn.Module, images_nCHW: Tensor) -> int:
    """Count the images that the network classifies correctly when they are not cropped.

    Args:
        module: The trained network.
        images_nCHW: The uint8 images. The label of an image is its index.

    Returns:
        The number of correct predictions.
    """
    x_nCHW = _normalise(v2.functional.resize(images_nCHW, [224, 224]))
    with torch.inference_mode():
        prediction_n = torch.cat([module(batch).argmax(1) for batch in x_nCHW.split(BATCH_SIZE)])
    return int((prediction_n == torch.arange(len(images_nCHW))).sum())


def _normalise(pixels: Tensor) -> Tensor:
    """Scale uint8 pixels to the range from -1 to 1, as `PREPROCESSING` specifies."""
    return pixels / 127.5 - 1


def main() -> None:
    """Train the network, and write its weights, its images and its settings."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--shards", default="data/demo/demo-*.tar", help="The WebDataset shards.")
    parser.add_argument("--epochs", type=int, default=150, help="The passes over the images.")
    parser.add_argument("--out", default="runs/small", help="The directory for all files.")
    options = parser.parse_args()
    out = Path(options.out)
    out.mkdir(parents=True, exist_ok=True)
    images_nCHW = relabel_images(options.shards, out / "photographs.tar")
    n_images = len(images_nCHW)
    start = time.perf_counter()
    module = train_network(images_nCHW, options.epochs)
    n_recognised = count_recognised_images(module, images_nCHW)
    seconds = time.perf_counter() - start
    print(f"Training took {seconds:.0f} s. {n_recognised} of {n_images} images are recognised.")
    weights_path = out / "weights.safetensors"
    save_file(module.state_dict(), weights_path)
    model_settings = {
        "_target_": "pipeline.models.timm.TimmModel",
        "name": TIMM_NAME,
        "weights": str(weights_path),
        "kwargs": ARCHITECTURE | {"num_classes": n_images},
        "preprocessing": PREPROCESSING,
    }
    (out / "model.json").write_text(json.dumps(model_settings, indent=2))


if __name__ == "__main__":
    main()
