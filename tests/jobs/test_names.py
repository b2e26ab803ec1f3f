"""Titles, figures and W&B call methods, metrics and arguments what the user has typed."""

import math
from contextlib import chdir
from itertools import combinations
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from pixel_quorum.analysis.report.method_styles import MethodStyles
from pixel_quorum.analysis.report.paper import draw_paper_figures, parse_mean_curves, read_points
from pixel_quorum.core.storage import Storage
from pixel_quorum.jobs.figures import FiguresConfig, draw_grids
from pixel_quorum.runtime import tracking
from tests.support import paper
from tests.support.wandb_files import read_wandb_runs

pytestmark = pytest.mark.thorough
METHOD = """
def refined(model, images, targets, alpha=1.0):
    return images.std(1) ** alpha * model(images)[0, targets].detach().abs()
"""
METRICS = ("regions", "imputed", "average_drop")
VARIANTS = ("refined{}, alpha=0.25", "refined{}, alpha=2", "saliency{}")


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    """A sweep over the argument of a function, on eleven images and under three metrics."""
    folder = tmp_path_factory.mktemp("names")
    with chdir(folder):
        paper.create_project(11)
        Path("own.py").write_text(METHOD)
        paper.run(
            "-m",
            "methods=[own.py:refined,saliency]",
            "methods.refined.alpha=0.25,2",
            f"metrics=[{','.join(METRICS)}]",
            "tracking=offline",
        )
        yield folder


def test_titles_hold_only_typed_names(project):
    rows = pq.read_table("run/summary.parquet").to_pylist()
    assert {(row["title"], row["metric"]) for row in rows} == {
        (variant.format("" if metric == "regions" else f", {metric}"), metric)
        for variant in VARIANTS
        for metric in METRICS
    }


def test_file_names_and_legends_hold_only_what_differs(project):
    curves = [x for x in parse_mean_curves(read_points(Storage("run"))) if x.subset == "all"]
    figures = dict(draw_paper_figures([x for x in curves if x.quantity == "probability"], 3, 6))
    names = ("insertion_probability_single", "deletion_probability_single", "probability_double")
    assert set(figures) == {prefix + name for prefix in ("", "imputed_") for name in names}
    for figure in figures.values():
        legend = sorted(text.get_text() for text in figure.legends[0].get_texts())
        assert legend == ["Saliency", "refined, alpha=0.25", "refined, alpha=2"]


@pytest.mark.slow
def test_grids_show_each_method_once_and_ten_images_on_a_page(project):
    config = FiguresConfig(out="run", keys=list(map(str, range(11))), plugins=["tests", "torch"])
    figures = dict(draw_grids(config, MethodStyles()))
    kinds = ("insertion", "deletion", "heatmap")
    assert set(figures) == {f"{kind}_grid{page}" for kind in kinds for page in ("", "_2")}
    for kind in kinds:
        figure = figures[f"{kind}_grid"]
        assert figure.get_figheight() <= 8.5 and figure.get_figwidth() <= 6.75
        assert sum(len(axes.images) for axes in figure.axes) == 10 * 4
        headings = [axes.title for axes in figure.axes if axes.get_title()]
        assert sorted(text.get_text() for text in headings) == [
            *("Saliency", "input", "refined,\nalpha=0.25", "refined,\nalpha=2")
        ]
        figure.draw_without_rendering()
        classes = [axes.yaxis.label for axes in figure.axes if axes.get_ylabel()]
        boxes = [text.get_window_extent() for text in headings + classes]
        assert not any(first.overlaps(second) for first, second in combinations(boxes, 2))
        assert all(figure.bbox.count_contains(box.corners()) == 4 for box in boxes)


def test_wandb_gets_typed_names_and_no_empty_keys(project):
    runs = {run["run"][0]["display_name"]: run for run in read_wandb_runs("run")}
    assert {"run-alpha=0.25", "run-alpha=2"} <= runs.keys()
    summary = runs["run-aggregate"]["state"]["summary"]
    assert {
        "insertion/saliency/auc_probability",
        "deletion/refined_imputed_alpha_0_25/auc_probability",
        "insertion/saliency_average_drop/average_drop",
    } <= summary.keys()
    for key, value in summary.items():
        assert not any(word in key for word in ("judge", "pooling", "confidence", "arguments"))
        for leaf in value.values() if isinstance(value, dict) else [value]:
            assert leaf not in (None, "", "NaN"), key
            assert not (isinstance(leaf, float) and math.isnan(leaf)), key


def test_cells_with_private_values_get_distinct_names_without_them(tmp_path):
    settings = {"out": str(tmp_path / "tune"), "tracking": {"mode": "offline", "project": "p"}}
    for site in ("4711", "4712"):
        options = {"masking": "blur", "dataset.where.site": site, "dataset.split": "berlin"}
        tracking.log_sweep_cell(settings, options, {"insertion AUC": 0.5})
    runs = read_wandb_runs(tmp_path / "tune")
    names = {run["run"][0]["display_name"] for run in runs}
    assert len(names) == 2 and {name[:-8] for name in names} == {"tune-masking=blur, "}
    assert all(run["state"]["config"]["sweep"] == {"masking": "blur"} for run in runs)
