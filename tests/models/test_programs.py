"""Exported networks are explained like the networks that they were made from."""

import numpy as np
import pytest
import timm
import torch
from torch import nn
from torch.export import Dim

from pixel_quorum.api import explain
from pixel_quorum.errors import UsageError
from pixel_quorum.jobs import run as main_job
from pixel_quorum.studies.base.work import load_configured_model

pytestmark = [pytest.mark.usefixtures("one_thread"), pytest.mark.thorough]

IMAGES_BCHW = torch.randn(4, 3, 37, 43, generator=torch.Generator().manual_seed(0))


class Small(nn.Sequential):
    def __init__(self):
        layers = [nn.Conv2d(3, 8, 5, 4), nn.BatchNorm2d(8), nn.ReLU(), nn.AdaptiveAvgPool2d(1)]
        super().__init__(*layers, nn.Flatten(), nn.Linear(8, 3))


class OneImageOnly(nn.Module):
    def __init__(self, network):
        super().__init__()
        self.inner = network

    def forward(self, x_BCHW):
        return self.inner(x_BCHW).view(1, 3)


def assert_same_explanations(model, network, methods):
    for method in methods:
        actual, expected = (
            explain(item, IMAGES_BCHW, method=method, grid=3, output="softmax")
            for item in (model, network)
        )
        np.testing.assert_allclose(actual.scores, expected.scores, atol=1e-4)
        np.testing.assert_allclose(actual.auc, expected.auc, atol=1e-4)


@pytest.mark.filterwarnings("ignore:images")
@pytest.mark.parametrize(
    ("batch_size", "dynamic"),
    [(1, None), (3, None), (3, Dim("batch")), (4, Dim("batch", min=3, max=5))],
    ids=["one image", "fixed", "dynamic", "bounded"],
)
def test_a_pt2_file_is_explained_whatever_its_batch_size(batch_size, dynamic, tmp_path):
    network = Small().eval()
    shapes = ({0: dynamic},) if dynamic else None
    program = torch.export.export(
        network, (IMAGES_BCHW[:batch_size].clone(),), dynamic_shapes=shapes
    )
    torch.export.save(program, tmp_path / "net.pt2")
    assert_same_explanations(str(tmp_path / "net.pt2"), network, ["moxi_insertion", "gradcam"])
    assert_same_explanations(program, network, ["input_x_gradient"])


@pytest.mark.filterwarnings("ignore:images")
def test_grad_cam_of_a_network_that_reads_one_image_at_a_time():
    network = Small().eval()
    assert_same_explanations(OneImageOnly(network), network, ["gradcam"])


def test_a_program_in_training_mode_is_refused():
    with pytest.raises(UsageError, match=r"training mode.*Call eval\(\)"):
        explain(torch.export.export(Small(), (IMAGES_BCHW,)), IMAGES_BCHW)


@pytest.mark.filterwarnings("ignore:images")
def test_cam_methods_name_the_format_that_hides_the_layers():
    vit = timm.create_model("test_vit", img_size=32, depth=1).eval()
    x_BCHW = torch.randn(1, 3, 32, 32)
    with pytest.raises(UsageError, match=r"torch\.export"):
        explain(torch.export.export(vit, (x_BCHW,)), x_BCHW, method="gradcam")


@pytest.mark.filterwarnings("ignore:images")
@pytest.mark.parametrize("method", ["lrp", "fullgrad", "attnlrp"])
def test_a_changed_backward_pass_is_refused_and_not_replaced_by_plain_gradients(method):
    network = Small().eval()
    with pytest.raises(UsageError, match="changes the backward pass"):
        explain(
            torch.export.export(network, (IMAGES_BCHW,)),
            IMAGES_BCHW,
            method=method,
            output="softmax",
        )


def test_only_the_command_line_makes_a_program_trusted(tmp_path):
    torch.export.save(torch.export.export(Small().eval(), (IMAGES_BCHW,)), tmp_path / "net.pt2")
    settings = main_job.main.settings([f"model={tmp_path}/net.pt2", "dataset=demo", "out=unused"])
    assert load_configured_model(settings, "cpu").input_hw == (37, 43)
    with pytest.raises(UsageError, match=r"can run code.*plugins=\[torch\]"):
        load_configured_model(settings | {"plugins": []}, "cpu")
