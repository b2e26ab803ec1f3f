"""`run` and `check` test the layers that methods read, and the results of the user's methods."""

from dataclasses import dataclass

import pytest
import torch
from PIL import Image
from torch import nn

from pixel_quorum.attribution.methods import HeatMap
from pixel_quorum.errors import UsageError
from pixel_quorum.preflight.batched_heatmaps import check_batched_heatmaps
from tests.support.commands import run_job_inline

pytestmark = pytest.mark.usefixtures("one_thread")


class Ensemble(nn.Module):
    def __init__(self, has_shortcut: bool = False):
        super().__init__()
        torch.manual_seed(0)
        self.first, self.second = nn.Conv2d(3, 3, 4, 4), nn.Conv2d(3, 3, 4, 4)
        self.head, self.has_shortcut = nn.Linear(3, 3), has_shortcut

    def forward(self, x):
        other = x if self.has_shortcut else self.second(x)
        return self.head(self.first(x).mean((2, 3)) + other.mean((2, 3)))


def summed_over_width(model, images, targets):
    return images.abs().sum(-1)


@pytest.fixture
def start(tmp_path):
    (photos := tmp_path / "photos").mkdir()
    for index in range(2):
        Image.radial_gradient("L").crop((0, 0, 100, 100 + index)).save(photos / f"{index}.png")
    geometry = "input_size:[3,32,32],crop_pct:1.0,crop_mode:squash,interpolation:bilinear"
    preprocessing = f"model.preprocessing={{{geometry},mean:[.5,.5,.5],std:[.5,.5,.5]}}"
    model = [
        "model=module",
        f"model.name={__name__}.Ensemble",
        preprocessing,
        "model.output=softmax",
    ]
    rest = ["players.grid=2", "plugins=[tests]", f"out={tmp_path / 'run'}"]
    return lambda job, *words: run_job_inline(job, str(photos), *model, *rest, *words)


def test_statement_and_protocol_name_the_layers(start, tmp_path, capsys):
    assert start("run", "methods=[gradcam,saliency]") == 0
    assert "gradcam at the layers second and first" in " ".join(capsys.readouterr().out.split())
    report = (tmp_path / "run/report/index.html").read_text()
    assert "We computed Grad-CAM at the layers second and first." in report


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("job", ["run", "check"])
@pytest.mark.usefixtures("without_report")
def test_bypassed_layer_stops_only_a_method_that_reads_it(start, job, capsys):
    shortcut = "+model.kwargs.has_shortcut=true"
    with pytest.raises(UsageError, match=r"Set model\.cam_layer=first "):
        start(job, shortcut, "methods=[layercam]")
    assert not start(job, shortcut, "methods=[layercam]", "model.cam_layer=first")
    assert not start(job, shortcut, "methods=[saliency]")
    assert not start(job, shortcut)
    assert "gradcam is left out" in capsys.readouterr().out


@pytest.mark.parametrize("job", ["run", "check"])
def test_function_with_a_wrong_axis_is_refused_at_the_start(start, job):
    with pytest.raises(UsageError, match=r"summed_over_width has the shape \(1, 3, 32\)"):
        start(job, f"methods=[{__name__}:summed_over_width]")


@dataclass(frozen=True, kw_only=True)
class Gradient(HeatMap):
    variant: str

    def heatmaps(self, model, images_BCHW, targets):
        logits_BK = model.module(images_BCHW.requires_grad_())
        rows = slice(None) if self.variant == "all targets" else range(len(targets))
        (gradient_BCHW,) = torch.autograd.grad(logits_BK[rows, targets].sum(), images_BCHW)
        heat_BHW = gradient_BCHW.sum(-1 if self.variant == "wrong axis" else 1)
        if self.variant == "random":
            return heat_BHW + torch.rand(heat_BHW.shape)
        return heat_BHW.flip(0) if self.variant == "reversed" else heat_BHW / heat_BHW.max()


def test_plugin_that_mixes_its_batch_or_its_axes_is_refused(tiny_model):
    for variant in ("common scale", "random"):
        check_batched_heatmaps(Gradient(variant=variant), tiny_model)
    causes = {"all targets": "other images", "reversed": "other images", "wrong axis": "channels"}
    for variant, cause in causes.items():
        with pytest.raises(UsageError, match=cause):
            check_batched_heatmaps(Gradient(variant=variant), tiny_model)
