"""Measure the time and memory that `pixel-quorum aggregate` needs for a large run.

The benchmark writes a run of synthetic rows, with one row for each image, method and objective. It
then aggregates the run in a separate process. The exit status is 1 if that fails or takes more than
--seconds or --gib.

    python -m benchmarks.aggregate --rows 1000000
"""

import argparse
import json
import math
import resource
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from pipeline.core.storage import METADATA_KEY
from pipeline.core.storage.parts import MAX_ROWS_PER_GROUP
from pipeline.curves.rows import SCHEMA

OBJECTIVES = ("insertion", "deletion")
IMAGES_PER_PART = 200
N_RANDOM_METHODS = 3


def write_run(directory: Path, min_rows: int, n_methods: int, n_players: int) -> int:
    """Write synthetic Parquet files as workers do, and return the number of rows.

    `min_rows` is rounded up to whole images. The directory must not have results yet.
    """
    names = [f"method{i}" for i in range(n_methods - N_RANDOM_METHODS)]
    methods: dict[str, Any] = {name: {"_target_": name} for name in names}
    methods |= {f"random_{i}": {"_target_": "random", "seed": i} for i in range(N_RANDOM_METHODS)}
    fingerprints = {name: f"{i:016x}" for i, name in enumerate(methods)}
    config = {"dataset": {"name": "made"}, "methods": methods}
    metadata = {"fingerprints": fingerprints, "config": config, "schema_version": 3}
    schema = SCHEMA.with_metadata({METADATA_KEY: json.dumps(metadata).encode()})
    rows_per_image = len(OBJECTIVES) * n_methods
    n_images = math.ceil(min_rows / rows_per_image)
    (directory / "results").mkdir(parents=True)
    for part_index, start in enumerate(range(0, n_images, IMAGES_PER_PART)):
        images = range(start, min(start + IMAGES_PER_PART, n_images))
        pq.write_table(
            build_part(images, fingerprints, n_players, schema),
            directory / "results" / f"made-{part_index:06}.parquet",
            compression="zstd",
            row_group_size=MAX_ROWS_PER_GROUP,
            write_page_checksum=True,
        )
    return n_images * rows_per_image


def build_part(
    images: range, fingerprints: dict[str, str], n_players: int, schema: pa.Schema
) -> pa.Table:
    """Build the rows of some images, with noisy curves that are steeper for later methods.

    The first image's index seeds the noise. Columns without synthetic values are null.
    """
    rng = np.random.default_rng(images.start)
    image_rows = [(method, objective) for method in fingerprints for objective in OBJECTIVES]
    n_rows = len(images) * len(image_rows)
    image_n = np.repeat(np.array(images), len(image_rows))
    position_n = np.tile(np.arange(len(image_rows)), len(images))
    fraction_G = np.linspace(0, 1, n_players + 1, dtype=np.float32)
    curve_nG = _draw_curves(rng, position_n, fraction_G)
    label_n = (image_n % 1000).astype(np.int32)
    order_nN = rng.random((n_rows, n_players), dtype=np.float32).argsort(1).astype(np.uint16)
    auc_n = np.trapezoid(curve_nG, fraction_G, axis=1).astype(np.float64)
    methods = [image_rows[position][0] for position in position_n]
    constant_columns = {
        "dataset": "made",
        "status": "ok",
        "measure": "auc_probability",
        "judge": "regions",
        "model": "made",
        "players": "grid14",
        "masking": "zero",
        "curve_masking": "zero",
        "n_players": n_players,
    }
    scalar_columns = {
        "shard": [f"made-{i // 1000:06}" for i in image_n],
        "key": [f"image{i:08}" for i in image_n],
        "method": methods,
        "objective": [image_rows[position][1] for position in position_n],
        "fingerprint": [fingerprints[method] for method in methods],
        "label": label_n,
        "prediction": np.where(image_n % 5 == 0, label_n + 1, label_n),
        "target": label_n,
        "auc_probability": auc_n,
        "auc_top1": auc_n,
        "value": auc_n,
        "flip": rng.integers(0, n_players, n_rows),
        "evaluations": rng.integers(0, 10000, n_rows),
        "seconds": rng.random(n_rows),
    }
    list_columns = {
        "order": order_nN,
        "fraction": np.broadcast_to(fraction_G, curve_nG.shape),
        "probability": curve_nG,
        "log_odds": np.log(curve_nG / (1 - curve_nG)),
        "top1": curve_nG > 0.5,
    }
    columns = {name: pa.array([value] * n_rows) for name, value in constant_columns.items()}
    columns |= {name: pa.array(values) for name, values in scalar_columns.items()}
    columns |= {name: _to_list_array(values) for name, values in list_columns.items()}
    arrays = [columns.get(field.name, pa.nulls(n_rows)).cast(field.type) for field in schema]
    return pa.table(arrays, schema=schema)


def _draw_curves(
    rng: np.random.Generator, position_n: np.ndarray, fraction_G: np.ndarray
) -> np.ndarray:
    """Draw a rising or falling probability curve for each row, by its position within its image."""
    method_n, objective_n = np.divmod(position_n, len(OBJECTIVES))
    steepness_n = 2 + method_n / 3 + rng.random(len(position_n))
    rising_nG = fraction_G ** (1 / steepness_n)[:, None]
    is_deletion_n = objective_n == OBJECTIVES.index("deletion")
    curve_nG = np.where(is_deletion_n[:, None], 1 - rising_nG, rising_nG)
    return (curve_nG + rng.normal(0, 0.03, curve_nG.shape)).clip(0.001, 0.999).astype(np.float32)


def _to_list_array(matrix: np.ndarray) -> pa.ListArray:
    """Convert a matrix into an Arrow column with one list for each row."""
    offsets = np.arange(0, matrix.size + 1, matrix.shape[1], dtype=np.int32)
    return pa.ListArray.from_arrays(offsets, pa.array(np.ravel(matrix)))


def main() -> None:
    """Write the run, aggregate it, and print the time and the peak memory.

    The process exits with status 1 if the aggregation fails or exceeds a limit, and otherwise 0.
    """
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", type=int, default=1_000_000, help="The number of rows.")
    parser.add_argument("--methods", type=int, default=10, help="The number of methods.")
    parser.add_argument("--players", type=int, default=196, help="The steps of each curve.")
    parser.add_argument("--seconds", type=float, default=300, help="The time limit.")
    parser.add_argument("--gib", type=float, default=4, help="The memory limit in GiB.")
    parser.add_argument("--keep", help="A directory in which to keep the run for the next call.")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary_directory:
        out = Path(options.keep or temporary_directory) / "run"
        if not out.exists():
            start = time.monotonic()
            n_rows = write_run(out, options.rows, options.methods, options.players)
            print(f"Wrote {n_rows:,} rows in {time.monotonic() - start:.0f} s.", flush=True)
        size = sum(path.stat().st_size for path in (out / "results").iterdir())
        print(f"The run takes {size / 2**30:.2f} GiB on disk.", flush=True)
        overrides = [f"out={out}", "tracking=disabled", "gallery=0"]
        start = time.monotonic()
        process = subprocess.run([sys.executable, "-m", "jobs.aggregate", *overrides])
        seconds = time.monotonic() - start
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    peak_gib = usage.ru_maxrss / 2**20
    cpu_seconds = usage.ru_utime + usage.ru_stime
    print(f"Aggregated in {seconds:.0f} s ({cpu_seconds:.0f} CPU s). Peak: {peak_gib:.2f} GiB.")
    sys.exit(int(process.returncode != 0 or seconds > options.seconds or peak_gib > options.gib))


if __name__ == "__main__":
    main()
