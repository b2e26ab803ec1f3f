"""Image classifiers of transformers, loaded from saved directories or passed as modules."""

import io
import json
import sys
import warnings
from pathlib import Path

import huggingface_hub
import numpy as np
import pytest
import torch
import transformers
from PIL import Image
from safetensors.torch import load_file
from torch.nn.functional import normalize

from pixel_quorum.api import explain
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.players import View
from pixel_quorum.models import ImagePreprocessor
from pixel_quorum.models.dual_encoder import DualEncoder
from pixel_quorum.models.image_processors import (
    translate_processor,
    translate_processor_to_fixed_size,
)
from pixel_quorum.models.preprocessing import build_resize_config
from pixel_quorum.models.transformers import TransformersModel
from pixel_quorum.models.transformers_utils import build_default_preprocessing
from pixel_quorum.studies.base.work import resolve_target
from pixel_quorum.studies.base.work.fingerprints import get_architecture_name
from tests.support import small_transformers

pytestmark = pytest.mark.usefixtures("one_thread")

SMALL = {"size": {"height": 64, "width": 64}}


@pytest.fixture(autouse=True)
def _offline(monkeypatch):
    monkeypatch.setattr(huggingface_hub.constants, "HF_HUB_OFFLINE", True)


@pytest.fixture(scope="module")
def vit():
    return small_transformers.build_classifier("ViT")


@pytest.fixture
def folder(vit, tmp_path) -> str:
    vit.save_pretrained(tmp_path)
    transformers.ViTImageProcessor(**SMALL).save_pretrained(tmp_path)
    return str(tmp_path)


def edit_config(folder: str, **settings) -> str:
    """Change settings in a folder's config.json, and return the folder."""
    file = Path(folder) / "config.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | settings))
    return folder


@pytest.mark.parametrize(
    ("kind", "settings"),
    [
        ("ViT", {}),
        ("ViT", {"do_normalize": False}),
        ("ViT", {"do_rescale": False, "do_normalize": False}),
        ("DeiT", {"image_mean": [0.485, 0.456, 0.406], "image_std": [0.229, 0.224, 0.225]}),
        ("Bit", {"size": {"shortest_edge": 256}}),
        ("ConvNext", {"size": {"shortest_edge": 224}}),
        ("ConvNext", {"size": {"shortest_edge": 384}}),
        ("DINOv3ViT", {"size": {"height": 256, "width": 192}}),
        ("EfficientNet", {}),
        ("MobileViT", {}),
    ],
)
def test_preprocessing_matches_image_processor(kind, settings, photographs):
    processor = getattr(transformers, f"{kind}ImageProcessor")(**settings)
    data_config = translate_processor(processor)
    std_C11 = torch.tensor(data_config["std"])[:, None, None]
    for name in ("chelsea.png", "coffee.png"):
        image = Image.open(io.BytesIO(photographs[name])).convert("RGB")
        expected_CHW = processor(image, return_tensors="pt")["pixel_values"][0]
        difference_CHW = (ImagePreprocessor(data_config)(image) - expected_CHW) * std_C11
        assert difference_CHW.abs().mean() < 1 / 255


@pytest.mark.parametrize(
    ("kind", "settings", "message"),
    [
        ("ViT", {"size": {"shortest_edge": 224}}, r"images of one size.*\(3, 224, 298\)"),
        (
            "ViT",
            {
                "do_center_crop": True,
                "crop_size": {"height": 96, "width": 96},
                "size": {"height": 400, "width": 100},
            },
            "steps that timm",
        ),
        ("Siglip2", {}, r"images of one size, but of the shapes \[\(256, 768\)\]"),
    ],
)
def test_processor_that_cannot_be_reproduced_is_refused(kind, settings, message):
    with pytest.raises(UsageError, match=message) as caught:
        translate_processor(getattr(transformers, f"{kind}ImageProcessor")(**settings))
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize(
    ("kind", "settings", "size"),
    [
        ("Detr", {}, (800, 800)),
        ("RTDetr", {}, (640, 640)),
        ("Detr", {"size": {"shortest_edge": 96, "longest_edge": 64}}, (64, 64)),
        ("Yolos", {"size": {"max_height": 96, "max_width": 128}}, (96, 96)),
        ("Yolos", {"size": {"height": 64, "width": 96}}, (64, 96)),
        ("Segformer", {"size": {"shortest_edge": 96}}, (96, 96)),
    ],
)
def test_fixed_size_preprocessing_matches_processor_on_square_image(kind, settings, size):
    processor = getattr(transformers, f"{kind}ImageProcessor")(**settings)
    data_config = translate_processor_to_fixed_size(processor)
    assert data_config["input_size"] == (3, *size) and data_config["crop_mode"] == "squash"
    image = Image.fromarray(np.random.default_rng(0).integers(0, 256, (5, 5, 3), np.uint8))
    image = image.resize((300, 300), Image.Resampling.BICUBIC)
    expected_CHW = processor(image, return_tensors="pt", do_pad=False)["pixel_values"][0]
    assert (ImagePreprocessor(data_config)(image) - expected_CHW).abs().mean() < 0.02


@pytest.mark.parametrize("family", ["ViT", "DeiT", "Swin"])
def test_positions_are_interpolated_for_images_of_another_size(family, tmp_path):
    network = small_transformers.build_classifier(family)
    network.save_pretrained(tmp_path)
    transformers.ViTImageProcessor(**SMALL).save_pretrained(tmp_path)
    model = TransformersModel(name=str(tmp_path), preprocessing={"input_size": [3, 32, 32]}).load()
    x_BCHW = small_transformers.make_images(torch.ones(2, 4), 32)
    expected_BK = network(x_BCHW, interpolate_pos_encoding=True).logits
    torch.testing.assert_close(model.logits(x_BCHW), expected_BK)


@pytest.mark.parametrize("family", ["ViT", "Dinov2", "ResNet"])
def test_an_encoder_classifies_by_prototypes(family, tmp_path):
    """The embedding is the class token, or the mean of the last feature map."""
    network = small_transformers.build_classifier(family).base_model
    network.save_pretrained(tmp_path)
    transformers.ViTImageProcessor(**SMALL).save_pretrained(tmp_path)
    x_BCHW = small_transformers.make_images(torch.tensor([[2, 1, 1, 0], [0, 0, 1, 2], [1] * 4]), 64)
    last = network(x_BCHW).last_hidden_state.detach()
    embeddings_BD = normalize(last.mean((2, 3)) if family == "ResNet" else last[:, 0])
    np.save(tmp_path / "two.npy", embeddings_BD[:2].numpy())
    model = DualEncoder(name=str(tmp_path), prototypes=f"{tmp_path}/two.npy", scale=1).load()
    torch.testing.assert_close(model.logits(x_BCHW), embeddings_BD @ embeddings_BD[:2].T)
    assert model.name.startswith(f"{tmp_path.name}@") and model.input_hw == (64, 64)
    assert get_architecture_name(model, {}).startswith(f"{family}Model ")


def test_saved_directory_loads_with_same_logits(folder, vit):
    model = TransformersModel(name=folder, cam_layer="vit.layers.0.layernorm_after").load()
    assert model.has_features and model.module.network.config.model_type == "vit"
    assert model.name == f"vit@{model.weights_hash[:8]}" and model.output == "softmax"
    assert model.preprocessing["input_size"] == (3, 64, 64)
    assert model.feature_layer == "network.vit.layers.0.layernorm_after"
    x_BCHW = torch.randn(2, 3, 64, 64)
    with torch.no_grad():
        torch.testing.assert_close(model.logits(x_BCHW), vit(x_BCHW).logits, rtol=0, atol=1e-4)
    bf16_network = vit.to(torch.bfloat16)
    bf16_network.save_pretrained(folder)
    vit.float()
    assert TransformersModel(name=folder).load().dtype == torch.float32


@pytest.mark.parametrize("family", ["ViT", "Beit", "Dinov2"])
def test_checkpoints_with_legacy_tensor_names_load(family, tmp_path, caplog):
    """This covers whole and split files of `save_pretrained`, and a trainer's checkpoint."""
    network, x_BCHW = small_transformers.build_classifier(family), torch.randn(1, 3, 64, 64)
    network.save_pretrained(tmp_path)
    network.save_pretrained(tmp_path / "parts", max_shard_size="50KB")
    saved_state = load_file(tmp_path / "model.safetensors")
    assert saved_state.keys() != network.state_dict().keys()
    trained = {f"model.{name}": tensor for name, tensor in saved_state.items()} | {
        "loss.weight": torch.ones(3)
    }
    torch.save({"state_dict": trained}, tmp_path / "last.ckpt")
    options = {
        "name": str(tmp_path),
        "preprocessing": build_default_preprocessing(network.config),
    }
    for file in ("model.safetensors", "parts/model.safetensors.index.json", "last.ckpt"):
        model = TransformersModel(**options, weights=f"{tmp_path}/{file}").load()
        with torch.no_grad():
            torch.testing.assert_close(
                model.logits(x_BCHW), network(x_BCHW).logits, atol=1e-4, rtol=0
            )
    assert "loss.weight" not in caplog.text
    for changes, message in (
        (
            {"num_labels": 7},
            r"3 classes, but the model has 7\. .*num_labels .* to 3\. ",
        ),
        ({"num_hidden_layers": 3}, r"is missing \S*layers?\.2\..*model\.kwargs\. If you changed"),
    ):
        with pytest.raises(UsageError, match=message):
            TransformersModel(**options, kwargs=changes, weights=f"{tmp_path}/last.ckpt").load()


def test_target_resolves_against_configured_class_names(folder):
    assert TransformersModel(name=folder).load().class_names == []
    named = edit_config(folder, id2label={0: "cat", 1: "dog", 2: "eel"})
    names = TransformersModel(name=named).load().class_names
    assert resolve_target("eel", names) == 2
    with pytest.raises(UsageError, match="Similar names: dog"):
        resolve_target("dig", names)


def test_architecture_name_changes_only_with_computation(folder):
    def read_architecture(**settings) -> str:
        return get_architecture_name(
            TransformersModel(name=edit_config(folder, **settings)).load(), {}
        )

    first = read_architecture()
    assert (
        read_architecture(id2label={0: "cat", 1: "dog", 2: "eel"}, _name_or_path="me/mine") == first
    )
    assert read_architecture(num_attention_heads=4) != first


@pytest.mark.parametrize(
    ("problem", "labels", "output"),
    [
        ("single_label_classification", 3, "softmax"),
        ("multi_label_classification", 3, "sigmoid"),
        ("regression", 1, "scalar"),
    ],
)
def test_problem_type_determines_output_kind(problem, labels, output, folder):
    settings = {"name": edit_config(folder, problem_type=problem), "weights": "random"}
    model = TransformersModel(**settings, kwargs={"num_labels": labels}).load()
    assert model.output == output
    again = TransformersModel(**settings, kwargs={"num_labels": labels}).load()
    assert again.weights_hash == model.weights_hash
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        result = explain(model.module, Image.new("RGB", (80, 60)), grid=2, method="random_0")
    logits_K = model.logits(torch.full((1, 3, 64, 64), -1.0))[0]
    expected = logits_K if output == "scalar" else model.probabilities(logits_K[None])[0]
    assert result.curve[0].output[-1] == pytest.approx(float(expected.max()), abs=1e-5)


def test_explain_uses_saved_processor_or_warns(folder, vit):
    pixels = np.random.default_rng(0).integers(0, 256, (90, 70, 3), np.uint8)
    image = Image.fromarray(pixels).resize((300, 200))
    module = transformers.ViTForImageClassification.from_pretrained(folder)
    processor = transformers.ViTImageProcessor(**SMALL, image_mean=[0.2] * 3, image_std=[0.3] * 3)
    processor.save_pretrained(folder)
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        result = explain(module, image, target=1, grid=2)
    with torch.no_grad():
        p_BK = module(**processor(image, return_tensors="pt")).logits.softmax(1)
    for explanation in (result, explain(folder, image, target=1, grid=2)):
        assert explanation.curve[0].probability[-1] == pytest.approx(float(p_BK[0, 1]), abs=1e-3)
    with pytest.raises(UsageError, match="no saved image processor"):
        explain(vit, image, target=1, grid=2)


def test_unloadable_models_raise_one_line_errors(folder, vit, tmp_path_factory, monkeypatch):
    encoder, bare, other, pickled, foreign, wrapped = (
        str(tmp_path_factory.mktemp(name)) for name in "abcdef"
    )
    vit.vit.save_pretrained(encoder)
    vit.save_pretrained(bare)
    transformers.DINOv3ViTConfig().save_pretrained(other)
    vit.config.save_pretrained(pickled)
    torch.save(vit.state_dict(), Path(pickled) / "pytorch_model.bin")
    auto_map = {"AutoConfig": "mine.Mine", "AutoModelForImageClassification": "mine.Mine"}
    for directory in (folder, foreign):
        (Path(directory) / "mine.py").write_text("raise SystemExit('code of a repository was run')")
    (Path(foreign) / "config.json").write_text(
        json.dumps({"model_type": "mine", "auto_map": auto_map})
    )
    transformers.TimmWrapperConfig(architecture="test_vit").save_pretrained(wrapped)
    size = {"preprocessing": {"mean": [0.5] * 3, "std": [0.5] * 3}}
    assert TransformersModel(name=bare, **size).load().input_hw == (64, 64)
    assert TransformersModel(name=pickled, weights="pickled", **size).load().has_features
    file = f"{pickled}/pytorch_model.bin"
    assert TransformersModel(name=folder, weights=file).load().has_features
    assert TransformersModel(name=edit_config(folder, auto_map=auto_map)).load().has_features
    for settings, message in (
        ({"name": encoder}, r"not a trained classifier, .* weights lack classifier\.bias"),
        ({"name": bare}, r"no image processor.*preprocessing\.mean.*\.std.*\.crop_pct"),
        ({"name": wrapped}, rf"Use model=timm model\.name=local-dir:{wrapped}\.$"),
        ({"name": other}, "no image classifier of the type dinov3_vit"),
        ({"name": pickled}, "safetensors.*model.weights=pickled"),
        ({"name": folder, "kwargs": {"depth": 3}}, "ViTConfig has no depth"),
        ({"name": folder, "kwargs": {"num_labels": 5}}, r"model\.name=.*"),
        ({"name": foreign}, "needs code from its repository, which is never run"),
        ({"name": "me/nothing"}, r"^model\.name='me/nothing'"),
    ):
        with pytest.raises(UsageError, match=message) as caught:
            TransformersModel(**settings).load()
        assert "\n" not in str(caught.value)
    monkeypatch.setitem(sys.modules, "transformers", None)
    with pytest.raises(UsageError, match="pip install transformers"):
        TransformersModel(name=folder).load()


@pytest.mark.parametrize("states_all_keys", [False, True])
def test_a_saved_processor_that_gives_bgr_is_followed(states_all_keys, tmp_path):
    sizes = {"image_size": 64, "hidden_sizes": [16] * 3, "neck_hidden_sizes": [8] * 6 + [16]}
    config = transformers.MobileViTConfig(num_labels=3, **sizes)
    transformers.MobileViTForImageClassification(config).save_pretrained(tmp_path)
    processor = transformers.MobileViTImageProcessor(
        size={"shortest_edge": 64}, crop_size={"height": 64, "width": 64}
    )
    processor.save_pretrained(tmp_path)
    given = build_resize_config((3, 64, 64)) if states_all_keys else {}
    model = TransformersModel(name=str(tmp_path), preprocessing=given).load()
    image = Image.new("RGB", (64, 64), (200, 100, 20))
    expected_CHW = processor(image, return_tensors="pt")["pixel_values"][0]
    assert torch.allclose(model.transform(image), expected_CHW, atol=1e-5)
    assert View(expected_CHW, model.preprocessing).pixels_HWC[0, 0].tolist() == [200, 100, 20]
