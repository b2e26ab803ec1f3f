"""Check broken, repaired and foreign checkpoints against each kind of baseline."""

import json
import shutil
from pathlib import Path

import pyarrow.parquet as pq
import pytest
import timm
import torch
from timm.models._hub import save_for_hf

from pixel_quorum.audits.findings.search import steps
from pixel_quorum.audits.repair.retests import open_retests, read_checkpoints
from pixel_quorum.core.storage import RunDir
from pixel_quorum.core.storage.parts import METADATA_KEY
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from pixel_quorum.reevaluation import report
from pixel_quorum.reevaluation.predictions import Predictions
from tests.support import paper, pets
from tests.support.commands import run_job_inline

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("one_thread")]
PLUGINS = "plugins=[tests]"
BASELINE = ("pets", *pets.SETTINGS, "model.weights=biased.pth", "out=run", PLUGINS)
CAT, DOG = {"name": "cat", "grass": True}, {"name": "dog"}


@pytest.fixture(autouse=True)
def checkpoints(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(steps, "build_groups", lambda *_: [])
    monkeypatch.setattr(report, "plot_trend", lambda _: "")  # Drawing it takes a second.
    for name, grass in (("biased", 20), ("similar", 20.1), ("repaired", 0)):
        torch.save(pets.network(grass).state_dict(), f"{name}.pth")
    torch.save(pets.network().state_dict() | {"5.weight": torch.zeros(2, 4)}, "broken.pth")


def reevaluate(weights: str, *overrides: str, baseline: str = "run") -> tuple[str, dict[str, dict]]:
    """Return the verdict of a check, and the last quantity of each kind."""
    arguments = (f"baseline={baseline}", "out=nightly", f"model.weights={weights}", PLUGINS)
    ignored = ("tolerance.auc=null", "tolerance.moved=null", "gallery=0")
    status = run_job_inline("reevaluate", *arguments, *ignored, *overrides)
    stored = json.loads(Path("nightly/verdict.json").read_text())
    assert status == {"pass": 0, "regression": 3, "inconclusive": 4}[stored["verdict"]]
    return stored["verdict"], {quantity["kind"]: quantity for quantity in stored["quantities"]}


def promote() -> None:
    run_job_inline("reevaluate", "promote=true", "baseline=main", "out=nightly", PLUGINS)


@pytest.mark.slow
@pytest.mark.parametrize("job", [pytest.param("audit", marks=pytest.mark.slow), "run"])
def test_broken_checkpoint_spares_later_verdicts_and_promotion_keeps_failure_groups(job):
    pets.save_pets(Path("pets"), [CAT] * 24 + [DOG] * 40 + [DOG | {"grass": True}] * 12)
    if job == "audit":
        run_job_inline(job, *BASELINE, "findings.concepts=0", "findings.image_text_model=null")
    else:
        run_job_inline(job, *BASELINE, "methods=[random_0]", "report=false")
        run_job_inline("findings", "out=run", "concepts=0", "image_text_model=null", PLUGINS)
    verdict, broken = reevaluate("broken.pth", "tolerance.flips=null", "stop_early=false")
    assert verdict == "regression"
    assert broken["shortcut"]["mean"] < -0.3
    assert reevaluate("similar.pth")[0] == "pass"

    verdict, repaired = reevaluate("repaired.pth")
    group = repaired["group_accuracy"]
    assert (verdict, group["n"], group["before"], group["now"]) == ("pass", 12, 0, 1)
    promote()
    returned = reevaluate("biased.pth", baseline="main")[1]["group_accuracy"]
    assert (returned["subject"], returned["word"]) == (group["subject"], "regression")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("job", "setting"), [("audit", "findings.enabled=false"), ("run", "methods=[random_0]")]
)
def test_a_baseline_without_a_search_tests_the_accuracy_of_all_images(job, setting):
    pets.save_pets(Path("pets"), [CAT, DOG] * 10)
    shutil.copy("pets/cat/000.png", "pets/cat/copy.png")
    run_job_inline(job, *BASELINE, setting)
    verdict, quantities = reevaluate("similar.pth", "tolerance.flips=null")
    assert (verdict, quantities["accuracy"]["n"]) == ("pass", 21)
    promote()

    with pytest.raises(UsageError):
        reevaluate("missing.pth")
    assert json.loads(Path("nightly/verdict.json").read_text())["verdict"] == "inconclusive"
    for name in ("verdict.md", "verdict.xml", "report/reevaluation.html"):
        assert "missing.pth" in Path("nightly", name).read_text()
    with pytest.raises(UsageError, match="latest checkpoint was not tested"):
        promote()

    Path("pets").rename("moved")
    accuracy = reevaluate("broken.pth", "shards=moved", baseline="main")[1]["accuracy"]
    assert (accuracy["word"], accuracy["mean"], accuracy["n"]) == ("regression", 11 / 21, 21)


@pytest.mark.parametrize(("stored", "used"), [("mixed", "mixed"), ("bf16", "fp32")])
def test_a_check_keeps_the_precision_of_its_baseline_if_it_still_exists(stored, used, monkeypatch):
    pets.save_pets(Path("pets"), [CAT, DOG])
    run_job_inline(
        "run", *BASELINE, "methods=[random_0]", f"engine.precision={stored}", "report=false"
    )
    monkeypatch.setattr("pixel_quorum.core.components.run_settings.PRECISIONS", ("fp32", "mixed"))
    reevaluate("similar.pth")
    (settings,) = RunDir("nightly", CURVES).read_stored_settings()
    assert settings.precision == used
    assert ("precision" in settings.model_facts) == (used == "mixed")


def test_a_bare_checkpoint_gets_the_crop_that_its_baseline_has_recorded():
    pets.save_pets(Path("pets"), [CAT, DOG])
    recorded = {"img_size": 48, "crop_pct": 0.875, "mean": [0.5] * 3, "std": [0.5] * 3}
    recorded["interpolation"] = "bilinear"
    torch.save({"state_dict": pets.network().state_dict(), "args": recorded}, "recorded.pth")
    model = [setting for setting in pets.SETTINGS if "preprocessing" not in setting]
    settings = ("model.weights=recorded.pth", "findings.enabled=false", "out=run", PLUGINS)
    run_job_inline("audit", "pets", *model, *settings)
    reevaluate("similar.pth")
    (provenance,) = open_retests("nightly").read_all_metadata()
    geometry = [provenance["preprocessing"][key] for key in ("input_size", "crop_pct", "crop_mode")]
    assert geometry == [[3, 48, 48], 0.875, "center"]


def save_timm_folder(folder: str, names: list[str]) -> None:
    network = timm.create_model("test_resnet", num_classes=len(names))
    mean = (0.25 if folder == "v1" else 0.75,) * 3
    network.pretrained_cfg |= {"input_size": (3, 32, 32), "mean": mean}
    save_for_hf(network, folder, model_config={"label_names": names}, safe_serialization=True)


def save_transformers_folder(folder: str, names: list[str]) -> None:
    transformers = pytest.importorskip("transformers")
    config = transformers.ResNetConfig(
        embedding_size=8, hidden_sizes=[8], depths=[1], id2label=dict(enumerate(names))
    )
    transformers.ResNetForImageClassification(config).save_pretrained(folder)
    if folder == "v1":
        transformers.ViTImageProcessor(size=32, image_mean=[0.25] * 3).save_pretrained(folder)


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize(
    ("save", "mean"), [(save_timm_folder, 0.75), (save_transformers_folder, 0.25)]
)
def test_a_saved_folder_gets_its_own_or_the_baselines_mean_and_needs_its_classes(save, mean):
    pets.save_pets(Path("pets"), [CAT, DOG])
    for folder in ("v1", "v2"):
        save(folder, ["cat", "dog", "fox"])
    run_job_inline(
        "audit", "pets", "model=v1", "players.grid=2", "findings.enabled=false", "out=run"
    )
    reevaluate("v2")
    (tested,) = read_checkpoints("nightly")
    assert tested.weights != tested.baseline
    (provenance,) = open_retests("nightly").read_all_metadata()
    assert provenance["preprocessing"]["mean"] == [mean] * 3

    for names, message in (
        (["cat", "dog"], "has 2 classes, but the baseline has 3"),
        (["cat", "dog", "fox", "owl"], "has 4 classes, but the baseline has 3"),
        (["cat", "fox", "dog"], "output 1 is 'fox' instead of 'dog'"),
    ):
        save("v3", names)
        with pytest.raises(UsageError, match=message):
            reevaluate("v3")


@pytest.mark.slow
def test_a_checkpoint_without_names_gets_the_classes_of_a_baseline_of_curves(without_report):
    pets.save_pets(Path("pets"), [CAT, DOG] * 10)
    Path("pets/cat").rename("pets/tabby")  # The folders no longer have the order of the outputs.
    torch.save({"state_dict": torch.load("biased.pth"), "classes": ["tabby", "dog"]}, "biased.pth")
    run_job_inline(
        "run", "report=false", *BASELINE, "methods=[random_0]", "metrics=[regions,average_drop]"
    )
    verdict, quantities = reevaluate("similar.pth")
    assert verdict != "regression"
    assert quantities["accuracy"]["mean"] == 0
    assert reevaluate("broken.pth")[0] == "regression"


@pytest.mark.slow
@pytest.mark.parametrize("names", [None, ["Cat, Tabby", "Dog"]])
def test_a_check_scores_the_same_boxes_whatever_its_checkpoint_calls_the_classes(
    without_report, names
):
    pets.save_pets(Path("pets"), [CAT] * 4 + [DOG] * 4)
    # Only the baseline's names tell that a tabby is a cat, and so which box of a cat counts.
    boxes = Path("pets/boxes.csv").read_text().replace(",cat,", ",tabby,")
    other_boxes = [f"cat/{number:03}.png,dog,0,0,32,6\n" for number in range(4)]
    Path("pets/boxes.csv").write_text("".join([boxes, *other_boxes]))
    weights = torch.load("biased.pth")
    torch.save({"state_dict": weights, "classes": ["cat, tabby", "dog"]}, "biased.pth")
    run_job_inline(
        *("run", "report=false", *BASELINE, "dataset.boxes=pets/boxes.csv"),
        *("methods=[saliency]", "metrics=[regions,energy]"),
    )
    for baseline in ("run", "main"):  # A promoted check passes the names on.
        weights["5.bias"] += 1  # This gives other rows with the same predictions.
        torch.save({"state_dict": weights, "classes": names} if names else weights, "new.pth")
        arguments = (f"baseline={baseline}", "out=nightly", "model.weights=new.pth", PLUGINS)
        assert run_job_inline("reevaluate", *arguments, "gallery=0") == 0
        quantities = json.loads(Path("nightly/verdict.json").read_text())["quantities"]
        energies = [entry for entry in quantities if entry["kind"] == "energy"]
        assert energies
        assert {(entry["n"], round(entry["mean"], 6)) for entry in energies} == {(8, 0)}
        promote()


def scale_logits(factor: float) -> None:
    """Write `new.pth`, which makes the same predictions as `first.pth` with another confidence."""
    weights = torch.load("first.pth")
    torch.save(weights | {x: factor * weights[x] for x in ("5.weight", "5.bias")}, "new.pth")


@pytest.mark.slow
@pytest.mark.parametrize("points", ["null", "1"])
def test_only_a_collapse_of_the_confidence_is_a_regression(without_report, points):
    paper.create_project(10)
    paper.run("methods=[saliency]", f"curve_points={points}")
    paper.promote()
    for factor, causes in ((5, []), (0.6, []), (0.05, ["lost_confidence"])):
        scale_logits(factor)
        _, tested = paper.check("new.pth")
        assert [x["kind"] for x in tested if x["word"] == "regression"] == causes
    (lost,) = (x for x in tested if x["kind"] == "lost_confidence")
    assert lost["mean"] == pytest.approx(1 - (lost["now"] - 0.5) / (lost["before"] - 0.5))


def forget_number_of_classes(part: Path) -> None:
    """Remove `n_classes` from a result file's metadata, because the first releases lack it."""
    table = pq.read_table(part)
    provenance = json.loads(table.schema.metadata[METADATA_KEY])
    del provenance["n_classes"]
    pq.write_table(table.replace_schema_metadata({METADATA_KEY: json.dumps(provenance)}), part)


def test_a_collapse_is_found_against_a_baseline_of_the_first_releases(without_report):
    paper.create_project(10)
    paper.run("methods=[saliency]")
    for part in Path("run/results").glob("*.parquet"):
        forget_number_of_classes(part)
    paper.promote()
    scale_logits(0.05)
    status, tested = paper.check("new.pth")
    assert status == 3
    assert [x["kind"] for x in tested if x["word"] == "regression"] == ["lost_confidence"]


@pytest.mark.parametrize("older", [0, -1])
def test_a_part_of_the_first_releases_hides_nothing_that_another_part_has_stored(older):
    paper.create_project(2)
    paper.run("methods=[saliency]", "report=false")
    paper.run("methods=[random_0]", "report=false")
    forget_number_of_classes(sorted(Path("run/results").glob("*.parquet"))[older])
    run = RunDir("run", CURVES)
    assert Predictions.read(run, run.index_stored_settings()).stored.n_classes == 2
