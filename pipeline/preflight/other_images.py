"""Test that the images get the partners of their mosaics, and their donors."""

from collections.abc import Iterator
from contextlib import suppress
from itertools import islice

from ..attribution.metrics.mosaic import N_PARTNERS
from ..errors import UsageError
from ..inference.engine import Engine
from ..inference.game.session import ImageSession
from ..inference.masking.zero import Zero
from ..inference.players import View
from ..studies.base.work import Work
from ..studies.base.work.draws import MAX_CANDIDATES, Draw, ImageDraws
from ..studies.base.work.samples import iter_spread_refs
from ..studies.base.work.targets import find_requested_class, select_target

N_IMAGES = 2
MAX_TRIED_IMAGES = 16


def check_other_images(work: Work) -> None:
    """Make each draw of a run for a few images, and raise UsageError if one cannot succeed.

    A draw fails only if nearly all images are unsuitable, so it would fail for most images.
    """
    views = list(islice(_iter_views(work), N_IMAGES)) if work.draws else []
    for draw in work.draws.values():
        for view in views:
            if draw.is_for_mosaic:
                _check_partners(work, draw, view)
            else:
                _check_donors(work, draw, view)


def _iter_views(work: Work) -> Iterator[View]:
    """Yield readable images from all over the data set, as the model sees them."""
    for ref in iter_spread_refs(work.data, MAX_TRIED_IMAGES, ignored=("slice",)):
        with suppress(ValueError):  # The run stores this error in the row of the image.
            sample, image_CHW = work.load_image(ref)
            yield View(image_CHW, work.model.preprocessing, sample)


def _check_partners(work: Work, draw: Draw, view: View) -> None:
    assert view.sample is not None and work.candidates is not None
    engine = Engine(work.model, counts_flops=False)
    session = ImageSession(work.model, view, None, view.sample.key)
    try:
        finding = find_requested_class(work.target, view.sample, view.image_CHW)
        (requested_class,) = engine.run([finding], in_flight=1)
        (classes,) = engine.run([session.evaluate_full_image(Zero(), None)], in_flight=1)
        target = select_target(requested_class, *classes)
    except ValueError:  # The run stores this error in the rows of the image.
        return
    drawing = ImageDraws(work.candidates, view.sample).draw(draw, target)
    (partners,) = engine.run([drawing], in_flight=1)
    if len(partners) < N_PARTNERS:
        name = work.classes.names[target] if target < len(work.classes.names) else target
        raise UsageError(
            f"metrics: The mosaic of {view.sample.key} needs three partners in which the model "
            f"does not find its class ({name}), but only {len(partners)} of "
            f"{_format_candidates(work)} qualify. Copies and images of the same subject do not "
            "count. Add images of other predicted classes, or choose metrics without the mosaic, "
            "such as 'metrics=[imputed]'."
        )


def _check_donors(work: Work, draw: Draw, view: View) -> None:
    assert view.sample is not None and work.candidates is not None
    if not ImageDraws(work.candidates, view.sample).draw_donors(draw.seed, 1, view.sample.label):
        raise UsageError(
            f"masking: The image {view.sample.key} needs donors with another label and of another "
            f"subject, but none of {_format_candidates(work)} qualifies. Add such images, or "
            "choose another masking than donors."
        )


def _format_candidates(work: Work) -> str:
    assert work.candidates is not None
    n_others = len(work.candidates.rings) - 1
    if n_others > MAX_CANDIDATES:
        return f"the {MAX_CANDIDATES:,} images that are tried"
    return f"the {n_others:,} other images"
