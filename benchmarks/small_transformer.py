"""A Vision Transformer so small that exact search with 196 patches takes seconds, not minutes.

    python -m benchmarks.small_transformer --shards 'data/imagenet-*.tar' --out runs/small

It learns to tell the given photographs apart, each a class of its own, from random crops. Writes
the weights, the photographs packed with their classes, and `model.json` for `benchmarks.screened`.
"""

import argparse
import json
import time
from pathlib import Path

import timm
import torch
from safetensors.torch import save_file
from torch import nn
from torchvision.transforms import v2
from webdataset import TarWriter

from pipeline.data.images import decode_image
from pipeline.data.shards import Shards

SHAPE = {"embed_dim": 64, "depth": 4, "num_heads": 2}
NORMAL = {"mean": [0.5] * 3, "std": [0.5] * 3}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--shards", default="data/demo/demo-*.tar")
    parser.add_argument("--epochs", type=int, default=150)
    parser.add_argument("--out", default="runs/small")
    options = parser.parse_args()
    out = Path(options.out)
    out.mkdir(parents=True, exist_ok=True)
    images = packed(options.shards, out / "photographs.tar")
    begun = time.perf_counter()
    module = trained(images, options.epochs)
    right = recognised(module, images)
    print(f"{time.perf_counter() - begun:.0f} s; {right} of {len(images)} photographs known")
    save_file(module.state_dict(), out / "weights.safetensors")
    node = {
        "_target_": "pipeline.models.timm.TimmModel",
        "name": "vit_tiny_patch16_224",
        "weights": str(out / "weights.safetensors"),
        "kwargs": SHAPE | {"num_classes": len(images)},
        "preprocessing": NORMAL | {"crop_pct": 1.0},
    }
    (out / "model.json").write_text(json.dumps(node, indent=2))


def packed(shards: str, path: Path) -> torch.Tensor:
    """All photographs as bytes of 256 pixels, also written to `path`, each with its own class."""
    data = Shards(name="photographs", shards=shards)
    small = v2.Compose([v2.PILToTensor(), v2.Resize(256), v2.CenterCrop(256)])
    images = []
    with TarWriter(str(path)) as tar:
        for i, place in enumerate(data.index()):
            encoded = data.read(place).encoded
            images.append(small(decode_image(encoded)))
            tar.write({"__key__": f"{i:06}", "jpg": encoded, "cls": i})
    return torch.stack(images)


def trained(images: torch.Tensor, epochs: int) -> nn.Module:
    """The network after `epochs` rounds of random crops, one crop for a whole batch."""
    torch.manual_seed(0)
    module = timm.create_model("vit_tiny_patch16_224", num_classes=len(images), **SHAPE)
    crop = v2.Compose([v2.RandomResizedCrop(224, scale=(0.4, 1.0)), v2.RandomHorizontalFlip()])
    optimiser = torch.optim.AdamW(module.parameters(), weight_decay=0.05)
    batches = -(-len(images) // 64)
    rates = torch.optim.lr_scheduler.OneCycleLR(optimiser, 2e-3, epochs * batches)
    for epoch in range(epochs):
        total = 0.0
        for chosen in torch.randperm(len(images)).split(64):
            logits = module(crop(images[chosen]) / 127.5 - 1)
            loss = nn.functional.cross_entropy(logits, chosen)
            optimiser.zero_grad()
            loss.backward()
            optimiser.step()
            rates.step()
            total += float(loss.detach()) / batches
        if not epoch % 10:
            print(f"epoch {epoch}: loss {total:.3f}", flush=True)
    return module.eval()


def recognised(module: nn.Module, images: torch.Tensor) -> int:
    """How many photographs the network tells apart, uncropped."""
    whole = v2.functional.resize(images, [224, 224]) / 127.5 - 1
    with torch.inference_mode():
        found = torch.cat([module(batch).argmax(1) for batch in whole.split(64)])
    return int((found == torch.arange(len(images))).sum())


if __name__ == "__main__":
    main()
