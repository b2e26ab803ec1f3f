"""Measure how much a method's mean varies between seeds.

A confidence interval says how much a mean depends on the images. The deviation here is the sample
standard deviation of one mean for each seed.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from ...analysis.statistics.score_array import ScoreArray
from ...core.storage import RunView
from ...core.storage.selections import Selection
from ...runtime.sweep.definition import get_group_name
from .cell_index import CellIndex, CellOptions
from .columns import GridCell
from .metric_grid import MetricGrid
from .scored_rows import ScoredRows

METHOD_SEED = "method"
DATASET_SEED = "dataset.seed"


@dataclass(frozen=True, kw_only=True)
class SeedDeviation:
    """The means of one method under one metric, with one mean for each seed.

    Attributes:
        grid: The index of the grid that has the method. If the seeds have several, it is the first.
        column: The index of the metric in that grid.
        method: The title of the method in that grid.
        source: Whose seed varies: `METHOD_SEED`, or a setting such as `DATASET_SEED`.
        fingerprints: The rows of all seeds.
        counts: The number of images behind each mean. They are the images that all seeds have,
            except that each `DATASET_SEED` has its own images.
    """

    grid: int
    column: int
    method: str
    source: str
    fingerprints: Sequence[str]
    means: Sequence[float]
    counts: Sequence[int]

    @property
    def mean(self) -> float:
        """The mean of the seeds' means."""
        return float(np.mean(self.means))

    @property
    def deviation(self) -> float:
        """The sample standard deviation of the seeds' means."""
        return float(np.std(self.means, ddof=1))


_Entry = tuple[SeedDeviation, GridCell]
"""A cell of a grid, after a deviation that has only its place and its fingerprints so far."""


def measure_seed_deviations(
    scored_rows: ScoredRows, grids: Sequence[MetricGrid], index: CellIndex
) -> list[SeedDeviation]:
    """Measure the deviation for each method and metric that has values under several seeds."""
    entries = list(_iter_entries(grids))
    deviations = [
        _average_common_images(place, scored_rows.arrange(cell.groups))
        for place, cell in entries
        if len(cell.fingerprints) > 1
    ]
    deviations += _vary_samples(scored_rows, entries)
    deviations += _vary_other_seeds(scored_rows, entries, grids, index)
    return [deviation for deviation in deviations if len(deviation.means) > 1]


def _iter_entries(grids: Sequence[MetricGrid]) -> Iterator[_Entry]:
    for number, grid in enumerate(grids):
        for method in grid.methods:
            for column, cell in enumerate(method.cells):
                if cell.n:
                    place = SeedDeviation(
                        grid=number,
                        column=column,
                        method=method.title,
                        source=METHOD_SEED,
                        fingerprints=cell.fingerprints,
                        means=(),
                        counts=(),
                    )
                    yield place, cell


def _average_common_images(place: SeedDeviation, seeds: ScoreArray[Any]) -> SeedDeviation:
    """Average each seed over the images that all have. A seed without any value is left out."""
    return _enter_means(place, seeds.drop_empty_results().keep_common_images())


def _enter_means(place: SeedDeviation, seeds: ScoreArray[Any]) -> SeedDeviation:
    seeds = seeds.drop_empty_results()
    return replace(place, means=list(seeds.means.values()), counts=list(seeds.counts.values()))


def _vary_samples(scored_rows: ScoredRows, entries: Sequence[_Entry]) -> Iterator[SeedDeviation]:
    """Yield each method's deviation between the image samples of a `dataset.seed` sweep.

    The rows do not record their sample, so only the samples of the last command are known.
    """
    stored_rows = scored_rows.stored_rows
    requests = stored_rows.run.scope.entries if isinstance(stored_rows.run, RunView) else ()
    selections = [Selection.read(request.settings.dataset) for request in requests]
    if len({x.seed for x in selections if x.is_sample}) < 2:
        return
    image_n = stored_rows.image_N[stored_rows.first_rows]
    names = stored_rows.get_image_names(image_n)
    numbers = dict(zip(names, image_n.tolist(), strict=True))
    samples: dict[str, dict[Selection, dict[int | None, set[int]]]] = {}
    for request, selection in zip(requests, selections, strict=True):
        if selection.is_sample and selection.seed is not None:
            keys = request.keys_by_shard
            requested = ((selection.name, x, key) for x in keys for key in keys[x].to_pylist())
            images = {numbers[name] for name in requested if name in numbers}
            for fingerprint in request.settings.fingerprints.values():
                own = samples.setdefault(fingerprint, {})
                by_seed = own.setdefault(replace(selection, seed=None), {})
                by_seed.setdefault(selection.seed, set()).update(images)
    for place, cell in entries:
        scores = scored_rows.arrange(cell.groups).average(lambda group: group.objective)
        for by_seed in samples.get(cell.fingerprints[0], {}).values():
            drawn = {
                seed: np.where(np.isin(scores.image_n, list(images)), scores.value_Rn[0], np.nan)
                for seed, images in by_seed.items()
            }
            seeds = ScoreArray.from_values(drawn, scores.cluster_n)
            yield _enter_means(replace(place, source=DATASET_SEED), seeds)


def _vary_other_seeds(
    scored_rows: ScoredRows,
    entries: Sequence[_Entry],
    grids: Sequence[MetricGrid],
    index: CellIndex,
) -> Iterator[SeedDeviation]:
    """Yield the deviations between sweep cells that differ only in a seed, such as a metric's."""
    families: dict[tuple[object, ...], dict[str, _Entry]] = {}
    for place, cell in entries:
        column = grids[place.grid].columns[place.column]
        result = cell.groups[0].name.method, column.metric, column.objective
        for options in sorted(index.find_cells(cell.fingerprints)):
            for source, others in _split_off_seeds(options).items():
                family = families.setdefault((source, others, *result), {})
                family[cell.fingerprints[0]] = replace(place, source=source), cell
    # Cells that differ in a further setting may still share the rows of a method.
    distinct = {(key[0], key[-1], *family): family for key, family in families.items()}
    for family in distinct.values():
        places, cells = zip(*family.values(), strict=True)
        seeds = {group: cell.fingerprints[0] for cell in cells for group in cell.groups}
        method = places[0].method.partition(", ")[0]  # The rest names one seed.
        place = replace(places[0], method=method, fingerprints=[x.fingerprint for x in seeds])
        yield _average_common_images(place, scored_rows.arrange(seeds).average(seeds.__getitem__))


def _split_off_seeds(options: CellOptions) -> Mapping[str, CellOptions]:
    """Map each swept seed, except a method's or the data set's, to the cell's other settings."""
    return {
        name.lstrip("+"): tuple(option for option in options if option[0] != name)
        for name, _ in options
        if name.endswith(".seed") and get_group_name(name) not in ("methods", "dataset")
    }
