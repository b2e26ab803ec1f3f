"""The verdict's advice, the smallest repair, and repairs with images from the place of use."""

import json
import shlex
import shutil
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image
from torch import nn

from pixel_quorum import load_repair
from pixel_quorum.errors import UsageError
from tests.support import pets
from tests.support.commands import STATEMENTS, run_job_inline

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("one_thread")]
QUICK = ("findings.concepts=0", "findings.groups=1", "findings.duplicates=false")
INDEPENDENT = ("dataset.identity=none", "plugins=[tests]")
CAT, DOG, DOG_ON_GRASS = {"name": "cat"}, {"name": "dog"}, {"name": "dog", "grass": True}


def brightness_network(bias: float = 0.0) -> nn.Module:
    """The log-odds of class 1 are the brightness, from -1 to 1, times 20, plus `bias`."""
    head = nn.Linear(3, 2)
    head.weight.data, head.bias.data = (
        torch.tensor([[0.0] * 3, [20 / 3] * 3]),
        torch.tensor([0, bias]),
    )
    return nn.Sequential(nn.AvgPool2d(4), nn.AdaptiveAvgPool2d(1), nn.Flatten(), head)


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def audit(dataset, *settings):
    arguments = (
        *pets.SETTINGS,
        *STATEMENTS,
        *QUICK,
        "evidence.enabled=false",
        "out=run",
        *settings,
    )
    assert run_job_inline("audit", dataset, *arguments) == 0
    return json.loads(Path("run/report/verdict.json").read_text())


def audit_brightness(*settings, n_subjects=120):
    """Audit 120 images that are dark or light, with a model that calls too many of them light."""
    rng, lines = np.random.default_rng(0), ["path,label,patient_id"]
    for number in range(120):
        level = 127.5 + 10 * (2 * (number % 2) - 1) + rng.normal(0, 7)
        Image.fromarray(rng.normal(level, 10, (32, 32)).astype(np.uint8)).save(f"{number}.png")
        lines.append(f"{number}.png,{('dark', 'light')[number % 2]},p{number % n_subjects}")
    Path("list.csv").write_text("\n".join(lines))
    model = (f"model.name={__name__}.brightness_network", "model.kwargs.bias=2.5")
    return audit("list.csv", *model, *settings)


def list_repairs(verdict):
    """Return the arguments of the printed repairs that need neither findings nor field images."""
    commands = (shlex.split(step["command"]) for step in verdict["advice"])
    repairs = [words[2:] for words in commands if words[:2] == ["pixel-quorum", "repair"]]
    return [words for words in repairs if not any(word.startswith("fi") for word in words)]


def list_field_images(label):
    lines = (f"{path},{label}" for path in sorted(Path("field").rglob("*.png")))
    Path("field.csv").write_text("\n".join(["path,label", *lines]))


def test_the_printed_command_moves_only_the_threshold():
    (arguments,) = list_repairs(audit_brightness())
    assert run_job_inline("repair", *arguments) == 0
    result = load_repair("run")
    assert (result.decision, result.fit, result.findings) == ("accepted", "biases", [])
    assert result.numbers["balanced_accuracy/change_low"] > 0.1
    weights = torch.load(result.weights)
    assert torch.equal(weights["3.weight"], brightness_network().state_dict()["3.weight"])
    assert float(weights["3.bias"].diff()) == pytest.approx(0, abs=0.5)
    assert "predict “light” above a probability of 0.9" in " ".join(result.summary)


def test_a_threshold_that_the_audit_already_has_is_no_gain():
    assert not list_repairs(audit_brightness("threshold=0.92"))
    run_job_inline("repair", "out=run", "plugins=[tests]")
    result = load_repair("run")
    assert result.decision != "accepted" and result.numbers["accuracy/before"] > 0.85


def test_few_subjects_get_no_repair_and_cannot_decide_one():
    assert not list_repairs(audit_brightness(n_subjects=6))
    assert run_job_inline("repair", "out=run", "plugins=[tests]") == 3
    result = load_repair("run")
    assert (result.decision, result.weights) == ("undecided", None)
    assert "only 6 independent subjects" in str(result)


def test_field_images_repair_what_the_audited_images_cannot_show():
    pets.save_pets(Path("pets"), [CAT, DOG] * 20, with_boxes=False)
    assert audit("pets", "model.kwargs.grass=20")["accuracy"] == 1
    # The field has only the second class, which is the first of its own list.
    pets.save_pets(Path("field"), [DOG_ON_GRASS] * 24 + [DOG] * 8, with_boxes=False, seed=1)
    list_field_images("dog")
    assert run_job_inline("repair", "out=run", "field=field.csv", *INDEPENDENT) == 0
    result = load_repair("run")
    assert (result.decision, result.images["field"]) == ("accepted", 32)
    rates = [
        result.numbers[f"{x}/{y}"]
        for x in ("field/accuracy", "accuracy")
        for y in ("before", "after")
    ]
    assert rates == [0.25, 1, 1, 1]
    assert "whether more of them" in str(result) or "unlikely to help" in str(result)

    list_field_images("wolf")
    with pytest.raises(UsageError, match="no class called wolf"):
        run_job_inline("repair", "out=run", "field=field.csv", *INDEPENDENT)


def test_field_images_repair_an_audit_without_labels():
    pets.save_pets(Path("field"), [CAT, DOG_ON_GRASS] * 16, with_boxes=False, seed=1)
    rng = np.random.default_rng(0)
    Path("pets").mkdir()
    for number in range(24):
        pets.draw_pet(("cat", "dog")[number % 2], rng)[0].save(f"pets/{number}.png")
    assert audit("pets", "model.kwargs.grass=20")["accuracy"] is None
    assert run_job_inline("repair", "out=run", "field=field", "images=28", *INDEPENDENT) == 0
    result = load_repair("run")
    assert result.numbers["field/accuracy/after"] == result.numbers["accuracy/after"] == 1
    assert "A random 28 of the 32 field images" in str(result)


def test_named_field_folders_are_not_matched_to_numbered_labels_by_the_alphabet():
    pets.save_pets(Path("pets"), [CAT, DOG] * 12, with_boxes=False)
    lines = (f"{path},{int(path.parent.name == 'dog')}" for path in Path("pets").rglob("*.png"))
    Path("list.csv").write_text("\n".join(["path,label", *lines]))
    audit("list.csv", "model.kwargs.grass=20")
    pets.save_pets(Path("field"), [CAT, DOG_ON_GRASS] * 16, with_boxes=False, seed=1)
    Path("field/cat").rename("field/tabby")
    with pytest.raises(UsageError, match=r"which of the 2 outputs dog.*tabby are"):
        run_job_inline("repair", "out=run", "field=field", *INDEPENDENT)
    Path("field/tabby").rename("field/0")
    Path("field/dog").rename("field/1")
    assert run_job_inline("repair", "out=run", "field=field", *INDEPENDENT) == 0
    numbers = load_repair("run").numbers
    assert (numbers["field/accuracy/before"], numbers["field/accuracy/after"]) == (0.5, 1)


def test_copies_of_a_few_field_images_cannot_decide():
    pets.save_pets(Path("pets"), [CAT, DOG] * 20, with_boxes=False)
    audit("pets", "model.kwargs.grass=20", "findings.duplicates=true")
    pets.save_pets(Path("field"), [DOG_ON_GRASS] * 4, with_boxes=False, seed=1)
    for number in range(4, 40):
        shutil.copy(f"field/dog/{number % 4:03}.png", f"field/dog/{number:03}.png")
    list_field_images("dog")
    assert run_job_inline("repair", "out=run", "field=field.csv", *INDEPENDENT) == 3
    assert "its 40 images show only 4 independent subjects" in str(load_repair("run"))
