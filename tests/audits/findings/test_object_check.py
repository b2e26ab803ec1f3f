"""Wrong annotations give an untested context with its cause, and never a false finding."""

import json
import re

import numpy as np
import pytest
from PIL import Image

from pixel_quorum.audits.findings.editing.tiles import decode_tile
from pixel_quorum.audits.findings.options import MaskOptions
from pixel_quorum.audits.findings.report.pictures import draw_hidden_objects
from pixel_quorum.audits.findings.report.section import build_section
from pixel_quorum.audits.findings.rows import EVIDENCE
from pixel_quorum.audits.findings.search import steps
from pixel_quorum.audits.findings.study import build_document
from pixel_quorum.core.storage import RunDir
from tests.audits.findings.test_concepts import SIDE, build_model
from tests.support.files import encode, write_tar
from tests.support.findings import InProcessSession, search_for_findings

pytestmark = [pytest.mark.usefixtures("one_thread"), pytest.mark.slow]


@pytest.fixture
def run_search(tmp_path, monkeypatch):
    """Search a model that looks only at the objects, whose boxes pass through `annotate`."""
    monkeypatch.setattr(steps, "build_groups", lambda *_: [])

    def run(annotate=lambda box_4, index: box_4, box_size=None, **options):
        rng, members = np.random.default_rng(0), {}
        for index in range(48):
            left, top = (4 * rng.integers(0, 7, 2)).tolist()
            box, label = (left, top, left + 8, top + 8), index % 2
            image, inverted = (
                Image.new("RGB", (SIDE, SIDE), "grey"),
                Image.new("1", (SIDE, SIDE), 1),
            )
            image.paste((127, 127, 255) if label else (255, 127, 127), box)
            inverted.paste(0, box)
            key, boxes = f"{label}/{index // 2}", annotate(np.array(box), index).tolist()
            members |= {
                f"{key}.png": encode(image, "PNG"),
                f"{key}.inverted.png": encode(inverted, "PNG"),
                f"{key}.cls": str(label).encode(),
                f"{key}.json": json.dumps({"boxes": boxes}).encode(),
            }
        write_tar(tmp_path / "toy.tar", members)
        dataset = {
            "_target_": "pixel_quorum.data.shards.Shards",
            "shards": str(tmp_path / "toy.tar"),
        }
        dataset |= {"name": "toy", "image": "png", "box_size": box_size}
        session = InProcessSession(build_model(grass=0))
        out = tmp_path / f"run-{box_size}"  # This session does not look for stale rows.
        return search_for_findings(out, dataset, session, concepts=0, **options)

    return run


@pytest.mark.parametrize(
    ("scale", "cause"),
    [
        (0.5, "made for smaller images"),
        (0.8, "made for smaller images"),
        (1.5, "lie outside the image"),
    ],
)
def test_boxes_of_a_wrong_scale_give_no_finding_and_their_size_can_be_stated(
    run_search, scale, cause
):
    stored = run_search(lambda box_4, _: scale * box_4)
    assert not stored.concepts and cause in stored.untested_contexts[0]
    scaled = run_search(lambda box_4, _: scale * box_4, box_size=scale)
    assert not scaled.findings and not scaled.untested_contexts


def test_a_wrong_scale_in_one_class_is_noticed(run_search):
    stored = run_search(lambda box_4, index: box_4 if index % 2 else box_4 / 2)
    assert not stored.findings and list(stored.manifest["object_problems"]) == ["0"]


def test_a_few_missing_or_faulty_boxes_are_only_counted(run_search):
    stored = run_search(lambda box_4, index: {0: box_4 + 40, 1: box_4[:0]}.get(index, box_4))
    assert not stored.untested_contexts and not stored.findings
    assert "2 of 48 images have no usable box or mask. The objects cover 6% to 6%" in str(stored)


def test_inverted_masks_are_named_as_the_cause(run_search):
    stored = run_search(masks=MaskOptions(member="inverted.png"))
    assert "48 of 48 masks make the whole image the object" in stored.untested_contexts[0]


def test_a_mask_that_fits_images_of_two_classes_is_not_trusted(run_search, tmp_path):
    Image.new("1", (SIDE, SIDE), 1).save(tmp_path / "3.png")
    stored = run_search(masks=MaskOptions(folder=str(tmp_path)))
    assert re.search(r"3\.png in .* fits both '0/3' .* and '1/3'", stored.untested_contexts[0])


@pytest.mark.parametrize("scale", [1, 0.5])
def test_the_sheet_shows_whether_the_objects_are_hidden(run_search, tmp_path, scale):
    stored = run_search(lambda box_4, _: scale * box_4)
    run = RunDir(str(tmp_path / "run-None"), EVIDENCE)
    tiles = draw_hidden_objects(run, stored)
    assert [tile["key"][0] for tile in tiles] == ["0"] * 8 + ["1"] * 8
    assert {bool(decode_tile(tile["image"]).max() < 160) for tile in tiles} == {scale == 1}
    assert (
        tiles[0]["image"] in build_section(run, stored, build_document(stored, 0.95), 0.95, 8).html
    )
    assert "<img" not in build_section(run, stored, build_document(stored, 0.95), 0.95, 0).html
