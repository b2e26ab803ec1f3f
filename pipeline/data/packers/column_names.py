"""Recognise the columns with paths, labels and class names, in lists and in image tables.

All column names here are normalised with `normalize_name`.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from ...errors import UsageError
from ..parsing.number_parsing import are_fractional
from ..parsing.strings import flatten_whitespace, normalize_name

PATH_COLUMN_NAMES = ("file", "filename", "filepath", "image", "imagefile", "imagename", "imagepath")
"""The other accepted names of the column `path`."""
UNCERTAIN_PATH_COLUMN_NAMES = (
    ("img", "imgfilename", "imgname", "imgpath", "imagefilename", "imageindex", "fname"),
    ("imageid", "imgid", "isicid", "idcode"),
    ("id",),
    ("dicomid", "sopinstanceuid"),
)
"""The names that stand for `path` in a list without a likelier column, in groups by likelihood."""
CLASS_NAME_COLUMN_NAMES = ("classname", "labelname", "labeltext", "categoryname")
"""The accepted names of the column `class_name`."""
LABEL_COLUMN_NAMES = (
    "label",
    "labels",
    "truelabel",
    "trueclass",
    "ytrue",
    "groundtruth",
    "cls",
    "classid",
    "classindex",
    "labelid",
    "class",
    "classlabel",
    "classname",
    "target",
    "finelabel",
    "category",
    "categoryid",
    "findinglabels",
    "findinglabel",
    "y",
)
"""The usual names of a label column, with the likeliest first."""
TRUTH_COLUMN_NAMES = ("label", "labels", "truelabel", "trueclass", "ytrue", "groundtruth")
"""These names say that a column holds the true class, so a vaguer name is no rival."""
MAX_NAMED_CLASSES = 1_000_000
"""Class names form a list by class index, so a larger label must be an ID rather than an index."""


def find_label_column(names: Iterable[str]) -> str | None:
    """Pick the column whose name most likely means the labels, without a look at its values."""
    return next(iter(_rank_label_names(names)), None)


def list_label_columns(
    names: Iterable[str], read_cells: Callable[[str], Sequence[str]], *, names_only: bool = False
) -> list[str]:
    """Return the columns that may hold the classes of a list or table, with the likeliest first.

    A column needs a usual name. It must not hold fractions, unless `names_only` makes every cell a
    name. Columns that divide the rows alike, such as a number and a name, count as one. If several
    columns remain, only the user can choose; see `ask_for_column`.
    """
    cells_by_name = {name: read_cells(name) for name in _rank_label_names(names)}
    fitting = [name for name, x in cells_by_name.items() if names_only or not are_fractional(x)]
    fitting = [name for name in fitting if normalize_name(name) in TRUTH_COLUMN_NAMES] or fitting
    if not fitting:
        return []
    first, *others = fitting
    rivals = (x for x in others if not _divide_alike(cells_by_name[first], cells_by_name[x]))
    return [first, *rivals]


def ask_for_column(
    setting: str, source: object, candidates: Sequence[str], header: Iterable[str]
) -> str:
    """Return the request to choose the column of the classes."""
    choices = " or ".join(f'"{setting}={name}"' for name in candidates)
    return (
        f"{setting}: It is unclear which column of {source} holds the classes. Its columns are "
        f"{', '.join(filter(None, header))}. Add {choices} to the settings."
    )


def _rank_label_names(names: Iterable[str]) -> list[str]:
    """Return the usual names of labels among some columns. A `y` beside an `x` is a coordinate."""
    columns: dict[str, str] = {}
    for name in names:
        columns.setdefault(normalize_name(name), name)
    if "x" in columns:
        columns.pop("y", None)
    return [columns[name] for name in LABEL_COLUMN_NAMES if name in columns]


def _divide_alike(first: Sequence[str], second: Sequence[str]) -> bool:
    """Check whether the filled cells of two columns correspond one to one."""
    pairs = {pair for pair in zip(first, second, strict=True) if all(pair)}
    return len(pairs) == len({cell for cell, _ in pairs}) == len({cell for _, cell in pairs})


def collect_class_names(
    rows: Iterable[tuple[Any, int | None, str]], build_error: Callable[[Any, str, str], UsageError]
) -> list[str]:
    """List the class names by index, from rows of a location, a class index and a class name.

    Rows that lack the index or the name are ignored, and a class that no row names gets its index
    as its name. `build_error` takes a row's location, its value and what was expected.
    """
    name_by_label: dict[int, str] = {}
    for location, label, raw_name in rows:
        if label is None or label < 0 or not raw_name:
            continue
        if label >= MAX_NAMED_CLASSES:
            expected = (
                f"a class index below {MAX_NAMED_CLASSES:,} (IDs need source.labels=names when "
                "packing, and dataset.labels=names otherwise)"
            )
            raise build_error(location, str(label), expected)
        name = flatten_whitespace(raw_name)
        first_name = name_by_label.setdefault(label, name)
        if first_name != name:
            raise build_error(location, raw_name, f"{first_name!r} as the name of class {label}")
    n_classes = max(name_by_label, default=-1) + 1
    return [name_by_label.get(label, str(label)) for label in range(n_classes)]
