"""A repair is not accepted while unknown subjects could explain its gain."""

from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image
from torch import nn

from pixel_quorum import load_repair
from pixel_quorum.analysis.statistics.units import Units, unite_unknown_subjects
from pixel_quorum.errors import UsageError
from tests.audits.repair.test_remedies import audit
from tests.support.commands import run_job_inline

pytestmark = pytest.mark.usefixtures("one_thread")


def cell_network() -> nn.Module:
    """It calls every image class 0, but its features show the colours of 4 x 4 cells."""
    head = nn.Linear(48, 2)
    head.weight.data, head.bias.data = torch.full((2, 48), 0.01), torch.tensor([1.0, 0])
    return nn.Sequential(nn.AvgPool2d(8), nn.Flatten(), head)


def save_patients(folder, *, first=0, has_names=True):
    """Save ten images of each of six patients. Only the patient's look tells the class."""
    rng = np.random.default_rng(first)
    for patient in range(first, first + 6):
        look_HWC = rng.uniform(60, 200, (4, 4, 3)).repeat(8, 0).repeat(8, 1)
        for number in range(10):
            name = f"p{patient}_IMG{number}" if has_names else rng.bytes(6).hex()
            file = Path(folder, "ab"[patient % 2], f"{name}.png")
            file.parent.mkdir(parents=True, exist_ok=True)
            Image.fromarray(rng.normal(look_HWC, 10).astype(np.uint8)).save(file)


def audit_patients(*settings):
    model = (f"model.name={__name__}.cell_network", "label_check=skip")
    audit("photos", *model, "findings.image_text_model=null", *settings)


def repair(*settings):
    status = run_job_inline("repair", "out=run", "plugins=[tests]", "label_check=skip", *settings)
    result = load_repair("run")
    return status, result.decision, result.summary[0]


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.slow
def test_a_repair_asks_for_subjects_that_no_file_name_reveals():
    save_patients("photos", has_names=False)
    audit_patients()
    status, decision, headline = repair()
    assert (status, decision) == (3, "undecided") and "dataset.identity=none" in headline
    assert not list(Path("run/repairs").rglob("*.pth"))
    audit_patients("dataset.identity=none")  # This keeps the rows of the first audit.
    assert repair()[:2] == (0, "accepted")


@pytest.mark.slow
def test_subjects_count_if_only_the_repair_or_a_later_audit_names_them():
    save_patients("photos")
    audit_patients()
    assert "only 6 independent subjects" in repair("dataset.identity='^p[0-9]+'")[2]
    with pytest.raises(UsageError, match="No image gets a subject"):
        repair("dataset.identity=ward")

    audit_patients("dataset.identity='^p[0-9]+'")
    assert "only 6 independent subjects" in repair("dataset.identity=none")[2]
    save_patients("named", first=6)
    assert "only 6 independent subjects" in repair("field=named")[2]
    save_patients("unnamed", first=6, has_names=False)
    assert "subjects of its images are unknown" in repair("field=unnamed")[2]


def test_a_few_images_without_a_subject_share_a_unit():
    images = [("shard", str(number)) for number in range(8)]
    units = unite_unknown_subjects(Units((), [[image] for image in images[:6]]), [images])
    assert units.number_images(images).tolist() == [0, 1, 2, 3, 4, 5, 6, 6]
    assert unite_unknown_subjects(Units((), [images[:5]]), [images]) is None
