"""Compare Score-CAM with torchcam and occlusion with captum, for different batch sizes."""

import numpy as np
import pytest
import torch
from captum.attr import Occlusion as CaptumOcclusion
from safetensors.torch import save_file
from torch import nn
from torch.nn.functional import interpolate
from torch.testing import assert_close
from torchcam.methods import ScoreCAM

from pixel_quorum.attribution.methods.image_copies import TargetOutputProgram
from pixel_quorum.attribution.methods.occlusion import Occlusion
from pixel_quorum.attribution.methods.scorecam import ChannelMasks, FeatureMapProgram, ScoreCam
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.game import Game, Outputs, drive_coroutine
from pixel_quorum.inference.masking.black import Black
from pixel_quorum.inference.players import View
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models import Model
from pixel_quorum.models.dual_encoder import DualEncoder
from pixel_quorum.models.timm import TimmModel
from tests.support.games import compute_heatmaps_in_engine, sharpen_attention

pytestmark = pytest.mark.usefixtures("one_thread")

WIDTHS = {"test_resnet": 96, "test_vit": 64}


@pytest.fixture(params=["test_resnet", "test_vit", "dual test_resnet", "dual test_vit"])
def model(request, tmp_path):
    """A small CNN or ViT, as a classifier or as a dual encoder."""
    dual, _, name = request.param.rpartition(" ")
    settings = {"name": name, "weights": "random", "kwargs": {"num_classes": 0 if dual else 5}}
    if not dual:
        return sharpen_attention(TimmModel(**settings).load())
    rows_KD = torch.randn(5, WIDTHS[name], generator=torch.Generator().manual_seed(0))
    path = str(tmp_path / "prototypes.safetensors")
    save_file({"prototypes": rows_KD}, path)
    return DualEncoder(**settings, prototypes=path, scale=10.0).load()


def make_images(model, n: int = 2) -> list[torch.Tensor]:
    size = model.preprocessing["input_size"]
    return list(torch.randn(n, *size, generator=torch.Generator().manual_seed(1)))


def scale_to_unit_range(map_HW: torch.Tensor) -> torch.Tensor:
    return (map_HW - map_HW.min()) / (map_HW.max() - map_HW.min())


@pytest.mark.sampled(every=2)
@pytest.mark.thorough
def test_score_cam_matches_torchcam(model):
    x, targets = make_images(model), [1, 3]
    maps, engine = compute_heatmaps_in_engine(model, ScoreCam(), x, targets)
    to_maps = model.feature_map.layout.to_maps
    with (
        torch.no_grad(),
        ScoreCAM(model.module, model.feature_layer, reshape_transform=to_maps) as cam,
    ):
        model.module(torch.stack(x))
        (maps_Bhw,) = cam(targets)
        channels = cam.hook_a[0].shape[1]
    expected = interpolate(maps_Bhw[:, None], model.input_hw, mode="bilinear")[:, 0]
    for heat_HW, expected_HW in zip(maps, expected, strict=True):
        assert heat_HW.max() > heat_HW.min()
        assert_close(
            scale_to_unit_range(heat_HW), scale_to_unit_range(expected_HW), atol=1e-3, rtol=1e-3
        )
    assert engine.counters.forwards <= 2 * (1 + channels)


@pytest.mark.sampled(every=3)
@pytest.mark.thorough
def test_score_cam_does_not_depend_on_batching(model):
    x, targets = make_images(model, 3), [1, 3, 0]
    maps, _ = compute_heatmaps_in_engine(model, ScoreCam(), x, targets)
    small_batch_maps, _ = compute_heatmaps_in_engine(
        model, ScoreCam(), x, targets, tokens_per_batch=700
    )
    alone, _ = compute_heatmaps_in_engine(model, ScoreCam(), x[1:2], targets[1:2])
    assert_close(torch.stack(maps), torch.stack(small_batch_maps), atol=1e-5, rtol=1e-3)
    assert_close(maps[1], alone[0], atol=1e-5, rtol=1e-3)


class ChannelMeans(nn.Module):
    """A network with one constant channel, and three varying channels whose means are logits."""

    def __init__(self):
        super().__init__()
        self.maps = nn.Conv2d(3, 4, 4, stride=4, bias=False)
        with torch.no_grad():
            self.maps.weight.zero_()
            for channel in range(3):
                self.maps.weight[channel + 1, channel] = (channel + 1) / 16

    def forward(self, x_BCHW):
        return self.maps(x_BCHW).mean((2, 3))[:, 1:]


@pytest.fixture(scope="module")
def channel_model() -> Model:
    preprocessing = {"input_size": (3, 16, 16), "mean": (0.5,) * 3, "std": (0.5,) * 3}
    return Model(
        module=ChannelMeans().requires_grad_(False), preprocessing=preprocessing, cam_layer="maps"
    )


def test_score_cam_skips_constant_channels_and_prefers_high_variance(channel_model):
    (image_CHW,) = make_images(channel_model, 1)
    _, engine = compute_heatmaps_in_engine(channel_model, ScoreCam(), [image_CHW], [0])
    assert engine.counters.forwards == 1 + 3
    (heat_HW,), engine = compute_heatmaps_in_engine(
        channel_model, ScoreCam(forwards=1), [image_CHW], [0]
    )
    assert engine.counters.forwards == 1 + 1
    maps_Dhw = channel_model.module.maps(image_CHW[None])[0]
    top_channel = int(maps_Dhw.flatten(1).var(1).argmax())
    expected = interpolate(maps_Dhw[top_channel].relu()[None, None], (16, 16), mode="bilinear")[
        0, 0
    ]
    assert_close(heat_HW, expected)
    (empty_HW,), _ = compute_heatmaps_in_engine(
        channel_model, ScoreCam(), [torch.zeros(3, 16, 16)], [0]
    )
    assert torch.equal(empty_HW, torch.zeros(16, 16))


def test_score_cam_weights_follow_read_setting(channel_model):
    (image_CHW,) = make_images(channel_model, 1)
    maps_Dhw = channel_model.module.maps(image_CHW[None])[0, 1:]
    low, high = maps_Dhw.amin((1, 2), True), maps_Dhw.amax((1, 2), True)
    masks = interpolate(((maps_Dhw - low) / (high - low))[:, None], (16, 16), mode="bilinear")
    for read, convert in (("logit", lambda y: y), ("probability", lambda y: y.softmax(1))):
        (heat_HW,), _ = compute_heatmaps_in_engine(
            channel_model, ScoreCam(read=read), [image_CHW], [2]
        )
        w_K = convert(channel_model.module(image_CHW * masks))[:, 2].softmax(0)
        map_hw = (w_K[:, None, None] * maps_Dhw).sum(0).relu()
        expected = interpolate(map_hw[None, None], (16, 16), mode="bilinear")[0, 0]
        assert_close(heat_HW, expected)


@pytest.mark.sampled(every=2)
@pytest.mark.thorough
@pytest.mark.parametrize("method", [ScoreCam(), Occlusion()], ids=str)
def test_batches_stay_within_token_budget(tiny_model, method, monkeypatch):
    """The methods request hundreds of channels or windows, but only 20 images fit in a batch."""
    batch_sizes, original_launch = [], TargetOutputProgram.launch

    def launch(self, model, pieces, count_forwards):
        batch_sizes.append(sum(map(len, pieces)))
        return original_launch(self, model, pieces, count_forwards)

    monkeypatch.setattr(TargetOutputProgram, "launch", launch)
    compute_heatmaps_in_engine(
        tiny_model, method, make_images(tiny_model, 1), [0], tokens_per_batch=2000
    )
    # An image of 160 x 160 pixels takes 100 tokens.
    assert max(batch_sizes) == 20 and sum(batch_sizes) > 200


def build_game(model, image_CHW) -> Game:
    empty = torch.zeros(2, 1)
    return Game(
        n_players=16,
        key="key",
        ends=Outputs.from_tensors((0,), empty, empty, empty[:, 0]),
        view=View(image_CHW, model.preprocessing),
        regions_HW=PatchGrid(grid=4).cut(*model.input_hw),
    )


@pytest.mark.parametrize("method", [ScoreCam(), Occlusion(patch=4, stride=4)], ids=str)
def test_evaluations_equal_forward_passes(channel_model, method):
    (image_CHW,) = make_images(channel_model, 1)
    forwards = []

    def answer(request):
        outputs = request.program.launch(channel_model, [request.rows], forwards.append)
        return request.program.answer(outputs, [request.rows])[0]

    explanation = drive_coroutine(method.explain(build_game(channel_model, image_CHW)), answer)
    assert explanation["insertion"].evaluations == sum(forwards) <= method.most_forwards(16)
    assert explanation["insertion"] is explanation["deletion"]
    assert sorted(explanation["insertion"].order) == list(range(16))


def test_take_selects_channel_masks_by_position():
    rows = ChannelMasks(torch.zeros(3, 2, 2), 0, torch.arange(10.0).view(10, 1, 1))
    assert rows.take(np.array([1, 3])).maps_Khw.flatten().tolist() == [1, 3]
    assert FeatureMapProgram() == FeatureMapProgram()


@pytest.mark.parametrize(("patch", "stride"), [(4, 4), (5, 3), (3, 1), (20, 20)])
def test_occlusion_matches_captum(linear, patch, stride):
    x, targets = make_images(linear), [2, 1]
    method = Occlusion(patch=patch, stride=stride, read="logit")
    maps, engine = compute_heatmaps_in_engine(linear, method, x, targets)
    patch = min(patch, 12)
    expected = CaptumOcclusion(linear.module).attribute(
        torch.stack(x), (3, patch, patch), strides=(3, stride, stride), target=targets
    )
    assert_close(torch.stack(maps), expected[:, 0], atol=1e-5, rtol=1e-4, check_dtype=False)
    assert engine.counters.forwards == 2 * method._count_forwards(x[0])


def test_occlusion_of_linear_model_sums_hidden_contributions(linear):
    (image_CHW,) = make_images(linear, 1)
    method = Occlusion(patch=4, stride=4, read="logit", fill=Black())
    (heat_HW,), _ = compute_heatmaps_in_engine(linear, method, [image_CHW], [1])
    weight_CHW = linear.module.weight_KP[1].view(3, 12, 12)
    contribution_HW = (weight_CHW * (image_CHW - linear.normalise(0.0))).sum(0)
    drop_hw = contribution_HW.unfold(0, 4, 4).unfold(1, 4, 4).sum((2, 3))
    assert_close(heat_HW, drop_hw.repeat_interleave(4, 0).repeat_interleave(4, 1))
    assert len(Occlusion().build_window_masks(224)) ** 2 == 1936


def test_occlusion_measures_probability_drop_for_any_batch_size(linear):
    x, targets = make_images(linear, 3), [2, 1, 0]
    method = Occlusion(patch=5, stride=2)
    maps, _ = compute_heatmaps_in_engine(linear, method, x, targets)
    small_batch_maps, _ = compute_heatmaps_in_engine(linear, method, x, targets, tokens_per_batch=7)
    assert_close(torch.stack(maps), torch.stack(small_batch_maps))
    p = linear.logits(torch.stack([x[0], torch.zeros(3, 12, 12)])).softmax(1)[:, 2]
    (whole_HW,), _ = compute_heatmaps_in_engine(linear, Occlusion(patch=12, stride=12), x[:1], [2])
    # A single window gives a constant heatmap.
    assert_close(whole_HW, (p[0] - p[1]).expand(12, 12))


@pytest.mark.parametrize(
    ("build", "message"),
    [
        (lambda: ScoreCam(forwards=0), r"scorecam\.forwards=0"),
        (lambda: ScoreCam(read="odds"), r"scorecam\.read='odds'"),
        (lambda: Occlusion(patch=0), r"occlusion\.patch=0"),
        (lambda: Occlusion(patch=4, stride=5), r"occlusion\.stride=5"),
        (lambda: Occlusion(fill=0), r"occlusion\.fill=0"),
        (lambda: Occlusion(read="odds"), r"occlusion\.read='odds'"),
        (
            lambda: next(Occlusion().heat(torch.zeros(3, 384, 384), 0)),
            r"occlusion\.forwards=2048: An image of 384x384 pixels needs 5777",
        ),
    ],
)
def test_invalid_setting_is_named_in_error(build, message):
    with pytest.raises(UsageError, match=message):
        build()
