"""`run -m` computes all cells, and ends with one report."""

import re
import shutil
from pathlib import Path
from statistics import fmean, stdev

import pyarrow.parquet as pq
import pytest
import torch

from pixel_quorum.analysis.report.document import Output
from pixel_quorum.api import load_comparison
from pixel_quorum.core.system.csv_text import parse_csv
from pixel_quorum.jobs import run
from pixel_quorum.runtime import tracking
from pixel_quorum.runtime.config.sweeps import parse_sweep
from tests.support import pets
from tests.support.commands import choose_one_metric, run_job_inline
from tests.support.latex import NEEDS_LATEX, check_latex_files

pytestmark = pytest.mark.thorough


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    pets.save_pets(Path("pets"), [{"name": "cat"}, {"name": "dog"}], with_boxes=False)
    torch.save(pets.network().state_dict(), "a.pth")
    torch.save(pets.network(stamp=1).state_dict(), "b.pth")


def run_sweep(*overrides: str) -> int:
    fixed = ["dataset=pets", *pets.SETTINGS, "cluster.actors=0", "tracking=disabled", "out=out"]
    arguments = choose_one_metric("run", [*fixed, *overrides])
    return run.run_sweep(parse_sweep(arguments, run.main._compose_settings))


@pytest.mark.slow
def test_one_report_has_all_checkpoints_and_names_the_failed_cell(capsys, monkeypatch):
    logged = []
    monkeypatch.setattr(tracking, "log_aggregation", lambda _, summaries: logged.extend(summaries))
    Path("cut.pth").write_bytes(Path("a.pth").read_bytes()[:300])
    settings = (
        "methods=[moxi_fast,random_0]",
        "curve_maskings=[blur]",
        "display_names.moxi_fast=Ours",
    )
    assert run_sweep("model.weights=a.pth,cut.pth,b.pth", *settings) == 1
    output, errors = capsys.readouterr()
    failure = "The cell model.weights=cut.pth has failed."
    assert failure in errors and output.count("report: ") == 1 and "\nOurs  " in output

    rows = parse_csv(Path("out/summary.csv").read_text())
    assert len({(row["model"], row["curve_masking"]) for row in rows}) == 4
    assert "method & curve & a.pth & b.pth" in Path("out/tables/cells.tex").read_text()
    page = Path("out/report/index.html").read_text()
    headings = [failure, ">Methods by cells<", ">Differences from a.pth<", ">Methods by masking<"]
    assert sorted(headings, key=page.index) == headings
    (summary,) = logged
    assert {"cells", "models"} <= summary.document.select(Output.TRACKER).keys()
    assert "cells/verdict" not in summary.document.texts  # The search has optimised these curves.
    assert repr(load_comparison("out")) in output

    files = parse_csv(Path("out/tables/files.csv").read_text())
    numbered = [row for row in files if row["file"].startswith(("results", "maskings"))]
    assert len(numbered) == 4 and ">Files of the cells<" in page
    for row in numbered:
        weights = row["cells"]
        latex = Path(f"out/tables/{row['file']}.tex").read_text().replace("\\_", "_")
        assert f"Results for network ({weights})," in latex


@pytest.mark.slow
def test_a_resumed_search_reports_its_earlier_trials_too():
    settings = ("model.weights=a.pth", "methods=[random_0]", "masking=blur", "sweep=optuna")
    for n_trials in (1, 2):
        assert run_sweep(*settings, "masking.sigma=interval(1,3)", f"sweep.trials={n_trials}") == 0
    assert Path("out/tables/cells.txt").read_text().count("sigma=") == 2


FAULTY_METHODS = """
def blank(model, images, targets, gain=1.0):
    return gain * images.sum(1)

def bright(model, images, targets):
    return images.sum(1)
"""


@pytest.mark.slow
@pytest.mark.parametrize("strategy", ["grid", "optuna"])
def test_empty_heatmaps_are_reported_with_their_cell_also_for_stored_rows(capsys, strategy):
    Path("faulty.py").write_text(FAULTY_METHODS)
    settings = ["model.weights=a.pth", "methods=[faulty.py:blank]", "methods.blank.gain=0"]
    settings += ["players.grid=2,4", f"sweep={strategy}"]
    settings += ["sweep.trials=6"] * (strategy == "optuna")
    for _ in range(2):
        assert run_sweep(*settings) == 0
        output = " ".join(capsys.readouterr().out.split())
        assert output.count("blank (all cells): The heatmap is empty for") == 1


@pytest.mark.slow
def test_the_notes_of_a_sweep_reach_every_output(capsys, monkeypatch):
    logged = []
    monkeypatch.setattr(tracking, "log_aggregation", lambda _, summaries: logged.extend(summaries))
    Path("faulty.py").write_text(FAULTY_METHODS)
    settings = ("model.weights=a.pth", "methods=[faulty.py:blank,faulty.py:bright,controls]")
    assert run_sweep(*settings, "methods.blank.gain=0,1", "players.grid=2,4") == 0
    outputs = [
        " ".join(capsys.readouterr().out.split()),
        Path("out/report/index.html").read_text(),
        logged[0].document.texts["notes"],
        " ".join(load_comparison("out").notes),
    ]
    for output in outputs:
        assert "blank (gain=0): The heatmap is empty" in output
        assert re.search("bright, for [^:]* \\(all cells\\): [^.]* controls", output)


def read_values(**labels) -> list[dict]:
    """Read the successful rows without the library."""
    files = Path("out/results").rglob("*.parquet")
    rows = (row for file in files for row in pq.read_table(file).to_pylist())
    return [x for x in rows if x["status"] == "ok" and labels.items() <= x.items()]


@pytest.mark.slow
def test_the_deviation_between_swept_seeds_is_that_of_the_raw_rows(capsys, monkeypatch):
    logged = []
    monkeypatch.setattr(tracking, "log_aggregation", lambda _, summaries: logged.extend(summaries))
    settings = ("model.weights=a.pth", "methods=[random_0]", "methods.random_0.seed=0,1,2")
    assert run_sweep(*settings, "players.grid=3,4") == 0
    records = parse_csv(Path("out/tables/seeds.csv").read_text())
    assert len(records) == 4
    texts = [Path(f"out/{x}").read_text() for x in ("tables/seeds.tex", "report/index.html")]
    for record in records:
        players = record["cell"].replace("=", "")
        rows = read_values(players=players, objective=record["metric"].split()[0])
        seeds = {row["fingerprint"] for row in rows}
        means = [fmean(x["value"] for x in rows if x["fingerprint"] == seed) for seed in seeds]
        assert (int(record["seeds"]), int(record["n"])) == (3, len(rows) / 3)
        assert float(record["sd"]) == pytest.approx(stdev(means)) != 0
        assert all(f"{stdev(means):.3f}" in text for text in texts)
    deviations = [float(record["sd"]) for record in records]
    assert load_comparison("out").seeds["sd"].to_pylist() == pytest.approx(deviations)
    panel = logged[0].document.select(Output.TRACKER)["seeds"].table
    assert [row["sd"] for row in panel.records] == pytest.approx(deviations)


@pytest.mark.slow
def test_each_seed_of_the_data_set_is_averaged_over_its_own_images():
    shutil.rmtree("pets")
    pets.save_pets(Path("pets"), [{"name": "cat"}, {"name": "dog"}] * 4, with_boxes=False)
    settings = ("model.weights=a.pth", "methods=[saliency]", "dataset.limit=3")
    assert run_sweep(*settings, "dataset.seed=0,1,2") == 0
    records = load_comparison("out").seeds.to_pylist()
    assert [(x["seed_of"], x["seeds"], x["n"]) for x in records] == [("dataset.seed", 3, 3)] * 2
    cells = parse_csv(Path("out/tables/sweep.csv").read_text())
    scores = load_comparison("out").scores.to_pylist()
    means, seeds_by_key = [], {}
    for seed in range(3):
        shutil.rmtree("out")
        assert run_sweep(*settings, f"dataset.seed={seed}") == 0
        means.append(fmean(row["value"] for row in read_values(objective="insertion")))
        for row in read_values(objective="insertion"):
            seeds_by_key.setdefault(row["key"], []).append(seed)
    expected = {key: own[0] if len(own) == 1 else None for key, own in seeds_by_key.items()}
    assert {(x["key"], x["sweep.dataset.seed"]) for x in scores} == set(expected.items())
    assert len(set(expected.values())) > 1
    assert records[0]["sd"] == pytest.approx(stdev(means), abs=1e-6) and stdev(means) > 1e-4
    title = next(name for name in cells[0] if "insertion" in name)
    assert [float(cell[title]) for cell in cells] == pytest.approx(means)


@pytest.mark.slow
def test_each_metric_has_its_own_table_of_cells(capsys):
    settings = ("model.weights=a.pth", "methods=[gradcam,saliency,moxi_deletion]")
    assert run_sweep(*settings, "metrics=[sparseness,regions]", "players.grid=2,4") == 0
    output = capsys.readouterr().out
    assert output.count("Methods by cells") == 1 and "forward" not in output
    assert ",regions/gradcam insertion AUC," in Path("out/tables/sweep.csv").read_text()
    text = Path("out/tables/cells.txt").read_text()
    assert "sparseness" in text and "insertion" not in text and text.count("MoXI") == 2
    objectives = {row["objective"] for row in parse_csv(Path("out/tables/cells.csv").read_text())}
    assert objectives == {""}
    for record in parse_csv(Path("out/tables/cells_regions.csv").read_text()):
        labels = {name: record[name] for name in ("method", "objective")}
        rows = read_values(**labels, players="grid4", measure="auc_probability")
        assert float(record["value/grid=4"]) == pytest.approx(fmean(x["value"] for x in rows))


def test_the_cost_covers_both_searches_if_the_first_metric_uses_only_one():
    shutil.rmtree("pets")
    pets.save_pets(Path("pets"), [{"name": "cat"}, {"name": "dog"}] * 4, with_boxes=False)
    settings = ("model.weights=a.pth", "methods=[moxi_fast]", "dataset.limit=2", "dataset.seed=0")
    assert run_sweep(*settings, "metrics=[mosaic,regions]") == 0
    rows = read_values(measure="auc_probability")
    (record,) = parse_csv(Path("out/tables/results.csv").read_text())
    assert float(record["forwards"]) == sum(row["evaluations"] for row in rows) / 2


@pytest.mark.slow
def test_each_model_keeps_its_own_settings_in_a_swept_experiment():
    Path("conf/experiment").mkdir(parents=True)
    for name, weights, masking in (("first", "a.pth", "zero"), ("second", "b.pth", "blur")):
        text = f"defaults: [override /masking: {masking}]\nmodel: {{weights: {weights}}}"
        Path(f"conf/experiment/{name}.yaml").write_text(f"# @package _global_\n{text}")
    fixed = ["dataset=pets", *pets.SETTINGS, "cluster.actors=0", "tracking=disabled", "out=out"]
    swept = ["--config-dir=conf", "experiment=first,second", "methods=[saliency,random_0]"]
    assert run_job_inline("run", "-m", *fixed, *swept, "metrics=[regions]") == 0
    for record in load_comparison("out").cells.to_pylist():
        labels = {name: record[name] for name in ("method", "objective")}
        for name, masking in (("first", "zero"), ("second", "blur")):
            rows = read_values(**labels, masking=masking)
            assert record[f"value/{name}"] == pytest.approx(fmean(x["value"] for x in rows))
    assert len({row["model"] for row in read_values()}) == 2
    assert (
        "masking is zero for first and blur for second" in Path("out/tables/cells.md").read_text()
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", ["0", "null"])
def test_two_slices_of_one_sample_share_no_image(seed):
    shutil.rmtree("pets")
    pets.save_pets(Path("pets"), [{"name": "cat"}, {"name": "dog"}] * 6, with_boxes=False)
    settings = ("model.weights=a.pth", "methods=[random_0]", "dataset.limit=9", "players.grid=2,4")
    keys = []
    for part in ("0/3", "1/3", "2/3", "null"):
        assert run_sweep(*settings, f"dataset.seed={seed}", f"dataset.slice={part}") == 0
        keys.append({row["key"] for row in read_values()})
        shutil.rmtree("out")
    *parts, whole = keys
    assert list(map(len, keys)) == [3, 3, 3, 9] and set().union(*parts) == whole


@pytest.mark.slow
@NEEDS_LATEX
def test_all_tables_of_an_ablation_in_eight_cells_fit_the_page_and_its_plots_are_drawn():
    Path("faulty.py").write_text(FAULTY_METHODS)
    settings = ["model.weights=a.pth,b.pth", "methods=[faulty.py:blank,gradcam,moxi_fast,random_0]"]
    assert (
        run_sweep(*settings, "methods.blank.gain=1,-1,0.5,2", "metrics=[regions,sparseness]") == 0
    )
    stems = {path.stem for path in Path("out/tables").glob("*.tex")}
    assert stems > {"results_2", "cells", "cells_sparseness", "agreement", "sweep"}
    check_latex_files("out")

    page = Path("out/report/index.html").read_text()
    assert all(f'id="{x}-title"' in page for x in ("parameters", "costs", "agreement"))
    assert run_job_inline("figures", "out=out", "formats=[svg]") == 0
    assert len(list(Path("out/figures").glob("sweep*gain*.svg"))) == 2
    hashes = {row["model"].partition("@")[2][:4] for row in read_values()}
    assert all(x in Path("out/figures/heatmap_grid.svg").read_text() for x in hashes)
    assert "seconds per image" in Path("out/figures/cost_2.svg").read_text()
