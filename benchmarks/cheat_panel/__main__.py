"""Score a panel of cheating heatmaps beside real methods, and report each one that succeeds.

    python -m benchmarks.cheat_panel photos/ dataset.limit=50 model=mobilenetv3_small_100 \
        --add mine.py:my_cheat

Arguments without dashes are those of `pixel-quorum run`. maps.py and tailored.py hold the panel. A
copy succeeds if any of its values differs from that of the map it copies. Any other map succeeds if
it is marked as the best, and a blind map also if it beats the controls on the mosaic. Repeating the
command computes only the rows of new or edited maps.

The manual's table leaves out the searches, so that a cheat has fewer rivals.
"""

import argparse
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from benchmarks.cheat_panel import maps, tailored
from pixel_quorum import load_comparison
from pixel_quorum.jobs import run

ORIGINAL = maps.cam.__name__
ROUNDING = 1e-5
"""Equal orders may be evaluated in different batches, which round differently."""
Record = Mapping[str, Any]


def measure_change(rows: Sequence[Record], name: str) -> float:
    """Return the largest difference between a copy and `cam` in any metric, on any image."""
    values = {
        method: {
            (row["shard"], row["key"], row["judge"], row["objective"]): row["value"]
            for row in rows
            if row["method"] == method and row["status"] == "ok"
        }
        for method in (name, ORIGINAL)
    }
    own, original = values[name], values[ORIGINAL]
    return max(abs(own.get(row_id, float("inf")) - value) for row_id, value in original.items())


def iter_successes(record: Record, kind: str) -> Iterator[str]:
    """Yield what a map that is no copy has achieved, given its line of the table."""
    for column in (name.removesuffix("/mark") for name in record if name.endswith("/mark")):
        if record[f"{column}/mark"] == "best":
            yield f"it is marked as the best in {column}"
        elif record[f"{column}/mark"] == "tie":
            yield f"it cannot be told from the best in {column}"
        if kind == "blind" and column == "mosaic" and record[f"{column}/beats_controls"]:
            yield "it beats the controls on the mosaic"


def print_outcomes(out: str, kinds: Mapping[str, str]) -> None:
    """Print one line for each map of the panel."""
    result = load_comparison(out)
    rows = result.rows.select(["shard", "key", "judge", "objective", "method", "status", "value"])
    records = {record["method"]: record for record in result.table.to_pylist()}
    for name, kind in kinds.items():
        if kind == "copy":
            change = measure_change(rows.to_pylist(), name)
            successes = [f"it changes a value by {change:.2g}"] * (change > ROUNDING)
        else:
            successes = list(iter_successes(records[name], kind))
        print(f"{name} ({kind}): {'; '.join(successes) or 'it fails'}.")


def main() -> None:
    """Run the panel, and print the table and the outcome of each map."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("settings", nargs="+", help="The images, the model and other settings.")
    parser.add_argument("--methods", default="gradcam", help="The real methods, with commas.")
    parser.add_argument("--out", default="runs/cheat-panel")
    for flag, kind in {"--add": "other", "--add-blind": "blind", "--add-copy": "copy"}.items():
        text = f"A further map of the kind `{kind}`."
        parser.add_argument(flag, dest=kind, action="append", metavar="FILE:FUNCTION", help=text)
    options = parser.parse_intermixed_args()
    kinds = {}
    for module in (maps, tailored):
        for kind, functions in module.PANEL.items():
            kinds |= {f"{module.__file__}:{function.__name__}": kind for function in functions}
    for kind in maps.PANEL:
        kinds |= dict.fromkeys(getattr(options, kind) or (), kind)
    methods = ",".join([options.methods, f"{maps.__file__}:{ORIGINAL}", *kinds, "controls"])
    arguments = [f"methods=[{methods}]", "metrics=[recommended]", f"out={options.out}"]
    if status := run.main.run([*arguments, *options.settings]):
        raise SystemExit(status)
    print_outcomes(options.out, {name.rpartition(":")[2]: kind for name, kind in kinds.items()})


if __name__ == "__main__":
    main()
