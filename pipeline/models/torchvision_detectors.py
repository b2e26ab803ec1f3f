"""torchvision's detectors: Faster, Mask and Keypoint R-CNN, RetinaNet, FCOS, SSD and SSDlite."""

import copy
from collections.abc import Callable, Sequence
from typing import Any

import torch
from torch import Tensor, nn
from torchvision.models.detection import FCOS, RetinaNet
from torchvision.models.detection.generalized_rcnn import GeneralizedRCNN
from torchvision.models.detection.ssd import SSD

from pipeline.models.detectors import (
    BoxQuestion,
    Detector,
    Proposals,
    compute_box_values,
    select_confident_proposals,
)
from pipeline.models.layers import enter_all, override_attribute

DETECTOR_CLASSES = (GeneralizedRCNN, RetinaNet, FCOS, SSD)
UNSURE = 1e-3
"""Probability from which a detector reports a box while it is asked; its own threshold, often .05,
would hide how a detection fades."""
MOST = 1000
"""Boxes of the class that it may report then."""
SHORT = (torch.float16, torch.bfloat16)
"""Types whose numbers are too short for boxes, which are pixels, and for what chooses among them:
only the backbone computes in them."""


class TorchvisionDetector(Detector):
    """Boxes after the network's own suppression of doubles. The network that was given is left as
    it is. Images go from 0 to 1: such networks normalise themselves."""

    max_trial_side = 256

    @property
    def n_classes(self) -> int | None:
        """With the background, where it is one."""
        network: Any = self.network
        if hasattr(network, "roi_heads"):
            scores = getattr(network.roi_heads.box_predictor, "cls_score", None)
            return getattr(scores, "out_features", None)
        head = getattr(network.head, "classification_head", None)
        return getattr(head, "num_classes", getattr(head, "num_columns", None))

    def __init__(self, network: nn.Module):
        super().__init__(_asked_for_one_class(network))

    def _apply(self, fn: Callable[[Tensor], Tensor], recurse: bool = True) -> Any:
        """What moves and converts tensors; see SHORT."""

        def long(one: Tensor) -> Tensor:
            made = fn(one)
            return one.to(made.device) if made.dtype in SHORT else made

        for name, part in self.network.named_children():
            part._apply(fn if name == "backbone" else long)
        return self

    def detect(self, x_BCHW: Tensor, least: float, prompt: str = "") -> list[Proposals]:
        """See `Detector`; of all classes, as the network reports them."""
        place = _reporting(self.network)
        with override_attribute([place], "score_thresh", min(place.score_thresh, least)):
            found = self.network(list(x_BCHW))
        return [
            select_confident_proposals(one["boxes"], one["scores"], one["labels"], least)
            for one in found
        ]

    def values(self, x_BCHW: Tensor, questions: Sequence[BoxQuestion]) -> Tensor:
        """See `Detector`."""
        place = _reporting(self.network)
        asked_B = torch.tensor([one.label for one in questions], device=x_BCHW.device)
        least, most = min(place.score_thresh, UNSURE), max(place.detections_per_img, MOST)
        changes = {"asked_B": asked_B, "score_thresh": least, "detections_per_img": most}
        with enter_all(override_attribute([place], *change) for change in changes.items()):
            found = self.network(list(x_BCHW))
        nothing_B = 0 * x_BCHW[:, 0, 0, 0].float()  # its gradient is 0 as well
        return torch.stack(
            [
                compute_box_values(one["boxes"][None], one["scores"][None], [question])[0]
                if len(one["boxes"])
                else nothing
                for one, question, nothing in zip(found, questions, nothing_B, strict=True)
            ]
        )

    def compute_trial_values(self, x_BCHW: Tensor) -> Tensor:
        """What all parts with weights give, before boxes are chosen: choices jump where numbers
        hardly differ, and a trial has to tell rounding from mistakes."""
        network: Any = self.network
        maps = network.backbone(x_BCHW)
        maps = maps if isinstance(maps, dict) else {"0": maps}
        if not hasattr(network, "roi_heads"):
            return _squeezed(network.head(list(maps.values())))
        heads, size = network.roi_heads, x_BCHW.shape[-2:]
        whole_14 = torch.tensor([[0.0, 0.0, size[1], size[0]]], device=x_BCHW.device)
        cut = heads.box_roi_pool(maps, [whole_14] * len(x_BCHW), [size] * len(x_BCHW))
        given = heads.box_predictor(heads.box_head(cut)), network.rpn.head(list(maps.values()))
        return _squeezed(given)


def _squeezed(given: Any) -> Tensor:
    """A value (B,) of 0 to 1 that depends on every tensor (B, ...) in something nested."""
    if isinstance(given, Tensor):
        return given.float().flatten(1).mean(1).sigmoid()
    parts = given.values() if isinstance(given, dict) else given
    return torch.stack([_squeezed(part) for part in parts]).mean(0)


def _reporting(network: Any) -> Any:
    """The part of a network that makes boxes of scores."""
    return getattr(network, "roi_heads", network)


class _OneClass:
    """Reports boxes of the class `asked_B` in each image, None for all classes: doubles are looked
    for within a class, so the others change nothing and cost most of the time."""

    asked_B: Tensor | None = None

    def postprocess_detections(self, given: Any, *others: Any) -> Any:
        """As the network does, of fewer classes; labels are places among these."""
        if self.asked_B is not None:
            given, *rest = _narrowed(self.asked_B, given, *others)
            others = tuple(rest)
        return super().postprocess_detections(given, *others)  # type: ignore[misc]


def _narrowed(asked_B: Tensor, given: Any, *others: Any) -> tuple[Any, ...]:
    """What a network makes boxes of, without the classes that nobody asks for."""
    if isinstance(given, Tensor):  # an R-CNN: logits (R, K), boxes (R, 4 K), regions by image
        boxes_R4K, regions, *rest = others
        counts = torch.tensor([len(one) for one in regions], device=asked_B.device)
        asked_R = asked_B.repeat_interleave(counts, output_size=len(given))
        boxes_RK4 = boxes_R4K.unflatten(1, (-1, 4))
        own_R4 = boxes_RK4[torch.arange(len(given), device=asked_B.device), asked_R]
        return _yes_or_no(given, asked_R), torch.cat([own_R4, own_R4], 1), regions, *rest
    logits = given["cls_logits"]
    if isinstance(logits, Tensor):  # SSD: (B, A, K), exclusive
        logits = _yes_or_no(logits, asked_B[:, None].expand(logits.shape[:2]))
    else:  # RetinaNet and FCOS: (B, A, K) of each level, each class by itself
        asked_B11 = asked_B[:, None, None]
        logits = [one.gather(2, asked_B11.expand(-1, one.shape[1], 1)) for one in logits]
    return {**given, "cls_logits": logits}, *others


def _yes_or_no(logits_XK: Tensor, asked_X: Tensor) -> Tensor:
    """Logits (..., 2) of any other class and of the one that is asked for."""
    asked_X1 = asked_X[..., None]
    others_X = logits_XK.scatter(-1, asked_X1, -torch.inf).logsumexp(-1, keepdim=True)
    return torch.cat([others_X, logits_XK.gather(-1, asked_X1)], -1)


def _asked_for_one_class(network: Any) -> nn.Module:
    """The same weights in a network that can be `_OneClass`, and finds no masks or keypoints. See
    SHORT."""
    changed = _copied(network)
    for name, part in network.named_children():
        if name != "backbone" and any(weight.dtype in SHORT for weight in part.parameters()):
            changed._modules[name] = copy.deepcopy(part).float()
    changed.backbone = _copied(network.backbone)
    changed.backbone.register_forward_hook(_long)
    if hasattr(network, "roi_heads"):
        changed.roi_heads = place = _copied(changed.roi_heads)
        for name in ("mask_roi_pool", "keypoint_roi_pool"):
            if name in place._modules:
                place._modules[name] = None
    place = _reporting(changed)
    if not isinstance(place, _OneClass):
        place.__class__ = type(type(place).__name__, (_OneClass, type(place)), {})
    return changed


def _long(backbone: nn.Module, given: Any, maps: Any) -> Any:
    """Maps as the rest of a network reads them."""
    if isinstance(maps, Tensor):
        return maps.float() if maps.dtype in SHORT else maps
    return {name: _long(backbone, given, one) for name, one in maps.items()}


def _copied(module: nn.Module) -> Any:
    """A module that shares all parts."""
    found = copy.copy(module)
    found._modules, found._forward_hooks = dict(module._modules), module._forward_hooks.copy()
    return found
