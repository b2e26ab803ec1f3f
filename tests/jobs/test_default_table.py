"""By default, no method wins by a curve that it has optimised, or by failing on hard images."""

import csv
import json
from collections import Counter
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest
from torch import nn

from pixel_quorum import compare_methods, load_comparison
from pixel_quorum.analysis.statistics.decision import shuffle_images
from pixel_quorum.attribution.methods.fast import Fast
from pixel_quorum.core.components.metric_settings import DEFAULT_METRICS as DEFAULT_NAMES
from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.jobs import run
from tests.support import paper, pets
from tests.support.commands import DEFAULT_METRICS, run_job_inline

pytestmark = pytest.mark.usefixtures("one_thread", "without_report")
METHODS = "methods=[moxi_fast,saliency,random_0]"
UNTIL = ("until=decided", "until.against=random_0")


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    paper.create_project(6)


@pytest.fixture
def searches(monkeypatch) -> Counter[str]:
    """Count how often MoXI searches on each image."""
    counts, explain = Counter(), Fast.explain

    def count_and_explain(self, game):
        counts.update(filter(None, [game.key]))  # The check of the settings has no key.
        return explain(self, game)

    monkeypatch.setattr(Fast, "explain", count_and_explain)
    return counts


def read_rows(**where) -> list[dict]:
    rows = pq.read_table("run/results").to_pylist()
    return [row for row in rows if where.items() <= row.items()]


def list_marked_columns(comparison) -> list[str]:
    columns = comparison.table.to_pydict()
    return [name.removesuffix("/mark") for name, values in columns.items() if "best" in values]


def test_the_default_scores_one_search_twice_and_ranks_by_the_imputed_curves(searches):
    assert tuple(run.main.settings(["photos"])["metrics"]) == DEFAULT_NAMES
    paper.run(METHODS, DEFAULT_METRICS)
    assert list(searches.values()) == [1] * 6
    own, imputed = (
        {(x["key"], x["objective"]): x["order"] for x in read_rows(method="moxi_fast", **where)}
        for where in ({"curve_masking": "zero"}, {"curve_masking": "linear_imputation"})
    )
    assert own == imputed and len(own) == 12
    comparison = load_comparison("run")
    assert list_marked_columns(comparison) == [
        f"{objective} imputed over patches" for objective in ("insertion", "deletion")
    ]
    text = repr(comparison)
    sentences = text.rpartition("\n\n")[2].splitlines()
    assert len(sentences) == 2 and all("AUC, imputed patches: " in x for x in sentences)
    assert "†" in text and "judged under" not in text
    assert "moxi_fast" in comparison.aucs["title"].to_pylist()


def test_show_names_the_imputed_curves_as_the_table_does(monkeypatch):
    paper.run("methods=[saliency]", DEFAULT_METRICS, "dataset.limit=1", "dataset.seed=null")
    titles = []

    def record_titles(figure, *_):
        titles.extend(" ".join(axes.get_title().split()) for axes in figure.axes)
        return b""

    monkeypatch.setattr("pixel_quorum.analysis.report.figures.render_figure", record_titles)
    assert run_job_inline("show", "out=run", "key=0") == 0
    expected = [
        f"{row['objective']} AUC, imputed patches: {row['value']:.3f}"
        for row in read_rows(curve_masking="linear_imputation")
    ]
    assert len(expected) == 2 and all(any(x in title for title in titles) for x in expected)
    assert "auc_probability" not in "".join(titles)


def build_segmenter():
    network = nn.Conv2d(3, 3, 1)
    nn.init.constant_(network.bias[1], 3)  # Whatever the weights, not all is background.
    return network


def build_network(channels=3, outputs=2):
    return nn.Sequential(
        nn.Conv2d(channels, 4, 8, 8), nn.ReLU(), nn.Flatten(), nn.Linear(64, outputs)
    )


def score(image):
    return np.mean(image) / 255


def choose_module(name: str, channels: int = 3) -> tuple[str, ...]:
    half = [0.5] * channels
    inputs = f"model.preprocessing={{input_size:[{channels},32,32],mean:{half},std:{half}}}"
    return "model=module", f"model.name={__name__}.{name}", inputs


VARIANTS = {
    "mask": (*choose_module("build_segmenter"), "answer=mask"),
    "score": (
        *("model=function", f"model.function={__name__}.score", "answer=score"),
        *("model.height=32", "model.width=32"),
    ),
    "scalar": (*choose_module("build_network"), "+model.kwargs.outputs=1", "model.output=scalar"),
    "grey": (*choose_module("build_network", 1), "+model.kwargs.channels=1"),
    "superpixels": (*choose_module("build_network"), "players=slico"),
    "token_drop": (
        *("model=timm", "model.name=test_vit", "model.weights=random", "masking=token_drop"),
    ),
}


@pytest.mark.sampled(every=4)
@pytest.mark.thorough
@pytest.mark.parametrize("variant", VARIANTS)
def test_the_default_metrics_suit_other_models_and_players(variant):
    players = () if variant == "superpixels" else ("players.grid=2",)
    fixed = ("photos", "plugins=[tests]", "label_check=skip", "dataset.limit=2", "out=run")
    arguments = (*fixed, *players, *VARIANTS[variant], "methods=[moxi_fast,random_0]")
    assert run_job_inline("run", *arguments, DEFAULT_METRICS) == 0
    assert len(read_rows(status="ok", curve_masking="linear_imputation")) == 8
    marked = list_marked_columns(load_comparison("run", plugins=["tests"]))
    assert ["imputed" in name for name in marked] == [True, True]


@pytest.mark.slow
def test_the_other_commands_take_a_run_with_the_default_metrics():
    paper.run(METHODS, DEFAULT_METRICS)
    paper.run(METHODS, "metrics=[regions]", "out=old")
    for job, *arguments in (
        ("show", "key=0", "file=shown.png"),
        ("export",),
        ("aggregate", "gallery=1", "resamples=20"),
        ("figures",),
        ("compare", "against=old"),
        ("verify",),
    ):
        assert run_job_inline(job, "out=run", *arguments) == 0
    paper.promote()
    paper.check("first.pth")
    assert pq.read_table("nights/results").num_rows == len(read_rows())
    paper.promote("out=old", "baseline=old")
    paper.check("first.pth", "baseline=old", out="old_nights")
    assert set(pq.read_table("old_nights/results")["curve_masking"].to_pylist()) == {"zero"}


def test_python_has_the_same_default():
    settings = [*pets.SETTINGS[2:], "label_check=skip", "tracking=disabled"]
    methods = ["moxi_fast", "random_0"]
    comparison = compare_methods(
        pets.network(), "photos", methods=methods, out="run", workers=0, settings=settings
    )
    assert ["imputed" in name for name in list_marked_columns(comparison)] == [True, True]


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize(
    ("arguments", "n_marked"),
    [
        ((METHODS,), 0),
        (("methods=[moxi_insertion,saliency,random_0]",), 1),
        ((METHODS, "curve_maskings=[black]"), 2),
        ((METHODS, "metrics=[regions,mask_energy]"), 1),
        ((METHODS, DEFAULT_METRICS, "curve_points=2", "curve_maskings=[black]"), 4),
        (("methods=[saliency,random_0]", DEFAULT_METRICS), 4),
    ],
)
def test_optimised_curves_have_no_marks_beside_other_methods(arguments, n_marked):
    paper.run(*arguments)
    comparison = load_comparison("run")
    marked = list_marked_columns(comparison)
    assert len(marked) == n_marked
    assert not any(any(comparison.table[f"{x}/optimised"].to_pylist()) for x in marked)


def test_an_older_directory_keeps_its_rows_and_its_orders(searches):
    paper.run(METHODS, "metrics=[regions]")
    columns = ["key", "fingerprint", "objective", "order", "value", "seconds"]
    before = sorted([row[x] for x in columns] for row in read_rows())
    paper.run(METHODS, DEFAULT_METRICS)
    assert list(searches.values()) == [1] * 6
    assert sorted([row[x] for x in columns] for row in read_rows(curve_masking="zero")) == before
    assert len(read_rows()) == 2 * len(before)


@pytest.mark.slow
def test_a_sweep_marks_only_the_imputed_curves():
    paper.run("-m", METHODS, DEFAULT_METRICS, "masking=zero,black")
    assert run_job_inline("aggregate", "out=run", "gallery=0", "resamples=20") == 0
    own, imputed = (Path(f"run/tables/{x}.tex").read_text() for x in ("cells", "cells_imputed"))
    assert "textbf" not in own and "textbf" in imputed
    standings = pq.read_table("run/standings.parquet")
    assert set(standings["curve_masking"].to_pylist()) == {"linear_imputation"}
    caption = " ".join(Path("run/tables/results.txt").read_text().split())
    assert caption.count("It has not been computed.") == 2 and "There is no" not in caption
    assert "MoXI (fast), black in insertion" in caption


def test_stored_orders_are_scored_with_the_default_metrics():
    paper.run(METHODS, DEFAULT_METRICS, "out=source")
    paper.run(METHODS, DEFAULT_METRICS, "model.weights=second.pth", "orders=source")
    assert len(read_rows(method="moxi_fast", status="ok")) == 24
    assert len(read_rows(method="saliency", status="ok", curve_masking="zero")) == 12
    assert not read_rows(status="failed")


@pytest.mark.parametrize(
    ("method", "choice", "masking"),
    [
        ("moxi_fast", DEFAULT_METRICS, "linear_imputation"),
        ("moxi_fast", "curve_maskings=[black]", "black"),
        ("moxi_fast", "metrics=[regions,mask_energy]", "zero"),
        ("saliency", DEFAULT_METRICS, "zero"),
    ],
)
def test_early_stopping_decides_by_a_curve_that_neither_method_has_optimised(
    method, choice, masking
):
    paper.run(METHODS, choice, *UNTIL, f"until.method={method}")
    own, other = (
        np.mean([row["auc_probability"] for row in rows if row["auc_probability"] is not None])
        for name in (method, "random_0")
        for rows in [read_rows(method=name, objective="insertion", curve_masking=masking)]
    )
    decision = json.loads(Path("run/decision.json").read_text())
    assert decision["difference"] == pytest.approx(own - other, abs=1e-9)


def test_the_order_of_early_stopping_ignores_the_name_of_a_folder():
    first, second = (
        [key for *_, key in shuffle_images([(name, name, str(i)) for i in range(20)], 0)]
        for name in ("photos", "copy")
    )
    assert first == second != sorted(first, key=int)


def test_optuna_judges_all_trials_by_the_imputed_curves_if_any_may_search(capsys):
    optuna = ("-m", "sweep=optuna", "sweep.trials=2", "sweep.facet=insertion")
    paper.run(*optuna, DEFAULT_METRICS, "methods=[saliency],[moxi_fast],[random_0]")
    output = capsys.readouterr().out
    rows = read_rows(objective="insertion", curve_masking="linear_imputation")
    for method in {row["method"] for row in rows}:
        mean = np.mean([row["value"] for row in rows if row["method"] == method])
        assert f": value {mean:.4f}" in output


def test_recommend_does_not_continue_under_the_masking_of_a_search():
    methods = "methods=[moxi_fast,random_0]"
    paper.run(methods)
    arguments = ("photos", *pets.SETTINGS, "model.weights=first.pth", "label_check=skip", methods)
    assert run_job_inline("recommend", *arguments, "out=run") == 0
    rows = read_rows(method="moxi_fast", curve_masking="blur")
    quality = np.mean(
        [x["value"] if x["objective"] == "insertion" else 1 - x["value"] for x in rows]
    )
    records = csv.DictReader(Path("run/recommendation.csv").read_text().splitlines())
    assert {x["method"]: float(x["worth"]) for x in records}["moxi_fast"] == pytest.approx(quality)
    with pytest.raises(UsageError, match="only one metric"):
        run_job_inline("recommend", *arguments, "out=run", "metrics=[regions,imputed]")


def test_the_rows_of_other_methods_do_not_dilute_max_failed():
    Path("fragile.py").write_text(
        "def fragile(model, images, targets):\n"
        "    if (images[0, 2] - images[0, 0]).max() > 1:\n"
        "        raise ValueError('It is a dog.')\n"
        "    return images[:, 0]\n"
    )
    methods = "methods=[fragile.py:fragile,controls]"
    with pytest.raises(RunError, match="For fragile, 3 of 6 images failed"):
        paper.run(methods, "max_failed=0.2")
    paper.run(methods, "max_failed=0.5")
