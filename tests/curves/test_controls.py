"""A table says which methods beat the controls, and reads well."""

import re
from pathlib import Path

import numpy as np
import pytest

from pixel_quorum import load_comparison
from pixel_quorum.analysis.statistics.ranking import Ranking
from pixel_quorum.analysis.statistics.score_array import ScoreArray
from tests.support import paper

CODE = """
def ours(model, images, targets):
    return images.std(1)

def colour(images, heatmaps):
    return (images.std(1) * heatmaps).sum() / heatmaps.sum()

def roughness(heatmaps):
    return heatmaps.std()

colour.more_is_better = True
roughness.more_is_better = False
"""


def compare_with_controls(value_nM, control_nC):
    values = dict(enumerate([*value_nM.T, *control_nC.T]))
    methods, controls = np.split(list(values), [value_nM.shape[1]])
    scores = ScoreArray.from_values(values, np.arange(len(value_nM)))
    ranking = Ranking(scores=scores, sign=1, confidence=0.95, controls=controls.tolist())
    return list(map(ranking.wins_over_controls.get, methods))


@pytest.mark.parametrize("n_images", [20, 100])
@pytest.mark.parametrize("kind", ["normal", "binary", "skewed"])
def test_equal_of_the_best_control_rarely_beats_them(kind, n_images):
    rng, n_wins, n_sets = np.random.default_rng(0), 0, 400
    for _ in range(n_sets):
        method_n, best_n = {
            "normal": lambda: rng.normal(0.5, [[0.3], [0.1]], (2, n_images)),
            "binary": lambda: 1.0 * (rng.random((2, n_images)) < 0.8),
            "skewed": lambda: (1 - rng.exponential(0.2, n_images), rng.normal(0.8, 0.02, n_images)),
        }[kind]()
        control_nC = np.stack([best_n - 1, best_n], 1)
        (wins,) = compare_with_controls(method_n[:, None], control_nC)
        n_wins += wins
    assert n_wins / n_sets <= 0.05


def test_method_must_beat_each_control_on_enough_images():
    value_nM = np.random.default_rng(0).normal([3, 1, 3, 0, 2], 0.1, (30, 5))
    value_nM[4:, 2] = np.nan
    wins = compare_with_controls(value_nM[:, :3], value_nM[:, 3:])
    assert wins == [True, False, None]


@pytest.mark.slow
@pytest.mark.usefixtures("one_thread")
def test_controls_fold_into_one_row_of_every_output(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    paper.create_project(12)
    Path("mine.py").write_text(CODE)
    metrics = "metrics=[mine.py:colour,mine.py:roughness,sparseness]"
    paper.run("methods=[mine.py:ours,random_0]", metrics)
    assert capsys.readouterr().out.count("Add `controls`") == 1
    paper.run("methods=[mine.py:ours,random_0,controls]", metrics, "tracking=offline")
    terminal, result = capsys.readouterr().out, load_comparison("run")
    assert "Add `controls`" not in terminal
    ours, *controls = result.table.to_pylist()
    assert [row["is_control"] for row in controls] == [True] * 5
    assert (ours["colour/beats_controls"], ours["roughness/beats_controls"]) == (True, False)
    assert ours["roughness/best_control"] == "almost_flat"
    files = [Path("run", name).read_text() for name in ("tables/results.tex", "report/index.html")]
    logged = (x for x in Path("run/wandb").rglob("*") if x.suffix in (".wandb", ".json"))
    tracked = "".join(file.read_text(errors="ignore") for file in logged)
    for text in (terminal, repr(result), result._repr_html_(), tracked, *files):
        assert "No method significantly beats all controls in this column: roughness." in text
        assert f"({ours['roughness']:.3f})" in text
        assert f"({ours['colour']:.3f})" not in text
    paper.promote()
    assert paper.check("second.pth", "strict=false")[0] == 0
    paper.run("-m", "methods=[saliency,controls]", "players.grid=2,4", "out=sweep")
    assert capsys.readouterr().out.count("\nbest control") == 2


@pytest.mark.usefixtures("one_thread", "without_report")
def test_headings_and_protocol_say_what_was_measured(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    paper.create_project(1)
    metrics = "metrics=[smdl_iclr,smdl_mistakes,mask_pointing,chefer_miou,average_drop]"
    sweep = ("metrics.mask_pointing.tolerance=0,3", "metrics.average_drop.masking=black")
    paper.run("-m", "methods=[saliency]", metrics, *sweep)
    result = load_comparison("run")
    headings = re.findall(r"<th>([^<]*)\s[↑↓]", result._repr_html_())
    assert "deletion AUC, pixels, black" in headings
    assert "pointing game, masks, tolerance 0" in headings
    assert "25 and 10 equal steps" in result.protocol
    assert not re.search("CUB|search|patch|=|of photos", result.protocol)
