"""Test `pixel-quorum undesirable` with real Ray, tars, images and ImageNet weights."""

import csv
from pathlib import Path

import duckdb
import numpy as np
import pytest

from pixel_quorum.core.components.limits import MASK_CONTROLS
from pixel_quorum.core.storage import RunDir
from pixel_quorum.studies.base import AggregationOptions
from pixel_quorum.studies.undesirable.rows import MASKS
from pixel_quorum.studies.undesirable.statistics import aggregate_mask_rows as aggregate_masks
from tests.support.processes import run_job
from tests.support.report_data import read_inline_images

METHODS = ("undesirable_base", "f_tc", "f_ntc")
SMALL_INPUT = "+model.preprocessing.input_size=[3,56,56]"
"""Each cell of a mask covers 2 x 2 pixels."""
OPTIONS = AggregationOptions(resamples=200)


@pytest.fixture(scope="module")
def arguments(demo_shards, shared_ray, resnet18) -> tuple[str, ...]:
    shards = ("dataset=demo", f"dataset.shards={demo_shards}")
    shards += ("dataset.limit=2", "dataset.seed=null")
    return (*shards, SMALL_INPUT, "cluster.threads=1", "cluster.actors=1", shared_ray)


def run_undesirable(out: Path, arguments: tuple[str, ...], *overrides: str, methods=METHODS):
    return run_job(
        "undesirable",
        *arguments,
        f"out={out}",
        "greedy_grid=4",
        "tracking=disabled",
        f"methods=[{','.join(methods)}]",
        *(f"methods.{name}.steps=4" for name in methods),
        *(f"methods.{name}.start=uniform" for name in methods),
        *overrides,
    )


def read_rows(out: Path) -> list[dict]:
    table = duckdb.sql(f"select * from read_parquet('{out}/masks/**/*.parquet')")
    names = [column for column, *_ in table.description]
    return [dict(zip(names, row, strict=True)) for row in table.fetchall()]


@pytest.fixture(scope="module")
def finished_run(tmp_path_factory, arguments) -> Path:
    out = tmp_path_factory.mktemp("undesirable") / "run"
    run_undesirable(out, arguments)
    return out


@pytest.mark.thorough
def test_rows_hold_masks_with_consistent_measurements(finished_run):
    rows = read_rows(finished_run)
    assert {(row["method"], row["trial"]) for row in rows} == {
        ("undesirable_base", 0),
        ("f_tc", 0),
        ("f_ntc", 0),
    }
    assert len(rows) == 2 * 3
    for row in rows:
        assert row["status"] == "ok", row["error"]
        assert len(row["mask"]) == len(row["mask_best"]) == 28 * 28
        assert min(row["mask"]) >= 0 and max(row["mask"]) <= 1
        for when in ("before", "after"):
            gap = row[f"probability_{when}"] + row[f"residual_{when}"] - 1
            assert gap == pytest.approx(0, abs=1e-12)
        before, after = row["residual_before"], row["residual_after"]
        assert row["phi"] == pytest.approx(100 * (before - after) / before)
        assert len(row["losses"]) == 5 and min(row["losses"]) == pytest.approx(row["loss_best"])
        score = 1 if row["method"] == "f_ntc" else 0
        assert row["loss_ones"] == pytest.approx(score - row["probability_before"], abs=1e-5)
        assert row["fractions"] == sorted(row["fractions"], reverse=True)
        assert row["undesirable"] == pytest.approx(row["fractions"][11], abs=1e-6)
        assert all(0 < row[f"residual_{name}"] < 1 for name in MASK_CONTROLS)
    blurred = {(row["key"], round(row["residual_full_blur"], 4)) for row in rows}
    assert len(blurred) == len({row["key"] for row in rows}) == 2


@pytest.mark.slow
def test_masks_do_not_depend_on_actors_or_batch_size(finished_run, arguments, tmp_path):
    def read_masks(out: Path) -> dict[tuple, list[float]]:
        return {(row["key"], row["method"]): row["mask"] for row in read_rows(out)}

    expected = read_masks(finished_run)
    overrides = ("controls=[]", "cluster.actors=2", "engine.tokens_per_batch=75")
    run_undesirable(tmp_path / "two", arguments, *overrides)
    assert expected == read_masks(tmp_path / "two") and len(expected) == 6
    assert all(group.summary["n"] == 2 for group in aggregate_run(tmp_path / "two").groups)


@pytest.mark.slow
def test_resume_computes_only_new_rows_and_the_report_shows_masks(finished_run, arguments):
    output = run_undesirable(finished_run, arguments).stdout
    assert "6 of 6 rows are there; nothing to compute" in output
    overrides = ("trials=2", "methods.f_ntc.cells=14")
    output = run_undesirable(finished_run, arguments, *overrides, methods=["f_tc", "f_ntc"]).stdout
    assert "2 of 8 rows are there; computing 6 rows of 2 images" in output
    masks = {
        (row["key"], row["trial"]): row["mask"]
        for row in read_rows(finished_run)
        if row["method"] == "f_tc"
    }
    assert sorted(trial for _, trial in masks) == [0, 0, 1, 1]
    assert masks["chelsea", 0] != masks["chelsea", 1]
    output = run_job("aggregate", f"out={finished_run}", "resamples=200").stdout
    assert "f_ntc" in output and "undesirable_base" in output
    page = (finished_run / "report" / "index.html").read_text()
    assert "Undesirable pixels" in page and "Areas under the curves" not in page
    items = [
        item
        for image in read_inline_images(page)
        for view in image["views"]
        for item in view["items"]
    ]
    assert len(items) == 2 * 4 and all(item["blur"].startswith("data:image") for item in items)
    assert "probability" in page
    with open(finished_run / "undesirable.csv") as file:
        lines = list(csv.DictReader(file))
    # The same method with other settings has another fingerprint, and so its own line.
    assert sorted(line["method"] for line in lines) == [
        "f_ntc",
        "f_ntc",
        "f_tc",
        "undesirable_base",
    ]
    assert len({line["title"] for line in lines}) == 4
    assert all(float(line["phi_printed_low"]) < float(line["phi_printed"]) for line in lines)
    # Without the saturated image, only one image is left, which gives no interval.
    assert {(line["saturated"], line["phi_low"]) for line in lines} == {("1", "nan")}


@pytest.mark.thorough
def test_statistics_match_the_stored_rows(finished_run):
    summaries = {
        group.summary["method"]: group.summary for group in aggregate_run(finished_run).groups
    }
    base_rows = [row for row in read_rows(finished_run) if row["method"] == "undesirable_base"]
    summary = summaries["undesirable_base"]
    assert summary["phi_printed"] == pytest.approx(np.mean([row["phi"] for row in base_rows]))
    total_gain = sum(row["residual_before"] - row["residual_after"] for row in base_rows)
    assert summary["phi_ratio"] == pytest.approx(
        100 * total_gain / sum(row["residual_before"] for row in base_rows)
    )
    assert summary["worse"] == np.mean([row["loss_after"] > row["loss_ones"] for row in base_rows])
    assert summary["n"] == 2 and summary["failed"] == 0
    assert (
        summary["n_0_50"]
        + summary["n_50_90"]
        + summary["n_90_99"]
        + summary["n_99_100"]
        + summary["saturated"]
        == 2
    )


def aggregate_run(out: Path):
    return aggregate_masks(RunDir(str(out), MASKS), OPTIONS)


@pytest.mark.sampled(every=2)
@pytest.mark.thorough
@pytest.mark.parametrize(
    ("overrides", "fragments"),
    [
        (["methods=[moxi_insertion]"], ["moxi_insertion optimises no mask", "f_tc"]),
        (["controls=[none]"], ["controls", "none", "greedy"]),
        (["engine.precision=bf16"], ["engine.precision", "fp32"]),
        (["methods.f_tc.anchor=all"], ["anchor='all'", "others"]),
        (["greedy_grid=250"], ["greedy_grid=250", "too small"]),
        (["trials=3"], ["trials=3", "noise"]),
        (["methods.f_tc.cells=28.5"], ["cells=28.5", "whole number"]),
        (["dataset.seed=1"], ["dataset.seed=1", "dataset.limit"]),
    ],
)
def test_invalid_settings_exit_with_status_2_and_one_line(
    overrides, fragments, demo_shards, tmp_path, shared_ray
):
    arguments = ["dataset=demo", f"dataset.shards={demo_shards}", f"out={tmp_path}/run"]
    arguments += ["model.name=test_resnet", "model.weights=random", SMALL_INPUT, shared_ray]
    process = run_job("undesirable", *arguments, *overrides, check=False)
    assert process.returncode == 2, process.stdout + process.stderr
    (line,) = process.stderr.strip().splitlines()
    assert line.startswith("error: ")
    for fragment in fragments:
        assert fragment in line
