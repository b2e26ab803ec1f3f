"""However a model is given, its input is that of its library, or its facts call it assumed."""

import argparse
import hashlib
import json
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import open_clip
import pytest
import timm
import torch
import transformers
from PIL import Image
from safetensors.torch import save_file
from torch import nn
from torchvision import models, transforms

from pixel_quorum.api.command_inputs import build_command
from pixel_quorum.core.facts import INPUT_FACTS, decode_facts, encode_facts
from pixel_quorum.core.system.reference_location import REFERENCE_VARIABLE
from pixel_quorum.errors import UsageError
from pixel_quorum.jobs import run as main_job
from pixel_quorum.models import PREPROCESSING_KEYS, Model
from pixel_quorum.models.timm import TimmModel
from pixel_quorum.studies.base.work import load_configured_model
from tests.support.hub import skip_without_hub
from tests.support.small_clip import SIZE, WIDTH, save_small_models
from tests.support.stated_inputs import rebuild_input

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("one_thread")]

NOISE = np.random.default_rng(0).integers(0, 256, (30, 40, 3), np.uint8)
IMAGES = [Image.fromarray(NOISE).resize(size) for size in ((448, 224), (300, 600), (32, 32))]
HALF = [0.5, 0.5, 0.5]
NORMALISED = [f"model.preprocessing.mean={HALF}", f"model.preprocessing.std={HALF}"]
GEOMETRY = {"resize", "interpolation", "crop"}
EVERYTHING = set(INPUT_FACTS) - {"transform", "black"}
RESNET18_FILE, RESNET50_FILE = "resnet18-f37072fd.pth", "resnet50-11ad3fa6.pth"


class Way(NamedTuple):
    """A loaded model, the transform that is right for it if known, and its assumed facts."""

    model: Model
    transform: Any
    assumed: set[str] = set()


WAYS = []


def way(function):
    WAYS.append(function)
    return function


@pytest.fixture(autouse=True)
def in_new_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))


def load(*arguments: str) -> Model:
    settings = main_job.main.settings(["dataset=photos/", *arguments])
    with skip_without_hub():
        return load_configured_model(settings, "cpu")


def load_from_python(module, *settings, transform=None) -> Model:
    """Load what the command of `compare_methods` loads."""
    Path("photos/cat").mkdir(parents=True)
    IMAGES[0].save("photos/cat/0.png")
    command = build_command(module, "photos", "run", transform, None, settings)
    Path("reference.pt").write_bytes(command.reference.serialise())
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(REFERENCE_VARIABLE, "reference.pt")
        return load_configured_model(main_job.main.settings(command.arguments), "cpu")


def save(network: nn.Module, name: str) -> str:
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    (save_file if name.endswith(".safetensors") else torch.save)(network.state_dict(), name)
    return name


def build_network(in_chans: int = 3) -> nn.Module:
    layers = [nn.Conv2d(in_chans, 4, 3, 2), nn.ReLU(), nn.AdaptiveAvgPool2d(1), nn.Flatten()]
    return nn.Sequential(*layers, nn.Linear(4, 3)).eval()


OWN_NETWORK = ("model=module", f"model.name={__name__}.build_network", "plugins=[tests]")


def build_timm_transform(release: str, **changes):
    config = timm.data.resolve_data_config(
        pretrained_cfg=timm.get_pretrained_cfg(release).to_dict()
    )
    return timm.data.create_transform(**config | changes)


def build_plain_transform(*steps, n_channels=3):
    normalise = transforms.Normalize(HALF[:n_channels], HALF[:n_channels])
    return transforms.Compose([*steps, transforms.ToTensor(), normalise])


def call_processor(processor):
    return lambda image: processor(image, return_tensors="pt").pixel_values[0]


def build_transformers_resnet():
    config = transformers.ResNetConfig(embedding_size=8, hidden_sizes=[8], depths=[1], num_labels=3)
    return transformers.ResNetForImageClassification(config).eval()


def save_open_clip_config() -> dict:
    image = {"image_size": SIZE, "patch_size": 8, "width": 32, "head_width": 16, "layers": 1}
    text = {"context_length": 77, "vocab_size": 49408, "width": 8, "heads": 2, "layers": 1}
    config = {"embed_dim": WIDTH, "vision_cfg": image, "text_cfg": text}
    Path("stated-clip.json").write_text(json.dumps(config))
    open_clip.add_model_config(Path("stated-clip.json").resolve())
    np.save("prototypes.npy", np.eye(2, WIDTH, dtype=np.float32))
    return config


@way
def timm_preset():
    return Way(load("model=resnet18"), build_timm_transform("resnet18.a1_in1k"))


@way
def timm_file_with_the_name_of_another_release():
    file = save(timm.create_model("resnet18"), "resnet18.tv_in1k.safetensors")
    model = load("model=resnet18", f"model.weights={file}")
    return Way(model, build_timm_transform("resnet18.tv_in1k"))


@way
def timm_file_in_the_cache_of_the_hub_for_torchvision():
    file = save(models.resnet18(), "models--timm--resnet18.a1_in1k/snapshots/0/model.safetensors")
    model = load("model=torchvision", "model.name=resnet18", f"model.weights={file}")
    return Way(model, build_timm_transform("resnet18.a1_in1k"))


@way
def timm_checkpoint_with_its_arguments():
    recorded = {"mean": HALF, "std": HALF, "crop_pct": 0.9, "crop_mode": "border"}
    arguments = argparse.Namespace(
        model="test_resnet", img_size=48, interpolation="box", **recorded
    )
    state = timm.create_model("test_resnet").state_dict()
    torch.save({"state_dict": state, "args": arguments}, "last.pth")
    transform = timm.data.create_transform(48, interpolation="box", **recorded)
    return Way(load("model=last.pth"), transform)


@way
def timm_fine_tuned_weights():
    file = save(timm.create_model("test_resnet", num_classes=3), "tuned.pth")
    return Way(load("model=test_resnet", f"model.weights={file}"), None, EVERYTHING)


@way
def timm_release_for_a_tall_input():
    model = load(
        "model=test_resnet", "model.weights=random", "model.preprocessing.input_size=[3,64,40]"
    )
    return Way(model, build_timm_transform("test_resnet", input_size=(3, 64, 40)))


@way
def timm_module_of_a_release():
    with skip_without_hub():
        TimmModel(name="resnet18.a1_in1k").load_network()
    module = timm.create_model("resnet18.a1_in1k", pretrained=True)
    return Way(load_from_python(module), build_timm_transform("resnet18.a1_in1k"))


@way
def timm_module_after_a_training():
    return Way(load_from_python(timm.create_model("test_resnet", num_classes=3)), None, EVERYTHING)


@way
def torchvision_file_under_a_preset():
    model = load("model=resnet18", f"model.weights={save(models.resnet18(), RESNET18_FILE)}")
    assert model.has_imagenet_classes
    return Way(model, models.ResNet18_Weights.IMAGENET1K_V1.transforms())


@way
def torchvision_file_that_was_trained_at_another_size():
    model = load(f"model={save(models.resnet50(), RESNET50_FILE)}")
    return Way(model, models.ResNet50_Weights.IMAGENET1K_V2.transforms())


@way
def torchvision_file_of_an_older_release():
    file = save(models.mobilenet_v2(), "mobilenet_v2-b0353104.safetensors")
    model = load("model=torchvision", "model.name=mobilenet_v2", f"model.weights={file}")
    return Way(model, models.MobileNet_V2_Weights.IMAGENET1K_V1.transforms())


@way
def torchvision_file_for_a_class_of_the_user():
    file = save(models.mobilenet_v2(), "mobilenet_v2-7ebf99e0.pth")
    builder = ("model.name=torchvision.models.mobilenet_v2", "plugins=[torchvision]")
    model = load("model=module", *builder, f"model.weights={file}")
    return Way(model, models.MobileNet_V2_Weights.IMAGENET1K_V2.transforms())


@way
def torchvision_file_that_was_renamed():
    content = Path(save(models.resnet18(), "download.pth")).read_bytes()
    release = models.ResNet18_Weights.IMAGENET1K_V1
    with pytest.MonkeyPatch.context() as patch:  # The published file needs the internet.
        url = f"https://example.com/resnet18-{hashlib.sha256(content).hexdigest()[:8]}.pth"
        patch.setattr(release.value, "url", url)
        patch.setitem(release.meta, "_file_size", round(len(content) / 2**20, 3))
        return Way(load("model=resnet18", "model.weights=download.pth"), release.transforms())


@way
def torchvision_fine_tuned_weights():
    file = save(models.squeezenet1_1(num_classes=3), "tuned.pth")
    return Way(load("model=squeezenet1_1", f"model.weights={file}"), None, EVERYTHING)


@way
def transformers_release():
    model = load("model=microsoft/resnet-50")
    processor = transformers.AutoImageProcessor.from_pretrained("microsoft/resnet-50")
    return Way(model, call_processor(processor))


@way
def transformers_folder_that_reads_bgr():
    build_transformers_resnet().save_pretrained("saved")
    processor = transformers.MobileViTImageProcessor(size=72, crop_size=64)
    processor.save_pretrained("saved")
    return Way(load("model=saved"), call_processor(processor))


@way
def transformers_checkpoint_below_its_processor():
    build_transformers_resnet().save_pretrained("trained/checkpoint-5")
    processor = transformers.ViTImageProcessor(size={"height": 48, "width": 48})
    processor.save_pretrained("trained")
    return Way(load("model=trained/checkpoint-5"), call_processor(processor))


@way
def transformers_checkpoint_without_a_processor():
    build_transformers_resnet().save_pretrained("saved")
    return Way(load("model=saved", *NORMALISED), None, GEOMETRY)


@way
def transformers_weights_with_the_processor_of_their_base():
    build_transformers_resnet().save_pretrained("base")
    transformers.ViTImageProcessor().save_pretrained("base")
    file = save(build_transformers_resnet(), "tuned.pth")
    return Way(load("model=base", f"model.weights={file}"), None, EVERYTHING)


@way
def transformers_clip():
    save_small_models(Path())
    model = load(
        "model=clip", "model.name=clip", "model.classes=[cat,dog]", "model.templates=simple"
    )
    return Way(model, call_processor(transformers.AutoImageProcessor.from_pretrained("clip")))


@way
def open_clip_folder():
    preprocessing = {
        "mean": HALF,
        "std": HALF,
        "interpolation": "bilinear",
        "resize_mode": "squash",
    }
    config = {"model_cfg": save_open_clip_config(), "preprocess_cfg": preprocessing}
    save(open_clip.create_model("stated-clip"), "open/open_clip_model.safetensors")
    Path("open/open_clip_config.json").write_text(json.dumps(config))
    name = "model.name=open_clip:local-dir:open"
    model = load("model=clip", name, "model.classes=[cat,dog]", "model.templates=simple")
    return Way(model, open_clip.create_model_and_transforms("local-dir:open")[2])


@way
def open_clip_checkpoint():
    save_open_clip_config()
    network, _, transform = open_clip.create_model_and_transforms("stated-clip")
    encoder = ("model.name=open_clip:stated-clip", f"model.weights={save(network, 'clip.pt')}")
    model = load("model=dual_encoder", *encoder, "model.prototypes=prototypes.npy")
    return Way(model, transform, EVERYTHING)


def load_open_clip_file(file: str) -> Model:
    save(open_clip.create_model("stated-clip"), file)
    encoder = ("model.name=open_clip:stated-clip", f"model.weights={file}")
    return load("model=dual_encoder", *encoder, "model.prototypes=prototypes.npy")


@way
def open_clip_file_beside_its_configuration():
    preprocessing = {"mean": HALF, "std": HALF, "resize_mode": "squash"}
    config = {"model_cfg": save_open_clip_config(), "preprocess_cfg": preprocessing}
    Path("open_clip_config.json").write_text(json.dumps(config))
    model = load_open_clip_file("open_clip_model.safetensors")
    return Way(model, open_clip.create_model_and_transforms(f"local-dir:{Path.cwd()}")[2])


@way
def open_clip_file_in_the_cache_of_the_hub():
    save_open_clip_config()
    release = open_clip.pretrained.get_pretrained_cfg("ViT-B-16-SigLIP", "webli")
    with pytest.MonkeyPatch.context() as patch:  # The release's own network is large.
        patch.setitem(open_clip.pretrained._PRETRAINED, "stated-clip", {"webli": release})
        model = load_open_clip_file("models--timm--ViT-B-16-SigLIP/0/open_clip_model.safetensors")
    options = {key: release[key] for key in ("mean", "std", "interpolation", "resize_mode")}
    return Way(model, open_clip.image_transform(SIZE, is_train=False, **options))


@way
def own_class_without_settings():
    return Way(load(*OWN_NETWORK), build_timm_transform("resnet18.tv_in1k"), EVERYTHING)


@way
def own_class_with_its_own_size():
    model = load(*OWN_NETWORK, "model.preprocessing.input_size=[3,32,32]", *NORMALISED)
    return Way(model, build_plain_transform(transforms.Resize((32, 32))), GEOMETRY)


@way
def own_class_with_a_recorded_size_and_one_channel():
    options = {"img_size": 28, "in_chans": 1, "mean": [0.5], "std": [0.5]}
    torch.save({"state_dict": build_network(1).state_dict(), "hyper_parameters": options}, "a.ckpt")
    steps = (transforms.Grayscale(), transforms.Resize((28, 28)))
    model = load(*OWN_NETWORK, "model.weights=a.ckpt")
    return Way(model, build_plain_transform(*steps, n_channels=1), GEOMETRY)


@way
def own_class_with_every_setting():
    geometry = "input_size:[3,32,32],crop_pct:0.8,crop_mode:center,interpolation:bilinear"
    model = load(*OWN_NETWORK, f"model.preprocessing={{{geometry}}}", *NORMALISED)
    return Way(model, build_plain_transform(transforms.Resize(40), transforms.CenterCrop(32)))


@way
def own_program_with_its_own_size():
    program = torch.export.export(build_network(), (torch.zeros(1, 3, 32, 48),))
    torch.export.save(program, "net.pt2")
    model = load("model=net.pt2", "plugins=[torch]", *NORMALISED)
    return Way(model, build_plain_transform(transforms.Resize((32, 48))), GEOMETRY)


@way
def own_module_with_its_own_size():
    size = "model.preprocessing.input_size=[3,32,32]"
    model = load_from_python(build_network(), size, *NORMALISED)
    return Way(model, build_plain_transform(transforms.Resize((32, 32))), GEOMETRY)


@way
def own_module_with_a_transform():
    transform = build_plain_transform(transforms.Resize(36), transforms.CenterCrop(32))
    return Way(load_from_python(build_network(), transform=transform), transform)


@pytest.mark.sampled(every=4)
@pytest.mark.parametrize("give_model", WAYS, ids=lambda function: function.__name__)
def test_the_stated_facts_rebuild_the_input_which_is_the_librarys_or_assumed(give_model):
    model, transform, assumed = give_model()
    facts = decode_facts(json.loads(json.dumps(encode_facts(model.facts))))
    assert facts == model.facts
    assert {name for name in EVERYTHING if facts[name].is_assumed} == assumed
    assert all(facts[name].settings for name in assumed)
    # The processors of transformers resize in PyTorch, which rounds differently from Pillow.
    levels = 2.01 if give_model.__name__.startswith("transformers") else 0.01
    for image in IMAGES:
        rebuilt_CHW = rebuild_input(image, facts)
        np.testing.assert_allclose(model.transform(image), rebuilt_CHW, atol=1e-5)
        if transform is not None:
            tolerance = levels / 255 / min(facts["std"].value)
            np.testing.assert_allclose(transform(image), rebuilt_CHW, atol=tolerance)


def test_an_assumed_fact_names_only_the_settings_that_are_missing():
    facts = load(*OWN_NETWORK, "model.preprocessing={input_size:[3,32,32],crop_pct:0.8}").facts
    assert facts["resize"].settings == ("model.preprocessing.crop_mode",)
    assert facts["resize"].text == "shorter side resized to 40"
    assert facts["crop"].text == "centre crop of 32 x 32"


def test_the_crop_of_an_image_processor_is_stated_with_its_rounding():
    crop = transformers_clip().model.facts["crop"]
    assert crop.text.endswith("(within a pixel of the processor's)")


def test_a_transform_that_no_setting_reproduces_is_named_instead_of_its_steps():
    transform = build_plain_transform(transforms.CenterCrop(100), transforms.Resize(32))
    facts = load_from_python(build_network(), transform=transform).facts
    assert (facts["transform"].value, facts["transform"].source) == ([3, 32, 32], "given")
    assert not GEOMETRY & facts.keys()


def test_the_advice_for_a_missing_processor_leaves_nothing_assumed():
    build_transformers_resnet().save_pretrained("saved")
    with pytest.raises(UsageError) as refusal:
        load("model=saved")
    assert all(f"model.preprocessing.{key}" in str(refusal.value) for key in PREPROCESSING_KEYS)
    geometry = "input_size:[3,32,32],crop_pct:0.8,crop_mode:center,interpolation:bicubic"
    facts = load("model=saved", f"model.preprocessing={{{geometry}}}", *NORMALISED).facts
    assert not any(fact.is_assumed for fact in facts.values())


@pytest.mark.slow
def test_saved_weights_of_a_file_of_torchvision_keep_its_preprocessing(tmp_path):
    loader = TimmModel(name="resnet50", weights=save(models.resnet50(), RESNET50_FILE))
    (tmp_path / "repaired").mkdir()
    _, path = loader.save_network(loader.load_network(), tmp_path / "repaired")
    assert TimmModel(name="resnet50", weights=str(path)).load().input_hw == (224, 224)
