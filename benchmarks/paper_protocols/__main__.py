"""Print our results beside those of the authors' scripts, for the same JPEGs and raw heatmaps.

Give clones of github.com/hila-chefer/Transformer-Explainability, which needs einops, and of
github.com/aenglebert/Transformer_Input_Sampling. Without --examples, the tests' record is renewed.
"""

import argparse
import json
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np

from . import ours
from .authors import Authors


def main() -> None:
    """Compare Chefer's tables for both targets, and the curves of TiS."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("chefer", type=Path)
    parser.add_argument("tis", type=Path)
    parser.add_argument("--examples", type=Path, help="a folder with images/ and masks/")
    parser.add_argument("--steps", type=int, default=7, help="of the curves; TiS takes 224")
    options = parser.parse_args()
    record, lines = {}, []
    with TemporaryDirectory() as temporary:
        out = Path(temporary)
        folder = options.examples or out
        if not options.examples:
            ours.write_examples(folder)
        authors = Authors(options.chefer, options.tis, folder)
        for target in ("prediction", "label"):
            heatmaps = authors.explain(ours.CHEFER_TRANSFORM, target)
            values = authors.compute_chefer_table(heatmaps)
            record[target] = {"heatmaps": heatmaps, "values": values}
            table = ours.compute_chefer_table(folder, heatmaps, target, out / target)
            lines += [f"{x}, {target}: {table[x]:.5f} against {values[x]:.5f}" for x in values]
        heatmaps = authors.explain(ours.TIS_TRANSFORM, "prediction")
        curves = authors.compute_tis_curves(heatmaps, options.steps)
        record["tis"] = {"heatmaps": heatmaps, "values": curves, "steps": options.steps}
        for name, own in ours.compute_tis_curves(folder, heatmaps, options.steps, out).items():
            lines.append(
                f"TiS, {name}: {own[-1]:.5f} against {curves[name][-1]:.5f}, and all points within "
                f"{np.abs(np.subtract(own, curves[name])).max():.5f}"
            )
    if not options.examples:
        ours.RECORD.write_text(json.dumps(record) + "\n")
    print("\n".join(lines))


if __name__ == "__main__":
    main()
