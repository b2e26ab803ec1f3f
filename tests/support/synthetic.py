"""Synthetic rows and run directories, for testing aggregation and reports without a model."""

import numpy as np

from pixel_quorum.core.storage import RowKind, RunDir, Writer
from pixel_quorum.core.storage.writer import register_writer
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.migrations.provenance import upgrade_provenance

PREPROCESSING = {
    "input_size": [3, 8, 8],
    "mean": [0.5] * 3,
    "std": [0.5] * 3,
    "crop_pct": 1.0,
    "crop_mode": "center",
    "interpolation": "bicubic",
}


def make_curve_row(
    key: str, fingerprint: str, method: str = "moxi", seed: int = 0, **columns
) -> dict:
    """Return a row with a random order of four players and a rising insertion curve."""
    rng = np.random.default_rng([seed, *key.encode()])
    probability = np.sort(rng.random(5))
    return {
        "dataset": "toy",
        "shard": "s.tar",
        "key": key,
        "model": "timm",
        "players": "grid2",
        "masking": "zero",
        "curve_masking": "zero",
        "method": method,
        "objective": "insertion",
        "fingerprint": fingerprint,
        "label": 1,
        "prediction": 1,
        "target": 1,
        "n_players": 4,
        "order": rng.permutation(4).tolist(),
        "fraction": [0, 0.25, 0.5, 0.75, 1],
        "probability": probability.tolist(),
        "top1": [False, False, True, True, True],
        "auc_probability": float(np.trapezoid(probability, dx=0.25)),
        "auc_top1": 0.625,
        "flip": 2,
        "evaluations": 10,
        "seconds": 0.5,
        "status": "ok",
    } | columns


def make_provenance(fingerprint: str, method: str = "moxi", **config) -> dict:
    """Return the Parquet metadata for one method's fingerprint, with any settings replaced."""
    return upgrade_provenance(
        {
            "fingerprints": {method: fingerprint},
            "weights_hash": "aae49dd47f24bcb0",
            "preprocessing": PREPROCESSING,
            "schema_version": 2,
            "config": {
                "dataset": {
                    "_target_": "pixel_quorum.data.shards.Shards",
                    "name": "toy",
                    "shards": "x",
                },
                "model": {"_target_": "pixel_quorum.models.timm.TimmModel", "name": "resnet18"},
                "players": {
                    "_target_": "pixel_quorum.inference.players.patch_grid.PatchGrid",
                    "grid": 2,
                },
                "masking": {"_target_": "pixel_quorum.inference.masking.zero.Zero"},
                "curve_masking": {"_target_": "pixel_quorum.inference.masking.zero.Zero"},
                "methods": {
                    method: {
                        "_target_": "pipeline.methods.moxi.Moxi",
                        "budget": None,
                    }
                },
                "target": "prediction",
                "engine": {"precision": "fp32"},
            }
            | config,
        }
    )


def write_parts(out, *parts: tuple[list[dict], dict], kind: RowKind = CURVES) -> RunDir:
    """Write a run directory with one Parquet file for each pair of rows and metadata."""
    run = RunDir(str(out), kind)
    for rows, metadata in parts:
        writer = Writer(run, register_writer(run), metadata)
        writer.stage(rows)
        writer.close()
    return run
