"""Methods are ranked under the maskings that none of them has used."""

from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest
import torch

from pixel_quorum.api.presets import build_preset
from pixel_quorum.attribution.methods.base import list_used_maskings
from pixel_quorum.attribution.methods.fast import Fast
from pixel_quorum.attribution.methods.stored_heatmaps import StoredHeatmaps
from pixel_quorum.core.components import get_component_name
from pixel_quorum.curves.study import summarize_curves
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.tracking.results import TrackedResults
from pixel_quorum.studies.base import AggregationOptions
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

CLASSES = {
    "search": "fast.Fast",
    "cam": "gradcam.GradCam",
    "control": "random.Random",
    "occlusion": "occlusion.Occlusion",
    "robust": "robust.Robust",
}
QUALITIES = {
    "search": {"zero": 0.95, "blur": 0.6, "fog": 0.7},
    "cam": {"zero": 0.65, "blur": 0.7, "fog": 0.7},
    "control": {"zero": 0.5, "blur": 0.5, "fog": 0.5},
}


def summarize(tmp_path, qualities, n_images=30):
    parts = []
    for number, (method, by_masking) in enumerate(qualities.items()):
        noise_n = np.random.default_rng(number).normal(0, 0.01, n_images)
        node = {"_target_": f"pixel_quorum.attribution.methods.{CLASSES[method]}"}
        for masking, quality in by_masking.items():
            labels = {"fingerprint": method + masking, "method": method, "curve_masking": masking}
            rows = [
                make_curve_row(str(key), objective=objective, auc_probability=auc, **labels)
                for key, value in enumerate(quality + noise_n - noise_n.mean())
                for objective, auc in (("insertion", value), ("deletion", 1 - value))
            ]
            parts.append((rows, make_provenance(method + masking, method, methods={method: node})))
    return summarize_curves(write_parts(tmp_path, *parts), AggregationOptions(resamples=20, grid=3))


def test_a_search_that_wins_only_under_its_own_masking_is_not_ranked_first(tmp_path):
    summary = summarize(tmp_path, QUALITIES)
    table = summary.document.tables["maskings"]
    assert table.heads[:5] == ["method", "blur‡", "fog‡", "zero‡", "unseen ↑‡"]
    assert [row[:5] for row in table.rows] == [
        ["cam", "0.700", "0.700", "0.650", "0.700*"],
        ["search", "0.600", "0.700", "0.950†", "0.650"],
        ["control", "0.500", "0.500", "0.500", "0.500"],
    ]
    assert table.records[1]["lead_low"] < 0.05 < table.records[1]["lead_high"] < 0.06
    leads = summary.document.texts["maskings/leads"]
    assert "over search holds only under blur." in leads
    assert "over control holds under every masking." in leads
    assert (
        leads in " ".join(summary.document.to_text().split())
        and leads in summary.build_section(0).html
    )
    assert (
        TrackedResults.collect(summary, 0, is_private=True).tables["maskings/values"]
        == table.records
    )


def test_the_second_masking_of_a_search_is_marked_and_does_not_rank(tmp_path):
    qualities = QUALITIES | {"robust": {"zero": 0.9, "blur": 0.9, "fog": 0.6}}
    rows = summarize(tmp_path, qualities).document.tables["maskings"].rows
    assert rows[2][:5] == ["robust", "0.900†", "0.600", "0.900†", "0.600"]


def test_the_fill_of_a_heatmap_method_is_not_unseen(tmp_path):
    qualities = {"cam": QUALITIES["cam"], "occlusion": QUALITIES["search"]}
    rows = summarize(tmp_path, qualities).document.tables["maskings"].rows
    assert rows[1][:5] == ["Occlusion", "0.600", "0.700", "0.950†", "0.650"]


@pytest.mark.parametrize(
    ("names", "maskings"),
    [
        ("rise scorecam libragrad_ig captum.FeatureAblation captum.ShapleyValueSampling", ["zero"]),
        ("saliency libragrad captum.Saliency heatmaps random_0", []),
        ("lime moxi_fast", ["fog"]),
        ("f_tc", ["blur"]),
    ],
)
def test_methods_declare_their_fills(names, maskings):
    for name in names.split():
        used = list_used_maskings(build_preset("methods", name), "fog")
        assert list(map(get_component_name, used)) == maskings, name
    assert list_used_maskings(StoredHeatmaps(path="maps", fill="blur"), "fog") == ["blur"]


def test_too_few_images_prove_no_lead(tmp_path):
    assert (
        "holds" not in summarize(tmp_path, QUALITIES, n_images=3).document.texts["maskings/leads"]
    )


@pytest.mark.thorough
def test_one_command_searches_once_and_scores_under_every_masking(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    pets.save_pets(Path("pets"), [{"name": "cat"}, {"name": "dog"}], with_boxes=False)
    torch.save(pets.network().state_dict(), "pets.pth")
    searched_keys = []
    explain = Fast.explain
    monkeypatch.setattr(
        Fast, "explain", lambda self, game: searched_keys.append(game.key) or explain(self, game)
    )
    settings = ("pets", *pets.SETTINGS, "model.weights=pets.pth", "methods=[moxi_fast,random_0]")
    assert run_job_inline("run", *settings, "curve_maskings=[zero,blur,donors]", "out=run") == 0
    assert sorted(filter(None, searched_keys)) == ["cat/000", "dog/001"]
    maskings = pq.read_table("run/results")["curve_masking"].to_pylist()
    assert sorted(maskings) == ["blur"] * 8 + ["donors"] * 8 + ["zero"] * 8
    output = capsys.readouterr().out
    assert "under the maskings that no method has used" in output
    assert "The unseen maskings are blur and donors." in Path("run/tables/maskings.txt").read_text()
    assert "judged under blur" in Path("run/report/index.html").read_text()
    assert "dagger" in Path("run/tables/maskings.tex").read_text()
    with pytest.raises(UsageError, match="no masking blurr"):
        run_job_inline("run", *settings, "curve_maskings=[blurr]", "out=run")
