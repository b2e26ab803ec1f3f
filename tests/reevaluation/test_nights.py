"""A night tests the predictions first, knows its checkpoint's age, and guards the baseline."""

import json
import os
import shutil
import time
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch

import pixel_quorum
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from pixel_quorum.reevaluation import report
from pixel_quorum.reevaluation.verdicts import DecisionRule, Quantity, decide_quantities
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.wandb_files import read_wandb_runs

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("one_thread")]
CAT, DOG = {"name": "cat", "grass": True}, {"name": "dog"}
COMMON = {"plugins": ["tests"], "verbose": False}
IN_PROCESS = ("cluster.actors=0", "label_check=skip", "gallery=0", "tracking=disabled")
DAY_S = 86_400


@pytest.fixture
def baseline(tmp_path, monkeypatch, request):
    """Promote a model that is right on all 20 images. `broken.pth` calls every image a dog."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(report, "plot_trend", lambda _: "")
    for name, grass in (("first", 20), ("similar", 20.1)):
        torch.save(pets.network(grass).state_dict(), f"{name}.pth")
    torch.save(pets.network().state_dict() | {"5.weight": torch.zeros(2, 4)}, "broken.pth")
    pets.save_pets(Path("pets"), [CAT, DOG] * 10)
    settings = ("model.weights=first.pth", "methods=[saliency]", *getattr(request, "param", ()))
    settings += ("report=false", "out=run", "plugins=[tests]")
    assert run_job_inline("run", "pets", *pets.SETTINGS, *settings) == 0
    promote("run")


def check(weights: str, *settings: str) -> dict:
    settings = (*IN_PROCESS, *settings)
    return pixel_quorum.reevaluate("main", weights, out="night", settings=settings, **COMMON)


def promote(run: str = "night", *settings: str, accept: str = "pass") -> str:
    """Return the hash of the new baseline's weights."""
    pixel_quorum.promote(run, "main", accept=accept, settings=(*IN_PROCESS, *settings), **COMMON)
    return read_baseline()


def read_baseline() -> str:
    return json.loads(Path("baselines/main.json").read_text())["weights"]


def find_quantity(verdict: dict, kind: str) -> dict:
    return next(quantity for quantity in verdict["quantities"] if quantity["kind"] == kind)


@pytest.mark.slow
@pytest.mark.parametrize("baseline", [(), ("engine.precision=mixed",)], indirect=True)
def test_a_certain_regression_runs_no_method_and_equals_that_of_a_whole_check(baseline):
    sound = check("similar.pth")
    assert (sound["verdict"], sound["stopped_early"]) == ("pass", False)
    early = check("broken.pth", "tracking=offline")
    assert (early["verdict"], early["exit_status"], early["stopped_early"]) == ("regression", 3, 1)
    stored = RunDir("night", CURVES).read(["weights"])["weights"].to_pylist()
    assert set(stored) == {sound["checkpoint"]["weights"]}
    accuracy = find_quantity(early, "accuracy")
    assert (accuracy["before"], accuracy["now"], accuracy["n"]) == (1, 0.5, 20)
    assert len(early["changed_most"]) == 10 and all("/cat/" in x for x in early["changed_most"])
    (run,) = read_wandb_runs("night")
    assert [run["state"]["summary"][key] for key in ("verdict", "accuracy")] == ["regression", 0.5]
    for name in ("verdict.md", "report/reevaluation.html"):
        assert "fell from 100.0% to 50.0%" in Path("night", name).read_text()
    assert not list(Path("night").glob("drift.*"))  # They described the previous checkpoint.

    whole = check("broken.pth", "stop_early=false")
    assert whole["means"] and not whole["stopped_early"]
    assert find_quantity(whole, "accuracy") == accuracy
    assert whole["metrics"] == early["metrics"]
    assert whole["checkpoint"]["model"] == early["checkpoint"]["model"]
    assert not check("broken.pth")["stopped_early"]  # Its rows are there already.


def test_an_early_regression_survives_whatever_the_pending_tests_find():
    rng, rule = np.random.default_rng(0), DecisionRule(confidence=0.95, power=0.8)
    method = Quantity(kind="auc", subject="", tolerance=0.1, values_n=np.zeros(30))
    n_alarms = np.zeros(2, int)
    for n_lost in range(3, 14):
        lost_n, right_n = (np.arange(30) < n_lost).astype(float), np.ones(30, bool)
        one_class = replace(method, values_n=lost_n, was_right_n=right_n, is_subset=True)
        alone, early = (decide_quantities([one_class], rule, n)[0].word for n in (0, 12))
        n_alarms += [alone == "regression", early == "regression"]
        for loss in (0, 0.15, 0.5):
            pending = [replace(method, values_n=rng.normal(loss, 0.1, 30)) for _ in range(12)]
            final = decide_quantities([one_class, *pending], rule)[0].word
            assert final == early or (early != "regression" and loss)
    assert 0 < n_alarms[1] < n_alarms[0]  # Without the pending tests, there would be more alarms.


@pytest.mark.slow
def test_only_an_accepted_verdict_is_promoted(baseline):
    trusted, sound = read_baseline(), check("similar.pth")["checkpoint"]["weights"]
    broken = check("broken.pth")["checkpoint"]["weights"]
    for accept in ("pass", "regression"):
        with pytest.raises(UsageError, match=r"stop_early=false.*accept=regression"):
            promote(accept=accept)
    check("broken.pth", "stop_early=false")
    for accept in ("pass", "inconclusive"):
        with pytest.raises(UsageError, match="add accept=regression"):
            promote(accept=accept)
    check("similar.pth")
    with pytest.raises(UsageError, match="add accept=regression"):
        promote("night", f"+where.weights='{broken}'")
    assert read_baseline() == trusted
    assert promote() == sound
    assert promote("night", f"+where.weights='{broken}'", accept="regression") == broken


@pytest.mark.slow
def test_an_old_checkpoint_is_inconclusive_by_its_file_or_by_its_first_check(baseline):
    new = check("similar.pth", "max_age_days=2")
    assert (new["verdict"], new["first_checked"]) == ("pass", None)
    assert "not been checked before" in new["summary"][-1]

    os.utime("similar.pth", (time.time() - 3 * DAY_S,) * 2)
    old = check("similar.pth", "max_age_days=2", "strict=false")
    assert (old["verdict"], old["exit_status"]) == ("inconclusive", 4)
    assert find_quantity(old, "age")["mean"] == pytest.approx(3, abs=0.01)
    assert len(list(Path("night/history").glob("*.json"))) == 2  # W&B gets a step and an alert.
    with pytest.raises(UsageError, match="add accept=inconclusive"):
        promote()

    for path in Path("night/history").glob("*.json"):
        dates = dict.fromkeys(("first", "last"), "2020-02-03T04:05:06+00:00")
        path.write_text(json.dumps(json.loads(path.read_text()) | dates))
    check("broken.pth")
    shutil.copy("similar.pth", "fresh.pth")
    assert check("fresh.pth", "max_age_days=2")["verdict"] == "inconclusive"
    repeated = check("fresh.pth")
    assert (repeated["verdict"], repeated["first_checked"]) == ("pass", dates["first"])
    assert "already checked, first on 2020-02-03 at 04:05 UTC" in repeated["summary"][-1]
