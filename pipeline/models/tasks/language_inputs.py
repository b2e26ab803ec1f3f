"""Convert prompts, replies and normalised images to the inputs of a vision-language model."""

from collections.abc import Callable, Mapping
from functools import cache, lru_cache
from typing import Any, NamedTuple

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from ...core.components import compute_fingerprint
from ...core.system.error_messages import translate_errors
from ...errors import UsageError
from ..image_processors import build_config_from_processor, read_mean_and_std, translate_processor

DEFAULT_SIDE_PX = 448
"""The image side for models that read any size. It gives 256 tokens in Qwen2-VL."""
PROMPT_CACHE_SIZE = 256
"""A small cache is enough, because most datasets use the same prompt for all images."""
RESIZING_OPTIONS = (
    "do_resize",
    "do_center_crop",
    "do_pad",
    "do_image_splitting",
    "crop_to_patches",
    "do_pan_and_scan",
)
"""The options with which image processors change an image's size or cut it into tiles."""
NEAR_ZERO = 1e-6
"""Too small to affect a network, but different from zero even in float16."""
PIXEL_TOLERANCE = 1e-3
"""The allowed difference between our normalised pixels and those of the processor."""

PixelLayout = Callable[[Tensor], Tensor]
"""Rearranges images (B, C, H, W) into the `pixel_values` that a model expects."""


class Prompt(NamedTuple):
    """Everything that precedes the reply in a model's input.

    Attributes:
        text: The prompt in the model's chat template.
        ids_L: Its token IDs, including the placeholder tokens for the image.
        token_types: Tensors (L,) with a type for each token, by the name of the model's argument.
        image_metadata: The other inputs (1, ...) for one image, such as the size of its grid.
    """

    text: str
    ids_L: Tensor
    token_types: Mapping[str, Tensor]
    image_metadata: Mapping[str, Tensor]


class LanguageInputs:
    """Does the work of a model's processor for images that are already resized and normalised.

    Deep copies of a network share one instance.

    `prompt` takes a text and an image's height and width, and returns the cached `Prompt`.
    """

    def __init__(self, processor: Any):
        self.processor = processor
        self.tokenizer = processor.tokenizer
        self.prompt = lru_cache(PROMPT_CACHE_SIZE)(self._build_prompt)
        self._layout_by_size: dict[tuple[int, int], PixelLayout] = {}

    def __deepcopy__(self, memo: Any) -> LanguageInputs:
        return self

    @property
    def fingerprint(self) -> str:
        """A hash of the chat template and the vocabulary, which affect results as weights do."""
        template = getattr(self.processor, "chat_template", None)
        return compute_fingerprint([template, self.tokenizer.get_vocab()])

    def arrange_pixels(self, x_BCHW: Tensor) -> Tensor:
        """Rearrange images into the model's `pixel_values`, keeping their device and gradient.

        It returns the same pixels in the layout that the model's processor produces. This may be
        `x_BCHW` itself.
        """
        height, width = x_BCHW.shape[-2:]
        if (height, width) not in self._layout_by_size:
            self._layout_by_size[height, width] = self._find_pixel_layout(height, width)
        return self._layout_by_size[height, width](x_BCHW)

    def tokenize_reply(self, prompt_text: str, reply: str) -> list[int]:
        """Tokenize a reply as the model would write it after the prompt.

        The context matters, because many chat templates put a space before the reply.

        If the template cannot be used, the reply is tokenized on its own.
        """
        ids_in_context = self._tokenize_reply_in_template(prompt_text, reply)
        return self._tokenize(reply) if ids_in_context is None else ids_in_context

    def decode(self, ids: list[int]) -> str:
        """Convert tokens to text.

        Special tokens are left out, and spaces stay as the tokens have them.
        """
        return self.tokenizer.decode(
            ids, skip_special_tokens=True, clean_up_tokenization_spaces=False
        )

    @property
    def _has_chat_template(self) -> bool:
        """Whether the processor has a chat template."""
        return bool(getattr(self.processor, "chat_template", None))

    def _tokenize(self, text: str) -> list[int]:
        """Return the token IDs of a text, without adding special tokens."""
        return self.tokenizer(text, add_special_tokens=False)["input_ids"]

    def _tokenize_reply_in_template(self, prompt_text: str, reply: str) -> list[int] | None:
        """Return the tokens that a reply adds to the chat, or None if they cannot be isolated.

        The result is also None without a chat template, or if the prompt contains the image token.
        """
        if not self._has_chat_template or self.processor.image_token in prompt_text:
            return None
        prefix = self._format_prompt(prompt_text)
        messages = [
            _build_user_message(prompt_text),
            {"role": "assistant", "content": [{"type": "text", "text": reply}]},
        ]
        try:
            chat = self.processor.apply_chat_template(messages, tokenize=False)
        except Exception:  # Some templates support only the user's messages.
            return None
        remainder = chat[len(prefix) :].lstrip()
        if not chat.startswith(prefix) or not remainder.startswith(reply):
            return None
        reply_end = len(chat) - len(remainder) + len(reply)
        prefix_ids = self._tokenize(prefix)
        chat_ids = self._tokenize(chat[:reply_end])
        if chat_ids[: len(prefix_ids)] != prefix_ids:
            return None
        return chat_ids[len(prefix_ids) :]

    def _build_prompt(self, prompt_text: str, height: int, width: int) -> Prompt:
        """Run the processor on a prompt and an image of this size, and keep all but the pixels."""
        text = self._format_prompt(prompt_text)
        inputs = self._run_processor(height, width, text)
        token_types = {
            name: tensor[0] for name, tensor in inputs.items() if name.endswith("type_ids")
        }
        handled_names = {"input_ids", "attention_mask", "pixel_values", "labels", *token_types}
        image_metadata = {
            name: tensor for name, tensor in inputs.items() if name not in handled_names
        }
        return Prompt(text, inputs["input_ids"][0], token_types, image_metadata)

    def _format_prompt(self, prompt_text: str) -> str:
        """Put a prompt into the chat template, unless it already contains the image token.

        Without a chat template, the image token is put in front of the prompt instead.
        """
        image_token = self.processor.image_token
        if image_token in prompt_text:
            return prompt_text
        if not self._has_chat_template:
            return image_token + prompt_text
        return self.processor.apply_chat_template(
            [_build_user_message(prompt_text)], tokenize=False, add_generation_prompt=True
        )

    def _find_pixel_layout(self, height: int, width: int) -> PixelLayout:
        """Return the layout that reproduces the processor's `pixel_values`, or raise UsageError."""
        expected = self._run_processor(height, width, self._format_prompt("?"))["pixel_values"]
        processor_config = self.processor.image_processor.to_dict()
        x_1CHW = _normalise_image(_make_test_image(height, width), processor_config)
        layouts = (lambda x_BCHW: x_BCHW, _add_image_axis, _build_patch_layout(processor_config))
        for layout in layouts:
            try:
                pixels = layout(x_1CHW)
            except RuntimeError, TypeError:  # The size is not divisible into patches.
                continue
            if pixels.shape != expected.shape:
                continue
            if torch.allclose(pixels, expected, atol=PIXEL_TOLERANCE):
                return layout
        raise UsageError(
            f"model: Its {type(self.processor).__name__} turns an image of {height} x {width} into "
            f"the shape {tuple(expected.shape)}, and this layout is not supported. Try another "
            "model.preprocessing.input_size."
        )

    def _run_processor(self, height: int, width: int, text: str) -> Any:
        """Return the processor's output for a text and a test image that it may not resize."""
        image_processor = self.processor.image_processor
        options = {name: False for name in RESIZING_OPTIONS if hasattr(image_processor, name)}
        bos_token = self.tokenizer.bos_token
        if bos_token and text.startswith(bos_token):  # The template has added it already.
            options["add_special_tokens"] = False
        context = (
            f"model: Its {type(self.processor).__name__} cannot read an image of {height} x "
            f"{width} with the prompt {text[:80]!r}"
        )
        image = _make_test_image(height, width)
        with translate_errors(context, "Check model.preprocessing.input_size."):
            return self.processor(images=[image], text=[text], return_tensors="pt", **options)


def translate_language_processor(processor: Any) -> dict[str, Any]:
    """Find the timm data config for the processor of a vision-language model.

    It returns the data config that reproduces its image processor. If the image processor produces
    tiles or several sizes, the config instead resizes every image to a single square.
    """
    image_processor = processor.image_processor
    try:
        return translate_processor(image_processor)
    except UsageError:
        config = image_processor.to_dict()
        if tile_size := config.get("max_image_size"):
            side = tile_size["longest_edge"]
        elif patch_size := config.get("patch_size"):
            token_side = patch_size * config.get("merge_size", 1)
            side = max(1, DEFAULT_SIDE_PX // token_side) * token_side
        else:
            raise
    return build_config_from_processor(config, (3, side, side))


def _build_user_message(text: str) -> dict[str, Any]:
    """Return a chat message in which the user sends an image and then a text."""
    return {"role": "user", "content": [{"type": "image"}, {"type": "text", "text": text}]}


@cache
def _make_test_image(height: int, width: int) -> Image.Image:
    """Return a cached, shared image of noise, in which any rearrangement of pixels is visible."""
    return Image.fromarray(np.random.default_rng(0).integers(0, 256, (height, width, 3), np.uint8))


def _normalise_image(image: Image.Image, processor_config: Mapping[str, Any]) -> Tensor:
    """Return an RGB image as a batch (1, C, H, W) with a processor's normalisation."""
    normalisation = read_mean_and_std(processor_config, 3)
    mean_C11 = torch.tensor(normalisation["mean"])[:, None, None]
    std_C11 = torch.tensor(normalisation["std"])[:, None, None]
    pixels_HWC = torch.from_numpy(np.asarray(image).astype(np.float32) / 255)
    return ((pixels_HWC.permute(2, 0, 1) - mean_C11) / std_C11)[None]


def _add_image_axis(x_BCHW: Tensor) -> Tensor:
    """Return the layout (B, 1, C, H, W) of models that accept several images per prompt.

    SmolVLM and related models skip an all-zero image as padding. A fully masked image can be all
    zeros, so exact zeros are replaced.
    """
    return (x_BCHW + NEAR_ZERO * (x_BCHW == 0))[:, None]


def _build_patch_layout(processor_config: Mapping[str, Any]) -> PixelLayout:
    """Return Qwen's layout, which has one row for each patch of each image.

    Patches that are merged into one token are adjacent. Each patch is repeated as many times as a
    video has frames per token.
    """
    patch_size = processor_config.get("patch_size") or 1
    merge_size = processor_config.get("merge_size") or 1
    n_frames = processor_config.get("temporal_patch_size") or 1
    side_split = (-1, merge_size, patch_size)

    def arrange(x_BCHW: Tensor) -> Tensor:
        """Cut the images into flattened patches."""
        patches = x_BCHW.unflatten(3, side_split).unflatten(2, side_split)
        # The axes change from B, C, row, merge, patch, column, merge, patch to the order
        # B, row, column, merge, merge, C, frames, patch, patch.
        patches = patches.permute(0, 2, 5, 3, 6, 1, 4, 7).unsqueeze(6)
        patches = patches.expand(*patches.shape[:6], n_frames, *patches.shape[7:])
        return patches.flatten(5).flatten(0, 4)

    return arrange
