"""Rows to statistics: each group's summary and mean curves, with bootstrap intervals over images or
clusters, and what comparing methods gives.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pipeline.components.limits import AUC_COLUMNS, NORMALISED_AUC
from pipeline.evaluation.analysis import paper_tables
from pipeline.evaluation.analysis.best_method import (
    BestMethod,
    Sufficiency,
    find_best_methods,
    measure_sufficiency,
)
from pipeline.evaluation.analysis.comparison_groups import PooledSeeds, ScoredRows, find_seed_pools
from pipeline.evaluation.analysis.comparisons import Comparisons, compare_methods
from pipeline.evaluation.analysis.curve_sums import (
    CORRECTNESS_NAMES,
    CURVE_COLUMNS,
    DEFAULT_MEASURE,
    HIGHEST_COLUMNS,
    MEAN_COLUMNS,
    PARTIAL_COLUMNS,
    REMOVAL_COLUMNS,
    SCALAR_COLUMNS,
    GroupSums,
    accumulate_sums,
)
from pipeline.evaluation.analysis.paper_tables import (
    build_published_columns,
    collect_published_entries,
)
from pipeline.report import GroupName
from pipeline.report.tables import Table
from pipeline.statistics import DEFAULTS, Band, attributes, group_rows
from pipeline.statistics.attributes import get_value_range
from pipeline.statistics.bootstrap import hash_units
from pipeline.statistics.stored_rows import StoredRows
from pipeline.storage import RunDir
from pipeline.studies.titles import build_group_names

SHARES = {*AUC_COLUMNS, *HIGHEST_COLUMNS, *REMOVAL_COLUMNS, "probability", "top1"}
"""What lies between 0 and 1, and so do its intervals."""
EVERY = (0, 1, -1)
"""Of PARTS."""
MISSED = tuple(name.replace("highest", "missed") for name in HIGHEST_COLUMNS)
OBJECTIVE_SPECIFIC_COLUMNS = (
    *(
        f"{name}{end}"
        for name in (*HIGHEST_COLUMNS, *REMOVAL_COLUMNS)
        for end in ("", "_low", "_high")
    ),
    *(*MISSED, "n_removed"),
)
"""Columns of one objective alone."""


@dataclass(frozen=True, kw_only=True)
class GroupSummary:
    """Statistics of one fingerprint and objective, or of the seeds of one control together.

    `summary` is its row of summary.parquet; `curves` holds the mean of each of CURVES, `subsets`
    the same of the images that the model gets right (`correct`) and wrong, where labels are known,
    `counts` how many these are.
    """

    summary: dict[str, Any]
    name: GroupName
    fraction_G: np.ndarray
    curves: Mapping[str, Band]
    subsets: Mapping[str, Mapping[str, Band]] = field(default_factory=dict)
    counts: Mapping[str, int] = field(default_factory=dict)


@dataclass(frozen=True)
class GroupSummarizer:
    """What the tallies of groups say; `group_N`, `unit_N`: the group and the unit of each row."""

    scan: StoredRows
    group_N: np.ndarray
    unit_N: np.ndarray
    tallies: Mapping[int, GroupSums]
    settings: Mapping[str, Any]

    def _rows(self, groups: Sequence[int], of: Sequence[int] = EVERY) -> np.ndarray:
        """Which rows of groups are ok and of so many PARTS."""
        mine_N = np.isin(self.group_N, groups) & self.scan.ok_N
        return mine_N & np.isin(self.scan.correct_N, of)

    def _band(self, groups: Sequence[int], of: Sequence[int] = EVERY) -> Band | None:
        """Of all columns; of seeds of one control together."""
        tallies = [self.tallies[i] for i in groups if i in self.tallies]
        parts = [tally.parts[part] for tally in tallies for part in of if part in tally.parts]
        if not parts:
            return None
        units = len(np.unique(self.unit_N[self._rows(groups, of)]))
        return sum(parts[1:], parts[0]).compute_band(units, self.settings["confidence"])

    def summary(self, i: int, key: Mapping[str, Any], title: str) -> dict[str, Any]:
        """A row of summary.parquet, without what is printed."""
        every, good_N, tally = self.group_N == i, self._rows([i]), self.tallies.get(i)
        measures = self.scan.rows["measure"].filter(pa.array(good_N)).drop_null()
        if not len(measures):  # of what failed: as of others by the same judge
            alike = pc.equal(self.scan.rows["judge"].cast(pa.string()), key["judge"])
            measures = self.scan.rows["measure"].filter(pc.fill_null(alike, False)).drop_null()
        summary = {"title": title} | dict(key)
        summary |= {
            "subset": self.settings["subset"],
            "n": int(good_N.sum()),
            "failed": int(every.sum() - good_N.sum()),
            "measure": measures[0].as_py() if len(measures) else DEFAULT_MEASURE,
        }
        whole = tally is not None and tally.whole and key["objective"] == "insertion"
        if whole and tally is not None:
            summary |= dict(zip(MISSED, tally.missed.tolist(), strict=True))
        summary |= self._means(
            [i], [name for name in SCALAR_COLUMNS if whole or name not in HIGHEST_COLUMNS]
        )
        summary |= {
            column: tally.mean(column) if tally else float("nan") for column in MEAN_COLUMNS
        }
        least, most = get_value_range(summary["measure"])
        summary["value_low"] = max(summary["value_low"], least)
        summary["value_high"] = min(summary["value_high"], most)
        right = self.scan.correct_N[good_N]
        right = right[right >= 0]
        return summary | {"accuracy": float(right.mean()) if len(right) else float("nan")}

    def _means(self, groups: Sequence[int], names: Sequence[str]) -> dict[str, float]:
        """Columns of SCALARS with their bounds, the normalised area, and of deletion what changes
        the answer, with how many rows have these."""
        band = self._band(groups) or Band.build_empty(len(SCALAR_COLUMNS))
        means: dict[str, float] = {}
        for name in names:
            means |= _bounded(name, band, SCALAR_COLUMNS.index(name))
        tallies = [self.tallies[i] for i in groups if i in self.tallies]
        for name in PARTIAL_COLUMNS:
            sums = [tally.partial[name] for tally in tallies if name in tally.partial]
            sums = [part for part in sums if part.n]
            n, band = sum(part.n for part in sums), Band.build_empty(1)
            if sums:
                units = min(n, len(np.unique(self.unit_N[self._rows(groups)])))
                band = sum(sums[1:], sums[0]).compute_band(units, self.settings["confidence"])
            if name == NORMALISED_AUC:
                means |= {"n_normalised": n} | _bounded(name, band, 0)
            elif n:
                means |= _bounded(name, band, 0) | {"n_removed": n}
        return means

    def group(
        self, summary: dict[str, Any], name: GroupName, groups: Sequence[int]
    ) -> GroupSummary:
        """With its curves."""
        grid_G = np.linspace(0, 1, self.settings["grid"])
        subsets = {CORRECTNESS_NAMES[part]: self._curves(groups, [part]) for part in (1, 0)}
        return GroupSummary(
            summary=summary,
            name=name,
            fraction_G=grid_G,
            curves=self._curves(groups)
            or dict.fromkeys(CURVE_COLUMNS, Band.build_empty(len(grid_G))),
            subsets={part: curves for part, curves in subsets.items() if curves},
            counts={
                CORRECTNESS_NAMES[part]: len(
                    np.unique(self.scan.image_N[self._rows(groups, [part])])
                )
                for part in (1, 0)
            },
        )

    def _curves(self, groups: Sequence[int], of: Sequence[int] = EVERY) -> dict[str, Band]:
        """Nothing of no images."""
        band, points, curves = self._band(groups, of), self.settings["grid"], {}
        for j, name in enumerate(CURVE_COLUMNS if band else ()):
            first = len(SCALAR_COLUMNS) + j * points
            sides = {side: y_K[first : first + points] for side, y_K in vars(band).items()}
            if name in SHARES:
                sides = {side: y_G.clip(0, 1) for side, y_G in sides.items()}
            curves[name] = Band(**sides)
        return curves

    def pool(self, pool: PooledSeeds, keys: Sequence[Mapping[str, Any]]) -> list[GroupSummary]:
        """A group for each objective of the seeds of one control."""
        by_objective: dict[str, list[int]] = {key["objective"]: [] for key in keys}
        for i, key in enumerate(keys):
            if key["fingerprint"] in pool.fingerprints:
                by_objective[key["objective"]].append(i)
        pooled = []
        for groups in filter(None, by_objective.values()):
            summary = {"title": pool.name.title} | dict(keys[groups[0]])
            summary |= {
                "method": pool.name.method,
                "subset": self.settings["subset"],
                "seeds": len(groups),
                "n": len(np.unique(self.scan.image_N[self._rows(groups)])),
            }
            summary |= self._means(groups, [*AUC_COLUMNS, "value"])
            pooled.append(self.group(summary, pool.name, groups))
        return pooled


def _bounded(name: str, band: Band, place: int) -> dict[str, float]:
    """A mean of a band, with its interval."""
    mean, low, high = (float(y_G[place]) for y_G in (band.mean_G, band.low_G, band.high_G))
    if name in SHARES:
        low, high = max(low, 0.0), min(high, 1.0)
    return {name: mean, f"{name}_low": low, f"{name}_high": high}


@dataclass(frozen=True, kw_only=True)
class CurvesAggregate:
    """All groups of a run, in order of labels and objective, and the rows that they stand on;
    `names` by fingerprint; `papers`: tables as papers print them; `pools`: groups of the seeds of
    one control together, by the fingerprints that they hold; `compared`: methods against each
    other, and `verdicts`: who wins; `enough`: how few players decide."""

    groups: list[GroupSummary]
    names: Mapping[str, GroupName]
    stored_rows: StoredRows
    paper_tables: list[Table]
    pools: Mapping[tuple[str, ...], list[GroupSummary]]
    comparisons: Comparisons
    verdicts: list[BestMethod]
    sufficiency: list[Sufficiency]


def aggregate_curves(run: RunDir, settings: Mapping[str, Any]) -> CurvesAggregate:
    """Group the rows of a run and compute each group's statistics.

    Raises UsageError for a run without rows to stand on.
    """
    settings = DEFAULTS | dict(settings)
    scan = StoredRows.read(run)
    scan = scan.select(
        attributes.select_subset(run, scan.rows, settings["subset"], settings["plugins"])
    )
    cluster_N, unit_N = _units(scan, settings)
    keys, group_N = group_rows(scan.rows, "objective")
    labels = [tuple(map(str, key.values())) for key in keys]
    order = sorted(range(len(keys)), key=labels.__getitem__)
    keys, group_N = [keys[i] for i in order], np.argsort(order)[group_N]
    provenance = run.read_all_metadata()
    named = build_group_names(keys, provenance)
    objectives = {i: key["objective"] for i, key in enumerate(keys)}
    tallies, values_N = accumulate_sums(scan, group_N, unit_N, objectives, settings)
    summaries = GroupSummarizer(scan, group_N, unit_N, tallies, settings)
    printed = collect_published_entries(provenance)
    groups: dict[tuple[str, str], GroupSummary] = {}
    for i, key in enumerate(keys):
        fingerprint, objective = key["fingerprint"], key["objective"]
        summary = summaries.summary(i, key, named[fingerprint].title)
        summary |= build_published_columns(printed.get(fingerprint, {}), objective)
        groups[fingerprint, objective] = summaries.group(summary, named[fingerprint], [i])
    judged = ScoredRows(
        scan=scan,
        keys=keys,
        names=named,
        measures=[group.summary["measure"] for group in groups.values()],
        group_N=group_N,
        value_N=values_N,
        cluster_N=cluster_N,
        unit_N=unit_N,
        pools=find_seed_pools(keys, named, provenance),
        quantity=settings["quantity"],
        provenance=provenance,
        plugins=settings["plugins"],
    )
    compared = compare_methods(judged, settings)
    forwards = {f: g.summary["evaluations"] for (f, o), g in groups.items() if o == "insertion"}
    return CurvesAggregate(
        groups=list(groups.values()),
        names=named,
        stored_rows=scan,
        paper_tables=paper_tables.build_paper_tables(groups, provenance),
        pools={pool.fingerprints: summaries.pool(pool, keys) for pool in judged.pools},
        comparisons=compared,
        verdicts=find_best_methods(compared, settings["confidence"]),
        sufficiency=measure_sufficiency(judged, forwards),
    )


def _units(scan: StoredRows, settings: Mapping[str, Any]) -> tuple[np.ndarray, np.ndarray]:
    """Cluster of each row by a code (its image, unless images are clustered), and its unit."""
    if settings["cluster"] is None:
        images, place_N = np.unique(scan.image_N, return_inverse=True)
        return scan.image_N, hash_units(scan.get_image_names(images))[place_N]
    values = attributes.read_attribute(
        scan.run, scan.rows, settings["cluster"], "cluster", settings["plugins"]
    )
    # an image that belongs to no cluster is one of its own
    code = {value: i for i, value in enumerate(dict.fromkeys(values)) if value is not None}
    code_N = np.array([code.get(value, -1) for value in values])
    cluster_N = np.where(code_N < 0, code_N.max() + 1 + scan.image_N, code_N)
    _, first, place_N = np.unique(cluster_N, return_index=True, return_inverse=True)
    images = scan.get_image_names(scan.image_N[first])
    clusters = [
        (settings["cluster"], values[row]) if values[row] is not None else image
        for row, image in zip(first.tolist(), images, strict=True)
    ]
    return cluster_N, hash_units(clusters)[place_N]
