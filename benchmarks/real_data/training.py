"""Fine-tune a whole ResNet-18 on class folders, as a user would."""

from collections.abc import Iterable, Sequence
from pathlib import Path

import timm
import torch
from timm.data import IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD
from torch import Tensor, nn
from torchvision.datasets import ImageFolder
from torchvision.datasets.folder import pil_loader
from torchvision.transforms import v2

SIDE = 128
N_EPOCHS = 3
BATCH_SIZE = 24
BODY_LEARNING_RATE, HEAD_LEARNING_RATE = 1e-3, 1e-2
MODEL_SETTINGS = (
    "model=resnet18",
    "model.preprocessing=release",
    f"model.preprocessing={{input_size: [3, {SIDE}, {SIDE}], crop_pct: 1.0, crop_mode: squash, "
    "interpolation: bilinear}",
)
PREPARE = v2.Compose(
    [
        *(v2.Resize((SIDE, SIDE)), v2.PILToTensor(), v2.ToDtype(torch.float32, scale=True)),
        v2.Normalize(IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD),
    ]
)


def read_images(folder: Path) -> tuple[Tensor, Tensor, list[str]]:
    """Return the normalised images of class folders, their labels and the class names."""
    data = ImageFolder(folder, PREPARE)
    return torch.stack([image for image, _ in data]), torch.tensor(data.targets), data.classes


def fine_tune(folder: Path, weights: Path, seed: int) -> None:
    """Write the file `weights`, unless it exists."""
    if weights.exists():
        return
    torch.manual_seed(seed)
    images_NCHW, label_N, classes = read_images(folder)
    network = timm.create_model("resnet18", pretrained=True, num_classes=len(classes))
    n_batches, flip = len(label_N) // BATCH_SIZE, v2.RandomHorizontalFlip()
    batches = (
        (flip(images_NCHW[batch]), label_N[batch])
        for _ in range(N_EPOCHS)
        for batch in torch.randperm(len(label_N)).split(BATCH_SIZE)[:n_batches]
    )
    train(network, batches, N_EPOCHS * n_batches)
    unfinished = weights.with_suffix(".tmp")
    torch.save({key: value.contiguous() for key, value in network.state_dict().items()}, unfinished)
    unfinished.replace(weights)


def train(network: nn.Module, batches: Iterable[tuple[Tensor, Tensor]], n_steps: int) -> None:
    """Train all layers for one cycle of the learning rate."""
    *body, head_weight, head_bias = network.to(memory_format=torch.channels_last).parameters()
    optimiser = torch.optim.AdamW([{"params": body}, {"params": [head_weight, head_bias]}])
    schedule = torch.optim.lr_scheduler.OneCycleLR(
        optimiser, [BODY_LEARNING_RATE, HEAD_LEARNING_RATE], total_steps=n_steps
    )
    network.train()
    for images_BCHW, targets in batches:
        optimiser.zero_grad()
        nn.functional.cross_entropy(network(images_BCHW), targets).backward()
        optimiser.step()
        schedule.step()


def load_network(weights: Path) -> nn.Module:
    """Return a fine-tuned network in eval mode."""
    n_classes = len(torch.load(weights)["fc.bias"])
    return timm.create_model("resnet18", num_classes=n_classes, checkpoint_path=weights).eval()


@torch.inference_mode()
def compute_features(paths: Sequence[Path], weights: Path) -> Tensor:
    """Return the inputs (N, D) of the last layer, from a plain loop."""
    network = load_network(weights).to(memory_format=torch.channels_last)
    network.reset_classifier(0)
    batches = (paths[start : start + BATCH_SIZE] for start in range(0, len(paths), BATCH_SIZE))
    return torch.cat(
        [network(torch.stack([PREPARE(pil_loader(path)) for path in batch])) for batch in batches]
    )


@torch.inference_mode()
def measure_class_accuracies(folder: Path, weights: Path) -> dict[str, float]:
    """Classify the images of class folders with a plain loop."""
    data = ImageFolder(folder)
    features_ND = compute_features([path for path, _ in data.samples], weights)
    label_N = torch.tensor(data.targets)
    is_right_N = (load_network(weights).fc(features_ND).argmax(1) == label_N).float()
    return {name: float(is_right_N[label_N == k].mean()) for k, name in enumerate(data.classes)}
