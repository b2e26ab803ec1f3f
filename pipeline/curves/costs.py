"""Estimate the device hours, the memory and the storage that each method of a run needs.

The forecast counts the passes and times them under each masking. Each method is also rehearsed on a
few real images, with random outputs for its coalitions. That shows its failures, its memory, the
size of its rows, and the time of what is really computed, such as a heatmap.
"""

import math
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from functools import partial
from typing import NamedTuple

import numpy as np
import pyarrow as pa
from torch import Tensor

from ..core.counters import Counters
from ..core.system.error_messages import end_sentence, format_one_line
from ..core.system.failures import format_failure_reasons
from ..data import SampleRef
from ..errors import UsageError
from ..inference.answers import request_question
from ..inference.engine import Engine
from ..inference.engine.memory import PeakMemory
from ..inference.game.session import EngineCoroutine, ImageSession
from ..inference.masking import Masking
from ..inference.masking.zero import Zero
from ..models.questions import Question
from ..studies.base.work import Row
from .dry_run import RandomOutputs
from .forecast import CurvesForecast, time_maskings
from .forward_counts import SHARED
from .work import CurvesWork, PreparedImage

TIMED_ROWS_PER_IMAGE = 32
SECONDS_PER_HOUR = 3600
ROW_OVERHEAD_BYTES = 60
"""The approximate size of a row's names and scalar values, with its part of the file's footer."""
BYTES_PER_LIST_VALUE = 4
"""A float, which compression hardly shrinks."""
LIST_COLUMNS_PER_ROW = 6
"""The approximate number of columns in a result row that have a value for each player."""


@dataclass(frozen=True, kw_only=True)
class MethodCost:
    """The estimated cost of one method and its metrics on the whole dataset.

    Attributes:
        method: The name of the method, or `SHARED` for the work that all methods share.
        device_hours: The time on one device like the device that was timed.
        bytes: The disk space of the result rows.
        peak_bytes: The most memory that one batch needed in addition to the model.
        failures: For each error message, the number of timed images that failed with it.
        is_extrapolated: Whether the rehearsal ran out of time.
    """

    method: str
    forwards: int
    device_hours: float
    bytes: int = 0
    peak_bytes: int
    failures: Mapping[str, int] = field(default_factory=dict)
    is_extrapolated: bool = False


@dataclass(frozen=True, kw_only=True)
class _RehearsedWork(CurvesWork):
    """Answers all coalitions with random outputs, once the image has been classified."""

    answered: Counter[Masking] = field(default_factory=Counter)

    def predict_and_select_target(
        self, image: PreparedImage, row: Row
    ) -> EngineCoroutine[ImageSession]:
        session = yield from super().predict_and_select_target(image, row)
        rng = np.random.default_rng(0)
        session.program_factory = partial(RandomOutputs, rng=rng, answered=self.answered)
        yield from session.evaluate_full_image(self.masking, session.classes[0])
        return session


class _Rehearsal(NamedTuple):
    """The rows of each finished image, the real passes, and those that were only counted."""

    rows_by_image: list[list[Row]]
    counters: Counters
    answered: Counter[Masking]
    peak_bytes: int


def estimate_costs(
    work: CurvesWork,
    refs: Sequence[SampleRef],
    *,
    timed_images: int,
    seconds: float = math.inf,
    report_progress: Callable[[str], None] = lambda text: None,
) -> list[MethodCost]:
    """Estimate each method's cost on a dataset from its first readable images.

    `seconds` is the approximate time limit of the whole estimate. The first entry of the result is
    the cost of the passes that all methods share.
    """
    deadline = time.monotonic() + seconds
    report_progress(f"Checking the settings with {work.model.name}")
    work.check_settings()
    work = _RehearsedWork(**{entry.name: getattr(work, entry.name) for entry in fields(work)})
    images = _read_first_images(work, refs, timed_images)
    questions = _choose_questions(work, images)
    n_explained = len(refs) * len(questions) / len(images)

    report_progress("Timing forward passes under each masking")
    forecast, peak_memory = (
        CurvesForecast(work, work.expected_rows, ()),
        PeakMemory(work.model.device),
    )
    first = next(iter(questions))
    views = [image.view for image in images] if work.answer is None else [images[first].view]
    sample = forecast.sample_views(views, questions[first])
    timings = time_maskings(sample, TIMED_ROWS_PER_IMAGE, (deadline - time.monotonic()) / 4)
    masked_bytes = peak_memory.measure_bytes()
    shared = _rehearse(work, images, SHARED, math.inf)
    maskings = {work.masking, *(scoring.curve_masking for scoring in work.scorings)}
    end_points = Counter(dict.fromkeys(maskings, len(questions)))  # Each rehearsal repeats them.

    costs = []
    for number, name in enumerate([SHARED, *work.methods]):
        rehearsal = shared
        if number:
            report_progress(f"Timing {name} ({number} of {len(work.methods)})")
            budget_s = (deadline - time.monotonic()) / (len(work.methods) + 1 - number)
            rehearsal = _rehearse(work, images, name, time.monotonic() + budget_s)
        is_finished = len(rehearsal.rows_by_image) == len(images)
        if not is_finished:
            n_forwards, image_s = _extrapolate(forecast, timings, name, rehearsal.counters)
        else:
            spent = rehearsal.counters - shared.counters if number else shared.counters
            answered = rehearsal.answered - shared.answered - end_points if number else end_points
            n_forwards = (spent.forwards + answered.total()) / len(questions)
            answered_s = sum(n * timings.get(x, timings[Zero()]) for x, n in answered.items())
            image_s = (max(0.0, spent.seconds) + answered_s) / len(questions)
        n_rows = sum(work.results[key].method == name for key, _ in work.expected_rows)
        image_bytes = n_rows * guess_row_bytes(work.n_players)
        costs.append(
            MethodCost(
                method=name,
                forwards=round(n_explained * n_forwards),
                device_hours=n_explained * image_s / SECONDS_PER_HOUR,
                bytes=round(
                    len(refs) * (estimate_stored_bytes(rehearsal.rows_by_image) or image_bytes)
                ),
                peak_bytes=max(masked_bytes, rehearsal.peak_bytes),
                failures=_count_failures(rehearsal.rows_by_image),
                is_extrapolated=not is_finished,
            )
        )
    return costs


def _read_first_images(
    work: CurvesWork, refs: Sequence[SampleRef], n_images: int
) -> list[PreparedImage]:
    """Decode the first readable images and divide them into players, or raise UsageError."""
    failures: Counter[str] = Counter()
    images: list[PreparedImage] = []
    for ref in refs:
        try:
            images.append(work.prepare_image(ref, work.expected_rows, {}))
        except ValueError as error:
            failures[format_one_line(error)] += 1
        if len(images) == n_images:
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
        asking = request_question(work.answer, image.view.image_CHW, image.sample, work.target)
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


def _rehearse(
    work: _RehearsedWork, images: Sequence[PreparedImage], method: str, deadline: float
) -> _Rehearsal:
    """Compute the rows of one method until they are finished, or until the deadline."""
    requested = [row for row in work.expected_rows if work.results[row[0]].method == method]
    engine, peak_memory = Engine(work.model), PeakMemory(work.model.device)
    rows_by_image: list[list[Row]] = []
    work.answered.clear()
    for image in images:
        engine.add(work.compute_rows(image, requested, {}), rows_by_image.append)
    while engine.step() and time.monotonic() < deadline:
        pass
    return _Rehearsal(rows_by_image, engine.counters, +work.answered, peak_memory.measure_bytes())


def _extrapolate(
    forecast: CurvesForecast, timings: Mapping[Masking, float], method: str, spent: Counters
) -> tuple[int, float]:
    """Return the passes and the seconds for one image of a method whose rehearsal has not ended."""
    if spent.forwards:  # Its own passes may be slower than plain ones, as with gradients.
        timings = {**timings, Zero(): max(timings[Zero()], spent.seconds / spent.forwards)}
    return forecast.divide_forwards(method).total(), forecast.estimate_seconds(timings, method)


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
