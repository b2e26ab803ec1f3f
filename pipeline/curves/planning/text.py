"""Add up the costs of a run, and word the tables and the sentences of a plan."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from ...analysis.statistics.paired import POWER
from ...core.system.counts import format_count
from ...core.system.credentials import redact_secrets
from ...core.system.error_messages import end_sentence
from ...core.system.failures import format_failure_reasons
from ...inference.game.precision_trial import PrecisionTrial
from ...runtime.config.history import CURRENT_COMMAND
from ..analysis.columns import ColumnBuilder
from ..forecast import SUGGESTED_POINTS, CurvesForecast
from .costs import MethodCost
from .sizes import RunSize

SECONDS_PER_HOUR = 3600
FEW_IMAGES = 10
"""The passes of a search vary so much between images that fewer give only a rough mean."""
REPLACED_SETTINGS = (
    *("difference", "timed_images"),
    *("dataset.limit", "dataset.per_class", "dataset.slice"),
)
"""The settings of `plan` and of its pilot that the final run does not get."""


@dataclass(frozen=True)
class PricedRun:
    """A number of images, with the cost of one image for each method."""

    forecast: CurvesForecast
    costs: Sequence[MethodCost]
    n_images: int

    @property
    def hours(self) -> float:
        """The time on one device."""
        return self._to_hours(sum(cost.seconds for cost in self.costs))

    def resize(self, n_images: int, curve_points: int | None) -> PricedRun:
        """Price another number of images, and sample the whole curves at so many points."""
        costs = [cost.with_curve_points(self.forecast, curve_points) for cost in self.costs]
        return replace(self, costs=costs, n_images=n_images)

    def format_costs(self) -> str:
        """Return a line for each method, the totals, and a sentence on the disk space."""
        lines = [f"{'method':18}   forward passes  device hours peak memory       output"]
        for cost in self.costs:
            megabytes = self.n_images * (cost.row_bytes + cost.heatmap_bytes) / 1e6
            lines.append(
                f"{cost.method:18} {round(self.n_images * cost.forwards):16,} "
                f"{self._to_hours(cost.seconds):13.3f} {cost.peak_bytes / 1e6:8.0f} MB "
                f"{megabytes:9.2f} MB"
            )
        n_forwards = round(self.n_images * sum(cost.forwards for cost in self.costs))
        lines.append(f"{'total':18} {n_forwards:16,} {self.hours:13.3f}")
        heatmap_bytes = sum(cost.heatmap_bytes for cost in self.costs)
        image_bytes = heatmap_bytes + sum(cost.row_bytes for cost in self.costs)
        files = "rows and the kept heatmaps" if heatmap_bytes else "rows"
        lines.append(
            f"The {files} need about {_format_bytes(self.n_images * image_bytes)} of disk space, "
            f"or {image_bytes / 1e3:,.1f} kB per image."
        )
        return "\n".join(lines)

    def describe_mixed_precision(self, trial: PrecisionTrial | None) -> str:
        """Say how long the run would take in mixed precision, given a trial on this device."""
        if trial is None:
            return "engine.precision=mixed would not help with this device and these settings."
        if problem := trial.describe_problem():
            return f"engine.precision=mixed would be refused. {problem}"
        seconds = sum(cost.estimate_mixed_seconds(trial.speedup) for cost in self.costs)
        return (
            f"With engine.precision=mixed, it takes about {self._to_hours(seconds):.3f} hours. "
            f"In a trial, {trial.describe_change()}."
        )

    def describe_curve_points(self) -> str:
        """Say how long the run would take with sampled curves, or return "" if it is the same."""
        sampled = self.resize(self.n_images, SUGGESTED_POINTS)
        if sampled.hours == self.hours:
            return ""
        return (
            f"With curve_points={SUGGESTED_POINTS}, it takes about {sampled.hours:.3f} hours. The "
            "mean AUCs stay unbiased, but their intervals widen."
        )

    def list_caveats(self) -> Iterator[str]:
        """Yield a line for each method whose cost is uncertain, or that failed on an image."""
        searches = [name for name, method in self.forecast.work.methods.items() if method.searches]
        for cost in self.costs:
            if cost.is_extrapolated:
                yield (
                    f"{cost.method} is too slow to time completely, so its time is extrapolated "
                    "from its first passes."
                )
            if cost.method in searches and cost.own_forwards and cost.n_images < FEW_IMAGES:
                source = format_count(cost.n_images, "images") if cost.n_images else "a formula"
                yield (
                    f"The passes of {cost.method} are a rough estimate from {source}. "
                    "timed_images=30 or a pilot run in out gives a better one."
                )
            if cost.failures:
                n_failed = sum(cost.failures.values())
                reasons = end_sentence(format_failure_reasons(cost.failures))
                yield f"{cost.method} fails on {n_failed} of the timed images: {reasons}"

    def _to_hours(self, image_s: float) -> float:
        return self.n_images * image_s / SECONDS_PER_HOUR


def format_sizes(
    pilot: ColumnBuilder, difference: float, runs: Mapping[RunSize, PricedRun], cheapest: RunSize
) -> str:
    """Return the table of the runs that resolve a difference."""
    n_images = int(pilot.rows.stored_rows.image_N.max()) + 1
    confidence = pilot.columns[0].ranking.confidence
    lines = [
        f"Judged by the {n_images:,} images of the pilot, each of these runs finds a true "
        f"difference of {difference:g} significant in {POWER:.0%} of cases, at {confidence:.0%} "
        "confidence.",
        "curve points       images  device hours  hardest comparison",
    ]
    for size, run in runs.items():
        mark = " (chosen)" if size == cheapest else ""
        lines.append(
            f"{size.curve_points or 'as piloted':<12} {size.n_images:12,} {run.hours:13.3f}  "
            f"{size.comparison}{mark}"
        )
    return "\n".join(lines)


def format_command(size: RunSize) -> str:
    """Turn the present `plan` command into the `run` command of a size, without secrets."""
    settings = {"dataset.limit": size.n_images, "curve_points": size.curve_points}
    added = {name: value for name, value in settings.items() if value}
    dropped = {*REPLACED_SETTINGS, *added}
    kept = [word for word in CURRENT_COMMAND[2:] if word.lstrip("+").split("=")[0] not in dropped]
    words = ["pixel-quorum", "run", *kept, *(f"{name}={value}" for name, value in added.items())]
    return f"The command is:\n{shlex.join(redact_secrets(words))}"


def _format_bytes(n_bytes: float) -> str:
    return f"{n_bytes / 1e9:,.1f} GB" if n_bytes >= 1e9 else f"{n_bytes / 1e6:.2f} MB"
