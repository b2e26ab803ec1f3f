"""The one whole run among the quick tests: from images, on Ray, to the report."""

import pyarrow.parquet as pq

from tests.support import pets
from tests.support.processes import run_job


def test_run_stores_curves_with_interactions_and_reports_them(tmp_path):
    images, out = tmp_path / "pets", tmp_path / "run"
    pets.save_pets(images, [{"name": "cat"}, {"name": "dog"}], with_boxes=False)
    methods = "methods=[moxi_fast,random_0]"
    output = run_job("run", str(images), *pets.SETTINGS, methods, f"out={out}").stdout
    rows = pq.read_table(out / "results").to_pylist()
    assert [(row["status"], row["prediction"]) for row in rows] == [
        ("ok", row["label"]) for row in rows
    ]
    assert [len(row["interaction"]) for row in rows if row["method"] == "moxi_fast"] == [4] * 4
    assert "insertion AUC" in output and "moxi_fast" in (out / "report/index.html").read_text()
    assert list(out.glob("wandb/offline-run-*"))
