"""Estimate the forward passes, device hours, memory and storage that each method of a run needs.

Each method is rehearsed on a few real images. Its coalitions are not evaluated: they are counted
and answered with random outputs. Their cost comes from timing the engine on coalitions with a few
different fractions of visible players. All other requests, such as heatmaps, are really computed
and timed. If a rehearsal takes too long, the method's declared maximum of forward passes is used,
at the speed that was observed until then.
"""

import math
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Container, Generator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, NamedTuple

import numpy as np
import torch

from ..attribution.metrics.player_maps import add_gain_map, reads_gain_map
from ..core.components import get_component_name
from ..core.counters import Counters
from ..core.system.error_messages import end_sentence, format_one_line
from ..core.system.failures import format_failure_reasons
from ..data import SampleRef
from ..errors import UsageError
from ..inference.answers import attach_question, request_question
from ..inference.engine import Engine
from ..inference.engine.memory import PeakMemory
from ..inference.game import OBJECTIVES, Coalitions, Query
from ..inference.game.session import EngineCoroutine
from ..inference.masking import Masking
from ..models.questions import Question
from .disk_space import ScoredOrder, estimate_stored_bytes, guess_row_bytes
from .dry_run import RandomOutputs
from .estimates import get_scoring_masking
from .work import CurvesWork, PreparedImage

VISIBLE_FRACTIONS = (0.02, 0.25, 0.5, 0.75, 1.0)
"""The fractions of visible players at which coalitions are timed."""
WARM_UP_COALITIONS = 8
"""The coalitions for each image and fraction that run before the timing starts."""
TIMED_COALITIONS = 32
"""The coalitions for each image and fraction that are timed."""
MAX_IN_FLIGHT = 8
"""The number of images that are rehearsed at the same time."""

SECONDS_PER_HOUR = 3600


@dataclass(frozen=True, kw_only=True)
class MethodCost:
    """The estimated cost of one method and its metric on the whole dataset.

    Attributes:
        method: The name of the method, or "(end points)" for the work that all methods share.
        device_hours: The time on one device like the device that was timed.
        bytes: The disk space of the result rows.
        peak_bytes: The most memory that one batch needed in addition to the model. See
            `pixel_quorum.inference.engine.memory.PeakMemory`.
        failures: For each error message, the number of timed images that failed with it. In a run,
            these images would get failed rows.
        is_upper_bound: Whether the rehearsal ran out of time, so that the estimate uses the
            method's maximum number of forward passes.
    """

    method: str
    images: int
    forwards: int
    device_hours: float
    bytes: int
    peak_bytes: int
    failures: Mapping[str, int] = field(default_factory=dict)
    is_upper_bound: bool = False


def estimate_costs(
    work: CurvesWork,
    refs: Sequence[SampleRef],
    *,
    timed_images: int,
    seconds: float = math.inf,
    report_progress: Callable[[str], None] = lambda text: None,
    explained: Container[str] = (),
) -> list[MethodCost]:
    """Estimate each method's cost on a dataset from a trial run on the first readable images.

    `seconds` is the approximate time limit of the whole estimate. The first entry of the result is
    the cost of the empty and full coalitions, which all methods share. For the `explained` methods,
    only the metric counts.
    """
    start = time.monotonic()
    deadline = start + seconds
    report_progress(f"Checking the settings with {work.model.name}")
    work.check_settings()
    timing_set = _select_timing_set(work, refs, timed_images, deadline=start + seconds / 2)

    timings: dict[Masking, _MaskingTiming] = {}
    scoring_maskings = (get_scoring_masking(work, objective) for objective in OBJECTIVES)
    maskings = dict.fromkeys((work.masking, work.curve_masking, *scoring_maskings))
    for masking in maskings:
        report_progress(f"Timing forward passes with the masking {get_component_name(masking)}")
        budget_s = (deadline - time.monotonic()) / (2 * len(maskings))
        timings[masking] = _time_masking(work, masking, timing_set.images, budget_s)

    costs = [_estimate_end_point_cost(work, timing_set, timings)]
    for i, name in enumerate(work.methods):
        report_progress(f"Timing {name} ({i + 1} of {len(work.methods)})")
        now = time.monotonic()
        method_deadline = now + max(0.0, deadline - now) / (len(work.methods) - i)
        costs.append(
            _estimate_method_cost(
                work, name, timing_set, timings, method_deadline, name in explained
            )
        )
    return costs


def estimate_joint_costs(
    works: Sequence[CurvesWork], refs: Sequence[SampleRef], *, seconds: float, **options: Any
) -> list[MethodCost]:
    """Add up `estimate_costs` for works that score the same orders, counting each method once."""
    totals: dict[str, MethodCost] = {}
    for work in works:
        budget_s = seconds / (len(works) - 1) if totals else seconds
        for cost in estimate_costs(work, refs, seconds=budget_s, explained=totals, **options):
            total = totals.setdefault(cost.method, cost)
            if total is not cost and cost.method in work.methods:
                totals[cost.method] = replace(
                    total,
                    forwards=total.forwards + cost.forwards,
                    device_hours=total.device_hours + cost.device_hours,
                    bytes=total.bytes + cost.bytes,
                    peak_bytes=max(total.peak_bytes, cost.peak_bytes),
                    failures=Counter(total.failures) | Counter(cost.failures),
                    is_upper_bound=total.is_upper_bound or cost.is_upper_bound,
                )
    return list(totals.values())


class _TimedImage(NamedTuple):
    """An image to rehearse on, and its question. The question is None if a class is explained."""

    prepared: PreparedImage
    question: Question | None

    def bind_question(self, task: EngineCoroutine[None]) -> EngineCoroutine[None]:
        """Return the task with this image's question attached to all its requests."""
        return task if self.question is None else attach_question(self.question, task)


class _TimingSet(NamedTuple):
    """The images that stand for the whole dataset.

    Attributes:
        images: The sampled images that can be explained.
        failures: The number of sampled images that have no answer to explain, by error message.
        question_counters: The device work that was needed to choose the questions.
    """

    images: list[_TimedImage]
    failures: Counter[str]
    question_counters: Counters
    n_dataset_images: int

    @property
    def scale(self) -> float:
        """The factor from a total over the sampled images to a total over the dataset."""
        return self.n_dataset_images / (len(self.images) + self.failures.total())

    @property
    def n_explainable_images(self) -> int:
        """The estimated number of images in the dataset that have an answer to explain."""
        return round(len(self.images) * self.scale)


class _MaskingTiming(NamedTuple):
    """The measured cost of a forward pass under one masking.

    Attributes:
        visible_fractions: The fractions of visible players that were timed.
        seconds_per_forward: The device time of one coalition at each of these fractions.
        peak_bytes: The most memory that a batch needed.
    """

    visible_fractions: np.ndarray
    seconds_per_forward: np.ndarray
    peak_bytes: int

    @property
    def max_seconds_per_forward(self) -> float:
        """The device time of the most expensive coalition."""
        return float(self.seconds_per_forward.max())

    def estimate_seconds(self, coalition_counts: Counter[float]) -> float:
        """Return the interpolated device time of coalitions, counted by their visible fraction."""
        if not coalition_counts:
            return 0.0
        fractions = np.array(list(coalition_counts))
        counts = np.array(list(coalition_counts.values()))
        seconds = np.interp(fractions, self.visible_fractions, self.seconds_per_forward)
        return float((seconds * counts).sum())


@dataclass
class _RehearsalTotals:
    """The work of one method and its metric, summed over the rehearsed images.

    Attributes:
        method_coalitions: The number of the method's coalitions, by their visible fraction.
        metric_coalitions: The same counts for the metric, under each of its maskings.
        seconds: The device time of the requests that were really computed.
        method_seconds: The part of `seconds` that the method has needed.
    """

    method_coalitions: Counter[float] = field(default_factory=Counter)
    metric_coalitions: defaultdict[Masking, Counter[float]] = field(
        default_factory=lambda: defaultdict(Counter)
    )
    seconds: float = 0.0
    method_seconds: float = 0.0
    rows_by_image: list[list[ScoredOrder]] = field(default_factory=list)
    failures: Counter[str] = field(default_factory=Counter)


def _select_timing_set(
    work: CurvesWork, refs: Sequence[SampleRef], n_images: int, deadline: float
) -> _TimingSet:
    """Read the first images and choose their questions. Use fewer images after the deadline."""
    prepared_images = _read_first_images(work, refs, n_images)
    engine = Engine(work.model)
    images: list[_TimedImage] = []
    failures: Counter[str] = Counter()
    for result in engine.run(
        (_choose_question(work, image) for image in prepared_images), in_flight=1
    ):
        if isinstance(result, str):
            failures[result] += 1
        else:
            images.append(result)
        if time.monotonic() > deadline:
            break
    if not images:
        raise UsageError(
            f"answer: None of the {failures.total()} timed images has an answer to explain: "
            f"{end_sentence(format_failure_reasons(failures))} Change `target` or the `answer.*` "
            "settings that these reasons name, or raise timed_images to try more images."
        )
    return _TimingSet(images, failures, engine.counters, len(refs))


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


def _choose_question(work: CurvesWork, image: PreparedImage) -> EngineCoroutine[_TimedImage | str]:
    """Return the image with its question, or an error message if it has no answer to explain."""
    if work.answer is None:
        return _TimedImage(image, None)
    try:
        image_CHW = image.view.image_CHW
        question = yield from request_question(work.answer, image_CHW, image.sample, work.target)
    except Exception as error:
        return format_one_line(error)
    return _TimedImage(image, question)


def _time_masking(
    work: CurvesWork, masking: Masking, images: list[_TimedImage], budget_s: float
) -> _MaskingTiming:
    """Time coalitions at each of `VISIBLE_FRACTIONS`, or only the full image if time is short."""
    peak_memory = PeakMemory(work.model.device)
    engine = Engine(work.model)

    def run_coalitions(selected: list[_TimedImage], visible_fraction: float, count: int) -> None:
        tasks = [
            image.bind_question(
                _evaluate_random_coalitions(work, masking, image.prepared, visible_fraction, count)
            )
            for image in selected
        ]
        list(engine.run(tasks, in_flight=len(tasks)))

    run_coalitions(images[:1], 1.0, 1)  # The first forward pass is slower than all later passes.
    start = time.monotonic()
    run_coalitions(images[:1], 1.0, 1)
    single_forward_s = time.monotonic() - start

    max_per_image = WARM_UP_COALITIONS + TIMED_COALITIONS
    affordable_per_fraction = budget_s / single_forward_s / len(VISIBLE_FRACTIONS)
    n_coalitions = int(min(affordable_per_fraction, len(images) * max_per_image))
    if n_coalitions < 2:
        return _MaskingTiming(
            np.array([1.0]), np.array([single_forward_s]), peak_memory.measure_bytes()
        )
    images = images[: max(1, n_coalitions // max_per_image)]
    n_warm_up = max(1, min(WARM_UP_COALITIONS, n_coalitions // 5))
    n_timed = max(1, min(TIMED_COALITIONS, n_coalitions - n_warm_up))
    seconds_per_forward = []
    for visible_fraction in VISIBLE_FRACTIONS:
        run_coalitions(images, visible_fraction, n_warm_up)
        before = replace(engine.counters)
        run_coalitions(images, visible_fraction, n_timed)
        after = engine.counters
        seconds_per_forward.append(
            (after.seconds - before.seconds) / (after.forwards - before.forwards)
        )
    return _MaskingTiming(
        np.array(VISIBLE_FRACTIONS), np.array(seconds_per_forward), peak_memory.measure_bytes()
    )


def _evaluate_random_coalitions(
    work: CurvesWork, masking: Masking, image: PreparedImage, visible_fraction: float, count: int
) -> EngineCoroutine[None]:
    """Run the model on random coalitions of one size, and discard the outputs."""
    session = yield from work.open_session(image)
    session.classes = (0,)
    yield from session.prepare(masking)
    n_players = len(session.share_N)
    n_visible = max(1, round(visible_fraction * n_players))
    random_ranks_CN = torch.rand(count, n_players).argsort(1).argsort(1)

    def query_coalitions() -> Generator[Query, object]:
        yield Coalitions(random_ranks_CN < n_visible)

    yield from session.play(query_coalitions(), masking)


def _estimate_end_point_cost(
    work: CurvesWork, timing_set: _TimingSet, timings: Mapping[Masking, _MaskingTiming]
) -> MethodCost:
    """Estimate the work that all methods share: the questions, and the ends of the curves."""
    # Each image needs the full coalition once, and the empty coalition once for each masking.
    end_forwards = (1 + len({work.masking, work.curve_masking})) * timing_set.n_explainable_images
    end_seconds = end_forwards * timings[work.masking].max_seconds_per_forward
    questions = timing_set.question_counters
    return MethodCost(
        method="(end points)",
        images=timing_set.n_dataset_images,
        forwards=end_forwards + round(questions.forwards * timing_set.scale),
        device_hours=(end_seconds + questions.seconds * timing_set.scale) / SECONDS_PER_HOUR,
        bytes=0,
        peak_bytes=max(timing.peak_bytes for timing in timings.values()),
    )


def _estimate_method_cost(
    work: CurvesWork,
    name: str,
    timing_set: _TimingSet,
    timings: Mapping[Masking, _MaskingTiming],
    deadline: float,
    is_explained: bool,
) -> MethodCost:
    """Rehearse one method until the deadline, and extrapolate its cost to the whole dataset."""
    method_timing = timings[work.masking]
    totals = _RehearsalTotals(failures=timing_set.failures.copy())
    engine = Engine(work.model)
    peak_memory = PeakMemory(work.model.device)
    tasks = [_rehearse_or_record_failure(work, image, name, totals) for image in timing_set.images]
    has_finished = _run_until(engine, tasks, deadline)

    peak_bytes = max(0, peak_memory.measure_bytes())
    if totals.method_coalitions:
        peak_bytes = max(peak_bytes, method_timing.peak_bytes)
    scored = [(timings[masking], n) for masking, n in totals.metric_coalitions.items() if n]
    peak_bytes = max([peak_bytes, *(timing.peak_bytes for timing, _ in scored)])

    if has_finished:
        scale = timing_set.scale
        n_coalitions = totals.method_coalitions.total() + sum(n.total() for _, n in scored)
        forwards = n_coalitions + engine.counters.forwards
        seconds = totals.seconds + method_timing.estimate_seconds(totals.method_coalitions)
        seconds += sum(timing.estimate_seconds(counts) for timing, counts in scored)
        if is_explained:
            seconds -= totals.method_seconds
            seconds -= method_timing.estimate_seconds(totals.method_coalitions)
            # The engine cannot tell the method's own passes from those of the metric.
            most_forwards = len(timing_set.images) * work.estimate_metric_forwards(name)
            forwards = min(forwards - totals.method_coalitions.total(), most_forwards)
        row_bytes = estimate_stored_bytes(totals.rows_by_image, has_stored_orders=is_explained)
    else:
        scale = timing_set.n_explainable_images
        metric_timing = max(
            (timings[get_scoring_masking(work, objective)] for objective in OBJECTIVES),
            key=lambda timing: timing.max_seconds_per_forward,
        )
        forwards, seconds, row_bytes = _bound_image_cost(
            work, name, engine.counters, method_timing, metric_timing, is_explained
        )
    return MethodCost(
        method=name,
        images=timing_set.n_dataset_images,
        forwards=round(forwards * scale),
        device_hours=seconds * scale / SECONDS_PER_HOUR,
        bytes=round(row_bytes * scale),
        peak_bytes=peak_bytes,
        failures=totals.failures,
        is_upper_bound=not has_finished,
    )


def _run_until(engine: Engine, tasks: list[EngineCoroutine[None]], deadline: float) -> bool:
    """Run tasks and return whether all finished in time. If not, the engine must be discarded."""
    for start in range(0, len(tasks), MAX_IN_FLIGHT):
        for task in tasks[start : start + MAX_IN_FLIGHT]:
            engine.add(task, lambda result: None)
        while engine.step():
            if time.monotonic() > deadline:
                return False
    return True


def _bound_image_cost(
    work: CurvesWork,
    name: str,
    observed: Counters,
    method_timing: _MaskingTiming,
    metric_timing: _MaskingTiming,
    is_explained: bool,
) -> tuple[int, float, int]:
    """Return the most forward passes, seconds and row bytes that a method needs for one image."""
    method_forwards = 0 if is_explained else work.methods[name].most_forwards(work.n_players)
    metric_forwards = work.estimate_metric_forwards(name)
    if observed.forwards:
        seconds = method_forwards * observed.seconds / observed.forwards
    else:
        seconds = method_forwards * method_timing.max_seconds_per_forward
    seconds += metric_forwards * metric_timing.max_seconds_per_forward
    n_rows = sum(method == name for method, _ in work.expected_rows)
    return method_forwards + metric_forwards, seconds, n_rows * guess_row_bytes(work.n_players)


def _rehearse_or_record_failure(
    work: CurvesWork, image: _TimedImage, name: str, totals: _RehearsalTotals
) -> EngineCoroutine[None]:
    """Run `_rehearse` on one image, and count any error in `totals` instead of raising it."""
    try:
        yield from image.bind_question(_rehearse(work, image.prepared, name, totals))
    except Exception as error:
        totals.failures[format_one_line(error)] += 1


def _rehearse(
    work: CurvesWork, image: PreparedImage, name: str, totals: _RehearsalTotals
) -> EngineCoroutine[None]:
    """Run a method and its metric on one image with random outputs, and add to `totals`."""
    method = work.methods[name]
    session = yield from work.open_session(image)
    random_outputs = partial(RandomOutputs, rng=np.random.default_rng(0))
    session.program_factory = random_outputs
    yield from session.evaluate_full_image(work.masking, 0)
    game = yield from session.open_game(work.masking)

    session.program_factory = partial(random_outputs, visible_fractions=totals.method_coalitions)
    explanation, cost = yield from session.play(method.explain(game), work.masking)
    totals.seconds += cost.seconds
    totals.method_seconds += cost.seconds

    rows: list[ScoredOrder] = []
    for objective, attribution in explanation.items():
        counts = totals.metric_coalitions[get_scoring_masking(work, objective)]
        session.program_factory = partial(random_outputs, visible_fractions=counts)
        # The metric can reuse the outputs along a search only if both use the same masking.
        path = attribution.path if work.masking == work.curve_masking else None
        scored = attribution
        if reads_gain_map(work.metric, method):
            scored, _ = yield from session.play(add_gain_map(scored, objective, game), work.masking)
        metric = work.metric.judge(replace(scored, path=path, method=method), objective, game)
        columns, cost = yield from session.play(metric, work.masking)
        totals.seconds += cost.seconds
        rows.append((replace(attribution, full_heat_HW=None), columns))
    totals.rows_by_image.append(rows)
