"""Rows to statistics: each group's summary and mean curves, with bootstrap intervals over images or
clusters, and what comparing methods gives.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pipeline.evaluation.analysis import paper_tables
from pipeline.evaluation.analysis.best_method import BestMethod, Enough, enough, verdicts
from pipeline.evaluation.analysis.comparisons import Comparisons, Judged, comparisons
from pipeline.evaluation.analysis.judged_alike import PooledSeeds, pools
from pipeline.evaluation.analysis.paper_tables import beside, published
from pipeline.evaluation.analysis.sums import (
    AUCS,
    CURVES,
    HIGHEST,
    MEANS,
    NORMALISED,
    OF_CURVE,
    PARTIAL,
    PARTS,
    REMOVED,
    SCALARS,
    GroupSums,
    tallied,
)
from pipeline.report import Name
from pipeline.report.tables import Table
from pipeline.statistics import DEFAULTS, Band, attributes, grouped
from pipeline.statistics.attributes import extent
from pipeline.statistics.bootstrap import units
from pipeline.statistics.scan import StoredRows
from pipeline.storage import RunDir
from pipeline.studies.titles import names

SHARES = {*AUCS, *HIGHEST, *REMOVED, "probability", "top1"}
"""What lies between 0 and 1, and so do its intervals."""
EVERY = (0, 1, -1)
"""Of PARTS."""
MISSED = tuple(name.replace("highest", "missed") for name in HIGHEST)
SOMETIMES = (
    *(f"{name}{end}" for name in (*HIGHEST, *REMOVED) for end in ("", "_low", "_high")),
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
    name: Name
    fraction_G: np.ndarray
    curves: Mapping[str, Band]
    subsets: Mapping[str, Mapping[str, Band]] = field(default_factory=dict)
    counts: Mapping[str, int] = field(default_factory=dict)


@dataclass(frozen=True)
class Summaries:
    """What the tallies of groups say; `group_N`, `unit_N`: the group and the unit of each row."""

    scan: StoredRows
    group_N: np.ndarray
    unit_N: np.ndarray
    tallies: Mapping[int, GroupSums]
    settings: Mapping[str, Any]

    def _rows(self, groups: Sequence[int], of: Sequence[int] = EVERY) -> np.ndarray:
        """Which rows of groups are ok and of so many PARTS."""
        mine_N = np.isin(self.group_N, groups) & self.scan.ok_N
        return mine_N & np.isin(self.scan.right_N, of)

    def _band(self, groups: Sequence[int], of: Sequence[int] = EVERY) -> Band | None:
        """Of all columns; of seeds of one control together."""
        tallies = [self.tallies[i] for i in groups if i in self.tallies]
        parts = [tally.parts[part] for tally in tallies for part in of if part in tally.parts]
        if not parts:
            return None
        units = len(np.unique(self.unit_N[self._rows(groups, of)]))
        return sum(parts[1:], parts[0]).band(units, self.settings["confidence"])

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
            "measure": measures[0].as_py() if len(measures) else OF_CURVE,
        }
        whole = tally is not None and tally.whole and key["objective"] == "insertion"
        if whole and tally is not None:
            summary |= dict(zip(MISSED, tally.missed.tolist(), strict=True))
        summary |= self._means([i], [name for name in SCALARS if whole or name not in HIGHEST])
        summary |= {column: tally.mean(column) if tally else float("nan") for column in MEANS}
        least, most = extent(summary["measure"])
        summary["value_low"] = max(summary["value_low"], least)
        summary["value_high"] = min(summary["value_high"], most)
        right = self.scan.right_N[good_N]
        right = right[right >= 0]
        return summary | {"accuracy": float(right.mean()) if len(right) else float("nan")}

    def _means(self, groups: Sequence[int], names: Sequence[str]) -> dict[str, float]:
        """Columns of SCALARS with their bounds, the normalised area, and of deletion what changes
        the answer, with how many rows have these."""
        band = self._band(groups) or Band.nothing(len(SCALARS))
        means: dict[str, float] = {}
        for name in names:
            means |= _bounded(name, band, SCALARS.index(name))
        tallies = [self.tallies[i] for i in groups if i in self.tallies]
        for name in PARTIAL:
            sums = [tally.partial[name] for tally in tallies if name in tally.partial]
            sums = [part for part in sums if part.n]
            n, band = sum(part.n for part in sums), Band.nothing(1)
            if sums:
                units = min(n, len(np.unique(self.unit_N[self._rows(groups)])))
                band = sum(sums[1:], sums[0]).band(units, self.settings["confidence"])
            if name == NORMALISED:
                means |= {"n_normalised": n} | _bounded(name, band, 0)
            elif n:
                means |= _bounded(name, band, 0) | {"n_removed": n}
        return means

    def group(self, summary: dict[str, Any], name: Name, groups: Sequence[int]) -> GroupSummary:
        """With its curves."""
        grid_G = np.linspace(0, 1, self.settings["grid"])
        subsets = {PARTS[part]: self._curves(groups, [part]) for part in (1, 0)}
        return GroupSummary(
            summary=summary,
            name=name,
            fraction_G=grid_G,
            curves=self._curves(groups) or dict.fromkeys(CURVES, Band.nothing(len(grid_G))),
            subsets={part: curves for part, curves in subsets.items() if curves},
            counts={
                PARTS[part]: len(np.unique(self.scan.image_N[self._rows(groups, [part])]))
                for part in (1, 0)
            },
        )

    def _curves(self, groups: Sequence[int], of: Sequence[int] = EVERY) -> dict[str, Band]:
        """Nothing of no images."""
        band, points, curves = self._band(groups, of), self.settings["grid"], {}
        for j, name in enumerate(CURVES if band else ()):
            first = len(SCALARS) + j * points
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
            summary |= self._means(groups, [*AUCS, "value"])
            pooled.append(self.group(summary, pool.name, groups))
        return pooled


def _bounded(name: str, band: Band, place: int) -> dict[str, float]:
    """A mean of a band, with its interval."""
    mean, low, high = (float(y_G[place]) for y_G in (band.mean_G, band.low_G, band.high_G))
    if name in SHARES:
        low, high = max(low, 0.0), min(high, 1.0)
    return {name: mean, f"{name}_low": low, f"{name}_high": high}


@dataclass(frozen=True, kw_only=True)
class Aggregate:
    """All groups of a run, in order of labels and objective, and the rows that they stand on;
    `names` by fingerprint; `papers`: tables as papers print them; `pools`: groups of the seeds of
    one control together, by the fingerprints that they hold; `compared`: methods against each
    other, and `verdicts`: who wins; `enough`: how few players decide."""

    groups: list[GroupSummary]
    names: Mapping[str, Name]
    scan: StoredRows
    papers: list[Table]
    pools: Mapping[tuple[str, ...], list[GroupSummary]]
    compared: Comparisons
    verdicts: list[BestMethod]
    enough: list[Enough]


def aggregate(run: RunDir, settings: Mapping[str, Any]) -> Aggregate:
    """Group the rows of a run and compute each group's statistics.

    Raises UsageError for a run without rows to stand on.
    """
    settings = DEFAULTS | dict(settings)
    scan = StoredRows.of(run)
    scan = scan.only(attributes.chosen(run, scan.rows, settings["subset"], settings["plugins"]))
    cluster_N, unit_N = _units(scan, settings)
    keys, group_N = grouped(scan.rows, "objective")
    labels = [tuple(map(str, key.values())) for key in keys]
    order = sorted(range(len(keys)), key=labels.__getitem__)
    keys, group_N = [keys[i] for i in order], np.argsort(order)[group_N]
    provenance = run.metadata()
    named = names(keys, provenance)
    objectives = {i: key["objective"] for i, key in enumerate(keys)}
    tallies, values_N = tallied(scan, group_N, unit_N, objectives, settings)
    summaries = Summaries(scan, group_N, unit_N, tallies, settings)
    printed = published(provenance)
    groups: dict[tuple[str, str], GroupSummary] = {}
    for i, key in enumerate(keys):
        fingerprint, objective = key["fingerprint"], key["objective"]
        summary = summaries.summary(i, key, named[fingerprint].title)
        summary |= beside(printed.get(fingerprint, {}), objective)
        groups[fingerprint, objective] = summaries.group(summary, named[fingerprint], [i])
    judged = Judged(
        scan=scan,
        keys=keys,
        names=named,
        measures=[group.summary["measure"] for group in groups.values()],
        group_N=group_N,
        value_N=values_N,
        cluster_N=cluster_N,
        unit_N=unit_N,
        pools=pools(keys, named, provenance),
        quantity=settings["quantity"],
        provenance=provenance,
        plugins=settings["plugins"],
    )
    compared = comparisons(judged, settings)
    forwards = {f: g.summary["evaluations"] for (f, o), g in groups.items() if o == "insertion"}
    return Aggregate(
        groups=list(groups.values()),
        names=named,
        scan=scan,
        papers=paper_tables.tables(groups, provenance),
        pools={pool.fingerprints: summaries.pool(pool, keys) for pool in judged.pools},
        compared=compared,
        verdicts=verdicts(compared, settings["confidence"]),
        enough=enough(judged, forwards),
    )


def _units(scan: StoredRows, settings: Mapping[str, Any]) -> tuple[np.ndarray, np.ndarray]:
    """Cluster of each row by a code (its image, unless images are clustered), and its unit."""
    if settings["cluster"] is None:
        images, place_N = np.unique(scan.image_N, return_inverse=True)
        return scan.image_N, units(scan.names(images))[place_N]
    values = attributes.values(
        scan.run, scan.rows, settings["cluster"], "cluster", settings["plugins"]
    )
    # an image that belongs to no cluster is one of its own
    code = {value: i for i, value in enumerate(dict.fromkeys(values)) if value is not None}
    code_N = np.array([code.get(value, -1) for value in values])
    cluster_N = np.where(code_N < 0, code_N.max() + 1 + scan.image_N, code_N)
    _, first, place_N = np.unique(cluster_N, return_index=True, return_inverse=True)
    images = scan.names(scan.image_N[first])
    clusters = [
        (settings["cluster"], values[row]) if values[row] is not None else image
        for row, image in zip(first.tolist(), images, strict=True)
    ]
    return cluster_N, units(clusters)[place_N]
