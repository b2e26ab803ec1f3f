"""LoRA adapters and pipelines of transformers give the logits of the model that they stand for."""

import copy
import json
import shutil
from typing import Any

import peft
import pytest
import timm
import torch
import transformers
from PIL import Image
from safetensors.torch import load_file, save_file

from pixel_quorum.api import explain
from pixel_quorum.api.presets import build_model_component
from pixel_quorum.errors import UsageError
from pixel_quorum.models.timm import TimmModel
from pixel_quorum.models.transformers import TransformersModel
from tests.models.test_heads import assert_same_logits
from tests.support import small_transformers

pytestmark = [pytest.mark.usefixtures("one_thread"), pytest.mark.thorough]

PROCESSOR = transformers.ViTImageProcessor(size={"height": 64, "width": 64})
IMAGE = Image.effect_noise((80, 70), 60).convert("RGB")


def train_adapter(network, directory, **settings):
    """Add LoRA layers to a network, disturb all trainable weights, and save the adapter."""
    adapted = peft.get_peft_model(network, peft.LoraConfig(r=2, lora_alpha=6, **settings))
    for weight in adapted.parameters():
        if weight.requires_grad:
            weight.data += 0.2 * torch.randn_like(weight)
    adapted.save_pretrained(directory)
    return adapted.eval()


def load_classifier(directory, **kwargs):
    return transformers.AutoModelForImageClassification.from_pretrained(directory, **kwargs)


def edit_config(directory, **settings):
    path = directory / "adapter_config.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | settings))


@pytest.fixture
def base(tmp_path):
    network = small_transformers.build_classifier("ViT")
    network.config.id2label = {i: f"name {i}" for i in range(network.config.num_labels)}
    for part in (network, PROCESSOR):
        part.save_pretrained(tmp_path / "base")
    return tmp_path / "base"


@pytest.mark.parametrize(
    "settings",
    [{}, {"use_dora": True}, {"use_rslora": True, "bias": "all", "rank_pattern": {"q_proj": 3}}],
    ids=["plain", "dora", "rslora with biases"],
)
def test_an_adapter_is_merged_into_its_base_model(settings, base, tmp_path):
    targets = {"target_modules": ["q_proj", "v_proj"]}
    adapted = train_adapter(load_classifier(base), tmp_path / "tuned", **targets, **settings)
    model = build_model_component(str(tmp_path / "tuned")).load()
    assert_same_logits(model, adapted)
    assert model.class_names[1] == "name 1"
    assert model.weights_hash != TransformersModel(name=str(base)).load().weights_hash


@pytest.mark.parametrize("has_head", [True, False])
def test_an_adapter_brings_its_own_head(has_head, base, tmp_path):
    if not has_head:
        load_classifier(base).vit.save_pretrained(base)
    network = load_classifier(base, num_labels=7, ignore_mismatched_sizes=True)
    settings = {"target_modules": ["q_proj"], "modules_to_save": ["classifier"]}
    adapted = train_adapter(network, tmp_path / "tuned", **settings)
    model = build_model_component(str(tmp_path / "tuned")).load()
    assert_same_logits(model, adapted)
    assert not model.class_names

    network.config.id2label = dict(enumerate("abcdefg"))
    network.config.save_pretrained(tmp_path / "tuned")
    shutil.copy(base / "preprocessor_config.json", tmp_path / "tuned")
    from_directory = explain(tmp_path / "tuned", IMAGE, "c", "random_0", grid=2, output="softmax")
    from_module = explain(adapted, IMAGE, "c", "random_0", grid=2)
    assert from_directory.target == from_module.target == [2]
    assert from_directory.auc == pytest.approx(from_module.auc, abs=0.01)


def test_an_adapter_without_the_head_that_its_base_lacks_is_refused(base, tmp_path):
    load_classifier(base).vit.save_pretrained(base)
    train_adapter(load_classifier(base), tmp_path / "tuned", target_modules=["q_proj"])
    with pytest.raises(UsageError, match=r"both lack classifier\.bias.*modules_to_save"):
        TransformersModel(name=str(tmp_path / "tuned")).load()


def test_an_adapter_with_the_layer_names_of_transformers_4_is_loaded(base, tmp_path):
    tuned = tmp_path / "tuned"
    settings = {"target_modules": ["q_proj", "v_proj"], "alpha_pattern": {"v_proj": 20}}
    adapted = train_adapter(load_classifier(base), tuned, **settings)
    renamed = {
        name.replace("vit.layers.", "vit.encoder.layer.")
        .replace("q_proj", "attention.query")
        .replace("v_proj", "attention.value"): tensor.clone()
        for name, tensor in load_file(tuned / "adapter_model.safetensors").items()
    }
    save_file(renamed, tuned / "adapter_model.safetensors")
    edit_config(tuned, target_modules=["query", "value"], alpha_pattern={"value": 20})
    assert_same_logits(TransformersModel(name=str(tuned)).load(), adapted)

    renamed = {name.replace("layer.1.", "layer.5."): tensor for name, tensor in renamed.items()}
    save_file(renamed, tuned / "adapter_model.safetensors")
    with pytest.raises(UsageError, match="does not fit its base model"):
        TransformersModel(name=str(tuned)).load()


def test_the_advice_for_a_base_model_that_has_moved_works(base, tmp_path):
    tuned = tmp_path / "tuned"
    adapted = train_adapter(load_classifier(base), tuned, target_modules=["q_proj"])
    edit_config(tuned, base_model_name_or_path="/elsewhere/base")
    with pytest.raises(UsageError, match=r"LoRA adapter.*/elsewhere/base.*model\.weights="):
        TransformersModel(name=str(tuned)).load()
    assert_same_logits(TransformersModel(name=str(base), weights=str(tuned)).load(), adapted)


def test_an_adapter_of_a_timm_network_is_merged(tmp_path):
    network: Any = timm.create_model("test_resnet", num_classes=4)
    timm.models._hub.save_for_hf(network, tmp_path / "base", safe_serialization=True)
    network = copy.deepcopy(network)
    network.reset_classifier(3)
    settings = {"target_modules": ["conv2"], "modules_to_save": ["fc"]}
    adapted = train_adapter(network, tmp_path / "tuned", **settings)
    model = TimmModel(name=f"local-dir:{tmp_path}/base", weights=str(tmp_path / "tuned")).load()
    assert_same_logits(model, adapted)


def test_a_pipeline_is_explained_with_its_own_processor(base):
    processor = transformers.ViTImageProcessor(size=PROCESSOR.size, image_mean=[0.1] * 3)
    pipeline = transformers.pipeline(
        "image-classification", load_classifier(base), image_processor=processor, device="cpu"
    )
    best = pipeline(IMAGE)[0]
    result = explain(pipeline, IMAGE, method="random_0", grid=2)
    assert result.class_names[result.target[0]] == best["label"]
    assert result.curve.probability[-1] == pytest.approx(best["score"], abs=1e-5)
