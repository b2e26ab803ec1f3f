"""Vision-language models, asked how probable some words of an answer are."""

import inspect
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, ClassVar

import torch
from torch import Tensor
from torch.nn.utils.rnn import pad_sequence

from pipeline.models.language_inputs import LanguageInputs, Prompt
from pipeline.models.layers import ImageTokenLayout
from pipeline.models.questions import Question, QuestionNetwork

MARKS = ("image_token_id", "image_token_index", "video_token_id", "video_token_index")
"""In a configuration, tokens in whose place an image is read, which no answer can hold."""
DEFAULT_PROMPT = "Describe the image."
"""What is asked where nobody has asked anything."""


@dataclass(frozen=True, eq=False, kw_only=True)
class WordsQuestion(Question):
    """How probable are the tokens at the places `chosen` of a reply (T,), each given those before
    it?"""

    prompt: Prompt
    reply_T: Tensor
    chosen: tuple[int, ...]


class LanguageModel(QuestionNetwork):
    """v = mean over the chosen tokens of p(token | image, prompt, the reply so far).

    All tokens are read in one pass. Prompts and replies of several lengths are padded on the right,
    which no token before looks at. What stands before the image is read again each time: with 15 of
    292 tokens there, as in Qwen2-VL, keeping their keys took as long as reading them.
    """

    answer_kind: ClassVar[str] = "words"

    def __init__(self, network: Any, processor: Any):
        super().__init__(network)
        self.inputs = LanguageInputs(processor)
        named = (getattr(network.config, name, None) for name in MARKS)
        self.marks = sorted({mark for mark in named if mark is not None})
        self._keeps = "logits_to_keep" in inspect.signature(network.forward).parameters

    def values(self, x_BCHW: Tensor, questions: Sequence[WordsQuestion]) -> Tensor:
        """See the class."""
        p_BK, chosen_BK = self.probabilities(x_BCHW, questions)
        return (p_BK * chosen_BK).sum(1) / chosen_BK.sum(1)

    def probabilities(
        self, x_BCHW: Tensor, questions: Sequence[WordsQuestion]
    ) -> tuple[Tensor, Tensor]:
        """Of the tokens that any question chose (B, K), and whether a row's own did; in fp32,
        whatever the network computes in."""
        asked = list({id(one): one for one in questions}.values())  # rows share most of them
        place = {id(one): at for at, one in enumerate(asked)}
        row_B = torch.tensor([place[id(one)] for one in questions]).to(x_BCHW.device)
        starts = [len(one.prompt.ids_L) for one in asked]
        places = [{s + at for at in q.chosen} for s, q in zip(starts, asked, strict=True)]
        read = sorted({at - 1 for own in places for at in own})  # each foretells the next token
        chosen_QK = torch.tensor([[at + 1 in own for at in read] for own in places])
        chosen_BK = chosen_QK.to(x_BCHW.device)[row_B]
        given, read_K = _padded(asked, x_BCHW.device), torch.tensor(read).to(x_BCHW.device)
        given = {name: one_QL[row_B] for name, one_QL in given.items()}
        token_BK = given["input_ids"][:, read_K + 1]
        logits_BKV = self._logits(x_BCHW, given, asked[0].prompt, read_K)
        said_BK = logits_BKV.gather(2, token_BK[..., None])[..., 0]
        return (said_BK - logits_BKV.logsumexp(2)).exp(), chosen_BK

    def compute_trial_values(self, x_BCHW: Tensor) -> Tensor:
        """The probability of the likeliest first token."""
        prompt = self.prompt(DEFAULT_PROMPT, x_BCHW)
        given = {"input_ids": prompt.ids_L, **prompt.marks}
        given["attention_mask"] = torch.ones_like(prompt.ids_L)
        given = {k: v.to(x_BCHW.device).expand(len(x_BCHW), -1) for k, v in given.items()}
        last_K = torch.tensor([len(prompt.ids_L) - 1], device=x_BCHW.device)
        return self._logits(x_BCHW, given, prompt, last_K)[:, 0].softmax(1).amax(1)

    def image_tokens(self, x_BCHW: Tensor) -> ImageTokenLayout | None:
        """See `AskedNetwork`; None where others stand between them."""
        prompt = self.prompt(DEFAULT_PROMPT, x_BCHW)
        places = self._places(prompt)
        height, width = x_BCHW.shape[-2:]
        rows = round((len(places) * height / width) ** 0.5)
        if not rows or len(places) % rows or places[-1] - places[0] + 1 != len(places):
            return None

        def starts(count: int) -> list[int]:
            prompts = [one.prompt for one in self.current_questions] or [prompt]
            firsts = [self._places(one)[0] for one in prompts]
            return firsts * count if len(firsts) == 1 else firsts

        return ImageTokenLayout((rows, len(places) // rows), starts)

    def _places(self, prompt: Prompt) -> list[int]:
        marks = torch.tensor(self.marks, device=prompt.ids_L.device)
        return torch.isin(prompt.ids_L, marks).nonzero()[:, 0].tolist()

    def prompt(self, asked: str, x_BCHW: Tensor) -> Prompt:
        """A question about these images."""
        return self.inputs.prompt(asked, *x_BCHW.shape[-2:])

    def reply(self, x_CHW: Tensor, prompt: Prompt, longest: int) -> list[int]:
        """The model's own answer, the likeliest token at a time, without what ends it."""
        from transformers import GenerationConfig

        network: Any = self.network
        own, usual = network.generation_config, self.inputs.tokenizer
        stated = (usual if own.eos_token_id is None else own).eos_token_id
        several = stated if isinstance(stated, list | tuple) else [stated]
        ends = {int(end) for end in several if end is not None}
        config = GenerationConfig(
            max_new_tokens=longest,
            do_sample=False,
            num_beams=1,
            repetition_penalty=1.0,
            suppress_tokens=self.marks or None,
            eos_token_id=sorted(ends) or None,
            pad_token_id=own.pad_token_id if own.pad_token_id is not None else min(ends, default=0),
            bos_token_id=own.bos_token_id,
        )
        ids_1L = prompt.ids_L[None].to(x_CHW.device)
        (found_L,) = network.generate(
            input_ids=ids_1L,
            attention_mask=torch.ones_like(ids_1L),
            pixel_values=self.inputs.pixels(x_CHW[None]),
            generation_config=config,
            **{k: v[None].to(x_CHW.device) for k, v in prompt.marks.items()},
            **{k: v.to(x_CHW.device) for k, v in prompt.sizes.items()},
        )
        found = found_L[ids_1L.shape[1] :].tolist()
        while found and found[-1] in ends:
            found.pop()
        return found

    def _logits(
        self, x_BCHW: Tensor, given: dict[str, Tensor], prompt: Prompt, read_K: Tensor
    ) -> Tensor:
        """fp32 (B, K, V) at the places `read_K`."""
        sizes = {
            name: one.to(x_BCHW.device).repeat(len(x_BCHW), *[1] * (one.ndim - 1))
            for name, one in prompt.sizes.items()
        }
        kept = {"logits_to_keep": read_K} if self._keeps else {}
        pixels = self.inputs.pixels(x_BCHW)
        logits = self.network(pixel_values=pixels, use_cache=False, **given, **sizes, **kept).logits
        return (logits if self._keeps else logits[:, read_K]).float()


def _padded(asked: Sequence[WordsQuestion], device: torch.device) -> dict[str, Tensor]:
    """Prompt and reply of each question, and what marks their tokens: (Q, L)."""
    ids = [torch.cat([one.prompt.ids_L, one.reply_T]) for one in asked]
    given = {
        "input_ids": pad_sequence(ids, batch_first=True),
        "attention_mask": pad_sequence([torch.ones_like(one) for one in ids], batch_first=True),
    }
    for name in asked[0].prompt.marks:
        marks = [_marked(one.prompt.marks[name], one.reply_T) for one in asked]
        given[name] = pad_sequence(marks, batch_first=True)
    return {name: one.to(device) for name, one in given.items()}


def _marked(mark_L: Tensor, reply_T: Tensor) -> Tensor:
    """Of a prompt and the reply. Where a prompt's image is marked by 1, all text is 0; where all of
    a prompt is 0, it is read in both directions, and what follows it is 1."""
    own = torch.full_like(reply_T, 0 if mark_L.any() else 1)
    return torch.cat([mark_L, own.to(mark_L.dtype)])
