"""The base class of the estimates of the passes and the memory that a study's work needs."""

from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from ....data import SampleRef
from ....inference.game.pass_sample import PassSample
from ....inference.masking import Masking, count_image_tokens
from .base import RequestedRows, Work


class Forecast(Protocol):
    """The cost of the rows that an image lacks. `WorkCosts.forecast_image` returns it."""

    def describe_saving(self) -> str:
        """Name a setting that would save many forward passes, or return an empty text."""
        ...

    def divide_forwards(self) -> Mapping[Masking, float]:
        """Divide the image's estimated forward passes among the maskings that they run under."""
        ...

    def sample_passes(self, refs: Sequence[SampleRef]) -> PassSample | None:
        """Prepare the readable images for timing, or return None if they cannot be timed."""
        ...


@dataclass(frozen=True)
class WorkCosts[StudyWork: Work]:
    """The expected forward passes and memory, from which a run plans its workers and its time.

    A study with estimates of its own returns a subclass from its `build_costs`.
    """

    work: StudyWork

    def forecast_image(self, requested: RequestedRows, known: RequestedRows) -> Forecast | None:
        """Return the forecast for an image's rows and stored orders. Only the main job has one."""
        return None

    def estimate_forwards(self, requested: RequestedRows, known: Container[Any]) -> int:
        """Estimate the cost of one image.

        The unit is a forward pass. `known` holds the requested rows that can reuse stored values.
        """
        return self.work.forwards_per_row * len(requested)

    def find_kept_heatmaps(self, image_keys: Sequence[str]) -> dict[str, list[bool]]:
        """Find the images whose heatmaps are on disk already, and thus cost no forward pass.

        Returns:
            For the key of each result (a method under a metric), one flag for each image. A result
            whose method keeps no heatmaps may be left out.
        """
        return {}

    def estimate_worker_bytes(self) -> int:
        """Estimate the memory that a worker needs besides its model, once it gets an image.

        A host gives images only to as many of its workers as its free memory allows.
        """
        return 0

    @property
    def can_share_gpu(self) -> bool:
        """Whether the engine can split all work on a GPU until it fits a part of the memory."""
        return False

    def measure_smallest_request(self) -> tuple[int, int]:
        """Measure the smallest request that an image sends to the engine. It may run the model.

        The result determines how many images must be in progress at once to fill a batch.

        Returns:
            The number of samples in the request, and the number of tokens per sample.
        """
        return 1, count_image_tokens(self.work.model)
