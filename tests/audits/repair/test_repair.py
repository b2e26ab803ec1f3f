"""Repair a hand-made network that takes grass for class 0, and retest later checkpoints."""

import json
import re
import shutil
from collections import Counter
from pathlib import Path

import pytest
import torch
import webdataset

import pixel_quorum
from pixel_quorum.audits.findings.search import steps
from pixel_quorum.audits.repair.balanced_fit import BalancedSearch
from pixel_quorum.audits.repair.cross_fitting import Candidate
from pixel_quorum.audits.repair.layer import Layer
from pixel_quorum.audits.repair.plan import get_class, plan_images
from pixel_quorum.errors import UsageError
from tests.audits.findings.test_concepts import write_dataset
from tests.audits.repair.support import colour_network
from tests.support.commands import run_job_inline
from tests.support.wandb_files import read_wandb_run

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("one_thread")]
PLUGINS = "plugins=[tests]"
CONTEXT = "findings=[context-0]"


@pytest.fixture(autouse=True, scope="module")
def inline_and_without_cues():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(steps, "build_groups", lambda *_: [])
        yield


def search(folder: Path, weights: dict, kwargs: str = "{}") -> Path:
    """Evaluate 80 images with some weights, look for findings, and return the run directory."""
    tar, out = write_dataset(folder)["shards"], folder / "run"
    torch.save(weights, folder / "original.pth")
    run_job_inline(
        *("run", "report=false", tar, "dataset.image=png", "model=module", f"out={out}", PLUGINS),
        *("model.name=tests.audits.repair.support.colour_network", f"+model.kwargs={kwargs}"),
        f"model.weights={folder / 'original.pth'}",
        "+model.preprocessing={input_size:[3,32,32],mean:[0.5,0.5,0.5],std:[0.5,0.5,0.5],crop_pct:1.0}",
        *("players.grid=2", "methods=[random_0]", "dataset.identity=none"),
    )
    run_job_inline("findings", f"out={out}", "concepts=2", "duplicates=false", PLUGINS)
    return out


@pytest.fixture(scope="module")
def out(tmp_path_factory) -> Path:
    return search(tmp_path_factory.mktemp("grass"), colour_network().state_dict())


@pytest.fixture(scope="module")
def repaired(out):
    assert (
        run_job_inline(
            "repair", f"out={out}", CONTEXT, PLUGINS, "tracking=offline", "tracking.private=false"
        )
        == 4
    )
    return pixel_quorum.load_repair(out)


def test_the_reported_rates_are_those_of_the_saved_weights(out, repaired):
    samples = webdataset.WebDataset(str(out.parent / "toy.tar"), shardshuffle=False).decode()
    strengths = torch.tensor(
        [sample["json"]["strength"] for sample in samples if sample["cls"] == 0]
    )
    grass_n3 = torch.zeros(len(strengths), 3)
    grass_n3[:, 1] = ((127 + strengths) / 127.5 - 1) * 15 / 16
    for column, file in (("before", out.parent / "original.pth"), ("after", repaired.weights)):
        network = colour_network()
        network.load_state_dict(torch.load(file))
        rate = float((network[-1](grass_n3).argmax(1) == 0).float().mean())
        assert repaired.numbers[f"context-0/alone/{column}"] == pytest.approx(rate)
    numbers = repaired.numbers
    assert numbers["context-0/alone/before"] > 0.3 and numbers["context-0/alone/after"] == 0
    assert numbers["accuracy/after"] == numbers["recall/0/after"] == 1
    text = " ".join(str(repaired).split())
    assert "no longer detectable" in text and "The control is" in text
    page = (out / "repairs/1/report/index.html").read_text()
    assert "no longer detectable" in page and page.count("<small>its control") == 3
    (logged,) = out.glob("wandb/offline-run-*")
    assert "context_0/alone/after_high" in json.dumps(read_wandb_run(logged)["state"])


def test_a_cost_that_few_images_cannot_rule_out_leaves_the_repair_undecided(repaired):
    assert repaired.mistakes == {"images": 80, "before": 0, "corrected": 0, "introduced": 0}
    assert repaired.decision == "undecided" and repaired.images_needed > 300
    assert "may have fallen by up to 3.4 points" in " ".join(repaired.summary)


def test_skipping_an_unreadable_newer_repair_gives_a_warning(repaired, tmp_path, caplog):
    for number in "12":
        shutil.copytree(repaired.directory, tmp_path / "repairs" / number)
    assert pixel_quorum.load_repair(tmp_path).directory.endswith("2") and not caplog.text
    (tmp_path / "repairs/2/repair.json").write_text('{"status": "repaired"}')
    assert pixel_quorum.load_repair(tmp_path).directory.endswith("1")
    assert "repairs/2/repair.json is damaged" in caplog.text


def test_no_image_and_no_partner_serves_two_folds(out):
    stored = pixel_quorum.load_findings(out, plugins=["tests"])
    plan = plan_images(stored, [stored.find("context-0")], [], 12)
    assert len({image.record.content for image in plan}) == len(plan)
    assert sum(image.is_sampled for image in plan) == 12
    folds = Counter(image.fold for image in plan if get_class(image.record) == 0)
    assert folds == dict.fromkeys(range(4), 10)
    for image in plan:
        for edit in image.edits:
            assert plan[edit.donor].fold == plan[edit.host].fold == image.fold


def test_a_repeated_repair_computes_nothing_and_another_overwrites_nothing(out, repaired, capsys):
    weights = Path(repaired.weights).read_bytes()
    run_job_inline("repair", f"out={out}", CONTEXT, PLUGINS)
    assert "nothing to compute" in capsys.readouterr().out and not (out / "repairs/2").exists()
    run_job_inline("repair", f"out={out}", CONTEXT, PLUGINS, "tolerance.recall=0.2")
    assert pixel_quorum.load_repair(out).directory.endswith("2")
    assert Path(repaired.weights).read_bytes() == weights
    with pytest.raises(UsageError, match="never overwrites"):
        run_job_inline("repair", f"out={out}", CONTEXT, PLUGINS, f"to={out.parent}")


def test_the_output_names_the_next_command_and_no_internal_selection(tmp_path, capsys):
    out = search(tmp_path, colour_network().state_dict())
    advice = " ".join(capsys.readouterr().out.split())
    assert f"pixel-quorum repair out={out} 'field=<folder of those images>'" in advice
    assert "too few to decide a repair" in advice and CONTEXT not in advice

    arguments = (f"baseline={out}", f"out={tmp_path / 'nightly'}", "tolerance.auc=null", PLUGINS)
    run_job_inline("reevaluate", *arguments, "gallery=0")
    checked = (
        (tmp_path / "nightly/report/reevaluation.html").read_text().partition('id="images"')[0]
    )
    assert "context-0: When the object is hidden" in checked
    key_lists = {Path(path).name for path in re.findall(r"dataset\.keys=([^\s,)]+)", checked)}
    assert key_lists == {"pinned.txt"}


def test_unusable_requests_name_their_cause(out, tmp_path):
    concepts = pixel_quorum.load_findings(out, plugins=["tests"]).concepts
    object_id = next(concept.id for concept in concepts if concept.role == "object")
    for argument, message in (
        ("findings=[context-9]", "findings=context-9: No finding or concept has this ID"),
        ("groups=[camera]", "no such column. Their columns are strength"),
        ("groups=[strength]", "the limit is 50"),
        (f"findings=[{object_id}]", "is the object itself"),
    ):
        with pytest.raises(UsageError, match=message):
            run_job_inline("repair", f"out={out}", argument, PLUGINS)
    with pytest.raises(UsageError, match="no finished search"):
        run_job_inline("repair", f"out={tmp_path}", CONTEXT)
    with pytest.raises(UsageError, match="holds no repair"):
        pixel_quorum.load_repair(tmp_path)


def test_a_repair_is_refused_if_the_shortcut_is_all_that_the_features_show(tmp_path):
    weights = colour_network(grass=8, red=0).state_dict()
    weights["5.weight"][1] = weights["0.weight"][2] = 0
    out = search(tmp_path, weights)
    assert run_job_inline("repair", f"out={out}", CONTEXT, PLUGINS) == 3
    refused = pixel_quorum.load_repair(out)
    assert refused.status == "refused" and "leaves most of the shortcut" in str(refused)
    assert refused.weights is None and not list(out.rglob("*.pth"))
    torch.save(colour_network().state_dict(), tmp_path / "original.pth")
    with pytest.raises(UsageError, match="weights have changed"):
        run_job_inline("repair", f"out={out}", CONTEXT, PLUGINS)


def test_a_repair_that_costs_more_than_a_tolerance_is_refused(out, tmp_path, monkeypatch):
    def never_predict_class_0(fit, *_):
        weight_KD, bias_K = fit.original
        yield Candidate("balanced", 1), Layer(weight_KD, bias_K - torch.tensor([100, 0]))

    monkeypatch.setattr(BalancedSearch, "iter_candidates", never_predict_class_0)
    arguments = ("repair", f"out={out}", CONTEXT, PLUGINS, f"to={tmp_path}", "tolerance.recall=1")
    assert run_job_inline(*arguments, "tolerance.accuracy=0.49") == 3 and not list(
        tmp_path.glob("*.pth")
    )
    assert "accuracy falls by 50.0 points on 80 images" in str(pixel_quorum.load_repair(tmp_path))
    for limit, is_below_one_image in ((0.01, True), (0.0125, False)):
        assert run_job_inline(*arguments, f"tolerance.accuracy={limit}") == 3
        text = " ".join(str(pixel_quorum.load_repair(tmp_path)).split())
        assert f"allows a fall of only {100 * limit:.1f} points" in text
        assert ("losing a single image" in text) == is_below_one_image
    assert run_job_inline(*arguments, "tolerance.accuracy=0.5") == 3
    assert "because the worst group loses" in str(pixel_quorum.load_repair(tmp_path))


def test_a_model_without_a_linear_end_gets_training_images(tmp_path):
    out = search(tmp_path, colour_network().state_dict(), "{doubled:true}")
    assert run_job_inline("repair", f"out={out}", CONTEXT, PLUGINS) == 0
    result = pixel_quorum.load_repair(out)
    assert result.status == "exported" and "single linear layer" in str(result)
    seen = Counter()
    for sample in webdataset.WebDataset(list(result.shards), shardshuffle=False).decode("rgb8"):
        red, green, blue = (sample["png"] > 140).any((0, 1))
        assert (red, blue) == (sample["cls"] == 0, sample["cls"] == 1)
        seen[sample["cls"], bool(green)] += 1
    assert seen == {(0, False): 20, (1, True): 20}  # Grass no longer says anything about class 0.


def test_reevaluation_fails_if_a_shortcut_grows_or_returns(out, repaired, tmp_path):
    check_out = tmp_path / "nightly"
    settings = (f"baselines={tmp_path / 'baselines'}", PLUGINS, "tolerance.auc=null", "gallery=0")
    settings += ("accept=regression",)  # The repair may cost accuracy on these biased images.

    def check(baseline, weights, *overrides: str) -> dict:
        arguments = (f"baseline={baseline}", f"out={check_out}", f"model.weights={weights}")
        status = run_job_inline("reevaluate", *arguments, *settings, *overrides)
        verdict = json.loads((check_out / "verdict.json").read_text())
        assert status == {"pass": 0, "regression": 3, "inconclusive": 4}[verdict["verdict"]]
        return {quantity["subject"]: quantity for quantity in verdict["quantities"]}[
            "context-0, alone"
        ]

    original, stronger = out.parent / "original.pth", tmp_path / "stronger.pth"
    torch.save(colour_network(grass=8).state_dict(), stronger)
    same = check(out, original)
    assert (same["word"], same["mean"], same["n"]) == ("pass", 0, 40)
    assert check(out, stronger)["word"] == "regression"
    shutil.copy(repaired.weights, tmp_path / "latest.pth")
    lost = check(out, tmp_path / "latest.pth")
    assert lost["word"] == "pass" and lost["mean"] < -0.3
    run_job_inline("reevaluate", "promote=true", "baseline=main", f"out={check_out}", *settings)
    assert check(out, original)["word"] == "regression"  # It is as strong as in the baseline.

    # The promoted model has no findings of its own, and its file is overwritten.
    shutil.copy(original, tmp_path / "latest.pth")
    (tmp_path / "moved").mkdir()
    moved = (out.parent / "toy.tar").rename(tmp_path / "moved" / "toy.tar")
    shutil.rmtree(check_out / "shortcuts" / "repair_rows")
    try:
        returned = check("main", tmp_path / "latest.pth", f"shards={moved}")
    finally:
        moved.rename(out.parent / "toy.tar")
    assert returned["word"] == "regression" and returned["mean"] == pytest.approx(-lost["mean"])
