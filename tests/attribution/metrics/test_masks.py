"""The metrics for masks give known values, and their rows follow the mask files."""

import numpy as np
import pytest
import torch
from PIL import Image

from pipeline.attribution.metrics.localisation import compute_average_precision, compute_iou
from pipeline.core.storage import RunDir
from pipeline.curves.rows import CURVES
from pipeline.errors import UsageError
from tests.support.commands import run_job_inline


def test_precision_and_iou_match_a_worked_example():
    heat_HW, object_HW = torch.tensor([[10.0, 8, 3, 1, 0]]), torch.tensor([[1, 0, 1, 0, 0]]).bool()
    assert compute_average_precision(heat_HW, object_HW, False) == pytest.approx((1 + 2 / 3) / 2)
    assert compute_average_precision(heat_HW, object_HW, True) == pytest.approx(
        (3 + 4 / 6 + 5 / 7) / 5
    )
    assert compute_iou(heat_HW, object_HW, False) == pytest.approx(1 / 3)
    assert compute_iou(heat_HW, object_HW, True) == pytest.approx((1 / 3 + 2 / 4) / 2)


@pytest.mark.thorough
def test_missing_mask_fails_its_row_until_it_is_added(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("photos", "masks"):
        (tmp_path / name).mkdir()
    for level, key in enumerate("abc"):
        Image.new("RGB", (80, 80), (level, 0, 0)).save(f"photos/{key}.png")

    def save_mask(key, n_columns):
        Image.fromarray(np.tile(np.arange(40) < n_columns, (40, 1))).save(f"masks/{key}_seg.png")

    def evaluate(*settings):
        run_job_inline(
            *(
                "evaluate",
                "photos/",
                "model=timm",
                "model.name=test_resnet",
                "model.weights=random",
            ),
            *(
                "methods=[center_gaussian]",
                "players=patch2",
                "judge=mask_energy",
                "out=run",
                "max_failed=1",
                *settings,
            ),
        )
        rows = RunDir("run", CURVES).read(["key", "value", "error"]).to_pylist()
        return {row["key"]: row["error"] or row["value"] for row in rows}

    with pytest.raises(UsageError, match=r"Set either masks\.folder"):
        evaluate()
    save_mask("a", 20)
    save_mask("b", 0)
    results = evaluate("masks.folder=masks")
    assert results["a"] == pytest.approx(0.5)
    assert "marks no pixel" in results["b"] and "No mask" in results["c"]
    for key, n_columns in (("a", 40), ("b", 20), ("c", 20)):
        save_mask(key, n_columns)
    assert evaluate("masks.folder=masks") == pytest.approx({"a": 1, "b": 0.5, "c": 0.5})
