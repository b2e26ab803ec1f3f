"""A run tests its model as a function and limits its sizes, and `check` stops where a run does."""

import random
from pathlib import Path

import numpy as np
import pytest
import torch
from torch import nn
from torch.testing import assert_close

from pixel_quorum.errors import UsageError
from pixel_quorum.models import Model
from pixel_quorum.models.loading import prepare_model
from pixel_quorum.models.preprocessing import build_resize_config
from pixel_quorum.studies.base.work.fingerprints import build_shared_identity
from tests.support import plain_curves as plain
from tests.support.commands import WITHOUT_RAY, run_job_inline

COMMAND = ("photos", "model=timm", "model.name=test_resnet", "model.weights=random", *WITHOUT_RAY)


class Edited(nn.Module):
    """Changes the input of a small CNN."""

    def __init__(self, edit):
        super().__init__()
        self.edit, self.cnn = edit, plain.build_cnn()

    def forward(self, x_BCHW):
        return self.cnn(self.edit(x_BCHW))


def load(network: nn.Module) -> Model:
    config = build_resize_config((3, 32, 32))
    return prepare_model(
        network, name="", weights_hash="", preprocessing=config, device="cpu", precision="fp32"
    )


@pytest.mark.parametrize("generator", [random, np.random])
def test_a_rare_flip_by_a_generator_outside_pytorch_is_refused(generator):
    flips = iter([False] * 20 + [True] * 100)

    def flip_rarely(x_BCHW):
        generator.random()
        return x_BCHW.flip(3) if next(flips) else x_BCHW

    with pytest.raises(UsageError, match="different output each time"):
        load(Edited(flip_rarely))


def test_a_network_that_scales_whole_batches_gets_one_image_at_a_time():
    network = Edited(lambda x: x / 255 if x.max() > 1 else x)
    x_BCHW = torch.rand(2, 3, 32, 32) * torch.tensor([1, 255.0])[:, None, None, None]
    expected_BK = torch.cat([network.eval()(x[None]) for x in x_BCHW]).detach()
    model = load(network)
    assert_close(model.logits(x_BCHW), expected_BK, atol=1e-4, rtol=0)
    arguments = {"model_settings": {"_target_": ""}, "target": 0, "precision": "fp32"}
    arguments["dataset_settings"] = {"name": "x", "label": "cls"}
    assert build_shared_identity(model, **arguments)["batches"] == "single"
    assert "batches" not in build_shared_identity(load(plain.build_cnn()), **arguments)


def test_a_log_softmax_over_the_batch_is_refused():
    with pytest.raises(UsageError, match="does not run over the classes"):
        load(nn.Sequential(plain.build_cnn(), nn.LogSoftmax(0)))


def test_fused_layers_do_not_hide_that_a_blank_image_has_no_output():
    model = load(Edited(lambda x: x / x.std((1, 2, 3), keepdim=True)))
    with torch.no_grad():
        assert model.logits(torch.zeros(1, 3, 32, 32)).isnan().all()


@pytest.fixture
def photos(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    plain.save_images(tmp_path / "photos", plain.draw_images())


@pytest.mark.usefixtures("photos")
@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ("model.preprocessing.input_size=[3,100000,100000]", "at most 4,096 x 4,096"),
        ("model.preprocessing.input_size=[224,224]", "Give the channels, height and width"),
        ("model.preprocessing.crop_pct=0.0001", "crop_pct=0.0001: .* at least 0.1"),
        ("+model.kwargs.img_size=100000", "img_size=100000: .* at most 4,096"),
        ("players.grid=129", "players.grid=129: .* the limit is 16,384"),
        ("players=slico players.region_size=1", "region_size=1: .* the limit is 16,384"),
        ("methods=[rise] methods.rise.forwards=10000000", "from 1 to 1,000,000"),
    ],
)
def test_sizes_that_would_exhaust_the_memory_are_refused(settings, message):
    with pytest.raises(UsageError, match=message):
        run_job_inline("run", *COMMAND, *settings.split())


@pytest.mark.sampled(every=3)
@pytest.mark.usefixtures("photos")
@pytest.mark.parametrize("job", ["run", "check"])
@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ("methods=[rollout]", "rollout: ResNet is not a supported"),
        ("methods=[broken.py:explain]", "ZeroDivisionError"),
        ("methods=[random_0] target=label", "label"),
    ],
)
def test_check_stops_where_a_run_does(job, settings, message):
    Path("broken.py").write_text("def explain(model, images, targets):\n    return 1 / 0\n")
    with pytest.raises(UsageError, match=message):
        run_job_inline(
            job, *COMMAND, "out=run", *settings.split(), *["images=1"] * (job == "check")
        )
    assert job == "run" or not Path("run").exists()


@pytest.mark.usefixtures("photos")
def test_check_accepts_the_settings_of_a_cluster_without_using_it():
    cluster = ("cluster.actors=2", "cluster.cpu_actors=1", "cluster.address=auto")
    assert not run_job_inline("check", *COMMAND, *cluster, "methods=[random_0]", "images=1")
