"""Does an explanation begin on the digit that the answer is about?"""

import io
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from PIL import Image

from pipeline.report.tables import ruled
from pipeline.reproductions.digits.pictures import CELL, GRID, NAMES, SIZE, Pictures
from pipeline.statistics.certainty import share

COLUMNS = ("key", "method", "fingerprint", "objective", "status", "order")
ABOUT = ("answer", "box", "region", "phrase")
"""Columns that say what an answer is about."""


@dataclass
class Count:
    """Explanations that begin on the digit asked about, all that could, and answers about a place
    without a digit, which have no right beginning."""

    right: int = 0
    all: int = 0
    without: set[str] = field(default_factory=set)

    def text(self, confidence: float) -> str:
        """The share with its interval."""
        if not self.all:
            return "-"
        right, low, high = (100 * value for value in share(self.right, self.all, confidence))
        return f"{right:.1f} % [{low:.1f}, {high:.1f}]"


def counted(
    rows: Iterable[Mapping[str, Any]], pictures: Pictures, fingerprints: Mapping[str, str]
) -> dict[str, Count]:
    """By method, of insertion orders; `rows` have COLUMNS and ABOUT, `fingerprints` are those of
    the methods' rows that count. Players are the cells."""
    found = {method: Count() for method in fingerprints}
    for row in rows:
        mine = fingerprints.get(row["method"]) == row["fingerprint"]
        if not mine or row["status"] != "ok" or row["objective"] != "insertion":
            continue
        count, cell = found[row["method"]], cell_of(row, pictures, int(row["key"]))
        if cell is None:
            count.without.add(row["key"])
        else:
            count.all += 1
            count.right += row["order"][0] == cell
    return found


def cell_of(row: Mapping[str, Any], pictures: Pictures, index: int) -> int | None:
    """The cell of the digit that a row's answer is about, None where there is none."""
    digits = pictures.digits[index].tolist()
    if row["answer"] == "words":
        digit = NAMES.index(row["phrase"]) if row["phrase"] in NAMES else -2
        return int(pictures.cells[index, digits.index(digit)]) if digit in digits else None
    if row["answer"] == "box":
        inside_HW = np.zeros((SIZE, SIZE), dtype=bool)
        left, top, right, bottom = (min(max(round(side), 0), SIZE) for side in row["box"])
        inside_HW[top:bottom, left:right] = True
    else:
        with Image.open(io.BytesIO(row["region"]), formats=["PNG"]) as picture:
            inside = Image.fromarray(np.asarray(picture) > 0)
        inside_HW = np.asarray(inside.resize((SIZE, SIZE), Image.Resampling.NEAREST))
    in_cells_C = inside_HW.reshape(GRID, CELL, GRID, CELL).sum((1, 3)).flatten()
    cell = int(in_cells_C.argmax())
    return cell if in_cells_C[cell] and cell in pictures.cells[index] else None


def table(found: Mapping[str, Mapping[str, Count]], confidence: float) -> str:
    """A line a method, a column a kind of answer."""
    methods = list(dict.fromkeys(method for counts in found.values() for method in counts))
    cells = [
        [method, *(counts.get(method, Count()).text(confidence) for counts in found.values())]
        for method in methods
    ]
    said = [ruled(["first player on the digit", *found], cells)]
    for kind, counts in found.items():
        if without := set[str]().union(*(count.without for count in counts.values())):
            said.append(f"{kind}: {len(without)} answers are about no digit and do not count")
    return "\n".join(said)
