"""Reduce an image to a grey picture, and describe it by SIFT keypoints (Lowe, IJCV 2004)."""

import math
from typing import NamedTuple

import cv2
import numpy as np
from PIL import Image

from ...data import Sample
from ...inference.players.model_input import read_draft

PICTURE_SIDE = 224
"""A picture has at most as many pixels as a square with this side."""
THUMBNAIL_SIDE = 8
MAX_KEYPOINTS = 128
MIN_KEYPOINT_CONTRAST = 0.004
"""This is a tenth of OpenCV's default, which finds almost nothing in a smooth scan."""
DESCRIPTOR_SIZE = 128


class Keypoints(NamedTuple):
    """What the search for copies knows about a picture.

    Attributes:
        size: The height and the width of the picture.
        thumbnail_hw: The picture as a tiny uint8 square, for pictures with too few keypoints.
        position_P2: The float32 x and y of each keypoint.
        descriptor_PD: Their uint8 descriptors.
    """

    size: tuple[int, ...]
    thumbnail_hw: np.ndarray
    position_P2: np.ndarray
    descriptor_PD: np.ndarray

    def mirror(self) -> Keypoints:
        """Return the descriptors that a mirrored copy has at the same places."""
        bins_P448 = self.descriptor_PD.reshape(-1, 4, 4, 8)
        mirrored_P448 = bins_P448[:, ::-1][..., -np.arange(8)]
        return self._replace(descriptor_PD=mirrored_P448.reshape(-1, DESCRIPTOR_SIZE))


def read_whole_image(sample: Sample, channels: int) -> Image.Image:
    """Decode a sample as RGB without the model's crop, or raise ValueError."""
    image = read_draft(sample, channels, 2 * PICTURE_SIDE)
    if not isinstance(image, np.ndarray):
        return image
    values = image if channels == 3 else image.mean(2)
    return Image.fromarray(np.round(255 * values.clip(0, 1)).astype(np.uint8)).convert("RGB")


def read_picture(sample: Sample, channels: int) -> np.ndarray:
    """Decode a sample as a uint8 picture, or raise ValueError."""
    return reduce_image(read_whole_image(sample, channels))


def reduce_image(image: Image.Image) -> np.ndarray:
    """Return the uint8 picture of an image, which keeps its proportions."""
    scale = min(1, PICTURE_SIDE / math.sqrt(image.width * image.height))
    width, height = (max(1, round(scale * side)) for side in image.size)
    return np.asarray(image.convert("L").resize((width, height), Image.Resampling.BILINEAR))


def find_keypoints(picture_HW: np.ndarray) -> Keypoints:
    """Describe the strongest keypoints of a picture. It may have none."""
    sift = cv2.SIFT.create(
        MAX_KEYPOINTS, contrastThreshold=MIN_KEYPOINT_CONTRAST, enable_precise_upscale=True
    )
    stretched_HW = cv2.normalize(picture_HW, np.empty(0), 0, 255, cv2.NORM_MINMAX)
    points, descriptor_PD = sift.detectAndCompute(stretched_HW, None)
    if not points:
        descriptor_PD = np.empty((0, DESCRIPTOR_SIZE))
    # The square root makes Euclidean distances those of Hellinger (Arandjelović and Zisserman).
    root_PD = np.sqrt(descriptor_PD / descriptor_PD.sum(1, keepdims=True).clip(1))
    return Keypoints(
        picture_HW.shape,
        cv2.resize(picture_HW, (THUMBNAIL_SIDE, THUMBNAIL_SIDE), interpolation=cv2.INTER_AREA),
        np.array([point.pt for point in points], np.float32).reshape(-1, 2)[:MAX_KEYPOINTS],
        (512 * root_PD).clip(0, 255).astype(np.uint8)[:MAX_KEYPOINTS],
    )
