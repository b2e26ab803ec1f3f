"""The images of a check, and the same ones read otherwise: in reverse colours, normalised or
cropped in another way."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple, cast

import torch
from timm.data import (
    IMAGENET_DEFAULT_MEAN,
    IMAGENET_DEFAULT_STD,
    IMAGENET_INCEPTION_MEAN,
    IMAGENET_INCEPTION_STD,
    OPENAI_CLIP_MEAN,
    OPENAI_CLIP_STD,
)
from torch import Tensor

from pipeline.answers import Answer, AnswerInput, AnswerTarget
from pipeline.data import Sample
from pipeline.data.images import read_sample_image
from pipeline.models import ImagePreprocessor, Model
from pipeline.models.questions import YES_CLASS, Question, convert_value_to_logits
from pipeline.report.tables import format_text_table

Normalisation = tuple[tuple[float, ...], tuple[float, ...]]
"""Mean and standard deviation of each channel."""
NORMALISATIONS: dict[str, Normalisation] = {
    "mean 0.5, std 0.5": (IMAGENET_INCEPTION_MEAN, IMAGENET_INCEPTION_STD),
    "ImageNet's": (IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD),
    "CLIP's": (OPENAI_CLIP_MEAN, OPENAI_CLIP_STD),
    "none, 0 to 1": ((0.0,) * 3, (1.0,) * 3),
}
DRAWS, TIE = 10_000, 1e-4
"""Random signs drawn; mean gains closer than that are equal."""
FEWEST = 5
"""Images from which on a share of signs can be below LEVEL."""
LEVEL = 0.05
"""Share of random signs whose mean gain may reach the one found."""
CROPS = (
    {"crop_pct": 1.0, "crop_mode": "center"},
    {"crop_pct": 1.0, "crop_mode": "squash"},
    {"crop_pct": 1.0, "crop_mode": "border"},
    {"crop_pct": 0.875, "crop_mode": "center"},
    {"interpolation": "bilinear"},
    {"interpolation": "bicubic"},
)
"""Other ways to prepare images, in timm's words."""
BGR = "the weights may expect BGR; flip their first convolution's input channels"


@dataclass(frozen=True, kw_only=True)
class CheckBatch:
    """The images of a check: normalised, on the host, their samples, and their labels, -1 where
    there is none. `answer`, `target`: what is explained of them where it is no class."""

    model: Model
    x_BCHW: Tensor
    labels_B: Tensor
    samples: Sequence[Sample] = ()
    answer: Answer | None = None
    target: AnswerTarget = "prediction"

    def logits(self, x_BCHW: Tensor) -> Tensor:
        """Logits (B, K), float32, on the host; one image at a time, whatever its size. Where no
        class is explained, those of no and yes to each image's own question."""
        asked = self.asked if x_BCHW is self.x_BCHW else self._posed(x_BCHW)
        found, network = list[Tensor](), cast(Any, self.model.module)
        with torch.no_grad():
            for x_1CHW, one in zip(x_BCHW.split(1), asked, strict=True):
                if isinstance(one, ValueError):
                    found.append(convert_value_to_logits(torch.zeros(1)))
                    continue
                with nullcontext() if one is None else network.use_questions([one]):
                    x_1CHW = x_1CHW.to(self.model.device, self.model.dtype)
                    found.append(self.model.logits(x_1CHW).float().cpu())
        return torch.cat(found)

    @cached_property
    def asked(self) -> Sequence[Question | ValueError | None]:
        """About each image, or why nothing can be; None for a class."""
        return self._posed(self.x_BCHW)

    def _posed(self, x_BCHW: Tensor) -> Sequence[Question | ValueError | None]:
        if self.answer is None:
            return [None] * len(x_BCHW)
        found = list[Question | ValueError | None]()
        for image_CHW, sample in zip(x_BCHW, self.samples, strict=True):
            image_CHW = image_CHW.to(self.model.device, self.model.dtype)
            try:
                with torch.no_grad():
                    whole = AnswerInput(image_CHW, sample, self.target)
                    found.append(self.answer.question(self.model, whole))
            except ValueError as error:
                found.append(error)
        return found

    @property
    def normalisation(self) -> Normalisation:
        """The model's."""
        known = self.model.preprocessing
        return tuple(known["mean"]), tuple(known["std"])

    def renormalise(self, normalisation: Normalisation, *, bgr: bool = False) -> Tensor:
        """The same pixels, normalised otherwise, their channels in reverse order with `bgr`."""
        old_mean, old_std, mean, std = (
            torch.tensor(values)[:, None, None] for values in (*self.normalisation, *normalisation)
        )
        pixels_BCHW = self.x_BCHW * old_std + old_mean
        return ((pixels_BCHW.flip(1) if bgr else pixels_BCHW) - mean) / std

    def prepared(self, changes: Mapping[str, Any]) -> Tensor:
        """The images, prepared with other settings."""
        known = self.model.preprocessing
        made, channels = ImagePreprocessor({**known, **changes}), known["input_size"][0]
        return torch.stack([made(read_sample_image(sample, channels)) for sample in self.samples])


class ImageScores(NamedTuple):
    """Of each image the log-probability that counts, and whether the prediction is right; None
    where nobody says."""

    log_p_B: Tensor
    right_B: Tensor | None

    def cells(self) -> list[str]:
        """Accuracy and mean probability."""
        right = "-" if self.right_B is None else f"{float(self.right_B.double().mean()):.3f}"
        return [right, f"{float(self.log_p_B.exp().mean()):.3f}"]


def compare_preprocessing(checked: CheckBatch, logits_BK: Tensor) -> tuple[str, list[str]]:
    """A table of the same pictures read otherwise, and what speaks against the settings: by the
    probability of the label (that of the labelled answer) or, where there is none, of the
    prediction, which tells of reversed colours alone."""
    labels_B = checked.labels_B
    known_B = (labels_B >= 0) & (labels_B < logits_BK.shape[1])
    labelled = bool(known_B.any()) if checked.answer is None else checked.target == "label"

    def scored(logits_BK: Tensor) -> ImageScores:
        log_p_BK = logits_BK.log_softmax(1)
        if checked.answer is not None:
            return ImageScores(log_p_BK[:, YES_CLASS], None)
        if not labelled:
            return ImageScores(log_p_BK.amax(1), None)
        log_p_BK, own_B = log_p_BK[known_B], labels_B[known_B]
        return ImageScores(log_p_BK.gather(1, own_B[:, None])[:, 0], log_p_BK.argmax(1) == own_B)

    plain = scored(logits_BK)
    cells, doubts = [["as configured", *plain.cells(), "-"]], []

    def added(name: str, x_BCHW: Tensor) -> tuple[ImageScores, float]:
        found = scored(checked.logits(x_BCHW))
        p = compute_sign_flip_p_value(found.log_p_B - plain.log_p_B)
        cells.append([name, *found.cells(), f"{p:.3f}"])
        return found, p

    for name, x_BCHW in _readings(checked, labelled):
        if added(name, x_BCHW)[1] < LEVEL:
            fix = BGR if name == "BGR" else "check model.preprocessing.mean and .std"
            doubts.append(f"pixels read otherwise ({name}) do better: {fix}")
    if plain.right_B is not None:
        crops = {name: added(name, x_BCHW)[0] for name, x_BCHW in _crops(checked)}
        doubts += _better(plain, crops)
    whose = "label" if labelled else "prediction"
    return format_text_table(
        ["pixels read", "accuracy", f"p of {whose}", "better by chance"], cells
    ), doubts


def _readings(checked: CheckBatch, labelled: bool) -> Iterator[tuple[str, Tensor]]:
    if checked.x_BCHW.shape[1] != 3:
        return
    yield "BGR", checked.renormalise(checked.normalisation, bgr=True)
    for name, given in NORMALISATIONS.items():
        if labelled and given != checked.normalisation:
            yield name, checked.renormalise(given)


def _crops(checked: CheckBatch) -> Iterator[tuple[str, Tensor]]:
    """By the settings that differ from the model's."""
    known = checked.model.preprocessing
    for way in CROPS:
        if changes := {name: value for name, value in way.items() if known[name] != value}:
            yield " ".join(f"{k}={v}" for k, v in changes.items()), checked.prepared(changes)


def _better(plain: ImageScores, crops: Mapping[str, ImageScores]) -> list[str]:
    """The best crop, where it is clearly better: it gets more images right, and no random signs
    make any of the crops as good."""
    gains_NB = torch.stack([one.log_p_B - plain.log_p_B for one in crops.values()])
    name = list(crops)[int(gains_NB.mean(1).argmax())]
    before, after = (int(one.right_B.sum()) for one in (plain, crops[name]))  # type: ignore[union-attr]
    if after <= before or compute_sign_flip_p_value(gains_NB) >= LEVEL:
        return []
    settings = " ".join(f"model.preprocessing.{one}" for one in name.split())
    return [
        f"another crop does better: {after} instead of {before} of {gains_NB.shape[1]} images are "
        f"seen as their class with {settings}"
    ]


def compute_sign_flip_p_value(gains_B: Tensor) -> float:
    """Share of random signs under which the mean gain is as large: the one-sided p-value that gains
    are symmetric around 0. Of several ways (N, B), that the best of them is as good."""
    generator, gains_NB = torch.Generator().manual_seed(0), torch.atleast_2d(gains_B.double())
    signs_RB = torch.randint(0, 2, (DRAWS, gains_NB.shape[1]), generator=generator).double() * 2 - 1
    best_R = (signs_RB @ gains_NB.T / gains_NB.shape[1]).amax(1)
    return float((best_R >= gains_NB.mean(1).max() - TIE).double().mean())
