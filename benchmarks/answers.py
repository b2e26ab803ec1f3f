"""What explaining a box, a region, a similarity or words costs beside the network itself.

For each kind of network, with random weights: forwards a CPU second of `explain`, beside a plain
loop of the same network at its best batch size, and the share of time outside the network.

    OMP_NUM_THREADS=1 python -m benchmarks.answers --kinds ssdlite detr
"""

import argparse
import copy
import time
from collections.abc import Callable
from typing import Any

import numpy as np
import torch
import transformers
from torch import Tensor, nn

from benchmarks.turns import ratio
from pipeline.answers import AnswerInput
from pipeline.answers.similarity import Similarity
from pipeline.answers.words import Words
from pipeline.api import explain
from pipeline.models import Model
from pipeline.models.detectors import BoxQuestion, TransformersDetector
from pipeline.models.embedders import Embedder
from pipeline.models.language import LanguageModel
from pipeline.models.language_inputs import LanguageInputs
from pipeline.models.loading import prepare_model
from pipeline.models.segmenters import MaskQuestion, Segmenter, compute_cell_weights
from pipeline.models.torchvision import TorchvisionModel
from pipeline.reproductions.digits import reader
from pipeline.reproductions.digits.images import IMAGE_PIXELS, PROMPT
from pipeline.reproductions.digits.training import PIXEL_STD

SIDE, SIZES = 256, (1, 2, 4, 8, 16)
REPLY = "three seven"
SURE = {"min_size": SIDE, "max_size": SIDE}
TORCHVISION: dict[str, tuple[str, dict[str, Any]]] = {
    "faster_rcnn": ("fasterrcnn_mobilenet_v3_large_320_fpn", SURE),
    "retinanet": ("retinanet_resnet50_fpn", SURE),
    "fcos": ("fcos_resnet50_fpn", SURE),
    "ssdlite": ("ssdlite320_mobilenet_v3_large", {"score_thresh": 0.05}),
    "lraspp": ("lraspp_mobilenet_v3_large", {}),
    "deeplab": ("deeplabv3_mobilenet_v3_large", {}),
}


def detr() -> nn.Module:
    backbone = transformers.ResNetConfig(out_features=["stage4"])
    return transformers.DetrForObjectDetection(transformers.DetrConfig(backbone_config=backbone))


TRANSFORMERS: dict[str, tuple[Callable[[], nn.Module], Callable[[nn.Module], nn.Module]]] = {
    "detr": (detr, TransformersDetector),
    "segformer": (
        lambda: transformers.SegformerForSemanticSegmentation(
            transformers.SegformerConfig(num_labels=150)
        ),
        Segmenter,
    ),
    "clip": (
        lambda: transformers.CLIPVisionModelWithProjection(
            transformers.CLIPVisionConfig(image_size=SIDE, patch_size=32)
        ),
        lambda network: Embedder(Projected(network), lambda text: torch.ones(512) / 512**0.5),
    ),
}


class Projected(nn.Module):
    def __init__(self, network: nn.Module):
        super().__init__()
        self.network = network

    def forward(self, x_BCHW: Tensor) -> Tensor:
        return self.network(pixel_values=x_BCHW).image_embeds


def made(kind: str) -> tuple[Model, Callable[[Tensor], Any]]:
    """A model that is asked, and a call of the network as its package makes it."""
    if kind == "llava":
        return reader_made()
    if kind in TORCHVISION:
        name, kwargs = TORCHVISION[kind]
        setting = TorchvisionModel(
            name=name,
            weights="random",
            kwargs=kwargs,
            preprocessing={"input_size": (3, SIDE, SIDE)},
        )
        network = setting._create_network(None).eval()
        listed = "min_size" in kwargs or "score_thresh" in kwargs
        return setting.load(), lambda x_BCHW: network(list(x_BCHW) if listed else x_BCHW)
    build, asked = TRANSFORMERS[kind]
    torch.manual_seed(0)
    network = build().eval()
    known = {"input_size": (3, SIDE, SIDE), "mean": (0.5,) * 3, "std": (0.5,) * 3}
    named: dict[str, Any] = {"name": kind, "weights_hash": "", "device": "cpu", "precision": "fp32"}
    model = prepare_model(asked(build().eval()), preprocessing=known, **named)
    return model, lambda x_BCHW: network(pixel_values=x_BCHW)


class Anywhere:
    """A box that random weights need not find, and a region of the same place."""

    version, members = 1, ()

    def __init__(self, kind: str):
        self.kind = kind

    def question(self, model: Model, whole: AnswerInput) -> BoxQuestion | MaskQuestion:
        place_4 = torch.tensor([0.2, 0.2, 0.7, 0.7]) * SIDE
        if self.kind == "box":
            return BoxQuestion(box_4=place_4, label=1, columns={"answer": "box"})
        network: Any = model.module
        (logits_Khw,) = network.compute_logit_maps(whole.image_CHW[None])
        left, top, right, bottom = place_4.int().tolist()
        region_HW = torch.zeros(whole.image_CHW.shape[1:], dtype=torch.bool)
        region_HW[top:bottom, left:right] = True
        corner, share_hw = compute_cell_weights(region_HW, logits_Khw.shape[1:])
        return MaskQuestion(corner=corner, weights_hw=share_hw, label=1, columns={"answer": "mask"})


class Timed:
    """CPU seconds within a module."""

    def __init__(self, module: nn.Module):
        self.seconds = 0.0
        module.register_forward_pre_hook(self._begin)
        module.register_forward_hook(self._end)

    def _begin(self, *_: Any) -> None:
        self.began = time.process_time()

    def _end(self, *_: Any) -> None:
        self.seconds += time.process_time() - self.began


def reader_made() -> tuple[Model, Callable[[Tensor], Any]]:
    """LLaVA's architecture, as wide as ViT-B, asked for two words."""
    torch.manual_seed(0)
    network, processor = reader.build_reader(768).eval(), reader.build_processor()
    prompt = LanguageInputs(processor).prompt(PROMPT, IMAGE_PIXELS, IMAGE_PIXELS)
    ids_L = torch.cat([prompt.ids_L, torch.tensor(processor.tokenizer(REPLY)["input_ids"])])
    known = {
        "input_size": (3, IMAGE_PIXELS, IMAGE_PIXELS),
        "mean": (0.0,) * 3,
        "std": (PIXEL_STD,) * 3,
    }
    named: dict[str, Any] = {"name": "llava", "weights_hash": "", "device": "cpu"}
    asked = LanguageModel(copy.deepcopy(network), processor)
    model = prepare_model(asked, preprocessing=known, precision="fp32", **named)
    return model, lambda x_BCHW: network(
        input_ids=ids_L.expand(len(x_BCHW), -1), pixel_values=x_BCHW
    )


class Loop:
    """The network alone, at the batch size at which it is fastest."""

    def __init__(self, call: Callable[[Tensor], Any], side: int):
        self._call, self._side = call, side
        self.size = min(SIZES, key=lambda size: min(self.seconds(size) for _ in range(3)))

    @torch.inference_mode()
    def seconds(self, size: int | None = None) -> float:
        """CPU seconds of a forward, over 16 of them."""
        size = size or self.size
        x_BCHW = torch.rand(size, 3, self._side, self._side)
        began = time.process_time()
        for _ in range(16 // size):
            self._call(x_BCHW)
        return (time.process_time() - began) / 16


def measured(kind: str, images: int, grid: int, rounds: int) -> list[str]:
    """A line of the table."""
    model, call = made(kind)
    module: Any = model.module
    others = {"similarity": Similarity(text="a cat"), "words": Words(prompt=PROMPT, reply=REPLY)}
    answer: Any = others.get(module.answer_kind) or Anywhere(module.answer_kind)
    settings: dict[str, Any] = {"method": "moxi_insertion", "grid": grid, "answer": answer}
    side = model.input_hw[0]
    x_BCHW = torch.rand(images, 3, side, side)
    explain(model, x_BCHW[:1], **settings)  # what is found out once for each model
    timed, loop = Timed(module.network), Loop(call, side)
    ours, alone, within = [], [], []
    for _ in range(rounds):
        before = loop.seconds()
        timed.seconds, began = 0.0, time.process_time()
        found = explain(model, x_BCHW, **settings)
        spent = time.process_time() - began
        within.append(timed.seconds / spent)
        ours.append(spent / found.forwards)
        alone.append((before + loop.seconds()) / 2)
    share = ratio(np.array([alone]), np.array([ours]))
    mean = [f"{1 / np.mean(seconds):.1f}" for seconds in (ours, alone)]
    return [kind, *mean, str(loop.size), str(share), f"{1 - np.mean(within):.1%}"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kinds", nargs="*", default=[*TORCHVISION, *TRANSFORMERS, "llava"])
    parser.add_argument("--images", type=int, default=4)
    parser.add_argument("--grid", type=int, default=4)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    print("| network | forwards a second | plain loop | its batch | ratio | outside the network |")
    print("|---|---|---|---|---|---|")
    for kind in options.kinds:
        cells = measured(kind, options.images, options.grid, options.rounds)
        print(f"| {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
