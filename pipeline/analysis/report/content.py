"""The data that studies hand to the report: sections, mean curves and gallery entries."""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, NamedTuple, Self

import numpy as np
import pyarrow as pa
from markupsafe import Markup

from ...core.storage import RunDir

if TYPE_CHECKING:
    from ..statistics.bootstrap import Band

IMAGE_ERROR_PREFIX = "The image is not shown: "


@dataclass(frozen=True, kw_only=True)
class GroupName:
    """The name of a group of rows in every figure, table, gallery and tracked key.

    Attributes:
        variant: The settings that distinguish this group from other groups of the same method.
            It is empty if the groups differ only in their method.
        model: A name that distinguishes the group's model from the other models of the run.
        metric: The same for its metric, as the setting `metrics` calls it.
    """

    method: str
    variant: str
    model: str
    metric: str = ""

    @property
    def title(self) -> str:
        """The method and its variant, which is unique among the groups that are shown together."""
        return f"{self.method}, {self.variant}" if self.variant else self.method


def shorten_title(title: str, labels: Sequence[str]) -> str:
    """Remove labels from a title, for a context that already shows them.

    Without the label `blur`, `gradcam, grid4, judged under blur` becomes `gradcam, grid4`.
    """
    for label in labels:
        title = re.sub(rf", (judged under )?{re.escape(label)}(?=, |$)", "", title, count=1)
    return title


@dataclass(frozen=True, kw_only=True)
class MeanCurve:
    """One line of a chart: the mean of a quantity over images, with its confidence interval.

    Attributes:
        labels: The other columns that identify the group, such as dataset, model and masking.
        objective: "insertion" or "deletion".
        quantity: The plotted column: "probability", "top1" or "log_odds".
        subset: The images that were averaged, such as "all", "correct" or "wrong".
        x_G: The fraction of pixels at each point.
        is_estimate: Whether the curve comes from a few points of each image's curve.
        is_coarse: Whether such a curve has fewer points, because it has too few images.
    """

    name: GroupName
    labels: Mapping[str, str]
    objective: str
    quantity: str
    subset: str
    n: int
    x_G: np.ndarray
    band: Band
    is_estimate: bool = False
    is_coarse: bool = False


class ChartLine(NamedTuple):
    """A method's curves for all subsets and quantities. A reader can switch on a hidden line."""

    name: str
    curves: Sequence[MeanCurve]
    is_shown: bool = True


@dataclass(frozen=True, kw_only=True)
class CurveChart:
    """The mean curves of one metric and one objective.

    Attributes:
        heading: The heading of the metric's column in the main table.
        quantity: The quantity that the metric measures, which the chart shows first if it can.
    """

    heading: str
    objective: str
    quantity: str
    lines: Sequence[ChartLine]

    @property
    def curves(self) -> list[MeanCurve]:
        """Every mean curve in the chart, for all methods, image subsets and plotted quantities."""
        return [curve for line in self.lines for curve in line.curves]

    def select_first_curves(self) -> Self:
        """Keep the default curve of each visible method, for a static figure without menus."""
        first = min(self.curves, key=lambda curve: curve.quantity != self.quantity)
        lines = [
            ChartLine(line.name, [curve])
            for line in self.lines
            for curve in line.curves
            if line.is_shown and (curve.quantity, curve.subset) == (first.quantity, first.subset)
        ]
        return replace(self, quantity=first.quantity, lines=lines)


def mark_estimates(title: str, curves: Sequence[MeanCurve]) -> str:
    """Add to the title of a line or a chart whether any of its curves is estimated or coarse."""
    if any(curve.is_coarse for curve in curves):
        return f"{title} (coarse estimate)"
    needs_mark = "estimated" not in title and any(curve.is_estimate for curve in curves)
    return f"{title} (estimate)" if needs_mark else title


def describe_estimates(curves: Sequence[MeanCurve]) -> str:
    """Explain the marks of `mark_estimates`, or return "" if no curve has any."""
    if not any(curve.is_estimate for curve in curves):
        return ""
    text = (
        "The estimated mean curves are fitted to a few points of each image's curve, and their "
        "bands include the error of that."
    )
    coarse = [curve for curve in curves if curve.is_coarse]
    if not coarse:
        return text
    finest = max(coarse, key=lambda curve: len(curve.x_G))
    subsets = [x for x in ("correct", "wrong") if any(curve.subset == x for curve in coarse)]
    is_only_in_subsets = all(curve.subset in subsets for curve in coarse)
    place = f" among the {' and '.join(subsets)} predictions" * is_only_in_subsets
    return (
        f"{text} There are too few images{place} to estimate every step, so those curves are "
        f"coarser, with at most {len(finest.x_G)} points. More images or a higher curve_points "
        "refine them."
    )


@dataclass(frozen=True, kw_only=True)
class ImageView:
    """An image as one model sees it, and the results that are drawn over it.

    The scripts in `app/` read these fields by name.

    Attributes:
        photo: The preprocessed image as a data URI.
        classes: The class names under "predicted", "target" and "label", where they are known.
        mistaken: Whether the target class differs from the prediction.
        items: A JSON-compatible description of each result, such as an order with its curve.
        answer: The result of `describe_answer`. It is empty if a class is explained.
    """

    model: str
    photo: str
    classes: Mapping[str, str]
    mistaken: bool
    items: Sequence[Mapping[str, Any]]
    answer: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, kw_only=True)
class GalleryEntry:
    """Everything that the report shows for one image.

    Attributes:
        views: One view for each combination of model, preprocessing and explained output.
        errors: Messages about failed rows and about parts that could not be drawn.
        regions: Encoded maps from pixels to players, by the names that the items refer to.
        scores: The title of a method, the name of a `ScoreColumn`, and the image's value there.
    """

    dataset: str
    shard: str
    key: str
    views: Sequence[ImageView]
    errors: Sequence[str]
    regions: Mapping[str, str]
    scores: Sequence[tuple[str, str, float]] = ()


@dataclass(frozen=True, kw_only=True)
class ScoreColumn:
    """A column of a main table, for which the gallery shows the values of single images.

    Attributes:
        name: The title with the cell, which no other column of the report has.
        cell: What tells the column's table from others, as in a sweep. It may be empty.
        objective: "insertion" or "deletion", or "" for a metric without a curve.
        sign: 1 if a higher value is better, -1 if a lower value is better, and otherwise 0.
        is_estimate: Whether the values are estimates, by which single images must not be ranked.
        methods: The titles of its methods in the table's order, with the controls last.
    """

    name: str
    title: str
    cell: str
    objective: str
    sign: int
    is_estimate: bool
    methods: Sequence[str]


@dataclass(frozen=True, kw_only=True)
class Section:
    """The part of the report that one study or comparison contributes.

    Attributes:
        html: The content for the overview.
        models: The models that the page's heading lists.
        datasets: The datasets that the page's heading lists.
        run: The section's rows. The page lists their failures and their provenance.
        failed_rows: The image, `method` and `error` of those failures, if they are already read.
        charts: The mean curves by metric, which an element with the attribute `data-chart` draws.
            Its `data-curves` selects charts by index.
        methods: The `name` to display, the `colour` and the `cell` of each method, by its title.
            The titles with a `choice` are offered under that name by the gallery's filter.
        score_columns: The columns to which the `scores` of the gallery's entries belong.
        n_images: The number of images in the run, including images that the gallery omits.
        n_mistakes: The number of misclassified images in the run.
        gallery_entries: The first images of the run. They may be built lazily.
        image_groups: Lists of `<dataset>/<shard>/<key>` by title, which the gallery can filter by.
        show_first: Whether this section comes before the other sections.
    """

    html: Markup
    models: Sequence[str]
    datasets: Sequence[str]
    run: RunDir | None = None
    charts: Sequence[CurveChart] = ()
    methods: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    score_columns: Sequence[ScoreColumn] = ()
    n_images: int = 0
    n_mistakes: int = 0
    gallery_entries: Iterable[GalleryEntry] = field(default=())
    image_groups: Mapping[str, Sequence[str]] = field(default_factory=dict)
    show_first: bool = False
    failed_rows: pa.Table | None = None
