"""Test that the colours with which a run hides pixels have known values."""

from ..errors import UsageError
from ..inference.masking.colour_use import list_colour_needs
from .probe import Probe


def check_colours(probe: Probe) -> None:
    """Refuse a masking, also inside a method or a metric, whose colours would be a guess."""
    work = probe.work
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
