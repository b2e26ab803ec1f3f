"""The savings of `judge` and of several curves on one image change no result."""

import copy

import pytest
import timm
import torch

from pixel_quorum.api import evaluate_heatmaps
from pixel_quorum.api.runner import open_image_game
from pixel_quorum.attribution.methods.saliency import Saliency
from pixel_quorum.attribution.metrics.regions import Regions
from pixel_quorum.curves.explainer import Explainer
from pixel_quorum.inference.acceleration.shared_passes import SharingNetwork
from pixel_quorum.inference.engine import Engine
from pixel_quorum.inference.game import OBJECTIVES
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models import Model, build_resize_config
from tests.support import pets


def test_two_curves_compute_their_equal_points_once():
    model = Model(module=pets.network().eval(), preprocessing=build_resize_config((3, 32, 32)))
    players, masking = PatchGrid(grid=4), Zero()
    explainer = Explainer(
        model=model, players=players, masking=masking, curve_masking=masking, metric=Regions()
    )
    image_CHW = torch.randn(3, 32, 32, generator=torch.Generator().manual_seed(0))
    engine, n_forwards, aucs = Engine(model), [], []

    def score_twice():
        session, game, _ = yield from open_image_game(model, players, masking, image_CHW, 0, "")
        for _ in range(2):
            before = engine.counters.forwards
            rows = yield from explainer.explain_and_score(
                session, {masking: game}, Saliency(), OBJECTIVES
            )
            n_forwards.append(engine.counters.forwards - before)
            aucs.append([row.columns["value"] for row in rows.values()])

    list(engine.run([score_twice()], in_flight=1))
    assert n_forwards == [1 + 2 * 15, 1] and aucs[0] == aucs[1]


@pytest.mark.slow
def test_judge_shares_the_passes_of_a_callers_network_without_changing_it(monkeypatch):
    torch.manual_seed(0)
    network = timm.create_model("resnet18", num_classes=4).eval()
    weights = copy.deepcopy(network.state_dict())
    images_BCHW, heatmaps_BHW = torch.randn(2, 3, 224, 224), torch.rand(2, 224, 224)
    calls, forward = [], SharingNetwork.forward
    monkeypatch.setattr(SharingNetwork, "forward", lambda *x: calls.append(1) or forward(*x))
    shared = evaluate_heatmaps(heatmaps_BHW, network, images_BCHW, grid=3)
    n_shared = len(calls)
    with network.register_forward_hook(lambda *_: None):
        plain = evaluate_heatmaps(heatmaps_BHW, network, images_BCHW, grid=3)
    assert n_shared == len(calls) > 0
    for own, other in zip(shared.curves, plain.curves, strict=True):
        assert own["deletion"].log_odds == pytest.approx(other["deletion"].log_odds, abs=1e-4)
    torch.testing.assert_close(network.state_dict(), weights, rtol=0, atol=0)
