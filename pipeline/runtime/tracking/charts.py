"""Build W&B custom charts that show mean curves with their confidence intervals.

The charts use our own Vega preset, which belongs to a W&B user or team. Offline and without
`tracking.entity`, no user is known. The same table is then drawn by W&B's built-in line chart,
without the intervals.
"""

import logging
import math
from typing import Any

import numpy as np
import wandb

from ...analysis.report.document import Chart

logger = logging.getLogger(__name__)

PRESET_NAME = "pixel-quorum-curves"
FALLBACK_PRESET = "wandb/lineseries/v0"
COLUMNS = ("step", "lineKey", "lineVal", "low", "high")
"""The three columns that W&B's built-in line chart reads, and the bounds of the interval."""
MAX_CHART_ROWS = 10_000
"""W&B drops the rows of a custom chart beyond this number."""

_X_ENCODING = {"field": "${field:step}", "type": "quantitative", "title": "${string:xname}"}
_COLOUR_ENCODING = {"field": "${field:lineKey}", "type": "nominal", "title": None}
_RUN_ENCODING = {"field": "name", "type": "nominal", "title": "run"}


def _build_y_encoding(column: str) -> dict[str, Any]:
    """Return the Vega-Lite encoding that puts a column on the y axis."""
    return {"field": f"${{field:{column}}}", "type": "quantitative", "title": "${string:yname}"}


VEGA_SPEC: dict[str, Any] = {
    "$schema": "https://vega.github.io/schema/vega-lite/v5.json",
    "description": "Mean curves with confidence intervals. Runs differ by their dash pattern.",
    "data": {"name": "wandb"},
    "title": "${string:title}",
    "encoding": {"x": _X_ENCODING, "color": _COLOUR_ENCODING},
    "layer": [
        {
            "mark": {"type": "area", "opacity": 0.15},
            "encoding": {
                "y": _build_y_encoding("low"),
                "y2": {"field": "${field:high}"},
                "detail": _RUN_ENCODING,
            },
        },
        {
            "mark": {"type": "line", "tooltip": True},
            "encoding": {"y": _build_y_encoding("lineVal"), "strokeDash": _RUN_ENCODING},
        },
    ],
}


def publish_preset(entity: str) -> None:
    """Create our chart preset on the W&B server. An existing preset of that name is kept.

    Any error is logged at the debug level and not raised.
    """
    try:
        wandb.Api().create_custom_chart(
            entity=entity,
            name=PRESET_NAME,
            display_name="Curves with intervals",
            spec_type="vega2",
            access="private",
            spec=VEGA_SPEC,
        )
    except Exception as error:  # W&B offers no way to check whether the preset already exists.
        logger.debug("The preset %s/%s was not created: %s", entity, PRESET_NAME, error)


def build_custom_chart(chart: Chart, entity: str | None) -> Any:
    """Convert a study's chart into a custom chart for `wandb.Run.log`.

    Points are thinned out to fit `MAX_CHART_ROWS`, but both end points are kept. `entity` owns our
    preset, and None selects W&B's built-in line chart.
    """
    max_points = max(2, MAX_CHART_ROWS // max(1, len(chart.lines)))
    rows: list[Any] = []
    for title, band in chart.lines.items():
        points = np.flatnonzero(~np.isnan(band.mean_G)).tolist()
        stride = max(1, math.ceil((len(points) - 1) / (max_points - 1)))
        for index in [*points[:-1:stride], *points[-1:]]:
            values = [float(values_G[index]) for values_G in (band.mean_G, band.low_G, band.high_G)]
            rows.append([float(chart.x_G[index]), chart.legend.get(title, title), *values])
    return wandb.plot_table(
        vega_spec_name=f"{entity}/{PRESET_NAME}" if entity else FALLBACK_PRESET,
        data_table=wandb.Table(columns=list[Any](COLUMNS), data=rows),
        fields={column: column for column in COLUMNS},
        string_fields={
            "title": f"{chart.title or chart.name}: {chart.quantity}",
            "xname": chart.axis,
            "yname": chart.quantity,
        },
        split_table=True,
    )


def build_panel(name: str, plot: str, table: wandb.Table) -> Any:
    """Show a table in the built-in chart of W&B that suits the `plot` of its block."""
    title, columns = name.rpartition("/")[2].replace("_", " "), list(map(str, table.columns))
    if plot == "bars":
        return wandb.plot.bar(table, columns[0], columns[1], title=title)
    if plot == "lines":
        return wandb.plot.line(table, columns[0], columns[1], stroke=columns[2], title=title)
    if plot == "matrix":
        fields = {column: column for column in columns}
        return wandb.plot_table("wandb/confusion_matrix/v1", table, fields, {"title": title})
    return table
