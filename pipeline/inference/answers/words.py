"""Explain words in the reply of a vision-language model: how probable are they still?"""

import json
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, ClassVar, NamedTuple

import torch
from torch import Tensor

from ...core.components.limits import Component, at_least, inside, setting
from ...data.parsing.reply_phrases import PHRASE_SEPARATOR, find_phrase_span
from ...errors import UsageError
from ...models import Model
from ...models.tasks.language import DEFAULT_PROMPT, WordsQuestion
from ...models.tasks.language_inputs import LanguageInputs
from .base import AnswerInput


class Dialogue(NamedTuple):
    """The texts that define what to explain for one image.

    Attributes:
        reply: The reply, or None to let the model generate it.
        phrase: The part of the reply to explain, or None for the whole reply.
    """

    prompt: str
    reply: str | None
    phrase: str | None


@dataclass(frozen=True, kw_only=True)
class Words(Component, place="answer"):
    """Selects the tokens to explain: those of `phrase` in the reply to `prompt`.

    The texts come from these settings, or with `target=label` from each sample's JSON.
    """

    component_id: ClassVar[str] = "pipeline.answers.words.Words"

    # The prompt. null uses the sample's json.prompt with target=label, and otherwise "Describe the
    # image.".
    prompt: str | None = None
    # The part of the reply to explain. null uses the sample's json.phrase with target=label, and
    # otherwise the whole reply.
    phrase: str | None = None
    # The reply. null uses the model's own reply with target=prediction, and the sample's
    # json.answer with target=label.
    reply: str | None = None
    # The maximum number of tokens in the model's own reply.
    longest: int = setting(64, at_least(1))
    # Explain only the tokens whose probability the image raises by more than this, which leaves out
    # words like "the". EAGLE uses 0.2. null explains all tokens.
    gain: float | None = setting(None, inside(0, 1))

    version: ClassVar[int] = 2
    kind: ClassVar[str] = "words"
    members: ClassVar[tuple[str, ...]] = ("json",)

    def question(self, model: Model, source: AnswerInput) -> WordsQuestion:
        """Get the reply and select its tokens.

        Raises:
            ValueError: If the reply is empty, contains an image token or lacks the phrase.
        """
        network: Any = model.module
        dialogue = self._resolve_dialogue(source)
        prompt = network.build_prompt(dialogue.prompt, source.image_CHW[None])
        if dialogue.reply is None:
            reply_ids = network.generate_reply(source.image_CHW, prompt, self.longest)
        else:
            reply_ids = network.inputs.tokenize_reply(dialogue.prompt, dialogue.reply)
        reply_text = network.inputs.decode(reply_ids)
        if not set(reply_ids).isdisjoint(network.image_token_ids):
            raise ValueError(
                f"The reply {dialogue.reply!r} contains the model's placeholder token for an "
                "image. Remove that token from the reply."
            )
        if not reply_text.strip():
            raise ValueError(
                f"The reply to {dialogue.prompt!r} is empty. Try another answer.prompt (prompt= in "
                "Python), or give the reply with answer.reply."
            )

        offsets = compute_token_offsets(network.inputs, reply_ids)
        chosen = find_phrase_tokens(reply_text, offsets, dialogue.phrase)
        # Later tokens cannot change the probability of the chosen tokens.
        reply_T = torch.tensor(reply_ids[: chosen[-1] + 1])
        question = WordsQuestion(prompt=prompt, reply_T=reply_T, chosen=tuple(chosen))
        if self.gain is not None:
            question = self._keep_image_dependent_tokens(network, question, source.image_CHW)

        runs = _find_consecutive_runs(question.chosen)
        phrases = [reply_text[offsets[first] : offsets[last + 1]].strip() for first, last in runs]
        columns = {
            "answer": self.kind,
            "prompt": dialogue.prompt,
            "reply": reply_text.strip(),
            "phrase": PHRASE_SEPARATOR.join(phrases),
            "span": [index for run in runs for index in run],
        }
        return replace(question, columns=columns)

    def _keep_image_dependent_tokens(
        self, network: Any, question: WordsQuestion, image_CHW: Tensor
    ) -> WordsQuestion:
        """Return the question with only the tokens that the image makes more probable.

        A token's probability must exceed that for a blank image by more than `gain`. Raises
        ValueError if no token remains.
        """
        image_and_blank_2CHW = torch.stack([image_CHW, torch.zeros_like(image_CHW)])
        probability_2K, _ = network.compute_token_probabilities(
            image_and_blank_2CHW, [question] * 2
        )
        has_gain = (probability_2K[0] - probability_2K[1] > self.gain).tolist()
        if not any(has_gain):
            raise ValueError(
                f"No word gains more than answer.gain={self.gain} in probability from the image. "
                "Lower answer.gain, or set it to null."
            )
        chosen = [index for index, keep in zip(question.chosen, has_gain, strict=True) if keep]
        return replace(question, chosen=tuple(chosen))

    def _resolve_dialogue(self, source: AnswerInput) -> Dialogue:
        """Return the prompt, the reply and the phrase to explain. The settings take precedence.

        The sample's JSON is read only for `target=label` without the setting `reply`. In that case,
        a missing sample raises UsageError, and a missing text field `answer` raises ValueError. A
        target other than `prediction` or `label` raises UsageError.
        """
        if source.target not in ("prediction", "label"):
            raise UsageError(
                f"target={source.target}: A language model has no classes. Use target=prediction "
                "for the model's own reply, or target=label for the reply in the dataset."
            )
        if source.target == "prediction" or self.reply is not None:
            return Dialogue(self.prompt or DEFAULT_PROMPT, self.reply, self.phrase)
        if source.sample is None:
            raise UsageError(
                "target: Labelled replies exist only for the samples of a dataset. Use the "
                "prediction as the target, or give the reply with answer.reply."
            )
        fields = json.loads(source.sample.members.get("json") or "{}")
        if not isinstance(fields, dict) or not isinstance(fields.get("answer"), str):
            raise ValueError(
                f"{source.sample.key}: Its JSON has no text field 'answer', which target=label "
                "explains. Add that field, or use target=prediction."
            )
        return Dialogue(
            prompt=self.prompt or fields.get("prompt") or DEFAULT_PROMPT,
            reply=fields["answer"],
            phrase=self.phrase or fields.get("phrase"),
        )


def find_phrase_tokens(text: str, offsets: Sequence[int], phrase: str | None) -> range:
    """Find the tokens that cover a phrase in a reply.

    `offsets` comes from `compute_token_offsets`. A `phrase` of None selects the whole reply.

    Raises:
        ValueError: If the reply does not contain the phrase.
    """
    span = find_phrase_span(text, text if phrase is None else phrase)
    if span is None:
        raise ValueError(
            f"The reply {text.strip()!r} does not contain the phrase {phrase!r}. Choose a phrase "
            "that is part of the reply, with answer.phrase (phrase= in Python)."
        )
    start, end = span
    first_token = offsets.index(max(offset for offset in offsets if offset <= start))
    stop_token = next(index for index, offset in enumerate(offsets) if offset >= end)
    return range(first_token, stop_token)


def compute_token_offsets(inputs: LanguageInputs, ids: list[int]) -> list[int]:
    """Return the number of characters in the first n tokens, for n from 0 to `len(ids)`.

    One character can take several tokens. It counts only when it is complete; until then it decodes
    to the replacement character.
    """
    return [len(inputs.decode(ids[:count]).rstrip("\ufffd")) for count in range(len(ids) + 1)]


def _find_consecutive_runs(indices: Sequence[int]) -> list[tuple[int, int]]:
    """Return the first and last index of each run of consecutive values in sorted indices."""
    firsts = [index for index in indices if index - 1 not in indices]
    lasts = [index for index in indices if index + 1 not in indices]
    return list(zip(firsts, lasts, strict=True))
