"""A checkpoint is loaded with the options that it records, unless the user overrides them."""

import json
import logging
from argparse import Namespace
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pyarrow as pa
import pytest
import timm
import torch
import torchvision
import yaml
from omegaconf import OmegaConf
from PIL import Image
from safetensors.torch import save_file
from timm.models._hub import save_for_hf
from torch import nn
from torchvision.transforms import Compose, Normalize, ToTensor

from pixel_quorum.core.components import build_component
from pixel_quorum.core.storage.provenance import StoredSettings
from pixel_quorum.data.unpacked import Images
from pixel_quorum.errors import UsageError
from pixel_quorum.models.classifier_head import split_classifier
from pixel_quorum.models.own_network import OwnNetwork
from pixel_quorum.models.recorded_options import RecordedOptions, log_once
from pixel_quorum.models.timm import TimmModel
from pixel_quorum.models.torchvision import TorchvisionModel
from pixel_quorum.models.transformers import TransformersModel
from pixel_quorum.preflight.label_check import check_labels
from pixel_quorum.preflight.options import CheckOptions
from pixel_quorum.reevaluation.checkpoint_model import match_baseline
from pixel_quorum.runtime.config.shorthands import resolve_shorthand
from pixel_quorum.studies.base.work import open_dataset_for_model
from pixel_quorum.studies.base.work.fingerprints import get_architecture_name
from tests.audits.repair.test_weights import run_loading_code, save_random_layer

pytestmark = pytest.mark.usefixtures("one_thread")
NAMES = ["fox", "cat", "dog"]
DATA = {"mean": (0.75, 0.5, 0.5), "std": (0.25,) * 3, "crop_pct": 0.8, "interpolation": "bilinear"}
OPTIONS = {"model": "test_resnet", "img_size": 32, "gp": "max", **DATA}
NUMPY_OPTIONS = {
    "model": np.str_("test_resnet"),
    "img_size": np.int64(32),
    "gp": np.array("max"),
    "mean": np.array(DATA["mean"], ">f8").reshape(3, 1, 1),
    "std": np.array([np.float16(0.25)] * 3, object),
    "crop_pct": np.float32(0.8),
    "interpolation": np.bytes_(b"bilinear"),
    "history": [np.zeros((2, 2)), np.zeros(0), np.datetime64(0, "s"), np.random.RandomState(0)],
}
NORMALISE = Normalize(DATA["mean"], DATA["std"])
PREPROCESSING = {"input_size": (3, 32, 32), "crop_mode": "center", **DATA}
LOADERS = {"timm": TimmModel, "torchvision": TorchvisionModel, "transformers": TransformersModel}


def build_loader(path, **settings):
    """Return the loader that `model=<path>` selects."""
    choice, implied = resolve_shorthand("model", str(path))
    return LOADERS[choice](**implied, **settings)


def assert_same_logits(model, network):
    x_BCHW = torch.randn(2, *model.preprocessing["input_size"])
    torch.testing.assert_close(model.logits(x_BCHW), network.eval()(x_BCHW), atol=1e-4, rtol=0)


@pytest.fixture(autouse=True)
def _record_messages(caplog):
    log_once.cache_clear()
    caplog.set_level(logging.INFO)


@pytest.fixture
def network():
    torch.manual_seed(0)
    return timm.create_model("test_resnet", num_classes=3, global_pool="max").eval()


@pytest.fixture
def save(network, tmp_path):
    def save(**entries) -> str:
        torch.save({"state_dict": network.state_dict(), **entries}, tmp_path / "last.pth")
        return str(tmp_path / "last.pth")

    return save


@pytest.mark.parametrize(
    "entries",
    [
        OPTIONS,
        OPTIONS | {key: 255 * torch.tensor(DATA[key]) for key in ("mean", "std")},
        {"args": Namespace(**OPTIONS, input_size=None, crop_mode="")},
        {"hyper_parameters": {"model_name": "test_resnet"}, "datamodule_hyper_parameters": OPTIONS},
        {"hyper_parameters": {"cfg": OmegaConf.create({"data": OPTIONS})}},
        {"config": {key.upper(): value for key, value in OPTIONS.items()}},
        NUMPY_OPTIONS,
        {"args": Namespace(**NUMPY_OPTIONS)},
        OPTIONS | {"mean": "0.75,0.5,0.5", "std": "[0.25]", "img_size": "32", "crop_size": -1},
        OPTIONS | {"mean": 0.9, "std": 0.1, "transform": Compose([ToTensor(), NORMALISE])},
    ],
    ids=[
        *("plain", "tensors up to 255", "timm", "Lightning", "Hydra", "capitals"),
        *("NumPy", "NumPy in a Namespace", "texts", "transform"),
    ],
)
def test_the_path_is_the_only_setting(entries, network, save):
    model = build_loader(save(**entries)).load()
    assert model.preprocessing == PREPROCESSING
    assert_same_logits(model, network)


def test_settings_win_and_that_is_printed_once(save, caplog):
    given = {"preprocessing": {"crop_pct": 1.0}, "kwargs": {"global_pool": "avg"}}
    loader = build_loader(save(**OPTIONS), **given)
    for _ in range(2):
        assert loader.load().preprocessing == PREPROCESSING | {"crop_pct": 1.0}
    assert loader.load_network().global_pool.pool_type == "avg"
    assert caplog.text.count("override these recorded options: crop_pct=0.8.") == 1


def test_only_another_pooling_changes_the_fingerprint(save):
    models = (build_loader(save(**OPTIONS | {"gp": gp})).load() for gp in (None, "avg", "max"))
    unset, default, other = (get_architecture_name(model, {}) for model in models)
    assert unset == default == "test_resnet" != other


@pytest.mark.parametrize(
    "entries",
    [
        {"classes": NAMES},
        {"classes": sorted(NAMES), "class_to_idx": {"cat": 1, "dog": 2, "fox": 0}},
        {"idx_to_class": {2: "dog", 0: "fox", 1: "cat"}},
        {"classes": np.array(NAMES), "labels": np.arange(99)},
        {"class_names": np.array(NAMES, object)},
        {"class_to_idx": dict(zip(np.array(NAMES), np.arange(3), strict=True))},
        {"classes": 3, "meta": {"CLASSES": tuple(NAMES)}},
    ],
)
def test_class_names_are_in_the_order_of_the_outputs(entries, save):
    assert build_loader(save(**OPTIONS, **entries)).load().class_names == NAMES


def test_a_file_of_numpy_1_in_the_older_format_is_read(network, tmp_path):
    content, file = {"state_dict": network.state_dict(), **NUMPY_OPTIONS}, tmp_path / "old.pth"
    torch.save(content, file, _use_new_zipfile_serialization=False)
    file.write_bytes(file.read_bytes().replace(b"numpy._core.", b"numpy.core."))
    assert build_loader(file).load().preprocessing == PREPROCESSING


def test_numpy_values_are_read_if_the_caller_has_allowed_their_functions(save):
    mean = np.array(DATA["mean"])
    with torch.serialization.safe_globals(
        [mean.__reduce__()[0], np.ndarray, np.dtype, type(mean.dtype)]
    ):
        assert build_loader(save(**OPTIONS | {"mean": mean})).load().preprocessing == PREPROCESSING


def test_code_in_an_array_is_not_run(save, tmp_path):
    class Toucher:
        def __reduce__(self):
            return open, (str(tmp_path / "touched"), "w")

    with pytest.raises(UsageError, match=r"model\.preprocessing\.mean"):
        build_loader(save(arch="test_resnet", mean=np.array([Toucher()] * 3))).load()
    assert not (tmp_path / "touched").exists()


@pytest.mark.parametrize(
    ("entries", "given"),
    [
        ({"mean": np.zeros((3, 8, 8))}, {"mean": [0.5] * 3}),
        ({"mean": np.float32(0.4), "std": 0.2}, {"mean": [0.4] * 3, "std": [0.2] * 3}),
        ({"args": Namespace(interpolation=3)}, {"interpolation": "bicubic"}),
        ({"input_size": 1024}, {"input_size": [3, 32, 32]}),
    ],
)
def test_an_unusable_preprocessing_is_refused_until_it_is_given(entries, given, save):
    path = save(arch="test_resnet", **entries)
    with pytest.raises(UsageError, match=" and ".join(f"model.preprocessing.{x}" for x in given)):
        build_loader(path).load()
    assert given.items() <= build_loader(path, preprocessing=given).load().preprocessing.items()


@pytest.mark.parametrize(
    "entries",
    [
        {"classes": NAMES[:2]},
        {"input_size": 512, "output_size": 3},
        {"mean": np.float64(0.93), "labels": torch.zeros(99)},
    ],
)
def test_entries_that_are_no_options_are_left_out(entries, save):
    plain = build_loader(save(arch="test_resnet")).load()
    model = build_loader(save(arch="test_resnet", **entries)).load()
    assert not model.class_names and not model.unread_classes
    assert model.preprocessing == plain.preprocessing


@pytest.mark.parametrize(
    "entries", [{"class_to_idx": {"a": 1, "b": 2, "c": 3}}, {"class_map": "missing.txt"}]
)
def test_labels_are_not_matched_by_a_guess_if_the_recorded_classes_are_unusable(
    entries, save, tmp_path
):
    for name in NAMES:
        (tmp_path / "photos" / name).mkdir(parents=True)
        Image.new("RGB", (8, 8)).save(tmp_path / "photos" / name / "0.png")
    (names := tmp_path / "names.txt").write_text("\n".join(NAMES))
    model = build_loader(save(**OPTIONS, **entries)).load()
    data = Images(name="photos", path=str(tmp_path / "photos"))
    result = check_labels(CheckOptions(), model, data, needs_labels=True)
    assert result.stops and "The checkpoint records class" in result.question
    named = replace(data, class_names=str(names))
    assert not check_labels(CheckOptions(), model, named, needs_labels=True).stops


@pytest.mark.parametrize("suffix", ["pth", "safetensors"])
def test_the_normalisation_of_a_wrapper_becomes_the_preprocessing(suffix, network, tmp_path):
    state = {f"net.{name}": tensor for name, tensor in network.state_dict().items()}
    state |= {f"norm.{key}": torch.tensor(DATA[key]).view(3, 1, 1) for key in ("mean", "std")}
    (torch.save if suffix == "pth" else save_file)(state, file := tmp_path / f"w.{suffix}")
    preprocessing = TimmModel(name="test_resnet", weights=str(file)).load().preprocessing
    assert (preprocessing["mean"], preprocessing["std"]) == (DATA["mean"], DATA["std"])


def build_network(activation=nn.ReLU, loss=None):
    return nn.Sequential(nn.AdaptiveAvgPool2d(1), activation(), nn.Flatten(), nn.Linear(3, 2))


def test_a_recorded_object_is_not_replaced_by_another_default(tmp_path):
    def load(**arguments):
        content = {"state_dict": build_network().state_dict(), "hyper_parameters": arguments}
        torch.save(content, file := tmp_path / "last.ckpt")
        OwnNetwork(name=f"{__name__}.build_network", weights=str(file)).load(plugins=["tests"])

    load(activation=nn.ReLU, loss=nn.CrossEntropyLoss())
    with pytest.raises(UsageError, match=r"model\.kwargs\.activation"):
        load(activation=nn.Tanh)


def test_a_buffer_or_another_training_is_not_taken_for_options(tmp_path):
    torch.save({"mean": torch.ones(3), "fc.weight": torch.ones(2, 2)}, tmp_path / "w.pth")
    (tmp_path / "args.yaml").write_text(yaml.dump(OPTIONS))
    assert not any(RecordedOptions.read(f"{tmp_path}/w.pth", "resnet18").sections)


def test_the_metadata_of_safetensors_is_read(network, tmp_path):
    metadata = {key: json.dumps(value) for key, value in OPTIONS.items()}
    save_file(network.state_dict(), file := tmp_path / "test_resnet.safetensors", metadata)
    assert build_loader(file).load().preprocessing == PREPROCESSING


def test_a_transformer_gets_the_size_channels_and_pooling_of_its_training(tmp_path):
    vit = timm.create_model("test_vit", num_classes=3, img_size=32, in_chans=1, global_pool="avg")
    args = Namespace(model="test_vit", input_size=32, in_chans=1, global_pool=True)
    torch.save({"model": vit.state_dict(), "args": args}, file := tmp_path / "checkpoint-9.pth")
    assert_same_logits(build_loader(file).load(), vit)


@pytest.mark.thorough
def test_the_arguments_of_torchvision_s_training_script_are_applied(tmp_path):
    state = torchvision.models.resnet18(num_classes=3).state_dict()
    args = Namespace(model="resnet18", val_resize_size=40, val_crop_size=32)
    torch.save({"model": state, "args": args, "classes": NAMES}, tmp_path / "model_9.pth")
    loader = build_loader(tmp_path / "model_9.pth")
    model = loader.load()
    assert isinstance(loader, TorchvisionModel) and model.class_names == NAMES
    assert model.input_hw == (32, 32) and model.preprocessing["crop_pct"] == 0.8


def test_a_folder_of_an_older_timm_keeps_its_pooling(network, tmp_path):
    placeholders = [f"LABEL_{index}" for index in range(3)]
    save_for_hf(network, tmp_path, {"label_names": placeholders}, safe_serialization=True)
    config = json.loads((tmp_path / "config.json").read_text())
    config |= {"model_args": {}, "global_pool": "max"}
    (tmp_path / "config.json").write_text(json.dumps(config))
    by_file = TimmModel(name="test_resnet", weights=f"{tmp_path}/model.safetensors")
    for model in (build_loader(tmp_path).load(), by_file.load()):
        assert_same_logits(model, network)
        assert not model.class_names


def test_the_buffers_of_a_profiler_are_ignored(network, save):
    for layer in network.modules():
        layer.register_buffer("total_ops", torch.zeros(1))
        layer.register_buffer("total_params", torch.zeros(1))
    assert_same_logits(build_loader(save(**OPTIONS)).load(), network)


def test_a_moving_average_under_its_decay_is_named_and_can_be_chosen(save, caplog):
    average = timm.create_model("test_resnet", num_classes=3, global_pool="max")
    loader = build_loader(save(**OPTIONS, ema={0.9998: average.state_dict()}))
    loader.load_network()
    weights = f"{loader.weights}:ema.0.9998"
    assert weights in caplog.text
    assert_same_logits(replace(loader, weights=weights).load(), average)


@pytest.mark.thorough
def test_a_repair_changes_the_moving_average_and_keeps_the_options(network, save, tmp_path):
    (tmp_path / "args.yaml").write_text(yaml.dump(OPTIONS | {"class_map": "moved/map.txt"}))
    (tmp_path / "map.txt").write_text("\n".join(NAMES))
    average = timm.create_model("test_resnet", num_classes=3).state_dict()
    loader = build_loader(save(state_dict_ema=average))
    saved, x_BCHW, expected_BK = save_random_layer(loader, tmp_path / "new")
    model = build_loader(saved.weights).load()
    assert model.preprocessing == PREPROCESSING and model.class_names == NAMES
    timm.models.load_checkpoint(network, saved.weights)
    for predict in (model.logits, network, run_loading_code(saved)):
        torch.testing.assert_close(predict(x_BCHW), expected_BK, atol=1e-3, rtol=0)


@pytest.fixture
def settings(save, tmp_path):
    for name in NAMES:
        (tmp_path / "photos" / name).mkdir(parents=True)
        Image.new("RGB", (8, 8)).save(tmp_path / "photos" / name / "a.png")
    model = {"name": "test_resnet", "weights": save(**OPTIONS, classes=NAMES)}
    return {
        "model": {"_target_": "pixel_quorum.models.timm.TimmModel", **model},
        "dataset": {
            "_target_": "pixel_quorum.data.unpacked.Images",
            "name": "photos",
            "path": f"{tmp_path}/photos",
        },
        "engine": {"precision": "fp32"},
        "target": "label",
    }


def test_reevaluate_takes_the_recorded_crop_and_needs_the_baseline_s_classes(settings, save):
    preprocessing = json.loads(json.dumps(PREPROCESSING | {"crop_pct": 1.0}))
    provenance = {"preprocessing": preprocessing, "class_names": NAMES}
    rows = pa.table({"prediction": [0]})
    baseline = SimpleNamespace(stored=StoredSettings.parse(provenance), are_classes=True, rows=rows)
    matched, (note,) = match_baseline(settings, baseline, {}, "skip")
    assert build_component(matched["model"]).load().preprocessing["crop_pct"] == 0.8
    assert "tested as it records: crop_pct=0.8" in note
    save(**OPTIONS, classes=sorted(NAMES))
    with pytest.raises(UsageError, match="other classes than the baseline"):
        match_baseline(settings, baseline, {}, "skip")


def test_reevaluate_gives_a_bare_checkpoint_the_pooling_of_the_baseline(settings, save, network):
    recorded_kwargs = build_component(settings["model"]).load().recorded_kwargs
    provenance = {"preprocessing": PREPROCESSING, "recorded_kwargs": recorded_kwargs}
    baseline = SimpleNamespace(stored=StoredSettings.parse(provenance), are_classes=False)
    assert "kwargs" not in match_baseline(settings, baseline, {}, "skip")[0]["model"]
    matched, _ = match_baseline(settings, baseline, {"weights": save()}, "skip")
    assert_same_logits(build_component(matched["model"]).load(), network)


def test_the_user_s_class_names_replace_unrelated_recorded_names(settings, save, tmp_path):
    save(**OPTIONS, classes=["c0", "c1", "c2"])
    (tmp_path / "names.txt").write_text("\n".join(NAMES))
    settings["dataset"]["class_names"] = f"{tmp_path}/names.txt"
    classes = open_dataset_for_model(settings, build_component(settings["model"]).load()).classes
    assert classes.names == NAMES and classes.model_indices is None


def test_the_cause_of_a_failed_split_is_logged(caplog):
    class Network(nn.Sequential):
        def forward(self, x):
            return self[0](x.view(-1, self[0].in_features))

    network = Network(nn.Linear(12, 2))
    assert split_classifier(network, torch.randn(1, 3, 2, 2)).body is network
    assert "has no attribute 'in_features'" in caplog.text
