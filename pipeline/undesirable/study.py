"""STUDY of undesirable pixels: what other packages use."""

from collections.abc import Mapping
from functools import partial
from typing import Any

import numpy as np

from pipeline.storage import RunDir
from pipeline.studies import CellScore, Chart, Study, StudySummary
from pipeline.undesirable.rows import BLUR_THRESHOLDS, MASKS
from pipeline.undesirable.section import build_section, build_summary_table
from pipeline.undesirable.statistics import ABOVE_BASE_COLUMNS, aggregate_mask_rows

MORE = ("phi",)
"""Columns of which more is better."""
TRACKED = ("phi", "phi_ratio", "undesirable")


def summarise_masks(run: RunDir, settings: Mapping[str, Any]) -> StudySummary:
    """phi and the share of undesirable pixels of every method."""
    found = aggregate_mask_rows(run, settings)
    good = [group for group in found.groups if group.summary["n"]]
    shares = Chart(
        name="undesirable",
        quantity="fractions",
        axis="threshold",
        x_G=np.array(BLUR_THRESHOLDS),
        lines={group.name.title: group.fractions for group in good},
    )
    return StudySummary(
        run=run,
        name="undesirable",
        rows=[group.summary for group in found.groups],
        terminal_text=build_summary_table(found).to_text(),
        tables={"undesirable": build_summary_table(found)},
        build_section=partial(build_section, run, found, settings),
        charts=[shares] if good else [],
        numbers={
            f"{group.name.title}/{column}{side}": group.summary[column + side]
            for group in good
            for column in TRACKED
            for side in ("", "_low", "_high")
        },
        cell_scores=[
            CellScore(
                fingerprint=group.summary["fingerprint"],
                name="phi",
                value=group.summary["phi"],
                n=group.summary["n"],
                more_is_better="phi" in MORE,
            )
            for group in good
        ],
        directions={f"{group.name.title}/phi": "max" for group in good},
        optional_columns=ABOVE_BASE_COLUMNS,
    )


def is_larger_better(
    settings: Mapping[str, Any], column: str, trial: str | None, method: str | None
) -> bool:
    """Of phi; what is left, lost or spent should be little."""
    return column in MORE


STUDY = Study(kind=MASKS, aggregate=summarise_masks, is_more_better=is_larger_better)
