"""Compute every column that some commands request, image by image."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache, cached_property
from statistics import fmean

from .images import Setup, read_samples
from .methods import SEARCH, Component, explain
from .metrics import CURVE_METRICS, Column, is_applicable, score


@dataclass(frozen=True, kw_only=True)
class Request:
    """What one command, or one cell of a sweep, asks for."""

    setup: Setup
    methods: tuple[Component, ...]
    metrics: tuple[Component, ...]
    further_fills: tuple[str, ...]
    points: int | None

    def iter_columns(self) -> Iterator[Column]:
        for metric in self.metrics:
            if metric.source not in CURVE_METRICS:
                yield Column(metric)
                continue
            own_fill = metric.get("masking", "zero" if metric.source == "smdl_iclr" else None)
            for fill in [own_fill] if own_fill else [self.setup.masking, *self.further_fills]:
                for objective in ("insertion", "deletion"):
                    yield Column(metric, objective, fill, self.points)


@dataclass(eq=False)
class Result:
    """One column of one table. `values` has each method's value for each image that it explains."""

    setup: Setup
    column: Column
    keys: list[str]
    values: dict[str, dict[str, float]] = field(default_factory=dict)
    is_ranked: bool = True

    @cached_property
    def counted(self) -> dict[str, dict[str, float]]:
        """The values on the common images, without a method that would cost half of them."""
        by_size = sorted(self.values, key=lambda method: -len(self.values[method]))
        keys, methods = set(self.values[by_size[0]]), []
        for method in by_size:
            shared = keys & set(self.values[method])
            if shared and 2 * len(shared) >= len(self.values[by_size[0]]):
                keys, methods = shared, [*methods, method]
        return {method: {key: self.values[method][key] for key in keys} for method in methods}

    @cached_property
    def means(self) -> dict[str, float]:
        return {method: fmean(values.values()) for method, values in self.counted.items()}

    @property
    def is_optimised(self) -> bool:
        return bool(self.values.get(SEARCH)) and self.column.fill == self.setup.masking

    def __str__(self) -> str:
        return f"{self.column} ({self.setup.weights}, {self.setup.target})"


def compute_results(requests: Sequence[Request], subset: str = "all") -> list[Result]:
    """Compute the columns from the files in the working directory, for one subset of the images."""

    @cache
    def select_samples(setup: Setup) -> list:
        return [
            sample
            for sample in read_samples(setup)
            if subset in ("all", "correct" if sample.label == sample.prediction else "wrong")
        ]

    results: dict[tuple[Setup, Column], Result] = {}
    for request in requests:
        setup, samples = request.setup, select_samples(request.setup)
        keys = [sample.key for sample in samples]
        for method in request.methods:
            explained = [(sample, explain(method, sample)) for sample in samples]
            for column in request.iter_columns():
                result = results.setdefault((setup, column), Result(setup, column, keys))
                result.values[method.name] = {
                    sample.key: score(column, explanation, sample)
                    for sample, explanation in explained
                    if explanation and is_applicable(column, explanation)
                }
    for result in results.values():
        table = [other for other in results.values() if other.setup == result.setup]
        searched = {(x.column.metric, x.column.fill) for x in table if x.is_optimised}
        has_fair = any(x.means and (x.column.metric, x.column.fill) not in searched for x in table)
        has_rivals = len(result.means) > 1 and SEARCH in result.means
        result.is_ranked = not (result.is_optimised and (has_fair or has_rivals))
    return list(results.values())
