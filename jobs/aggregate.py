"""Compute the statistics of a run and write its report.

The command writes summary.parquet, summary.csv, curves.parquet, tables/ and the HTML report, and
logs the results to the tracker. It also compares the methods image by image, and writes
comparisons.parquet, standings.parquet and related files. For a sweep it adds sweep.parquet and
sweep.csv with one row per cell, and heatmaps over two swept settings.

It covers all models and settings in the directory, without the rows of images that have since been
removed or changed. rows=last covers only the last command, and rows=all every stored row.
A command that only sets display_names keeps the rows and the statistics of the present report.

table.name= writes only one table, in the layout that the other settings of `table` describe. Every
later report renews it.

join= first copies the rows of other run directories, which are only read. Equal rows count once,
and two versions of a method or of an image are refused.

    pixel-quorum aggregate out=runs/pets tracking=online
    pixel-quorum aggregate out=runs/pets against=gradcam by=class_name
    pixel-quorum aggregate out=runs/pets against=gradcam margin=0.01 cluster=label
    pixel-quorum aggregate out=runs/pets table.name=models 'table.columns=[model,metric]'
    pixel-quorum aggregate out=runs/all 'join=[runs/part-*,s3://lab/baselines]'
"""

import os
from collections.abc import Collection
from dataclasses import asdict, replace

from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.runtime.config import entry_point, history
from pixel_quorum.runtime.config.job_schemas import AggregateConfig, TableConfig


@entry_point("aggregate", AggregateConfig)
def main(config: AggregateConfig) -> None:
    """Aggregate a run, and print its tables and the path of its report."""
    if "*" in config.out and not os.path.exists(config.out):
        raise UsageError(
            "out: Give one directory. To make one table of several, write out=<new directory> "
            "'join=[<pattern>]'."
        )
    if config.table == TableConfig():
        _write_report(config, history.list_typed_names())
    else:
        _write_custom_table(config)


def _write_custom_table(config: AggregateConfig) -> None:
    """Write and print the table of the setting `table`. Its statistics concern no other table."""
    from pixel_quorum.analysis.report.document import Output, TableBlock
    from pixel_quorum.core.storage import Storage, open_rows
    from pixel_quorum.core.storage.gaps import list_gaps
    from pixel_quorum.curves.custom_tables.files import FOLDER, write_custom_table
    from pixel_quorum.curves.custom_tables.request import STATISTICS, TableRequest
    from pixel_quorum.curves.rows import CURVES

    statistics = {name: getattr(config, name) for name in STATISTICS}
    request = TableRequest.from_config(config.table, statistics)
    if config.against or config.by or config.margin:
        raise UsageError(
            "table.name: against, by and margin do not apply to such a table. Give them in a "
            "command of their own, or compare subsets with 'table.select.subset=[correct,wrong]'."
        )
    if config.join or config.display_names:  # These concern all tables.
        defaults = {name: getattr(AggregateConfig, name) for name in STATISTICS}
        _write_report(replace(config, **defaults), ())
    table = write_custom_table(config.out, request, config.plugins)
    print(TableBlock(table, Output.TERMINAL, heading=request.name, may_continue=True).to_text())
    for gap in list_gaps(open_rows(config.out, CURVES, config.rows)):
        print(f"warning: {gap}")
    print(f"table: {Storage(config.out).location('tables', FOLDER, f'{request.name}.tex')}")


def _write_report(config: AggregateConfig, typed_names: Collection[str]) -> None:
    """Join any other directories, and write all files. `typed_names` are those of the command."""
    from pixel_quorum.runtime.aggregation import (
        GrowingText,
        aggregate_and_report,
        print_tracking_location,
    )
    from pixel_quorum.runtime.report_choice import recall_choice

    if choice := recall_choice(config, typed_names):
        config = replace(config, **choice)
        kept = " ".join(f"{name}={value}" for name, value in choice.items())
        print(f"Only names change, so the report keeps its {kept}.\n", flush=True)
    is_unfinished = bool(config.join) and not _join_sources(config)
    if is_unfinished:
        config = replace(config, tracking=replace(config.tracking, mode="disabled"))
    output = GrowingText()
    text, report_path, _ = aggregate_and_report(config, on_table=output.print)
    output.print(text)
    print_tracking_location(config.out, config.tracking.mode)
    print(f"report: {report_path}")
    if is_unfinished:
        raise RunError(
            "join: A directory is unfinished, so the results are incomplete and were not tracked. "
            "Run the same command again when it has finished."
        )


def _join_sources(config: AggregateConfig) -> bool:
    """Copy the rows of `join` into `out`, and return whether all sources have finished."""
    from pixel_quorum.core.storage.gaps import list_gaps
    from pixel_quorum.core.storage.scope import open_rows
    from pixel_quorum.curves.joining import join_runs
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.inference.engine.memory import release_freed_memory
    from pixel_quorum.runtime.tracking import check_tracker_available

    check_tracker_available(asdict(config))
    result = join_runs(config.out, config.join, config.plugins, wait_s=config.lock.wait_s)
    # The table is printed long before the report's notes.
    gaps = list_gaps(open_rows(config.out, CURVES, config.rows))
    print(result.format_summary(), *(f"warning: {gap}" for gap in gaps), "", sep="\n", flush=True)
    release_freed_memory()
    return not result.is_unfinished


if __name__ == "__main__":
    main()
