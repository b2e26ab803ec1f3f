"""Each check of a user's function also holds on a released network with 1,000 classes."""

import copy
import io

import numpy as np
import pytest
import timm
import torch
from PIL import Image
from torch.nn.functional import adaptive_avg_pool2d, interpolate

from pixel_quorum import compare_methods, explain
from pixel_quorum.errors import UsageError
from tests.support.hub import skip_without_hub

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("one_thread", "without_report")]
SIDE, GRID = 96, 3
TRANSFORM = timm.data.create_transform(SIDE, crop_pct=1.0)


@pytest.fixture(scope="module")
def network():
    with skip_without_hub():
        return timm.create_model("resnet18.a1_in1k", pretrained=True).eval()


@pytest.fixture(scope="module")
def photo(photographs):
    return Image.open(io.BytesIO(next(iter(photographs.values())))).convert("RGB")


@pytest.fixture(scope="module", params=[1, 500], ids=["second class", "unlikely class"])
def target(request, network, photo):
    return int(network(TRANSFORM(photo)[None])[0].argsort(descending=True)[request.param])


def differentiate(select):
    def ours(model, images, targets):
        output = select(model(images.requires_grad_())[0], targets[0])
        return (torch.autograd.grad(output, images)[0] * images).sum(1).detach()

    return ours


def fit_surrogate(choose):
    """Return LIME, which fits the probability of a class on images with hidden patches."""

    @torch.no_grad()
    def ours(model, images, targets):
        visible = (
            torch.rand(12, GRID**2, generator=torch.Generator().manual_seed(0)) < 0.8
        ).float()
        visible[0] = 1
        probabilities = model(images * interpolate(visible.view(-1, 1, GRID, GRID), SIDE)).softmax(
            1
        )
        centred = visible - visible.mean(0)
        weights = torch.linalg.solve(
            centred.T @ centred + torch.eye(GRID**2),
            centred.T @ probabilities[:, choose(probabilities[0], targets[0])],
        )
        return interpolate(weights.view(1, 1, GRID, GRID), SIDE)[0]

    return ours


GRADIENT = differentiate(lambda logits, target: logits[target])
ENTROPY = differentiate(lambda logits, _: logits.softmax(0) @ logits.log_softmax(0))
LIME = fit_surrogate(lambda _, target: target)


@pytest.mark.sampled(every=4)
@pytest.mark.parametrize(
    ("method", "expected"),
    [
        (GRADIENT, GRADIENT),
        (LIME, LIME),
        (ENTROPY, ENTROPY),
        (differentiate(lambda logits, _: logits.max()), GRADIENT),
    ],
    ids=["gradient", "lime", "entropy", "largest logit"],
)
def test_function_explains_the_target_or_no_class(network, photo, target, method, expected):
    result = explain(network, photo, target, method=method, transform=TRANSFORM, grid=GRID)
    heat_1HW = expected(network, TRANSFORM(photo)[None], [target])
    scores_N = adaptive_avg_pool2d(heat_1HW, GRID).flatten()
    np.testing.assert_allclose(result.scores[0], scores_N, atol=1e-3 * scores_N.abs().max())


@pytest.mark.sampled(every=4)
@pytest.mark.parametrize(
    ("method", "cause"),
    [
        (fit_surrogate(lambda probabilities, _: probabilities.argmax()), "the prediction"),
        (differentiate(lambda logits, _: logits.softmax(0).max()), "the prediction"),
        (differentiate(lambda logits, _: logits.softmax(0)[0]), "a fixed class"),
    ],
    ids=["lime", "largest probability", "first class"],
)
def test_function_that_cannot_explain_the_target_is_refused(network, photo, target, method, cause):
    with pytest.raises(UsageError, match=cause):
        explain(network, photo, target, method=method, transform=TRANSFORM, grid=GRID)


def draw_cam(model, images, targets):
    with torch.no_grad():
        maps = torch.einsum(
            "bd,bdhw->bhw", model.fc.weight[targets], model.forward_features(images)
        )
    return interpolate(maps[None], SIDE, mode="bilinear")[0]


@pytest.mark.slow
def test_trial_refuses_a_turned_heatmap_and_another_classifier(network, photo, tmp_path):
    def compare(method):
        options = {"transform": TRANSFORM, "workers": 0, "metrics": ["regions"]}
        settings = [f"players.grid={GRID}", "tracking=disabled"]
        folder, out = tmp_path / "photos", tmp_path / "run"
        return compare_methods(
            network, folder, methods=[method], out=out, settings=settings, **options
        )

    def transposed(model, images, targets):
        return draw_cam(model, images, targets).mT

    def built_once(model, images, targets):
        return GRADIENT(retrained, images, targets)

    (tmp_path / "photos").mkdir()
    photo.save(tmp_path / "photos/a.png")
    retrained = copy.deepcopy(network)
    retrained.fc.weight.data *= -1
    assert set(compare(draw_cam).rows["status"].to_pylist()) == {"ok"}
    for method, cause in [(transposed, "transposed"), (built_once, "other weights")]:
        with pytest.raises(UsageError, match=cause):
            compare(method)


@pytest.mark.slow
def test_trial_refuses_the_released_network_in_place_of_a_fine_tuned_one(network, photo, tmp_path):
    def built_once(model, images, targets):
        return GRADIENT(network, images, targets)

    photo.save(tmp_path / "a.png")
    tuned = copy.deepcopy(network)
    tuned.reset_classifier(3)
    options = {"transform": TRANSFORM, "workers": 0, "out": tmp_path / "run"}
    options["settings"] = ["label_check=skip"]
    with pytest.raises(UsageError, match="other weights"):
        compare_methods(tuned, tmp_path, methods=[built_once], **options)
