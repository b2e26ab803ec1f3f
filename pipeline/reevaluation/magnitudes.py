"""Find the tested quantities that an increasing function of a heatmap can change."""

from collections.abc import Iterable, Iterator, Mapping

from ..curves.analysis.row_settings import RowSettings
from ..curves.analysis.summaries import Summary
from .verdicts import Quantity


def iter_magnitude_columns(
    quantities: Iterable[Quantity], settings: Mapping[str, RowSettings]
) -> Iterator[tuple[str, Summary]]:
    """Yield the measure of each such quantity, with what `build_magnitudes_note` needs of it."""
    for quantity in quantities:
        own = settings.get(quantity.fingerprint)
        if own is None or quantity.kind == "orders":
            continue
        columns = own.magnitude_columns
        if quantity.kind == "moved":  # It sums the heatmap, whatever the rows' metric reads.
            columns = {"reads_magnitudes": True, "has_drawn_magnitudes": own.is_search}
        if columns["reads_magnitudes"]:
            yield quantity.measure, {"method": quantity.method, **columns}
