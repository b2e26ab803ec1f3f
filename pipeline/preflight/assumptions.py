"""The tests of what the main job assumes, which `run` and `check` share."""

from ..attribution.methods.feature_layer import list_read_layers
from ..errors import UnusableMethodError, UsageError
from ..inference.masking.pixel_masking import list_colour_needs
from ..studies.base.work import Work
from .boxes import check_boxes
from .masks import check_masks
from .other_images import check_other_images


def check_assumptions(work: Work) -> None:
    """Run all tests that `docs/assumptions.md` assigns to the start of a run.

    A failed test raises UsageError, which names the setting that corrects the run.
    """
    _check_read_layers(work)
    _check_colours(work)
    check_boxes(work)
    check_masks(work)
    check_other_images(work)


def _check_read_layers(work: Work) -> None:
    """Raise UnusableMethodError for a method whose layers cannot stand for the model.

    `models.cam_layers` says how they are tested.
    """
    list_read_layers(getattr(work, "prior", None), work.model)
    for name, method in getattr(work, "methods", {}).items():
        try:
            list_read_layers(method, work.model)
        except UsageError as error:
            raise UnusableMethodError(f"methods.{name}: {error}", name) from None


def _check_colours(work: Work) -> None:
    """Refuse a masking, also inside a method or a metric, whose colours would be a guess."""
    components = [
        ("masking", getattr(work, "masking", None)),
        *(("curve_maskings", scoring.curve_masking) for scoring in getattr(work, "scorings", ())),
        *((f"metrics.{name}", metric) for name, metric in work.metrics.items()),
        *((f"methods.{name}", method) for name, method in getattr(work, "methods", {}).items()),
    ]
    for setting, component in components:
        needs = list_colour_needs(component)
        try:
            if "primaries" in needs:
                _ = work.model.colours.primaries_CP
            elif "black" in needs:
                _ = work.model.colours.black_C11
        except UsageError as error:
            raise UsageError(f"{setting}: {error}") from None
