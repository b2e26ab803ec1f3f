"""A network with a final softmax is explained like the same network without it."""

import numpy as np
import pytest
import torch
from torch import nn

import pixel_quorum
from pixel_quorum.attribution.methods.class_targeted import ClassTargeted
from pixel_quorum.attribution.methods.fast import Fast, FastSubmodular
from pixel_quorum.attribution.methods.gradcam import GradCam
from pixel_quorum.attribution.methods.kernel_shap import KernelShap
from pixel_quorum.attribution.methods.libragrad import LibraGrad
from pixel_quorum.attribution.methods.rise import Rise
from pixel_quorum.attribution.methods.saliency import Saliency
from pixel_quorum.attribution.metrics.regions import Regions
from pixel_quorum.attribution.scores.submodular import Submodular
from pixel_quorum.models import build_resize_config
from pixel_quorum.models.exported import ExportedNetwork
from pixel_quorum.models.loading import prepare_model
from pixel_quorum.studies.base.work.corrections import describe_logit_reading
from tests.support import plain_curves as plain

pytestmark = pytest.mark.usefixtures("one_thread")

X_BCHW = torch.stack(list(map(plain.TRANSFORM, plain.draw_images())))


class Ending(nn.Module):
    def __init__(self, ending):
        super().__init__()
        self.net, self.ending = plain.build_cnn(), ending

    def forward(self, x):
        return self.ending(self.net(x))


def export(network):
    return ExportedNetwork(torch.export.export(network.eval(), (X_BCHW[:1],)).module())


READ_BEFORE = {
    "layer": lambda: nn.Sequential(*plain.build_cnn(), nn.Softmax(1)),
    "logarithmic layer": lambda: Ending(nn.LogSoftmax(1)),
    "method": lambda: Ending(lambda z: z.softmax(-1)),
    "function": lambda: Ending(lambda z: torch.log_softmax(input=z, dim=1)),
    "in a dict": lambda: Ending(lambda z: {"scores": nn.functional.softmax(z, 1)}),
    "squeezed percentages": lambda: Ending(lambda z: 100 * z.softmax(1).squeeze()),
    "exponential": lambda: Ending(lambda z: z.log_softmax(1).exp()),
    "exported": lambda: export(Ending(nn.Softmax(1))),
}
READ_BEHIND = {
    "averaged": lambda: Ending(lambda z: (z.softmax(1) + (2 * z).softmax(1)) / 2),
    "clamped": lambda: Ending(lambda z: z.softmax(1).clamp(1e-6, 1)),
    "by hand": lambda: Ending(lambda z: z - z.logsumexp(1, keepdim=True)),
}


def load(network):
    config = build_resize_config((3, plain.SIDE, plain.SIDE), mean=0.5)
    return prepare_model(
        network, name="", weights_hash="", preprocessing=config, device="cpu", precision="fp32"
    )


def compute_gradient(network):
    x_BCHW = X_BCHW.clone().requires_grad_()
    return torch.autograd.grad(network(x_BCHW)[:, 1].sum(), x_BCHW)[0]


@pytest.mark.parametrize("build", READ_BEFORE.values(), ids=READ_BEFORE)
def test_values_and_gradients_are_those_of_the_logits_before_the_softmax(build):
    model, network = load(build()), plain.build_cnn()
    for compute_logits in (model.module, model.logits):
        torch.testing.assert_close(compute_logits(X_BCHW), network(X_BCHW), atol=1e-4, rtol=0)
        torch.testing.assert_close(compute_gradient(compute_logits), compute_gradient(network))
    assert model.facts["gradients"].value == "logits"
    assert model.facts["output"].value.endswith("probabilities")
    assert not model.facts["activation"].is_assumed


@pytest.mark.parametrize("build", READ_BEHIND.values(), ids=READ_BEHIND)
def test_the_facts_say_when_gradients_pass_through_the_softmax(build):
    model = load(build())
    assert model.facts["gradients"].value == "log_probabilities"
    torch.testing.assert_close(model.logits(X_BCHW).exp().sum(1), torch.ones(2))


def test_a_network_without_a_softmax_gives_logits_whose_activation_is_assumed():
    facts = load(plain.build_cnn()).facts
    assert facts["output"].value == facts["gradients"].value == "logits"
    assert facts["activation"].is_assumed and facts["activation"].settings == ("model.output",)


@pytest.mark.thorough
@pytest.mark.parametrize("method", ["gradcam", "lrp", "integrated_gradients", "scorecam"])
def test_a_method_gives_the_scores_of_the_network_without_the_softmax(method):
    expected, actual = (
        pixel_quorum.explain(
            network.eval(),
            plain.draw_images(1),
            method=method,
            transform=plain.TRANSFORM,
            grid=4,
            output=output,
        ).scores
        for network, output in ((plain.build_cnn(), "softmax"), (READ_BEFORE["layer"](), None))
    )
    assert np.ptp(np.asarray(expected)) > 0
    np.testing.assert_allclose(actual, expected, rtol=1e-3, atol=1e-6)


def test_only_the_rows_that_read_logits_get_a_new_fingerprint():
    ending, without = load(READ_BEFORE["layer"]()), load(plain.build_cnn())
    wrong = [GradCam(), Saliency(), LibraGrad(), ClassTargeted(), Regions(read="logit")]
    right = [Fast(), FastSubmodular(score=Submodular()), KernelShap(), Rise(), Regions()]
    assert all(describe_logit_reading(component, ending) for component in wrong)
    assert not any(describe_logit_reading(component, ending) for component in right)
    assert not describe_logit_reading(Saliency(read="probability"), ending)
    assert not any(describe_logit_reading(component, without) for component in wrong)
