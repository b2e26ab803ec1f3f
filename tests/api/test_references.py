"""A command stops if it would compute with another network or other inputs than the caller's."""

from contextlib import nullcontext

import numpy as np
import pytest
import timm
import torch
from PIL import Image
from timm.layers import Mlp
from torch import nn
from torch.utils.data import DataLoader
from torchvision import transforms
from torchvision.datasets import ImageFolder
from torchvision.transforms import v2

import pixel_quorum
from pixel_quorum.api import command_inputs, module_files, preprocessing_settings
from pixel_quorum.api.command_inputs import build_command
from pixel_quorum.api.input_files import InputWriter
from pixel_quorum.api.tensor_transforms import read_tensors
from pixel_quorum.api.transformed_inputs import check_files_of_images
from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.jobs import run as main_job
from pixel_quorum.models import loading, pickled_network
from pixel_quorum.studies.base.work import load_configured_model
from tests.support import plain_curves as plain
from tests.support.computing_gpu import use_computing_gpus
from tests.support.hub import skip_without_hub

IMAGES = plain.draw_images()
PIXELS = list(map(transforms.ToTensor(), IMAGES))
INPUTS = list(map(plain.TRANSFORM, IMAGES))
STATED = [f"model.preprocessing.mean={plain.MEAN}", f"model.preprocessing.std={plain.STD}"]


@pytest.fixture
def load(tmp_path):
    """Return a function that hands a call's objects over, and checks what a worker would load."""

    def hand_over(network, data=INPUTS, *settings, transform=None, device="cpu"):
        command = build_command(network, data, tmp_path / "run", transform, None, settings)
        assert len(command.reference.samples) == 2
        model = load_configured_model(main_job.main.settings(command.arguments), device)
        command.reference.check(model)
        return model

    return hand_over


def guide_gradients(network):
    for relu in (network[2], network[4]):
        relu.register_full_backward_hook(lambda layer, below, above: (below[0].relu(),))
    return network


@pytest.mark.slow
def test_a_release_keeps_its_hook_and_its_classes(load, monkeypatch):
    with skip_without_hub():
        network = timm.create_model("resnet18.a1_in1k", pretrained=True)
    assert load(network).name == "resnet18.a1_in1k"
    network.layer4.register_forward_hook(lambda layer, _, output: output.flip(1))
    assert load(network).has_imagenet_classes
    monkeypatch.setattr(module_files, "is_modified", lambda module: False)
    with pytest.raises(UsageError, match="forward pass differs"):
        load(network)


@pytest.mark.slow
@pytest.mark.parametrize("precision", ["fp32", "bf16"])
def test_a_lost_patch_stops_the_call_before_any_row(
    precision, without_report, monkeypatch, tmp_path
):
    forward = Mlp.forward
    monkeypatch.setattr(pickled_network, "keep_class_patches", lambda copy: None)
    with monkeypatch.context() as patch:
        patch.setattr(Mlp, "forward", lambda self, x: 1.02 * forward(self, x))
        command = build_command(plain.build_vit(), INPUTS, tmp_path, None, None, plain.SETTINGS)
    with pytest.raises(UsageError, match="forward pass differs"):
        command.run("run", [f"engine.precision={precision}"], verbose=False)
    assert not list(tmp_path.rglob("*.parquet")) and not list(tmp_path.rglob("reference-*"))


def test_a_lost_backward_hook_is_noticed(load, monkeypatch):
    network = guide_gradients(plain.build_cnn())
    load(network)
    monkeypatch.setattr(module_files, "copy_module", lambda module: plain.build_cnn())
    with pytest.raises(UsageError, match="backward pass differs"):
        load(network)


@pytest.mark.thorough
def test_lost_lora_layers_are_noticed(load, monkeypatch):
    from peft import LoraConfig, get_peft_model

    config = LoraConfig(target_modules=["qkv"], init_lora_weights=False)
    monkeypatch.setattr(module_files, "copy_module", lambda module: plain.build_vit())
    with pytest.raises(UsageError, match="forward pass differs"):
        load(get_peft_model(plain.build_vit(), config))


@pytest.mark.thorough
def test_an_image_processor_that_no_settings_reproduce_is_applied(tmp_path):
    from transformers import BitImageProcessor, ResNetConfig, ResNetForImageClassification

    processor = BitImageProcessor(size={"shortest_edge": 64}, crop_size=32)
    processor.save_pretrained(tmp_path / "model")
    ResNetForImageClassification(ResNetConfig(hidden_sizes=[8], depths=[1])).save_pretrained(
        tmp_path / "model"
    )
    network = ResNetForImageClassification.from_pretrained(tmp_path / "model")
    for data in (IMAGES, plain.save_images(tmp_path / "photos", IMAGES)):
        reference = build_command(network, data, tmp_path, None, None, []).reference
        assert torch.equal(
            reference.inputs_BCHW, processor(IMAGES, return_tensors="pt").pixel_values
        )
    (tmp_path / "model/preprocessor_config.json").write_text("{")
    with pytest.raises(UsageError, match="image processor fails to load"):
        build_command(network, IMAGES, tmp_path, None, None, [])


def test_a_hook_on_a_wrapper_is_kept(load):
    network = nn.DataParallel(plain.build_cnn())
    network.register_forward_hook(lambda layer, _, logits: -logits)
    x = torch.stack(INPUTS)
    torch.testing.assert_close(load(network).logits(x), network(x))


def test_a_setting_that_resets_the_normalisation_is_noticed(load, monkeypatch, tmp_path):
    call = (plain.build_vit(), plain.save_images(tmp_path / "photos", IMAGES))
    size = "model.preprocessing.input_size=[3,32,32]"
    assert list(load(*call, size).preprocessing["std"]) == [0.5] * 3

    def forget_module(*arguments):
        return preprocessing_settings.choose_preprocessing(*arguments)._replace(arguments=[])

    monkeypatch.setattr(command_inputs, "choose_preprocessing", forget_module)
    with pytest.raises(UsageError, match="input differs"):
        load(*call, size)


def test_files_that_lack_the_transform_are_noticed(load, monkeypatch):
    write = InputWriter.write

    def drop_transform(self):
        return write(InputWriter(read_items=self.read_items, directory=self.directory))

    monkeypatch.setattr(InputWriter, "write", drop_transform)
    with pytest.raises(UsageError, match="input differs"):
        load(plain.build_cnn(), PIXELS, transform=plain.NORMALISE)


def test_a_stated_normalisation_that_changes_finished_tensors_is_noticed(load, monkeypatch):
    load(plain.build_cnn(), INPUTS, *STATED)
    with pytest.raises(UsageError, match=r"model\.preprocessing: .* darker than black"):
        load(plain.build_cnn(), INPUTS, "model.preprocessing={mean:[0.5],std:[0.5]}")
    monkeypatch.setattr(InputWriter, "_select_stated_normalisation", lambda *_: {})
    with pytest.raises(UsageError, match="input differs"), pytest.warns(match="replaces mean"):
        load(plain.build_cnn(), INPUTS, *STATED)


@pytest.mark.thorough
@pytest.mark.usefixtures("forked_processes")
def test_a_worker_that_computes_something_else_stores_no_row(shared_ray, tmp_path, monkeypatch):
    monkeypatch.setenv("RAY_AUTH_MODE", "token")

    def negate_on_workers(layer, inputs, logits):
        import ray

        is_worker = (
            ray.is_initialized() and ray.get_runtime_context().worker.mode == ray.WORKER_MODE
        )
        return -logits if is_worker else logits

    network = plain.build_cnn()
    network.register_forward_hook(negate_on_workers)
    with pytest.raises((UsageError, RunError), match="forward pass differs"):
        plain.compare(network, INPUTS, tmp_path, shared_ray, "cluster.tries=1")
    assert not list(tmp_path.rglob("results/**/*.parquet"))


def test_plain_tensors_and_remembered_devices_follow_the_network(load, monkeypatch):
    class Normalising(nn.Sequential):
        def forward(self, x):
            return super().forward(x.to(self.device) / self.statistics["std"])

    with use_computing_gpus():
        network = Normalising(*plain.build_cnn()).to("cuda")
        network.device = torch.device("cuda")
        network.statistics = {"std": torch.full((3, 1, 1), 2.0).to("cuda")}
        mask = (torch.arange(8.0) % 2).view(8, 1, 1).to("cuda")
        network[3].register_forward_hook(lambda layer, _, output: output * mask)
        for device in ("cpu", "cuda"):
            assert load(network, device=device).device.type == device
        assert network.statistics["std"].is_cuda and network.device.type == "cuda"
        monkeypatch.setattr(loading, "move_loose_state", lambda *_: None)
        with pytest.raises(UsageError, match="cannot run on cuda"):
            load(network, device="cuda")


def test_plain_tensors_follow_the_precision(load):
    network, mask = plain.build_cnn(), torch.rand(8, 1, 1)
    network[2].register_forward_hook(lambda layer, _, output: output * mask)
    assert load(network, INPUTS, "engine.precision=bf16").dtype == torch.bfloat16


RESIZE = transforms.Resize((16, 16))
SCALE = v2.Compose([v2.ToImage(), v2.ToDtype(torch.float32, scale=True)])
BRIGHT = [2 * x.clamp_min(128 / 255) - 1 for x in PIXELS]


@pytest.mark.parametrize(
    ("tensors", "transform", "is_applied"),
    [
        (INPUTS, RESIZE, True),
        (INPUTS, lambda x: x.flip(-1), True),
        (PIXELS, lambda x: x.flip(-1), True),
        (PIXELS, transforms.ToTensor(), False),
        (BRIGHT, transforms.Normalize(0.5, 0.5), False),
        ([255 * x for x in PIXELS], lambda x: plain.NORMALISE(x / 255), True),
        (INPUTS, lambda x: plain.NORMALISE(x / 255), False),
    ],
)
def test_a_transform_is_applied_to_tensors_unless_it_made_them(tensors, transform, is_applied):
    assert (read_tensors(tensors, transform).transform is transform) == is_applied


def test_tensors_with_two_readings_are_refused():
    with pytest.raises(UsageError, match="unclear whether it has already been applied"):
        read_tensors(PIXELS, v2.Compose([SCALE, v2.Resize(40), v2.CenterCrop(32)]))


@pytest.mark.parametrize("form", ["two transforms", "collated lists"])
def test_composed_forms_give_the_inputs_of_the_own_loop(form, tmp_path):
    plain.save_images(tmp_path / "photos/a", IMAGES)
    data = {
        "two transforms": ImageFolder(tmp_path / "photos", transforms.ToTensor()),
        "collated lists": iter(DataLoader([{"pixel_values": x.tolist()} for x in PIXELS], 2)),
    }[form]
    command = build_command("resnet18", data, tmp_path, plain.NORMALISE, None, [])
    torch.testing.assert_close(command.reference.inputs_BCHW, torch.stack(INPUTS))


def test_heatmaps_of_the_photographs_cannot_follow_an_unusual_crop(tmp_path):
    photos = plain.save_images(tmp_path / "photos", plain.draw_images(side=48))
    np.savez(tmp_path / "maps.npz", **dict.fromkeys("01", np.eye(48)))
    crop = transforms.Compose([transforms.CenterCrop(32), plain.TRANSFORM])
    call = (plain.build_cnn(), photos, tmp_path, f"methods.ours.path={tmp_path}/maps.npz")
    with pytest.raises(UsageError, match=r"cannot follow your transform.*ours\.covers=input"):
        plain.compare(*call, methods=["heatmaps.ours"], transform=crop)


@pytest.mark.parametrize(
    ("size", "is_refused"), [((24, 24), True), ((6, 8), True), ((4, 4), False)]
)
def test_small_heatmaps_of_the_photographs_are_not_laid_over_a_crop(
    size, is_refused, tmp_path, monkeypatch
):
    photos = plain.save_images(tmp_path / "photos", plain.draw_images(side=24))
    np.savez(tmp_path / "maps.npz", **dict.fromkeys("01", np.eye(*size)))
    crop = transforms.Compose([transforms.CenterCrop(16), transforms.Resize(32), plain.TRANSFORM])
    settings = [f"methods.ours.path={tmp_path}/maps.npz"]
    command = build_command("resnet18", photos, tmp_path / "out", crop, None, settings)
    monkeypatch.setattr("pixel_quorum.api.command_inputs.run_command", lambda *_, **__: None)
    with pytest.raises(UsageError, match="cannot follow") if is_refused else nullcontext():
        command.run("run", [], verbose=False)
    command.run("run", ["methods.ours.covers=input"], verbose=False)


@pytest.mark.parametrize("setting", ["masks.folder={}", "methods.ours.path={}/maps.npz"])
def test_maps_that_are_larger_than_finished_tensors_are_refused(setting, tmp_path):
    def check(side):
        np.savez(tmp_path / "maps.npz", **{"0": np.eye(side)})
        Image.fromarray(np.eye(side, dtype=bool)).save(tmp_path / "0.png")
        check_files_of_images([setting.format(tmp_path)], None, {"input_size": (3, 32, 32)})

    check(32)
    with pytest.raises(UsageError, match=setting.partition("=")[0]):
        check(48)


@pytest.mark.thorough
def test_another_backward_pass_gets_its_own_rows(without_report, tmp_path):
    network = plain.build_cnn()
    plain.compare(network, INPUTS, tmp_path, methods=["input_x_gradient"])
    result = plain.compare(guide_gradients(network), INPUTS, tmp_path, methods=["input_x_gradient"])
    row, x = result.rows.to_pylist()[0], INPUTS[0][None].clone().requires_grad_()
    network(x)[0, row["target"]].backward()
    scores = nn.functional.avg_pool2d((x * x.grad).sum(1), 8).detach().flatten()
    assert np.corrcoef(row["scores"], scores)[0, 1] > 0.9999
    assert pixel_quorum.load_comparison(tmp_path).aucs.num_rows == 4


@pytest.mark.thorough
def test_an_attribute_of_a_timm_network_gets_its_own_rows(without_report, tmp_path):
    network = plain.build_vit()
    for network.global_pool in ("token", "avg"):
        plain.assert_plain_aucs(plain.compare(network, INPUTS, tmp_path), network, INPUTS)
    assert pixel_quorum.load_comparison(tmp_path).aucs.num_rows == 4


def test_recorded_activations_do_not_change_the_identity_of_a_network(tmp_path):
    network, recorded = plain.build_cnn(), []

    def record(layer, inputs, output):
        recorded.append(output.detach())
        layer.last_output = output

    network[3].register_forward_hook(record)
    first = build_command(network, INPUTS, tmp_path, None, None, [])
    assert not hasattr(network[3], "last_output")
    network(torch.rand(5, 3, 32, 32))
    assert build_command(network, INPUTS, tmp_path, None, None, []).arguments == first.arguments


@pytest.mark.thorough
def test_two_data_sets_in_memory_keep_their_own_rows(without_report, tmp_path):
    network, others = plain.build_cnn(), list(map(plain.TRANSFORM, plain.draw_images(seed=1)))
    results = [plain.compare(network, inputs, tmp_path) for inputs in (INPUTS, others)]
    for result, inputs in zip(results, (INPUTS, others), strict=True):
        plain.assert_plain_aucs(result, network, inputs)
    assert pixel_quorum.load_comparison(tmp_path).rows.num_rows == 8


def test_a_data_set_keeps_its_name_when_it_grows_or_returns(tmp_path):
    for name in ("fog", "snow"):
        plain.save_images(tmp_path / name / "3/a", IMAGES)
    fog, snow = (ImageFolder(tmp_path / name / "3") for name in ("fog", "snow"))
    datasets = [IMAGES[:1], IMAGES[::-1], fog, snow, IMAGES, fog]
    commands = [build_command("resnet18", data, tmp_path, None, None, []) for data in datasets]
    suffixes = [command.arguments[1].removeprefix("dataset.name=images") for command in commands]
    assert suffixes == ["", "-2", "-3", "-4", "", "-3"]
