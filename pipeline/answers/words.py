"""Words of a vision-language model's answer: how probable are they still?"""

import json
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, ClassVar, NamedTuple

import torch
from torch import Tensor

from pipeline.answers import AnswerInput
from pipeline.components import limits
from pipeline.components.limits import at_least, inside, setting
from pipeline.data.labels import PHRASE_SEPARATOR, find_phrase_span
from pipeline.errors import UsageError
from pipeline.models import Model
from pipeline.models.language import DEFAULT_PROMPT, WordsQuestion
from pipeline.models.language_inputs import LanguageInputs


class Dialogue(NamedTuple):
    """`reply` and `phrase`: None for the model's own, and for all of it."""

    prompt: str
    reply: str | None
    phrase: str | None


@dataclass(frozen=True, kw_only=True)
class Words:
    """Which words: those of `phrase` in the answer to `prompt`, as given or as a sample's json
    says."""

    component_id: ClassVar[str] = "pipeline.answers.words.Words"

    # the question; null: json.prompt of the sample (target=label), or else "Describe the image."
    prompt: str | None = None
    # part of the answer that is explained; null: json.phrase (target=label), or else all of it
    phrase: str | None = None
    # the answer; null: the model's own (target=prediction), or json.answer (target=label)
    reply: str | None = None
    longest: int = setting(64, at_least(1))  # tokens of the model's own answer
    # only tokens that the image makes more probable by this, which leaves out words like "the"
    # (EAGLE: 0.2); null: all
    gain: float | None = setting(None, inside(0, 1))

    version: ClassVar[int] = 2
    kind: ClassVar[str] = "words"
    members: ClassVar[tuple[str, ...]] = ("json",)

    def __post_init__(self):
        limits.check_limits(self, "answer")

    def question(self, model: Model, whole: AnswerInput) -> WordsQuestion:
        """Raises ValueError where the answer does not hold the phrase, or nothing."""
        network: Any = model.module
        asked = self._asked(whole)
        prompt = network.prompt(asked.prompt, whole.image_CHW[None])
        if asked.reply is None:
            ids = network.reply(whole.image_CHW, prompt, self.longest)
        else:
            ids = network.inputs.tokens(asked.prompt, asked.reply)
        said, ends = network.inputs.words(ids), compute_token_offsets(network.inputs, ids)
        if not set(ids).isdisjoint(network.marks):
            raise ValueError(f"the answer {asked.reply!r} holds the model's mark of an image")
        if not said.strip():
            raise ValueError(f"the answer to {asked.prompt!r} is empty; ask something else")
        chosen = find_phrase_tokens(said, ends, asked.phrase)
        heard_T = torch.tensor(ids[: chosen[-1] + 1])  # what is said later changes nothing
        posed = WordsQuestion(prompt=prompt, reply_T=heard_T, chosen=tuple(chosen))
        if self.gain is not None:
            posed = self._seen(network, posed, whole.image_CHW)
        runs = _runs(posed.chosen)
        columns = {
            "answer": self.kind,
            "prompt": asked.prompt,
            "reply": said.strip(),
            "phrase": PHRASE_SEPARATOR.join(
                said[ends[first] : ends[last + 1]].strip() for first, last in runs
            ),
            "span": [end for run in runs for end in run],
        }
        return replace(posed, columns=columns)

    def _seen(self, network: Any, posed: WordsQuestion, image_CHW: Tensor) -> WordsQuestion:
        """About the words that owe their probability to the image."""
        both_BCHW = torch.stack([image_CHW, torch.zeros_like(image_CHW)])
        seen_T, unseen_T = network.probabilities(both_BCHW, [posed] * 2)[0]
        gained = (seen_T - unseen_T > self.gain).tolist()
        if not any(gained):
            raise ValueError(f"no word gains more than answer.gain={self.gain} from the image")
        chosen = tuple(one for one, seen in zip(posed.chosen, gained, strict=True) if seen)
        return replace(posed, chosen=chosen)

    def _asked(self, whole: AnswerInput) -> Dialogue:
        """What the settings say, and the sample."""
        if whole.target not in ("prediction", "label"):
            raise UsageError(
                f"target={whole.target}: words are no classes; use target=prediction for the "
                "model's own answer, target=label for that of the data set"
            )
        if whole.target == "prediction" or self.reply is not None:
            return Dialogue(self.prompt or DEFAULT_PROMPT, self.reply, self.phrase)
        if whole.sample is None:
            raise UsageError("target: labelled answers are of a data set's samples")
        found = json.loads(whole.sample.members.get("json") or "{}")
        if not isinstance(found, dict) or not isinstance(found.get("answer"), str):
            raise ValueError(
                f"{whole.sample.key}: its json holds no text 'answer', which target=label explains"
            )
        prompt, phrase = self.prompt or found.get("prompt"), self.phrase or found.get("phrase")
        return Dialogue(prompt or DEFAULT_PROMPT, found["answer"], phrase)


def find_phrase_tokens(said: str, ends: Sequence[int], phrase: str | None) -> range:
    """Tokens of a phrase in what was said, all without one; `ends`: see `ends_of`. Raises
    ValueError where it is not there."""
    found = find_phrase_span(said, said if phrase is None else phrase)
    if found is None:
        raise ValueError(f"the answer does not hold the phrase {phrase!r}: {said.strip()!r}")
    start, end = found
    first = ends.index(max(one for one in ends if one <= start))
    return range(first, next(count for count, one in enumerate(ends) if one >= end))


def compute_token_offsets(inputs: LanguageInputs, ids: list[int]) -> list[int]:
    """Characters that so many tokens have said; several may make one, a mark until then."""
    return [len(inputs.words(ids[:count]).rstrip("\ufffd")) for count in range(len(ids) + 1)]


def _runs(tokens: Sequence[int]) -> list[tuple[int, int]]:
    """First and last of those that stand side by side."""
    firsts = [one for one in tokens if one - 1 not in tokens]
    return list(zip(firsts, [one for one in tokens if one + 1 not in tokens], strict=True))
