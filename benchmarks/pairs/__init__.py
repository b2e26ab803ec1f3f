"""The measurements of `banzhaf_pairs`. `python -m benchmarks.pairs --help` lists them."""
