"""The result of aggregating one study, in the form that files, reports and trackers consume."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

import pyarrow as pa

from ...core.cell_record import CellRecord
from ...core.storage import RunDir

if TYPE_CHECKING:
    from ...analysis.report import Section
    from ...analysis.report.document import Document
    from ...analysis.report.score_tables import MarkedValue


@dataclass(frozen=True, kw_only=True)
class CellScore:
    """A mean by which the cells of a sweep are compared.

    Attributes:
        name: The heading of the score in the sweep's table, such as `insertion AUC`.
        shown: The mean with the marks that it has in the study's own table.
        shared_name: The heading without the objective, if both objectives have this value.
        display_name: The method and the metric as the main table calls them, if there is one.
    """

    fingerprint: str
    name: str
    value: float
    shown: MarkedValue
    n: int
    more_is_better: bool | None
    shared_name: str = ""
    display_name: str = ""


@dataclass(frozen=True, kw_only=True)
class StudySummary:
    """Everything that `pixel-quorum aggregate` writes, prints and tracks for one study.

    Attributes:
        run: The run directory, opened for the study's kind of rows.
        name: The stem of the summary files `<out>/<name>.parquet` and `<out>/<name>.csv`.
        rows: The rows of the summary files.
        document: The texts, tables, charts and pictures of all outputs.
        build_section: Builds the study's section of the HTML report. Its arguments are the number
            of gallery images and the `linked_images` of all studies.
        numbers: The scalar results to log to a tracker, by name.
        extra_files: Further tables to write as `<out>/<stem>.parquet`. None deletes a file that an
            earlier aggregation wrote.
        build_image_files: Returns the same for the tables that grow with the number of images,
            each in parts.
        renew_custom_tables: Writes the tables again that the user has laid out.
        directions: For names in `numbers`, whether the `max` or the `min` is best.
        cell_scores: The scores by which the cells of a sweep are compared.
        cells: The cells of the sweep, if the study has added later runs to them.
        cell_legend: Sentences on the intervals and the signs of the `cell_scores`.
        optional_columns: Columns that `rows` may lack although the summary of another run has
            them. They are written as nulls, so that the files of several runs share one schema.
        linked_images: The (dataset, shard, key) of each image that the section links to. The
            gallery must contain these images.
        named_numbers: The keys of `numbers` that hold the name of a class, a group or an image.
        results: The study's own form of its results, from which the verdict is built.
        subject: A sentence on the models and the data, for the caption of a sweep's table.
        caveats: Sentences on what a reader would not expect of the images.
        failures: The line on the failed rows, if the study has already read them.
    """

    run: RunDir
    name: str
    rows: Sequence[Mapping[str, Any]]
    document: Document
    build_section: Callable[..., Section]
    numbers: Mapping[str, float] = field(default_factory=dict)
    extra_files: Mapping[str, pa.Table | None] = field(default_factory=dict)
    build_image_files: Callable[[], Mapping[str, Iterable[pa.Table] | None]] = dict
    renew_custom_tables: Callable[[], None] = lambda: None
    directions: Mapping[str, str] = field(default_factory=dict)
    cell_scores: Sequence[CellScore] = ()
    cells: Sequence[CellRecord] = ()
    cell_legend: str = ""
    optional_columns: Sequence[str] = ()
    linked_images: Sequence[tuple[str, ...]] = ()
    results: Any = None
    named_numbers: Collection[str] = ()
    subject: str = ""
    caveats: Sequence[str] = ()
    failures: str | None = None

    @property
    def anonymous_numbers(self) -> dict[str, float]:
        """The `numbers` that a private tracker may log."""
        return {name: x for name, x in self.numbers.items() if name not in self.named_numbers}


class Conclusion(NamedTuple):
    """What several studies show together, and warnings about it. It precedes their summaries."""

    summary: StudySummary | None = None
    notes: Sequence[str] = ()
