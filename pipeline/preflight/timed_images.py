"""Choose the images on which a run's passes are timed and compared."""

from itertools import islice

from ..data import SampleRef
from ..inference.game.pass_sample import PassSample
from ..studies.base.registry import build_costs
from ..studies.base.work import Work
from .sampling import draw_from_all_classes


def draw_timed_images(work: Work, n_images: int) -> list[SampleRef]:
    """Draw images of different classes. Every worker of a run draws the same images."""
    drawn = draw_from_all_classes(work.data, work.model.n_classes)
    return [image.ref for image in islice(drawn, n_images)]


def sample_passes(work: Work, n_images: int) -> PassSample | None:
    """Prepare some images under the work's maskings, or return None if it cannot be timed."""
    forecast = build_costs(work).forecast_image(work.expected_rows, ())
    if forecast is None:
        return None
    return forecast.sample_passes(draw_timed_images(work, n_images))
