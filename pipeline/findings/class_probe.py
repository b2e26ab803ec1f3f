"""Run the model on edited images through the engine, and read its response to one class."""

from dataclasses import dataclass, field

import torch
from torch import Tensor

from ..engine import ForwardCounter, ObjectRows, Request
from ..engine.device import to_device, to_host
from ..game.session import EngineCoroutine
from ..masking import WholeImageProgram
from ..models import Model
from ..players import View
from ..report.encoding import encode_rgb_image
from ..studies.work import Row
from .cues import compute_background_colour


@dataclass(frozen=True)
class ForwardProgram(WholeImageProgram):
    """An engine program that runs a plain forward pass. Each row is an image (C, H, W).

    Attributes:
        features: Whether to return the features before the classifier instead of the logits.
    """

    features: bool = False

    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> Tensor:
        """Return the logits or the flattened features of each image, in float32 on the CPU."""
        images_BCHW = torch.stack([image_CHW for piece in pieces for image_CHW in piece])
        forward = model.encode if self.features else model.logits
        with torch.inference_mode():
            outputs_BD = forward(to_device(images_BCHW, model.device).to(model.dtype))
        spent(len(images_BCHW))
        return to_host(outputs_BD.flatten(1).float())


@dataclass
class ClassProbe:
    """A helper that measures a model's response to one class in edited images, and its cost.

    All methods first clip the pixels to the range that a real image can have. The methods that run
    the model are coroutines for the engine, so call them with `yield from`.

    Attributes:
        model: The classifier.
        target: The class whose response is measured.
        cost: The columns `evaluations` and `seconds`, summed over all calls so far.
    """

    model: Model
    target: int
    cost: Row = field(default_factory=lambda: {"evaluations": 0, "seconds": 0.0})

    def run_model(self, pixels_BCHW: Tensor, *, features: bool = False) -> EngineCoroutine[Tensor]:
        """Run a forward pass and add it to `cost`.

        Args:
            pixels_BCHW: Normalised images.
            features: Whether to return the features instead of the logits.

        Returns:
            The logits (B, K) or the features (B, D).
        """
        images = ObjectRows(list(self._clip_to_valid_range(pixels_BCHW)))
        outputs, seconds, *_ = yield Request(ForwardProgram(features), images)
        self.cost["evaluations"] += len(pixels_BCHW)
        self.cost["seconds"] += seconds
        return torch.stack(list(outputs))

    def classify(self, pixels_BCHW: Tensor) -> EngineCoroutine[tuple[list[bool], Tensor]]:
        """Measure how strongly the model predicts the target for each image.

        Args:
            pixels_BCHW: Normalised images.

        Returns:
            Whether the target is the top class of each image, and its log-odds (B,).
        """
        logits_BK = yield from self.run_model(pixels_BCHW)
        probability_B = self.model.probabilities(logits_BK.double())[:, self.target]
        is_top_class = (logits_BK.argmax(1) == self.target).tolist()
        return is_top_class, torch.logit(probability_B, 1e-6)

    def measure_mean_log_odds(self, pixels_BCHW: Tensor) -> EngineCoroutine[float]:
        """Average the target's log-odds over images.

        Args:
            pixels_BCHW: Normalised images.

        Returns:
            The mean log-odds.
        """
        _, log_odds_B = yield from self.classify(pixels_BCHW)
        return float(log_odds_B.mean())

    def measure_content(self, pixels_BCHW: Tensor) -> EngineCoroutine[float]:
        """Measure how much the model sees in images beyond their plain background colour.

        Args:
            pixels_BCHW: Normalised images.

        Returns:
            The median distance between the features of an image and of its background alone.
        """
        backgrounds_BCHW = compute_background_colour(pixels_BCHW).expand_as(pixels_BCHW)
        features_BD = yield from self.run_model(
            torch.cat([pixels_BCHW, backgrounds_BCHW]), features=True
        )
        image_features_BD, background_features_BD = features_BD.chunk(2)
        return float((image_features_BD - background_features_BD).norm(dim=1).median())

    def encode_for_report(self, pixels_BCHW: Tensor) -> list[str]:
        """Undo the normalisation of images and encode them for the HTML report.

        Args:
            pixels_BCHW: Normalised images.

        Returns:
            A data URL for each image.
        """
        return [
            encode_rgb_image(View(image_CHW, self.model.preprocessing).pixels_HWC / 255)
            for image_CHW in self._clip_to_valid_range(pixels_BCHW)
        ]

    def _clip_to_valid_range(self, pixels_BCHW: Tensor) -> Tensor:
        """Clip normalised pixels to the range between black and white."""
        return pixels_BCHW.clamp(self.model.normalise(0), self.model.normalise(1))
