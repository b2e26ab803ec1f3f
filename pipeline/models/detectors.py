"""Object detectors, asked whether something is still found where it was."""

from abc import abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, NamedTuple

import torch
from torch import Tensor, nn
from torchvision.ops import box_convert, box_iou

from pipeline.errors import UsageError
from pipeline.models.questions import (
    Question,
    QuestionCountError,
    QuestionNetwork,
    get_network_class_name,
)
from pipeline.system.error_messages import translate_errors


@dataclass(frozen=True, eq=False, kw_only=True)
class BoxQuestion(Question):
    """Is there still something of `label` in `box_4` (left, top, right, bottom in pixels of the
    model's input)? `prompt`: what a detector that takes words is told to look for."""

    box_4: Tensor
    label: int
    prompt: str = ""


class Proposals(NamedTuple):
    """What a detector finds in one image: boxes (P, 4) in pixels of its input, the probability of
    `label_P` in each, the surest first."""

    box_P4: Tensor
    p_P: Tensor
    label_P: Tensor


class Detector(QuestionNetwork):
    """v = max over all it finds of IoU(box, found) * p(class of the box); 0 where it finds nothing.

    `prompted`: whether it has to be told what to look for.
    """

    answer_kind: ClassVar[str] = "box"
    needs_prompt: ClassVar[bool] = False

    @property
    def n_classes(self) -> int | None:
        """As far as it is known."""
        return None

    @abstractmethod
    def detect(self, x_BCHW: Tensor, least: float, prompt: str = "") -> list[Proposals]:
        """What each image holds with a probability of `least` or more."""


def compute_box_values(box_BP4: Tensor, p_BP: Tensor, questions: Sequence[BoxQuestion]) -> Tensor:
    """v (B,) of proposals, p the probability of each question's class."""
    asked_B4 = torch.stack([one.box_4 for one in questions])
    iou_XB = box_iou(box_BP4.float().flatten(0, 1), asked_B4)
    iou_BP = iou_XB.unflatten(0, p_BP.shape).diagonal(dim1=0, dim2=2).T
    return (iou_BP * p_BP.float()).amax(1)


def select_confident_proposals(
    box_P4: Tensor, p_P: Tensor, label_P: Tensor, least: float
) -> Proposals:
    """Those of a probability of `least` or more, in order."""
    order_P = p_P.argsort(descending=True, stable=True)
    order_P = order_P[p_P[order_P] >= least]
    return Proposals(box_P4[order_P], p_P[order_P], label_P[order_P])


class TransformersDetector(Detector):
    """DETR, Conditional, Deformable and RT-DETR, D-FINE, YOLOS: every query is a proposal, for each
    class."""

    max_trial_side = 256

    @property
    def n_classes(self) -> int | None:
        """Those with names."""
        network: Any = self.network
        return network.config.num_labels

    def detect(self, x_BCHW: Tensor, least: float, prompt: str = "") -> list[Proposals]:
        """See `Detector`; of classes that exclude each other the surest of each query."""
        box_BQ4, p_BQK, exclusive = self._read(x_BCHW, prompt)
        found = []
        for box_Q4, p_QK in zip(box_BQ4, p_BQK, strict=True):
            if exclusive:
                found.append(select_confident_proposals(box_Q4, *p_QK.max(1), least))
                continue
            queries, classes = p_QK.shape
            label_P = torch.arange(classes, device=p_QK.device).repeat(queries)
            box_P4 = box_Q4.repeat_interleave(classes, 0)
            found.append(select_confident_proposals(box_P4, p_QK.flatten(), label_P, least))
        return found

    def values(self, x_BCHW: Tensor, questions: Sequence[BoxQuestion]) -> Tensor:
        """See `Detector`."""
        if len({one.prompt for one in questions}) > 1:
            raise QuestionCountError("one batch, several prompts")
        box_BQ4, p_BQK, _ = self._read(x_BCHW, questions[0].prompt)
        label_B = torch.tensor([one.label for one in questions], device=x_BCHW.device)
        p_BQ = p_BQK.gather(2, label_B[:, None, None].expand(-1, p_BQK.shape[1], 1))[..., 0]
        return compute_box_values(box_BQ4, p_BQ, questions)

    def compute_trial_values(self, x_BCHW: Tensor) -> Tensor:
        """The mean probability of all queries and classes."""
        return self._read(x_BCHW, "an object.")[1].mean((1, 2))

    def _read(self, x_BCHW: Tensor, prompt: str) -> tuple[Tensor, Tensor, bool]:
        """Boxes (B, Q, 4) in pixels, probabilities (B, Q, K), and whether classes exclude each
        other. They do where there is one more than the model has names: it means nothing."""
        network: Any = self.network
        given = network(pixel_values=x_BCHW)
        if not hasattr(given, "pred_boxes"):
            raise UsageError(
                f"model: {get_network_class_name(network)} gives no boxes with classes"
            )
        logits_BQK = given.logits.float()
        exclusive = logits_BQK.shape[-1] == network.config.num_labels + 1
        p_BQK = logits_BQK.softmax(-1)[..., :-1] if exclusive else logits_BQK.sigmoid()
        return _in_pixels(given.pred_boxes, x_BCHW), p_BQK, exclusive


def _in_pixels(share_BQ4: Tensor, x_BCHW: Tensor) -> Tensor:
    """Corners of boxes that are given by middle, width and height as shares of these images."""
    height, width = x_BCHW.shape[-2:]
    unit_4 = x_BCHW.new_tensor([width, height, width, height], dtype=torch.float32)
    return box_convert(share_BQ4.float(), "cxcywh", "xyxy") * unit_4


class TokenizedPrompt(NamedTuple):
    """A prompt as a network reads it for one image: tokens (T, L), and the phrase that each of a
    box's logits is about, -1 for none."""

    tokens: dict[str, Tensor]
    phrase_K: Tensor


class PromptedDetector(TransformersDetector):
    """Grounding DINO and OWL-ViT: classes are the phrases of the prompt, in their order; a phrase
    is as probable as its surest word."""

    needs_prompt: ClassVar[bool] = True
    max_trial_side = None

    def __init__(self, network: nn.Module):
        super().__init__(network)
        self._known: dict[Any, TokenizedPrompt] = {}

    def _read(self, x_BCHW: Tensor, prompt: str) -> tuple[Tensor, Tensor, bool]:
        key = (prompt, x_BCHW.device)
        if key not in self._known:
            self._known[key] = _words(self.network, prompt, x_BCHW.device)
        words = self._known[key]
        tokens = {name: one.repeat(len(x_BCHW), 1) for name, one in words.tokens.items()}
        given = self.network(pixel_values=x_BCHW, **tokens)
        p_BQK = given.logits.float().sigmoid()[..., : len(words.phrase_K)]
        each = [p_BQK[..., words.phrase_K == i].amax(-1) for i in range(len(split_prompt(prompt)))]
        return _in_pixels(given.pred_boxes, x_BCHW), torch.stack(each, -1), False


def split_prompt(prompt: str) -> list[str]:
    """What is looked for: `a cat. a dog.` is two things."""
    return [one.strip().lower() for one in prompt.split(".") if one.strip()]


def _words(network: Any, prompt: str, device: torch.device) -> TokenizedPrompt:
    """As the model's own processor prepares them."""
    import transformers

    place, texts = network.config.name_or_path, split_prompt(prompt)
    with translate_errors(f"answer.prompt: {place!r} has no tokenizer"):
        tokenizer: Any = transformers.AutoTokenizer.from_pretrained(place, trust_remote_code=False)
    if network.config.model_type in ("owlvit", "owlv2"):  # each phrase is a text
        tokens = tokenizer(texts, padding="max_length", truncation=True, return_tensors="pt")
        phrase_K = torch.arange(len(texts))
    else:  # all are one, and what a box is about is said word by word
        text = ". ".join(texts) + "."
        tokens = tokenizer(text, return_tensors="pt", return_special_tokens_mask=True)
        around_L = tokens.pop("special_tokens_mask")[0].bool()
        ends_L = tokens["input_ids"][0] == tokenizer.convert_tokens_to_ids(".")
        apart_L = ends_L | around_L  # a word that it does not know is one all the same
        phrase_K = torch.where(apart_L, -1, ends_L.cumsum(0))
    return TokenizedPrompt(
        {name: one.to(device) for name, one in tokens.items()}, phrase_K.to(device)
    )
