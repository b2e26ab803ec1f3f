"""What a run will take, before it is begun: forwards, device hours, memory and bytes, by method.

Methods are played on real images, cut into their players: what they ask of other programs
(heatmaps) is computed and timed, coalitions are counted by size and answered at random, at the
price of a row of that size, which comes from timing the engine at a few sizes. What would take too
long to time is counted, and priced by as much of it as was seen.
"""

import math
import time
from collections import Counter
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor

from pipeline.answers import attach_question, request_question
from pipeline.components import get_component_name
from pipeline.data import SampleRef
from pipeline.engine import Engine
from pipeline.engine.device import PeakMemory
from pipeline.errors import UsageError
from pipeline.evaluation.dry_run import RandomOutputs
from pipeline.evaluation.work import CurvesWork, PreparedImage
from pipeline.game import Coalitions, Query
from pipeline.game.session import EngineCoroutine
from pipeline.masking import Masking
from pipeline.models.questions import Question
from pipeline.system.error_messages import format_one_line
from pipeline.system.failures import format_failure_reasons

WARM, TIMED = 8, 32
"""Rows of an image at each size: first some that are not timed."""
IN_FLIGHT = 8
"""Images that are played at a time."""
SIZES = (0.02, 0.25, 0.5, 0.75, 1.0)
"""Shares of visible players at which rows are timed."""


@dataclass(frozen=True, kw_only=True)
class MethodCost:
    """One method's cost over the whole data set. `bytes`: its rows before compression. `failures`:
    of the timed images, those on which it fails, as jobs.evaluate would tell in their rows.

    `peak_bytes`: the most memory that a batch took, of its coalitions or of other programs, beyond
    the model (`pipeline.engine.device.PeakMemory`). `counted`: not played to its end for want of time,
    but taken for the forwards it may need at most.
    """

    method: str
    images: int
    forwards: int
    device_hours: float
    bytes: int
    peak_bytes: int
    failures: Mapping[str, int] = field(default_factory=dict)
    is_upper_bound: bool = False


@dataclass
class _Cost:
    """Of one method on the images played: coalitions by their visible share, of the search and of
    the judge, seconds of other programs, bytes of rows, images that failed by reason."""

    searched: Counter = field(default_factory=Counter)
    judged: Counter = field(default_factory=Counter)
    seconds: float = 0.0
    bytes: int = 0
    failures: Counter = field(default_factory=Counter)


def estimate_costs(
    work: CurvesWork,
    refs: Sequence[SampleRef],
    *,
    timed_images: int,
    seconds: float = math.inf,
    report_progress: Callable[[str], None] = lambda text: None,
) -> list[MethodCost]:
    """Time rows on the first readable images; one Plan a method. `seconds`: about how long that may
    take; `say` is told what is timed.

    Raises UsageError where none can be read.
    """
    begun = time.monotonic()
    end = begun + seconds
    report_progress(f"trying the settings on {work.model.name}")
    work.check_settings()
    readable = list[PreparedImage]()
    for ref in refs:
        with suppress(ValueError):
            readable.append(work.prepare_image(ref, work.expected_rows, {}))
        if len(readable) == timed_images:
            break
    if not readable:
        raise UsageError(f"dataset.shards: none of {len(refs)} images can be read")
    engine, found = Engine(work.model), []
    for one in engine.run((_posed(work, ready) for ready in readable), in_flight=1):
        found.append(one)
        if time.monotonic() > begun + seconds / 2:
            break
    images = [one for one in found if isinstance(one, _Posed)]
    unclear = Counter(one for one in found if isinstance(one, str))
    if not images:
        raise UsageError(
            f"answer: none of {len(found)} images has one: {format_failure_reasons(unclear)}"
        )
    posing, each = engine.counters, len(refs) / len(found)
    explained = round(len(images) * each)
    price, peaks = {}, {}
    maskings = dict.fromkeys((work.masking, work.curve_masking))
    for masking in maskings:
        report_progress(f"timing forwards under {get_component_name(masking)}")
        peak, share = PeakMemory(work.model.device), (end - time.monotonic()) / (2 * len(maskings))
        price[masking] = _seconds_per_row(work, masking, images, share)
        peaks[masking] = peak.measure_bytes()
    ends = 2 if work.masking == work.curve_masking else 3
    hours = ends * explained * float(price[work.masking][1].max()) / 3600
    plans = [
        MethodCost(
            method="(end points)",
            images=len(refs),
            forwards=ends * explained + round(posing.forwards * each),
            device_hours=hours + posing.seconds * each / 3600,
            bytes=0,
            peak_bytes=max(peaks.values()),
        )
    ]
    for i, name in enumerate(work.methods):
        report_progress(f"timing {name} ({i + 1} of {len(work.methods)})")
        until = time.monotonic() + max(0.0, end - time.monotonic()) / (len(work.methods) - i)
        cost, engine, peak = _Cost(), Engine(work.model), PeakMemory(work.model.device)
        cost.failures |= unclear
        whole = _within(engine, [_tried(work, image, name, cost) for image in images], until)
        coalitions = ((work.masking, cost.searched), (work.curve_masking, cost.judged))
        asked = [masking for masking, rows in coalitions if rows]
        peak_bytes = max(peak.measure_bytes(), *(peaks[masking] for masking in asked), 0)
        forwards = cost.searched.total() + cost.judged.total() + engine.counters.forwards
        seconds = cost.seconds + _price(cost.searched, price[work.masking])
        seconds += _price(cost.judged, price[work.curve_masking])
        share = each
        if not whole:
            prices = [
                float(price[masking][1].max()) for masking in (work.masking, work.curve_masking)
            ]
            forwards, seconds, cost.bytes = _counted(work, name, engine, *prices)
            share = explained
        plans.append(
            MethodCost(
                method=name,
                images=len(refs),
                forwards=round(forwards * share),
                device_hours=seconds * share / 3600,
                bytes=round(cost.bytes * share),
                peak_bytes=peak_bytes,
                failures=cost.failures,
                is_upper_bound=not whole,
            )
        )
    return plans


def _within(engine: Engine, tasks: list[EngineCoroutine[None]], until: float) -> bool:
    """Whether the tasks have ended in time; an engine that has not is of no further use."""
    for first in range(0, len(tasks), IN_FLIGHT):
        for task in tasks[first : first + IN_FLIGHT]:
            engine.add(task, lambda found: None)
        while engine.step():
            if time.monotonic() > until:
                return False
    return True


def _counted(
    work: CurvesWork, name: str, engine: Engine, searched: float, judged: float
) -> tuple[int, float, int]:
    """Forwards, seconds and bytes of an image at most, by the price of a row of the search, as far
    as it was seen, and of the judge."""
    wanted, spent = [pair for pair in work.expected_rows if pair[0] == name], engine.counters
    search = work.methods[name].most_forwards(work.n_players)
    judge = work.estimate_metric_forwards(name)
    each = spent.seconds / spent.forwards if spent.forwards else searched
    size = len(wanted) * (200 + 6 * 4 * work.n_players)
    return search + judge, search * each + judge * judged, size


class _Posed(NamedTuple):
    """An image, and what is explained of it, None for a class."""

    ready: PreparedImage
    question: Question | None

    def play(self, coroutine: EngineCoroutine[Any]) -> EngineCoroutine[Any]:
        """The same coroutine, which asks about that."""
        return coroutine if self.question is None else attach_question(self.question, coroutine)


def _posed(work: CurvesWork, ready: PreparedImage) -> EngineCoroutine[_Posed | str]:
    """An image as it is explained, or why it cannot be."""
    if work.answer is None:
        return _Posed(ready, None)
    try:
        image_CHW = ready.view.image_CHW
        return _Posed(
            ready, (yield from request_question(work.answer, image_CHW, ready.sample, work.target))
        )
    except Exception as error:
        return format_one_line(error)


def _tried(work: CurvesWork, image: _Posed, name: str, cost: _Cost) -> EngineCoroutine[None]:
    """A rehearsal that may fail, as the image's row then does."""
    try:
        yield from image.play(_rehearsal(work, image.ready, name, cost))
    except Exception as error:
        cost.failures[format_one_line(error)] += 1


def _rehearsal(
    work: CurvesWork, ready: PreparedImage, name: str, cost: _Cost
) -> EngineCoroutine[None]:
    """Play a method and its judge on one image, coalitions answered at random."""
    session, method = (yield from work.open_session(ready)), work.methods[name]
    guesses = partial(RandomOutputs, rng=np.random.default_rng(0))
    session.program_factory = guesses
    yield from session.evaluate_full_image(work.masking, 0)
    game = yield from session.open_game(work.masking)
    session.program_factory = partial(guesses, visible_fractions=cost.searched)
    explanation, spent = yield from session.play(method.explain(game), work.masking)
    cost.seconds += spent.seconds
    own = work.masking == work.curve_masking
    session.program_factory = partial(guesses, visible_fractions=cost.judged)
    for objective, found in explanation.items():
        along = replace(found, path=found.path if own else None, method=method)
        judgement = work.judge.judge(along, objective, game)
        row, spent = yield from session.play(judgement, work.masking)
        cost.seconds += spent.seconds
        # floats of 4 bytes, and some 200 for names and numbers
        lists = [
            v for v in (row | vars(found)).values() if isinstance(v, list | np.ndarray | Tensor)
        ]
        cost.bytes += 200 + sum(4 * len(v) for v in lists)


def _seconds_per_row(
    work: CurvesWork, masking: Masking, images: list[_Posed], within: float
) -> tuple[np.ndarray, np.ndarray]:
    """Share of visible players and device seconds of a row, at each of SIZES; of a model so slow
    that there is no time for these, at one."""
    seconds = []
    engine = Engine(work.model)
    for _ in range(2):  # the first is slower
        started = time.monotonic()
        one = images[0].play(_rows(work, masking, images[0].ready, 1.0, 1))
        list(engine.run([one], in_flight=1))
        row = time.monotonic() - started
    rows = int(min(within / row / len(SIZES), len(images) * (WARM + TIMED)))
    if rows < 2:
        return np.array([1.0]), np.array([row])
    images = images[: max(1, rows // (WARM + TIMED))]
    warm_rows = max(1, min(WARM, rows // 5))
    timed_rows = max(1, min(TIMED, rows - warm_rows))
    for share in SIZES:
        for warm in (True, False):
            before = (engine.counters.seconds, engine.counters.forwards)
            count = warm_rows if warm else timed_rows
            tasks = [
                image.play(_rows(work, masking, image.ready, share, count)) for image in images
            ]
            list(engine.run(tasks, in_flight=len(tasks)))
        spent = engine.counters
        seconds.append((spent.seconds - before[0]) / (spent.forwards - before[1]))
    return np.array(SIZES), np.array(seconds)


def _rows(
    work: CurvesWork, masking: Masking, ready: PreparedImage, share: float, rows: int
) -> EngineCoroutine[Any]:
    session = yield from work.open_session(ready)
    session.classes = (0,)
    yield from session.prepare(masking)
    n_players = len(session.share_N)
    places_CN = torch.rand(rows, n_players).argsort(1).argsort(1)

    def ask() -> Generator[Query, Any, None]:
        yield Coalitions(places_CN < max(1, round(share * n_players)))

    yield from session.play(ask(), masking)


def _price(rows: Counter, timed: tuple[np.ndarray, np.ndarray]) -> float:
    """Device seconds of rows by their visible share, by the line through the timed sizes."""
    if not rows:
        return 0.0
    visible, count = np.array(list(rows)), np.array(list(rows.values()))
    return float((np.interp(visible, *timed) * count).sum())
