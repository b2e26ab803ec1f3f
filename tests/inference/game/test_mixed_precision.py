"""Mixed precision computes masked images in 16 bits, after a comparison with fp32."""

import json

import pytest
import timm
import torch
from torch import nn

from pixel_quorum import explain
from pixel_quorum.attribution.methods.pairs.details import PairDetails
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.acceleration import get_acceleration, pack_weights, use_mixed_precision
from pixel_quorum.inference.acceleration.passes import MIXED_DTYPES
from pixel_quorum.inference.game.pass_sample import PassSample
from pixel_quorum.inference.game.precision_trial import (
    PrecisionTrial,
    check_mixed_precision,
    time_mixed_precision,
)
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players import View
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models import Model
from pixel_quorum.models.timm import TimmModel
from tests.support import plain_curves, simulated_gpu
from tests.support.commands import run_job_inline
from tests.support.plain_curves import GRID, SIDE, TRANSFORM, build_cnn, build_vit, draw_images

MIXED = "engine.precision=mixed"
MODEL = ("model=test_resnet", "model.weights=random", "model.preprocessing.input_size=[3,28,28]")
IMAGES = draw_images()
INPUTS = torch.stack([TRANSFORM(image) for image in IMAGES])


def explain_in(precision: str, network, method="random_0", **arguments):
    arguments |= {"transform": TRANSFORM, "precision": precision, "output": "softmax"}
    return explain(network, IMAGES, method=method, grid=GRID, **arguments)


def build_offset_network(offset: float) -> nn.Module:
    """Add a constant inside the body and remove it again, which only 16 bits cannot undo."""
    *body, head = build_cnn()
    up, down = nn.Linear(32, 32), nn.Linear(32, 32)
    for layer, bias in ((up, offset), (down, -offset)):
        nn.init.eye_(layer.weight)
        nn.init.constant_(layer.bias, bias)
    return nn.Sequential(*body, up, down, head).eval()


@torch.no_grad()
def test_a_curve_is_that_of_a_plain_loop_with_the_last_layer_and_the_whole_image_in_fp32():
    network = build_cnn()
    del network[1]  # A folded batch norm would be rounded differently.
    result = explain_in("mixed", network)
    for image_CHW, attributions, curves in zip(
        INPUTS, result.attributions, result.curves, strict=True
    ):
        ranks = torch.tensor(attributions["insertion"].order).argsort().view(1, 1, GRID, GRID)
        ranks = nn.functional.interpolate(ranks.float(), SIDE)
        masked_BCHW = image_CHW * (ranks < torch.arange(GRID**2 + 1).view(-1, 1, 1, 1))
        with torch.autocast("cpu", torch.bfloat16):
            features_BD = network[:-1](masked_BCHW)
        mixed_BK, full_BK = (
            network[-1](features_BD.float()).softmax(1),
            network(masked_BCHW).softmax(1),
        )
        target = full_BK[-1].argmax()
        curve = torch.tensor(curves["insertion"].probability).float()
        rounding = (mixed_BK - full_BK)[:-1, target].abs().mean()
        assert (curve - mixed_BK[:, target])[:-1].abs().mean() < rounding / 10
        assert curve[-1] == pytest.approx(float(full_BK[-1, target]), abs=1e-6)


@pytest.mark.parametrize(
    ("method", "is_masking"),
    [("gradcam", False), ("saliency", False), ("rise_400", True), ("occlusion", True)],
)
def test_only_heatmaps_from_masked_images_are_rounded(method, is_masking):
    full, mixed = (
        torch.as_tensor(explain_in(precision, build_cnn(), method).heatmaps_BHW)
        for precision in ("fp32", "mixed")
    )
    assert torch.equal(full, mixed) != is_masking
    assert (full - mixed).abs().max() < 0.1 * full.abs().max()


@pytest.mark.parametrize(
    ("method", "imitates_gpu"), [("moxi_fast", False), ("moxi_fast", True), ("moxi_robust", False)]
)
def test_searches_drop_tokens_in_mixed_precision(method, imitates_gpu):
    sizes = {"img_size": 40, "patch_size": 8, "embed_dim": 24, "depth": 3, "num_heads": 2}
    torch.manual_seed(0)
    network = plain_curves.randomise(timm.create_model("test_vit", num_classes=3, **sizes))
    config = {"input_size": (3, 40, 40), "mean": (0.5,) * 3, "std": (0.25,) * 3}
    model = Model(module=network, preprocessing=config, imitates_gpu=imitates_gpu)
    full, mixed = (
        explain(model, IMAGES[0], method=method, grid=5, masking="token_drop", precision=precision)
        for precision in ("fp32", "mixed")
    )
    assert 0 < abs(full.auc[0] - mixed.auc[0]) < 0.02


def test_the_rounding_of_an_additive_network_is_not_confirmed_as_an_interaction():
    torch.manual_seed(0)
    network = nn.Sequential(nn.Flatten(), nn.Linear(3 * SIDE**2, 4), nn.Linear(4, 1))
    arguments = {"transform": TRANSFORM, "output": "scalar", "precision": "mixed"}
    result = explain(network, IMAGES, method="banzhaf_pairs", grid=2, **arguments)
    for attributions in result.attributions:
        assert abs(attributions["insertion"].pairs).max() > 1e-5
        assert not PairDetails.parse(attributions["insertion"].details).confirmed_pairs


@torch.inference_mode()
def test_shared_passes_are_as_close_to_fp32_as_plain_autocast():
    settings = {"weights": "random", "preprocessing": {"input_size": (3, 112, 112)}}
    with torch.inference_mode(False):
        plain = TimmModel(name="resnet18", **settings).load()
        model = use_mixed_precision(pack_weights(plain))
    assert get_acceleration(model).shares_passes
    x_BCHW = torch.randn(1, 3, 112, 112).repeat(6, 1, 1, 1)
    for row, image_CHW in enumerate(x_BCHW):
        image_CHW[:, :16, 16 * row : 16 * row + 16] = 0
    x_BCHW = x_BCHW.contiguous(memory_format=torch.channels_last)
    expected_BD = plain.body(x_BCHW)
    with torch.autocast("cpu", torch.bfloat16):
        rounding = (plain.body(x_BCHW) - expected_BD).abs().mean()
    features_BD = model.encode_masked(x_BCHW)
    assert features_BD.dtype == torch.bfloat16
    assert (features_BD - expected_BD).abs().mean() < 2 * rounding
    torch.testing.assert_close(model.encode(x_BCHW), expected_BD, atol=1e-4, rtol=1e-4)


def test_a_gpu_computes_masked_images_in_fp16_with_the_channels_last():
    seen = []
    with simulated_gpu.give_this_process_a_gpu(), simulated_gpu.simulate_tensor_cores():
        network = build_cnn().to("cuda")
        config = {"input_size": (3, SIDE, SIDE)}
        model = Model(module=network, preprocessing=config, device=torch.device("cuda"))
        model = use_mixed_precision(model)
        model.body[0].register_forward_pre_hook(lambda _, inputs: seen.append(inputs[0]))
        assert model.encode_masked(INPUTS.to("cuda")).dtype == torch.float16
        assert model.encode(INPUTS.to("cuda")).dtype == torch.float32
    assert [x.is_contiguous(memory_format=torch.channels_last) for x in seen] == [True, False]


@torch.no_grad()
def test_the_stated_change_is_that_of_a_plain_loop():
    network = build_offset_network(2)
    model = Model(module=network, preprocessing={"input_size": (3, SIDE, SIDE)})
    masked = []
    model.body[0].register_forward_pre_hook(lambda _, inputs: masked.append(inputs[0]))
    regions_HW = PatchGrid(grid=GRID).cut(SIDE, SIDE)
    sample = PassSample(model, [View(INPUTS[0], model.preprocessing)], regions_HW, {Zero(): 1})
    fact = check_mixed_precision(sample)
    masked_BCHW, target = masked[-1], network(INPUTS[:1]).argmax()
    with torch.autocast("cpu", torch.bfloat16):
        features_BD = network[:-1](masked_BCHW)
    change_BK = network[-1](features_BD.float()).softmax(1) - network(masked_BCHW).softmax(1)
    change_B = change_BK[:, target].abs()
    assert fact.value == {
        "format": "bf16",
        "n_passes": len(change_B),
        "mean_change": pytest.approx(float(change_B.mean()), rel=0.05),
        "largest_change": pytest.approx(float(change_B.max()), rel=0.05),
    }


@pytest.mark.parametrize(
    ("offset", "dtype", "message"),
    [
        (500, torch.bfloat16, "drifts from fp32: bf16 changed"),
        (1e5, torch.float16, "overflows in fp16"),
    ],
)
def test_a_model_that_needs_fp32_is_refused_before_any_row(
    offset, dtype, message, tmp_path, monkeypatch
):
    monkeypatch.setitem(MIXED_DTYPES, "cpu", dtype)
    network = build_offset_network(offset)
    with pytest.raises(UsageError, match=message):
        explain_in("mixed", network)
    data = plain_curves.save_images(tmp_path / "images", IMAGES)
    with pytest.raises(UsageError, match=message):
        plain_curves.compare(network, data, tmp_path / "run", MIXED, transform=TRANSFORM)
    assert not RunDir(str(tmp_path / "run"), CURVES).list_parts()


def build_sample(network: nn.Module) -> PassSample:
    model = Model(module=network, preprocessing={"input_size": (3, SIDE, SIDE)})
    views = [View(image_CHW, model.preprocessing) for image_CHW in INPUTS]
    return PassSample(model, views, PatchGrid(grid=GRID).cut(SIDE, SIDE), {Zero(): 1})


def test_an_error_that_only_fp16_raises_is_quoted_with_the_setting(monkeypatch):
    monkeypatch.setitem(MIXED_DTYPES, "cpu", torch.float16)
    network = build_offset_network(0)
    network[-2].register_forward_hook(lambda _, inputs, x: x.masked_fill(x > 1e3, -1e9))
    message = "fails in fp16, but not in fp32: .*without overflow. Use engine.precision=fp32"
    with pytest.raises(UsageError, match=message):
        check_mixed_precision(build_sample(network))
    assert "fails in fp16" in time_mixed_precision(build_sample(network)).describe_problem()


def test_a_lack_of_memory_in_the_trial_is_not_blamed_on_the_format():
    def run_out_of_memory(*_):
        if torch.is_autocast_enabled("cpu"):
            raise torch.OutOfMemoryError("The device is full.")

    network = build_offset_network(0)
    network[-2].register_forward_hook(run_out_of_memory)
    with pytest.raises(torch.OutOfMemoryError):
        check_mixed_precision(build_sample(network))


def test_the_timing_of_a_model_that_overflows_ends_with_its_refusal(monkeypatch):
    monkeypatch.setitem(MIXED_DTYPES, "cpu", torch.float16)
    trial = time_mixed_precision(build_sample(build_offset_network(1e5)))
    assert "overflows in fp16" in trial.describe_problem()


@pytest.mark.parametrize(
    ("mean_change", "median_change", "drifts"),
    [
        pytest.param(0.0054, 0.0001, False, id="ResNet-50"),
        pytest.param(0.018, 0.0007, False, id="ResNet-50 on undecided images"),
        pytest.param(0.017, 0.0047, True, id="MobileNetV3-Small"),
        pytest.param(0.006, 0.005, False, id="small changes of all passes"),
        pytest.param(0.03, 0.0, True, id="large changes of a few passes"),
    ],
)
def test_the_limits_separate_the_changes_of_real_models(mean_change, median_change, drifts):
    trial = PrecisionTrial("bf16", 128, mean_change, 0.2, median_change)
    assert ("drifts" in trial.describe_problem()) == drifts


def test_a_network_without_a_last_linear_layer_and_an_audit_are_refused(demo_shards, tmp_path):
    with pytest.raises(UsageError, match="ends in a single linear layer"):
        explain_in("mixed", nn.Sequential(nn.Conv2d(3, 3, SIDE), nn.Flatten()))
    with pytest.raises(UsageError, match="Only comparisons of attribution methods"):
        run_job_inline("audit", demo_shards, *MODEL, MIXED, f"out={tmp_path}")


def test_the_protocol_of_a_run_states_the_change_under_all_its_maskings(tmp_path):
    network, data = build_vit(), plain_curves.save_images(tmp_path / "images", IMAGES)
    result = plain_curves.compare(
        network, data, tmp_path / "run", MIXED, "curve_maskings=[blur]", transform=TRANSFORM
    )
    (fact,) = (x for x in result.facts.to_pylist() if x["fact"] == "precision")
    assert json.loads(fact["value"])["n_passes"] == 2 * 2 * 8
    assert "bf16 changed the explained probability of 32 masked images" in fact["text"]
    assert fact["text"] in " ".join(result.protocol.split())
    assert set(result.rows["ranking_precision"].to_pylist()) == {"mixed"}


@pytest.mark.usefixtures("without_report")
def test_each_cell_of_a_sweep_is_compared_under_its_own_masking(demo_shards, tmp_path):
    settings = [f"dataset={demo_shards}", "dataset.limit=1", "methods=[random_0]", *MODEL, MIXED]
    run_job_inline("run", "--multirun", *settings, "masking=zero,blur", f"out={tmp_path}")
    stored = RunDir(str(tmp_path), CURVES).read_stored_settings()
    assert len({x.model_facts["precision"]["text"] for x in stored}) == 2


def test_check_states_the_change(demo_shards, capsys):
    run_job_inline(
        "check", f"dataset={demo_shards}", *MODEL, MIXED, "methods=[random_0]", "images=1"
    )
    assert "bf16 changed the explained probability of 64 masked images" in capsys.readouterr().out
