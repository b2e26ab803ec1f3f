"""Rebuild a network's input from a model's stated facts, with Pillow and NumPy alone."""

import json

import numpy as np
from PIL import Image


def rebuild_input(image: Image.Image, facts) -> np.ndarray:
    """Return the input (C, H, W). The values pass through JSON, as they do in a stored file."""
    stated = json.loads(json.dumps({name: fact.value for name, fact in facts.items()}))
    image = image.convert("L" if stated["colour"] == "grey" else "RGB")
    mode, (height, width) = stated["resize"]["mode"], stated["resize"]["size"]
    if mode != "stretch":
        factor = (max if mode == "cover" else min)(height / image.height, width / image.width)
        # torchvision's Resize of the shorter side rounds down, and timm's own resizing does not.
        to_side = (lambda x: int(x + 1e-9)) if mode == "cover" and height == width else round
        height, width = to_side(image.height * factor), to_side(image.width * factor)
    image = image.resize((width, height), Image.Resampling[stated["interpolation"].upper()])
    pixels_HWC = np.atleast_3d(np.asarray(image, np.float64))
    if stated["colour"] != "grey":
        pixels_HWC = pixels_HWC[..., ["RGB".index(letter) for letter in stated["colour"]]]

    crop_height, crop_width = stated["crop"]
    padded_HWC = np.empty((max(height, crop_height), max(width, crop_width), pixels_HWC.shape[2]))
    padded_HWC[:] = np.round(255 * np.array(stated["mean"]))
    top, left = (padded_HWC.shape[0] - height) // 2, (padded_HWC.shape[1] - width) // 2
    padded_HWC[top : top + height, left : left + width] = pixels_HWC
    top = round((padded_HWC.shape[0] - crop_height) / 2)
    left = round((padded_HWC.shape[1] - crop_width) / 2)
    cropped_HWC = padded_HWC[top : top + crop_height, left : left + crop_width]
    return ((cropped_HWC / stated["scale"] - stated["mean"]) / stated["std"]).transpose(2, 0, 1)
