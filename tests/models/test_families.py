"""Run Grad-CAM on one model of each family. Its map must match the image, or be rejected.

The models of transformers are also explained, and the mark that determines their class must be
found. `python tests/models/test_families.py` records the expected layers again.
"""

import json
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
import torch

from pixel_quorum.api import explain
from pixel_quorum.attribution.methods.feature_layer import compute_feature_maps
from pixel_quorum.attribution.methods.gradcam import GradCam
from pixel_quorum.errors import UsageError
from pixel_quorum.models import Model
from pixel_quorum.models.timm import TimmModel
from pixel_quorum.models.torchvision import TorchvisionModel
from pixel_quorum.models.transformers import TransformersModel
from tests.support import small_transformers

RECORD = Path(__file__).resolve().parents[1] / "fixtures" / "feature_layers.json"
"""The layer that Grad-CAM reads in each model, and the size of its map, by library."""
QUICK = (
    "cpubone_nano cs3darknet_focus_s cspnext_tiny deit_tiny_patch16_224 dpn48b "
    "edgenext_xx_small efficientformerv2_s0 efficientvim_m1 efficientvit_b0 efficientvit_m0 "
    "ese_vovnet19b_slim_dw fasternet_t0 ghostnet_050 hardcorenas_b hgnetv2_b0 iformer_s "
    "inception_next_atto lcnetv2_small lowformer_b0 mobilenetv3_small_050 regnetx_002 "
    "repghostnet_050 repvit_m1 rexnet_100 shvit_s1 starnet_s1 swiftformer_xs test_byobnet "
    "test_coatnet test_convnext test_efficientnet test_mambaout test_nfnet test_resnet "
    "test_vit test_vit_relpos vit_tiny_r_s16_p8_224"
).split()
SLOW = (
    "caformer_s18 cait_xxs24_224 coat_tiny convit_tiny crossvit_tiny_240 davit_tiny "
    "densenet121 dla34 efficientformer_l1 fastvit_s12 focalnet_tiny_srf gcvit_xxtiny "
    "halonet_h1 hiera_tiny_224 hrnet_w18_small inception_v3 legacy_seresnet18 legacy_xception "
    "mixer_s16_224 mobilevit_xxs mvitv2_tiny nest_tiny_jx pit_xs_224 pvt_v2_b0 rdnet_tiny "
    "res2next50 resnest14d resnetv2_18d selecsls42 sequencer2d_s skresnet18 "
    "swin_tiny_patch4_window7_224 swinv2_cr_tiny_ns_224 swinv2_tiny_window16_256 "
    "tiny_vit_5m_224 tnt_s_legacy_patch16_224 twins_pcpvt_small vit_tiny_patch16_dinov3_qkvb "
    "vitamin_small_224 volo_d1_224 xception41p xcit_nano_12_p8_224"
).split()
QUICK_TORCHVISION = "mnasnet0_5 mobilenet_v3_small shufflenet_v2_x0_5 squeezenet1_1".split()
SLOW_TORCHVISION = (
    "convnext_tiny densenet121 efficientnet_b0 googlenet regnet_y_400mf resnet18 swin_t vit_b_16"
).split()
CORNERS = ((0.25, 0.25), (0.25, 0.75), (0.75, 0.25), (0.75, 0.75))


def load_timm(name: str) -> Model:
    return TimmModel(name=name, weights="random", kwargs={"num_classes": 5}).load()


def load_torchvision(name: str) -> Model:
    return TorchvisionModel(name=name, weights="random", kwargs={"num_classes": 5}).load()


def load_transformers(family: str) -> Model:
    """Save and reload a model. Check its logits, and that MoXI finds the mark in each quarter."""
    network, side = (
        small_transformers.build_classifier(family),
        small_transformers.get_image_side(family),
    )
    with TemporaryDirectory() as folder:
        network.save_pretrained(folder)
        size = {"input_size": (3, side, side), "mean": (0.5,) * 3, "std": (0.5,) * 3}
        model = TransformersModel(name=folder, preprocessing=size).load()
    quarters_B4 = small_transformers.NOISE + torch.eye(4, dtype=torch.long)
    x_BCHW = small_transformers.make_images(quarters_B4, side)
    with torch.no_grad():
        torch.testing.assert_close(model.logits(x_BCHW), network(x_BCHW).logits, rtol=0, atol=1e-4)
    assert [order[0] for order in explain(model, x_BCHW, 1, grid=2).order] == [0, 1, 2, 3], family
    return model


def check_feature_map(load: Callable[[str], Model], name: str) -> str:
    """Check that the map is aligned with the image. Return its layer and size, or the refusal."""
    torch.manual_seed(0)
    try:
        model = load(name)
        channels, height, width = model.preprocessing["input_size"]
        x_BCHW = torch.randn(1, channels, height, width).repeat(1 + len(CORNERS), 1, 1, 1)
        side = height // 6
        for changed_CHW, (y, x) in zip(x_BCHW[1:], CORNERS, strict=True):
            top, left = int(y * height) - side // 2, int(x * width) - side // 2
            changed_CHW[:, top : top + side, left : left + side] = 3.0
        maps_BDhw = compute_feature_maps(model, x_BCHW).float()
    except UsageError as error:
        return str(error)
    rows, columns = maps_BDhw.shape[2:]
    change_BDhw = maps_BDhw[1:] - maps_BDhw[:1]
    change_BDhw = change_BDhw - change_BDhw.mean((2, 3), keepdim=True)  # Attention is global.
    change_Bhw = change_BDhw.norm(dim=1)
    change_Bhw = change_Bhw / change_Bhw.mean((1, 2), keepdim=True)
    change_Bhw = change_Bhw - change_Bhw.mean(0)
    quarters_BQ = torch.stack(
        [
            change_Bhw[:, row_slice, column_slice].mean((1, 2))
            for row_slice in (slice(0, rows // 2), slice(-(rows // 2), None))
            for column_slice in (slice(0, columns // 2), slice(-(columns // 2), None))
        ],
        1,
    )
    is_located = quarters_BQ.argmax(1) == torch.arange(len(CORNERS))
    assert is_located.sum() >= 3, name  # A random map passes one time in twenty.
    heat_BHW = GradCam().heatmaps(model, x_BCHW[:1], [1])
    assert heat_BHW.shape == (1, height, width) and heat_BHW.isfinite().all()
    return f"{model.feature_layer.removeprefix('network.')}, {rows} x {columns}"


FAMILIES = {
    load_timm: (QUICK, SLOW),
    load_transformers: (small_transformers.QUICK, small_transformers.SLOW),
    load_torchvision: (QUICK_TORCHVISION, SLOW_TORCHVISION),
}
CASES = [
    pytest.param(load, name, id=name, marks=marks)
    for load, parts in FAMILIES.items()
    for names, marks in zip(parts, ((), pytest.mark.slow), strict=True)
    for name in names
]


@pytest.mark.sampled(every=20)
@pytest.mark.thorough
@pytest.mark.parametrize(("load", "name"), CASES)
def test_feature_map_of_each_family_matches_the_record(load, name):
    recorded = json.loads(RECORD.read_text())[load.__name__.removeprefix("load_")]
    assert check_feature_map(load, name) == recorded[name]


if __name__ == "__main__":
    record = {
        load.__name__.removeprefix("load_"): {
            name: check_feature_map(load, name) for name in sorted([*quick, *slow])
        }
        for load, (quick, slow) in FAMILIES.items()
    }
    RECORD.write_text(json.dumps(record, indent=1) + "\n")
