"""Whether one method is better than another by more than a margin, worse, or as good as equal:
asked of rows that may still come.

Images count in a random order that nothing but a seed and their names decides, and the confidence
sequence of the mean difference may be looked at after each of them: the first time that it lies
wholly above the margin, below minus the margin, or between the two, it is decided, and that is
wrong in at most a share alpha of runs. Once all images are there they are looked at as one, and
what the interval of their mean says (`certainty`) is the verdict, as in a report. Both speak of
further images; of these ones the mean is known.

The sequence bets against the claim that the mean is m: with x in [0, 1], of N without replacement,
and m_t = (N m - x_1 - ... - x_t-1) / (N - t + 1), what the claim makes of the t-th mean (m itself
where there is no end), the wealth

    K_t(m) = mean over f of product over i <= t of (1 + f (x_i / m_i - 1))

is a martingale if m is true, so that it ever reaches 2 / alpha has a chance of at most alpha / 2
(Ville). The same with 1 - x bets that the mean is less. What was never refuted is an interval, and
true at all times together with a chance of 1 - alpha, however often one looks (Waudby-Smith and
Ramdas, arXiv 2006.04347 and 2010.09686). The mixture over fractions f learns how boldly to bet.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from typing import Any

import numpy as np
import pyarrow as pa

from pipeline.components import suggest_names
from pipeline.components.limits import AUC_COLUMNS
from pipeline.errors import UsageError
from pipeline.metrics.direction import Directions, get_direction_sign
from pipeline.statistics import IMAGE_COLUMNS
from pipeline.statistics.bootstrap import hash_unit
from pipeline.statistics.certainty import (
    estimate_mean,
    get_min_sample_size,
    has_too_few_samples,
    locate_interval,
)

FRACTIONS = np.geomspace(0.02, 0.98, 6)
"""Of the stake that could at most be lost: few, since each takes its share of the wealth."""
HALVINGS = 30
CERTAIN = 1e-9
"""Of a mean, more than what sums of floats are wrong by."""
BLOCK_SIZE = 65536
"""Values whose wealth is in memory at once."""
VERDICTS = {"above": "better", "below": "worse", "within": "equivalent"}
"""By the side of the margin on which the interval lies."""
_ALWAYS = "at all times together"
COLUMNS = ("method", "objective", "curve_masking", "judge", "fingerprint", "status", "measure")
DECIDABLE = AUC_COLUMNS
Image = tuple[str, ...]


def find_refutation_time(
    values_n: np.ndarray, total: float, mean: float, alpha: float
) -> int | None:
    """After how many values the claim is refuted that the mean of all `total` (inf: without end) is
    `mean` or less; None where it never is. Values lie in [0, 1], in random order."""
    wealth_F, past, enough = np.zeros(len(FRACTIONS)), 0.0, np.log(2 / alpha)
    for start in range(0, len(values_n), BLOCK_SIZE):
        x_n = values_n[start : start + BLOCK_SIZE]
        before_n = past + np.concatenate([[0.0], np.cumsum(x_n[:-1])])
        if np.isinf(total):
            claimed_n, sure_n = np.full(len(x_n), mean), np.zeros(len(x_n), dtype=bool)
        else:
            claimed_n = (total * mean - before_n) / (total - start - np.arange(len(x_n)))
            # what came is more than the claim leaves to come: certain, however it goes on
            sure_n = before_n + x_n > total * (mean + CERTAIN)
        odds_n = x_n / np.maximum(claimed_n, 1e-12) - 1
        wealth_nF = wealth_F + np.cumsum(np.log1p(FRACTIONS * odds_n[:, None]), 0)
        top_n = wealth_nF.max(1)
        mixed_n = top_n + np.log(np.exp(wealth_nF - top_n[:, None]).mean(1))
        if (won_n := sure_n | (mixed_n >= enough)).any():
            return start + int(won_n.argmax()) + 1
        wealth_F, past = wealth_nF[-1], before_n[-1] + x_n[-1]
    return None


def compute_confidence_sequence(
    values_n: np.ndarray, total: float, alpha: float = 0.05
) -> tuple[float, float]:
    """Bounds of the mean of all `total` values in [-1, 1], of which these came first."""
    x_n = (1 + np.asarray(values_n, dtype=float)) / 2
    low = _boundary(x_n, total, alpha)
    high = 1 - _boundary(1 - x_n, total, alpha)
    return 2 * low - 1, 2 * high - 1


def _boundary(x_n: np.ndarray, total: float, alpha: float) -> float:
    """The largest mean that is refuted as too low: those below are, those above are not."""
    low, high = 0.0, 1.0
    if not len(x_n):
        return low
    for _ in range(HALVINGS):
        middle = (low + high) / 2
        if find_refutation_time(x_n, total, middle, alpha) is None:
            high = middle
        else:
            low = middle
    return low


@dataclass(frozen=True, kw_only=True)
class Decision:
    """`verdict`: one of VERDICTS, None as long as it is open; `n` of `total` images led to it,
    whose mean difference is `difference`, that of further ones lying between `low` and `high` (NaN
    of too few); `once`: these are of one look at all images, and not of one after each."""

    verdict: str | None
    n: int
    total: int
    difference: float
    low: float
    high: float
    margin: float
    alpha: float
    once: bool = False

    def format_text(self) -> str:
        """In a line."""
        seen = f"{self.n} of {self.total} images"
        where = f"difference {self.difference:+.4f}"
        if math.isnan(self.low):
            fewest = f"{get_min_sample_size(1 - self.alpha)} is the least"
            return f"not decided after {seen}: {where} on these, too few for others, {fewest}"
        where += f" [{self.low:+.4f}, {self.high:+.4f}]"
        sure = f"{100 * (1 - self.alpha):g} % {'in one look' if self.once else _ALWAYS}"
        if self.verdict is None:
            return f"not decided after {seen}: {where}, {sure}"
        by = f" by more than {self.margin:g}" if self.margin else ""
        equal = f"equal within {self.margin:g}"
        verdict = equal if self.verdict == "equivalent" else self.verdict + by
        return f"decided on {seen}: {verdict}; {where}, {sure}"


def shuffle_images(images: Iterable[tuple[str, ...]], seed: int) -> list[tuple[str, ...]]:
    """Images in the random order of a seed, each where its name puts it."""
    return sorted(images, key=lambda image: (hash_unit(seed, *image), image))


def decide_from_gains(gain_n: np.ndarray, total: int, *, margin: float, alpha: float) -> Decision:
    """What the first n of all `total` images, in random order, say; `gain_n`: what the method is
    better by on each, -1 to 1, NaN where one of the two failed. Raises UsageError for larger ones.
    """
    known_n = gain_n[np.isfinite(gain_n)]
    if len(known_n) and np.abs(known_n).max() > 1:
        raise UsageError("differences beyond 1: only quantities from 0 to 1 can be decided upon")
    whole = None
    if len(gain_n) >= total and len(known_n):
        whole = _in_one_look(known_n, total, margin, alpha)
        if whole.verdict is None:
            return whole
    always = _at_all_times(np.nan_to_num(gain_n), total, margin, alpha)
    return always if whole is None or always.verdict == whole.verdict else whole


def _at_all_times(gain_n: np.ndarray, total: int, margin: float, alpha: float) -> Decision:
    """A failed pair counts as no difference, so that none is left out of the order."""
    x_n = (1 + gain_n) / 2
    above, below = (1 + margin) / 2, (1 - margin) / 2
    never = len(gain_n) + 1

    def first(side_n: np.ndarray, mean: float) -> int:
        return find_refutation_time(side_n, math.inf, mean, alpha) or never

    after = {"better": first(x_n, above), "worse": first(1 - x_n, above), "equivalent": never}
    if margin:
        after["equivalent"] = max(first(side_n, below) for side_n in (x_n, 1 - x_n))
    verdict = min(after, key=lambda name: after[name])
    n = min(after[verdict], len(gain_n))
    low, high = compute_confidence_sequence(gain_n[:n], math.inf, alpha)
    return Decision(
        verdict=verdict if after[verdict] < never else None,
        n=n,
        total=total,
        difference=float(gain_n[:n].mean()) if n else float("nan"),
        low=low,
        high=high,
        margin=margin,
        alpha=alpha,
    )


def _in_one_look(gain_n: np.ndarray, total: int, margin: float, alpha: float) -> Decision:
    gain = estimate_mean(gain_n, confidence=1 - alpha, within=(-1, 1))
    low, high = (math.nan,) * 2 if has_too_few_samples(gain, 1 - alpha) else (gain.low, gain.high)
    verdict = VERDICTS.get(locate_interval(low, high, margin))
    return Decision(
        verdict=verdict if margin or verdict != "equivalent" else None,
        n=total,
        total=total,
        difference=gain.mean,
        low=low,
        high=high,
        margin=margin,
        alpha=alpha,
        once=True,
    )


@dataclass(frozen=True, kw_only=True)
class DecisionQuestion:
    """`method` against `against`, by an area of the curves of one objective; `curve_masking` and
    `judge` where rows of several are there. `margin` and `alpha` as of `Decision`."""

    method: str
    against: str
    objective: str = "insertion"
    quantity: str = "auc_probability"
    curve_masking: str | None = None
    judge: str | None = None
    margin: float = 0.0
    alpha: float = 0.05

    @property
    def columns(self) -> list[str]:
        """What rows have to say."""
        return [*IMAGE_COLUMNS, *COLUMNS, self.quantity]

    def to_dict(self) -> dict[str, Any]:
        """As it is written down."""
        return {name: value for name, value in vars(self).items() if value is not None}


@dataclass(kw_only=True)
class PairedResults:
    """What rows say, as they come: by image, what the method is better by; `declared`: as of
    `attributes.judges`."""

    question: DecisionQuestion
    values: tuple[dict[Image, float], dict[Image, float]] = field(default_factory=lambda: ({}, {}))
    prints: tuple[set[str], set[str]] = field(default_factory=lambda: (set(), set()))
    known: set[str] = field(default_factory=set)
    directions: Mapping[str, Directions] = field(default_factory=dict)
    sign: int = 1

    def add_rows(self, rows: pa.Table) -> None:
        """Take note of rows with the question's columns. Raises UsageError where a method is there
        with several settings."""
        asked = self.question
        for row in rows.to_pylist():
            self.known.add(row["method"])
            if row["method"] not in (asked.method, asked.against):
                continue
            wanted = {"objective": asked.objective}
            wanted |= {"curve_masking": asked.curve_masking, "judge": asked.judge}
            if any(value not in (None, row[name]) for name, value in wanted.items()):
                continue
            place = 0 if row["method"] == asked.method else 1
            self.prints[place].add(row["fingerprint"])
            if len(self.prints[place]) > 1:
                raise UsageError(
                    f"{row['method']} is there with several settings; say which by curve_masking= "
                    "or judge=, or use a run that holds one"
                )
            good, value = row["status"] == "ok", row[asked.quantity]
            if good and value is None:
                raise UsageError(f"{row['method']} has no {asked.quantity}; its judge gives none")
            self.values[place][tuple(row[name] for name in IMAGE_COLUMNS)] = (
                value if good else np.nan
            )
            measure, declared = row["measure"] or "", self.directions.get(row["fingerprint"])
            self.sign = get_direction_sign(measure, asked.objective, declared, asked.quantity)

    def list_common_images(self) -> list[Image]:
        """Of which both methods have rows. Raises UsageError where a method has none."""
        for name, values in zip(("method", "against"), self.values, strict=True):
            if not values:
                method = getattr(self.question, name)
                why = "none fit"
                if method not in self.known:
                    why = suggest_names(method, sorted(self.known))
                raise UsageError(f"{name}={method}: no rows of it; {why}")
        return [image for image in self.values[0] if image in self.values[1]]

    def compute_gains(self, order: Sequence[Image]) -> np.ndarray:
        """What the method is better by on the first images of an order, up to one that lacks rows;
        NaN where one of the two failed."""
        ours, theirs = self.values
        both = takewhile(lambda image: image in ours and image in theirs, order)
        return self.sign * np.array([ours[image] - theirs[image] for image in both], dtype=float)

    def count_failed(self, images: Iterable[Image]) -> int:
        """Of how many images one of the two failed."""
        ours, theirs = self.values
        return sum(math.isnan(ours.get(i, 0.0) - theirs.get(i, 0.0)) for i in images)

    def decide(self, order: Sequence[Image]) -> Decision:
        """What they say, of all images in random order."""
        asked = self.question
        gain_n = self.compute_gains(order)
        return decide_from_gains(gain_n, len(order), margin=asked.margin, alpha=asked.alpha)


def build_decision_record(
    question: DecisionQuestion, seed: int, failed: int, decision: Decision
) -> Mapping[str, Any]:
    """The content of <out>/decision.json."""
    asked = question.to_dict() | {"seed": seed, "failed": failed}
    return asked | vars(decision) | {"said": decision.format_text()}
