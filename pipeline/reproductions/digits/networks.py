"""Small networks that say where digits are: how each is trained, kept and tried.

`model=transformers model.name=<folder>` loads them. The detector has the architecture of Deformable
DETR: each query looks at a cell, where its reference point begins, and learns what stands in that
cell. Nothing has to be matched, which is what makes such detectors slow to train. The segmenter has
UPerNet's: class 0 is the ground, the others are digits. `reader` has a third network, which reads.
"""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import binary_cross_entropy_with_logits, cross_entropy
from torchvision.ops import box_convert, box_iou, generalized_box_iou

from pipeline.models.transformers import use_transformers
from pipeline.reproductions.digits import reader
from pipeline.reproductions.digits.images import (
    CELLS_PER_SIDE,
    DIGIT_NAMES,
    IMAGE_PIXELS,
    DigitImages,
)
from pipeline.reproductions.digits.training import (
    SingleLossTraining,
    expand_cells_to_pixels,
    normalise_images,
    save_network,
    train_if_missing,
)
from pipeline.reproductions.setsum.digits import Digits

WIDTH = 64
"""Of the detector."""
CLASSES = ("background", *DIGIT_NAMES)
GROUND = 0.05
"""Weight of a pixel of the ground, as most pixels are of it."""


def train_detector(training: SingleLossTraining, digits: Digits, folder: Path) -> None:
    """Save a trained detector into `folder`."""
    from transformers import DeformableDetrImageProcessor

    save_network(
        training.fit(build_detector, compute_detector_loss, digits),
        DeformableDetrImageProcessor,
        folder,
    )


def build_detector() -> Any:
    """With random weights, a query for each cell."""
    from transformers import ConvNextConfig, DeformableDetrConfig, DeformableDetrForObjectDetection

    stages: dict[str, Any] = {"out_indices": [1]}
    backbone = ConvNextConfig(
        hidden_sizes=[WIDTH], depths=[2], num_stages=1, patch_size=8, **stages
    )
    config = DeformableDetrConfig(
        backbone_config=backbone,
        d_model=WIDTH,
        num_queries=CELLS_PER_SIDE * CELLS_PER_SIDE,
        num_feature_levels=1,
        encoder_layers=0,
        encoder_attention_heads=4,
        decoder_layers=2,
        decoder_ffn_dim=2 * WIDTH,
        decoder_attention_heads=4,
        dropout=0.0,
        id2label=dict(enumerate(DIGIT_NAMES)),
        label2id={name: i for i, name in enumerate(DIGIT_NAMES)},
    )
    network: Any = DeformableDetrForObjectDetection(config)
    middles_G = (torch.arange(CELLS_PER_SIDE) + 0.5) / CELLS_PER_SIDE
    middles_C2 = torch.cartesian_prod(middles_G, middles_G).flip(1).logit()
    with torch.no_grad():
        points = network.model.reference_points.weight
        points.copy_(torch.eye(*points.shape))
        network.model.query_position_embeddings.weight[:, :2] = middles_C2
    return network


def compute_detector_loss(
    network: Any, pictures: DigitImages, x_BCHW: Tensor, visible_BC: Tensor
) -> Tensor:
    """Of each cell its digit, if any, and of digits their boxes."""
    row, place = (pictures.digits >= 0).nonzero()
    seen = visible_BC.numpy()[row, pictures.cells[row, place]]
    row, place = row[seen], place[seen]
    cell, digit = pictures.cells[row, place], pictures.digits[row, place]
    found, there = network(pixel_values=x_BCHW), max(1, len(row))
    wanted_BCK = torch.zeros_like(found.logits)
    wanted_BCK[row, cell, digit] = 1
    named = binary_cross_entropy_with_logits(found.logits, wanted_BCK, reduction="sum")
    box_D4 = found.pred_boxes[row, cell]
    true_D4 = torch.from_numpy(pictures.boxes[row, place]).float() / IMAGE_PIXELS
    overlap_D = generalized_box_iou(box_convert(box_D4, "cxcywh", "xyxy"), true_D4).diagonal()
    apart_D = (box_D4 - box_convert(true_D4, "xyxy", "cxcywh")).abs().sum(1)
    return (named + 5 * apart_D.sum() + 2 * (1 - overlap_D).sum()) / there


def measure_detector_accuracy(network: Any, pictures: DigitImages) -> float:
    """Share of pictures in which each digit is found: by its name with a probability above .5, in a
    box that overlaps its own by more than half."""
    with torch.inference_mode():
        found = network(pixel_values=normalise_images(pictures.images))
    p_nCK = found.logits.sigmoid()
    box_nC4 = box_convert(found.pred_boxes, "cxcywh", "xyxy") * IMAGE_PIXELS
    right = []
    for i, digits_3 in enumerate(pictures.digits):
        there = digits_3 >= 0
        true_D4 = torch.from_numpy(pictures.boxes[i, there]).float()
        near_CD = box_iou(box_nC4[i], true_D4) > 0.5
        right.append(bool((near_CD & (p_nCK[i][:, digits_3[there]] > 0.5)).any(0).all()))
    return float(np.mean(right))


def train_segmenter(training: SingleLossTraining, digits: Digits, folder: Path) -> None:
    """Save a trained segmenter into `folder`."""
    from transformers import SegformerImageProcessor

    save_network(
        training.fit(build_segmenter, compute_segmenter_loss, digits),
        SegformerImageProcessor,
        folder,
    )


def build_segmenter() -> Any:
    """With random weights: a small ResNet, whose batch norms learn digits soonest, under UPerNet's
    head."""
    from transformers import ResNetConfig, UperNetConfig, UperNetForSemanticSegmentation

    stages: dict[str, Any] = {"out_features": ["stage1", "stage2", "stage3"]}
    backbone = ResNetConfig(
        embedding_size=16,
        hidden_sizes=[16, 32, 64],
        depths=[1, 1, 1],
        layer_type="basic",
        **stages,
    )
    config = UperNetConfig(
        backbone_config=backbone,
        hidden_size=32,
        pool_scales=[1],
        use_auxiliary_head=False,
        id2label=dict(enumerate(CLASSES)),
        label2id={name: i for i, name in enumerate(CLASSES)},
    )
    return UperNetForSemanticSegmentation(config)


def compute_segmenter_loss(
    network: Any, pictures: DigitImages, x_BCHW: Tensor, visible_BC: Tensor
) -> Tensor:
    """Cross-entropy of pixels; hidden ones are ground."""
    wanted_BHW = (
        torch.from_numpy(pictures.masks).long() * expand_cells_to_pixels(visible_BC)[:, 0].long()
    )
    weight_K = torch.ones(len(CLASSES))
    weight_K[0] = GROUND
    return cross_entropy(network(pixel_values=x_BCHW).logits, wanted_BHW, weight_K)


def measure_segmenter_accuracy(network: Any, pictures: DigitImages) -> float:
    """Share of pictures in which most pixels of each digit are given its name."""
    with torch.inference_mode():
        class_nHW = network(pixel_values=normalise_images(pictures.images)).logits.argmax(1).numpy()
    right = [
        all(
            (class_HW[mask_HW == digit + 1] == digit + 1).mean() > 0.5
            for digit in digits_3[digits_3 >= 0]
        )
        for class_HW, mask_HW, digits_3 in zip(
            class_nHW, pictures.masks, pictures.digits, strict=True
        )
    ]
    return float(np.mean(right))


class NetworkRecipe(NamedTuple):
    """`training`: settings, of `steps` and `seed`; `train`: saves a network into a folder; `auto`:
    transformers' class that loads it; `right`: its share of pictures without a mistake; `said`:
    what that means."""

    training: type
    train: Callable[..., None]
    auto: str
    right: Callable[[Any, DigitImages], float]
    said: str


def measure_reader_accuracy(model: Any, pictures: DigitImages) -> float:
    """Share of pictures whose digits are all read out rightly, and nothing else: each token is the
    most probable one after those before it."""
    given_nL, answer_nL = reader.tokenise_answers(pictures)
    with torch.inference_mode():
        x_nCHW = normalise_images(pictures.images)
        found = model(input_ids=given_nL, pixel_values=x_nCHW, logits_to_keep=answer_nL.shape[1])
    padding_nL = answer_nL == reader.WORDS.index(reader.PAD)
    return float(((found.logits.argmax(-1) == answer_nL) | padding_nL).all(1).float().mean())


NETWORKS: Mapping[str, NetworkRecipe] = {
    "box": NetworkRecipe(
        SingleLossTraining,
        train_detector,
        "AutoModelForObjectDetection",
        measure_detector_accuracy,
        "finds every digit",
    ),
    "mask": NetworkRecipe(
        SingleLossTraining,
        train_segmenter,
        "AutoModelForSemanticSegmentation",
        measure_segmenter_accuracy,
        "names most pixels of every digit rightly",
    ),
    "words": NetworkRecipe(
        reader.ReaderTraining,
        reader.train_reader,
        "AutoModelForImageTextToText",
        measure_reader_accuracy,
        "reads every digit out",
    ),
}
"""By kind of answer."""


def prepare_network(
    kind: str, folder: Path, digits: Digits, pictures: DigitImages, **how: int
) -> None:
    """Train a network unless it is there, and print on how many pictures it makes no mistake."""
    network = NETWORKS[kind]
    train_if_missing(folder, network.training(**how), digits, network.train)
    with use_transformers(str(folder)) as package:
        model = getattr(package, network.auto).from_pretrained(folder).eval()
    print(f"it {network.said} of {network.right(model, pictures):.1%} of the test pictures")
