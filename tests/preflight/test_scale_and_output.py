"""A wrong scale of the inputs, and an open choice of softmax or sigmoid, stop a run."""

from pathlib import Path

import pytest
import timm
import torch
from torch import nn

from pixel_quorum.errors import UsageError
from pixel_quorum.models import Model
from pixel_quorum.models.preprocessing import build_resize_config
from pixel_quorum.preflight.input_scale import describe_wrong_scale
from pixel_quorum.studies.base.work.fingerprints import select_model_identity
from tests.preflight.test_assumptions import COMMAND, Edited, photos  # noqa: F401
from tests.support import plain_curves as plain
from tests.support.commands import run_job_inline

PIXELS = torch.eye(3)[:, :, None, None] * torch.linspace(0.5, 1, 64).view(8, 8)


def describe(mean: float, std: float, trained_mean: float, trained_std: float) -> str:
    """Judge a normalisation for a network that finds the brightest channel under another one."""
    network = Edited(lambda x: 10 * (x * trained_std + trained_mean))
    network.cnn = nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten())
    config = build_resize_config((3, 8, 8)) | {"mean": [mean] * 3, "std": [std] * 3}
    return describe_wrong_scale(
        Model(module=network, preprocessing=config), [*(PIXELS - mean) / std]
    )


@pytest.mark.parametrize(
    ("given", "trained", "message"),
    [
        ((115, 58), (0.45, 0.22), "only once"),
        ((0, 255), (0, 1), "only once"),
        ((115, 1), (0.45, 1 / 255), "only once"),
        ((0.45 / 255, 0.22 / 255), (0.45, 0.22), "pixels up to 255"),
        ((0, 1 / 255), (0, 1), "pixels up to 255"),
    ],
)
def test_a_scale_that_is_off_by_255_is_recognised(given, trained, message):
    assert message in describe(*given, *trained)


@pytest.mark.parametrize("trained", [(0.45, 0.22), (0.45, 1 / 255), (0, 1 / 255), (0, 255)])
def test_an_unusual_scale_passes_if_it_is_that_of_the_training(trained):
    assert not describe(*trained, *trained)


@pytest.mark.usefixtures("photos")
@pytest.mark.parametrize("job", ["run", "check"])
def test_a_mean_and_std_for_bytes_stop_a_run_without_labels(job):
    torch.save(plain.build_cnn().state_dict(), "weights.pth")
    model = ["model=module", "model.name=tests.support.plain_curves.build_cnn"]
    model += ["model.weights=weights.pth", "plugins=[tests]", "model.output=softmax"]
    model += ["model.preprocessing={input_size:[3,32,32],mean:[124,116,104],std:[58,57,57]}"]
    with pytest.raises(UsageError, match="only once"):
        run_job_inline(job, "photos", *model, "cluster.actors=0", "methods=[random_0]", "out=run")


@pytest.mark.slow
@pytest.mark.usefixtures("photos")
def test_several_labels_need_a_stated_output():
    lines = [f"{x},{i % 2 * 2} 3" for i, x in enumerate(sorted(Path("photos").rglob("*.png")))]
    Path("list.csv").write_text("\n".join(["path,label", *lines]))
    command = ["list.csv", *COMMAND[1:], "methods=[random_0]", "metrics=[regions]", "images=1"]
    command += ["model.preprocessing=release"]
    torch.save(timm.create_model("test_resnet", num_classes=4).state_dict(), "weights.pth")
    command[command.index("model.weights=random")] = "model.weights=weights.pth"
    with pytest.raises(UsageError, match="state what its outputs mean"):
        run_job_inline("check", *command)
    for output in ("softmax", "sigmoid"):
        run_job_inline("check", *command, f"model.output={output}")


@pytest.mark.parametrize(
    "loader", ["timm.TimmModel", "torchvision.TorchvisionModel", "dual_encoder.DualEncoder"]
)
@pytest.mark.parametrize("output", [None, "softmax"])
def test_an_open_output_keeps_the_fingerprint_of_a_softmax(loader, output):
    settings = {"_target_": f"pixel_quorum.models.{loader}", "output": output}
    assert "output" not in select_model_identity(settings)
