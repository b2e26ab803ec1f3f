"""Open a list of images, and find the columns that have a meaning."""

from dataclasses import replace
from pathlib import Path

from ..split_columns import collect_column_values, find_split_column
from .column_names import (
    CLASS_NAME_COLUMN_NAMES,
    PATH_COLUMN_NAMES,
    UNCERTAIN_PATH_COLUMN_NAMES,
    list_label_columns,
)
from .lines import build_line_error
from .list_formats import read_as_csv_text
from .table import MissingHeaderError, SourceTable, parse_source_table

OPTIONAL_COLUMNS = {"label": (), "class_name": CLASS_NAME_COLUMN_NAMES, "split": (), "identity": ()}
"""The columns besides `path` that have a meaning, each with its other accepted names."""


def read_list_table(
    path: Path,
    *,
    path_column: str | None = None,
    encoding: str | None = None,
    group: str,
    has_label_sets: bool = False,
    names_only: bool = False,
) -> SourceTable:
    """Read a list of images as a table with the known column `path`.

    `list_label_columns` chooses the column `label`. A column whose values are splits
    stands in for a missing `split`, and stays among the other columns too.
    """
    table = find_list_header(
        path, path_column=path_column, encoding=encoding, group=group, has_label_sets=has_label_sets
    )
    known_columns, other_columns = dict(table.known_columns), dict(table.other_columns)
    if (column := known_columns.pop("label", None)) is not None:
        other_columns = {table.header[column]: column} | other_columns
    choices = list_label_columns(other_columns, table.read_column, names_only=names_only)
    if choices:
        known_columns["label"] = other_columns.pop(choices[0])
    if "split" not in known_columns:
        records = ({name: fields[i] for name, i in other_columns.items()} for _, fields in table)
        if name := find_split_column(collect_column_values(records if other_columns else ())):
            known_columns["split"] = other_columns[name]
    return replace(
        table, known_columns=known_columns, other_columns=other_columns, label_choices=choices
    )


def find_list_header(
    path: Path,
    *,
    path_column: str | None,
    encoding: str | None,
    group: str,
    has_label_sets: bool = False,
) -> SourceTable:
    """Open a list as a table with the known column `path`, without parsing its rows."""
    text = read_as_csv_text(path, encoding, f"{group}.encoding", has_label_sets=has_label_sets)
    needed = path_column or "path"
    for synonyms in [()] if path_column else [PATH_COLUMN_NAMES, *UNCERTAIN_PATH_COLUMN_NAMES]:
        try:
            table = parse_source_table(path, text, {**OPTIONAL_COLUMNS, needed: synonyms}, needed)
            break
        except MissingHeaderError:
            continue
    else:
        fix = (
            f"Add a first line with the column names, rename the right column to {needed}, or "
            f"name it with {group}.path_column."
        )
        if group == "dataset" and path.suffix.lower() == ".txt":
            fix += (
                " If the file only selects images in class folders, give the folder as the data "
                f"set, and add dataset.keys={path}."
            )
        first_line = text.lstrip().partition("\n")[0]
        error = build_line_error(path, 1, first_line, f"a header with the column {needed}", fix)
        raise MissingHeaderError(str(error))
    known_columns = dict(table.known_columns)
    known_columns["path"] = known_columns.pop(needed)
    return replace(table, known_columns=known_columns)
