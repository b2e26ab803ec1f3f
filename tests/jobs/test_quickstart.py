"""Run the quickstart on a single photograph."""

import io
import re
import time
from contextlib import suppress

import psutil
import pytest
from PIL import Image

from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data.packers.demo import Photographs
from pixel_quorum.jobs.quickstart import MODEL
from pixel_quorum.models.timm import TimmModel
from tests.support.hub import skip_without_hub
from tests.support.processes import JobProcess


@pytest.fixture(scope="module")
def model():
    with skip_without_hub():
        return TimmModel(name=MODEL).load()


@pytest.mark.slow
def test_quickstart_writes_a_report_and_leaves_no_process(tmp_path, model):
    out = tmp_path / "run"
    process = JobProcess("quickstart", f"out={out}", "photographs=1")
    children: set[psutil.Process] = set()
    while process.returncode is None:
        with suppress(psutil.NoSuchProcess):  # The process may have ended since the check.
            children |= set(psutil.Process(process.pid).children(recursive=True))
        time.sleep(0.2)
    output = process.wait()
    assert process.returncode == 0, output
    assert process.stdout.splitlines()[-1] == f"report: {out}/curves/report/index.html"
    assert sorted(path.name for path in out.iterdir()) == ["curves", "photographs"]
    rows = RunDir(f"{out}/curves", CURVES).read().to_pylist()
    curves = [row for row in rows if row["curve_masking"] == "zero"]
    assert len(rows) == 2 * len(curves)
    assert [len(row["interaction"]) for row in curves if row["method"] == "moxi_fast"] == [49, 49]
    assert [row["label"] for row in curves] == [None] * 8
    assert (out / "curves/report/index.html").is_file()
    assert list(out.glob("curves/wandb/offline-run-*"))
    aucs = {row["objective"]: row["value"] for row in curves if row["method"] == "gradcam"}
    assert re.search(rf"Grad-CAM +{aucs['insertion']:.3f}\S* +{aucs['deletion']:.3f}", output)
    assert len(children) >= 4 and not [
        p for p in children if p.is_running() and p.status() != "zombie"
    ]


@pytest.mark.thorough
def test_the_model_names_the_subject_of_each_photograph(model):
    predictions = {}
    for entry in Photographs().entries():
        x_CHW = model.transform(Image.open(io.BytesIO(entry.image)).convert("RGB"))
        predictions[entry.key] = int(model.logits(x_CHW[None]).argmax())
    assert predictions == {
        "cat": 285,  # Egyptian cat
        "espresso": 967,
        "tripod": 872,
        "motorcycle": 665,  # moped
        "temple": 663,  # monastery
        "suit": 457,  # bow tie
    }
