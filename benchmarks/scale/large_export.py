"""Measure how the time of an export of heatmaps grows with the images and the result files.

Each run has 100 images per tar. Its rows are stored in a random order, with 100 rows per file, so
that each file has rows of many tars. The times are CPU seconds.
"""

import argparse
import random
import tempfile
import time

import torch

from pixel_quorum.curves.export import export
from pixel_quorum.inference.players import encode_heatmap
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

IMAGES_PER_TAR = 100


def time_export(n_images: int, rows_per_file: int) -> float:
    """Write a run with one heatmap for each image, and return the CPU seconds of its export."""
    heat = encode_heatmap(torch.rand(14, 14))
    rows = [
        make_curve_row(str(number), "f", shard=f"{number // IMAGES_PER_TAR}.tar", heat=heat)
        for number in range(n_images)
    ]
    random.Random(0).shuffle(rows)
    files = [rows[start : start + rows_per_file] for start in range(0, n_images, rows_per_file)]
    with tempfile.TemporaryDirectory() as folder:
        run = write_parts(folder, *((own, make_provenance("f")) for own in files))
        started_at = time.process_time()
        export(run.out, "heat")
        return time.process_time() - started_at


def main() -> None:
    """Print the time for each number of images."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--images", type=int, nargs="+", default=[2_000, 20_000])
    parser.add_argument("--rows-per-file", type=int, default=100)
    arguments = parser.parse_args()
    time_export(10, arguments.rows_per_file)  # The first export imports modules.
    for n_images in arguments.images:
        print(f"{n_images:,} images: {time_export(n_images, arguments.rows_per_file):.2f} s")


if __name__ == "__main__":
    main()
