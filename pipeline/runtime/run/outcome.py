"""The result of a run: the work that it did, and whether it counts as a success."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from ...core.counters import Counters
from ...core.storage import RowScope
from ...core.system.counts import format_count
from ...core.system.error_messages import end_sentence
from ...core.system.failures import format_failure_summary
from ...errors import RunError, UsageError
from .reuse.row_counts import RowCounts


@dataclass(frozen=True, kw_only=True)
class Outcome:
    """The result of one run, or of several runs together.

    Attributes:
        images: The number of requested images.
        computed_images: The number of images that this run computed.
        computed_rows: The number of rows that this run computed.
        seconds: The wall time of the computation.
        remarks: Further lines to print, such as the decision of `until=decided`.
        patches: The patches of libraries that have falsified the gradients in a worker.
        row_counts: The requested rows that are stored now, including those of earlier runs.
        fingerprints: The fingerprint of each method's rows.
        scope: The requested rows. A summary of the run reads them through `scope.open`.
        max_failed: The largest fraction of its images on which a method may fail in a success.
    """

    images: int = 0
    computed_images: int = 0
    computed_rows: int = 0
    counters: Counters = field(default_factory=Counters)
    seconds: float = 0.0
    remarks: Sequence[str] = ()
    patches: Sequence[str] = ()
    row_counts: RowCounts = field(default_factory=RowCounts)
    fingerprints: Mapping[str, str] = field(default_factory=dict)
    scope: RowScope = field(default_factory=RowScope, repr=False, compare=False)
    max_failed: float = 1.0
    error: UsageError | RunError | None = None

    @property
    def failure(self) -> UsageError | RunError | None:
        """The reason why the run is not a success, or None if it is one.

        The reason is `error`, or else that a method has failed on more than `max_failed` of its
        images, in this run or in an earlier one. The rows of other methods do not dilute that.
        """
        counts, worst = self.row_counts, self.row_counts.worst
        if self.error is None and worst.share > self.max_failed:
            sentences = [end_sentence(self.failure_summary)]
            if worst.failed * counts.present > worst.images * counts.failures.total():
                images = format_count(worst.images, "images")
                sentences.append(f"For {worst.name}, {worst.failed:,} of {images} failed.")
            return RunError(
                f"{' '.join(sentences)} That is more than max_failed={self.max_failed:g} allows. "
                "Fix the cause and run the same command with retry=failed, or raise max_failed."
            )
        return self.error

    @property
    def failure_summary(self) -> str:
        """A line with the number of failed rows and their errors, or "" if no row failed."""
        return format_failure_summary(self.row_counts.failures, self.row_counts.present)

    def raise_early_end(self) -> Outcome:
        """Raise the error of a run that lacks rows, and otherwise return this outcome."""
        if self.error is not None:
            raise self.error
        return self

    def format_summary(self) -> str:
        """Return a line with the computed images and the time, followed by the remarks."""
        images = format_count(self.computed_images, "images")
        return "\n".join([f"{images} in {self.seconds:.0f} s", *self.remarks])


def merge_outcomes(outcomes: Sequence[Outcome], row_counts: RowCounts) -> Outcome:
    """Add up the work of several runs.

    Returns:
        An outcome with the summed work and the remarks of the last run. It has no error,
        fingerprints or scope, and tolerates any number of failed rows.
    """
    return Outcome(
        images=max((outcome.images for outcome in outcomes), default=0),
        computed_images=sum(outcome.computed_images for outcome in outcomes),
        computed_rows=sum(outcome.computed_rows for outcome in outcomes),
        counters=sum((outcome.counters for outcome in outcomes), Counters()),
        seconds=sum(outcome.seconds for outcome in outcomes),
        remarks=outcomes[-1].remarks if outcomes else (),
        row_counts=row_counts,
    )
