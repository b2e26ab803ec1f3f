"""The result of aggregating one study, in the form that files, reports and trackers consume."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

import numpy as np
import pyarrow as pa

from ...core.storage import RunDir

if TYPE_CHECKING:
    from ...analysis.report import Section
    from ...analysis.report.tables import Table
    from ...analysis.statistics import Band


@dataclass(frozen=True, kw_only=True)
class Chart:
    """A line chart of mean curves with their confidence intervals, for a tracker.

    Attributes:
        name: The subject of the chart, such as `insertion`.
        quantity: The quantity on the y axis.
        axis: The quantity on the x axis.
        lines: The mean curve of each method, by the method's title. A missing point is NaN.
        legend: The names to display instead of some titles. The names of metrics keep the titles.
        title: The heading, if it differs from the name.
        number: The position among the charts that have the same name and quantity.
    """

    name: str
    quantity: str
    axis: str
    x_G: np.ndarray
    lines: Mapping[str, Band]
    legend: Mapping[str, str] = field(default_factory=dict)
    title: str = ""
    number: int = 1

    @property
    def key(self) -> str:
        """The chart's unique name, such as `insertion/top1` or `insertion_2/top1`."""
        suffix = f"_{self.number}" if self.number > 1 else ""
        return f"{self.name}{suffix}/{self.quantity}"


class Panel(NamedTuple):
    """The data of one chart or table that W&B draws natively.

    Attributes:
        kind: `matrix` has the columns `Actual`, `Predicted` and `nPredictions`. `bars` begin with a
            name and a value, and `lines` have x, y and the name of the line. A `table` has any.
    """

    kind: Literal["matrix", "bars", "lines", "table"]
    rows: Sequence[Mapping[str, Any]]


@dataclass(frozen=True, kw_only=True)
class CellScore:
    """A mean by which the cells of a sweep are compared.

    Attributes:
        name: The heading of the score in the sweep's table, such as `insertion AUC`.
        setup: The labels in which two scores must agree to be comparable.
        shared_name: The heading without the objective, if both objectives have this value.
        beats: The fingerprints of the scores that a test has shown to be worse.
        is_ranked: Whether it may be marked as the best. A curve that a search has optimised is not.
        is_weak: Whether the run has controls, and the method is not shown to beat them.
        display_name: The method and the metric as the main table calls them, if there is one.
    """

    fingerprint: str
    name: str
    value: float
    n: int
    more_is_better: bool
    setup: tuple[Any, ...] = ()
    shared_name: str = ""
    beats: frozenset[str] = frozenset()
    is_ranked: bool = True
    is_weak: bool = False
    display_name: str = ""


@dataclass(frozen=True, kw_only=True)
class StudySummary:
    """Everything that `pixel-quorum aggregate` writes, prints and tracks for one study.

    Attributes:
        run: The run directory, opened for the study's kind of rows.
        name: The stem of the summary files `<out>/<name>.parquet` and `<out>/<name>.csv`.
        rows: The rows of the summary files.
        terminal_text: The tables and conclusions as plain text.
        build_section: Builds the study's section of the HTML report. Its arguments are the number
            of gallery images and the `linked_images` of all studies.
        tables: The tables to write to `<out>/tables`, by file stem.
        charts: The charts to log to a tracker.
        numbers: The scalar results to log to a tracker, by name.
        extra_files: Further tables to write as `<out>/<stem>.parquet`. None deletes a file that an
            earlier aggregation wrote.
        build_image_files: Returns the same for the tables that grow with the number of images,
            each in parts.
        directions: For names in `numbers`, whether the `max` or the `min` is best.
        build_samples: Takes a number of images and returns example rows for a tracker's table.
            Images in these rows are uint8 arrays of shape (H, W, 3).
        build_panels: Takes a number of images, and returns further charts for a tracker by name.
        cell_scores: The scores by which the cells of a sweep are compared.
        texts: The conclusions as sentences, by the name under which they are tracked.
        optional_columns: Columns that `rows` may lack although the summary of another run has
            them. They are written as nulls, so that the files of several runs share one schema.
        linked_images: The (dataset, shard, key) of each image that the section links to. The
            gallery must contain these images.
        named_numbers: The keys of `numbers` that hold the name of a class, a group or an image.
        results: The study's own form of its results, from which the verdict is built.
        subject: A sentence on the models and the data, for the caption of a sweep's table.
        caveats: Sentences on what a reader would not expect of the images.
        failures: The line on the failed rows, if the study has already read them.
        terminal_text_has_answer: Whether `terminal_text` makes the headline (`answer`) needless.
    """

    run: RunDir
    name: str
    rows: Sequence[Mapping[str, Any]]
    terminal_text: str
    build_section: Callable[..., Section]
    tables: Mapping[str, Table] = field(default_factory=dict)
    charts: Sequence[Chart] = ()
    numbers: Mapping[str, float] = field(default_factory=dict)
    extra_files: Mapping[str, pa.Table | None] = field(default_factory=dict)
    build_image_files: Callable[[], Mapping[str, Iterable[pa.Table] | None]] = dict
    directions: Mapping[str, str] = field(default_factory=dict)
    build_samples: Callable[[int], Iterable[Mapping[str, Any]]] = lambda limit: ()
    build_panels: Callable[[int], Mapping[str, Panel]] = lambda limit: {}
    cell_scores: Sequence[CellScore] = ()
    texts: Mapping[str, str] = field(default_factory=dict)
    optional_columns: Sequence[str] = ()
    linked_images: Sequence[tuple[str, ...]] = ()
    results: Any = None
    named_numbers: Collection[str] = ()
    subject: str = ""
    caveats: Sequence[str] = ()
    failures: str | None = None
    terminal_text_has_answer: bool = False

    @property
    def anonymous_numbers(self) -> dict[str, float]:
        """The `numbers` that a private tracker may log."""
        return {name: x for name, x in self.numbers.items() if name not in self.named_numbers}


class Conclusion(NamedTuple):
    """What several studies show together, and warnings about it. It precedes their summaries."""

    summary: StudySummary | None = None
    notes: Sequence[str] = ()
