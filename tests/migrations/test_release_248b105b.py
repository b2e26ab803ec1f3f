"""The stored curves and the gated verdict of the release 248b105b still work.

The archive holds images of `tests.support.pets`, the weights `first.pth`, heatmaps, a table of
predictions, and the results of the commands `RUN` and `AUDIT`. Only the report's pages, the locks
and the progress were left out. The audit is in an object store, because it records its location.
"""

import json
import tarfile
from pathlib import Path

import fsspec
import numpy as np
import pyarrow.parquet as pq
import pytest

from pixel_quorum.core.storage import Writer
from pixel_quorum.errors import UsageError
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.processes import ROOT
from tests.support.releases import approximate_stored, use_released_draws

pytestmark = pytest.mark.thorough
RUN = (
    *("few/", *pets.SETTINGS, "model.weights=first.pth", "players.grid=8", "out=curves"),
    *("methods=[moxi_fast,moxi_robust,captum.Saliency,heatmaps,random_0]", "curve_maskings=[blur]"),
)
AUDIT = (
    *("predictions.csv", "model=predictions.csv", "out=memory://gated"),
    *("require.accuracy=0.7", "require.classes.recall=0.95"),
)
STORE = fsspec.filesystem("memory")


@pytest.fixture(autouse=True)
def stored_runs(tmp_path, monkeypatch):
    with tarfile.open(ROOT / "tests" / "fixtures" / "release_248b105b.tar.xz") as archive:
        archive.extractall(tmp_path)
    monkeypatch.chdir(tmp_path)
    STORE.put("gated/", "/gated/", recursive=True)
    with use_released_draws():
        yield
    STORE.rm("/gated", recursive=True)


@pytest.fixture
def computed_rows(monkeypatch):
    """The rows that the test's commands compute."""
    computed, stage = [], Writer.stage

    def record(writer, rows):
        computed.extend(rows)
        return stage(writer, rows)

    monkeypatch.setattr(Writer, "stage", record)
    return computed


def read_row_files():
    return {path: path.read_bytes() for path in Path("curves/results").glob("*.parquet")}


def read_summary():
    """Return the numbers of the summary by the method, objective, masking and column."""
    return {
        (row["method"], row["objective"], row["curve_masking"], column): value
        for row in pq.read_table("curves/summary.parquet").to_pylist()
        for column, value in row.items()
        if isinstance(value, int | float)
    }


def test_the_stored_rows_give_every_stored_number(computed_rows):
    files, before = read_row_files(), read_summary()
    gains = pq.read_table("curves/interactions.parquet")["gain"].to_pylist()
    for name in ("summary", "interactions"):
        Path(f"curves/{name}.parquet").unlink()
    assert run_job_inline("aggregate", "out=curves") == 0
    assert not computed_rows and read_row_files() == files
    after = read_summary()
    assert len({key[:3] for key in after}) == 5 * 2 * 2
    # Under blur, only one image has a normalised AUC. The release gave its value as both bounds.
    corrected = {}
    for *series, column in before:
        if series[-1] == "blur" and column in ("auc_normalised_low", "auc_normalised_high"):
            assert before[*series, column] == pytest.approx(before[*series, "auc_normalised"])
            corrected[*series, column] = np.nan
    assert {key: after[key] for key in before} == approximate_stored(before | corrected)
    np.testing.assert_allclose(
        pq.read_table("curves/interactions.parquet")["gain"], gains, atol=1e-4
    )


@pytest.mark.slow
def test_the_run_continues_with_only_an_added_image_and_the_replaced_search(computed_rows):
    files = read_row_files()
    pets.draw_pet("dog", np.random.default_rng(0))[0].save("few/dog/new.png")
    np.save("heatmaps/dog/new.npy", np.eye(32))
    assert run_job_inline("run", *RUN) == 0
    others = [row["key"] for row in computed_rows if row["method"] != "moxi_robust"]
    assert others == ["dog/new"] * 4 * 2 * 2 and len(computed_rows) - len(others) == 4 * 2 * 2
    assert files.items() <= read_row_files().items()
    assert run_job_inline("aggregate", "out=curves", "rows=all") == 0
    summary = pq.read_table("curves/summary.parquet").to_pylist()
    assert sum(row["method"] == "moxi_robust" for row in summary) == 2 * 2 * 2


def test_the_orders_of_the_replaced_search_never_pass_for_those_of_todays():
    with pytest.raises(UsageError, match="stored orders of moxi_robust do not fit"):
        run_job_inline("run", *RUN[:-3], "orders=curves", "out=other")


def test_a_baseline_with_the_replaced_search_is_refused():
    promotion = ("promote=true", "baseline=main", "+where.curve_masking=[zero]", "out=curves")
    assert run_job_inline("reevaluate", *promotion) == 0
    with pytest.raises(UsageError, match="orders of moxi_robust with another search"):
        run_job_inline("reevaluate", "baseline=main", "model.weights=first.pth", "out=check")


def test_the_gate_decides_as_before_from_the_stored_rows(computed_rows):
    before = json.loads(STORE.cat("/gated/report/verdict.json"))
    STORE.rm("/gated/report/verdict.json")
    assert run_job_inline("audit", *AUDIT) == 3
    after = json.loads(STORE.cat("/gated/report/verdict.json"))
    assert not computed_rows and before.keys() <= after.keys()
    for name in ("images", "accuracy", "confusions", "decision"):
        assert after[name] == before[name]
    assert [requirement["status"] for requirement in after["requirements"]] == ["met", "failed"]
