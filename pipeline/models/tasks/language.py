"""Explain vision-language models: how probable are the chosen tokens of a reply?

The suffix Q counts the distinct questions in a batch, K the sequence positions whose logits are
read, T the tokens of a reply, and V the vocabulary.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, ClassVar

import torch
from torch import Tensor
from torch.nn.utils.rnn import pad_sequence

from ...core.system.devices import to_device
from ...core.system.signatures import read_parameters
from ..map_layouts import ImageTokenLayout
from ..questions import Question, QuestionNetwork
from .language_inputs import LanguageInputs, Prompt

IMAGE_TOKEN_CONFIG_KEYS = (
    "image_token_id",
    "image_token_index",
    "video_token_id",
    "video_token_index",
)
"""The keys under which a configuration stores the IDs of the placeholder tokens for images."""
DEFAULT_PROMPT = "Describe the image."


@dataclass(frozen=True, eq=False, kw_only=True)
class WordsQuestion(Question):
    """How probable are the chosen tokens of a reply, each given the tokens before it?

    `chosen` holds indices into the token IDs `reply_T`.
    """

    prompt: Prompt
    reply_T: Tensor
    chosen: tuple[int, ...]


class LanguageModel(QuestionNetwork):
    """A language model whose value is the mean of p(token | image, prompt, the reply so far).

    The mean is over the question's chosen tokens, which are all scored in one forward pass.
    Sequences of different lengths are padded on the right, where causal attention cannot see them.

    The tokens before the image are computed again in every pass. In Qwen2-VL they are 15 of 292
    tokens, and caching their keys took as long as computing them.
    """

    answer_kind: ClassVar[str] = "words"

    def __init__(self, network: Any, processor: Any):
        super().__init__(network)
        self.inputs = LanguageInputs(processor)
        token_ids = (getattr(network.config, key, None) for key in IMAGE_TOKEN_CONFIG_KEYS)
        self.image_token_ids = sorted({token_id for token_id in token_ids if token_id is not None})
        self._can_select_logits = "logits_to_keep" in read_parameters(network.forward)

    def compute_values(self, x_BCHW: Tensor, questions: Sequence[WordsQuestion]) -> Tensor:
        """Return the mean probability of each question's chosen tokens.

        A question holds one image's prompt, a reply, and the tokens of the reply to explain.
        """
        probability_BK, is_chosen_BK = self.compute_token_probabilities(x_BCHW, questions)
        return (probability_BK * is_chosen_BK).sum(1) / is_chosen_BK.sum(1)

    def compute_token_probabilities(
        self, x_BCHW: Tensor, questions: Sequence[WordsQuestion]
    ) -> tuple[Tensor, Tensor]:
        """Compute the probability of the tokens at every position that any question has chosen.

        It returns the probabilities (B, K), in float32 whatever the network's dtype, and a mask
        (B, K) of the positions that each image's own question has chosen.
        """
        device = x_BCHW.device
        distinct_questions, question_index_B = _deduplicate_questions(questions)
        question_index_B = to_device(question_index_B, device)
        positions_K, is_chosen_QK = _find_predicting_positions(distinct_questions)
        positions_K = to_device(positions_K, device)
        text_inputs = {
            name: to_device(tensor_QL, device)[question_index_B]
            for name, tensor_QL in _build_padded_inputs(distinct_questions).items()
        }
        next_token_BK = text_inputs["input_ids"][:, positions_K + 1]
        logits_BKV = self._compute_logits(x_BCHW, text_inputs, questions[0].prompt, positions_K)
        token_logit_BK = logits_BKV.gather(2, next_token_BK[..., None])[..., 0]
        probability_BK = (token_logit_BK - logits_BKV.logsumexp(2)).exp()
        return probability_BK, to_device(is_chosen_QK, device)[question_index_B]

    def compute_trial_values(self, x_BCHW: Tensor) -> Tensor:
        """Return the probability of the most likely first token after the default prompt."""
        prompt = self.build_prompt(DEFAULT_PROMPT, x_BCHW)
        prompt_inputs = {
            "input_ids": prompt.ids_L,
            "attention_mask": torch.ones_like(prompt.ids_L),
            **prompt.token_types,
        }
        text_inputs = {
            name: to_device(tensor_L, x_BCHW.device).expand(len(x_BCHW), -1)
            for name, tensor_L in prompt_inputs.items()
        }
        last_position_1 = to_device(torch.tensor([len(prompt.ids_L) - 1]), x_BCHW.device)
        logits_B1V = self._compute_logits(x_BCHW, text_inputs, prompt, last_position_1)
        return logits_B1V[:, 0].softmax(1).amax(1)

    def locate_image_tokens(self, x_BCHW: Tensor) -> ImageTokenLayout | None:
        """Return the layout of the image's tokens, or None unless they form one contiguous grid."""
        default_prompt = self.build_prompt(DEFAULT_PROMPT, x_BCHW)
        positions = self._find_image_positions(default_prompt)
        n_tokens = len(positions)
        height, width = x_BCHW.shape[-2:]
        n_rows = round((n_tokens * height / width) ** 0.5)
        if not n_rows or n_tokens % n_rows or positions[-1] - positions[0] + 1 != n_tokens:
            return None

        def find_starts(batch_size: int) -> list[int]:
            """Return the position of the first image token for each current question."""
            prompts = [question.prompt for question in self.current_questions] or [default_prompt]
            starts = [self._find_image_positions(prompt)[0] for prompt in prompts]
            return starts * batch_size if len(starts) == 1 else starts

        return ImageTokenLayout((n_rows, n_tokens // n_rows), find_starts)

    def build_prompt(self, text: str, x_BCHW: Tensor) -> Prompt:
        """Tokenize a prompt together with the placeholder tokens for an image.

        It returns the prompt in the model's chat template. Its tensors are on the CPU and are
        cached, so do not write to them.
        """
        return self.inputs.prompt(text, *x_BCHW.shape[-2:])

    def generate_reply(self, x_CHW: Tensor, prompt: Prompt, max_tokens: int) -> list[int]:
        """Generate the model's own reply by greedy decoding.

        It returns the token IDs of the reply, without end-of-sequence tokens at its end. It may be
        empty.
        """
        from transformers import GenerationConfig

        network: Any = self.network
        device = x_CHW.device
        end_token_ids = self._get_end_token_ids()
        pad_token_id = network.generation_config.pad_token_id
        config = GenerationConfig(
            max_new_tokens=max_tokens,
            do_sample=False,
            num_beams=1,
            repetition_penalty=1.0,
            suppress_tokens=self.image_token_ids or None,
            eos_token_id=sorted(end_token_ids) or None,
            pad_token_id=min(end_token_ids, default=0) if pad_token_id is None else pad_token_id,
            bos_token_id=network.generation_config.bos_token_id,
        )
        ids_1L = to_device(prompt.ids_L[None], device)
        (sequence_L,) = network.generate(
            input_ids=ids_1L,
            attention_mask=torch.ones_like(ids_1L),
            pixel_values=self.inputs.arrange_pixels(x_CHW[None]),
            generation_config=config,
            **{
                name: to_device(types_L[None], device)
                for name, types_L in prompt.token_types.items()
            },
            **{name: to_device(tensor, device) for name, tensor in prompt.image_metadata.items()},
        )
        reply_ids = sequence_L[ids_1L.shape[1] :].tolist()
        while reply_ids and reply_ids[-1] in end_token_ids:
            reply_ids.pop()
        return reply_ids

    def _get_end_token_ids(self) -> set[int]:
        """Return the end-of-sequence tokens of the generation config, or else of the tokenizer."""
        network: Any = self.network
        token_ids = network.generation_config.eos_token_id
        if token_ids is None:
            token_ids = self.inputs.tokenizer.eos_token_id
        if not isinstance(token_ids, list | tuple):
            token_ids = [token_ids]
        return {int(token_id) for token_id in token_ids if token_id is not None}

    def _find_image_positions(self, prompt: Prompt) -> list[int]:
        """Return the positions of the image's placeholder tokens in a prompt."""
        image_token_ids = torch.tensor(self.image_token_ids, device=prompt.ids_L.device)
        return torch.isin(prompt.ids_L, image_token_ids).nonzero()[:, 0].tolist()

    def _compute_logits(
        self, x_BCHW: Tensor, text_inputs: dict[str, Tensor], prompt: Prompt, positions_K: Tensor
    ) -> Tensor:
        """Run the network, and return its logits (B, K, V) at the positions, in float32."""
        image_metadata = {
            name: to_device(tensor, x_BCHW.device).repeat(len(x_BCHW), *[1] * (tensor.ndim - 1))
            for name, tensor in prompt.image_metadata.items()
        }
        selection = {"logits_to_keep": positions_K} if self._can_select_logits else {}
        logits = self.network(
            pixel_values=self.inputs.arrange_pixels(x_BCHW),
            use_cache=False,
            **text_inputs,
            **image_metadata,
            **selection,
        ).logits
        return (logits if self._can_select_logits else logits[:, positions_K]).float()


def _deduplicate_questions(
    questions: Sequence[WordsQuestion],
) -> tuple[list[WordsQuestion], Tensor]:
    """Return the distinct questions of a batch, and each image's index (B,) among them.

    Most images of a batch are masked versions of the same image, and share its question.

    Questions (a prompt with a reply) are compared by identity, not by content.
    """
    distinct_questions = list(dict.fromkeys(questions))  # Questions are compared by identity.
    index_by_question = {question: index for index, question in enumerate(distinct_questions)}
    return distinct_questions, torch.tensor([index_by_question[question] for question in questions])


def _find_predicting_positions(questions: Sequence[WordsQuestion]) -> tuple[Tensor, Tensor]:
    """Return the positions (K,) whose logits predict a chosen token, and a mask (Q, K) of them.

    The logits at a position predict the token at the next position.
    """
    positions_by_question = [
        {len(question.prompt.ids_L) + index - 1 for index in question.chosen}
        for question in questions
    ]
    all_positions = sorted(set().union(*positions_by_question))
    is_chosen_QK = [
        [position in positions for position in all_positions] for positions in positions_by_question
    ]
    return torch.tensor(all_positions), torch.tensor(is_chosen_QK)


def _build_padded_inputs(questions: Sequence[WordsQuestion]) -> dict[str, Tensor]:
    """Return the network's text inputs (Q, L) for each question's prompt followed by its reply."""
    sequences = [torch.cat([question.prompt.ids_L, question.reply_T]) for question in questions]
    inputs = {"input_ids": sequences, "attention_mask": list(map(torch.ones_like, sequences))}
    for name in questions[0].prompt.token_types:
        inputs[name] = [
            _extend_token_types(question.prompt.token_types[name], question.reply_T)
            for question in questions
        ]
    return {name: pad_sequence(tensors, batch_first=True) for name, tensors in inputs.items()}


def _extend_token_types(prompt_types_L: Tensor, reply_T: Tensor) -> Tensor:
    """Append the token types of a reply to those of its prompt.

    Models use two conventions. Some mark image tokens with 1 and all text with 0. Others mark the
    whole prompt with 0, to attend to it in both directions, and the reply with 1.
    """
    reply_types_T = torch.full_like(reply_T, 0 if prompt_types_L.any() else 1)
    return torch.cat([prompt_types_L, reply_types_T.to(prompt_types_L.dtype)])
