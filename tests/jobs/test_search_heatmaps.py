"""Metrics, pictures, exports and Python read one heatmap of a search, which follows its gains."""

import csv
import shutil
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import torch
from matplotlib.axes import Axes
from PIL import Image
from torchvision.transforms import Compose, Normalize, ToTensor

from pixel_quorum import explain
from pixel_quorum.analysis.report import overlays
from pixel_quorum.attribution.methods.gain_map import EXPONENTS
from pixel_quorum.attribution.methods.subset import Subset
from pixel_quorum.attribution.metrics.stability import Stability
from pixel_quorum.core.storage import open_rows
from pixel_quorum.curves.export import maps
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.curves.study import summarize_curves
from pixel_quorum.studies.base import AggregationOptions
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.oracle.methods import weigh_by_missing_gain

pytestmark = pytest.mark.usefixtures("one_thread")
GRID, PATCH = 8, 4
SEARCHES = ("moxi_fast", "smdl_fast")
RUN = (
    *("pets", "dataset.boxes=pets/boxes.csv", "label_check=skip", *pets.SETTINGS),
    *(f"players.grid={GRID}", f"methods=[{','.join(SEARCHES)},random_0]"),
)
METRICS = "metrics=[energy,sparseness,pointing,mine.py:total]", "metrics.pointing.tolerance=0"


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    folder = tmp_path_factory.mktemp("search_heatmaps")
    pets.save_pets(folder / "pets", [{"name": name, "side": 10} for name in ("cat", "dog", "cat")])
    (folder / "mine.py").write_text(
        "def total(heatmaps):\n    return heatmaps.sum((1, 2))\ntotal.heatmap_scale = 'raw'\n"
    )
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        patch.setattr("pixel_quorum.curves.run.write_report", lambda *_, **__: None)
        assert run_job_inline("run", *RUN, *METRICS, "out=run") == 0
    return folder


@pytest.fixture(autouse=True)
def in_project(project, monkeypatch):
    monkeypatch.chdir(project)


def read_rows(out, **where):
    rows = pq.read_table(f"{out}/results").to_pylist()
    return [row for row in rows if where.items() <= row.items()]


def copy_without(column, out):
    shutil.copytree("run", out)
    for path in Path(out, "results").glob("*.parquet"):
        rows = pq.read_table(path)
        field = rows.schema.field(column)
        empty = pa.nulls(len(rows), field.type)
        pq.write_table(rows.set_column(rows.schema.get_field_index(column), field, empty), path)


def enlarge(values):
    return np.kron(np.reshape(values, (GRID, GRID)), np.ones((PATCH, PATCH)))


def compute_expected_map(row):
    """Follow the row's order with the plain network, and hidden patches in grey."""
    pixels = np.array(Image.open(f"pets/{row['key']}.png")).transpose(2, 0, 1) / 127.5 - 1
    is_insertion, order = row["objective"] == "insertion", row["order"]
    visible = [np.isin(range(GRID**2), order[:k]) == is_insertion for k in range(GRID**2 + 1)]
    images = torch.tensor(np.array([pixels * enlarge(x) for x in visible]))
    logits = pets.network().double()(images).detach().numpy()
    log_odds = logits[:, row["target"]] - logits[:, 1 - row["target"]]
    curve = log_odds if is_insertion else -log_odds
    return enlarge(weigh_by_missing_gain(order, curve, EXPONENTS[row["objective"]]))


def read_box(key):
    with Path("pets/boxes.csv").open() as file:
        (line,) = [line for line in csv.reader(file) if line[0] == f"{key}.png"]
    left, top, right, bottom = map(int, line[2:])
    is_inside = np.zeros((pets.SIDE, pets.SIDE), bool)
    is_inside[top:bottom, left:right] = True
    return is_inside


@pytest.mark.parametrize("method", SEARCHES)
def test_metrics_equal_a_plain_loop(method):
    rows = read_rows("run", method=method)
    assert len(rows) == 3 * 2 * 4
    for row in rows:
        heatmap, box = compute_expected_map(row), read_box(row["key"])
        values = heatmap[::PATCH, ::PATCH].ravel()
        middle = [PATCH * index + PATCH // 2 for index in divmod(row["order"][0], GRID)]
        expected = {
            "energy": heatmap[box].sum() / heatmap.sum(),
            "sparseness": np.abs(values[:, None] - values).mean() / (2 * values.mean()),
            "pointing": float(box[*middle]),
            "total": heatmap.sum(),
        }
        assert row["value"] == pytest.approx(expected[row["measure"]], rel=2e-3)


def test_a_random_order_keeps_its_ranks():
    totals = [row["value"] for row in read_rows("run", method="random_0", measure="total")]
    assert totals == [PATCH**2 * sum(range(GRID**2 + 1))] * 6


@pytest.mark.slow
def test_stored_orders_get_the_same_values_without_a_search(monkeypatch, without_report):
    assert run_job_inline("run", *RUN, "metrics=[regions]", "out=later") == 0
    explain_image = Subset.explain

    def refuse_real_images(self, game):
        assert game.view.blank
        return explain_image(self, game)

    monkeypatch.setattr(Subset, "explain", refuse_real_images)
    assert run_job_inline("run", *RUN, *METRICS, "out=later") == 0
    other_model = ("model.kwargs.grass=0.5", "orders=later", "metrics=[energy]", "out=other")
    assert run_job_inline("run", *RUN, *other_model) == 0

    def read_energy(out):
        rows = read_rows(out, measure="energy")
        return {(row["method"], row["objective"], row["key"]): row["value"] for row in rows}

    assert read_energy("later") == pytest.approx(read_energy("run"), abs=1e-6)
    assert read_energy("other") == read_energy("later")


def test_orders_without_their_gains_are_not_scored_by_rank_on_another_model(without_report):
    copy_without("own_value", "old")
    other_model = ("model.kwargs.grass=0.5", "orders=old", "metrics=[energy]", "max_failed=1")
    assert run_job_inline("run", "report=false", *RUN, *other_model, "out=refused") == 0
    for row in read_rows("refused"):
        assert ("did not store the gains" in str(row["error"])) == (row["method"] in SEARCHES)


@pytest.mark.slow
@pytest.mark.parametrize("has_gains", [True, False])
def test_a_check_measures_the_map_in_the_boxes_unless_its_baseline_has_no_gains(has_gains):
    baseline, out = ("run", "night") if has_gains else ("early", "early_night")
    if not has_gains:
        copy_without("own_value", baseline)
    changes = ("+model.kwargs.grass=0.5", "plugins=[tests,torch]", "+where.method=[moxi_fast]")
    status = run_job_inline(
        "reevaluate", f"baseline={baseline}", *changes, f"out={out}", "gallery=0"
    )
    assert status in (0, 3, 4)
    (path,) = Path(out).rglob("drift.parquet")
    pairs = pq.read_table(path).to_pylist()
    rows = {(x["key"], x["objective"]): x for x in read_rows(out, measure="energy")}
    assert len(rows) == 3 * 2
    for pair in pairs:
        row, box = rows[pair["key"], pair["objective"]], read_box(pair["key"])
        (before, *_) = read_rows("run", **{x: row[x] for x in ("key", "method", "objective")})
        ranks = [enlarge(GRID**2 - np.argsort(x["order"])) for x in (row, before)]
        expected = [x[box].sum() / x.sum() for x in ranks]
        if has_gains:
            heatmap = compute_expected_map(before)
            expected = [row["value"], heatmap[box].sum() / heatmap.sum()]
        assert [pair["inside"], pair["against_inside"]] == pytest.approx(expected, rel=2e-3)


@pytest.mark.slow
def test_the_grid_of_steps_counts_no_patches_for_a_prediction_that_never_changes(monkeypatch):
    arguments = ("methods=[moxi_fast]", "metrics=[regions]", "target=0", "out=unflipped")
    assert run_job_inline("run", *RUN, *arguments) == 0
    flips = [row["flip"] for row in read_rows("unflipped")]
    assert None in flips
    texts = []
    monkeypatch.setattr(Axes, "text", lambda _, x, y, text, **__: texts.append(text))
    assert run_job_inline("figures", "formats=[png]", "dpi=50", "out=unflipped") == 0
    assert sorted(texts) == sorted("never" if flip is None else str(flip) for flip in flips)


def test_plan_rehearses_a_metric_that_needs_the_gains(capsys):
    arguments = ("methods=[moxi_fast]", "metrics=[sparseness]", "timed_images=1", "out=planned")
    assert run_job_inline("plan", *RUN, *arguments) == 0
    output = capsys.readouterr()
    assert "moxi_fast" in output.out and "needs scores" not in output.out + output.err


def test_only_the_export_of_gains_has_the_new_map():
    rows = {x["key"]: x for x in read_rows("run", method="smdl_fast", objective="insertion")}
    found = {what: list(maps("run", what, only=["smdl_fast"])) for what in ("heat", "gain")}
    assert len(found["heat"]) == len(found["gain"]) == 3
    for heat, gain in zip(*found.values(), strict=True):
        row = rows[gain.key]
        assert gain.values == pytest.approx(compute_expected_map(row), abs=1e-4)
        assert heat.values == pytest.approx(enlarge(1 - np.argsort(row["order"]) / 63), abs=1e-6)


@pytest.mark.slow
def test_the_report_and_the_figures_draw_the_map(monkeypatch):
    drawn, tint_image = [], overlays.tint_image
    monkeypatch.setattr(overlays, "tint_image", lambda *x: drawn.append(x[1]) or tint_image(*x))
    rows = read_rows("run", measure="energy", objective="insertion")
    expected = [compute_expected_map(row) for row in rows if row["method"] in SEARCHES]
    for command in (("aggregate", "plugins=[tests]"), ("figures", "formats=[png]", "dpi=50")):
        drawn.clear()
        assert run_job_inline(*command, "out=run") == 0
        assert all(any(np.allclose(x, y, atol=1e-4) for y in drawn) for x in expected)
    assert Path("run/figures/heatmap_grid.png").exists()
    page = Path("run/report/index.html").read_text()
    assert "still missing before its step, taken from" in page
    assert "the middle of the first patch" in page


def test_a_tracker_shows_only_the_patches_that_gain():
    options = AggregationOptions(plugins=["tests"])
    samples = (
        summarize_curves(open_rows("run", CURVES, "current"), options)
        .document["summary/images"]
        .build(1)
    )
    sample = next(x for x in samples if "moxi" in x["method"] and x["objective"] == "insertion")
    row, *_ = read_rows("run", method="moxi_fast", key=sample["key"], objective="insertion")
    is_bright = sample["order drawn"].max(2) > 50  # Dark pixels range from 23 to 50.
    assert np.array_equal(is_bright, compute_expected_map(row) >= 0.01)


@pytest.mark.parametrize("method", ["moxi_insertion", "moxi_deletion", "smdl"])
def test_stability_compares_two_gain_maps(method):
    # Without any effect of the noise, a gain map would still differ from the other side's ranks.
    metric = Stability(samples=1, radius=1e-9)
    transform = Compose([ToTensor(), Normalize(0.5, 0.5)])
    result = explain(
        pets.network(),
        "pets/cat/000.png",
        None,
        method,
        4,
        metric=metric,
        transform=transform,
        output="softmax",
    )
    assert result.curve.value == pytest.approx(0, abs=1e-4)


def test_python_offers_the_map_beside_the_released_arrays():
    row, *_ = read_rows("run", method="moxi_fast", objective="insertion")
    transform = Compose([ToTensor(), Normalize(0.5, 0.5)])
    result = explain(
        pets.network(), f"pets/{row['key']}.png", grid=GRID, transform=transform, output="softmax"
    )
    row |= {"order": result.order[0]}
    assert result.maps("gain")[0] == pytest.approx(compute_expected_map(row), abs=1e-4)
    assert result.heatmaps_BHW[0] == pytest.approx(enlarge(1 - np.argsort(row["order"]) / 64))
