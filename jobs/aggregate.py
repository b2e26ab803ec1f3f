"""Compute the statistics of a run and write its report.

The command writes summary.parquet, summary.csv, curves.parquet, tables/ and the HTML report, and
logs the results to the tracker. It also compares the methods image by image, and writes
comparisons.parquet, standings.parquet and related files. For a sweep it adds sweep.parquet and
sweep.csv with one row per cell, and heatmaps over two swept settings.

It covers all models and settings in the directory, without the rows of images that have since been
removed or changed. rows=last covers only the last command, and rows=all every stored row.

    pixel-quorum aggregate out=runs/pets tracking=online
    pixel-quorum aggregate out=runs/pets against=gradcam margin=0.01 cluster=label
"""

from typing import Any

from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.job_schemas import AggregateConfig


@entry_point("aggregate", AggregateConfig)
def main(settings: dict[str, Any]) -> None:
    """Aggregate a run, and print its tables and the path of its report."""
    from pixel_quorum.runtime.aggregation import aggregate_and_report, print_tracking_location

    text, report_path, _ = aggregate_and_report(settings)
    print(text)
    print_tracking_location(settings)
    print(f"report: {report_path}")


if __name__ == "__main__":
    main()
