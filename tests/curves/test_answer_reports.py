"""The report and the table of changes for answers that are not classes, such as boxes and words."""

import base64
import io
import json
from types import SimpleNamespace

import numpy as np
import pytest
from PIL import Image

from pixel_quorum.analysis.report import image_reader, page
from pixel_quorum.core.components import build_component
from pixel_quorum.curves.analysis.curve_readout import compute_least_removed
from tests.curves.test_aggregate import build_curve_table
from tests.support.files import encode, write_tar
from tests.support.report_data import (
    list_views,
    read_image_index,
    read_inline_images,
    read_json_element,
)
from tests.support.summaries import summarize_with
from tests.support.synthetic import PREPROCESSING, make_curve_row, make_provenance, write_parts

SETTINGS = {"subset": "all", "grid": 5, "resamples": 20, "confidence": 0.95, "seed": 0}
MARKUP = "</script><img src=x onerror=alert(1)>"
DELETION_STEPS = {"fraction": [0, 0.05, 0.5, 1]}


def test_least_removed_is_the_first_fraction_that_changes_the_answer():
    fraction_G = [0, 0.0625, 0.5, 1]
    rows = [
        (fraction_G, [0.9, 0.4, 0.6, 0]),  # The answer changes and then returns.
        (fraction_G, [0.9, 0.5, 0.49, 0]),
        (fraction_G, [0.9, 0.8, 0.7, 0.6]),  # The answer never changes.
        (fraction_G, [0.4, 0.3, 0.2, 0.1]),  # The answer does not hold on the whole image.
        (fraction_G, [0.9, 0.4, 0.1, 0]),  # This is an insertion curve.
    ]
    least_n, enough_n = compute_least_removed(
        build_curve_table(*rows), np.array([True] * 4 + [False])
    )
    np.testing.assert_allclose(least_n, [0.0625, 0.5, 1, np.nan, np.nan])
    np.testing.assert_allclose(enough_n, [1, 0, 0, np.nan, np.nan])


def test_small_area_threshold_tolerates_float32_rounding():
    tenth = ([0, np.float32(0.1), 1], [0.9, 0.1, 0])
    assert compute_least_removed(build_curve_table(tenth), np.array([True]))[1].tolist() == [1]


@pytest.fixture
def run(tmp_path):
    """A run that explains a box, a region and a reply with HTML markup, all on one image."""
    image = Image.fromarray(np.zeros((8, 8, 3), np.uint8))
    write_tar(tmp_path / "s.tar", {"a.png": encode(image, "PNG")})
    data = {
        "_target_": "pixel_quorum.data.shards.Shards",
        "name": "toy",
        "shards": f"{tmp_path}/s.tar",
    }
    region = np.zeros((4, 4), np.uint8)
    region[1, 2] = 1
    columns_by_kind = {
        "box": {"target": 3, "prediction": 3, "box": [1.0, 2.0, 6.5, 8.0]},
        "mask": {"target": 4, "prediction": 4, "region": encode(Image.fromarray(region), "PNG")},
        "words": {"prompt": "What?", "reply": f"a {MARKUP} b {MARKUP}", "phrase": MARKUP},
    }
    parts = []
    for kind, columns in columns_by_kind.items():
        answer_columns = {
            "answer": kind,
            "prediction": None,
            "target": None,
            "label": None,
        } | columns
        rows = [
            make_curve_row("a", kind, kind, objective="insertion") | answer_columns,
            make_curve_row("a", kind, kind, objective="deletion") | answer_columns | DELETION_STEPS
            | {"probability": [0.9, 0.3, 0.1, 0], "top1": [True, False, False, False]},
        ]  # fmt: skip
        metadata = make_provenance(
            kind, kind, dataset=data, answer={"_target_": "x.Answer"}, model={"name": kind}
        )
        preprocessing = PREPROCESSING | {"input_size": [3, 8, 8]}
        parts.append((rows, metadata | {"preprocessing": preprocessing}))
    return write_parts(tmp_path / "run", *parts)


def test_report_shows_box_region_and_escaped_words(run):
    (study,) = summarize_with(SETTINGS | {"out": run.out})
    with open(page.write_report(run, [study.build_section(9)], confidence=0.95)) as file:
        html = file.read()
    ((image,), (entry,)) = read_inline_images(html), read_image_index(html)
    by_kind = {view["answer"]["kind"]: view["answer"] for view in image["views"]}
    assert by_kind["box"] == {"kind": "box", "title": "box: class 3", "box": [1, 2, 6.5, 8]}
    mask = by_kind["region"]["inside"].partition(",")[2]
    inside = np.asarray(Image.open(io.BytesIO(base64.b64decode(mask))))
    assert inside.shape == (8, 8) and (inside[2:4, 4:6] == 255).all() and (inside > 0).sum() == 4
    words = by_kind["words"]
    assert words["parts"] == ["a ", MARKUP, f" b {MARKUP}"] and words["prompt"] == "What?"
    assert sorted(entry["said"].split("; ")) == sorted(
        view["answer"]["title"] for view in image["views"]
    )
    assert html.count("<img") == html.count('<img src="data:image/')
    assert MARKUP in json.dumps(read_json_element(html, "image-0"), ensure_ascii=False)


def test_class_names_come_from_the_model_of_each_answer(run, monkeypatch):
    def build_named_model(settings, name="", allowed=()):
        if settings.get("name") not in ("box", "mask"):
            return build_component(settings, name, allowed)
        return SimpleNamespace(class_names=lambda: [f"{settings['name']}-{i}" for i in range(9)])

    monkeypatch.setattr(image_reader, "build_component", build_named_model)
    (study,) = summarize_with(SETTINGS | {"out": run.out})
    titles = {view["answer"]["title"] for view in list_views(study.build_section(9))}
    assert {"box: box-3 (3)", "region: mask-4 (4)"} < titles


def test_report_of_answers_has_a_changes_table(run):
    (study,) = summarize_with(SETTINGS | {"out": run.out})
    deletion = [row for row in study.rows if row["objective"] == "deletion"]
    assert [row["least_removed"] for row in deletion] == pytest.approx([0.05] * 3)
    assert [row["changed_10"] for row in deletion] == [1] * 3
    assert "10 % is enough" in study.document.tables["changes"].heads
    assert "What changes the answer" in study.build_section(0).html


def test_report_of_classes_has_no_changes_table(tmp_path):
    (study,) = summarize_with(
        SETTINGS
        | {"out": write_parts(tmp_path, ([make_curve_row("a", "f")], make_provenance("f"))).out}
    )
    assert "changes" not in study.document.tables
