"""Which method to use: candidates in order of their price, each on as few images as it takes.

Is a method worth its price? It has to be better than the best cheaper one by more than a margin.
Images come in rounds. After each, a comparison is settled if the interval of the mean difference,
image by image, lies above 0 and its mean above the margin ("better"), or if it lies below the
margin ("no better"). The interval of each round is wide enough for all of them together. What the
last round leaves open stays open, and the cheaper method is taken.
"""

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, Self

import numpy as np
import pyarrow as pa

from pipeline import studies
from pipeline.errors import UsageError
from pipeline.report.tables import Table, format_interval
from pipeline.statistics.certainty import (
    Estimate,
    estimate_mean,
    has_too_few_samples,
    locate_interval,
)
from pipeline.storage import Storage
from pipeline.studies.work import load_configured_model
from pipeline.system.error_messages import format_one_line


@dataclass(frozen=True, kw_only=True)
class Candidates:
    """`names` in order of price; `judged`: forwards of the curves of each; `refused`: what
    does not fit, and why."""

    names: Sequence[str]
    judged: Mapping[str, int]
    refused: Mapping[str, str]

    @classmethod
    def of(cls, settings: Mapping[str, Any], objectives: Collection[str]) -> Self:
        """Of the settings' methods, each tried alone. Raises UsageError where one or none fits."""
        model = load_configured_model(settings, "cpu")
        price, judged, refused = dict[str, int](), dict[str, int](), dict[str, str]()
        for name, node in settings["methods"].items():
            try:
                alone = {**settings, "methods": {name: node}}
                work: Any = studies.build_work("curves", alone, model=model)
                if lacking := [o for o in objectives if (name, o) not in work.expected_rows]:
                    raise UsageError(f"it has no order for {lacking[0]}")
                work.check_settings()
            except UsageError as error:
                why_not = format_one_line(error).removeprefix(f"methods.{name}: ")
                refused[name] = why_not.removeprefix(f"{name}: ")
                continue
            method = work.methods[name]
            price[name] = getattr(method, "usual_forwards", method.most_forwards)(work.n_players)
            judged[name] = work.estimate_forwards(work.expected_rows, ()) - price[name]
        if len(price) < 2:
            why_not = "; ".join(f"{name}: {why}" for name, why in refused.items())
            raise UsageError(f"methods: two that fit are the least; {why_not or 'give more'}")
        names = sorted(price, key=lambda name: (price[name], name))
        return cls(names=names, judged=judged, refused=refused)


IMAGE = ("dataset", "shard", "key")
RESULT_COLUMNS = (
    *(*IMAGE, "fingerprint", "objective", "status", "order", "evaluations", "seconds"),
    "auc_probability",
)
GOOD = {"insertion": 1, "deletion": -1}
"""Whether more area is better."""
Image = tuple[str, ...]


@dataclass
class Measurements:
    """By method: what it is worth by image, NaN where it failed, and what it took: forwards
    and seconds of the device."""

    quality: dict[str, dict[Image, float]] = field(default_factory=dict)
    forwards: dict[str, dict[Image, float]] = field(default_factory=dict)
    device_s: dict[str, dict[Image, float]] = field(default_factory=dict)

    def get_quality_arrays(self) -> dict[str, np.ndarray]:
        """An array for each method over the same images."""
        images = sorted({image for worth in self.quality.values() for image in worth})
        return {
            name: np.array([worth.get(image, np.nan) for image in images], dtype=float)
            for name, worth in self.quality.items()
        }

    def compute_mean_forwards(self, name: str) -> float:
        """Forwards an image, on average, without those of its curves."""
        return _mean(self.forwards.get(name, {}))

    def sort_by_cost(self, names: Sequence[str]) -> list[str]:
        """The cheapest first, of equal ones the better on the images that these know, then by name;
        what is not known stands behind."""
        price = {
            name: np.nan_to_num(self.compute_mean_forwards(name), nan=np.inf) for name in names
        }
        columns = {
            name: values_n for name, values_n in self.get_quality_arrays().items() if name in price
        }

        def place(name: str) -> tuple[float, float, str]:
            alike = [values_n for other, values_n in columns.items() if price[other] == price[name]]
            known_n = np.isfinite(alike).all(0)
            worth = columns[name][known_n].mean() if known_n.any() else 0.0
            return price[name], -worth, name

        return sorted(names, key=place)

    def compute_mean_seconds(self, name: str) -> float:
        """Of the device, an image."""
        return _mean(self.device_s.get(name, {}))


def collect_measurements(
    rows: pa.Table, prints: Mapping[str, str], objectives: Collection[str]
) -> Measurements:
    """Of the methods whose rows have these addresses. Worth is the mean of the areas of the
    objectives, that of deletion counted from 1 down."""
    names = {fingerprint: name for name, fingerprint in prints.items()}
    rows_of: dict[tuple[str, Image], list[Mapping]] = {}
    for row in rows.select(list(RESULT_COLUMNS)).to_pylist():
        name = names.get(row["fingerprint"])
        if name is not None and row["objective"] in objectives:
            rows_of.setdefault((name, tuple(row[c] for c in IMAGE)), []).append(row)
    result = Measurements(*({name: {} for name in prints} for _ in range(3)))
    for (name, image), mine in rows_of.items():
        if len(mine) < len(objectives):
            continue
        if all(row["status"] == "ok" for row in mine):
            areas = [GOOD[row["objective"]] * row["auc_probability"] for row in mine]
            areas += [1 for row in mine if row["objective"] == "deletion"]
            result.quality[name][image] = sum(areas) / len(mine)
            # a search for each order: objectives that share an order share its forwards
            searches = {tuple(row["order"]): row["evaluations"] for row in mine}
            result.forwards[name][image] = sum(searches.values())
            result.device_s[name][image] = max(row["seconds"] for row in mine)  # of all its orders
        else:
            result.quality[name][image] = np.nan
    return result


def _mean(by_image: Mapping[Image, float]) -> float:
    return float(np.mean(list(by_image.values()))) if by_image else float("nan")


Verdict = Literal["better", "no better", "open"]


@dataclass(frozen=True, kw_only=True)
class Comparison:
    """`method` less `against`, the best of the cheaper ones, over images that both know."""

    method: str
    against: str
    verdict: Verdict
    gain: Estimate


@dataclass(kw_only=True)
class Race:
    """`names` in order of price; `alpha`: the share of comparisons that may be settled wrongly in
    all `rounds` together."""

    names: Sequence[str]
    margin: float
    alpha: float
    rounds: int
    settled: dict[tuple[str, str], Comparison] = field(default_factory=dict)

    def compare_methods(self, values: Mapping[str, np.ndarray]) -> list[Comparison]:
        """Every method beside the best of the cheaper ones. `values`: what each is worth on each
        image, more being better, NaN where that is not known."""
        best, comparisons = self.names[0], []
        for name in self.names[1:]:
            pair = self.settled.get((name, best)) or self._compared(name, best, values)
            comparisons.append(pair)
            if pair.verdict != "open":
                self.settled[name, best] = pair
            if pair.verdict == "better":
                best = name
        return comparisons

    def _compared(self, name: str, best: str, values: Mapping[str, np.ndarray]) -> Comparison:
        gain_n = values[name] - values[best]
        confidence = 1 - self.alpha / self.rounds
        gain = estimate_mean(gain_n[np.isfinite(gain_n)], confidence=confidence, within=(-1, 1))
        verdict: Verdict = "open"
        if not has_too_few_samples(gain, 1 - self.alpha):
            if locate_interval(gain.low, gain.high) == "above" and gain.mean > self.margin:
                verdict = "better"
            elif locate_interval(gain.low, gain.high, self.margin, floor=-math.inf) == "within":
                verdict = "no better"
        return Comparison(method=name, against=best, verdict=verdict, gain=gain)


def list_undecided_methods(compared: Sequence[Comparison]) -> list[str]:
    """Methods that further images have to be explained with, so that what is open is settled."""
    waiting = [pair for pair in compared if pair.verdict == "open"]
    return list(dict.fromkeys(name for pair in waiting for name in (pair.against, pair.method)))


def list_worthwhile_methods(names: Sequence[str], compared: Sequence[Comparison]) -> list[str]:
    """Methods that are worth their price, the cheapest first; the last one is the first choice."""
    return [names[0], *(pair.method for pair in compared if pair.verdict == "better")]


HEADS = ("method", "forwards an image", "worth", "less than the first choice", "images", "")
WORDS = {
    "better": "worth its price",
    "open": "not decided",
    "no better": "not worth its price",
}


@dataclass(frozen=True, kw_only=True)
class Recommendation:
    """`names` in order of price, `compared` as the race ended, `refused`: methods that do not fit,
    and why."""

    names: Sequence[str]
    comparisons: Sequence[Comparison]
    measurements: Measurements
    margin: float
    confidence: float
    refused: Mapping[str, str] = field(default_factory=dict)

    @property
    def front(self) -> list[str]:
        """What is worth its price, the cheapest first."""
        return list_worthwhile_methods(self.names, self.comparisons)

    @property
    def choice(self) -> str:
        """The best that is worth its price."""
        return self.front[-1]

    def format_advice(self) -> str:
        """The answer first, then what to take where it costs too much."""
        lines = [f"use {self.choice}: {self._price(self.choice)}"]
        for name in reversed(self.front[:-1]):
            less = _text(self._less(self.choice, name))
            lines.append(f"or {name}, {self._price(name)}: worse by {less}")
        for pair in self.comparisons:
            if pair.verdict == "open":
                lines.append(
                    f"not decided: {pair.method} less {pair.against} is {_text(pair.gain)} on "
                    f"{pair.gain.n} images, and {self.margin:g} is wanted"
                )
        lines += [f"left out: {name}: {why}" for name, why in self.refused.items()]
        return "\n".join(lines)

    def build_table(self) -> Table:
        """A line for each method, in order of price."""
        by = {pair.method: pair for pair in self.comparisons}
        columns = self.measurements.get_quality_arrays()
        rows, records = [], []
        for name in self.names:
            worth_n = columns[name][np.isfinite(columns[name])]
            worth = estimate_mean(worth_n, confidence=self.confidence, within=(0, 1))
            pair = by.get(name)
            word = WORDS[pair.verdict if pair else "better"]
            word = "first choice" if name == self.choice else word
            less = None if name == self.choice else self._less(self.choice, name)
            price, said = (
                self.measurements.compute_mean_forwards(name),
                "" if less is None else _text(less),
            )
            rows.append([name, f"{price:,.0f}", f"{worth.mean:.3f}", said, str(len(worth_n)), word])
            records.append(
                {
                    "method": name,
                    "forwards": price,
                    **_bounds(worth, "worth"),
                    **_bounds(less, "less"),
                    "images": len(worth_n),
                    "device_s": self.measurements.compute_mean_seconds(name),
                    "against": pair.against if pair else None,
                    "difference": pair.gain.mean if pair else None,
                    "low": pair.gain.low if pair else None,
                    "high": pair.gain.high if pair else None,
                    "verdict": pair.verdict if pair else None,
                    "first_choice": name == self.choice,
                    "worth_its_price": name in self.front,
                }
            )
        return Table(HEADS, rows, records=records)

    def _price(self, name: str) -> str:
        forwards = self.measurements.compute_mean_forwards(name)
        return f"{forwards:,.0f} forward{'' if round(forwards) == 1 else 's'} an image"

    def _less(self, name: str, other: str) -> Estimate:
        columns = self.measurements.get_quality_arrays()
        gain_n = columns[name] - columns[other]
        return estimate_mean(
            gain_n[np.isfinite(gain_n)], confidence=self.confidence, within=(-1, 1)
        )


def _bounds(found: Estimate | None, name: str) -> dict[str, float | None]:
    ends = (found.mean, found.low, found.high) if found else (None, None, None)
    return dict(zip((name, f"{name}_low", f"{name}_high"), ends, strict=True))


def _text(difference: Estimate) -> str:
    return (
        "unknown"
        if math.isnan(difference.mean)
        else format_interval(_bounds(difference, "by"), "by")
    )


def save_recommendation(out: str, recommendation: Recommendation) -> None:
    """The table as recommendation.csv and .md, below the answer in words."""
    run, table = Storage(out), recommendation.build_table()
    run.write(run.path("recommendation.csv"), table.to_csv().encode())
    text = "".join(f"- {line}\n" for line in recommendation.format_advice().splitlines())
    run.write(run.path("recommendation.md"), f"{text}\n{table.to_markdown()}".encode())
