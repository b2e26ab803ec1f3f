"""An audit and a regression check from tables of predictions, and tracking without names."""

import json
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import torch
from PIL import Image

from pixel_quorum.errors import UsageError
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.latex import NEEDS_LATEX, check_latex_files
from tests.support.wandb_files import read_wandb_run

QUICK = ("findings.concepts=0", "findings.groups=1", "evidence.enabled=false")
SECRETS = ("Roe-scan", "Poe-subject", "Moe-clinic", "Zoe-kitten")


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    """Save a list with all splits. The dogs of one clinic stand on grass, and four images leak."""
    monkeypatch.chdir(tmp_path)
    rng, rows = np.random.default_rng(0), []
    Path("images").mkdir()
    for number in range(72):
        name, clinic = ("cat", "dog")[number % 2], number // 2 % 2
        image, _ = pets.draw_pet(name, rng, grass=name == "dog" and clinic == 1)
        for split in ("val", "train") if number < 4 else ("val",):
            path = f"images/{SECRETS[0]}-{split}{number}.png"
            image.save(path)
            label = {"cat": SECRETS[3], "dog": "dog"}[name]
            rows.append((path, label, split, f"{SECRETS[1]}{number}", f"{SECRETS[2]}{clinic}"))
    frame = pd.DataFrame(rows, columns=["path", "label", "set", "patient_id", "clinic"])
    frame.to_csv("all.csv", index=False)


def save_predictions(name, grass):
    """Classify all images in a plain loop, and save their scores beside their other columns."""
    frame = pd.read_csv("all.csv")
    pixels = np.stack([np.asarray(Image.open(path)) for path in frame["path"]])
    with torch.no_grad():
        logits_NK = pets.network(grass)(torch.tensor(pixels).permute(0, 3, 1, 2) / 127.5 - 1)
    frame[["logit_0", "logit_1"]] = logits_NK.numpy()
    frame["prediction"] = logits_NK.argmax(1).numpy()
    frame.to_csv(name)


def audit(*settings, out):
    assert run_job_inline("audit", *settings, f"out={out}") == 0
    return json.loads(Path(out, "report/verdict.json").read_text())


@pytest.mark.slow
@NEEDS_LATEX
def test_every_table_of_an_audit_fits_the_page():
    audit("all.csv", *pets.SETTINGS, "model.kwargs.grass=20", *QUICK, out="model")
    stems = {path.stem for path in Path("model/tables").glob("*.tex")}
    assert stems >= {"accuracy", "metrics", "mistakes", "leaks"}
    check_latex_files("model")


@pytest.mark.slow
def test_a_table_gives_the_verdict_of_its_model_and_can_be_compared_with_another(capsys):
    save_predictions("grass.csv", grass=20)
    table = audit("grass.csv", "model=grass.csv", out="table")
    model = audit("all.csv", *pets.SETTINGS, "model.kwargs.grass=20", *QUICK, out="model")
    assert table["accuracy"] == 0.75 and table["leaks"]["images"] == 4
    for key in ("accuracy_low", "balanced_accuracy", "auroc", "leaks", "units"):
        assert table[key] == model[key]
    groups = [[x["description"] for x in side["failure_groups"]] for side in (table, model)]
    assert groups[0] == groups[1] and "clinic" in groups[0][0]
    for name in ("backgrounds", "marks", "edge", "other_shortcuts"):
        check = table["checks"][name]
        assert check["status"] == "not_tested" and "needs the network" in check["reason"]
    assert "pixel-quorum repair" not in table["text"]
    for job in ("findings", "repair"):
        with pytest.raises(UsageError, match="Give the model itself"):
            run_job_inline(job, "out=table")

    save_predictions("sound.csv", grass=0)
    audit("all.csv", "model=sound.csv", out="sound")
    check_arguments = ("baseline=sound", "out=night", "tracking=disabled")
    assert run_job_inline("reevaluate", *check_arguments, "model.weights=grass.csv") == 3
    assert run_job_inline("reevaluate", *check_arguments, "model.weights=sound.csv") == 0
    pd.read_csv("sound.csv")[30:].to_csv("part.csv")
    capsys.readouterr()
    assert run_job_inline("reevaluate", *check_arguments, "model.weights=part.csv") == 4
    assert "26 images without a prediction" in capsys.readouterr().out
    assert audit("all.csv", "model=part.csv", out="part")["images"] == 46


def find_secrets(out):
    """Return the secrets in the files of a directory's offline runs, and in their artifacts."""
    content = b""
    for directory in Path(out, "wandb").glob("offline-run-*"):
        run = read_wandb_run(directory)
        staged = [
            Path(entry["local_path"])
            for artifact in run.get("artifact", ())
            for entry in artifact["manifest"].get("contents", ())
            if "local_path" in entry
        ]
        files = [path for path in (*directory.rglob("*"), *staged) if path.is_file()]
        content += b"".join(path.read_bytes() for path in files)
        assert not any(path.suffix == ".png" for path in files) or out == "public"
    assert b"regression" in content or b"verdict/accuracy" in content
    return {secret for secret in SECRETS if secret.encode() in content}


@pytest.mark.slow
def test_private_tracking_logs_no_file_name_subject_or_column_value(monkeypatch):
    monkeypatch.setattr("sys.argv", ["pixel-quorum", f"dataset.split={SECRETS[2]}"])
    settings = ("all.csv", *pets.SETTINGS, *QUICK[:2], "evidence.controls=0", "tracking=offline")
    audit(*settings, "model.kwargs.grass=20", "tracking.private=false", out="public")
    assert find_secrets("public") >= {SECRETS[0], *SECRETS[2:]}
    audit(*settings, "model.kwargs.grass=20", out="private")
    assert find_secrets("private") == set()
    check_arguments = (
        "baseline=private",
        "out=night",
        "+model.kwargs={grass:200}",
        "tracking=offline",
    )
    run_job_inline("reevaluate", *check_arguments, "plugins=[tests]")
    assert find_secrets("night") == set()
