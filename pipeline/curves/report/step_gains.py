"""Show the gain of each of the first steps of an order, split into own value and interaction."""

from collections.abc import Sequence

import numpy as np

from ...analysis.report.grid import Plot, Series
from ...analysis.report.tables import Table
from ...attribution.methods.interaction import StepGains

SHOWN_STEPS = 12


def plot_gains(title: str, gains: StepGains, order: Sequence[int]) -> Plot:
    """Plot each gain as a dot, and its two parts as bars."""
    own_S, interaction_S = (part_S[:SHOWN_STEPS] for part_S in gains)
    step_S = np.arange(len(own_S))
    grey, red = ({"width": 0.4, "color": colour} for colour in ("#8a93a1", "#b2182b"))
    dots = {"color": "black", "marker": "o", "linestyle": ""}
    series = [
        Series("own value", step_S - 0.2, own_S, kind="bars", style=grey),
        Series("interaction", step_S + 0.2, interaction_S, kind="bars", style=red),
        Series("gain", step_S, own_S + interaction_S, style=dots),
    ]
    names = dict(enumerate(map(str, order[: len(own_S)])))
    return Plot(title, series, "region, in the order of the steps", "log-odds", x_names=names)


def tabulate_gains(title: str, gains: StepGains, order: Sequence[int]) -> Table:
    """List each gain and its two parts."""
    steps = zip(order[:SHOWN_STEPS], gains.gain, *gains, strict=False)
    rows = [
        [str(step), str(player), *(f"{value:+z.2f}" for value in values)]
        for step, (player, *values) in enumerate(steps, start=1)
    ]
    return Table(["step", "region", "gain", "own value", "interaction"], rows, title)
