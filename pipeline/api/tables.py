"""Lay out a table for a paper from the stored rows of a run."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import pyarrow as pa

from ..analysis.statistics.summary_files import build_typed_table
from ..core.storage import Storage, open_rows
from ..core.storage.gaps import list_gaps
from ..curves.custom_tables.files import FOLDER, write_custom_table
from ..curves.custom_tables.request import TableRequest
from ..curves.rows import CURVES
from ..runtime.config.job_schemas import TableConfig
from .borrowing import use_pytorch_defaults
from .caller_warnings import warn_caller
from .commands import as_list


@dataclass(frozen=True, kw_only=True, repr=False)
class WrittenTable:
    """A table that `write_table` has written. It prints as text, or as Markdown in a notebook.

    Attributes:
        path: The LaTeX file. The files with the extensions `txt`, `md` and `csv` lie beside it.
        text: The table with its legend, for a terminal.
        markdown: The same in Markdown.
        latex: The same in LaTeX, which needs the package `booktabs`.
        values: One row for each cell, with its labels, `value`, `low`, `high`, `n` and `mark`.
    """

    path: str
    text: str
    markdown: str
    latex: str
    values: pa.Table

    def __repr__(self) -> str:
        return self.text

    def _repr_markdown_(self) -> str:
        return self.markdown


@use_pytorch_defaults()
def write_table(
    out: str | os.PathLike[str],
    name: str,
    *,
    rows: Sequence[str] | str = ("method",),
    columns: Sequence[str] | str = ("metric", "objective"),
    select: Mapping[str, Any] | None = None,
    names: Mapping[str, str] | None = None,
    cluster: str | None = None,
    plugins: Sequence[str] = (),
) -> WrittenTable:
    """Lay out a table from stored rows, as `pixel-quorum aggregate table.name=...` does.

    It needs neither the model nor the images, and changes no other table. Every later report of the
    directory renews it.

    Args:
        out: The run directory, as a path or a URL.
        name: The stem of the files in `<out>/tables/custom`.
        rows: The axes of the rows: `method`, `model`, `metric`, `objective`, `subset`, `target`,
            `dataset`, or a setting such as `players.grid`.
        columns: The axes of the columns, beginning with the outermost heading.
        select: For any axis, the values that are shown, in their order. `passes` and `seconds` are
            values of `metric`.
        names: The text to show for a value or an axis.
        cluster: An attribute that is shared by images which are not independent, such as `label`.
        plugins: Your packages whose classes the stored settings may name.

    Returns:
        The table in each format, and its unformatted values.

    Raises:
        UsageError: If the directory has no rows, or if they lack an axis or a value.

    Example:
        >>> select = {"metric": ["imputed", "passes"]}
        >>> print(write_table("runs/models", "models", columns=["model", "metric"], select=select))
    """
    layout = TableConfig(
        name=name,
        rows=as_list(rows),
        columns=as_list(columns),
        select=dict(select or {}),
        names=dict(names or {}),
    )
    request = TableRequest.from_config(layout, {"cluster": cluster})
    directory = Storage(os.fspath(out))
    table = write_custom_table(directory.out, request, as_list(plugins))
    for gap in list_gaps(open_rows(directory.out, CURVES)):
        warn_caller(gap)
    formats = table.to_all_formats()
    return WrittenTable(
        path=directory.location("tables", FOLDER, f"{name}.tex"),
        text=formats["txt"],
        markdown=formats["md"],
        latex=formats["tex"],
        values=build_typed_table(table.records),
    )
