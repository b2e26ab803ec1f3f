"""An edit of the user's function or network is noticed, although its answer is not a class."""

import shutil
import sys
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest
from PIL import Image

from pixel_quorum.curves.trial_subjects import AnswerSubject
from pixel_quorum.errors import UsageError
from tests.support.commands import run_job_inline

pytestmark = pytest.mark.usefixtures("one_thread", "without_report")
CODE = """
import numpy as np
import torch
from torch import nn
from pixel_quorum.models.tasks.embedders import Embedder

def score(image):
    return np.asarray(image)[..., {channel}].mean() / 255

def saturated(image):
    return float(score(image) > 0.5)

BLANK = 0.0

def banded(image):
    return max(score(image), 0.25) if np.any(image) else BLANK

def choosy(image):
    if np.asarray(image)[0, 0].tolist() == [200, 40, 0]:
        raise RuntimeError("There is no face.")
    return score(image)

def fragile(image):
    if image.getpixel((0, 0)) == (0, 0, 0) and image.getpixel((31, 31)) == (250, 120, 30):
        raise KeyError("A part of the photograph is black.")
    return score(image)

class Segmenter(nn.Conv2d):
    def __init__(self):
        super().__init__(3, 3, 1)

    def forward(self, images):  # The edit keeps the mean of each map.
        maps = super().forward(images) + torch.tensor([0, 2, 0])[:, None, None]
        return maps + {channel} * (maps - maps.mean((2, 3), keepdim=True))

def embedder():
    return Embedder(nn.Sequential(nn.Flatten(), nn.Linear(3 * 32 * 32, 4)))
"""
SETTINGS = ("photos", "plugins=[answer_code]", "players=patch2", "cluster.actors=0")
MODULE = ("model=module", "model.preprocessing={input_size:[3,32,32],mean:[0,0,0],std:[1,1,1]}")
SEGMENTER = (*MODULE, "model.name=answer_code.Segmenter", "answer=mask")


def choose_function(name):
    size = ("model.height=32", "model.width=32")
    return ("model=function", f"model.function=answer_code.{name}", *size, "answer=score")


SCORE = choose_function("score")


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    Path("photos").mkdir()
    for number in range(2):
        pixels_HWC = np.full((32, 32, 3), (200, 40, 90 * number), np.uint8)
        pixels_HWC[16:, 16:] = 250, 120, 30
        Image.fromarray(pixels_HWC).save(f"photos/{number}.png")
    write_code()
    yield
    sys.modules.pop("answer_code", None)


def write_code(channel=0):
    Path("answer_code.py").write_text(CODE.format(channel=channel))
    sys.modules.pop("answer_code", None)  # A new process would import it again.


def run(*arguments, out="run"):
    """Return the curve and the time of each row. A row that is computed again has another time."""
    arguments = (*SETTINGS, "methods=[moxi_insertion,random_0]", *arguments, f"out={out}")
    assert run_job_inline("run", "report=false", *arguments) == 0
    rows = pq.read_table(f"{out}/results").to_pylist()
    rows.sort(key=lambda row: (row["key"], row["method"], row["objective"], row["judge"]))
    return [row["probability"] for row in rows], [row["seconds"] for row in rows]


def test_edited_function_gets_new_rows_until_the_edit_is_undone(capsys):
    before = run(*SCORE)
    assert max(before[0][0]) == pytest.approx((3 * 200 + 250) / 4 / 255)
    assert run(*SCORE) == before
    write_code(channel=1)
    assert max(run(*SCORE)[0][0]) == pytest.approx((3 * 40 + 120) / 4 / 255)
    write_code()
    assert run(*SCORE) == before
    output = capsys.readouterr().out
    assert "model has changed" in output


def test_edited_segmenter_gets_new_rows():
    before = run(*SEGMENTER)
    assert run(*SEGMENTER) == before
    write_code(channel=1)
    assert run(*SEGMENTER)[0] == run(*SEGMENTER, out="fresh")[0] != before[0]


@pytest.mark.parametrize("name", ["score", "saturated"])
def test_rows_without_a_trial_are_compared_with_the_function(name):
    function = choose_function(name)
    before = run(*function)
    shutil.rmtree("run/code")
    assert run(*function) == before
    shutil.rmtree("run/code")
    write_code(channel=1)
    assert run(*function)[0] == run(*function, out="fresh")[0] != before[0]


@pytest.mark.parametrize("model", [SEGMENTER, (*SCORE, "metrics=[regions,average_drop]")])
def test_other_rows_without_a_trial_are_compared_with_new_rows_of_one_image(model):
    before = run(*model)
    shutil.rmtree("run/code")
    assert run(*model) == before
    shutil.rmtree("run/code")
    write_code(channel=1)
    assert run(*model)[0] == run(*model, out="fresh")[0] != before[0]
    edited, fresh = (pq.read_table(f"{x}/results")["value"].to_pylist() for x in ("run", "fresh"))
    assert sorted(edited) == pytest.approx(sorted(fresh))


def test_edit_that_the_trial_misses_is_found_in_the_source():
    def edit(old, new):
        Path("answer_code.py").write_text(CODE.format(channel=0).replace(old, new))
        sys.modules.pop("answer_code", None)

    function = choose_function("banded")
    before = run(*function)
    edit("def choosy(image):", "def choosy(image, unused=1):  # It is not part of the model.")
    assert run(*function) == before
    edit("BLANK = 0.0", "BLANK = 0.25")
    assert min(run(*function)[0][0]) == pytest.approx(0.25, abs=0.05)
    write_code()
    assert run(*function) == before


def test_function_that_fails_on_the_first_image_is_tried_on_the_next():
    function = (*choose_function("choosy"), "max_failed=0.5")
    assert run(*function)[0][0] is None
    write_code(channel=1)
    assert max(run(*function)[0][-1]) == pytest.approx((3 * 40 + 120) / 4 / 255)


@pytest.mark.parametrize(
    "model",
    [
        (*choose_function("fragile"), "masking=blur"),
        (
            *MODULE,
            "model.name=answer_code.embedder",
            "answer=similarity",
            "answer.image=photos/0.png",
        ),
    ],
    ids=["failing", "embedder"],
)
def test_code_that_a_trial_checks_only_in_part_keeps_its_rows_until_an_edit(model):
    before = run(*model)
    assert run(*model) == before
    Path("answer_code.py").write_text(f"{CODE.format(channel=0)}\nFACTOR = 2\n")
    sys.modules.pop("answer_code", None)
    assert run(*model)[1] != before[1]


def test_rows_are_never_reused_if_the_trial_fails_on_all_images(monkeypatch, capsys):
    def fail(*_):
        raise UsageError("The trial has failed.")

    monkeypatch.setattr(AnswerSubject, "compute", fail)
    _, times = run(*SCORE)
    assert run(*SCORE)[1] != times
    assert "model cannot be checked for edits" in capsys.readouterr().out
