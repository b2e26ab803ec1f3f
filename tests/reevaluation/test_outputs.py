"""A night says little in the terminal, and all of its outputs give the same numbers."""

import csv
import json
import re
from pathlib import Path

import numpy as np
import pytest
import torch

from pixel_quorum.audits.findings.search import steps
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from pixel_quorum.reevaluation import report
from pixel_quorum.runtime.tracking.metadata import sanitize_name
from tests.runtime.tracking.test_staged_files import server, upload  # noqa: F401
from tests.support import pets
from tests.support.commands import DEFAULT_METRICS, run_job_inline
from tests.support.wandb_files import read_wandb_runs

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("one_thread")]
BASELINE = ("pets", *pets.SETTINGS, "model.weights=biased.pth", "out=run", "plugins=[tests]")
CAT, DOG = {"name": "cat", "grass": True}, {"name": "dog"}
PROGRESS = re.compile(r".* rows are there; .*|.* \.\.\.|\d+ images in .*")
METHODS = {"gradcam": "Grad-CAM", "moxi_fast": "MoXI (fast)", "moxi_robust": "MoXI (robust)"}


@pytest.fixture(autouse=True)
def checkpoints(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(report, "plot_trend", lambda _: "")
    for name, grass in (("biased", 20), ("similar", 20.1), ("repaired", 0)):
        torch.save(pets.network(grass).state_dict(), f"{name}.pth")
    torch.save(pets.network().state_dict() | {"5.weight": torch.zeros(2, 4)}, "broken.pth")


def run_baseline(*settings: str) -> None:
    """The baseline takes the three dogs on grass for cats, so it is right on 17 of 20 images."""
    pets.save_pets(Path("pets"), [CAT] * 10 + [DOG] * 7 + [DOG | {"grass": True}] * 3)
    assert run_job_inline("run", *BASELINE, "report=false", *settings) == 0


def check(capsys, weights: str, *settings: str) -> list[str]:
    """Return the lines that a night prints besides its progress."""
    capsys.readouterr()
    arguments = ("baseline=run", "out=night", f"model.weights={weights}.pth", "plugins=[tests]")
    run_job_inline("reevaluate", *arguments, "gallery=0", *settings)
    return [line for line in capsys.readouterr().out.splitlines() if not PROGRESS.fullmatch(line)]


def average_rows(out: str) -> dict[tuple[str, str, str], float]:
    """Return the plain mean of each method, metric and objective."""
    values: dict[tuple[str, str, str], list[float]] = {}
    for row in RunDir(out, CURVES).read(None).to_pylist():
        metric = "regions" if row["curve_masking"] == "zero" else "imputed"
        values.setdefault((row["method"], metric, row["objective"]), []).append(row["value"])
    return {key: float(np.mean(own)) for key, own in values.items()}


@pytest.mark.slow
def test_a_sound_night_is_short_and_all_its_outputs_agree(capsys):
    run_baseline(DEFAULT_METRICS)
    lines = check(capsys, "repaired", "tracking=offline")
    assert len(lines) <= 15 and lines[-1].startswith("report: ")
    verdict = json.loads(Path("night/verdict.json").read_text())
    (run,) = read_wandb_runs("night")
    logged, markdown = run["state"]["summary"], Path("night/verdict.md").read_text()
    page = Path("night/report/reevaluation.html").read_text()
    assert verdict["verdict"] == logged["verdict"] == "pass"
    assert "[ASSUMED" in page and "ASSUMED" not in " ".join(lines)
    assert verdict["flips"] == logged["flips"] == pytest.approx(3 / 20)
    assert logged["accuracy_loss"] == pytest.approx(-3 / 20)

    sides = average_rows("run"), average_rows("night")
    drift = list(csv.DictReader(Path("night/drift.csv").read_text().splitlines()))
    assert len(verdict["means"]) == len(drift) == len(sides[0]) == 16
    for mean in verdict["means"]:
        method, metric, objective = key = mean["method"], mean["metric"], mean["objective"]
        expected = pytest.approx([side[key] for side in sides])
        name = f"{objective}/{method}_{metric}/{mean['measure']}"
        assert [mean["before"], mean["now"]] == expected
        assert [logged[f"{name}_before"], logged[name]] == expected
        assert [[float(row["against_value"]), float(row["value"])] for row in drift].count(expected)

    quantities = {(x["kind"], x["subject"]): x for x in verdict["quantities"]}
    shown = {("accuracy", ""): ("accuracy", "accuracy", [17 / 20, 1])}
    for method, title in METHODS.items():
        for metric in ("regions", "imputed"):
            measure = quantities[metric, method]["measure"]
            gaps = [x[method, metric, "insertion"] - x[method, metric, "deletion"] for x in sides]
            shown[metric, method] = f"{title}: {measure}", f"{metric}/{method}/{measure}", gaps
    for key, (title, name, values) in shown.items():
        cells = [title, *(f"{value:z.3f}" for value in values), "pass"]
        assert [quantities[key]["before"], quantities[key]["now"]] == pytest.approx(values)
        keys = [sanitize_name("key", f"{name}{ending}") for ending in ("_before", "")]
        assert [logged[own] for own in keys] == pytest.approx(values)
        curves = [
            " to ".join(f"{side[key[1], key[0], objective]:.3f}" for side in sides)
            for objective in ("insertion", "deletion")
            if key[1]
        ]
        assert [*cells, *curves] in [re.split(" {2,}", line) for line in lines]
        assert " | ".join(cells) in markdown and "<td>".join(cells) in page


def test_a_night_that_stops_early_is_short_and_prints_the_accuracy(capsys):
    run_baseline("methods=[gradcam]")
    lines = check(capsys, "broken", "tracking=disabled", "label_check=skip")
    assert len(lines) <= 15 and "the methods were not run" in " ".join(lines)
    rows = [re.split(" {2,}", line) for line in lines]
    # Ten new mistakes against three corrected ones may be chance, but the lost class is not.
    assert ["accuracy", "0.850", "0.500", "inconclusive"] in rows
    assert ["class_accuracy: cat (0)", "1.000", "0.000", "regression"] in rows


@pytest.mark.slow
def test_a_sound_night_after_an_audit_is_short_and_repeats_no_note(capsys, monkeypatch):
    monkeypatch.setattr(steps, "build_groups", lambda *_: [])
    pets.save_pets(Path("pets"), [CAT] * 24 + [DOG] * 40 + [DOG | {"grass": True}] * 12)
    run_job_inline("audit", *BASELINE, "findings.concepts=0", "findings.image_text_model=null")
    first, second = (check(capsys, name, "label_check=skip") for name in ("similar", "repaired"))
    assert max(len(first), len(second)) <= 15 and "pass: " in " ".join(second)
    assert "audit says" in first[0] and "audit says" not in " ".join(second)
    assert any(re.fullmatch(r"shortcut: context-0.* 1.000 +0.000 +pass", line) for line in second)


@pytest.mark.slow
def test_the_nights_form_one_history_before_and_after_an_upload(capsys, server):  # noqa: F811
    run_baseline("methods=[gradcam]")
    settings = ("tracking=offline", "label_check=skip")
    check(capsys, "similar", *settings, "model.label=monday")
    assert upload("night") == (1, 0)
    check(capsys, "broken", *settings, "model.label=tuesday", "stop_early=false")
    check(capsys, "repaired", *settings, "model.label=wednesday")
    assert "already checked" in check(capsys, "repaired", *settings, "model.label=wednesday")[-2]
    (run,) = read_wandb_runs("night")
    assert upload("night") == (1, 0)
    (uploaded,) = server.histories.values()
    for history in ([record["item"] for record in run["history"]], list(uploaded.values())):
        assert [(x["_step"], x["model"], x["accuracy"]) for x in history] == [
            (0, "monday", 0.85),
            (1, "tuesday", 0.5),
            (2, "wednesday", 1),
        ]
        assert len({x["weights"] for x in history}) == 3
        assert all("insertion/gradcam/auc_probability" in x for x in history)
        assert not re.search(r"\.pth|\b(cat|dog)\b", json.dumps(history))  # Tracking is private.


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize(
    ("declaration", "word"), [("", "inconclusive"), ("score.more_is_better = True", "regression")]
)
def test_only_a_metric_with_a_direction_can_show_a_regression(capsys, declaration, word):
    """The metric is 1 on the baseline's dogs on grass, and falls to 0 for the repaired model."""
    body = "return (model(images).argmax(1) != labels).float()"
    Path("mine.py").write_text(f"def score(model, images, labels):\n    {body}\n{declaration}\n")
    pets.save_pets(Path("pets"), [CAT] * 2 + [DOG | {"grass": True}] * 18)
    chosen = ("methods=[saliency]", "metrics=[mine.py:score]", "label_check=skip")
    assert run_job_inline("run", *BASELINE, *chosen, "report=false") == 0
    settings = ("plugins=[tests,torch]", "label_check=skip", "tracking=disabled")
    for tolerance in ("auto", 0.1):
        lines = check(capsys, "repaired", *settings, f"tolerance.auc={tolerance}")
        quantity = json.loads(Path("night/verdict.json").read_text())["quantities"][0]
        assert (quantity["word"], quantity["mean"]) == (word, pytest.approx(18 / 20))
        assert ("more_is_better" in " ".join(lines)) == (not declaration)
    gate = (
        "compare",
        "out=night",
        "against=run",
        "across=[model]",
        "gallery=0",
        "fail_if.loss=0.1",
    )
    if declaration:
        assert run_job_inline(*gate) == 3
        return
    with pytest.raises(UsageError, match=r"fail_if.loss: The metric score does not say"):
        run_job_inline(*gate)
