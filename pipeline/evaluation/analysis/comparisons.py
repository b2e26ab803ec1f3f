"""Compare methods image by image: differences, ranks, agreement of judges."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import combinations
from typing import Any

import numpy as np

from pipeline.components import suggest_names
from pipeline.errors import UsageError
from pipeline.evaluation.analysis.comparison_groups import (
    GROUP_LABELS,
    ComparisonGroup,
    ScoredRows,
    build_comparison_groups,
)
from pipeline.statistics import attributes
from pipeline.statistics.attributes import get_difference_range, get_value_range
from pipeline.statistics.certainty import (
    Conclusion,
    compute_probability_above,
    draw_conclusions,
    estimate_mean,
)
from pipeline.statistics.paired import compare_paired, estimate_more_images, estimate_two_phase_mean
from pipeline.statistics.standings import (
    Standings,
    compute_kendall_tau,
    compute_krippendorff_alpha,
    compute_performance_profile,
    compute_standings,
    rank_methods,
)

Row = dict[str, Any]
THRESHOLDS = 41
LEAST = 3
"""Images from which two methods are compared."""
NOT_TOLD_APART, TOO_FEW_IMAGES = "not told apart", "too few images"
"""What is said of two methods besides that one is better, or worse."""


@dataclass(frozen=True, kw_only=True)
class Comparisons:
    """Rows of <out>/<name>.parquet by name; docs/statistics.md explains their columns."""

    comparisons: list[Row] = field(default_factory=list)
    standings: list[Row] = field(default_factory=list)
    ranks: list[Row] = field(default_factory=list)
    profiles: list[Row] = field(default_factory=list)
    agreement: list[Row] = field(default_factory=list)
    two_phase: list[Row] = field(default_factory=list)
    by_attribute: list[Row] = field(default_factory=list)


def compare_methods(judged: ScoredRows, settings: Mapping[str, Any]) -> Comparisons:
    """Within every group. Raises UsageError for a method that none has."""
    groups, tables = build_comparison_groups(judged), Comparisons()
    for name in ("against", "cheap", "exact"):
        method = settings[name]
        if method is not None and all(group.find_method(method) is None for group in groups):
            known = [m.label for group in groups for m in group.members]
            raise UsageError(f"{name}={method}: no such method; {suggest_names(method, known)}")
    for group in groups:
        for name, rows in vars(compare_within_group(group, settings)).items():
            getattr(tables, name).extend(rows)
    tables.agreement.extend(_agreement(groups))
    if settings["by"] is not None:
        tables.by_attribute.extend(_by_attribute(judged, settings["by"], settings["confidence"]))
    return tables


def compare_within_group(group: ComparisonGroup, settings: Mapping[str, Any]) -> Comparisons:
    """All that is said within one group."""
    tables, whole_n, stand = Comparisons(), group.complete_n, None
    labels = dict(group.labels) | {"subset": settings["subset"], "quantity": settings["quantity"]}
    if whole_n.any():
        stand = compute_standings(
            group.sign * group.value_nM[whole_n],
            group.unit_n[whole_n],
            resamples=settings["resamples"],
            seed=settings["seed"],
        )
        _stand(tables, labels, group, stand)
    best = None if stand is None else int(stand.mean_M.argmax())
    verdicts = _pairs(group, best, settings)
    asked = group.find_method(settings["against"] or "")
    for reference, chosen in ((best, True), (asked, False)):
        if reference is not None and len(group.members) > 1:
            rows = _versus(labels, group, verdicts, reference, settings, chosen=chosen)
            tables.comparisons.extend(rows)
    tables.profiles.extend(_profiles(labels, group))
    tables.two_phase.extend(_two_phase(labels, group, settings))
    return tables


def _pairs(
    group: ComparisonGroup, best: int | None, settings: Mapping[str, Any]
) -> dict[tuple[int, int], Conclusion]:
    """What is said of the first of two methods less the second, of every pair that has images."""
    within = get_difference_range(
        get_value_range(str(group.labels["measure"]), settings["quantity"])
    )
    differences = {}
    for i, j in combinations(range(len(group.members)), 2):
        difference_n = group.value_nM[:, i] - group.value_nM[:, j]
        both_n = np.isfinite(difference_n)
        if both_n.sum() >= LEAST:
            differences[i, j] = estimate_mean(
                difference_n[both_n], group.cluster_n[both_n], within=within
            )
    of_best = [place for place, pair in enumerate(differences) if best in pair]
    of_best = of_best if len(of_best) == len(group.members) - 1 else []
    known = [member.is_control for member in group.members]
    verdicts = draw_conclusions(
        list(differences.values()),
        confidence=settings["confidence"],
        best=of_best,
        controls=[place for place, (i, j) in enumerate(differences) if known[i] != known[j]],
    )
    by_pair = dict(zip(differences, verdicts, strict=True))
    return by_pair | {(j, i): verdict.reverse() for (i, j), verdict in by_pair.items()}


def _versus(
    labels: Row,
    group: ComparisonGroup,
    verdicts: Mapping[tuple[int, int], Conclusion],
    reference: int,
    settings: Mapping[str, Any],
    *,
    chosen: bool,
) -> list[Row]:
    """Each method against the reference, which is the best one, `chosen` by the images, or the one
    that is asked for."""
    members, confidence = group.members, settings["confidence"]
    rows = []
    for i, member in enumerate(members):
        if (verdict := verdicts.get((i, reference))) is None:
            continue
        difference_n = group.value_nM[:, i] - group.value_nM[:, reference]
        both_n = np.isfinite(difference_n)
        pair = compare_paired(difference_n[both_n], group.cluster_n[both_n], confidence=confidence)
        # that the first is higher, and that it is so, or lower, by more than the margin
        higher = compute_probability_above(pair.mean, 0.0, verdict.correction_factor)
        above = compute_probability_above(pair.mean, settings["margin"], verdict.correction_factor)
        below = 1 - compute_probability_above(
            pair.mean, -settings["margin"], verdict.correction_factor
        )
        up, improved = group.sign > 0, pair.improvement.mean
        rows.append(
            labels
            | {
                "method": member.name.title,
                "label": member.label,
                "fingerprint": member.fingerprints[0],
                "seeds": len(member.fingerprints),
                "against": members[reference].name.title,
                "against_fingerprint": members[reference].fingerprints[0],
                "chosen": chosen,
                "own_masking": member.own_masking,
                "against_own_masking": members[reference].own_masking,
                "more_is_better": group.sign > 0,
                "n": pair.mean.n,
                "clusters": pair.mean.clusters,
                "design_effect": pair.mean.design_effect,
                "verdict": _word(group.sign, verdict),
                "difference": pair.mean.mean,
                "difference_low": verdict.low,
                "difference_high": verdict.high,
                "better": pair.above if up else pair.below,
                "worse": pair.below if up else pair.above,
                "equal": pair.equal,
                "improvement": improved if up else 1 - improved,
                "p": pair.p,
                "rank_biserial": pair.rank_biserial,
                "cohens_dz": pair.cohens_dz,
                "probability_better": higher if up else 1 - higher,
                "margin": settings["margin"],
                "probability_better_by_margin": above if up else below,
                "probability_worse_by_margin": below if up else above,
                "detectable": pair.detectable,
                "more_images": 0
                if verdict.is_significant
                else estimate_more_images(
                    pair.mean, 1 - (1 - confidence) / verdict.correction_factor
                ),
                "p_holm": verdict.p,
            }
        )
    return rows


def _word(sign: int, verdict: Conclusion) -> str:
    if not verdict.is_significant:
        return TOO_FEW_IMAGES if verdict.outcome == "few" else NOT_TOLD_APART
    return "better" if (verdict.outcome == "above") == (sign > 0) else "worse"


def _stand(tables: Comparisons, labels: Row, group: ComparisonGroup, stand: Standings) -> None:
    ranks_MP, best_M = stand.ranks_MP, stand.best_M
    for i, member in enumerate(group.members):
        spread = ranks_MP[i].cumsum()
        named = labels | {"method": member.name.title, "label": member.label}
        tables.standings.append(
            named
            | {
                "fingerprint": member.fingerprints[0],
                "seeds": len(member.fingerprints),
                "own_masking": member.own_masking,
                "more_is_better": group.sign > 0,
                "n": int(group.complete_n.sum()),
                "mean": float(group.sign * stand.mean_M[i]),
                "probability_best": float(best_M[i]),
                "rank": float(ranks_MP[i] @ np.arange(1, len(ranks_MP) + 1)),
                "rank_low": int(np.searchsorted(spread, 0.025)) + 1,
                "rank_high": int(min(np.searchsorted(spread, 0.975), len(spread) - 1)) + 1,
                "seeds_sd": group.seeds_sd[i],
            }
        )
        for place, probability in enumerate(ranks_MP[i].tolist()):
            tables.ranks.append(named | {"rank": place + 1, "probability": probability})


def _profiles(labels: Row, group: ComparisonGroup) -> Iterator[Row]:
    finite = group.value_nM[np.isfinite(group.value_nM)]
    if not len(finite):
        return
    at_T = np.linspace(finite.min(), finite.max(), THRESHOLDS)
    for i, member in enumerate(group.members):
        value_n = group.value_nM[:, i]
        share_T = compute_performance_profile(value_n[np.isfinite(value_n)], at_T)
        for threshold, share in zip(at_T.tolist(), share_T.tolist(), strict=True):
            named = labels | {"method": member.name.title, "label": member.label}
            yield named | {"threshold": threshold, "share_above": share}


def _two_phase(labels: Row, group: ComparisonGroup, settings: Mapping[str, Any]) -> Iterator[Row]:
    """What `exact` would say of all images on which `cheap` ran; less `against`, where given."""
    cheap, exact = (group.find_method(settings[name] or "") for name in ("cheap", "exact"))
    if cheap is None or exact is None:
        return
    reference = group.find_method(settings["against"] or "")
    within = get_value_range(str(group.labels["measure"]), settings["quantity"])
    less_n = 0.0 if reference is None else group.value_nM[:, reference]
    exact_n, cheap_n = (group.value_nM[:, i] - less_n for i in (exact, cheap))
    known_n = np.isfinite(cheap_n)
    both_n = known_n & np.isfinite(exact_n)
    if both_n.sum() < LEAST:
        return
    estimated = estimate_two_phase_mean(
        exact_n[both_n],
        cheap_n[both_n],
        cheap_n[known_n & ~both_n],
        confidence=settings["confidence"],
        within=within if reference is None else get_difference_range(within),
    )
    yield labels | {
        "exact": group.members[exact].name.title,
        "cheap": group.members[cheap].name.title,
        "against": None if reference is None else group.members[reference].name.title,
        **vars(estimated),
    }


def _agreement(groups: Sequence[ComparisonGroup]) -> Iterator[Row]:
    """Of images within a group; of groups that differ in how they judge."""
    families: dict[tuple[Any, ...], list[ComparisonGroup]] = {}
    shared = [c for c in GROUP_LABELS if c not in ("curve_masking", "judge", "measure")]
    for group in groups:
        families.setdefault(tuple(group.labels[c] for c in shared), []).append(group)
        rank_nM = rank_methods(group.sign * group.value_nM[group.complete_n])
        yield {
            **{c: group.labels[c] for c in shared},
            "of": "images",
            "one": _judging(group),
            "other": None,
            "methods": len(group.members),
            "n": len(rank_nM),
            "tau": None,
            "alpha": compute_krippendorff_alpha(rank_nM)
            if len(group.members) > 1
            else float("nan"),
        }
    for labels, judgings in families.items():
        for judging, other in combinations(judgings, 2):
            yield dict(zip(shared, labels, strict=True)) | _between(judging, other)


def _between(judging: ComparisonGroup, other: ComparisonGroup) -> Row:
    """Tau of the rankings of methods that both judge, by their means over the images that both saw,
    and alpha of the ranks that methods have on these images."""
    labels = [m.label for m in judging.members if m.label in [o.label for o in other.members]]
    images = np.intersect1d(judging.image_n[judging.complete_n], other.image_n[other.complete_n])
    values = []
    for group in (judging, other):
        columns = [[m.label for m in group.members].index(label) for label in labels]
        rows = np.searchsorted(group.image_n, images)
        values.append(group.sign * group.value_nM[rows][:, columns])
    there = len(labels) > 1 and len(images) > 0
    return {
        "of": "judgings",
        "one": _judging(judging),
        "other": _judging(other),
        "methods": len(labels),
        "n": len(images),
        "tau": compute_kendall_tau(*(v.mean(0) for v in values)) if there else float("nan"),
        "alpha": compute_krippendorff_alpha(np.stack([rank_methods(v).ravel() for v in values]))
        if there
        else float("nan"),
    }


def _judging(group: ComparisonGroup) -> str:
    return ", ".join(str(group.labels[c]) for c in ("curve_masking", "judge", "measure"))


def _by_attribute(judged: ScoredRows, attribute: str, confidence: float) -> Iterator[Row]:
    """Mean of each group by the value of an attribute, with its interval."""
    scan = judged.scan
    values = attributes.read_attribute(scan.run, scan.rows, attribute, "by", judged.plugins)
    value_N = np.array([None if v is None else str(v) for v in values], dtype=object)
    for i, key in enumerate(judged.keys):
        mine_N = (judged.group_N == i) & scan.ok_N & np.isfinite(judged.value_N)
        for value in sorted({v for v in value_N[mine_N] if v is not None}):
            some_N = mine_N & (value_N == value)
            mean = estimate_mean(
                judged.value_N[some_N],
                judged.cluster_N[some_N],
                confidence=confidence,
                within=get_value_range(judged.measures[i], judged.quantity),
            )
            yield dict(key) | {
                "title": judged.names[key["fingerprint"]].title,
                "attribute": attribute,
                "is": value,
                "n": mean.n,
                "value": mean.mean,
                "value_low": mean.low,
                "value_high": mean.high,
            }
