"""The pairs of `banzhaf_pairs` over a data set, in a sweep and in pictures."""

import json
from dataclasses import asdict
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import ImageColor

from pixel_quorum.attribution.methods.pairs.details import PairDetails, StrongPair
from pixel_quorum.curves.analysis.aggregate import aggregate_curves
from pixel_quorum.curves.report import pair_links
from pixel_quorum.runtime import tracking
from pixel_quorum.runtime.sweep import CellRecord
from pixel_quorum.studies.base import AggregationOptions
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.documents import build_curves_document
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

METHODS = {"pairs": {"_target_": "pixel_quorum.attribution.methods.banzhaf_pairs.BanzhafPairs"}}


def make_details(pairs_share, *links):
    pairs = [
        StrongPair(first=i, second=j, interaction=x, low=x - 1, high=x + 1, confirmed=abs(x) > 1)
        for i, j, x in links
    ]
    return PairDetails(
        exact=False,
        mean_value=0.0,
        singles_share=None if pairs_share is None else 0.5,
        pairs_share=pairs_share,
        mean_squares={"side": 4.0, "corner": -0.01},
        strongest_pairs=pairs,
    )


def make_part(fingerprint, model, shares, **columns):
    columns |= {"model": model, "order_fingerprint": model}
    details = [json.dumps(asdict(make_details(x, (0, 1, i)))) for i, x in enumerate(shares)]
    rows = [
        make_curve_row(str(i), fingerprint, "pairs", details=text, objective=objective, **columns)
        for i, text in enumerate(details)
        for objective in ("insertion", "deletion")
    ]
    return rows, make_provenance(fingerprint, "pairs", methods=METHODS)


def aggregate(out, *parts, cells=()):
    options = AggregationOptions(resamples=2, grid=2, cells=cells)
    return aggregate_curves(write_parts(out, *parts), options)


def test_each_image_counts_once_and_only_for_the_model_that_found_its_pairs(tmp_path):
    shares = [None, *[0.1, 0.3] * 4]
    (summary,) = aggregate(
        tmp_path,
        make_part("own", "a", shares),
        make_part("blurred", "a", shares, curve_masking="blur"),
        make_part("transferred", "b", shares, order_model="a"),
    ).pairs
    assert summary.fingerprint == "own"
    assert (summary.n, summary.n_confirmed, summary.n_constant) == (9, 7, 1)
    assert summary.shares["unexplained_share"] == pytest.approx((0.3, 0.211, 0.389), abs=1e-3)
    assert (summary.strengths["side"].value, summary.strengths["corner"].value) == (2, 0)


def test_a_sweep_has_the_paired_differences_of_its_models(tmp_path):
    parts = make_part("a", "a", [0.1, 0.3] * 4), make_part("b", "b", [0.2, 0.4] * 4)
    cells = [CellRecord({"model": name}, {"pairs": name}) for name in "ab"]
    tables = build_curves_document(aggregate(tmp_path, *parts, cells=cells)).tables
    text = " ".join(f"{tables['models'].to_text()} {tables['pairs'].to_text()}".split())
    assert "pairs add 8 20% +10% [+10%, +10%]" in text
    assert "pairs add 20% [11%, 29%] 30% [21%, 39%]" in text


def test_only_confirmed_pairs_are_drawn_in_the_colour_of_their_sign():
    details = make_details(0.1, (0, 1, 3), (2, 3, -2), (0, 2, 0.5))
    regions_HW = np.arange(4).reshape(2, 2).repeat(5, 0).repeat(9, 1)
    picture_HWC = 255 * pair_links.draw_links(np.zeros((10, 18, 3)), regions_HW, details)
    for half, colour in enumerate((pair_links.COOPERATION_COLOUR, pair_links.REDUNDANCY_COLOUR)):
        rows, _ = np.isclose(picture_HWC, ImageColor.getrgb(colour)).all(2).nonzero()
        assert set(2 * rows // len(picture_HWC)) == {half}
    assert "1 cooperating (orange), 1 redundant (blue). 40%" in pair_links.describe_pairs(details)


@pytest.mark.thorough
def test_all_outputs_say_that_an_additive_model_has_no_pair(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    logged = []
    monkeypatch.setattr(tracking, "log_aggregation", lambda _, summaries: logged.extend(summaries))
    pets.save_pets(Path("pets"), [{"name": "cat"}, {"name": "dog"}], with_boxes=False)
    torch.save(pets.network().state_dict(), "a.pth")
    settings = ["dataset=pets", *pets.SETTINGS, "model.weights=a.pth", "methods=[banzhaf_pairs]"]
    run_job_inline("run", *settings, "tracking=disabled", "out=out")
    page = Path("out/report/index.html").read_text()
    assert "No pair is confirmed in 2 images." in page and page.count('<img class="links"') == 2
    (example,) = logged[0].document["pairs/images"].build(1)
    assert example["result"] == "No pair is confirmed. 0% of the variance is unexplained."
    run_job_inline("show", "out=out", f"key={example['key']}")
    assert capsys.readouterr().out.count(example["result"]) == 1
