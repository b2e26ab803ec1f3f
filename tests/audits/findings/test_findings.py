"""Test evidence, groups, trials and the report on a network whose decision rule is known."""

import json
import os
from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from urllib.parse import quote

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import torch
from markupsafe import Markup
from PIL import Image

from pixel_quorum.analysis.report import Section, page
from pixel_quorum.analysis.report.image_reader import RunImageReader
from pixel_quorum.attribution.metrics.boxes import Boxes
from pixel_quorum.audits import export as exported
from pixel_quorum.audits.findings.annotations.locator import ObjectLocator
from pixel_quorum.audits.findings.cues.census import CensusWork
from pixel_quorum.audits.findings.cues.cures import CureWork
from pixel_quorum.audits.findings.cues.groups import find_candidate_groups
from pixel_quorum.audits.findings.cues.kinds import ImageBatch
from pixel_quorum.audits.findings.cues.result import (
    attach_images,
    has_enough_test_images,
    select_significant_cues,
    summarise_evidence_outside_boxes,
)
from pixel_quorum.audits.findings.cues.trial_images import TrialImageLoader
from pixel_quorum.audits.findings.cues.trials import TrialWork
from pixel_quorum.audits.findings.first_pass.work import EvidenceWork, scale_to_heat
from pixel_quorum.audits.findings.options import FindingsOptions
from pixel_quorum.audits.findings.replay import FindingReplay
from pixel_quorum.audits.findings.report.section import build_section
from pixel_quorum.audits.findings.results import StoredFindings, load_findings
from pixel_quorum.audits.findings.rows import (
    CELLS_PER_SIDE,
    EVIDENCE,
    MANIFEST_PATH,
    METHOD,
    ImageRecord,
    encode_cells,
)
from pixel_quorum.audits.findings.sampling import (
    build_pool,
    select_others,
    shuffle_images,
)
from pixel_quorum.audits.findings.search import steps
from pixel_quorum.audits.findings.study import build_document
from pixel_quorum.core.storage import RunDir
from pixel_quorum.core.storage.provenance import StoredSettings
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data import Sample
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.engine import Engine
from pixel_quorum.jobs.findings import _read_run_settings
from pixel_quorum.models import Model, build_resize_config
from pixel_quorum.runtime.config import record_command
from pixel_quorum.studies.base import AggregationOptions
from tests.audits.findings.replaying import repeat_tests
from tests.support.files import encode, write_tar
from tests.support.findings import InProcessSession, search_for_findings
from tests.support.processes import run_job
from tests.support.synthetic import PREPROCESSING, make_curve_row, make_provenance, write_parts
from tests.support.wandb_files import read_image_table, read_wandb_run

pytestmark = pytest.mark.usefixtures("one_thread")
SIZE, CORNER = 28, 8
"""The side lengths of an image and of its corner, which covers 4 x 4 of 14 x 14 cells."""
CELLS_OF_CORNER = np.pad(np.ones((4, 4), bool), (0, 10))
KEYS = [f"{i:03}" for i in range(6)]
IN_CORNER = encode_cells(CELLS_OF_CORNER.flatten())
GROUP = {
    **{"name": "1/000", "predicted": 1, "of_images": 12, "of_mistakes": 9, "members": range(6)},
    "tried": [ImageRecord("s", key, "", 1, IN_CORNER) for key in KEYS],
    "log_odds": 7.0,
}

IMAGE_READER: Any = SimpleNamespace(
    format_class="class {}".format, try_read=lambda *_: True, pixels_HWC=np.ones((SIZE, SIZE, 3))
)
"""A stand-in for `RunImageReader` that finds every image."""
NO_ROWS = EVIDENCE.schema.empty_table()


class Corner(torch.nn.Module):
    """Class 1 where the upper left corner is bright, unless the last pixel is black; else 0."""

    def __init__(self):
        super().__init__()
        self.scale = torch.nn.Parameter(torch.tensor(9.0))

    def forward(self, x_BCHW):
        bright_B = x_BCHW[:, :, :CORNER, :CORNER].mean((1, 2, 3)) - 0.6
        bright_B = bright_B - 0.5 * (x_BCHW[:, :, -1, -1].amax(1) < 0.05)
        texture_B = x_BCHW[:, :, 14:].std((1, 2, 3))  # This is the content outside the corner.
        return torch.stack([-bright_B, bright_B, 4 * texture_B - 3], 1) * self.scale


MODEL = Model(
    module=Corner().requires_grad_(False), preprocessing=build_resize_config((3, SIZE, SIZE))
)
DATA: Any = SimpleNamespace(
    name="toy", read=lambda sample, *_: sample, class_outputs=None, counts_labels_from_one=False
)


def draw_sample(number: int, bright: bool, *, immune: bool = False, bare: bool = False) -> Any:
    """Draw noise, or grey if `bare`. `bright` adds a white corner, and `immune` a black pixel."""
    pixels_HWC = np.random.default_rng(number).integers(20, 140, (SIZE, SIZE, 3), np.uint8)
    if bare:
        pixels_HWC[:] = 80
    if bright:
        pixels_HWC[:CORNER, :CORNER] = 255
    if immune:
        pixels_HWC[-1, -1] = 0
    content = encode(Image.fromarray(pixels_HWC), "PNG")
    return Sample(shard="s", key=f"{number:03}", encoded=content, label=int(bright))


def build_loader(**appearance: bool) -> TrialImageLoader:
    """Build a loader with a group of six images and a pool of 32, in which every eighth is immune.

    The pool has 6 images for controls, 24 test images, and 2 images that are already class 1.
    """
    others = [draw_sample(100 + i, bright=i >= 30, immune=i % 8 == 0) for i in range(32)]
    samples = [*(draw_sample(int(key), **appearance) for key in KEYS), *others]
    records = [ImageRecord("s", sample.key, "", sample.label, IN_CORNER) for sample in others]
    return TrialImageLoader(
        build_work(EvidenceWork, refs={("s", sample.key): sample for sample in samples}), records
    )


def build_work(kind: Any, **fields: Any) -> Any:
    return kind(**{"data": DATA, "model": MODEL, "fingerprints": {METHOD: "f"}} | fields)


def compute(work: Any, *samples: Any) -> list[dict]:
    """Compute the rows of samples, and check that none has failed."""
    wanted = work.expected_rows
    tasks = [
        work.compute_rows(work.prepare_image(sample, wanted, {}), wanted, {}) for sample in samples
    ]
    rows = [row for rows in Engine(work.model).run(tasks, in_flight=1) for row in rows]
    assert [row.get("error") for row in rows] == [None] * len(rows)
    return rows


def run_trials(**appearance: bool) -> pa.Table:
    loader = build_loader(**appearance)
    groups = {("s", "000"): GROUP}
    work = build_work(TrialWork, groups=groups, pool=loader.test_pool, image_loader=loader)
    return build_table(compute(work, loader.work.refs["s", "000"]))


@pytest.fixture(scope="module")
def mark() -> dict:
    """The row of a white corner's trial."""
    (finding,) = select_significant_cues([GROUP], run_trials(bright=True), 4, 0.95)
    return dict(finding.row)


@pytest.fixture(scope="module")
def census() -> pa.Table:
    """Of nine images, the first seven have the corner; five are labelled 0."""
    first_pass = {("s", f"{i:03}"): (int(i < 7), IN_CORNER) for i in range(9)}
    groups, loader = [GROUP | {"cue": "mark"}], build_loader(bright=True)
    work = build_work(CensusWork, groups=groups, image_loader=loader, first_pass=first_pass)
    pictures = [replace(draw_sample(i, bright=i < 7), label=int(i >= 5)) for i in range(9)]
    return build_table(compute(work, *pictures))


def select_findings(*rows: dict, classes: int = 4) -> list:
    return select_significant_cues([GROUP], build_table(list(rows)), classes, 0.95)


def test_trial_outcomes_match_the_decision_rule(mark, census):
    """The corner flips all but the three immune images. A white square elsewhere flips none."""
    assert {
        name: (sum(mark[name]), len(mark[name])) for name in ("put", "put_control", "moved")
    } == {
        "put": (21, 24),
        "put_control": (0, 24),
        "moved": (0, 24),
    }
    assert np.array_equal(
        np.reshape(mark["cells"], (CELLS_PER_SIDE, CELLS_PER_SIDE)), CELLS_OF_CORNER
    )
    (finding,) = attach_images(select_findings(mark), census, NO_ROWS)
    expected = {"put": 21 / 24, "put_low": 0.690, "put_high": 0.957, "put_control_high": 0.138}
    expected |= {"share": 64 / 784, "images": 7, "mistakes": 5, "right_without": 5, "n": 24}
    expected |= {"covered": 0, "covered_high": 0.354, "covered_control": 1}  # Of all 7 images.
    assert {name: finding.summary[name] for name in expected} == pytest.approx(expected, abs=1e-3)
    assert (
        finding.p_value == pytest.approx(2 * 2**-24)
        and finding.description == "a mark in the upper left"
    )


def test_group_without_a_shared_cue_gives_no_finding():
    assert select_significant_cues([GROUP], run_trials(bright=False), 4, 0.95) == []


def test_mark_on_an_empty_background_counts_as_the_object():
    rows = run_trials(bright=True, bare=True).to_pylist()
    (row,) = (row for row in rows if row["objective"] == "mark")
    assert sum(row["put"]) == 21 and select_findings(row) == []


def test_mark_that_may_be_the_object_needs_a_larger_effect(mark):
    row = mark | {"way": 0.35, "way_control": 0}
    assert select_findings(row) and select_findings(row | {"beside": 0.4, "way": 0.4})
    assert not select_findings(row | {"beside": 0.4})


def test_cue_is_dropped_if_a_stronger_finding_has_its_images(mark, census):
    groups = [GROUP, GROUP | {"name": "other", "members": [7]}]
    tested = select_significant_cues(
        groups, build_table([mark, mark | {"finding": "other"}]), 4, 0.95
    )
    assert len(tested) == 2 and len(attach_images(tested, census, NO_ROWS)) == 1


def test_the_cue_is_removed_from_all_images_that_have_it(mark, census):
    """The six images that it was fitted to all lose their class, but a seventh keeps it."""
    rows = [row | {"without": 1} if row["key"] == "006" else row for row in census.to_pylist()]
    (finding,) = attach_images(select_findings(mark), build_table(rows), NO_ROWS)
    assert finding.summary["covered"] == 1 / 7
    old_rows = build_table([row | {"without_control": None} for row in rows])
    (old,) = attach_images(select_findings(mark), old_rows, NO_ROWS)
    assert old.summary["covered_control"] is None and "control edit that leaves" not in render(old)


def test_cure_hides_the_patch_that_causes_the_mistake():
    """Hiding the first of 4 x 4 patches darkens most of the corner."""
    mistakes = [replace(draw_sample(0, bright=True), label=label) for label in (0, 3)]
    cured, unknown = compute(build_work(CureWork), *mistakes)
    cure_cc = np.reshape(cured["cure"], (CELLS_PER_SIDE, CELLS_PER_SIDE))
    assert cure_cc.sum() == cure_cc[:4, :4].sum() == 3.5**2
    assert unknown["cure"] == []  # The model has no such class.


def test_cue_is_no_finding_if_its_control_or_other_classes_match_its_effect(mark):
    assert select_findings(mark | {"put_control": mark["put"]}) == []
    assert select_findings(mark | {"way_control": mark["way"]}) == []
    row = mark | {"objective": "pattern"}
    alike = [row | {"prediction": i, "put_control": None} for i in (0, 2, 3)]
    assert select_findings(row, *alike) == []
    assert len(select_findings(row, alike[0])) == 1  # Two classes have no group.


def test_cue_p_value_is_corrected_for_the_number_of_trials(mark):
    """The cues share 2.5%, because the concepts get the other half of the error rate."""
    row, idle = mark | {"raised": 19}, mark | {"put_control": None}  # p = .0033
    assert select_findings(row, *[idle] * 6) and not select_findings(row, *[idle] * 7)


@pytest.mark.parametrize(
    ("n_flipped", "n_control", "classes", "is_finding"),
    [(6, 0, 400, True), (6, 0, 2, True), (6, 3, 2, False), (5, 0, 400, True), (4, 0, 2, False)],
)
def test_the_flips_of_a_cue_are_compared_with_its_control_whatever_the_number_of_classes(
    mark, n_flipped, n_control, classes, is_finding
):
    flips = {"put": n_flipped, "put_control": n_control}
    row = mark | {name: [True] * n + [False] * (24 - n) for name, n in flips.items()}
    assert (
        bool(select_findings(row | {"way": 0.4, "way_control": 0}, classes=classes)) == is_finding
    )


def build_table(rows: list[dict]) -> pa.Table:
    return pa.Table.from_pylist(rows, schema=EVIDENCE.schema)


def build_findings_section(run: RunDir, *findings: Any) -> Section:
    stored = StoredFindings(verdict="", findings=findings, image_reader=IMAGE_READER)
    return build_section(run, stored, build_document(stored, 0.95), 0.95, 24)


def render(*findings: Any) -> str:
    return build_findings_section(RunDir("", EVIDENCE), *findings).html


def test_the_report_opens_with_findings_that_lead_to_their_images(mark, census, tmp_path):
    run = RunDir(str(tmp_path), EVIDENCE)
    section = build_findings_section(run, *attach_images(select_findings(mark), census, NO_ROWS))
    assert (
        section.show_first
        and "relies on a mark in the upper left to predict “class 1”" in section.html
    )
    ((title, images),) = section.image_groups.items()
    assert sorted(images) == [f"toy/s/{i:03}" for i in range(7)] and quote(title) in section.html
    assert (
        section.html.count("<img") == 1 + 7 + 2 * 4 and 'href="#/image/toy/s/003"' in section.html
    )
    other = Section(html=Markup("<p>other"), models=["m"], datasets=["toy"])
    with open(page.write_report(run, [other, replace(section, run=None)], confidence=0.95)) as file:
        html = file.read()
    assert html.index("7 of the 12 images") < html.index("<p>other")


def test_report_counts_the_mistakes_that_a_cure_corrects(mark, census):
    columns = {"dataset": "toy", "shard": "s", "status": "ok", "label": 0}
    cures = [CELLS_OF_CORNER.flatten().tolist()] * 4 + [[]]
    cured = build_table(
        [columns | {"key": key, "cure": cure} for key, cure in zip(KEYS[:5], cures, strict=True)]
    )
    findings = attach_images(select_findings(mark), census, cured)
    html = render(*findings)
    assert "appears in 5 of these 9 misclassified images" in html
    assert (
        "corrects 4 of the 5 misclassified images" in html
        and html.count("corrected to “class 0”") == 4
    )


def test_evidence_outside_boxes_is_averaged_by_predicted_class():
    """The first and the last patch of 7 x 7 pixels matter, and a box holds 4 rows of the first."""
    work = build_work(EvidenceWork, objects=ObjectLocator(Boxes(form="xywh")))
    members = [{"json": json.dumps({"boxes": entry}).encode()} for entry in ([[0, 0, SIZE, 4]], [])]
    rows = compute(
        work, *(replace(draw_sample(0, bright=True), members=entry) for entry in members)
    )
    assert [row.get("outside") for row in rows] == [pytest.approx(10 / 14), None]
    many = [rows[0] | {"outside": share} for share in (0.5, 0.5, 0.2, 0.2, 0.1)]
    other = [row | {"prediction": 2, "outside": 0.9} for row in many]
    few = [row | {"prediction": 3} for row in many[:2]]
    records = summarise_evidence_outside_boxes(build_table([*many, *other, *few, rows[1]]), 0.95)
    assert [(entry["predicted"], entry["images"]) for entry in records] == [(2, 5), (1, 5)]
    assert records[1]["outside"] == pytest.approx(0.3)


def test_evidence_is_where_the_class_activation_map_is_high():
    """One pass is enough, and the cells are those of the bright corner."""
    head = torch.nn.Linear(1, 2, bias=False)
    head.weight.data = torch.tensor([[0.0], [1.0]])
    pooling = torch.nn.Conv2d(3, 1, 4, stride=4, bias=False)
    pooling.weight.data.fill_(1)
    layers = (pooling, torch.nn.ReLU(inplace=True), torch.nn.AdaptiveAvgPool2d(1))
    module = torch.nn.Sequential(*layers, torch.nn.Flatten(), head).requires_grad_(False)
    (row,) = compute(
        build_work(EvidenceWork, model=replace(MODEL, module=module)), draw_sample(0, True)
    )
    assert (row["prediction"], row["evaluations"], row["grid"]) == (1, 1, [7, 7])
    assert np.array_equal(row["cells"], CELLS_OF_CORNER.flatten())


def test_any_label_of_an_image_is_a_correct_prediction():
    mistaken = replace(draw_sample(0, bright=True), label=0)
    rows = compute(build_work(EvidenceWork), mistaken, replace(mistaken, other_labels=(1,)))
    assert [(row["label"], row["prediction"]) for row in rows] == [(0, 1), (1, 1)]


def test_seven_test_images_are_too_few_for_twelve_trials(mark):
    assert has_enough_test_images(build_table([mark] * 12))
    assert not has_enough_test_images(build_table([mark | {"put_control": [False] * 7}] * 12))


def test_images_with_similar_evidence_form_a_group():
    rng, rows = np.random.default_rng(0), []
    for i in range(40):
        is_member = i < 15
        features = np.eye(128)[0] if is_member else rng.normal(size=128)
        features = features + 0.02 * rng.normal(size=128)
        cells = CELLS_OF_CORNER if is_member else rng.random((CELLS_PER_SIDE, CELLS_PER_SIDE)) > 0.9
        rows.append(
            {
                "key": f"{i}",
                "prediction": 1,
                "cells": cells.flatten().astype(np.float16),
                "features": (features / np.linalg.norm(features)).astype(np.float16),
            }
        )
    groups = list(find_candidate_groups(build_table(rows)))
    assert groups[0] == [*range(40)] and [*range(15)] in groups  # The whole class is a group too.


@pytest.mark.parametrize("packed", [True, False])
def test_export_maps_regions_to_the_coordinates_of_the_original_image(
    mark, census, tmp_path, packed
):
    """Photographs twice as wide as high, of which the model sees the middle."""
    wide = encode(Image.new("RGB", (2 * SIZE, SIZE)), "PNG")
    (tmp_path / "photos").mkdir()
    (tmp_path / "photos" / "a.b.png").write_bytes(wide)
    write_tar(tmp_path / "photos.tar", {"a.png": wide})
    data: dict = {"_target_": "pixel_quorum.data.unpacked.Images", "path": f"{tmp_path}/photos"}
    if packed:
        data = {"_target_": "pixel_quorum.data.shards.Shards", "shards": f"{tmp_path}/photos.tar"}
    entry = make_provenance("f", dataset=data | {"name": "toy"})
    entry["preprocessing"] = PREPROCESSING | {"input_size": [3, SIZE, SIZE]}
    reader = RunImageReader(RunDir(str(tmp_path), CURVES), StoredSettings.parse(entry), ())
    ((index, _),) = reader.data.select_samples()
    member = {"shard": index.shard, "key": index.keys[0].as_py()}
    (result,) = attach_images(select_findings(mark), census, NO_ROWS)
    findings = [replace(result, images=[{**result.images[0], **member}])]
    corners_P = (CELLS_OF_CORNER | CELLS_OF_CORNER[::-1]).flatten().astype(np.float16)
    evidence = build_table([member | {"prediction": 1, "cells": corners_P, "heat": corners_P}])
    stored = StoredFindings(verdict="", findings=findings, evidence=evidence, image_reader=reader)
    to = tmp_path / "to"
    message = exported.export_findings(RunDir("", EVIDENCE), stored, str(to))
    assert message == f"1 image of 1 finding: {to}"
    (row,) = pq.read_table(to / "findings.parquet").to_pylist()
    frame = [row[side] for side in ("x", "y", "width", "height")]
    assert frame == pytest.approx([1 / 4, 0, 1 / 7, 2 / 7])  # 8 of 56 and of 28 pixels
    assert (row["finding"], row["put"], row["without"]) == ("1/000", 21 / 24, 0)
    (sample,) = json.loads((to / "samples.json").read_text())["samples"]
    upper, lower = (result["bounding_box"] for result in sample["evidence"]["detections"])
    assert upper == frame and lower == pytest.approx([1 / 4, 5 / 7, 1 / 7, 2 / 7])
    heat = Image.open(to / sample["heat"]["map_path"])
    assert heat.getbbox() == (14, 0, 22, 28) and sample["tags"] == ["finding 1/000"]
    ((name, (detection,)),) = json.loads((to / "labels.json").read_text())["labels"].items()
    assert detection["bounding_box"] == frame
    assert detection["attributes"]["tags"] == ["finding 1/000"]
    ((file, path),) = json.loads((to / "data.json").read_text()).items()
    assert os.path.splitext(file)[0] == name  # how FiftyOne finds a label's image
    assert (to / path).read_bytes() == wide and path.startswith("images/") == packed


def test_search_targets_predictions_and_rejects_other_answers():
    settings = {"out": "run", "model": {}, "engine": {}, "target": "label"}
    assert steps.build_step_settings(settings, FindingsOptions())["target"] == "prediction"
    with pytest.raises(UsageError, match="no classes"):
        steps.build_step_settings(settings | {"answer": {"_target_": "b.Box"}}, FindingsOptions())


def test_search_uses_the_dataset_of_the_latest_command(tmp_path):
    """The result files of several commands have no chronological order."""
    entries = [
        make_provenance("f", "moxi_fast", dataset={"name": "toy", "keys": key}) for key in "ab"
    ]
    rows = [make_curve_row("a", "f", "moxi_fast")]
    write_parts(tmp_path, *((rows, metadata) for metadata in entries))
    for metadata in entries:
        record_command([metadata["config"] | {"out": str(tmp_path)}], is_repeat=True)
        assert (
            _read_run_settings(str(tmp_path), None)["dataset"]["keys"]
            == metadata["config"]["dataset"]["keys"]
        )


def test_a_method_that_the_run_lacks_is_refused(tmp_path):
    write_parts(tmp_path, ([make_curve_row("a", "f", "gradcam")], make_provenance("f", "gradcam")))
    assert "gradcam" in _read_run_settings(str(tmp_path), None)["methods"]
    with pytest.raises(UsageError, match=r"no rows of method=rise.*one of gradcam"):
        _read_run_settings(str(tmp_path), "rise")


def test_outdated_manifest_asks_for_a_new_search(tmp_path):
    run = RunDir(str(tmp_path), EVIDENCE)
    run.write(run.path(MANIFEST_PATH), json.dumps({"groups": [{}], "fingerprint": "f"}).encode())
    assert "Run pixel-quorum findings again" in load_findings(run, AggregationOptions()).verdict


def test_images_of_other_classes_are_a_simple_random_sample():
    """Nine in ten images are of class 9, and the other classes have one image each."""
    predictions = [9 if i % 10 else 10 + i for i in range(2000)]
    shuffled = shuffle_images(
        ImageRecord("s", str(i), "", p, "") for i, p in enumerate(predictions)
    )
    pool = build_pool(shuffled, [9, 10], 100)
    assert len(pool) < 200
    for target, low, high in ((10, 80, 97), (9, 0, 0)):
        others = [pool[index] for index in select_others(pool, target, 100)]
        assert others == [image for image in shuffled if image.prediction != target][:100]
        assert low <= sum(image.prediction == 9 for image in others) <= high


@pytest.mark.slow
def test_a_cue_is_added_removed_and_tested_again(tmp_path):
    write_tar(tmp_path / "toy.tar", {f"{i}.png": draw_sample(i, i < 10).encoded for i in range(40)})
    dataset = {"_target_": "pixel_quorum.data.shards.Shards", "shards": f"{tmp_path}/toy.tar"}
    stored = search_for_findings(
        tmp_path, dataset | {"name": "toy"}, InProcessSession(MODEL), concepts=0
    )
    (finding,) = stored.findings
    replay = FindingReplay(RunDir(str(tmp_path), EVIDENCE), stored, finding.id, MODEL)
    effect = repeat_tests(replay)["added"]
    assert (effect.n, effect.rate.value) == (finding.summary["n"], finding.summary["put"])
    refs = list(replay.work.data.index())[9:11]
    pixels_BCHW = torch.stack([replay.work.read_view(ref).image_CHW for ref in refs])
    images = ImageBatch(pixels_BCHW, torch.zeros(2, CELLS_PER_SIDE, CELLS_PER_SIDE))
    detector = replay.editor.detector
    assert detector.detect(images).tolist() == [True, False]
    edited = [detector.cue.remove_from(images[:1]), detector.cue.add_to(images[1:])]
    assert MODEL.logits(torch.cat([pixels_BCHW, *edited])).argmax(1).tolist() == [1, 0, 0, 1]


@pytest.mark.slow
def test_command_reports_a_mark_once_and_resumes_after_changes(tmp_path, shared_ray):
    """Ten of 40 pictures have the corner, and a label that says otherwise."""
    members = {}
    for i in range(40):
        members |= {f"{i}.png": draw_sample(i, bright=i < 10).encoded, f"{i}.cls": b"0"}
    write_tar(tmp_path / "toy.tar", members)
    corner_CHW = torch.zeros(3, SIZE, SIZE)
    corner_CHW[:, :CORNER, :CORNER] = 9 / (3 * CORNER**2)
    rest_P = torch.randn(3 * SIZE**2, generator=torch.Generator().manual_seed(0)) / 9
    weights = {"weight": torch.stack([0 * rest_P, corner_CHW.flatten(), rest_P])}
    weights["bias"] = torch.tensor([0.0, -6, -99])
    torch.save({f"1.{name}": tensor for name, tensor in weights.items()}, tmp_path / "net.pth")
    (tmp_path / "linear.py").write_text(
        "from torch import nn\n"
        f"def net(): return nn.Sequential(nn.Flatten(), nn.Linear({len(rest_P)}, 3))"
    )

    def run(name: str, *arguments: str) -> str:
        return run_job(name, "out=run", "plugins=[linear]", *arguments, cwd=tmp_path).stdout

    run(
        *(
            "run",
            "report=false",
            "dataset.name=toy",
            "dataset.shards=toy.tar",
            "methods=[moxi_fast]",
        ),
        *("model=module", "model.name=linear.net", "model.weights=net.pth", "players=patch2"),
        f"model.preprocessing={{input_size:[3,{SIZE},{SIZE}],crop_pct:1.0}}",
        "model.preprocessing.mean=[0.485,0.456,0.406]",
        *("model.preprocessing.std=[0.229,0.224,0.225]", "model.output=softmax"),
        *(shared_ray, "cluster.actors=1", "tracking=disabled"),
    )
    output = run("findings", "concepts=0")
    assert "a mark in the upper left  10 of 10  1.00 [0.86, 1.00]  0.00" in output
    assert "a pattern" not in output
    second_output = run("findings", "concepts=0", "to=curated")
    assert "10 images of 1 finding:" in second_output and "computing" not in second_output
    run("aggregate", "tracking=offline", "tracking.private=false")
    (tracked,) = map(read_wandb_run, tmp_path.glob("run/wandb/offline-run-*"))
    (finding,), pictures = read_image_table(tracked, "findings")
    assert "findings" in tracked["state"]["summary"]
    assert (finding["predicted"], finding["put"]) == (1, 1)
    assert (finding["cut-outs"]["width"], finding["cut-outs"]["height"]) == (8 * SIZE, SIZE)
    assert finding["cut-outs"]["path"] in pictures
    assert "corrects 8 of the 8 misclassified" in (tmp_path / "run/report/index.html").read_text()
    (tmp_path / "run").rename(tmp_path / "moved")
    run("verify", "out=moved")
    del members["0.png"], members["0.cls"]
    write_tar(tmp_path / "toy.tar", members | {"1.png": draw_sample(1, bright=False).encoded})
    assert "a mark in the upper left  8 of 8" in run("findings", "concepts=0", "out=moved")
    rows = RunDir(str(tmp_path / "moved"), EVIDENCE).read().to_pylist()
    assert len({row["fingerprint"] for row in rows if row["objective"] == "mark"}) == 1


@pytest.mark.parametrize(("excess", "heat"), [(4e-6, 0), (1e-2, 1)])
def test_a_rounding_error_is_no_evidence(excess, heat):
    contributions = torch.tensor([20, 20, 20, 20 + excess])
    assert contributions[3] > contributions[0]
    assert scale_to_heat(contributions).tolist() == [0, 0, 0, heat]
