"""Does an explanation begin on the digit that the answer is about?"""

import io
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from PIL import Image

from pipeline.report.tables import format_text_table
from pipeline.reproductions.digits.images import (
    CELL_PIXELS,
    CELLS_PER_SIDE,
    DIGIT_NAMES,
    IMAGE_PIXELS,
    DigitImages,
)
from pipeline.statistics.certainty import estimate_proportion

COLUMNS = ("key", "method", "fingerprint", "objective", "status", "order")
ANSWER_COLUMNS = ("answer", "box", "region", "phrase")
"""Columns that say what an answer is about."""


@dataclass
class HitCount:
    """Explanations that begin on the digit asked about, all that could, and answers about a place
    without a digit, which have no right beginning."""

    hits: int = 0
    total: int = 0
    keys_without_digit: set[str] = field(default_factory=set)

    def format_rate(self, confidence: float) -> str:
        """The share with its interval."""
        if not self.total:
            return "-"
        right, low, high = (
            100 * value for value in estimate_proportion(self.hits, self.total, confidence)
        )
        return f"{right:.1f} % [{low:.1f}, {high:.1f}]"


def count_hits(
    rows: Iterable[Mapping[str, Any]], pictures: DigitImages, fingerprints: Mapping[str, str]
) -> dict[str, HitCount]:
    """By method, of insertion orders; `rows` have COLUMNS and ABOUT, `fingerprints` are those of
    the methods' rows that count. Players are the cells."""
    found = {method: HitCount() for method in fingerprints}
    for row in rows:
        mine = fingerprints.get(row["method"]) == row["fingerprint"]
        if not mine or row["status"] != "ok" or row["objective"] != "insertion":
            continue
        count, cell = found[row["method"]], find_digit_cell(row, pictures, int(row["key"]))
        if cell is None:
            count.keys_without_digit.add(row["key"])
        else:
            count.total += 1
            count.hits += row["order"][0] == cell
    return found


def find_digit_cell(row: Mapping[str, Any], pictures: DigitImages, index: int) -> int | None:
    """The cell of the digit that a row's answer is about, None where there is none."""
    digits = pictures.digits[index].tolist()
    if row["answer"] == "words":
        digit = DIGIT_NAMES.index(row["phrase"]) if row["phrase"] in DIGIT_NAMES else -2
        return int(pictures.cells[index, digits.index(digit)]) if digit in digits else None
    if row["answer"] == "box":
        inside_HW = np.zeros((IMAGE_PIXELS, IMAGE_PIXELS), dtype=bool)
        left, top, right, bottom = (min(max(round(side), 0), IMAGE_PIXELS) for side in row["box"])
        inside_HW[top:bottom, left:right] = True
    else:
        with Image.open(io.BytesIO(row["region"]), formats=["PNG"]) as picture:
            inside = Image.fromarray(np.asarray(picture) > 0)
        inside_HW = np.asarray(
            inside.resize((IMAGE_PIXELS, IMAGE_PIXELS), Image.Resampling.NEAREST)
        )
    in_cells_C = (
        inside_HW.reshape(CELLS_PER_SIDE, CELL_PIXELS, CELLS_PER_SIDE, CELL_PIXELS)
        .sum((1, 3))
        .flatten()
    )
    cell = int(in_cells_C.argmax())
    return cell if in_cells_C[cell] and cell in pictures.cells[index] else None


def format_hit_rates(found: Mapping[str, Mapping[str, HitCount]], confidence: float) -> str:
    """A line a method, a column a kind of answer."""
    methods = list(dict.fromkeys(method for counts in found.values() for method in counts))
    cells = [
        [
            method,
            *(counts.get(method, HitCount()).format_rate(confidence) for counts in found.values()),
        ]
        for method in methods
    ]
    said = [format_text_table(["first player on the digit", *found], cells)]
    for kind, counts in found.items():
        if without := set[str]().union(*(count.keys_without_digit for count in counts.values())):
            said.append(f"{kind}: {len(without)} answers are about no digit and do not count")
    return "\n".join(said)
