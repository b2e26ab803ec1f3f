"""Compute the statistics of an audit: one summary for each model and set of settings."""

from collections import Counter
from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.report import GroupName
from ...analysis.statistics.attributes import select_subset
from ...analysis.statistics.bootstrap import compute_bootstrap_intervals
from ...analysis.statistics.groups import IMAGE_COLUMNS, group_rows
from ...analysis.statistics.units import Units, estimate_rate, iter_image_names
from ...core.storage import RunDir
from ...studies.base import AggregationOptions
from ...studies.base.titles import build_group_names
from .class_maps import ClassMap, compute_class_maps
from .fill_results import FillChoice, FillResult, passes_controls
from .rows import DEFAULT_PROBABILITY_SHARE, Outcome

Summary = dict[str, Any]
"""One row of audit.parquet. docs/files.md describes it."""


class AuditGroup(NamedTuple):
    """The rows with one fingerprint, their statistics, and any trial that has chosen their fill."""

    summary: Summary
    rows: pa.Table
    fill_choice: FillChoice | None
    class_maps: list[ClassMap]


class AuditAggregate(NamedTuple):
    """The groups of a run, their names by fingerprint, and their rows, sorted by image."""

    groups: list[AuditGroup]
    names: Mapping[str, GroupName]
    rows: pa.Table


def aggregate_evidence_rows(run: RunDir, options: AggregationOptions) -> AuditAggregate:
    """Summarise the rows of an audit."""
    # With sorted rows, the resamples do not depend on which worker finished first.
    rows = run.read().sort_by([(column, "ascending") for column in (*IMAGE_COLUMNS, "fingerprint")])
    rows = rows.filter(pa.array(select_subset(run, rows, options.subset, options.plugins)))
    keys, group_N = group_rows(rows)
    groups = [rows.filter(pa.array(group_N == index)) for index in range(len(keys))]
    for key, group in zip(keys, groups, strict=True):
        # Some images may have needed another fill than the configured one.
        key["masking"] = Counter(group["masking"].to_pylist()).most_common(1)[0][0]
    names = build_group_names(keys, run.read_stored_settings())
    units, stored = Units.load(run), run.index_stored_settings()
    results = []
    for key, group in zip(keys, groups, strict=True):
        fingerprint = key["fingerprint"]
        summary = {"title": names[fingerprint].title, **key}
        summary |= _read_shares(stored[fingerprint].command_settings["evidence"])
        summary |= summarize_group(group, key["masking"], units, options)
        choice = _load_fill_choice(run, fingerprint)
        # The controls of the trial count too, because a small audit has few of its own.
        controls = {
            **(choice.result.controls if choice else {}),
            **FillResult.count(group).controls,
        }
        summary["fails_wrong_class_control"] = bool(controls) and not passes_controls(controls)
        class_maps, summary["n_withheld_maps"] = compute_class_maps(group, controls)
        results.append(AuditGroup(summary, group, choice, class_maps))
    return AuditAggregate(results, names, rows)


def summarize_group(
    all_rows: pa.Table, masking: str, units: Units, options: AggregationOptions
) -> Summary:
    """Compute the statistics of the rows with one fingerprint.

    `all_rows` includes failed rows, and `masking` names the usual fill. A statistic without any
    image is NaN.
    """
    rows = all_rows.filter(pc.equal(all_rows["status"], "ok"))
    outcome_n = np.array(rows["outcome"].to_pylist(), dtype=object)
    found = rows.filter(pc.equal(rows["outcome"], Outcome.FOUND.value))
    heatmap_errors = Counter(rows["heatmap_error"].drop_null().to_pylist())
    summary: Summary = {
        "subset": options.subset,
        "n": len(rows),
        "failed": len(all_rows) - len(rows),
        **{f"n_{outcome}": int((outcome_n == outcome).sum()) for outcome in Outcome},
        "n_other_fill": pc.sum(pc.not_equal(rows["masking"], masking)).as_py() or 0,
        "n_heatmap_errors": heatmap_errors.total(),
        "heatmap_error": max(heatmap_errors, key=heatmap_errors.__getitem__, default=""),
        "n_players": _compute_median(rows["n_players"]),
        "probability_median": _compute_median(found["probability"]),
        "evidence_probability_median": _compute_median(found["evidence_probability"]),
    }
    rates = {
        "accuracy": pc.equal(rows["prediction"], rows["label"]),
        "evidence_rate": pc.equal(rows["outcome"], Outcome.FOUND.value),
        "second_fill_rate": rows["second_holds"],
        "removal_rate": rows["removal"].is_valid(),
        "wrong_class_rate": rows["wrong_class_found"],
    }
    unit_n = units.number_images(iter_image_names(rows))
    for name, flags in rates.items():
        summary |= _summarize_rate(name, flags, unit_n, options.confidence)
    for name in ("evidence", "removal"):
        sets = rows[name].take(pa.array(np.unique(unit_n, return_index=True)[1]))
        summary |= _summarize_sizes(f"{name}_size", pc.list_value_length(sets), options)
    return summary | {"seconds": pc.mean(rows["seconds"]).as_py() or np.nan}


def _load_fill_choice(run: RunDir, fingerprint: str) -> FillChoice | None:
    """Return the trial that has chosen the fill of some rows, or None without one."""
    provenance = run.read_provenance(fingerprint)
    choice = FillChoice.load(run, provenance["weights_hash"])
    masking = provenance["config"]["masking"]
    return choice if choice and choice.masking == masking else None


def _read_shares(evidence_settings: Mapping[str, Any]) -> Summary:
    """Return the shares of the whole image's output that evidence had to reach."""
    if (share := evidence_settings["share"]) is not None:
        return {"share": share, "log_odds_share": None}
    log_odds_share = evidence_settings["log_odds_share"]
    return {"share": DEFAULT_PROBABILITY_SHARE, "log_odds_share": log_odds_share}


def _compute_median(column: pa.ChunkedArray) -> float:
    """Return the upper median of the values that are not null, or NaN if there are none."""
    values = np.sort(column.drop_null().to_numpy())
    return float(values[len(values) // 2]) if len(values) else np.nan


def _summarize_rate(
    name: str, column: pa.ChunkedArray, unit_n: np.ndarray, confidence: float
) -> Summary:
    """Return the fraction of true flags with its interval, and the counts behind it.

    Null flags are left out.
    """
    flags = column.drop_null().to_pylist()
    unit_n = unit_n[np.asarray(column.is_valid(), bool)]
    count = sum(flags)
    estimate = estimate_rate(np.array(flags), unit_n, confidence) if flags else (np.nan,) * 3
    columns = dict(zip((name, f"{name}_low", f"{name}_high"), estimate, strict=True))
    return columns | {f"{name}_count": count, f"{name}_n": len(flags)}


def _summarize_sizes(name: str, sizes: pa.ChunkedArray, options: AggregationOptions) -> Summary:
    """Return the mean size of the sets that were found, with its interval, and their median."""
    size_n1 = sizes.drop_null().to_numpy().astype(float)[:, None]
    mean = low = high = np.nan
    if len(size_n1):
        mean = float(size_n1.mean())
        (low,), (high,) = compute_bootstrap_intervals(
            size_n1, resamples=options.resamples, seed=options.seed, confidence=options.confidence
        )
    return {
        name: mean,
        f"{name}_low": float(np.maximum(low, 1)),  # No set is empty.
        f"{name}_high": float(high),
        f"{name}_median": _compute_median(sizes),
    }
