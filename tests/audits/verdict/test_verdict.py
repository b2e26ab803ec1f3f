"""The verdict of `pixel-quorum audit` on networks whose rule is known."""

import json
import shutil
from pathlib import Path

import pyarrow.parquet as pq
import pytest
from PIL import Image, ImageEnhance

from pixel_quorum.errors import RunError
from pixel_quorum.runtime.run.session import RunSession
from tests.support import pets
from tests.support.commands import run_job_inline

pytestmark = pytest.mark.slow

QUICK = ("findings.concepts=0", "findings.groups=1")


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)


def audit(*settings: str, dataset: str = "pets", with_evidence: bool = False) -> dict:
    settings += ("out=run", f"evidence.enabled={with_evidence}")
    assert run_job_inline("audit", dataset, *pets.SETTINGS, *settings) == 0
    return read_verdict()


def read_verdict() -> dict:
    verdict = json.loads(Path("run/report/verdict.json").read_text())
    return verdict | {"text": " ".join(verdict["text"].split())}


def save_pets_on_grass(**options) -> None:
    """Save 40 cats on grass, 8 dogs on grass, and 52 dogs on grey ground."""
    cats = [{"name": "cat", "grass": True}] * 40
    dogs = [{"name": "dog", "grass": number < 8} for number in range(60)]
    pets.save_pets(Path("pets"), cats + dogs, **options)


@pytest.fixture(scope="module")
def audited_folder(tmp_path_factory) -> Path:
    """Audit a model that follows the grass, without evidence, for several tests."""
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder := tmp_path_factory.mktemp("audited"))
        save_pets_on_grass()
        audit("model.kwargs.grass=20", *QUICK)
    return folder


@pytest.fixture
def audited_project(project, audited_folder) -> None:
    shutil.copytree(audited_folder, ".", dirs_exist_ok=True)


@pytest.mark.usefixtures("audited_project")
def test_a_context_that_causes_mistakes_is_tied_to_them_and_gives_their_group():
    verdict = read_verdict()
    assert (verdict["accuracy"], verdict["accuracy_n"]) == (0.92, 100)
    assert {entry["class"]: entry["accuracy_count"] for entry in verdict["classes"]} == {
        "cat": 40,
        "dog": 52,
    }
    (confusion,) = verdict["confusions"]
    assert (confusion["label"], confusion["prediction"], confusion["count"]) == ("dog", "cat", 8)

    finding = verdict["findings"][0]
    counts = [finding[name] for name in ("mistakes", "right_without", "right_with_control")]
    assert (finding["id"], finding["impact"], counts) == ("context-0", "cause", [8, 8, 0])
    (group,) = verdict["failure_groups"]
    assert (group["kind"], group["class"]) == ("context", "dog")
    assert sorted(key for _, key in group["images"]) == [f"dog/{n:03}" for n in range(40, 48)]
    assert "pixel-quorum repair out=run 'findings=[context-0]' 'plugins=[tests]'" in verdict["text"]
    assert Path("run/tables/mistakes.csv").read_text().count("dog,cat") == 8


def test_a_context_that_causes_no_mistake_is_called_a_risk():
    save_pets_on_grass()
    verdict = audit("model.kwargs.grass=8", *QUICK)
    assert verdict["accuracy"] == 1 and not verdict["failure_groups"]
    impacts = {entry["id"]: entry["impact"] for entry in verdict["findings"]}
    assert "context-0" in impacts and set(impacts.values()) == {"risk"}
    assert "No mistake here was traced to it, but it is a risk" in verdict["text"]
    assert "hides pixels with the mean colour" in Path("run/report/index.html").read_text()


def test_a_mark_that_flips_less_than_half_of_the_other_class_is_a_finding():
    cats = [{"name": "cat", "stamp": number < 40} for number in range(50)]
    dogs = [{"name": "dog", "side": (6, 7, 10, 10, 10)[number % 5]} for number in range(60)]
    pets.save_pets(Path("pets"), cats + dogs, with_boxes=False)
    (finding,) = audit("model.kwargs.stamp=13", "findings.concepts=0")["findings"]
    assert finding["cue"] == "mark" and 0.3 < finding["put"] < 0.5 and finding["put_control"] == 0


def test_without_boxes_the_context_is_not_tested_and_nothing_claims_that_there_is_none():
    save_pets_on_grass(with_boxes=False)
    verdict = audit(*QUICK)
    assert [entry["class"] for entry in verdict["contexts_not_tested"]] == ["cat", "dog"]
    assert "was not tested. The images have less than 64 pixels a side." in verdict["text"]
    assert "No shortcut was found" not in Path("run/report/index.html").read_text()


def test_without_labels_the_verdict_says_what_it_cannot_tell():
    save_pets_on_grass(with_boxes=False)
    verdict = audit(*QUICK, dataset="pets/dog")
    assert verdict["accuracy"] is None and verdict["images"] == 60
    assert "cannot tell the accuracy" in verdict["text"]
    assert verdict["decision"] == "undecided"
    assert verdict["checks"]["failure_groups"]["reason"] == "No image has a label."


def test_a_column_of_a_list_gives_a_group_and_stays_text():
    save_pets_on_grass(with_boxes=False)
    lines = [
        f"{path},{path.parent.name},{'<b>lawn' if int(path.stem) < 48 else 'yard'}"
        for path in sorted(Path("pets").rglob("*.png"))
    ]
    Path("list.csv").write_text("\n".join(["path,label,site", *lines]))
    (group,) = audit("model.kwargs.grass=20", *QUICK, dataset="list.csv")["failure_groups"]
    assert group["statement"].startswith("Images of “dog” with site = <b>lawn: 8 of 8 are wrong")
    assert "<b>lawn" not in Path("run/report/index.html").read_text()


def test_copies_are_listed_and_count_once():
    pets.save_pets(Path("first"), [{"name": "cat", "grass": True}, {"name": "dog"}] * 3)
    for path in Path("first").rglob("*.png"):
        Path("pets", path.parent.name).mkdir(parents=True, exist_ok=True)
        for copy in range(8):
            image = ImageEnhance.Brightness(Image.open(path)).enhance(1 + copy / 100)
            image.save(f"pets/{path.parent.name}/{path.stem}-{copy}.png")
    verdict = audit(*QUICK, with_evidence=True)
    assert sorted(map(len, verdict["duplicates"])) == [8] * 6
    assert verdict["accuracy_low"] == pytest.approx(0.61, abs=0.005)  # Wilson's bound for 6 of 6.
    (summary,) = pq.read_table("run/audit.parquet").to_pylist()
    assert summary["accuracy_low"] == verdict["accuracy_low"]
    assert len(Path("run/tables/duplicates.csv").read_text().splitlines()) == 1 + 48
    assert audit(*QUICK, "findings.duplicates=false")["accuracy_low"] > 0.9


def test_the_verdict_is_stored_before_the_first_image_gets_its_evidence(monkeypatch, capsys):
    save_pets_on_grass()
    first_images = []

    def stop(session, *_):
        first_images.extend(session.first_images)
        raise RunError("The run was stopped.")

    monkeypatch.setattr(RunSession, "complete_after_preview", stop)
    with pytest.raises(RunError):
        audit("model.kwargs.grass=20", *QUICK, with_evidence=True)
    assert "The model is right on 92.0% [85.0, 95.9] of 100 images" in capsys.readouterr().out
    assert "right on 92.0%" in Path("run/report/index.html").read_text()
    assert sorted(first_images) == [
        tuple(name) for name in read_verdict()["confusions"][0]["images"]
    ]


@pytest.mark.usefixtures("audited_project")
def test_the_misclassified_images_are_handed_to_the_workers_first(monkeypatch):
    compute, keys = RunSession.compute, []

    def record_order(session, run, worklist, preview=None):
        if run.study.name != "audit":
            return compute(session, run, worklist)
        keys.extend(worklist.get_shard_and_key(image)[1] for image in worklist.images)
        raise RunError("The run was stopped.")

    monkeypatch.setattr(RunSession, "compute", record_order)
    with pytest.raises(RunError):
        audit("model.kwargs.grass=20", *QUICK, with_evidence=True)
    assert (
        sorted(keys[:8]) == [f"dog/{n:03}" for n in range(40, 48)]
        and len(set(keys)) == len(keys) == 100
    )


def test_without_the_search_the_verdict_still_gives_the_accuracy():
    save_pets_on_grass()
    verdict = audit("model.kwargs.grass=20", "findings.enabled=false", with_evidence=True)
    assert verdict["accuracy"] == 0.92 and "Shortcuts were not looked for." in verdict["text"]
    assert verdict["checks"]["failure_groups"]["status"] == "not_tested"


@pytest.mark.usefixtures("audited_project")
def test_the_verdict_opens_without_the_images_and_warns_once(caplog):
    before = audit("model.kwargs.grass=20", *QUICK, "plugins=[tests]", with_evidence=True)
    shutil.rmtree("pets")
    assert run_job_inline("aggregate", "out=run", "plugins=[tests]") == 0
    assert caplog.text.count("Example images that cannot be read are left out") == 1
    after = read_verdict()
    assert after["accuracy"] == before["accuracy"]
    assert after["failure_groups"][0]["images"] == before["failure_groups"][0]["images"]


def test_a_stamp_gives_a_failure_group_and_is_not_reported_again_as_the_edge():
    cats = [{"name": "cat", "stamp": number < 26} for number in range(40)]
    dogs = [{"name": "dog", "stamp": number < 10} for number in range(50)]
    pets.save_pets(Path("pets"), cats + dogs, with_boxes=False)
    quick = ("findings.concepts=0", "findings.groups=4")
    verdict = audit("model.kwargs.stamp=30", *quick)
    (group,) = verdict["failure_groups"]
    findings = {finding["id"]: finding for finding in verdict["findings"]}
    assert findings[group["attribute"]]["stress_added"] == 0 and "edge-0" not in findings
    assert sorted(key for _, key in group["images"]) == [f"dog/{n:03}" for n in range(40, 50)]
