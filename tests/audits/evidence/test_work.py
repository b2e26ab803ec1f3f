"""The row of one image, for networks whose rule is known."""

import math

import pyarrow as pa
import pytest
import torch

from pixel_quorum.analysis.statistics.units import Units
from pixel_quorum.attribution.methods.gradcam import GradCam
from pixel_quorum.audits.evidence.rows import SCHEMA
from pixel_quorum.audits.evidence.sentences import list_results
from pixel_quorum.audits.evidence.statistics import summarize_group
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.engine import Engine
from pixel_quorum.jobs import audit
from pixel_quorum.studies.base import registry
from tests.support.colour_network import GREEN, GREY, RED, SETTINGS, save_image

pytestmark = pytest.mark.usefixtures("one_thread")

RED_PATCHES = [5, 6, 9, 10]


def build_work(folder, *overrides, model=SETTINGS):
    settings = audit.main.settings([f"dataset={folder}", *model, *overrides])
    work = registry.build_work("audit", settings)
    registry.build_checks(work).check_settings()
    return work


def compute_row(folder, patches, *overrides, model=SETTINGS, is_ok=True):
    save_image(folder / "image.png", patches)
    work = build_work(folder, *overrides, model=model)
    (ref,) = work.data.index()
    task = work.compute_rows(work.prepare_image(ref, [], {}), work.expected_rows, {})
    ((row,),) = Engine(work.model).run([task], in_flight=1)
    assert (row["status"] == "ok") == is_ok, row.get("error")
    assert set(row) <= set(work.kind.schema.names)
    return row


@pytest.mark.parametrize(
    ("overrides", "is_guided"),
    [
        ([], True),
        (["evidence.heatmap=false"], False),
        (["+model.kwargs.has_gradients=false"], False),
    ],
)
def test_the_sets_follow_the_rule_of_the_network(tmp_path, overrides, is_guided):
    row = compute_row(tmp_path, {RED: RED_PATCHES}, "evidence.controls=0", *overrides)
    assert (row["outcome"], row["prediction"], row["guided"]) == ("found", RED, is_guided)
    # The log-odds are 4.95 for the whole image, 0.95 for two patches and 2.95 for three.
    assert (row["evidence"], row["removal"]) == ([5, 6, 9], [5, 6, 9])
    assert row["evidence_probability"] == pytest.approx(
        math.exp(6) / (math.exp(6) + 1 + math.exp(3))
    )
    fills = (row["masking"], row["paired_masking"], row["second_masking"])
    assert fills == ("zero", "black", "mean") and row["second_holds"]
    assert row["removal_prediction"] == GREY and "wrong_class" not in row


def test_explicit_probability_share_disables_the_log_odds_rule_and_paired_fill(tmp_path):
    row = compute_row(tmp_path, {RED: RED_PATCHES}, "evidence.share=0.5")
    assert row["evidence"] == [5, 6]
    assert (row["masking"], row["paired_masking"], row["second_masking"]) == ("zero", None, "black")


def test_the_search_under_donors_finds_the_patches_of_the_class(tmp_path):
    for number in range(4):
        save_image(tmp_path / f"{number}.png", {GREEN: [number]})
    save_image(tmp_path / "red.png", {RED: RED_PATCHES})
    work = build_work(tmp_path, "masking=donors", "evidence.controls=0")
    (ref,) = (ref for ref in work.data.index() if ref.key == "red")
    task = work.compute_rows(work.prepare_image(ref, [], {}), work.expected_rows, {})
    ((row,),) = Engine(work.model).run([task], in_flight=1)
    assert row["status"] == "ok", row["error"]
    assert row["masking"] == "donors" and set(row["evidence"]) <= set(RED_PATCHES)


def test_evidence_must_hold_under_the_less_favourable_fill(tmp_path):
    """Each black patch raises the logit of GREY by 0.1, so three patches fail under black."""
    row = compute_row(tmp_path, {RED: RED_PATCHES}, "+model.kwargs.darkness=-0.1")
    assert set(row["evidence"]) == set(RED_PATCHES)
    assert row["evidence_probability"] == pytest.approx(
        math.exp(8) / (math.exp(8) + 1 + math.exp(3 + 1.2))
    )


def test_a_wrong_class_that_only_just_wins_has_no_evidence(tmp_path):
    patches = {RED: [*RED_PATCHES, 13, 14], GREEN: [0, 1]}
    found = {}
    for definition in ("share", "log_odds_share"):
        settings = ("evidence.controls=1", f"evidence.{definition}=0.5")
        rows = [
            compute_row(tmp_path, patches, *settings, f"evidence.seed={n}") for n in range(8, 12)
        ]
        found[definition] = {r["wrong_class_found"] for r in rows if r.get("wrong_class") == GREEN}
    assert found == {"share": {True}, "log_odds_share": {False}}


@pytest.mark.parametrize("bias", [1.0, 4.0])
def test_the_class_of_the_blank_image_has_evidence_where_the_image_adds_to_it(tmp_path, bias):
    """RED has the log-odds `bias` in every blank image, and each red patch adds 2."""
    model = (*SETTINGS, "model.name=tests.support.colour_network.build_two_class_network")
    row = compute_row(tmp_path, {RED: [5, 6]}, f"+model.kwargs.bias={bias}", model=model)
    assert row["outcome"] == "found" and set(row["evidence"]) <= {5, 6}


def test_the_results_give_the_cause_of_a_failed_heatmap_once(tmp_path, monkeypatch):
    def describe_results(heatmaps):
        monkeypatch.setattr(GradCam, "heatmaps", heatmaps)
        row = compute_row(tmp_path, {RED: RED_PATCHES})
        rows = pa.Table.from_pylist([row, row | {"key": "other"}], SCHEMA)
        summary = summarize_group(rows, "zero", Units(), registry.AggregationOptions())
        return str(list_results(row | summary | {"share": 0.5, "log_odds_share": 0.5}))

    assert describe_results(lambda *_: 1 / 0).count("failed for 2 images (ZeroDivisionError") == 1
    assert "Grad-CAM" not in describe_results(lambda self, model, images, _: 0 * images[:, 0])


def test_a_lack_of_memory_for_the_heatmap_fails_the_row(tmp_path, monkeypatch):
    """A search without the heatmap would give other sets than the same audit on another day."""

    def run_out_of_memory(*arguments):
        raise torch.OutOfMemoryError("CUDA out of memory")

    monkeypatch.setattr(GradCam, "heatmaps", run_out_of_memory)
    row = compute_row(tmp_path, {RED: RED_PATCHES}, is_ok=False)
    assert "memory" in row["error"] and row.get("evidence") is None


@pytest.mark.parametrize(("setting", "size"), [("share=0.9", 3), ("max_size=0.05", 0)])
def test_the_share_and_the_size_limit_are_settings(tmp_path, setting, size):
    row = compute_row(tmp_path, {RED: RED_PATCHES}, f"evidence.{setting}")
    assert len(row.get("evidence", [])) == size
    assert row["outcome"] == ("found" if size else "not_found") and len(row["removal"]) == 3
    assert row["fingerprint"] != compute_row(tmp_path, {RED: RED_PATCHES})["fingerprint"]


def test_the_default_class_has_no_evidence(tmp_path):
    row = compute_row(tmp_path, {RED: [0]})
    assert (row["prediction"], row["outcome"]) == (GREY, "default_class") and "evidence" not in row


def test_another_fill_is_used_where_the_blank_image_gives_the_class(tmp_path):
    """Under black, the logit of GREY is 3 - 16 / 4, and each visible patch adds 1 / 4."""
    row = compute_row(tmp_path, {}, "+model.kwargs.darkness=0.25", "evidence.share=0.5")
    assert (row["prediction"], row["masking"], len(row["evidence"])) == (GREY, "black", 7)
    assert "second_holds" not in row  # Every other fill gives GREY by itself.


def test_black_is_no_second_fill_if_it_equals_zero(tmp_path):
    row = compute_row(tmp_path, {RED: RED_PATCHES}, "model.preprocessing.mean=[0,0,0]")
    assert (row["masking"], row["second_masking"]) == ("zero", "mean")


@pytest.mark.parametrize(("green_patches", "is_found"), [([0], False), ([0, 1], True)])
def test_the_control_finds_a_wrong_class_only_where_it_has_evidence(
    tmp_path, green_patches, is_found
):
    patches = {RED: RED_PATCHES, GREEN: green_patches}
    rows = [
        compute_row(
            tmp_path, patches, "evidence.controls=1", "evidence.share=0.5", f"evidence.seed={seed}"
        )
        for seed in range(8, 12)
    ]
    controls = {row.get("wrong_class"): row.get("wrong_class_found") for row in rows}
    assert controls.pop(GREEN) is is_found and RED not in controls
    assert controls and not any(controls.values())  # The blank image is no evidence of GREY.


def test_a_multi_label_model_is_held_to_its_threshold(tmp_path):
    sigmoid = ("model.output=sigmoid", "+model.kwargs={bias:0,offset:-5}", "evidence.controls=1")
    row = compute_row(tmp_path, {RED: RED_PATCHES}, *sigmoid)
    # Three patches give the log-odds 1, which is less than half of the whole image's 3.
    assert (len(row["evidence"]), len(row["removal"])) == (4, 2)
    assert row["removal_probability"] < 0.5 and row["wrong_class_found"] is False
    assert compute_row(tmp_path, {RED: [0]}, *sigmoid)["outcome"] == "no_prediction"


@pytest.mark.parametrize(("grid", "masking"), [(5, "token_drop"), (4, "zero")])
def test_a_vision_transformer_drops_tokens_where_the_grid_allows_it(tmp_path, grid, masking):
    save_image(tmp_path / "image.png", {})
    model = ("model=timm", "model.name=test_vit", "model.weights=random")
    work = build_work(tmp_path, f"players.grid={grid}", model=model)
    assert work.names["masking"] == masking and not work.uses_heatmap


def test_unsuitable_settings_are_refused_before_the_first_image(tmp_path):
    save_image(tmp_path / "image.png", {})
    with pytest.raises(UsageError, match="not a supported plain Vision Transformer"):
        build_work(tmp_path, "masking=token_drop")
    without_grid = [x for x in SETTINGS if not x.startswith("players.grid=")]
    with pytest.raises(UsageError, match="derived from a heatmap"):
        build_work(tmp_path, "players=saliency_groups", model=without_grid)
