"""Record the values of outside implementations for the tests, and print how far ours differ.

Quantus, Xplique and TensorFlow are no dependencies, so install them into a folder of their own. Put
it on PYTHONPATH, together with github.com/eclique/RISE and
github.com/chasewalker26/Magnitude-Aligned-Scoring.
"""

import argparse
import json
from collections import defaultdict
from pathlib import Path

import numpy as np

from .cases import CASES, compute_our_values

RECORD = Path(__file__).parents[2] / "tests" / "fixtures" / "outside_metrics.json"


def main() -> None:
    """Compare all cases, and print the largest difference of a single value for each metric."""
    argparse.ArgumentParser(description=__doc__).parse_args()
    from .outside import Outside, seed_libraries

    seed_libraries()
    record = defaultdict[str, dict[str, list[float]]](dict)
    matched_errors, usual_errors = defaultdict[str, list](list), defaultdict[str, list](list)
    for case in CASES:
        for metric, matched, usual in Outside(case).compare_all():
            ours = np.array(compute_our_values(metric, case))
            record[metric][str(case)] = [round(float(x), 6) for x in np.atleast_1d(matched)]
            matched_errors[metric].append(abs(ours - matched).max())
            if usual is not None:
                usual_errors[metric].append(abs(ours - usual).max())
            print(case, metric, ours, np.array(matched), np.array(usual), flush=True)
    lines = [f" {json.dumps(metric)}: {json.dumps(values)}" for metric, values in record.items()]
    RECORD.write_text("{\n" + ",\n".join(lines) + "\n}\n")
    print("| metric | matched | usual |\n|---|---|---|")
    for metric, errors in matched_errors.items():
        usual = f"{np.max(usual_errors[metric]):.3g}" if usual_errors[metric] else ""
        print(f"| {metric} | {np.max(errors):.4f} | {usual} |")


if __name__ == "__main__":
    main()
