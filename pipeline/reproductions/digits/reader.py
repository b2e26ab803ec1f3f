"""A small language model that reads digits out: "three seven". LLaVA's architecture and files, so
that `model=transformers model.name=<folder>` loads it.

A token of the vision tower is a cell. The tower also learns which digit each cell holds and which
word of the answer that is, by a layer that is thrown away. In the second half of the training, half
of the pictures have hidden cells and keep their whole answer, so that the model knows the game: it
reads what is visible, and guesses the rest.
"""

import re
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import cross_entropy

from pipeline.reproductions.digits.images import (
    CELL_PIXELS,
    CELLS_PER_SIDE,
    DIGIT_NAMES,
    IMAGE_PIXELS,
    MAX_DIGITS,
    PROMPT,
    DigitImages,
    DigitPainter,
)
from pipeline.reproductions.digits.training import (
    LOG_INTERVAL_STEPS,
    PIXEL_STD,
    TrainingSettings,
    expand_cells_to_pixels,
    normalise_images,
)
from pipeline.reproductions.setsum.digits import Digits
from pipeline.reproductions.setsum.train import OneCycleOptimiser

PAD, END, UNKNOWN, IMAGE = "<pad>", "</s>", "<unk>", "<image>"
ASKED = tuple(re.findall(r"\w+|[^\w\s]", PROMPT.lower()))
WORDS = (PAD, END, UNKNOWN, IMAGE, *ASKED, *DIGIT_NAMES)
TEMPLATE = (
    "{% for message in messages %}{% for part in message['content'] %}"
    "{% if part['type'] == 'image' %}<image>{% else %} {{ part['text'] }}{% endif %}"
    "{% endfor %}{% endfor %}"
)


@dataclass(frozen=True, kw_only=True)
class ReaderTraining(TrainingSettings):
    """Of the reader, from which cells are hidden in the second half only."""

    steps: int = 1500
    batch: int = 64
    rate: float = 2e-3

    def fit(self, digits: Digits, width: int = 96) -> Any:
        """A trained model."""
        with self.held():
            reader, painter = build_reader(width), DigitPainter(digits)
            naming = torch.nn.Linear(
                reader.config.vision_config.hidden_size, len(DIGIT_NAMES) + MAX_DIGITS + 2
            )
            weights = [*reader.parameters(), *naming.parameters()]
            descent = OneCycleOptimiser(
                weights, steps=self.steps, rate=self.rate, weight_decay=0.05
            )
            rng, started = np.random.default_rng([self.seed, 2]), time.monotonic()
            reader.train()
            for step in range(1, self.steps + 1):
                pictures = painter.draw(self.batch, rng)
                visible_BC = self.visible(rng, self.hiding if 2 * step > self.steps + 1 else 0.0)
                x_BCHW = normalise_images(pictures.images) * expand_cells_to_pixels(visible_BC)
                said, named = _losses(reader, naming, x_BCHW, pictures, visible_BC)
                descent.step(said + named)
                if step % LOG_INTERVAL_STEPS == 0:
                    spent = time.monotonic() - started
                    print(f"step {step}/{self.steps}: loss {said:.3f}, {named:.3f}, {spent:.0f} s")
            return reader.eval()


def build_reader(width: int) -> Any:
    """LLaVA with random weights: a CLIP tower of three layers, a Llama of two."""
    from transformers import (
        CLIPVisionConfig,
        LlamaConfig,
        LlavaConfig,
        LlavaForConditionalGeneration,
    )

    layer: dict[str, Any] = {"hidden_size": width, "intermediate_size": 4 * width}
    heads: dict[str, Any] = {"num_attention_heads": max(1, width // 32)}
    end, pad = WORDS.index(END), WORDS.index(PAD)
    text = LlamaConfig(
        **layer,
        **heads,
        vocab_size=len(WORDS),
        num_hidden_layers=2,
        max_position_embeddings=256,
        bos_token_id=None,
        eos_token_id=end,
        pad_token_id=pad,
    )
    vision = CLIPVisionConfig(
        **layer, **heads, num_hidden_layers=3, image_size=IMAGE_PIXELS, patch_size=CELL_PIXELS
    )
    config = LlavaConfig(
        vision_config=vision,
        text_config=text,
        image_token_index=WORDS.index(IMAGE),
        vision_feature_layer=-1,
        image_seq_length=CELLS_PER_SIDE * CELLS_PER_SIDE,
    )
    return LlavaForConditionalGeneration(config)


def build_processor() -> Any:
    """Words to tokens, pictures to pixels."""
    from tokenizers import Tokenizer, models, normalizers, pre_tokenizers
    from transformers import CLIPImageProcessor, LlavaProcessor, PreTrainedTokenizerFast

    words = Tokenizer(models.WordLevel({w: i for i, w in enumerate(WORDS)}, unk_token=UNKNOWN))
    words.normalizer = normalizers.Lowercase()  # type: ignore[assignment]
    words.pre_tokenizer = pre_tokenizers.Whitespace()  # type: ignore[assignment]
    tokenizer = PreTrainedTokenizerFast(
        tokenizer_object=words,
        pad_token=PAD,
        eos_token=END,
        unk_token=UNKNOWN,
        extra_special_tokens={"image_token": IMAGE},
    )
    size = {"height": IMAGE_PIXELS, "width": IMAGE_PIXELS}
    images = CLIPImageProcessor(
        size=size, crop_size=size, image_mean=[0.0] * 3, image_std=[PIXEL_STD] * 3
    )
    return LlavaProcessor(
        image_processor=images,
        tokenizer=tokenizer,
        patch_size=CELL_PIXELS,
        vision_feature_select_strategy="default",
        chat_template=TEMPLATE,
        image_token=IMAGE,
        num_additional_image_tokens=1,
    )


def train_reader(training: ReaderTraining, digits: Digits, folder: Path) -> None:
    """Save a trained reader into `folder`."""
    training.fit(digits).save_pretrained(folder)
    build_processor().save_pretrained(folder)


def tokenise_answers(pictures: DigitImages) -> tuple[Tensor, Tensor]:
    """What the model is given, the prompt and each answer but its last token; and the answers, with
    their end and padding, (n, MOST + 1)."""
    first, end, pad = (WORDS.index(word) for word in (DIGIT_NAMES[0], END, PAD))
    tokens_nL = np.where(pictures.digits < 0, pad, pictures.digits + first)
    tokens_nL = np.concatenate([tokens_nL, np.full((len(pictures), 1), pad)], 1)
    tokens_nL[np.arange(len(pictures)), (pictures.digits >= 0).sum(1)] = end
    answer_nL = torch.from_numpy(tokens_nL)
    prompt = [WORDS.index(word) for word in [IMAGE] * CELLS_PER_SIDE * CELLS_PER_SIDE + list(ASKED)]
    prompt_nL = torch.tensor([prompt]).expand(len(pictures), -1)
    return torch.cat([prompt_nL, answer_nL[:, :-1]], 1), answer_nL


def _losses(
    reader: Any, naming: torch.nn.Module, x_BCHW: Tensor, pictures: DigitImages, visible_BC: Tensor
) -> tuple[Tensor, Tensor]:
    """Cross-entropy of the answers' tokens, each given those before it, and of the cells' digits
    and places in the answer; a cell without one, or hidden, is the last class."""
    given_BL, answer_BL = tokenise_answers(pictures)
    seen: list[Tensor] = []
    hook = reader.model.vision_tower.register_forward_hook(
        lambda _, given, made: seen.append(made.last_hidden_state[:, 1:])
    )
    with hook:
        found = reader(input_ids=given_BL, pixel_values=x_BCHW, logits_to_keep=MAX_DIGITS + 1)
    pad = WORDS.index(PAD)
    said = cross_entropy(found.logits.flatten(0, 1), answer_BL.flatten(), ignore_index=pad)
    digit_BC = torch.full(visible_BC.shape, len(DIGIT_NAMES))
    place_BC = torch.full(visible_BC.shape, MAX_DIGITS)
    row, place = (pictures.digits >= 0).nonzero()
    cell = pictures.cells[row, place]
    digit_BC[row, cell] = torch.from_numpy(pictures.digits[row, place])
    place_BC[row, cell] = torch.from_numpy(place)
    digit_BC[~visible_BC], place_BC[~visible_BC] = len(DIGIT_NAMES), MAX_DIGITS
    digits, places = naming(seen[0]).flatten(0, 1).split([len(DIGIT_NAMES) + 1, MAX_DIGITS + 1], 1)
    named = cross_entropy(digits, digit_BC.flatten()) + cross_entropy(places, place_BC.flatten())
    return said, named
