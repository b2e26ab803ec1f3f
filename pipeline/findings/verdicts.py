"""Which trials are findings, and what there is to say of each."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from scipy.stats import binom

from pipeline.findings.cues import CUE_TYPES
from pipeline.findings.groups import MIN_GROUP_SIZE
from pipeline.findings.rows import CELLS_PER_SIDE, OUTCOME_COLUMNS
from pipeline.statistics.bootstrap import hash_unit
from pipeline.statistics.certainty import estimate_mean, estimate_proportion
from pipeline.statistics.paired import apply_holm_correction

Row = Mapping[str, Any]
SURE = 0.05
"""Chance that among all trials one is a finding although its control does as much."""
AHEAD = 0.5
"""The part of the `way` by which a finding outdoes its control."""
TIMES, AHEAD_OF_MANY = 8, 0.3
"""Among many classes less of it will do, where so many times more photographs turn than by chance,
and surely twice as many as by the control."""
BESIDE = (0.35, 0.5)
"""Where the model sees less than the first `beside` a cue, the cue is the object; up to the second
it may be, and counts for less."""
MAX_FINDINGS = 50
"""Findings, at most: workers keep the cue of each in memory."""


@dataclass(frozen=True, kw_only=True)
class Finding:
    """A group and the `row` of one cue's trial. `ahead`: of its control, in parts of the way; `p`:
    of the claim that the control does as much, corrected for all trials; `images`: rows of those
    that have the cue, in no order; `cures`: of mistakes among them, with what had to be hidden for
    the right answer, if anything helped."""

    group: Row
    row: Row
    effect_over_control: float
    p_value: float
    confidence: float
    images: Sequence[Row] = ()
    cures: Sequence[Row] = ()

    @property
    def cue_kind(self) -> str:
        """Its kind."""
        return self.row["objective"]

    @property
    def severity(self) -> float:
        """What findings are ranked by. A cue of few images has some of these in it."""
        return (
            self.effect_over_control
            * CUE_TYPES[self.cue_kind].ranking_weight
            * (1 - 1 / len(self.group["tried"]))
        )

    @property
    def misclassified_images(self) -> list[Row]:
        """Those of its images whose label is another."""
        return [one for one in self.images if one["label"] not in (None, one["prediction"])]

    @property
    def description(self) -> str:
        """The cue in a few words."""
        where = _where(
            np.reshape(self.row["cells"], (CELLS_PER_SIDE, CELLS_PER_SIDE)).astype(float)
        )
        return CUE_TYPES[self.cue_kind].description.format(where=where)

    @cached_property
    def summary(self) -> dict[str, Any]:
        """A row of findings.parquet."""
        outside = [one["outside"] for one in self.images if one["outside"] is not None]
        said = {name: self.group[name] for name in ("name", "predicted")}
        said |= {"cue": self.cue_kind, "what": self.description, "share": self.row["share"]}
        said |= {"images": len(self.images), "of_images": self.group["of_images"]}
        said |= {
            "mistakes": len(self.misclassified_images),
            "of_mistakes": self.group["of_mistakes"],
        }
        for name in OUTCOME_COLUMNS:
            names = (name, f"{name}_low", f"{name}_high")
            ends = _share(self.row[name], self.confidence) if self.row[name] else (None,) * 3
            said |= dict(zip(names, ends, strict=True))
        return said | {
            "outside": float(np.mean(outside)) if outside else None,
            "right_without": sum(
                one["without"] == one["label"] for one in self.misclassified_images
            ),
            "cured": sum(bool(one["cure"]) for one in self.cures),
            "hidden_in": len(self.cures),
            **{"ahead": self.effect_over_control, "p": self.p_value, "n": len(self.row["put"])},
        }


def select_significant_cues(
    groups: Sequence[Row], trials: pa.Table, classes: int, confidence: float
) -> list[Finding]:
    """Cues that bring their prediction along, the strongest first; of groups that overlap, one.

    That a cue raises the log-odds more than its control is a sign test over photographs, corrected
    for all trials (Holm, Scand. J. Statist. 1979). `classes`: how many are predicted.
    """
    named, rows = {group["name"]: group for group in groups}, trials.to_pylist()
    best = defaultdict[str, dict[int, Row]](dict)
    for row in sorted(rows, key=lambda row: (row["way"], row["finding"])):
        best[row["objective"]][row["prediction"]] = row
    whole = [row for row in rows if row["put_control"]]
    p_m = [float(binom.sf(row["raised"] - 1, len(row["put"]), 0.5)) for row in whole]
    tested = list[Finding]()
    for row, p in zip(whole, apply_holm_correction(p_m, n_comparisons=len(rows)), strict=True):
        if p <= SURE and (ahead := _ahead(row, best[row["objective"]], classes)):
            group = named[row["finding"]]
            tested.append(
                Finding(
                    group=group,
                    row=row,
                    effect_over_control=ahead,
                    p_value=p,
                    confidence=confidence,
                )
            )
    tested.sort(key=lambda one: (-one.severity, one.group["name"], one.cue_kind))
    apart, taken = list[Finding](), set[int]()
    for one in tested:
        if taken.isdisjoint(one.group["members"]):
            apart.append(one)
            taken.update(one.group["members"])
    return apart[:MAX_FINDINGS]


def has_enough_test_images(trials: pa.Table) -> bool:
    """Whether any cue that was tried to the end had photographs enough to pass."""
    most = pc.max(pc.list_value_length(trials["put_control"])).as_py()
    return most is None or len(trials) * 0.5**most <= SURE


def _ahead(row: Row, best: Mapping[int, Row], classes: int) -> float:
    """Of its control, 0 where that is too little or the cue is the object; `best`: the strongest
    trial of this kind for each prediction."""
    kind, beside = CUE_TYPES[row["objective"]], 1 if row["beside"] is None else row["beside"]
    if row["distinct"] < kind.min_distinctness or beside < BESIDE[0]:
        return 0.0
    way, turned = max(0, row["way_control"]), float(np.mean(row["put_control"]))
    rivals = [one for predicted, one in best.items() if predicted != row["prediction"]]
    if len(rivals) < MIN_GROUP_SIZE:
        rivals += [{"way": 0, "put": None}] * (classes - 1 - len(rivals))  # of no group
    if kind.occurs_in_objects:
        way = max(way, float(np.median([one["way"] for one in rivals])))
        turned = max(turned, float(np.median([np.mean(one["put"] or 0) for one in rivals])))
    ahead, (put, least, _) = min(row["way"], 1) - way, _share(row["put"], 1 - SURE)
    ahead *= min(1, beside / BESIDE[1])
    chance = 1 / classes  # a picture that is spoilt has to be called something
    often = put >= TIMES * chance and least > 2 * turned and sum(row["put"]) >= MIN_GROUP_SIZE
    enough = least > max(turned, chance) and ahead >= (AHEAD_OF_MANY if often else AHEAD)
    return ahead if enough else 0.0


def attach_images(tested: Sequence[Finding], census: pa.Table, cured: pa.Table) -> list[Finding]:
    """What has `passed`, with its images. A cue whose own images mostly have a stronger one is that
    one over again."""
    images = defaultdict[str, dict[tuple[str, str], Row]](dict)
    columns = "dataset shard key label prediction finding without outside".split()
    census = census.filter(pc.is_valid(census["finding"]))
    cells_nP = np.asarray(pc.list_flatten(census["cells"])).reshape(-1, CELLS_PER_SIDE**2)
    for row, cells_P in zip(census.select(columns).to_pylist(), cells_nP, strict=True):
        images[row["finding"]][row["shard"], row["key"]] = row | {"cells": cells_P}
    cures, kept = {(row["shard"], row["key"]): row for row in cured.to_pylist()}, list[Finding]()
    for one in tested:
        mine, tried = images[one.group["name"]], one.group["tried"]
        if 2 * sum((shard, key) in mine for shard, key, *_ in tried) >= len(tried):
            places = sorted(mine, key=lambda place: hash_unit(*place))
            of_mine = [cures[place] for place in places if place in cures]
            kept.append(replace(one, images=[mine[place] for place in places], cures=of_mine))
    return kept


def summarise_evidence_outside_boxes(rows: pa.Table, confidence: float) -> list[dict[str, Any]]:
    """Of rows of evidence: which share of it lies outside the objects' boxes, by prediction, most
    first. Without classes of which few images have boxes."""
    rows = rows.filter(pc.is_valid(rows["outside"])).select(["prediction", "outside"])
    shares = list[dict[str, Any]]()
    for predicted in pc.unique(rows["prediction"]).to_pylist():
        mine = rows.filter(pc.equal(rows["prediction"], predicted))["outside"]
        if len(mine) >= MIN_GROUP_SIZE:
            mean = estimate_mean(np.asarray(mine), confidence=confidence, within=(0.0, 1.0))
            sides = {"outside": mean.mean, "outside_low": mean.low, "outside_high": mean.high}
            shares.append({"predicted": predicted, "images": len(mine)} | sides)
    return sorted(shares, key=lambda one: -one["outside"])


def _share(answers: Sequence[bool], confidence: float) -> tuple[float, float, float]:
    return estimate_proportion(sum(answers), len(answers), confidence)


def _where(cells_cc: np.ndarray) -> str:
    """A region's place in words."""
    weight_cc, at_c = cells_cc / cells_cc.sum(), (np.arange(CELLS_PER_SIDE) + 0.5) / CELLS_PER_SIDE
    sides_2c = np.stack([weight_cc.sum(1), weight_cc.sum(0)])
    middle_2 = sides_2c @ at_c
    if (sides_2c @ at_c**2 - middle_2**2).min() > 0.18**2:
        return "along the border" if weight_cc[3:-3, 3:-3].sum() < 0.1 else "across the picture"
    places = (
        ("in the upper left", "at the top", "in the upper right"),
        ("on the left", "in the middle", "on the right"),
        ("in the lower left", "at the bottom", "in the lower right"),
    )
    return places[int(3 * middle_2[0])][int(3 * middle_2[1])]
