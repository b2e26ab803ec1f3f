"""Write a user's table beside its request, from which every later report renews it."""

import json
import logging
from collections.abc import Sequence
from dataclasses import asdict, replace

from ...analysis.report.tables import Table
from ...core.storage import Storage, open_rows
from ...errors import UsageError
from ...runtime.aggregation import save_table
from ...runtime.sweep import load_cell_records
from ...studies.base.registry import check_subset
from ..analysis.aggregate import TableAggregate, aggregate_tables
from ..rows import CURVES
from .request import TableRequest
from .table import build_custom_table

logger = logging.getLogger(__name__)

FOLDER = "custom"
"""The folder in `<out>/tables`. No other table is written there, so every name is free."""


def write_custom_table(out: str, request: TableRequest, plugins: Sequence[str] = ()) -> Table:
    """Write a table in all formats, and store its request. No other file changes."""
    run = Storage(out)
    table = build_custom_table(request, _aggregate_subsets(out, request, plugins))
    save_table(run, f"{FOLDER}/{request.name}", table)
    content = json.dumps(asdict(request), indent=1, ensure_ascii=False)
    run.write(run.path("tables", FOLDER, f"{request.name}.json"), content.encode())
    return table


def renew_custom_tables(out: str, plugins: Sequence[str] = ()) -> None:
    """Write all stored tables again. If one cannot be renewed, it is kept, with a warning."""
    run = Storage(out)
    for file in run.list_names("tables", FOLDER):
        name, _, extension = file.rpartition(".")
        if extension != "json":
            continue
        try:
            request = _load_request(run, name)
            table = build_custom_table(request, _aggregate_subsets(out, request, plugins))
            save_table(run, f"{FOLDER}/{name}", table)
        except UsageError as error:
            logger.warning(
                "tables/%s/%s is not renewed, and may be outdated. %s", FOLDER, name, error
            )


def _load_request(run: Storage, name: str) -> TableRequest:
    content = run.read_optional_json(f"tables/{FOLDER}/{name}.json", dict)
    try:
        return replace(TableRequest(**content), name=name)
    except (TypeError, AttributeError) as error:
        raise UsageError(f"{name}.json is damaged. Lay out the table again. {error}") from None


def _aggregate_subsets(
    out: str, request: TableRequest, plugins: Sequence[str]
) -> list[TableAggregate]:
    """Compare the methods on each subset, as `aggregate` does for its main tables."""
    options = request.options
    run = open_rows(out, CURVES, options.rows)
    if not run.has_rows():
        raise UsageError(f"out={out}: This directory has no rows of `run`. Run that command first.")
    options = replace(options, plugins=plugins, cells=load_cell_records(run))
    for subset in request.subsets:
        check_subset(run, subset, options.label_check)
    return [aggregate_tables(run, replace(options, subset=subset)) for subset in request.subsets]
