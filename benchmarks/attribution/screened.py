"""Compare `moxi_fast`, or other cheap searches, with exact greedy search.

    python -m benchmarks.screened --data /data/imagenet-val --model resnet18

Each of --methods is a preset, such as moxi_fast, or a preset with changed settings, such as
'moxi_screened(search.risk=0.03)'. It is compared with exact search on the same images, for each of
its objectives. The command prints a Markdown table. If you run it again, also with more images, it
computes only what is missing.

The same command measures `token_drop` if `--model` names a Vision Transformer, and 196 patches with
`--grid 14`. The settings of `moxi_fast` were tuned on ViT-S/14 and EfficientNet-Lite0.
"""

import re
from collections.abc import Sequence

import numpy as np
import yaml

from benchmarks.attribution.orders import (
    OrderMeasurement,
    Results,
    build_parser,
    format_mean,
    load_bench,
    pair_rows,
)
from benchmarks.attribution.presets import load_method_settings
from pixel_quorum.analysis.report.tables import Table
from pixel_quorum.attribution.methods import Method
from pixel_quorum.core.components import build_component, get_component_name
from pixel_quorum.inference.game import Objective
from pixel_quorum.inference.players.patch_grid import PatchGrid

EXACT_SEARCHES: dict[Objective, str] = {"insertion": "moxi_insertion", "deletion": "moxi_deletion"}
HEADS = (
    *("search", "objective", "n", "AUC of exact search", "AUC lost", "largest loss"),
    *("forward passes", "those of exact search"),
)


def parse_method(specification: str) -> Method:
    """Build a method from a value of `--methods`, such as `moxi_screened(search.risk=0.03)`."""
    match = re.fullmatch(r"(\w+)(?:\((.*)\))?", specification)
    if match is None:
        raise SystemExit(f"--methods {specification}: Write it as preset or preset(setting=value).")
    name, overrides = match.groups(default="")
    settings = load_method_settings(name)
    for override in filter(None, overrides.split(",")):
        dotted_key, value = override.strip().split("=")
        *parent_keys, last_key = dotted_key.split(".")
        node = settings
        for key in parent_keys:
            node = node[key]
        node[last_key] = yaml.safe_load(value)
    return build_component(settings, allowed=["benchmarks"])


def format_loss_line(results: Results, name: str, objective: Objective) -> Sequence[str]:
    """Compare a search with the exact search for one objective.

    Returns:
        The cells under `HEADS`. A loss is positive if exact search is better, for both objectives.
    """
    pairs = pair_rows(results, name, EXACT_SEARCHES[objective])
    cells = [f"`{name}`", objective, str(len(pairs))]
    if not pairs:
        return cells + [""] * (len(HEADS) - len(cells))
    auc_n2 = np.array([[row["auc"][objective] for row in pair] for pair in pairs])
    forwards_n2 = np.array([[row["forwards"][objective] for row in pair] for pair in pairs])
    loss_n = (auc_n2[:, 1] - auc_n2[:, 0]) * (1 if objective == "insertion" else -1)
    return [
        *cells,
        f"{auc_n2[:, 1].mean():.3f}",
        format_mean(loss_n.tolist(), signed=True),
        f"{loss_n.max():+z.3f}",
        *(f"{forwards:,.0f}" for forwards in forwards_n2.mean(0)),
    ]


def main() -> None:
    """Run the missing searches, and print the table."""
    default_methods = ["moxi_fast", "moxi_fast(quality=draft)"]
    options = build_parser(__doc__, images=50, methods=default_methods).parse_args()
    methods = {name: parse_method(name) for name in options.methods}
    lines: list[tuple[str, Objective]] = [
        (name, objective) for name in methods for objective in methods[name].objectives
    ]
    exact_names = [EXACT_SEARCHES[objective] for _, objective in lines]
    methods = {name: parse_method(name) for name in exact_names} | methods
    bench = load_bench(options, PatchGrid(grid=options.grid))
    measurements = {name: OrderMeasurement(method=method) for name, method in methods.items()}
    results = bench.measure(measurements, options)
    title = (
        f"{options.model}, {options.grid**2} patches, masking={get_component_name(bench.masking)}"
    )
    print(Table(HEADS, [format_loss_line(results, *line) for line in lines], title).to_markdown())


if __name__ == "__main__":
    main()
