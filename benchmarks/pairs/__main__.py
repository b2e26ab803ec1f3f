"""Measure `banzhaf_pairs`, and print Markdown tables.

    python -m benchmarks.pairs known     # False and planted pairs in generated games, and the time.
    python -m benchmarks.pairs exact --data /data/imagenet-val --images 2
    python -m benchmarks.pairs fit --data /data/imagenet-val
    python -m benchmarks.pairs orders --data /data/imagenet-val

`exact` compares games of 12 players with shapiq's exact values. `fit` records games, and checks the
fit and the confirmed pairs on fresh coalitions. After rivals.py has run on the recordings, it also
lists shapiq's estimators. `orders` compares the AUCs with those of `moxi_fast` and `lime`.

A pair holds if the fresh coalitions give it the same sign, at 1% one-sided. The passes of
`banzhaf_pairs` include its tests. The rivals' LightGBM proxy was tuned once on other images,
instead of by a search for each image. The manual's games ran at 112 pixels in bf16, whose error was
at most 0.3% of their variance on four other images. `exact` ran on one image for each model.

For the manual's figures, `--model` is a JSON file of settings. rivals.py fits shapiq's estimators
to the same coalitions that `banzhaf_pairs` has used.
"""

from pathlib import Path

from benchmarks.attribution.orders import build_parser, load_bench
from benchmarks.pairs import known_games, real_games
from pixel_quorum.inference.players.patch_grid import PatchGrid

REAL_MEASUREMENTS = {
    "exact": real_games.compare_exact_values,
    "fit": real_games.compare_fits,
    "orders": real_games.compare_orders,
}


def main() -> None:
    """Run the chosen measurements."""
    parser = build_parser(__doc__, images=30, out=Path("runs/pairs"))
    parser.add_argument("measurements", nargs="+", choices=["known", *REAL_MEASUREMENTS])
    parser.add_argument("--precision", default="fp32", help="The precision of recorded games.")
    parser.add_argument("--games", type=int, default=200, help="The generated games of each kind.")
    options = parser.parse_args()
    for name in options.measurements:
        if name == "known":
            table = known_games.count_confirmations(options.games)
        else:
            bench = load_bench(options, PatchGrid(grid=options.grid))
            table = REAL_MEASUREMENTS[name](bench, options)
        print(table.to_markdown(), flush=True)


if __name__ == "__main__":
    main()
