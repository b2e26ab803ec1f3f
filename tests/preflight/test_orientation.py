"""A turned heatmap is recognised, and a poor heatmap is not taken for one."""

from pathlib import Path

import pytest
import torch

from pixel_quorum.errors import UsageError
from pixel_quorum.preflight.orientation import CORRECTIONS, find_correction
from tests.preflight.test_assumptions import COMMAND, load, photos  # noqa: F401
from tests.support import plain_curves as plain
from tests.support.commands import run_job_inline

IMAGE_CHW = torch.randn(3, 32, 32, generator=torch.Generator().manual_seed(0))
RAMP_HW = torch.arange(32 * 32.0).view(32, 32)


@pytest.fixture(scope="module")
def model():
    return load(plain.build_cnn())


def find_content(image_CHW):
    return (image_CHW - image_CHW[:, :1, :1]).abs().sum(0)


@pytest.mark.parametrize("turn", CORRECTIONS.values(), ids=CORRECTIONS)
def test_the_advised_correction_undoes_the_turn_of_a_biased_heatmap(model, turn):
    correction = find_correction(lambda x, _: turn(find_content(x) + RAMP_HW), model, IMAGE_CHW)
    assert torch.equal(eval(f"heatmap.{correction}", {"heatmap": turn(RAMP_HW)}), RAMP_HW)


@pytest.mark.parametrize(
    "method",
    [
        find_content,
        lambda x: -find_content(x),
        lambda x: find_content(x) + 1.2 * find_content(x).flip(1),
        lambda x: find_content(x).roll(8, 0),
        lambda x: RAMP_HW,
        lambda x: torch.rand(32, 32),
    ],
    ids=["right", "inverted", "symmetric", "shifted", "constant", "noise"],
)
def test_a_poor_heatmap_needs_no_correction(model, method):
    torch.manual_seed(0)
    assert not any(find_correction(lambda x, _: method(x), model, IMAGE_CHW) for _ in range(20))


@pytest.mark.sampled(every=3)
@pytest.mark.usefixtures("photos")
@pytest.mark.parametrize("job", ["run", "check"])
@pytest.mark.parametrize(
    ("result", "message"),
    [
        ("images.mT", r"Return heatmaps.transpose\(-2, -1\)"),
        ("images + model(images).max() + model(images).argmax()", "other classes too"),
    ],
)
def test_a_run_refuses_heatmaps_that_it_would_misread(job, result, message):
    Path("mine.py").write_text(f"def explain(model, images, targets):\n    return {result}\n")
    with pytest.raises(UsageError, match=message):
        run_job_inline(job, *COMMAND, "out=run", "methods=[mine.py:explain]", "metrics=[sanity]")
