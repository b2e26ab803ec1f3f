"""The first answer, the sample of a large dataset, and the sweep over checkpoints."""

import json
from pathlib import Path

import fsspec
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest
import torch
from scipy.stats import hypergeom

from pixel_quorum.analysis.statistics.classifications import Classifications
from pixel_quorum.api import load_findings
from pixel_quorum.audits.export import export_findings
from pixel_quorum.audits.findings import image_rows
from pixel_quorum.audits.findings.rows import EVIDENCE
from pixel_quorum.audits.similarity import leaks
from pixel_quorum.audits.verdict import failure_groups
from pixel_quorum.audits.verdict.checkpoint_choice import Candidate, choose_checkpoint
from pixel_quorum.core.storage import RunDir
from pixel_quorum.jobs import audit as audit_job
from pixel_quorum.runtime.config.arguments import split_arguments
from pixel_quorum.runtime.config.sweeps import parse_sweep
from pixel_quorum.runtime.run.session import RunSession
from tests.audits.verdict.test_verdict import QUICK, audit, project, save_pets_on_grass  # noqa: F401
from tests.support import pets
from tests.support.commands import WITHOUT_RAY, run_job_inline
from tests.support.wandb_files import read_wandb_run


@pytest.mark.slow
def test_the_first_answer_precedes_all_tests_and_is_not_repeated(capsys):
    save_pets_on_grass()
    settings = ("model.kwargs.grass=20", "evidence.enabled=false", *QUICK)
    audit(*settings)
    before, _, after = capsys.readouterr().out.partition("The first answer is in ")
    assert "First answer on" in before and "right on 92.0%" in before
    assert "This is a first answer." in before
    assert "context-0" not in before and "context-0" in after
    assert "first answer" not in Path("run/report/index.html").read_text()
    audit(*settings)
    assert "First answer" not in capsys.readouterr().out


def test_the_sample_has_a_random_half_and_the_whole_of_a_rare_class(monkeypatch):
    monkeypatch.setattr(image_rows, "MAX_SAMPLED_IMAGES", 400)
    label_n = np.repeat([0, 1, 2], [8000, 1950, 50])
    names = {
        "dataset": ["d"] * 10_000,
        "shard": ["s"] * 10_000,
        "key": list(map(str, range(10_000))),
    }
    rows = pa.table(names | {"label": label_n, "prediction": label_n})
    is_random_n, is_sampled_n = image_rows.draw_sample(rows)
    assert (is_random_n.sum(), is_sampled_n.sum()) == (200, 400) and is_sampled_n[is_random_n].all()
    assert np.mean(label_n[is_random_n] == 0) == pytest.approx(0.8, abs=0.08)
    assert is_sampled_n[label_n == 2].all()


@pytest.mark.slow
def test_a_sampled_audit_has_the_counts_the_copies_and_the_findings_of_a_whole_one(monkeypatch):
    save_pets_on_grass()
    settings = ("model.kwargs.grass=20", "evidence.enabled=false", "train=pets", *QUICK)
    whole = audit(*settings)
    Path("run").rename("whole")
    monkeypatch.setattr(image_rows, "MAX_SAMPLED_IMAGES", 80)
    monkeypatch.setattr(image_rows, "MAX_SCORES", 100)
    monkeypatch.setattr(leaks, "MAX_INDEXED_IMAGES", 30)
    sampled = audit(*settings)
    for key in ("accuracy", "balanced_accuracy", "classes", "confusions", "duplicates", "units"):
        assert sampled[key] == whole[key]
    assert all("context-0" in [entry["id"] for entry in x["findings"]] for x in (sampled, whole))
    assert "Both are from 40 random images" in sampled["text"]
    assert "sought only for 30 random images" in sampled["text"]
    assert sampled["auroc"] == pytest.approx(whole["auroc"], abs=0.1)
    rows = load_findings("run", plugins=["tests"]).evidence
    assert (len(rows), rows["embedding"].null_count) == (100, 20)
    stored = pq.read_table("run/evidence").filter(pc.field("embedding").is_valid())
    expected = dict(zip(stored["key"].to_pylist(), stored["embedding"].to_pylist(), strict=True))
    assert all(row["embedding"] in (None, expected[row["key"]]) for row in rows.to_pylist())
    settings = ("out=run", "plugins=[tests]")
    exported = export_findings(
        RunDir("run", EVIDENCE), load_findings("run", plugins=["tests"]), "curated"
    )
    assert exported.endswith("curated")
    assert run_job_inline("repair", *settings, "findings=[context-0]", "dataset.identity=none") in (
        0,
        3,
        4,
    )
    check_arguments = ("baseline=run", "out=night", "plugins=[tests]", "+model.kwargs={grass:40}")
    assert run_job_inline("reevaluate", *check_arguments, "tracking=disabled") in (0, 3, 4)
    assert json.loads(Path("night/verdict.json").read_text())["images"] == 100


def test_the_normal_tail_of_a_large_split_is_close_to_the_exact_tail():
    for n_wrong in (5000, 5100, 5180):
        counts = [np.array([count]) for count in (100_000, 10_000, 50_000, n_wrong)]
        exact = hypergeom.sf(n_wrong - 1, 100_000, 10_000, 50_000)
        assert failure_groups._compute_tail(*counts) == pytest.approx(exact, rel=0.01)


@pytest.mark.slow
def test_a_sweep_of_remote_checkpoints_shares_its_work_and_rejects_the_worse_one(
    monkeypatch, capsys
):
    save_pets_on_grass()
    for name, grass in (("wrong", 20), ("risky", 8), ("sound", 0)):
        with fsspec.open(f"memory://sweep/{name}.pth", "wb") as file:
            torch.save(pets.network(grass).state_dict(), file)
    computed, complete_step = [], RunSession.complete_step

    def count_images(session, settings, *arguments, **keywords):
        outcome = complete_step(session, settings, *arguments, **keywords)
        computed.append((settings["step"], outcome.computed_images))
        return outcome

    monkeypatch.setattr(RunSession, "complete_step", count_images)
    pets.save_pets(Path("training"), [{"name": "cat"}, {"name": "dog"}], seed=5)
    weights = ",".join(f"memory://sweep/{name}.pth" for name in ("wrong", "risky", "sound"))
    settings = (
        "out=run",
        "evidence.enabled=false",
        "tracking=offline",
        "tracking.private=false",
        "train=training",
        *QUICK,
    )
    settings += ("pets", *pets.SETTINGS, "plugins=[tests]", f"model.weights={weights}")
    _, overrides = split_arguments(["-m", *settings, *WITHOUT_RAY], "audit", "dataset")
    assert audit_job.run_sweep(parse_sweep(overrides, audit_job.main.settings)) == 0
    assert [count for step, count in computed if step == "keypoints"] == [100, 0, 0]
    wrong, risky, sound = pq.read_table("run/checkpoints.parquet").to_pylist()
    assert wrong["balanced_accuracy"] == pytest.approx((1 + 52 / 60) / 2)
    assert wrong["difference_high"] < 0 == risky["difference"] == sound["difference"]
    assert "Of these, ship model.weights=memory://sweep/" in capsys.readouterr().out
    assert not wrong["ship"] and risky["ship"] != sound["ship"]
    runs = [read_wandb_run(folder) for folder in Path("run").glob("**/wandb/offline-run-*")]
    assert len(runs) == 4 and {run["run"][0]["run_group"] for run in runs} == {"run"}


def describe_checkpoint(name, n_mistakes, stress_loss, decision="risks", n_positives=200):
    label_n = (np.arange(400) < n_positives).astype(int)
    return Candidate(
        name=name,
        record={
            "checkpoint": name,
            "out": f"runs/{name}",
            "shortcuts": 1,
            "stress_loss": stress_loss,
            "decision": decision,
        },
        doubts=[f"The verdict on {name}."],
        names=[("shard", str(number)) for number in range(400)],
        outcomes=Classifications(
            label_n=label_n,
            prediction_n=label_n ^ (np.arange(400) < n_mistakes),
            unit_n=np.arange(400),
        ),
    )


@pytest.mark.parametrize(
    ("best", "other", "chosen"),
    [
        ((20, 0.6), (22, 0.1), "other"),
        ((20, 0.6), (60, 0.1), "best"),
        ((20, 0.6), (22, None), "best"),  # An untested shortcut is not a harmless one.
        ((0, 0.6, "risks", 10), (3, 0.1, "risks", 10), "best"),  # Few images hide a large loss.
        ((20, 0.1, "blocked"), (22, 0.1), "other"),
    ],
)
def test_the_verdicts_decide_only_between_equally_accurate_checkpoints(best, other, chosen):
    candidates = [describe_checkpoint("best", *best), describe_checkpoint("other", *other)]
    summary = choose_checkpoint(candidates, None, 0.95)
    assert [row["checkpoint"] for row in summary.rows if row["ship"]] == [chosen]
    assert f"The verdict on {chosen}." in summary.document.to_text()


def test_a_sweep_never_ships_a_checkpoint_that_its_own_verdict_blocks():
    candidates = [describe_checkpoint(name, n, 0, "blocked") for name, n in (("a", 9), ("b", 90))]
    summary = choose_checkpoint(candidates, None, 0.95)
    assert [(row["chosen"], row["ship"]) for row in summary.rows] == [(True, False), (False, False)]
    assert "prefer a, but do not ship it yet" in summary.document.to_text()
