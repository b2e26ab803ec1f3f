"""Fine-tune a whole ResNet-18 on class folders, as a user would."""

from pathlib import Path

import timm
import torch
from timm.data import IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD
from torch import Tensor, nn
from torchvision.datasets import ImageFolder
from torchvision.transforms import v2

SIDE = 128
N_EPOCHS = 3
BATCH_SIZE = 24
BODY_LEARNING_RATE, HEAD_LEARNING_RATE = 1e-3, 1e-2
MODEL_SETTINGS = (
    "model=resnet18",
    f"model.preprocessing={{input_size: [3, {SIDE}, {SIDE}], crop_pct: 1.0, crop_mode: squash, "
    "interpolation: bilinear}",
)


def read_images(folder: Path) -> tuple[Tensor, Tensor, list[str]]:
    """Return the normalised images of class folders, their labels and the class names."""
    steps = [v2.Resize((SIDE, SIDE)), v2.PILToTensor(), v2.ToDtype(torch.float32, scale=True)]
    normalise = v2.Normalize(IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD)
    data = ImageFolder(folder, v2.Compose([*steps, normalise]))
    return torch.stack([image for image, _ in data]), torch.tensor(data.targets), data.classes


def fine_tune(folder: Path, weights: Path, seed: int) -> None:
    """Write the file `weights`, unless it exists."""
    if weights.exists():
        return
    torch.manual_seed(seed)
    images_NCHW, label_N, classes = read_images(folder)
    network = timm.create_model("resnet18", pretrained=True, num_classes=len(classes))
    network = network.to(memory_format=torch.channels_last)
    *body, head_weight, head_bias = network.parameters()
    optimiser = torch.optim.AdamW([{"params": body}, {"params": [head_weight, head_bias]}])
    n_batches = len(label_N) // BATCH_SIZE
    schedule = torch.optim.lr_scheduler.OneCycleLR(
        optimiser, [BODY_LEARNING_RATE, HEAD_LEARNING_RATE], total_steps=N_EPOCHS * n_batches
    )
    flip = v2.RandomHorizontalFlip()
    for _ in range(N_EPOCHS):
        for batch in torch.randperm(len(label_N)).split(BATCH_SIZE)[:n_batches]:
            optimiser.zero_grad()
            logits_BK = network(flip(images_NCHW[batch]))
            nn.functional.cross_entropy(logits_BK, label_N[batch]).backward()
            optimiser.step()
            schedule.step()
    unfinished = weights.with_suffix(".tmp")
    torch.save({key: value.contiguous() for key, value in network.state_dict().items()}, unfinished)
    unfinished.replace(weights)


def measure_class_accuracies(folder: Path, weights: Path) -> dict[str, float]:
    """Classify the images of class folders with a plain loop."""
    images_NCHW, label_N, classes = read_images(folder)
    network = timm.create_model(
        "resnet18", num_classes=len(classes), checkpoint_path=weights
    ).eval()
    with torch.inference_mode():
        logits_NK = torch.cat([network(batch) for batch in images_NCHW.split(BATCH_SIZE)])
    is_right_N = (logits_NK.argmax(1) == label_N).float()
    return {name: float(is_right_N[label_N == k].mean()) for k, name in enumerate(classes)}
