"""The edge of the image, which holds the frames, labels and padding that betray its source.

A scene or a texture reaches the edge too, so the edge must outweigh a centre of the same area.
"""

import math

import torch
from torch import Tensor

from ..editing.edits import AnnotatedImage
from .kind import ShortcutKind

EDGE_WIDTH = 0.08
"""The fraction of each side, which makes 29% of the area. A wider edge holds much of the object.

The edge fades into the image, because a sharp seam changes many predictions.
"""
INNER_SIDE = 1 - 2 * EDGE_WIDTH


class Centre(ShortcutKind):
    """The central rectangle with the area of the edge."""

    name = "centre"
    description = "a centre of the same area"

    def transfer(self, image: AnnotatedImage, source: AnnotatedImage) -> Tensor:
        """Blend the centre of the source into the image."""
        return _blend(image.pixels_CHW, source.pixels_CHW, math.sqrt(1 - INNER_SIDE**2))


class Edge(ShortcutKind):
    """The outer `EDGE_WIDTH` of the model's input on all four sides."""

    name = "edge"
    description = "the edge of the image"
    advice = (
        "Look for frames, text and padding at the edge that differ between the classes. Crop them "
        "away, or collect all classes from the same sources, and retrain."
    )
    reference = Centre()

    def transfer(self, image: AnnotatedImage, source: AnnotatedImage) -> Tensor:
        """Blend the edge of the source into the image."""
        return _blend(source.pixels_CHW, image.pixels_CHW, INNER_SIDE)


def _blend(outer_CHW: Tensor, inner_CHW: Tensor, side: float) -> Tensor:
    """Blend one image into the centre of another, softly, since a seam would change predictions."""
    distances = (((torch.arange(n) + 0.5) / n - 0.5).abs() for n in outer_CHW.shape[1:])
    weight_H, weight_W = (
        ((side / 2 - distance) / EDGE_WIDTH + 0.5).clamp(0, 1) for distance in distances
    )
    return outer_CHW.lerp(inner_CHW, (weight_H[:, None] * weight_W).to(outer_CHW))
