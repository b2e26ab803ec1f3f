"""Classify all images below a folder with a plain batched PyTorch loop, as a baseline for times.

python -m benchmarks.plain_loop imagenette/images resnet18
"""

import argparse

import timm
import torch
from timm.data import create_transform, resolve_model_data_config
from torch.utils.data import DataLoader
from torchvision.datasets import ImageFolder

BATCH_SIZE = 16


def main() -> None:
    """Print the number of classified images."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", help="The class folders.")
    parser.add_argument("model", help="The name of a timm model.")
    options = parser.parse_args()
    network = timm.create_model(options.model, pretrained=True).eval()
    images = ImageFolder(options.folder, create_transform(**resolve_model_data_config(network)))
    with torch.inference_mode():
        predictions = [network(batch).argmax(1) for batch, _ in DataLoader(images, BATCH_SIZE)]
    print(f"{len(torch.cat(predictions))} images were classified.")


if __name__ == "__main__":
    main()
