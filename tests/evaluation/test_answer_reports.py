"""The report and the table of changes for answers that are not classes, such as boxes and words."""

import base64
import io
import json

import numpy as np
import pytest
from PIL import Image

from pipeline import studies
from pipeline.evaluation.analysis.curve_readout import compute_least_removed
from pipeline.report import page
from pipeline.report.image_reader import RunImageReader
from tests.evaluation.test_aggregate import curves_of
from tests.support.files import encode, write_tar
from tests.support.shown import list_views, read_image_index, read_inline_images, read_json_element
from tests.support.synthetic import PREPROCESSING, curve, made, seal

SETTINGS = {"subset": "all", "grid": 5, "resamples": 20, "confidence": 0.95, "seed": 0}
EVIL = "</script><img src=x onerror=alert(1)>"
FALLING = {"fraction": [0, 0.05, 0.5, 1]}


def test_the_least_removal_that_changes_an_answer():
    fraction_G = [0, 0.0625, 0.5, 1]
    rows = [
        (fraction_G, [0.9, 0.4, 0.6, 0]),  # comes back, but had changed
        (fraction_G, [0.9, 0.5, 0.49, 0]),
        (fraction_G, [0.9, 0.8, 0.7, 0.6]),  # never
        (fraction_G, [0.4, 0.3, 0.2, 0.1]),  # did not hold
        (fraction_G, [0.9, 0.4, 0.1, 0]),  # insertion
    ]
    least_n, enough_n = compute_least_removed(curves_of(*rows), np.array([True] * 4 + [False]))
    np.testing.assert_allclose(least_n, [0.0625, 0.5, 1, np.nan, np.nan])
    np.testing.assert_allclose(enough_n, [1, 0, 0, np.nan, np.nan])


def test_a_tenth_is_a_tenth_whatever_float32_makes_of_it():
    tenth = ([0, np.float32(0.1), 1], [0.9, 0.1, 0])
    assert compute_least_removed(curves_of(tenth), np.array([True]))[1].tolist() == [1]


@pytest.fixture
def run(tmp_path):
    """A box of class 3, a region and words about one photograph, whose text wants to be markup."""
    photo = Image.fromarray(np.zeros((8, 8, 3), np.uint8))
    write_tar(tmp_path / "s.tar", {"a.png": encode(photo, "PNG")})
    data = {"_target_": "pipeline.data.shards.Shards", "name": "toy", "shards": f"{tmp_path}/s.tar"}
    region = np.zeros((4, 4), np.uint8)
    region[1, 2] = 1
    said = {
        "box": {"target": 3, "prediction": 3, "box": [1.0, 2.0, 6.5, 8.0]},
        "mask": {"target": 4, "prediction": 4, "region": encode(Image.fromarray(region), "PNG")},
        "words": {"prompt": "What?", "reply": f"a {EVIL} b {EVIL}", "phrase": EVIL},
    }
    parts = []
    for kind, columns in said.items():
        asked = {"answer": kind, "prediction": None, "target": None, "label": None} | columns
        rows = [
            curve("a", kind, kind, objective="insertion") | asked,
            curve("a", kind, kind, objective="deletion") | asked | FALLING
            | {"probability": [0.9, 0.3, 0.1, 0], "top1": [True, False, False, False]},
        ]  # fmt: skip
        entry = made(
            kind, kind, dataset=data, answer={"_target_": "x.Answer"}, model={"name": kind}
        )
        seen = PREPROCESSING | {"input_size": [3, 8, 8]}
        parts.append((rows, entry | {"preprocessing": seen}))
    return seal(tmp_path / "run", *parts)


def test_the_report_shows_what_is_explained(run):
    (found,) = studies.summarize_run(SETTINGS | {"out": run.out})
    with open(page.write_report(run, [found.build_section(9)], confidence=0.95)) as file:
        html = file.read()
    ((image,), (entry,)) = read_inline_images(html), read_image_index(html)
    by_kind = {view["answer"]["kind"]: view["answer"] for view in image["views"]}
    assert by_kind["box"] == {"kind": "box", "title": "box: class 3", "box": [1, 2, 6.5, 8]}
    mask = by_kind["region"]["inside"].partition(",")[2]
    inside = np.asarray(Image.open(io.BytesIO(base64.b64decode(mask))))
    assert inside.shape == (8, 8) and (inside[2:4, 4:6] == 255).all() and (inside > 0).sum() == 4
    words = by_kind["words"]
    assert words["parts"] == ["a ", EVIL, f" b {EVIL}"] and words["prompt"] == "What?"
    assert sorted(entry["said"].split("; ")) == sorted(
        view["answer"]["title"] for view in image["views"]
    )
    assert "<img" not in html and EVIL in json.dumps(
        read_json_element(html, "image-0"), ensure_ascii=False
    )


def test_classes_are_named_by_the_model_that_answers(run, monkeypatch):
    named = lambda _, model: [f"{model['name']}-{i}" for i in range(9)]  # noqa: E731
    monkeypatch.setattr(RunImageReader, "_load_model_class_names", named)
    (found,) = studies.summarize_run(SETTINGS | {"out": run.out})
    said = {view["answer"]["title"] for view in list_views(found.build_section(9))}
    assert {"box: box-3 (3)", "region: mask-4 (4)"} < said


def test_the_report_says_what_changes_the_answer(run):
    (found,) = studies.summarize_run(SETTINGS | {"out": run.out})
    deletion = [s for s in found.rows if s["objective"] == "deletion"]
    assert [s["least_removed"] for s in deletion] == pytest.approx([0.05] * 3)
    assert [s["changed_10"] for s in deletion] == [1] * 3
    assert "10 % is enough" in found.terminal_text
    assert "What changes the answer" in found.build_section(0).html


def test_classes_have_no_such_table(tmp_path):
    (found,) = studies.summarize_run(
        SETTINGS | {"out": seal(tmp_path, ([curve("a", "f")], made("f"))).out}
    )
    assert "10 % is enough" not in found.terminal_text
