"""Measure the passes, the time, the memory and the storage that each method needs for one image.

Each method really computes some images, as many together as its time allows. A search thus
takes the passes that it takes in a run. A method that is too slow for even one image is priced by
the forecast of its passes.
"""

import math
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace

import numpy as np
import pyarrow as pa
from torch import Tensor

from ...attribution.methods.base import MethodTraits, count_usual_forwards
from ...attribution.methods.captum import Captum
from ...attribution.methods.function import FunctionMethod
from ...core.system.error_messages import end_sentence, format_one_line
from ...core.system.failures import format_failure_reasons
from ...data import SampleRef
from ...errors import UsageError
from ...inference.answers import request_question
from ...inference.engine import Engine
from ...inference.engine.memory import PeakMemory
from ...inference.masking import Masking
from ...inference.masking.zero import Zero
from ...models.questions import Question
from ...studies.base.registry import build_checks
from ...studies.base.work import Row
from ..forecast import CurvesForecast, time_maskings
from ..forward_counts import SHARED, count_own_forwards
from ..kept_heatmaps import MIN_KEPT_FORWARDS
from ..work import CurvesWork, PreparedImage
from .rehearsal import Rehearsal

TIMED_ROWS_PER_IMAGE = 32
MAX_SAMPLED_VIEWS = 4
ENOUGH_STEADY_IMAGES = 7
"""A method whose passes are the same for so many images gets no more, unless time is unlimited."""
ROW_OVERHEAD_BYTES = 60
"""The approximate size of a row's names and scalar values, with its part of the file's footer."""
BYTES_PER_LIST_VALUE = 4
"""A float, which compression hardly shrinks."""
LIST_COLUMNS_PER_ROW = 6
"""The approximate number of columns in a result row that have a value for each player."""
BYTES_PER_CURVE_POINT = 2 * BYTES_PER_LIST_VALUE
"""The probability and the log-odds. The other values of a point compress well."""


@dataclass(frozen=True, kw_only=True)
class MethodCost:
    """The mean cost of one method and its metrics for one image.

    Attributes:
        method: The name of the method, or `SHARED` for the work that all methods share.
        seconds: The time on one device like the device that was timed.
        own_forwards: The part of `forwards` that the method needs without its metrics.
        own_seconds: The same part of `seconds`.
        heatmap_bytes: The disk space of the heatmap that a run keeps.
        peak_bytes: The most memory that one batch needed in addition to the model.
        failures: For each error message, the number of timed images that failed with it.
        n_images: The number of images from which `own_forwards` is known. It may be 0.
        is_extrapolated: Whether the method was too slow to finish an image.
    """

    method: str
    forwards: float
    seconds: float
    own_forwards: float = 0.0
    own_seconds: float = 0.0
    row_bytes: float = 0.0
    heatmap_bytes: float = 0.0
    peak_bytes: int = 0
    failures: Mapping[str, int] = field(default_factory=dict)
    n_images: int = 0
    uses_gradients: bool = False
    is_extrapolated: bool = False

    def with_pilot(self, own_forwards: Sequence[int]) -> MethodCost:
        """Use the passes that the method has taken on the images of a pilot, if these are more."""
        if len(own_forwards) <= self.n_images or not self.own_forwards:
            return self
        growth = float(np.mean(own_forwards)) / self.own_forwards
        return replace(
            self,
            forwards=self.forwards + (growth - 1) * self.own_forwards,
            seconds=self.seconds + (growth - 1) * self.own_seconds,
            own_forwards=growth * self.own_forwards,
            own_seconds=growth * self.own_seconds,
            n_images=len(own_forwards),
        )

    def with_curve_points(self, forecast: CurvesForecast, points: int | None) -> MethodCost:
        """Return the cost with this `curve_points`, given the forecast of the measured settings."""
        before, after = (
            version.divide_forwards(self.method).total()
            for version in (forecast, forecast.with_curve_points(points))
        )
        scoring_forwards = self.forwards - self.own_forwards
        if after == before or scoring_forwards <= 0:
            return self
        # Curves that share points need fewer passes than their forecast, with or without sampling.
        method = forecast.work.methods[self.method]
        forecast_scoring = before - count_usual_forwards(method, forecast.work.n_players)
        saved_share = min(1.0, (before - after) / max(forecast_scoring, scoring_forwards))
        saved_bytes = min((before - after) * BYTES_PER_CURVE_POINT, self.row_bytes / 2)
        return replace(
            self,
            forwards=self.forwards - saved_share * scoring_forwards,
            seconds=self.seconds - saved_share * (self.seconds - self.own_seconds),
            row_bytes=self.row_bytes - saved_bytes,
        )

    def estimate_mixed_seconds(self, speedup: float) -> float:
        """Estimate the seconds if mixed precision makes passes `speedup` times as fast.

        A method that needs gradients stays in fp32, so its own time does not shrink.
        """
        unchanged_s = self.own_seconds if self.uses_gradients else 0.0
        return unchanged_s + (self.seconds - unchanged_s) / speedup


def estimate_costs(
    work: CurvesWork,
    refs: Sequence[SampleRef],
    *,
    timed_images: int,
    seconds: float = math.inf,
    report_progress: Callable[[str], None] = lambda text: None,
) -> list[MethodCost]:
    """Measure each method's cost on up to `timed_images` of the first readable images.

    `seconds` is the approximate time limit. A search may take that long for its first image alone,
    and a function is never interrupted. The first entry of the result is the shared cost.
    """
    deadline = time.monotonic() + seconds
    report_progress(f"Checking the settings with {work.model.name}")
    build_checks(work).check_settings()
    # The orders of another run are not read, so their placeholders are scored like methods.
    work = CurvesWork(**{entry.name: getattr(work, entry.name) for entry in fields(work)})
    started_at = time.monotonic()
    images = _read_first_images(work, refs, timed_images, started_at + seconds / 8)
    reading_s = (time.monotonic() - started_at) / len(images)
    questions = _choose_questions(work, images)

    report_progress("Timing forward passes under each masking")
    forecast = CurvesForecast(work, work.expected_rows, ())
    peak_memory, first = PeakMemory(work.model.device), next(iter(questions))
    sampled = images[:MAX_SAMPLED_VIEWS] if work.answer is None else [images[first]]
    sample = forecast.sample_views([image.view for image in sampled], questions[first])
    timings = time_maskings(sample, TIMED_ROWS_PER_IMAGE, min(seconds / 16, 4.0))
    masked_bytes = peak_memory.measure_bytes()

    explained_share = len(questions) / len(images)
    images = [images[number] for number in questions]
    shared = _measure_shared_cost(work, images[:MAX_SAMPLED_VIEWS], timings)
    costs = {}
    # The cheap methods come first, and leave the time that they do not need to the others.
    names = sorted(work.methods, key=lambda name: forecast.divide_forwards(name).total())
    for number, name in enumerate(names):
        report_progress(f"Timing {name} ({number + 1} of {len(names)})")
        budget_s = (deadline - time.monotonic()) / (len(names) - number)
        rehearsal = Rehearsal(work, name)
        _rehearse(rehearsal, images, budget_s, _limit_first_image(work, name, budget_s, seconds))
        if rehearsal.waves:
            cost = _summarize(rehearsal, shared)
        else:
            cost = _extrapolate(rehearsal, forecast, timings)
        costs[name] = replace(
            _scale_work(cost, explained_share),
            peak_bytes=max(masked_bytes, rehearsal.measure_peak_bytes()),
            uses_gradients=rehearsal.uses_gradients,
        )
    host_s = reading_s if work.model.device.type == "cpu" else 0.0
    shared = replace(shared, seconds=shared.seconds + host_s, peak_bytes=masked_bytes)
    return [_scale_work(shared, explained_share), *(costs[name] for name in work.methods)]


def _read_first_images(
    work: CurvesWork, refs: Sequence[SampleRef], n_images: int, deadline: float
) -> list[PreparedImage]:
    """Decode the first readable images and divide them into players, or raise UsageError."""
    failures: Counter[str] = Counter()
    images: list[PreparedImage] = []
    for ref in refs:
        try:
            images.append(work.prepare_image(ref, work.expected_rows, {}))
        except ValueError as error:
            failures[format_one_line(error)] += 1
        if len(images) == n_images or (images and time.monotonic() > deadline):
            break
    if not images:
        reasons = format_failure_reasons(failures) or "the dataset is empty"
        raise UsageError(
            f"dataset.shards: None of the {len(refs)} images can be read and divided into regions: "
            f"{reasons}. Fix these samples, or choose other data, or change `players`."
        )
    return images


def _choose_questions(
    work: CurvesWork, images: Sequence[PreparedImage]
) -> dict[int, Question | None]:
    """Return the question of each image that has something to explain. A class needs none."""
    if work.answer is None:
        return dict.fromkeys(range(len(images)))
    questions, failures = {}, Counter[str]()
    for number, image in enumerate(images):
        asking = request_question(
            work.answer, image.view.image_CHW, image.sample, work.answer_target
        )
        try:
            (questions[number],) = Engine(work.model).run([asking], in_flight=1)
        except Exception as error:
            failures[format_one_line(error)] += 1
    if not questions:
        raise UsageError(
            f"answer: None of the {len(images)} timed images has an answer to explain: "
            f"{end_sentence(format_failure_reasons(failures))} Change `target` or the `answer.*` "
            "settings that these reasons name, or raise timed_images to try more images."
        )
    return questions


def _measure_shared_cost(
    work: CurvesWork, images: Sequence[PreparedImage], timings: Mapping[Masking, float]
) -> MethodCost:
    """Measure the passes for the whole and the hidden image, and for any heatmap of the players."""
    rehearsal = Rehearsal(work, SHARED)
    rehearsal.run_wave(images, math.inf)
    maskings = {work.masking, *(scoring.curve_masking for scoring in work.scorings)}
    hidden_s = sum(timings.get(masking, timings[Zero()]) for masking in maskings)
    return MethodCost(
        method=SHARED,
        forwards=rehearsal.forwards + len(maskings),
        seconds=rehearsal.seconds + hidden_s,
    )


def _limit_first_image(work: CurvesWork, name: str, budget_s: float, total_s: float) -> float:
    """Return how long a method's first image may take. Only a fixed cost is safe to extrapolate."""
    method = work.methods[name]
    if isinstance(method, FunctionMethod | Captum):  # Nothing but a call tells their passes.
        return math.inf
    return total_s if method.searches else budget_s


def _rehearse(
    rehearsal: Rehearsal, images: Sequence[PreparedImage], budget_s: float, first_image_s: float
) -> None:
    """Compute waves of images for as long as the next image fits into the budget."""
    started_at = time.monotonic()
    if not rehearsal.run_wave(images[:1], started_at + first_image_s):
        return
    searches = rehearsal.work.methods[rehearsal.method].searches
    while (n_done := len(rehearsal.rows_by_image)) < len(images):
        n_images = len(images) - n_done  # Only many images together fill the batches of a search.
        if math.isfinite(budget_s):
            if not searches and len(set(_list_own_forwards(rehearsal))) == 1:
                n_images = min(n_images, ENOUGH_STEADY_IMAGES - n_done)
            used_s = max(time.monotonic() - started_at, 1e-9)
            n_images = min(n_images, int((budget_s - used_s) / used_s * n_done))
        if n_images < 1:
            return
        rehearsal.run_wave(images[n_done : n_done + n_images], math.inf)


def _summarize(rehearsal: Rehearsal, shared: MethodCost) -> MethodCost:
    """Return the cost of a method without the shared passes, which each rehearsal repeats."""
    rows_by_image = rehearsal.rows_by_image
    forwards = max(0.0, rehearsal.forwards - shared.forwards)
    seconds = max(0.0, rehearsal.seconds - shared.seconds)
    # Each row has the device time of all orders of its method.
    own_s = [max((row.get("seconds", 0.0) for row in rows), default=0.0) for rows in rows_by_image]
    return MethodCost(
        method=rehearsal.method,
        forwards=forwards,
        seconds=seconds,
        own_forwards=min(forwards, float(np.mean(_list_own_forwards(rehearsal)))),
        own_seconds=min(seconds, float(np.mean(own_s[1:] or own_s))),
        row_bytes=estimate_stored_bytes(rows_by_image),
        heatmap_bytes=rehearsal.heatmap_bytes,
        failures=_count_failures(rows_by_image),
        n_images=len(rows_by_image),
    )


def _extrapolate(
    rehearsal: Rehearsal, forecast: CurvesForecast, timings: Mapping[Masking, float]
) -> MethodCost:
    """Return the cost of a method that has not finished an image, from its forecast."""
    work, name, spent = rehearsal.work, rehearsal.method, rehearsal.counters
    if spent.forwards:  # Its own passes may be slower than plain ones, as with gradients.
        timings = {**timings, Zero(): max(timings[Zero()], spent.seconds / spent.forwards)}
    forwards = forecast.divide_forwards(name).total()
    seconds = forecast.estimate_seconds(timings, name)
    own_forwards = min(forwards, count_usual_forwards(work.methods[name], work.n_players))
    is_kept = (
        MethodTraits(work.methods[name]).can_keep_heatmap and own_forwards >= MIN_KEPT_FORWARDS
    )
    n_rows = sum(work.results[key].method == name for key, _ in work.expected_rows)
    return MethodCost(
        method=name,
        forwards=forwards,
        seconds=seconds,
        own_forwards=own_forwards,
        own_seconds=seconds * own_forwards / max(1, forwards),
        row_bytes=n_rows * guess_row_bytes(work.n_players),
        heatmap_bytes=BYTES_PER_LIST_VALUE * math.prod(work.model.input_hw) if is_kept else 0,
        is_extrapolated=True,
    )


def _scale_work(cost: MethodCost, share: float) -> MethodCost:
    """Return the mean cost if only a share of the images has anything to explain."""
    names = ("forwards", "seconds", "own_forwards", "own_seconds", "heatmap_bytes")
    return replace(cost, **{name: share * getattr(cost, name) for name in names})


def _list_own_forwards(rehearsal: Rehearsal) -> list[int]:
    method = rehearsal.work.methods[rehearsal.method]
    return [count_own_forwards(method, rows) for rows in rehearsal.rows_by_image]


def _count_failures(rows_by_image: Sequence[Sequence[Row]]) -> Counter[str]:
    """Count the images with a failed row, by their first error."""
    errors = ([row["error"] for row in rows if row["status"] != "ok"] for rows in rows_by_image)
    return Counter(own[0] for own in errors if own)


def estimate_stored_bytes(rows_by_image: Sequence[Sequence[Row]]) -> float:
    """Estimate what the rows of one such image add to files that already hold many others."""
    contents = [b"".join(map(_encode_arrays, rows)) for rows in rows_by_image]
    if not any(contents):
        return 0.0
    n_bytes = len(pa.compress(b"".join(contents), "zstd"))
    if len(contents) > 1:  # Whatever all images share, such as a control's heatmap, is stored once.
        n_bytes = (n_bytes - len(pa.compress(contents[0], "zstd"))) / (len(contents) - 1)
    return n_bytes + ROW_OVERHEAD_BYTES * len(rows_by_image[0])


def guess_row_bytes(n_players: int) -> int:
    """Return the usual size of a row without a heatmap, for a method that was too slow to try."""
    return ROW_OVERHEAD_BYTES + LIST_COLUMNS_PER_ROW * BYTES_PER_LIST_VALUE * n_players


def _encode_arrays(row: Row) -> bytes:
    pieces = []
    for value in row.values():
        if isinstance(value, str | bytes):
            pieces.append(value.encode() if isinstance(value, str) else value)
        elif isinstance(value, list | np.ndarray | Tensor):
            array = np.asarray(value)
            pieces.append((array.astype(np.float32) if array.dtype == float else array).tobytes())
    return b"".join(pieces)
