"""Prompts, answers and normalised images, as a vision-language model of transformers reads them."""

from collections.abc import Callable, Mapping
from functools import cache, lru_cache
from typing import Any, NamedTuple

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from pipeline.components import compute_fingerprint
from pipeline.errors import UsageError
from pipeline.models import image_processors
from pipeline.system.error_messages import translate_errors

EDGE = 448
"""Of images for models that read any size: 256 tokens of Qwen2-VL."""
KEPT = 256
"""Prompts that are kept: most data sets ask one question of all images."""
STEPS = (
    *("do_resize", "do_center_crop", "do_pad"),
    *("do_image_splitting", "crop_to_patches", "do_pan_and_scan"),
)
"""By which image processors change an image's size or cut it into tiles."""
ALMOST = 1e-6
"""Zero for a network, and not for a comparison, in fp16 as well."""
NEAR = 1e-3
"""Normalised pixels that are the same may differ by this."""


class Prompt(NamedTuple):
    """What stands before an answer, as tokens (L,). `marks`: of each token, by the name of the
    model's argument; `sizes`: what else the model is told of one image, (1, ...)."""

    text: str
    ids_L: Tensor
    marks: Mapping[str, Tensor]
    sizes: Mapping[str, Tensor]


class LanguageInputs:
    """`processor`: a model's own. Images are (C, H, W) of one size, normalised as it does it."""

    def __init__(self, processor: Any):
        self.processor = processor
        self.tokenizer = processor.tokenizer
        self.prompt = lru_cache(KEPT)(self._prompt)
        self._layouts: dict[tuple[int, int], Callable[[Tensor], Tensor]] = {}

    def __deepcopy__(self, memo: Any) -> "LanguageInputs":
        return self

    @property
    def fingerprint(self) -> str:
        """Of what turns text into tokens, on which values depend as on weights."""
        template = getattr(self.processor, "chat_template", None)
        return compute_fingerprint([template, self.tokenizer.get_vocab()])

    def pixels(self, x_BCHW: Tensor) -> Tensor:
        """Images in the model's own layout, on their device and with their gradients."""
        height, width = x_BCHW.shape[-2:]
        if (height, width) not in self._layouts:
            self._layouts[height, width] = self._layout(height, width)
        return self._layouts[height, width](x_BCHW)

    def _prompt(self, asked: str, height: int, width: int) -> Prompt:
        """A question about an image of this size, in the model's chat template. One that holds the
        model's mark of an image is taken as it is."""
        text = self._text(asked)
        _, made = self._made(height, width, text)
        marks = {name: one[0] for name, one in made.items() if name.endswith("type_ids")}
        told = {"input_ids", "attention_mask", "pixel_values", "labels", *marks}
        sizes = {name: one for name, one in made.items() if name not in told}
        return Prompt(text, made["input_ids"][0], marks, sizes)

    def tokens(self, asked: str, reply: str) -> list[int]:
        """Of an answer, as the model would write it behind the prompt: many put a space before."""
        alone = self._ids(reply)
        if not self._has_template or self.processor.image_token in asked:
            return alone
        before = self._text(asked)
        try:
            said = {"role": "assistant", "content": [{"type": "text", "text": reply}]}
            whole = self.processor.apply_chat_template([_user(asked), said], tokenize=False)
        except Exception:  # a template for questions alone
            return alone
        written = whole[len(before) :].lstrip()
        if not whole.startswith(before) or not written.startswith(reply):
            return alone
        end = len(whole) - len(written) + len(reply)
        start_ids, ids = self._ids(before), self._ids(whole[:end])
        return ids[len(start_ids) :] if ids[: len(start_ids)] == start_ids else alone

    def words(self, ids: list[int]) -> str:
        """What tokens say."""
        return self.tokenizer.decode(
            ids, skip_special_tokens=True, clean_up_tokenization_spaces=False
        )

    def _ids(self, text: str) -> list[int]:
        return self.tokenizer(text, add_special_tokens=False)["input_ids"]

    @property
    def _has_template(self) -> bool:
        return bool(getattr(self.processor, "chat_template", None))

    def _text(self, asked: str) -> str:
        mark = self.processor.image_token
        if mark in asked:
            return asked
        if not self._has_template:
            return mark + asked
        return self.processor.apply_chat_template(
            [_user(asked)], tokenize=False, add_generation_prompt=True
        )

    def _layout(self, height: int, width: int) -> Callable[[Tensor], Tensor]:
        """The layout in which our pixels are those that the processor makes of the same picture.
        Raises UsageError where there is none."""
        picture, made = self._made(height, width, self._text("?"))
        said = self.processor.image_processor.to_dict()
        colours = image_processors.read_mean_and_std(said, 3)
        mean, std = (torch.tensor(colours[name])[:, None, None] for name in ("mean", "std"))
        pixels_HWC = torch.from_numpy(np.asarray(picture).astype(np.float32) / 255)
        x_BCHW = ((pixels_HWC.permute(2, 0, 1) - mean) / std)[None]
        wanted = made["pixel_values"]
        for layout in (lambda x_BCHW: x_BCHW, _nested, _patches(said)):
            try:
                found = layout(x_BCHW)
            except (RuntimeError, TypeError):  # a size that does not go into patches
                continue
            if found.shape == wanted.shape and torch.allclose(found, wanted, atol=NEAR):
                return layout
        raise UsageError(
            f"model: its {type(self.processor).__name__} makes {tuple(wanted.shape)} of an image "
            f"of {height} x {width}, a layout that is not known here; try another "
            "model.preprocessing.input_size"
        )

    def _made(self, height: int, width: int, text: str) -> tuple[Image.Image, Any]:
        """A picture of this size, and what the processor makes of it and a text."""
        picture = _picture(height, width)
        steps = {name: False for name in STEPS if hasattr(self.processor.image_processor, name)}
        begun = self.tokenizer.bos_token
        if begun and text.startswith(begun):  # of a template, and not to be written twice
            steps["add_special_tokens"] = False
        reader = type(self.processor).__name__
        said = f"model: its {reader} cannot read an image of {height} x {width} with {text[:80]!r}"
        with translate_errors(said, "check model.preprocessing.input_size"):
            made = self.processor(images=[picture], text=[text], return_tensors="pt", **steps)
        return picture, made


def translate_language_processor(processor: Any) -> dict[str, Any]:
    """timm's data config: that of the image processor, or where it makes images of several sizes or
    tiles, one square that is read as a whole."""
    images = processor.image_processor
    try:
        return image_processors.translate_processor(images)
    except UsageError:
        said = images.to_dict()
        tile, patch = said.get("max_image_size"), said.get("patch_size")
        if not tile and not patch:
            raise
    if tile:
        edge = tile["longest_edge"]
    else:
        unit = patch * said.get("merge_size", 1)
        edge = max(1, EDGE // unit) * unit
    return image_processors.build_config_from_processor(said, (3, edge, edge))


def _user(asked: str) -> dict[str, Any]:
    return {"role": "user", "content": [{"type": "image"}, {"type": "text", "text": asked}]}


@cache
def _picture(height: int, width: int) -> Image.Image:
    """Any, of which no part looks like another."""
    return Image.fromarray(np.random.default_rng(0).integers(0, 256, (height, width, 3), np.uint8))


def _nested(x_BCHW: Tensor) -> Tensor:
    """Several images a prompt, of which there is one. SmolVLM and its kin leave out an image of
    zeros as if it were none, but that is what a wholly hidden one can be: there is no zero."""
    return (x_BCHW + ALMOST * (x_BCHW == 0))[:, None]


def _patches(said: Mapping[str, Any]) -> Callable[[Tensor], Tensor]:
    """Qwen's: patches of all images in one row, those together that are merged into a token, each
    as often as a film has frames in a token."""
    size, merged, frames = (
        said.get(name) or 1 for name in ("patch_size", "merge_size", "temporal_patch_size")
    )

    def layout(x_BCHW: Tensor) -> Tensor:
        parts = x_BCHW.unflatten(3, (-1, merged, size)).unflatten(2, (-1, merged, size))
        # B C row merged size column merged size -> B row column merged merged C frames size size
        parts = parts.permute(0, 2, 5, 3, 6, 1, 4, 7).unsqueeze(6)
        parts = parts.expand(*parts.shape[:6], frames, *parts.shape[7:])
        return parts.flatten(5).flatten(0, 4)

    return layout
