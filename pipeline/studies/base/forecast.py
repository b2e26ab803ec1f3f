"""What a study can tell about the cost of a run before it starts."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from ...data import SampleRef
    from ...inference.game.pass_sample import PassSample
    from ...inference.masking import Masking


class Forecast(Protocol):
    """The cost of the rows that an image lacks. `registry.build_forecast` returns it."""

    def describe_saving(self) -> str:
        """Name a setting that would save many forward passes, or return an empty text."""
        ...

    def divide_forwards(self) -> Mapping[Masking, float]:
        """Divide the image's estimated forward passes among the maskings that they run under."""
        ...

    def sample_passes(self, refs: Sequence[SampleRef]) -> PassSample | None:
        """Prepare the readable images for timing, or return None if they cannot be timed."""
        ...
