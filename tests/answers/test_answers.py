"""When a network is not a classifier, each image in a batch gets its own question."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, ClassVar

import numpy as np
import pytest
import torch
from torch import Tensor, nn

from pipeline.answers import AnswerInput, check_answer_fits_model
from pipeline.api import explain
from pipeline.errors import UsageError
from pipeline.models import Model
from pipeline.models.classifier_head import split_classifier
from pipeline.models.questions import Question, QuestionNetwork

SIZE = 16


@dataclass(frozen=True, eq=False, kw_only=True)
class Grey(Question):
    """How white is the image at `place`?"""

    place: tuple[int, int]
    unit: Tensor


class Brightness(QuestionNetwork):
    """Answers by the pixel that it is asked about, and counts its batches."""

    answer_kind: ClassVar[str] = "grey"

    def __init__(self):
        super().__init__(nn.Linear(1, 1))
        self.batches: list[int] = []

    def compute_values(self, x_BCHW: Tensor, questions: Sequence[Grey]) -> Tensor:
        self.batches.append(len(x_BCHW))
        pixels = [
            x_CHW[0, *one.place] * one.unit for x_CHW, one in zip(x_BCHW, questions, strict=True)
        ]
        return torch.stack(pixels)

    def compute_trial_values(self, x_BCHW: Tensor) -> Tensor:
        return x_BCHW.mean((1, 2, 3))


@dataclass(frozen=True, kw_only=True)
class Whitest:
    """The image's whitest pixel."""

    version: ClassVar[int] = 1
    kind: ClassVar[str] = "grey"
    members: ClassVar[tuple[str, ...]] = ()

    def question(self, model: Model, whole: AnswerInput) -> Grey:
        if not whole.image_CHW.any():
            raise ValueError("all is black")
        place = divmod(int(whole.image_CHW[0].argmax()), SIZE)
        return Grey(
            place=place,
            unit=whole.image_CHW.max() / 0.75,
            columns={"answer": "grey", "reply": str(place)},
        )


def model() -> Model:
    known = {"input_size": (3, SIZE, SIZE), "mean": (0.0,) * 3, "std": (1.0,) * 3}
    return Model(module=Brightness().eval(), preprocessing=known, name="brightness")


def spots(*places: tuple[int, int]) -> Tensor:
    images_BCHW = torch.zeros(len(places), 3, SIZE, SIZE)
    for image_CHW, place in zip(images_BCHW, places, strict=True):
        image_CHW[:, *place] = 0.75
    return images_BCHW


@pytest.mark.parametrize("method", ["moxi_insertion", "moxi_deletion", "saliency", "rise"])
def test_each_image_is_asked_its_own_question(method):
    asked = model()
    places = [(1, 1), (1, 14), (14, 14)]
    found = explain(asked, spots(*places), method=method, grid=2, answer=Whitest())  # type: ignore[arg-type]
    assert [order[0] for order in found.order] == [0, 1, 3]
    assert [one["reply"] for one in found.said] == [str(place) for place in places]
    for curves in found.curves:
        for objective, curve in curves.items():
            ends = [0, 0.75] if objective == "insertion" else [0.75, 0]
            np.testing.assert_allclose(curve.probability[[0, -1]], ends, atol=1e-6)
    batches: Any = asked.module
    assert max(batches.batches) > 4  # more than one image's coalitions


def test_a_map_made_of_several_copies_is_about_its_own_question():
    """Smoothed Grad-CAM shows six copies of each image; two images share a request's batch."""
    places = [(1, 1), (14, 14)]
    found = explain(model(), spots(*places), method="smoothgrad", grid=2, answer=Whitest())  # type: ignore[arg-type]
    assert [order[0] for order in found.order] == [0, 3]


def test_an_image_without_an_answer_fails_alone():
    with pytest.raises(ValueError, match="all is black"):
        explain(model(), torch.zeros(3, SIZE, SIZE), method="saliency", answer=Whitest())  # type: ignore[arg-type]


def test_what_does_not_fit_is_said():
    classifier = nn.Sequential(nn.Flatten(), nn.Linear(3 * SIZE * SIZE, 2))
    plain = Model(module=classifier, preprocessing={"input_size": (3, SIZE, SIZE)}, name="plain")
    with pytest.raises(UsageError, match=r"plain is a classifier\. Remove the setting answer"):
        check_answer_fits_model(Whitest(), plain)
    with pytest.raises(UsageError, match=r"brightness is not a classifier\. Set answer=grey"):
        check_answer_fits_model(None, model())
    check_answer_fits_model(None, plain)


def test_an_asked_network_has_no_classifier_to_take_off():
    module = Brightness().eval()
    parts = split_classifier(module, torch.rand(1, 3, SIZE, SIZE))
    assert parts.body is module
