"""Test concepts and context on a hand-made network whose log-odds are a known sum over colours."""

import json
import os
import signal
import tarfile
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow.parquet as pq
import pytest
import torch
from PIL import Image
from torch import nn

import pixel_quorum
from pixel_quorum.audits.export import export_findings
from pixel_quorum.audits.findings.annotations.locator import fill_from_surroundings
from pixel_quorum.audits.findings.concepts import work as concept_work
from pixel_quorum.audits.findings.concepts.factorisation import fit_components, measure_strengths
from pixel_quorum.audits.findings.concepts.judging import judge_concepts
from pixel_quorum.audits.findings.concepts.verdicts import Concept
from pixel_quorum.audits.findings.cues.groups import build_groups
from pixel_quorum.audits.findings.editing.class_probe import ClassProbe
from pixel_quorum.audits.findings.editing.edits import hide_region, paste_region
from pixel_quorum.audits.findings.effects.paired import MIN_PAIRS, estimate_effect
from pixel_quorum.audits.findings.options import BoxOptions, MaskOptions
from pixel_quorum.audits.findings.replay import FindingReplay
from pixel_quorum.audits.findings.report.section import build_section
from pixel_quorum.audits.findings.results import StoredFindings, read_step_rows
from pixel_quorum.audits.findings.rows import EVIDENCE, MANIFEST_PATH
from pixel_quorum.audits.findings.search import steps
from pixel_quorum.audits.findings.study import build_document, summarise_findings
from pixel_quorum.core.storage import RunDir
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.engine import Engine
from pixel_quorum.models import Model, build_resize_config
from pixel_quorum.studies.base import AggregationOptions
from tests.audits.findings.replaying import repeat_tests, run_coroutine
from tests.support.files import encode, write_tar
from tests.support.findings import InProcessSession, search_for_findings
from tests.support.processes import JobProcess, run_job

pytestmark = pytest.mark.usefixtures("one_thread")
SIDE, OBJECT_SIDE, PER_CLASS = 32, 8, 40
GROUND_FRACTION = 1 - (OBJECT_SIDE / SIDE) ** 2
PREPROCESSING = build_resize_config((3, SIDE, SIDE)) | {"mean": [0.5] * 3, "std": [0.5] * 3}
NO_BOXES = BoxOptions(field=None)


def build_model(grass: float, bias: float = -1.0) -> Model:
    """The log-odds of class 0 are 32 red - 64 blue + grass * green + bias, in means over the image.

    With a negative bias, a blank image is class 1. The fourth channel sees dark ground.
    """
    colours = nn.Conv2d(3, 4, 1, bias=False)
    head = nn.Linear(4, 2)
    colours.weight.data = torch.cat([torch.eye(3), -torch.ones(1, 3) / 3])[..., None, None]
    head.weight.data = torch.tensor([[32, grass, 0, 0], [0, 0, 64, 0.0]])
    head.bias.data = torch.tensor([bias, 0.0])
    layers = (colours, nn.ReLU(), nn.AvgPool2d(4), nn.AdaptiveAvgPool2d(1), nn.Flatten(), head)
    return Model(
        module=nn.Sequential(*layers).eval().requires_grad_(False),
        preprocessing=PREPROCESSING,
        name="colours",
        weights_hash=f"{grass} {bias}",
    )


def write_dataset(path: Any, per_class: int = PER_CLASS, form: str = "xyxy") -> dict[str, Any]:
    """Class 0 is a red square on grass of any strength, and class 1 a blue one on dark ground."""
    rng, members = np.random.default_rng(0), {}
    for index in range(2 * per_class):
        label, strength = index % 2, int(rng.integers(25, 128))
        ground = (127 - strength,) * 3 if label else (127, 127 + strength, 127)
        image = Image.new("RGB", (SIDE, SIDE), ground)
        left, top = (4 * rng.integers(0, 7, 2)).tolist()
        box = (left, top, left + OBJECT_SIDE, top + OBJECT_SIDE)
        image.paste((127, 127, 255) if label else (255, 127, 127), box)
        mask = Image.new("L", image.size)
        mask.paste(9, box)
        mask.putpixel((left, top), 0)  # The outline must not matter.
        listed = box if form == "xyxy" else (left, top, OBJECT_SIDE, OBJECT_SIDE)
        members |= {
            f"{index}.png": encode(image, "PNG"),
            f"{index}.seg.png": encode(mask, "PNG"),
            f"{index}.cls": str(label).encode(),
            f"{index}.json": json.dumps({"boxes": [listed], "strength": strength}).encode(),
        }
    write_tar(path / "toy.tar", members)
    shards = {"_target_": "pixel_quorum.data.shards.Shards", "shards": str(path / "toy.tar")}
    return shards | {"name": "toy", "image": "png"}


@pytest.fixture(autouse=True, scope="module")
def without_cues():
    """The colours would be cues too, which test_findings.py covers."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(steps, "build_groups", lambda *_: [])
        yield


@pytest.fixture(scope="module")
def dataset(tmp_path_factory) -> dict[str, Any]:
    return write_dataset(tmp_path_factory.mktemp("data"))


@pytest.fixture(scope="module")
def out(tmp_path_factory) -> Path:
    return tmp_path_factory.mktemp("run")


@pytest.fixture(scope="module")
def stored(dataset, out) -> StoredFindings:
    return search_for_findings(out, dataset, InProcessSession(build_model(grass=2)), concepts=2)


def get_concepts(stored: StoredFindings, target: int) -> list[Concept]:
    """The ground and the object of a class."""
    concepts = [
        concept
        for concept in stored.concepts
        if concept.kind == "concept" and concept.target == target
    ]
    return sorted(concepts, key=lambda concept: -concept.row["share"])


def test_the_context_has_the_effect_that_the_rule_gives(stored, out):
    """Class 1 is predicted without its object too, but only because a blank image is class 1."""
    assert [finding.id for finding in stored.findings] == ["context-0"]
    replay = FindingReplay(RunDir(str(out), EVIDENCE), stored, "context-0", build_model(2))
    samples = [replay.work.read_sample(ref) for ref in replay.work.data.index()]
    strengths = [
        json.loads(sample.members["json"])["strength"] for sample in samples if not sample.label
    ]
    gain_n = 2 * GROUND_FRACTION * (2 * np.array(strengths) - 1) / 255
    effect = stored.find("context-0").effects["alone"]  # type: ignore[union-attr]
    assert (effect.n, effect.control_rate.value) == (PER_CLASS, 0)
    assert 0.3 < effect.rate.value == np.mean(gain_n > 1) < 0.8
    assert effect.log_odds_change.value == pytest.approx(gain_n.mean(), abs=2e-3)
    other = stored.find("context-1")
    assert other.summary["alone_change_low"] > 0 and "A blank image" in stored.describe(other)


@pytest.mark.slow
def test_a_model_that_ignores_the_ground_has_no_finding_and_says_what_was_tested(dataset, tmp_path):
    """A control that kept its own object would make the blank image's class a finding."""
    stored = search_for_findings(
        tmp_path, dataset, InProcessSession(build_model(grass=0)), concepts=2
    )
    assert not stored.findings and stored.find("context-1").summary["alone_control"] == 1
    assert "No shortcut was found" in str(stored) and "background was tested for 2" in str(stored)
    assert "about 5% of searches or fewer should report a false finding." in str(stored)


@pytest.mark.slow
def test_a_faint_hint_that_decides_between_two_classes_is_no_finding(dataset, tmp_path):
    """The grass adds about 0.1 to the log-odds and the object 2. A blank image is almost a tie."""
    model = build_model(grass=0.2, bias=-0.02)
    stored = search_for_findings(tmp_path, dataset, InProcessSession(model), concepts=2)
    context = stored.find("context-0")
    assert (context.summary["alone"], context.summary["alone_control"]) == (1, 0)
    assert context.summary["alone_normalised"] == pytest.approx(0.054, abs=0.006)
    assert not stored.findings and "too faint to count" in stored.describe(context)
    assert isinstance(context, Concept) and replace(context, n_choices=100).is_relied_on
    # The statement of each concept has the rules, but the report states them only once.
    page = build_section(
        RunDir(str(tmp_path), EVIDENCE), stored, build_document(stored, 0.95), 0.95, 0
    ).html
    statements = " ".join(map(stored.describe, stored.concepts))
    for rule in ("The model has few classes", "so a region counts for that class only"):
        assert statements.count(rule) > 1 and page.count(rule) == 1
    # The same effect counts if the model gives a blank image a class that the dataset lacks.
    rows = read_step_rows(RunDir(str(tmp_path), EVIDENCE), stored.manifest, "context")
    step = (stored.manifest["context_groups"], rows.sort_by("prediction")[:1])
    assert judge_concepts([step], {0: context.usual_log_odds}, {}, 0.95)[0].is_relied_on


def test_concepts_are_told_apart_by_boxes_and_tested_on_other_images(stored):
    ground, square = get_concepts(stored, 0)
    assert (ground.role, square.role) == ("context", "object")
    assert (ground.row["outside"], square.row["outside"]) == (1, 0)
    assert square.counts == (PER_CLASS // 2, PER_CLASS // 2)
    assert min(pair["image"] for pair in square.row["pairs"]) >= PER_CLASS // 2
    for test in ("alone", "added"):
        donors = [pair["donor"] for pair in square.row["pairs"] if pair["test"] == test]
        assert len(set(donors)) == len(donors)
    assert square.effects["removed"].log_odds_change.value == pytest.approx(-2, abs=0.2)
    assert square.is_relied_on and square not in stored.findings


@pytest.mark.slow
def test_an_edit_that_changes_predictions_in_the_pilot_gets_all_held_out_images(dataset, tmp_path):
    """Class 0 needs its square and nothing else."""
    session = InProcessSession(build_model(grass=0))
    ground, square = get_concepts(
        search_for_findings(tmp_path, dataset, session, concepts=2, boxes=NO_BOXES), 0
    )
    assert (ground.effects["removed"].n, square.effects["removed"].n) == (6, PER_CLASS // 2)
    assert square.effects["removed"] in square.decisive_effects and not ground.is_relied_on
    assert min(pair["image"] for pair in square.row["pairs"]) >= PER_CLASS // 2


@pytest.mark.slow
def test_without_boxes_the_user_marks_the_suspect(dataset, tmp_path):
    session = InProcessSession(build_model(grass=3))

    def run(**marks: list[str]) -> StoredFindings:
        """A command with marks does not repeat the settings of the search."""
        return search_for_findings(
            tmp_path, dataset, session, **marks or {"concepts": 2, "boxes": NO_BOXES}
        )

    stored = run()
    ground, square = get_concepts(stored, 0)
    assert not stored.findings and [suspect.id for suspect in stored.suspects] == [ground.id]
    assert "no image has usable boxes" in str(stored)
    assert [finding.id for finding in run(context=[ground.id]).findings] == [ground.id]
    assert [step for step, n_passes in session.passes.items() if n_passes] == ["stress"]
    assert [finding.id for finding in run(objects=[square.id]).findings] == [ground.id]
    with pytest.raises(UsageError, match="context=concept-9: No concept has this ID"):
        run(context=["concept-9"])
    assert run().find(square.id).summary["role"] == "object" and not run(context=[]).findings


@pytest.mark.slow
def test_masks_and_other_boxes_and_another_order_give_the_same_result(stored, dataset, tmp_path):
    expected = [concept.summary for concept in stored.concepts]
    session = InProcessSession(build_model(grass=2), in_flight=1, reverse=True)
    masks = MaskOptions(member="seg.png")
    by_masks = search_for_findings(
        tmp_path / "masks", dataset, session, concepts=2, boxes=NO_BOXES, masks=masks
    )
    assert [concept.summary for concept in by_masks.concepts] == expected

    sizes = write_dataset(tmp_path, form="xywh")
    by_sizes = search_for_findings(
        tmp_path / "xywh", sizes, session, concepts=0, boxes=BoxOptions(form="xywh")
    )
    assert by_sizes.find("context-0").summary["alone"] == stored.find("context-0").summary["alone"]
    mistaken = search_for_findings(tmp_path / "xyxy", sizes, session, concepts=0)
    assert "images cannot be used" in str(mistaken) and "concepts=0" in str(mistaken)


@pytest.mark.slow
def test_the_name_of_a_folder_dataset_changes_no_result(dataset, tmp_path):
    with tarfile.open(dataset["shards"]) as tar:
        for index in range(2 * PER_CLASS):
            tar.extract(f"{index}.png", tmp_path / "photos" / str(index % 2))
    folder = {"_target_": "pixel_quorum.data.unpacked.Images", "path": str(tmp_path / "photos")}
    session = InProcessSession(build_model(grass=2))
    first, second = (
        search_for_findings(tmp_path / name, folder | {"name": name}, session, concepts=2).concepts
        for name in ("first", "second")
    )
    assert first and [concept.summary for concept in first] == [
        concept.summary for concept in second
    ]


def test_too_few_images_are_only_classified_and_the_minimum_is_stated(tmp_path):
    session = InProcessSession(build_model(grass=2))
    stored = search_for_findings(tmp_path, write_dataset(tmp_path, per_class=4), session)
    assert session.passes == {"evidence": 8} and stored.verdict.startswith("Nothing was tested")
    assert "needs 12 images" in str(stored) and "needs 8 images of the class" in str(stored)


@pytest.mark.slow
def test_the_work_for_a_class_is_bounded(tmp_path):
    passes = []
    for per_class in (70, 140):
        session = InProcessSession(build_model(grass=2))
        dataset = write_dataset(tmp_path, per_class)
        search_for_findings(tmp_path / str(per_class), dataset, session, concepts=2)
        passes.append(session.passes)
    assert max(counts.pop("stress") for counts in passes) <= 192  # Equal controls share a pass.
    assert passes[1] == passes[0] | {"evidence": 280}


class Encoder(nn.Module):
    """A stand-in for a timm model, whose features are the signed colours of 8 x 8 cells."""

    pretrained_cfg = {"input_size": (3, 64, 64), "mean": (0.5,) * 3, "std": (0.5,) * 3}

    def forward_intermediates(self, images_BCHW, **_):
        return [nn.functional.avg_pool2d(images_BCHW, 8)]


@pytest.mark.slow
def test_a_model_without_features_gets_concepts_from_an_encoder(dataset, tmp_path, monkeypatch):
    network = build_model(grass=2).module
    hidden = nn.Module()
    hidden.forward = lambda images_BCHW: network(images_BCHW.detach())
    session = InProcessSession(Model(module=hidden, preprocessing=PREPROCESSING, name="hidden"))

    def refuse(name: str) -> None:
        raise UsageError("The hub does not answer.")

    monkeypatch.setattr(steps, "load_encoder", refuse)
    stored = search_for_findings(tmp_path, dataset, session, concepts=2)
    assert [finding.id for finding in stored.findings] == ["context-0"]
    assert "no feature map. The hub does not answer." in str(stored)
    with pytest.raises(UsageError, match="does not answer"):
        search_for_findings(tmp_path, dataset, session, encoder="mine")

    for module in (steps, concept_work):
        monkeypatch.setattr(module, "load_encoder", lambda *_: Encoder())
    stored = search_for_findings(tmp_path, dataset, session, concepts=2)
    assert [concept.role for concept in get_concepts(stored, 0)] == ["context", "object"]
    assert "the encoder vit_small_patch14_dinov2" in str(stored)


@pytest.mark.slow
def test_a_finding_is_repeated_on_another_model_with_the_same_images(stored, out):
    run = RunDir(str(out), EVIDENCE)
    ground, _ = get_concepts(stored, 0)
    for finding in (stored.find("context-0"), ground):
        assert isinstance(finding, Concept)
        same = FindingReplay(run, stored, finding.id, build_model(grass=2))
        assert repeat_tests(same) == finding.effects
        halved = FindingReplay(run, stored, finding.id, build_model(grass=1))
        effect = repeat_tests(halved)["alone"]
        expected = finding.effects["alone"].log_odds_change.value / 2
        assert effect.log_odds_change.value == pytest.approx(expected, abs=2e-3)
        assert not effect.changes_predictions

        shard, key, *_ = finding.group["tried"][finding.row["pairs"][0]["image"]]
        view = same.work.read_view(same.work.refs[shard, key])
        rest_CHW = view.image_CHW * ~run_coroutine(
            same, same.editor.locate(same.editor.annotate(view))
        )
        assert int(rest_CHW.any(0).sum()) == OBJECT_SIDE**2 and rest_CHW[1].max() < 0.01
    with pytest.raises(UsageError, match=r"No finding or concept has this ID.*context-0"):
        stored.find("context-7")


@pytest.mark.slow
def test_the_report_the_export_and_python_show_findings_and_sheets(stored, out):
    run = RunDir(str(out), EVIDENCE)
    ground, square = get_concepts(stored, 0)
    n_kept = stored.find("context-0").summary["images"]
    summary = summarise_findings(run, AggregationOptions())
    section = summary.build_section(24)
    statement = f"With the object hidden, {n_kept} of {PER_CLASS} images of “class 0”"
    assert section.show_first and statement in section.html and "The control hides" in section.html
    assert square.row["shown"][0] in section.html and "<img" not in summary.build_section(0).html
    first, second = summary.document["findings/images"].build(2)
    assert (first["key"], first["finding"], second["finding"]) == ("context-0", True, False)
    assert second["cut-outs"].shape == (112, 8 * 112, 3) and statement in first["statement"]
    assert len(summary.extra_files["concepts"] or ()) == 6
    assert statement in str(pixel_quorum.load_findings(out))

    export_findings(run, summary.results, str(out / "to"))
    rows = pq.read_table(out / "to" / "findings.parquet").to_pylist()
    assert [(row["id"], row["label"]) for row in rows] == [("context-0", 0)] * n_kept
    assert Image.open(out / "to" / "sheets" / f"{ground.id}.png").size == (8 * 112, 112)
    with pytest.raises(UsageError, match="has not been searched"):
        pixel_quorum.load_findings(out / "to")


@pytest.mark.slow
def test_a_damaged_step_file_is_written_again(stored, dataset, out):
    files = [path for path in out.glob("findings/*") if path != out / MANIFEST_PATH]
    contents = [path.read_bytes() for path in files]
    for path in files:
        path.write_bytes(path.read_bytes()[:9])
    again = search_for_findings(out, dataset, InProcessSession(build_model(grass=2)), concepts=2)
    assert [path.read_bytes() for path in files] == contents and str(again) == str(stored)


def test_every_test_of_every_class_counts_in_the_correction(stored, out):
    run = RunDir(str(out), EVIDENCE)
    rows = read_step_rows(run, stored.manifest, "context").sort_by("prediction")[:1]
    groups = stored.manifest["context_groups"]
    (alone,) = judge_concepts([(groups, rows)], {0: 4.0}, {}, 0.95)
    first, *_ = judge_concepts([(groups, rows)] * 7, {0: 4.0}, {}, 0.95)
    assert first.p_values["alone"] / alone.p_values["alone"] == pytest.approx(7)
    # The cues get the other half of the error rate.
    assert alone.p_values["alone"] / alone.effects["alone"].p_value == pytest.approx(2)


def test_a_new_search_corrects_its_contexts_only_for_each_other(stored):
    context = stored.find("context-0")
    assert stored.parts
    factor = context.p_values["alone"] / context.effects["alone"].p_value
    assert factor == pytest.approx(2 * len(stored.contexts))


def build_network() -> nn.Module:
    return build_model(grass=2).module


def kill_process(*args, **kwargs):
    os.kill(os.getpid(), signal.SIGKILL)


@pytest.mark.slow
def test_a_killed_search_on_two_workers_resumes_with_the_same_results(
    dataset, tmp_path, tmp_path_factory, shared_ray, monkeypatch
):
    """The command is killed after the context step. `stored` is computed without workers."""
    # The cues decide how many tests of the edge join the correction, so both searches need them.
    monkeypatch.setattr(steps, "build_groups", build_groups)
    session = InProcessSession(build_model(grass=2))
    stored = search_for_findings(
        tmp_path_factory.mktemp("inline"), dataset, session, concepts=2, groups=1
    )
    arguments = (f"out={tmp_path}", "plugins=[tests]")
    run_job(
        *(
            "run",
            "report=false",
            f"dataset.shards={dataset['shards']}",
            "dataset.name=toy",
            *arguments,
        ),
        *("dataset.image=png", "model=module", f"model.name={__name__}.build_network"),
        "+model.preprocessing={input_size:[3,32,32],mean:[0.5,0.5,0.5],std:[0.5,0.5,0.5],crop_pct:1.0}",
        *("players.grid=2", "methods=[random_0]", "tracking=disabled"),
        *(shared_ray, "cluster.actors=2", "cluster.threads=1"),
    )
    arguments += ("concepts=2", "groups=1", "duplicates=false")
    patched: dict[str, object] = {
        "pixel_quorum.audits.findings.search.steps.plan_concept_classes": kill_process
    }
    JobProcess("findings", *arguments, patched=patched).wait()
    run = RunDir(str(tmp_path), EVIDENCE)
    parts_before, n_rows_before = set(run.list_parts()), len(run.read())
    finished = run_job("findings", *arguments)
    assert "nothing to compute" in finished.stdout and "Step 7 of 9, " in finished.stderr
    new_parts = map(run.get_part_path, set(run.list_parts()) - parts_before)
    new_steps = {run.read_part_provenances(path)[0]["config"]["step"] for path in new_parts}
    assert n_rows_before > 2 * PER_CLASS and "concepts" in new_steps
    assert new_steps.isdisjoint(["evidence", "context", "trials", "swaps"])
    resumed = pixel_quorum.load_findings(tmp_path, plugins=["tests"])
    assert [concept.summary for concept in resumed.concepts] == [
        pytest.approx(concept.summary) for concept in stored.concepts
    ]


@pytest.mark.slow
def test_intervals_cover_the_true_effects():
    """The grass of an image has a strength from 0.2 to 1, and that of a donor from 0 to 0.6."""
    model, rng, repetitions = build_model(grass=2), np.random.default_rng(0), 400
    region_HW = torch.ones(SIDE, SIDE, dtype=torch.bool)
    region_HW[:OBJECT_SIDE, :OBJECT_SIDE] = False
    green_CHW = torch.tensor([0.0, 1, 0])[:, None, None].expand(3, SIDE, SIDE)
    threshold = 1 / (2 * GROUND_FRACTION)
    rate, control_rate = (1 - threshold) / 0.8, (0.6 - threshold) / 0.6
    truths = {"rate": rate, "control_rate": control_rate, "change": rate - control_rate}
    truths["log_odds_change"] = 2 * GROUND_FRACTION * (0.6 - 0.3)

    def draw_pairs() -> list[Any]:
        n = rng.integers(MIN_PAIRS, 33)  # The coverage of a rate's interval oscillates with n.
        strengths = zip(rng.uniform(0.2, 1, n), rng.uniform(0, 0.6, n), strict=True)
        return [
            paste_region(own * green_CHW, region_HW, donor * green_CHW) for own, donor in strengths
        ]

    tasks = (ClassProbe(model, 0).compare_pairs(draw_pairs()) for _ in range(repetitions))
    effects = [
        estimate_effect("alone", pairs, 0.95) for pairs in Engine(model).run(tasks, in_flight=1)
    ]
    for name, truth in truths.items():
        intervals = [getattr(effect, name) for effect in effects]
        coverage = np.mean([low <= truth <= high for _, low, high in intervals])
        print(f"{name}: {coverage:.2%} of {repetitions} intervals contain the truth.")
        assert 0.925 <= coverage <= 0.985, (name, coverage)


def test_signed_features_are_grouped_by_their_direction():
    maps_IDhw = torch.zeros(6, 2, 4, 4)
    maps_IDhw[:, 0, :1], maps_IDhw[:, 0, 1:] = 50, -0.1
    strength_Qhw = measure_strengths(maps_IDhw[0], fit_components(maps_IDhw, 3))
    assert sorted((strength_Qhw > 0).sum((1, 2)).tolist()) == [0, 4, 12]
    assert not measure_strengths(maps_IDhw[0], fit_components(0 * maps_IDhw, 3)).any()


def test_controls_have_the_size_of_the_region_and_nothing_of_the_object():
    region_HW = torch.zeros(12, 20, dtype=torch.bool)
    region_HW[4:8, 1:15] = True
    edited_CHW, control_CHW = hide_region(torch.ones(1, 12, 20), region_HW)
    assert edited_CHW.sum() == control_CHW.sum() and control_CHW[0, region_HW].all()
    object_HW = control_CHW[0] == 0
    _, control_CHW = hide_region(torch.ones(1, 12, 20), region_HW, object_HW)
    assert control_CHW[0, object_HW].mean() > 0.7
    image_CHW = torch.rand(1, 12, 20) + 5 * region_HW
    filled_CHW = fill_from_surroundings(image_CHW, region_HW)
    assert filled_CHW.max() < 1 and torch.equal(filled_CHW[0, ~region_HW], image_CHW[0, ~region_HW])
