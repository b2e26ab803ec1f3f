"""Score the explanations of an image with several metrics in one pass.

Each metric has a `CurvesWork` of its own, whose rows equal those of a run with that metric alone.
These parts share the decoded image, its players and the result of each method.
"""

from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, ClassVar

from ..core.components.metric_settings import join_row_name, split_row_name
from ..core.storage import RowKind
from ..data import SampleRef
from ..inference.engine import Task
from ..studies.base.work import KnownRows, RequestedRows, Row, Work
from ..studies.base.work.base import ModelFiles
from .rows import CURVES
from .work import END_POINT_FORWARDS, CurvesWork, PreparedImage

ImagesByMetric = dict[str, PreparedImage | list[Row]]
"""An image as each metric reads it, or the failed rows of a metric that cannot read it."""


@dataclass(frozen=True, kw_only=True)
class JointWork(Work):
    """Computes the rows of several metrics. It calls a method's rows `<metric>/<method>`.

    Attributes:
        explaining: A work with all methods, for everything that does not depend on the metric.
        by_metric: The work of each metric, with the methods to which the metric applies.
    """

    kind: ClassVar[RowKind] = CURVES
    adapts_to_load: ClassVar[bool] = True
    has_large_steps: ClassVar[bool] = True
    added_column: ClassVar[str | None] = CurvesWork.added_column
    explaining: CurvesWork
    by_metric: Mapping[str, CurvesWork]

    @classmethod
    def join(cls, explaining: CurvesWork, by_metric: Mapping[str, CurvesWork]) -> "JointWork":
        """Combine works that differ only in their metric and in their choice of methods."""
        fingerprints, order_fingerprints = {}, {}
        for metric, part in by_metric.items():
            for method in part.methods:
                fingerprints[join_row_name(metric, method)] = part.fingerprints[method]
                order_fingerprints[join_row_name(metric, method)] = part.order_fingerprints[method]
        return cls(
            explaining=explaining,
            by_metric=by_metric,
            fingerprints=fingerprints,
            order_fingerprints=order_fingerprints,
            data=explaining.data,
            model=explaining.model,
            target=explaining.target,
            answer=explaining.answer,
            source_run=explaining.source_run,
            classes=explaining.classes,
        )

    def prepare_image(
        self, ref: SampleRef, requested: RequestedRows, known: KnownRows
    ) -> ImagesByMetric:
        """Decode an image once, and read the annotations of each metric."""
        image = self.explaining.prepare_image(
            ref,
            [(split_row_name(name)[1], objective) for name, objective in requested],
            {(split_row_name(name)[1], objective): row for (name, objective), row in known.items()},
        )._replace(shared={})
        images: ImagesByMetric = {}
        for metric, row_ids in _group_by_metric(requested).items():
            part = self.by_metric[metric]
            try:
                sample = part.read_sample(ref) if part.reads_annotations else image.sample
                images[metric] = image._replace(sample=sample)
            except ValueError as error:
                images[metric] = part.build_failed_rows(ref.shard, ref.key, row_ids, error)
        return images

    def compute_rows(
        self, image: ImagesByMetric, requested: RequestedRows, known: KnownRows
    ) -> Task:
        """Return a coroutine that computes the rows of one metric after another."""
        rows: list[Row] = []
        for metric, row_ids in _group_by_metric(requested).items():
            own_image = image[metric]
            if isinstance(own_image, list):
                rows += own_image
                continue
            own_known = {
                (method, objective): row
                for method, objective in row_ids
                if (row := known.get((join_row_name(metric, method), objective)))
            }
            rows += yield from self.by_metric[metric].compute_rows(own_image, row_ids, own_known)
        return rows

    def build_row(self, shard: str, key: str, method_name: str, facet: Any) -> Row:
        """Build the columns that identify a row, as its metric's work does."""
        metric, method = split_row_name(method_name)
        return self.by_metric[metric].build_row(shard, key, method, facet)

    @property
    def parts(self) -> Sequence[CurvesWork]:
        """The work of each metric."""
        return list(self.by_metric.values())

    @cached_property
    def expected_rows(self) -> list[tuple[str, Any]]:
        """The rows of all metrics."""
        return [
            (join_row_name(metric, method), objective)
            for metric, part in self.by_metric.items()
            for method, objective in part.expected_rows
        ]

    @property
    def completed_methods(self) -> list[str]:
        """The names of the rows that must have own values and interactions."""
        methods = self.explaining.completed_methods
        return [name for name in self.fingerprints if split_row_name(name)[1] in methods]

    def check_settings(self) -> None:
        """Try each method and each metric once on a synthetic image."""
        self.explaining.check_settings()
        for metric, part in self.by_metric.items():
            part.check_metric(f"metrics.{metric}")

    def check_model_files(self) -> list[ModelFiles]:
        """Match the stored heatmaps and the masks with the images."""
        return [files for part in self.parts for files in part.check_model_files()]

    def estimate_forwards(self, requested: RequestedRows, known: Container[Any]) -> int:
        """Return the expected forward passes for one image, which count each method once."""
        explained = {
            (split_row_name(name)[1], objective)
            for name, objective in requested
            if (name, objective) in known
        }
        total = END_POINT_FORWARDS
        for metric, row_ids in _group_by_metric(requested).items():
            forwards = self.by_metric[metric].estimate_forwards(row_ids, explained)
            total += max(0, forwards - END_POINT_FORWARDS)
            explained.update(row_ids)
        return total

    def measure_smallest_request(self) -> tuple[int, int]:
        """Measure the smallest request of the methods."""
        return self.explaining.measure_smallest_request()

    @property
    def search_masking(self) -> Any:
        """The masking of the methods, or None if none of them is a search."""
        return self.explaining.search_masking

    @property
    def compares_many_candidates(self) -> bool:
        """Whether any search spends most passes on candidates that a fast copy can rank."""
        return self.explaining.compares_many_candidates

    @property
    def can_share_gpu(self) -> bool:
        """Whether the work of every metric can."""
        return all(part.can_share_gpu for part in self.parts)


def _group_by_metric(requested: RequestedRows) -> dict[str, list[tuple[str, Any]]]:
    """Return the requested (method, objective) pairs of each metric."""
    row_ids: dict[str, list[tuple[str, Any]]] = {}
    for name, objective in requested:
        metric, method = split_row_name(name)
        row_ids.setdefault(metric, []).append((method, objective))
    return row_ids
