"""The public functions leave the caller's process as it was, and do not depend on its settings."""

import logging
import os
import random
import signal
import sys
import threading
import warnings
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, chdir, contextmanager
from operator import attrgetter
from unittest.mock import patch

import matplotlib as mpl
import numpy as np
import pytest
import torch
from PIL import Image, ImageFile
from torch import nn

import pixel_quorum
from pixel_quorum import UsageError, explain
from pixel_quorum.audits.findings.search import steps
from pixel_quorum.core.system.torch_state import (
    preserve_torch_settings,
    set_default_dtype,
    set_float32_precision,
)
from pixel_quorum.inference.engine import memory
from pixel_quorum.models.timm import TimmModel
from pixel_quorum.models.torchvision import TorchvisionModel
from pixel_quorum.models.transformers import TransformersModel
from tests.api.test_audit import TRANSFORM
from tests.api.test_repairs import IN_PROCESS, SETTINGS, OneProbability
from tests.audits.findings.test_concepts import write_dataset
from tests.support.computing_gpu import use_computing_gpus

SWITCHES = [
    *("fp32_precision", "cudnn.fp32_precision", "cuda.matmul.fp32_precision"),
    *("cudnn.conv.fp32_precision", "cudnn.rnn.fp32_precision", "mkldnn.matmul.fp32_precision"),
    *("mkldnn.conv.fp32_precision", "cuda.matmul.allow_tf32", "cudnn.allow_tf32"),
    *("cudnn.benchmark", "cudnn.deterministic", "cudnn.enabled", "mkldnn.enabled"),
]
SMALL_VIT = TimmModel(
    name="test_vit",
    weights="random",
    kwargs={"img_size": 32, "num_classes": 5},
    preprocessing={"input_size": (3, 32, 32)},
)


def read_or_fail(read):
    """PyTorch refuses to read an older switch that disagrees with a newer switch."""
    try:
        return read()
    except RuntimeError:
        return "unreadable"


def read_switches() -> dict:
    values = {name: read_or_fail(lambda n=name: attrgetter(n)(torch.backends)) for name in SWITCHES}
    return values | {"matmul": read_or_fail(torch.get_float32_matmul_precision)}


def take_snapshot() -> dict:
    loggers = [logging.getLogger(), *logging.root.manager.loggerDict.values()]
    return read_switches() | {
        "torch generator": torch.get_rng_state().tolist(),
        "numpy generator": repr(np.random.get_state()),
        "python generator": random.getstate(),
        "defaults": (torch.get_default_dtype(), torch.get_default_device()),
        "modes": (torch.is_grad_enabled(), torch.is_inference_mode_enabled()),
        "determinism": torch.are_deterministic_algorithms_enabled(),
        "threads": (torch.get_num_threads(), torch.get_num_interop_threads()),
        "environment": dict(os.environ),
        "paths": (os.getcwd(), list(sys.path)),
        "warnings": (list(warnings.filters), warnings.showwarning, np.geterr()),
        "logging": {
            logger.name: (logger.level, list(logger.handlers), logger.propagate, logger.disabled)
            for logger in loggers
            if isinstance(logger, logging.Logger)
        },
        "disabled logging": logging.root.manager.disable,
        "signals": [signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)],
        "pillow": (Image.MAX_IMAGE_PIXELS, ImageFile.LOAD_TRUNCATED_IMAGES),
        "matplotlib": {key: repr(mpl.rcParams[key]) for key in mpl.rcParams if key != "backend"},
    }


@contextmanager
def train_in_tf32(spelling: str) -> Iterator[None]:
    """Switch TF32 on in the older or the newer way, as a training script does."""
    with ExitStack() as stack:
        if spelling == "newer":
            stack.enter_context(torch.backends.flags(fp32_precision="tf32"))
        else:
            for switch in (torch.backends.cuda.matmul, torch.backends.mkldnn.matmul):
                stack.callback(setattr, switch, "fp32_precision", switch.fp32_precision)
            stack.callback(torch.set_float32_matmul_precision, "highest")
            torch.set_float32_matmul_precision("high")
        yield


def build_network() -> nn.Module:
    layers = [nn.Conv2d(3, 6, 4, 4), nn.ReLU(), nn.AdaptiveAvgPool2d(1), nn.Flatten()]
    return nn.Sequential(*layers, nn.Linear(6, 4)).eval()


@pytest.mark.slow
def test_no_public_function_changes_the_process(tmp_path, subtests, monkeypatch):
    from transformers import ViTConfig, ViTForImageClassification

    sizes = {"hidden_size": 8, "num_hidden_layers": 1, "num_attention_heads": 1}
    config = ViTConfig(image_size=32, intermediate_size=8, **sizes)
    ViTForImageClassification(config).save_pretrained(tmp_path)
    normalisation = {"mean": [0.5] * 3, "std": [0.5] * 3}
    saved_vit = TransformersModel(name=str(tmp_path), preprocessing=normalisation)
    size = {"input_size": (3, 32, 32)}
    shufflenet = TorchvisionModel(name="shufflenet_v2_x0_5", weights="random", preprocessing=size)
    network, image, heatmap = build_network(), torch.randn(3, 32, 32), torch.rand(32, 32)

    monkeypatch.setattr(steps, "build_groups", lambda *_: [])
    biased, shards, out = OneProbability(), write_dataset(tmp_path)["shards"], tmp_path / "run"

    def audit():
        pixel_quorum.audit(biased, shards, out=out, transform=TRANSFORM, settings=SETTINGS)

    def repair():
        settings = [*IN_PROCESS, "dataset.identity=none"]
        assert pixel_quorum.repair(out, plugins=["torch"], settings=settings).model is not None

    def promote():
        with chdir(tmp_path):  # Baselines are kept in the working directory.
            pixel_quorum.promote(out, "main", plugins=["torch"])

    def reevaluate():
        torch.save(biased.state_dict(), weights := tmp_path / "same.pth")
        check = pixel_quorum.reevaluate(
            out, weights, out=tmp_path / "night", plugins=["torch"], settings=IN_PROCESS
        )
        assert check["verdict"] == "pass"

    def compare_methods():
        arguments = {"methods": ["random_0"], "transform": TRANSFORM, "out": tmp_path / "curves"}
        settings = ["dataset.limit=2", "players.grid=2", "model.output=sigmoid"]
        pixel_quorum.compare_methods(biased, shards, workers=0, settings=settings, **arguments)

    def explain_on_gpu():
        with use_computing_gpus(), torch.random.fork_rng(devices=[]):
            explain(build_network().to("cuda"), image, grid=2)

    def fail(call):
        with pytest.raises(UsageError):
            call()

    calls = {
        "explain": lambda: explain(SMALL_VIT, image, grid=2, masking="token_drop").describe(),
        "explain torchvision": lambda: explain(shufflenet, image, method="saliency", grid=2),
        "explain transformers": lambda: explain(saved_vit, image, grid=2),
        "explain on a GPU": explain_on_gpu,
        "explain with an error": lambda: fail(lambda: explain(network, image, target=9)),
        "evaluate_heatmaps": lambda: pixel_quorum.evaluate_heatmaps(heatmap, network, image),
        "value_function": lambda: pixel_quorum.value_function(network, image, grid=2)(np.eye(4)),
        "to_shapiq": lambda: pixel_quorum.to_shapiq(
            explain(network, image, method="banzhaf_pairs", grid=2)
        ),
        "compare_methods": compare_methods,
        "load_comparison": lambda: pixel_quorum.load_comparison(
            tmp_path / "curves", plugins=["torch"]
        ),
        "write_table": lambda: pixel_quorum.write_table(
            tmp_path / "curves", "mine", plugins=["torch"]
        ),
        "audit": audit,
        "promote": promote,
        "repair": repair,
        "reevaluate": reevaluate,
        "load_findings": lambda: fail(lambda: pixel_quorum.load_findings(tmp_path)),
        "load_repair": lambda: fail(lambda: pixel_quorum.load_repair(tmp_path)),
    }
    assert {name for name in pixel_quorum.__all__ if name.islower()} <= set(calls)
    for name, call in calls.items():
        with subtests.test(name), patch.dict(os.environ), warnings.catch_warnings():
            before = take_snapshot()
            call()
            after = take_snapshot()
            # Importing a library may add loggers, filters and variables, but nothing may change.
            for key in ("environment", "logging"):
                after[key] = {entry: after[key].get(entry) for entry in before[key]}
            assert all(entry in after["warnings"][0] for entry in before["warnings"][0])
            assert [key for key in before if key != "warnings" and before[key] != after[key]] == []
        for spelling in ("older", "newer"):
            with (
                subtests.test(name, spelling=spelling),
                train_in_tf32(spelling),
                set_default_dtype(torch.float64 if spelling == "newer" else torch.float32),
                patch("torch.cuda.manual_seed_all") as seed_gpus,
            ):
                before = take_snapshot()
                call()
                after = take_snapshot()
                assert [key for key in before if before[key] != after[key]] == []
                seed_gpus.assert_not_called()


@pytest.mark.parametrize("spelling", ["older", "newer"])
@pytest.mark.parametrize(
    ("device", "switches"),
    [("cpu", ["mkldnn.matmul"]), ("cuda", ["cuda.matmul", "cudnn.conv", "cudnn.rnn"])],
)
def test_the_callers_module_is_explained_in_full_precision(spelling, device, switches):
    network, precisions = build_network(), set()

    def record(*_):
        precisions.update(attrgetter(name)(torch.backends).fp32_precision for name in switches)

    network.register_forward_hook(record)
    with train_in_tf32(spelling), use_computing_gpus():
        explain(network.to(device), torch.rand(3, 32, 32), grid=2)
    assert precisions == {"ieee"}


def test_cudnn_attention_is_off_only_while_a_module_on_a_gpu_is_explained():
    network, states = build_network(), set()
    network.register_forward_hook(lambda *_: states.add(torch.backends.cuda.cudnn_sdp_enabled()))
    with use_computing_gpus():
        explain(network.to("cuda"), torch.rand(3, 32, 32), grid=2)
    assert states == {False} and torch.backends.cuda.cudnn_sdp_enabled()


@pytest.mark.parametrize("device", ["cpu", "cuda"])
def test_restored_switches_still_follow_the_switch_for_all(device):
    without_override = read_switches()
    with train_in_tf32("newer"), set_float32_precision(device):
        pass
    assert read_switches() == without_override
    with train_in_tf32("newer"), preserve_torch_settings():
        set_float32_precision(device)
    assert read_switches() == without_override


def test_overlapping_calls_restore_the_state_from_before_the_first():
    """The call that starts first also ends first, so neither may restore what it has found."""
    image = torch.rand(3, 32, 32)
    first_started, second_started = threading.Event(), threading.Event()

    def read_first_images():
        first_started.set()
        assert second_started.wait(60)
        yield image

    def read_second_images():
        second_started.set()
        first.result()
        yield image

    networks = build_network(), build_network()
    with set_default_dtype(torch.float64), ThreadPoolExecutor(1) as executor:
        first = executor.submit(explain, networks[0], read_first_images(), grid=2)
        assert first_started.wait(60)
        explain(networks[1], read_second_images(), grid=2)
        assert torch.get_default_dtype() == torch.float64


@pytest.mark.parametrize("method", ["smoothgrad", "lrp", "rise_400", "moxi_fast"])
@pytest.mark.parametrize("dtype", [torch.float64, torch.bfloat16])
def test_the_default_dtype_does_not_change_the_result(method, dtype):
    network, image = build_network(), torch.rand(3, 32, 32)
    expected = explain(network, image, method=method, grid=4)
    with set_default_dtype(dtype):
        result = explain(network, image, method=method, grid=4)
        assert (result.order, result.auc) == (expected.order, expected.auc)
        assert np.array_equal(result.heatmaps_BHW, expected.heatmaps_BHW)


def test_a_float64_network_works_under_its_own_default():
    with set_default_dtype(torch.float64):
        network, image = build_network(), torch.rand(3, 32, 32)
        result = explain(network, image, grid=4)
    assert result.order == explain(network.float(), image, grid=4).order


def test_the_allocator_returns_memory_again_afterwards():
    options = {}
    with patch.object(memory.ctypes, "CDLL") as load_library, patch.dict(os.environ):
        os.environ.pop("MALLOC_MMAP_MAX_", None)
        load_library.return_value.mallopt = options.__setitem__
        explain(build_network(), torch.rand(3, 32, 32), grid=2)
    assert options[memory._M_MMAP_MAX] == 65536
