"""Every kind of GPU gives the results of the CPU, on a stand-in that really computes."""

from dataclasses import replace
from unittest.mock import Mock

import numpy as np
import pytest
import torch
from torch import nn
from torchvision.transforms import Compose, Normalize, ToTensor

from benchmarks.attribution.presets import build_named_method
from pixel_quorum.api import explain, value_function
from pixel_quorum.api.presets import build_preset
from pixel_quorum.attribution.methods.integrated_gradients import IntegratedGradients
from pixel_quorum.audits.fast_copies import FastCopy
from pixel_quorum.audits.findings.networks.features import FeatureMapProgram
from pixel_quorum.core.system import devices
from pixel_quorum.core.system.torch_state import (
    preserve_torch_settings,
    seed_host_generator,
    set_float32_precision,
)
from pixel_quorum.inference.engine import Engine, ObjectRows, PerRowProgram, Request
from pixel_quorum.inference.masking.composition import convert_for_model
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.jobs import audit
from pixel_quorum.jobs import run as main_job
from pixel_quorum.models import Model
from pixel_quorum.models.timm import TimmModel
from pixel_quorum.studies.base import registry
from pixel_quorum.studies.base.work import load_configured_model
from tests.support.colour_network import RED, SETTINGS, save_image
from tests.support.computing_gpu import use_computing_gpus
from tests.support.simulated_gpu import give_this_process_a_gpu

pytestmark = pytest.mark.filterwarnings(
    "ignore:images. The normalisation of these tensors is unknown"
)

IMAGES = torch.randn(2, 3, 32, 32, generator=torch.Generator().manual_seed(1))
SMALL_VIT = TimmModel(
    name="test_vit",
    weights="random",
    kwargs={"img_size": 32, "num_classes": 5},
    preprocessing={"input_size": (3, 32, 32)},
)


def build_network(device: str) -> nn.Module:
    with seed_host_generator(3):
        layers = [nn.Conv2d(3, 8, 4, 4), nn.ReLU(), nn.Conv2d(8, 8, 3, padding=1), nn.ReLU()]
        return nn.Sequential(*layers, nn.Flatten(), nn.Linear(512, 5)).to(device)


def assert_same_as_on_cpu(device, build=build_network, **arguments):
    expected = explain(build("cpu"), IMAGES, **{"grid": 4} | arguments)
    with use_computing_gpus() as gpus:
        result = explain(build(device), IMAGES, **{"grid": 4} | arguments)
    assert [used.type for used in gpus.operations] == [torch.device(device).type]
    assert np.array_equal(result.order, expected.order)
    assert result.auc == pytest.approx(expected.auc, abs=1e-5)


@pytest.mark.parametrize("device", ["cuda", "cuda:1", "mps", "xpu"])
def test_a_search_waits_for_the_models_own_device(device):
    assert_same_as_on_cpu(device, method="moxi_insertion")


def test_the_stand_in_reveals_a_wait_for_another_device():
    with use_computing_gpus() as gpus:
        on_host = torch.empty(3).copy_(torch.arange(3.0).to("cuda:1"), non_blocking=True)
        gpus.wait("cuda:0")
        assert on_host.tolist() != [0, 1, 2]
        gpus.wait("cuda:1")
        assert on_host.tolist() == [0, 1, 2]
        with pytest.raises(RuntimeError, match="another device"):
            on_host.to("cuda") + on_host
        with pytest.raises(TypeError, match="float64"):
            on_host.to("mps").double()


@pytest.mark.sampled(every=4)
@pytest.mark.thorough
@pytest.mark.parametrize(
    "arguments",
    [
        *({"method": name} for name in ("gradcam", "gradcam_pp", "eigencam", "scorecam")),
        *({"method": name} for name in ("lrp", "fullgrad", "smoothgrad", "rise_400")),
        *({"masking": name} for name in ("blur", "mean")),
        {"method": "saliency", "metric": "sanity"},
    ],
    ids=str,
)
def test_apples_gpu_needs_no_float64(arguments):
    assert_same_as_on_cpu("mps", **arguments)


@pytest.mark.sampled(every=6)
@pytest.mark.thorough
@pytest.mark.parametrize(
    "method", ["moxi_fast", "moxi_screened_vit", "chefer", "libra_fullgrad_plus", "attnlrp_gamma"]
)
def test_a_named_transformer_runs_on_apples_gpu(method):
    method = build_named_method(method)
    assert_same_as_on_cpu("mps", SMALL_VIT.load, method=method, masking="token_drop", grid=2)


@pytest.mark.thorough
def test_a_cam_reads_the_same_layer_on_every_device():
    cnn = replace(SMALL_VIT, name="test_resnet", kwargs={"num_classes": 5}, cam_layer="conv1.0")
    assert_same_as_on_cpu("cuda", cnn.load, method="layercam")


def test_an_attacked_baseline_is_on_the_device_already():
    method = IntegratedGradients(forwards=2, baseline=build_preset("masking", "fgsm"))
    transform = Compose([ToTensor(), Normalize([0.5] * 3, [0.1] * 3)])
    assert_same_as_on_cpu("cuda", method=method, transform=transform)


def test_a_value_function_takes_coalitions_on_the_device():
    expected = value_function(build_network("cpu"), IMAGES[0], grid=2)(np.eye(4))
    with use_computing_gpus():
        value = value_function(build_network("cuda:1"), IMAGES[0], grid=2)
        assert value(torch.eye(4).to("cuda:1")) == pytest.approx(expected, abs=1e-5)


@pytest.mark.parametrize("name", ["gradcam", "layercam", "f_tc"])
def test_more_images_need_no_more_blocking_copies(name):
    method = build_preset("methods", name)
    method = replace(method, steps=2) if name == "f_tc" else method
    with use_computing_gpus() as gpus:
        model = SMALL_VIT.load("cuda")
        explain(model, IMAGES[0], method=method, grid=2)
        n_uploads = gpus.blocking_uploads
        explain(model, IMAGES[1], method=method, grid=2)
    assert gpus.blocking_uploads == n_uploads


@pytest.mark.thorough
@pytest.mark.parametrize("device", ["cuda:1", "mps"])
def test_an_audit_finds_the_same_evidence(tmp_path, device):
    save_image(tmp_path / "image.png", {RED: [5, 6, 9, 10]})
    settings = audit.main.settings([f"dataset={tmp_path}", *SETTINGS, "evidence.controls=0"])
    with use_computing_gpus() as gpus, set_float32_precision("cuda"):
        work = registry.build_work("audit", settings, model=load_configured_model(settings, device))
        registry.build_checks(work).check_settings()
        (ref,) = work.data.index()
        task = work.compute_rows(work.prepare_image(ref, [], {}), work.expected_rows, {})
        ((row,),) = Engine(work.model).run([task], in_flight=1)
    assert row["status"] == "ok", row["error"]
    # Four red patches give log-odds of 4.95. Two give 0.95, so it takes three to keep half.
    assert gpus.operations and (row["evidence"], row["removal"]) == ([5, 6, 9], [5, 6, 9])


@pytest.mark.parametrize("device", ["cuda:1", "mps"])
def test_the_search_for_concepts_gets_the_same_feature_maps(device):
    def compute_maps(device):
        def request_maps():
            reply = yield Request(FeatureMapProgram(), ObjectRows(IMAGES))
            return torch.stack(reply.answer)

        return next(Engine(SMALL_VIT.load(device)).run([request_maps()], in_flight=1))

    expected = compute_maps("cpu")
    with use_computing_gpus():
        assert torch.allclose(compute_maps(device), expected, atol=1e-5)


class SmallMemory(PerRowProgram):
    """Returns its rows, and raises an error for more than two of them."""

    def __init__(self, error):
        self.error = error

    def lengths(self, model, rows):
        return 1

    def launch(self, model, pieces, count_forwards):
        rows = [row for piece in pieces for row in piece]
        if len(rows) > 2:
            raise self.error
        return rows


def run_rows(error, n_rows=7):
    def request_rows():
        reply = yield Request(SmallMemory(error), ObjectRows(range(n_rows)))
        return reply.answer

    model = Model(module=nn.Identity(), preprocessing={"input_size": (3, 8, 8)})
    return list(Engine(model).run([request_rows()], in_flight=1))


@pytest.mark.parametrize(
    "message",
    [
        "cuDNN error: CUDNN_STATUS_ALLOC_FAILED",
        'NVML_SUCCESS == r INTERNAL ASSERT FAILED at "c10/cuda/CUDACachingAllocator.cpp":1154',
        "GET was unable to find an engine to execute this computation",
        "Unable to find a valid cuDNN algorithm to run convolution",
        "HIP error: out of memory",
        "MPS backend out of memory (MPS allocated: 9 GB)",
        "Invalid buffer size: 12 GB",
        "CUDA error: invalid configuration argument",
        "CUDA error: CUBLAS_STATUS_NOT_INITIALIZED when calling `cublasCreate(handle)`",
    ],
)
def test_any_report_of_a_full_device_halves_the_batch(message):
    assert run_rows(RuntimeError(message)) == [list(range(7))]


def test_a_single_row_keeps_the_message_of_cudnn(monkeypatch):
    error = RuntimeError("FIND was unable to find an engine to execute this computation")
    monkeypatch.setattr(SmallMemory, "launch", Mock(side_effect=error))
    with pytest.raises(RuntimeError) as raised:
        run_rows(error)
    assert raised.value is error and not devices.is_out_of_memory(error)


@pytest.mark.parametrize("n_rows", [1, 7])
def test_a_library_without_a_handle_gets_the_cache_and_the_same_batch_again(n_rows, monkeypatch):
    error = RuntimeError("CUSOLVER_STATUS_INTERNAL_ERROR, when calling `cusolverDnCreate(handle)`")
    empty_cache, sizes = Mock(), []

    def launch(self, model, pieces, count_forwards):
        sizes.append(len(pieces[0]))
        if not empty_cache.called:
            raise error
        return list(pieces[0])

    monkeypatch.setattr(torch.cpu, "empty_cache", empty_cache, raising=False)
    monkeypatch.setattr(SmallMemory, "launch", launch)
    assert run_rows(error, n_rows) == [list(range(n_rows))] and sizes == [n_rows] * 2
    monkeypatch.setattr(SmallMemory, "launch", Mock(side_effect=error))
    with pytest.raises(RuntimeError, match="cusolverDnCreate"):
        run_rows(error, n_rows)


@pytest.mark.parametrize("sizes", [[70_000], [30_000] * 3])
def test_no_batch_has_more_rows_than_fused_attention_allows(sizes):
    class ShortRows(SmallMemory):
        def launch(self, model, pieces, count_forwards):
            assert sum(map(len, pieces)) <= 65_535
            return [row for piece in pieces for row in piece]

    def request_rows(n_rows):
        return (yield Request(program, ObjectRows(range(n_rows)))).answer

    program = ShortRows(None)
    model = Model(module=nn.Identity(), preprocessing={"input_size": (3, 8, 8)})
    answers = Engine(model, tokens_per_batch=2**20).run(map(request_rows, sizes), in_flight=3)
    assert list(answers) == [list(range(n_rows)) for n_rows in sizes]


def test_a_wrapped_report_counts_and_another_error_does_not():
    wrapper = RuntimeError("The backward pass failed.")
    with pytest.raises(RuntimeError):
        run_rows(wrapper)
    wrapper.__cause__ = torch.OutOfMemoryError()
    assert run_rows(wrapper) == [list(range(7))]


@pytest.mark.parametrize(("capability", "expected"), [((7, 0), "cpu"), ((8, 6), "cuda")])
def test_a_gpu_without_kernels_is_not_chosen(monkeypatch, capability, expected):
    monkeypatch.setattr(torch.cuda, "is_available", lambda: True)
    monkeypatch.setattr(torch.cuda, "device_count", lambda: 1)
    monkeypatch.setattr(torch.cuda, "get_arch_list", lambda: ["sm_75", "sm_90a", "compute_120"])
    monkeypatch.setattr(torch.cuda, "get_device_capability", lambda index: capability)
    assert devices.choose_device() == expected


def test_apples_gpu_is_chosen_where_it_exists(monkeypatch):
    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    monkeypatch.setattr(torch.accelerator, "is_available", lambda: True)
    monkeypatch.setattr(torch.accelerator, "current_accelerator", lambda: torch.device("mps"))
    assert devices.choose_device() == "mps"


@pytest.mark.parametrize(("precision", "is_last"), [("fp32", False), ("bf16", True)])
def test_a_gpu_gets_the_channels_last_only_for_its_tensor_cores(precision, is_last):
    settings = main_job.main.settings(
        [
            "dataset=x.tar",
            "model=test_resnet",
            "model.weights=random",
            f"engine.precision={precision}",
        ]
    )
    with give_this_process_a_gpu(), preserve_torch_settings():
        model = load_configured_model(settings, "cuda")
        convs = (layer for layer in model.module.modules() if isinstance(layer, nn.Conv2d))
        for tensor in (next(convs).weight, convert_for_model(IMAGES.to("cuda"), model)):
            assert tensor.is_contiguous(memory_format=torch.channels_last) == is_last


def test_a_half_copy_computes_in_channels_last_although_its_original_does_not():
    layouts = {torch.float32: set(), torch.float16: set()}

    def record_layout(layer, _, output):
        if isinstance(layer, nn.Conv2d) and output.shape[-1] > 1:
            layouts[output.dtype].add(output.is_contiguous())

    with give_this_process_a_gpu():
        model = TimmModel(name="test_resnet", weights="random").load("cuda")
        for one in (model, FastCopy(model, "fp16", Zero()).load()):
            with nn.modules.module.register_module_forward_hook(record_layout):
                one.encode(convert_for_model(IMAGES.to("cuda"), one))
    assert layouts == {torch.float32: {True}, torch.float16: {False}}
