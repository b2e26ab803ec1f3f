"""The typed options with which the stored rows of a run are aggregated."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from ...core.cell_record import CellRecord
from ...errors import UsageError


@dataclass(frozen=True, kw_only=True)
class AggregationOptions:
    """The settings of `pixel-quorum aggregate` that determine the statistics.

    The defaults are the same as in conf/aggregate.yaml.

    Attributes:
        rows: The stored rows that are covered, as `open_rows` takes the choice.
        label_check: What happens if a subset needs labels that do not fit the model.
        subset: The images that are included: `all`, `correct` (the prediction equals the label),
            `wrong`, or `<attribute>:<value>`.
        quantity: The column by which methods are compared. `value` is the result of the metric.
        against: The reference method that the other methods are compared with, in addition to the
            comparison with the best method.
        margin: The largest difference at which two methods count as equally good.
        cluster: An attribute whose equal values mark images that are not independent, such as the
            identity of a face. None goes by the run's copies and by `dataset.identity`.
        by: An attribute, within whose groups of images the methods are compared.
        grid: The number of points of a mean curve.
        resamples: The number of bootstrap resamples.
        confidence: The confidence level of all intervals and comparisons.
        seed: The seed of the bootstrap.
        plugins: The packages whose classes may be imported if the stored settings name them.
        display_names: The names under which methods are shown, by their names in the settings.
        cells: The cells of the sweep that the rows belong to. This is no setting of the command.
    """

    rows: str = "current"
    label_check: str = "stop"
    subset: str = "all"
    quantity: str = "value"
    against: str | None = None
    margin: float = 0.0
    cluster: str | None = None
    by: str | None = None
    grid: int = 101
    resamples: int = 2000
    confidence: float = 0.95
    seed: int = 0
    plugins: Sequence[str] = ()
    display_names: Mapping[str, str | None] = field(default_factory=dict)
    cells: Sequence[CellRecord] = ()

    def __post_init__(self):
        if self.subset not in ("all", "correct", "wrong") and ":" not in self.subset:
            raise UsageError(
                f"subset={self.subset!r}: There is no such subset. Use one of all, correct, wrong, "
                "<attribute>:<value>."
            )
