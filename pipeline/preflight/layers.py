"""Test that the layers which the methods read give right maps. `models.cam_layers` says how."""

from ..attribution.methods.feature_layer import list_read_layers
from ..errors import UnusableMethodError, UsageError
from .probe import Probe


def check_read_layers(probe: Probe) -> None:
    """Raise UnusableMethodError for a method whose layers cannot stand for the model."""
    work = probe.work
    list_read_layers(getattr(work, "prior", None), work.model)
    for name, method in getattr(work, "methods", {}).items():
        try:
            list_read_layers(method, work.model)
        except UsageError as error:
            raise UnusableMethodError(f"methods.{name}: {error}", name) from None
