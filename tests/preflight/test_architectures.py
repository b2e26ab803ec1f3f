"""Released architectures pass all tests of a run's assumptions without a setting."""

from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest
import torch
import transformers
from PIL import Image

from tests.support.commands import run_job_inline

pytestmark = pytest.mark.usefixtures("one_thread", "without_report")

TIMM = (
    "beit_base_patch16_224 coat_lite_tiny convnext_atto deit_tiny_distilled_patch16_224 "
    "densenet121 efficientvit_m0 hrnet_w18_small inception_v3 levit_128s maxvit_pico_rw_256 "
    "mixer_s32_224 mobilenetv3_small_050 mobilevit_xxs pit_ti_distilled_224 regnety_002 resnet50 "
    "swin_tiny_patch4_window7_224 tf_efficientnet_b0 vit_tiny_patch16_224 xception41"
).split()
TORCHVISION = (
    "alexnet convnext_tiny efficientnet_b0 googlenet inception_v3 maxvit_t mobilenet_v2 resnet18 "
    "shufflenet_v2_x0_5 squeezenet1_1 swin_t vgg11_bn vit_b_32"
).split()
SMALL_VIT = {"hidden_size": 384, "num_attention_heads": 6}
TRANSFORMERS = {
    "ConvNext": {},
    "DeiT": SMALL_VIT | {"intermediate_size": 1536},
    "Dinov2": SMALL_VIT,
    "MobileNetV1": {},
    "ResNet": {},
    "Segformer": {},
    "Swin": {},
}
QUICK = ("mobilenetv3_small_050", "shufflenet_v2_x0_5")
CASES = [
    pytest.param(library, name, marks=() if name in QUICK else pytest.mark.slow)
    for library, names in {
        "timm": TIMM,
        "torchvision": TORCHVISION,
        "transformers": TRANSFORMERS,
    }.items()
    for name in names
]


def save_transformers_model(family: str, folder: Path) -> None:
    config = getattr(transformers, f"{family}Config")(**TRANSFORMERS[family], num_labels=1000)
    getattr(transformers, f"{family}ForImageClassification")(config).save_pretrained(folder)
    transformers.ViTImageProcessor().save_pretrained(folder)


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize(("library", "name"), CASES)
def test_released_architecture_runs_without_a_setting(library, name, tmp_path):
    torch.manual_seed(0)
    (photos := tmp_path / "photos").mkdir()
    for index, pixels in enumerate(np.random.default_rng(0).integers(256, size=(2, 12, 16, 3))):
        Image.fromarray(pixels.astype(np.uint8)).resize((320, 240)).save(photos / f"{index}.png")
    model = [f"model.name={name}", "model.weights=random"]
    if library == "transformers":
        save_transformers_model(name, tmp_path / name)
        model = [f"model.name={tmp_path / name}"]
    work = ["methods=[gradcam]", "players.grid=2", "masking=black", f"out={tmp_path / 'run'}"]
    assert run_job_inline("run", str(photos), f"model={library}", *model, *work) == 0
    assert pq.read_table(tmp_path / "run/results")["status"].to_pylist() == ["ok"] * 4
