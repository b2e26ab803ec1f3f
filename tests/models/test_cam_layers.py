"""Test the CAMs of networks that call their layer several times, bypass it, or move the image."""

from collections.abc import Callable

import pytest
import pytorch_grad_cam
import timm
import torch
from pytorch_grad_cam.utils.model_targets import ClassifierOutputTarget
from torch import Tensor, nn
from torch.nn import functional as F  # noqa: N812 - the usual abbreviation

from pixel_quorum.api import explain
from pixel_quorum.attribution.methods.cams import CAM_WEIGHTS, Cam, EigenCam
from pixel_quorum.attribution.methods.captum import Captum
from pixel_quorum.attribution.methods.fullgrad import FullGrad
from pixel_quorum.attribution.methods.gradcam import GradCam
from pixel_quorum.attribution.methods.gradients import compute_input_gradients
from pixel_quorum.attribution.methods.rollout import Rollout
from pixel_quorum.attribution.methods.scorecam import ScoreCam
from pixel_quorum.errors import UsageError
from pixel_quorum.models import Model
from pixel_quorum.models.loading import prepare_model

pytestmark = pytest.mark.usefixtures("one_thread")

SIDE = 32
IMAGES = torch.randn(2, 3, SIDE, SIDE, generator=torch.Generator().manual_seed(0))
TARGETS = [1, 2]


class Member(nn.Module):
    """A linear head on the mean of a feature map."""

    def __init__(self, seed: int, stride: int = 4):
        super().__init__()
        torch.manual_seed(seed)
        self.features = nn.Sequential(nn.Conv2d(3, 6, stride, stride), nn.ReLU())
        self.head = nn.Linear(6, 3)
        self.head.weight.data += 0.2  # Each class has some evidence.

    def forward(self, x: Tensor) -> Tensor:
        return self.head(self.features(x).mean((2, 3)))

    def draw(self, x: Tensor) -> Tensor:
        """Return the map whose mean is the target's logit, without the bias."""
        return torch.einsum("bd,bdhw->bhw", self.head.weight[TARGETS], self.features(x))


class Network(nn.Module):
    def __init__(self, run: Callable[..., Tensor], **parts: nn.Module):
        super().__init__()
        self.run = run
        for name, part in parts.items():
            self.add_module(name, part)

    def forward(self, x: Tensor) -> Tensor:
        return self.run(self, x)


def load(run: Callable[..., Tensor], cam_layer: str | None = None, **parts: nn.Module) -> Model:
    return prepare_model(
        Network(run, **parts),
        name="own",
        weights_hash="",
        preprocessing={"input_size": (3, SIDE, SIDE), "mean": (0.5,) * 3, "std": (0.5,) * 3},
        device="cpu",
        precision="fp32",
        cam_layer=cam_layer,
    )


def finish(maps_Bhw: Tensor) -> Tensor:
    maps_B1hw = maps_Bhw.detach().relu()[:, None]
    maps_B1hw -= maps_B1hw.amin((2, 3), keepdim=True)
    maps_B1hw /= maps_B1hw.amax((2, 3), keepdim=True)
    return F.interpolate(maps_B1hw, SIDE, mode="bilinear")[:, 0]


def assert_gradcam(model: Model, maps_Bhw: Tensor) -> None:
    heat_BHW = GradCam().heatmaps(model, IMAGES, TARGETS)
    torch.testing.assert_close(heat_BHW, finish(maps_Bhw), atol=1e-4, rtol=0)


MIRRORED = {
    "two calls": lambda n, x: n.a(x) + n.a(x.flip(3)),
    "one batch": lambda n, x: n.a(torch.cat([x, x.flip(3)])).unflatten(0, (2, -1)).sum(0),
    "interleaved": lambda n, x: (
        n.a(torch.stack([x, x.flip(3)], 1).flatten(0, 1)).view(-1, 2, 3).mean(1)
    ),
}


@pytest.mark.parametrize("cam_layer", [None, "a.features"])
@pytest.mark.parametrize("run", MIRRORED.values(), ids=MIRRORED)
def test_mirrored_pass_is_mirrored_back_and_added(run, cam_layer):
    a = Member(1)
    assert_gradcam(load(run, cam_layer, a=a), a.draw(IMAGES) + a.draw(IMAGES.flip(3)).flip(2))


def pool_and_scale_in_place(n: Network, x: Tensor) -> Tensor:
    with torch.no_grad():
        features_BD = n.a.features(x).mean((2, 3)).sqrt()
        features_BD *= features_BD.clone()
    return n.a.head(features_BD)


FROZEN = {
    "no_grad": lambda n, x: n.a.head(torch.no_grad()(n.a.features)(x).mean((2, 3))),
    "whole network": lambda n, x: torch.no_grad()(n.a)(x),
    "detach": lambda n, x: n.a.head(n.a.features(x).mean((2, 3)).detach()),
    "data": lambda n, x: n.a.head(n.a.features(x).data.mean((2, 3))),
    "in place": pool_and_scale_in_place,
}


@pytest.mark.parametrize("cam_layer", [None, "a.features"])
@pytest.mark.parametrize("run", FROZEN.values(), ids=FROZEN)
def test_frozen_backbone_gets_its_cam_and_its_gradient(run, cam_layer):
    a = Member(1)
    model = load(run, cam_layer, a=a)
    assert_gradcam(model, a.draw(IMAGES))
    if run is not pool_and_scale_in_place:  # Its square root has no gradient at 0.
        assert_gradient(model, a)


def assert_gradient(model: Model, plain: Callable[[Tensor], Tensor]) -> None:
    x = IMAGES.clone().requires_grad_()
    (expected,) = torch.autograd.grad(plain(x)[range(2), TARGETS].sum(), x)
    torch.testing.assert_close(compute_input_gradients(model, IMAGES, TARGETS, "logit"), expected)


def detach_input(n: Network, x: Tensor) -> Tensor:
    return n.a(x.detach())


def checkpoint_member(n: Network, x: Tensor) -> Tensor:
    return torch.utils.checkpoint.checkpoint(n.a, x, use_reentrant=True)


@pytest.mark.filterwarnings("ignore:None of the inputs have requires_grad")
@pytest.mark.parametrize(
    "branch", [FROZEN["no_grad"], FROZEN["detach"], detach_input, checkpoint_member]
)
def test_gradient_passes_a_frozen_branch(branch):
    a, b = Member(1), Member(2)
    assert_gradient(load(lambda n, x: branch(n, x) + n.b(x), a=a, b=b), lambda x: a(x) + b(x))


def test_library_in_a_function_gets_the_frozen_branch_and_keeps_its_own_detach():
    def cam(model, images, targets):
        with pytorch_grad_cam.GradCAM(model, [model.a.features]) as explainer:
            return explainer(images, [ClassifierOutputTarget(target) for target in targets])

    frozen, plain = (
        explain(
            Network(run, a=Member(1), b=Member(2)), IMAGES, 1, method=cam, grid=4, output="softmax"
        ).scores
        for run in (lambda n, x: n.a(x).detach() + n.b(x), lambda n, x: n.a(x) + n.b(x))
    )
    torch.testing.assert_close(frozen, plain)


def test_straight_through_estimator_keeps_its_gradient():
    def run(n: Network, x: Tensor) -> Tensor:
        maps = n.a.features(x)
        return n.a.head((maps + (maps.round() - maps).detach()).mean((2, 3)))

    assert_gradient(load(run, a=(a := Member(1))), a)


def test_branch_that_cannot_be_recorded_gives_no_partial_gradient():
    model = load(lambda n, x: n.b(x) + torch.inference_mode()(n.a)(x), a=Member(1), b=Member(2))
    with pytest.raises(UsageError, match="no_grad, inference_mode or detach"):
        compute_input_gradients(model, IMAGES, TARGETS, "logit")


def test_frozen_mirrored_pass_is_mirrored_back():
    a = Member(1)
    model = load(torch.no_grad()(MIRRORED["two calls"]), a=a)
    assert_gradcam(model, a.draw(IMAGES) + a.draw(IMAGES.flip(3)).flip(2))


def test_frozen_transformer_gets_the_cam_of_the_plain_one():
    vit = timm.models.VisionTransformer(SIDE, 8, num_classes=3, embed_dim=16, depth=2, num_heads=2)
    plain, frozen = (
        GradCam().heatmaps(load(run, vit=vit), IMAGES, TARGETS)
        for run in (lambda n, x: n.vit(x), lambda n, x: torch.no_grad()(n.vit)(x))
    )
    assert plain.any()
    torch.testing.assert_close(frozen, plain, atol=1e-4, rtol=0)


def test_cam_under_inference_mode_is_refused_with_its_cause():
    model = load(lambda n, x: torch.inference_mode()(n.a)(x), a=Member(1))
    with pytest.raises(UsageError, match="inference_mode"):
        GradCam().heatmaps(model, IMAGES, TARGETS)


@pytest.mark.parametrize("turns", [1, 2, 3])
def test_rotation_between_layers_is_undone(turns):
    a = Member(1)
    model = load(
        lambda n, x: n.a.head(n.last(n.a.features(x).rot90(turns, (2, 3))).mean((2, 3))),
        a=a,
        last=nn.ReLU(),
    )
    assert_gradcam(model, a.draw(IMAGES))


def test_ensemble_adds_its_members_unless_a_layer_is_chosen():
    a, b = Member(1), Member(2, stride=8)

    def run(n: Network, x: Tensor) -> Tensor:
        return 0.7 * n.a(x) + 0.3 * n.b(x)

    coarse_Bhw = F.interpolate(b.draw(IMAGES)[:, None], 8, mode="bilinear")[:, 0]
    assert_gradcam(load(run, a=a, b=b), 0.7 * a.draw(IMAGES) + 0.3 * coarse_Bhw)
    assert_gradcam(load(run, "a.features", a=a, b=b), a.draw(IMAGES))


def test_skip_connections_around_a_shared_block_give_the_map_of_the_sum():
    a, block = Member(1), nn.Sequential(nn.Conv2d(6, 6, 3, padding=1), nn.Tanh())

    def encode(n: nn.Module, x: Tensor) -> Tensor:
        x = n.a.features(x)
        for _ in range(3):
            x = x + n.block(x)
        return x

    model = load(lambda n, x: n.a.head(encode(n, x).mean((2, 3))), a=a, block=block)
    features_BDhw = encode(model.unmerged_module, IMAGES)
    assert_gradcam(model, torch.einsum("bd,bdhw->bhw", a.head.weight[TARGETS], features_BDhw))


def test_auxiliary_head_that_runs_last_is_ignored():
    a = Member(1)
    assert_gradcam(load(lambda n, x: (n.a(x), n.b(x))[0], a=a, b=Member(2)), a.draw(IMAGES))


PLAIN = {
    "one call": lambda n, x: n.a(x),
    "normalised": lambda n, x: n.a((x - x.mean((1, 2, 3), keepdim=True)) / 0.2),
    "channels reversed": lambda n, x: n.a(x.flip(1)),
    "resized": lambda n, x: n.a(F.interpolate(x, 48, mode="bilinear")),
    "shared block": lambda n, x: n.a.head(n.c(n.c(n.a.features(x))).mean((2, 3))),
    "padded window": lambda n, x: n.a.head(n.c(F.pad(n.a.features(x), [1] * 4)).mean((2, 3))),
}


@pytest.mark.parametrize("run", PLAIN.values(), ids=PLAIN)
def test_only_corrected_maps_get_another_fingerprint(run):
    parts = {"a": Member(1), "c": nn.Conv2d(6, 6, 3)}
    assert GradCam().of_model(load(run, **parts)) == {}
    mirrored = GradCam().of_model(load(lambda n, x: run(n, x.flip(3)), **parts))
    assert list(mirrored) == ["placed_layers"]


def paste(x: Tensor) -> Tensor:
    canvas = x.new_zeros(len(x), 3, 48, 48)
    canvas[..., 16:, :32] = x
    return canvas


VIEWS = {
    "flip": lambda x: [x.flip(2)],
    "transpose": lambda x: [x.transpose(2, 3)],
    "crop": lambda x: [x[..., :24, 8:]],
    "pad": lambda x: [F.pad(x, (16, 0, 0, 16))],
    "reflect": lambda x: [F.pad(x, (4, 0, 0, 4), "reflect")],
    "paste": lambda x: [paste(x)],
    "crops": lambda x: [x[..., i : i + 24, j : j + 24] for i in (0, 8) for j in (0, 8)],
    "scales": lambda x: [x.flip(3), F.interpolate(x, 64), F.avg_pool2d(x, 2)],
    "sampled": lambda x: [
        F.grid_sample(
            x,
            F.affine_grid(
                x.new_tensor([[0, 1, 0], [-1, 0, 0]]).expand(len(x), 2, 3), x.shape, False
            ),
            align_corners=False,
        )
    ],
}
METHODS = [GradCam(), GradCam(eigen_smooth=True), EigenCam(), ScoreCam()]
METHODS += [Cam(kind=kind) for kind in CAM_WEIGHTS]


@pytest.mark.sampled(every=4)
@pytest.mark.parametrize("views", VIEWS.values(), ids=VIEWS)
def test_every_cam_finds_the_object_in_any_view(views):
    a = Member(1)
    with torch.no_grad():
        a.features[0].weight.abs_(), a.features[0].bias.zero_(), a.head.weight.abs_()
    model = load(lambda n, x: sum(map(n.a, views(x))), a=a)
    image_1CHW = torch.full((1, 3, SIDE, SIDE), -0.5)
    image_1CHW[..., 8:16, 24:] = 1
    for method in METHODS:
        assert explain(model, image_1CHW, 1, method=method, grid=4).order[0][0] == 7, method


def build_vit(seed: int) -> nn.Module:
    torch.manual_seed(seed)
    return timm.create_model("test_vit", img_size=SIDE, patch_size=4, depth=2, num_classes=3)


def test_tokens_of_a_transposed_transformer_are_transposed_back():
    vit = build_vit(0)
    plain, model = load(lambda n, x: n.a(x), a=vit), load(lambda n, x: n.a(x.mT), a=vit)
    torch.testing.assert_close(
        GradCam().heatmaps(model, IMAGES, TARGETS),
        GradCam().heatmaps(plain, IMAGES.mT, TARGETS).mT,
        atol=1e-4,
        rtol=0,
    )
    with pytest.raises(UsageError, match="gradcam"):
        Rollout().heatmaps(model, IMAGES, TARGETS)


@pytest.mark.slow
def test_each_member_of_a_mixed_ensemble_gives_its_usual_layer():
    parts = {"a": build_vit(0), "b": Member(1), "c": build_vit(1)}
    model = load(lambda n, x: n.a(x) + n.b(x) + n.c(x) + n.c(x.flip(3)), **parts)
    assert model.cam_layers.paths == ("a.blocks.1.norm1", "b.features", "c.blocks.1.norm1")


def test_gradient_around_all_maps_is_refused_until_a_layer_is_chosen():
    a = Member(1)

    def run(n: Network, x: Tensor) -> Tensor:
        return n.a(x) + x.mean((2, 3))

    with pytest.raises(UsageError, match=r"Set model\.cam_layer=a\.features "):
        GradCam().heatmaps(load(run, a=a), IMAGES, TARGETS)
    assert_gradcam(load(run, "a.features", a=a), a.draw(IMAGES))


@pytest.mark.parametrize(
    "run",
    [
        lambda n, x: n.a(torch.cat([x, x.flip(3)], 3)),
        lambda n, x: n.a(x + x.flip(3)),
        lambda n, x: n.a(y := torch.tensor(x.tolist())) + n.a(y.flip(3)),
    ],
)
def test_maps_without_a_place_are_refused(run):
    with pytest.raises(UsageError, match=r"model\.cam_layer: The maps .* cannot be laid"):
        EigenCam().heatmaps(load(run, a=Member(1)), IMAGES, TARGETS)


@pytest.mark.parametrize("layer", [None, "a.features.0"])
def test_methods_that_cannot_place_maps_refuse_a_mirrored_pass(layer):
    model = load(MIRRORED["two calls"], a=Member(1))
    for method in (FullGrad(), Captum(name="LayerGradCam", layer=layer)):
        with pytest.raises(UsageError, match="gradcam"):
            explain(model, IMAGES, 1, method=method, grid=4)
    explain(model, IMAGES, 1, method=Captum(name="Saliency"), grid=4)
