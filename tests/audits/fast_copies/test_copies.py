"""A fast copy is close to its model, independent of its batch, converted once, and checked."""

import importlib.metadata
import logging
import os
import subprocess
import sys
from dataclasses import replace

import pytest
import torch
from torch import nn

from pixel_quorum.attribution.metrics.sanity import shuffle_model_weights
from pixel_quorum.audits.fast_copies import (
    FastCopy,
    choose_ranking_precision,
    int8,
    is_worth_a_copy,
    open_fast_copy,
    selection,
)
from pixel_quorum.audits.fast_copies.half import plan_call_sizes
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.masking.blur import Blur
from pixel_quorum.inference.masking.token_drop import TokenDrop
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models.loading import prepare_model
from pixel_quorum.models.timm import TimmModel
from tests.support.games import compute_masked_logits, prepare_masking, sharpen_attention
from tests.support.processes import ROOT

pytestmark = pytest.mark.usefixtures("one_thread", "cache")
SIZE = 32


class Branching(nn.Module):
    """Its code depends on the values of a tensor, which the exporter refuses."""

    def forward(self, x):
        return x if x.abs().max() < 1e9 else -x


def build_cnn(*first_layers, seed=0):
    with torch.random.fork_rng():
        torch.manual_seed(seed)
        module = nn.Sequential(
            *first_layers,
            *(nn.Conv2d(3, 16, 3, 2), nn.BatchNorm2d(16), nn.ReLU()),
            *(nn.Conv2d(16, 16, 3, 2), nn.ReLU(), nn.AvgPool2d(2), nn.Flatten()),
            *(nn.Linear(144, 32), nn.ReLU(), nn.Linear(32, 10)),
        )
    preprocessing = {"input_size": (3, SIZE, SIZE), "mean": (0.5,) * 3, "std": (0.25,) * 3}
    return prepare_model(
        module,
        name="",
        weights_hash="",
        preprocessing=preprocessing,
        device="cpu",
        precision="fp32",
    )


def build_vit(name, **kwargs):
    kwargs |= {"num_classes": 10, "img_size": SIZE, "patch_size": 8, "depth": 1}
    preprocessing = {"input_size": (3, SIZE, SIZE)}
    source = TimmModel(name=name, weights="random", kwargs=kwargs, preprocessing=preprocessing)
    return sharpen_attention(source.load())


def draw_images(count=4):
    return list(
        torch.rand(count, 3, SIZE, SIZE, generator=torch.Generator().manual_seed(0)) * 4 - 2
    )


def draw_coalitions(n_visible):
    noise_CN = torch.rand(11, 16, generator=torch.Generator().manual_seed(n_visible))
    return noise_CN.argsort(1) < n_visible


@pytest.fixture(scope="module")
def cache(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path_factory.mktemp("cache")))
        yield


@pytest.fixture(scope="module")
def cnn():
    return build_cnn()


@pytest.fixture(autouse=True)
def no_cached_timings(cache):
    for path in int8.get_cache_directory("fast-copies").glob("*.json"):
        path.unlink()


@pytest.mark.sampled(every=10)
@pytest.mark.thorough
@pytest.mark.parametrize("precision", ["int8", "bf16", "fp16"])
@pytest.mark.parametrize("network", ["cnn", "test_vit", "eva02_tiny_patch14_224"])
def test_a_copy_is_close_to_its_model_and_independent_of_its_batch(cnn, network, precision):
    model, masking = (cnn, Zero()) if network == "cnn" else (build_vit(network), TokenDrop())
    weights = [parameter.clone() for parameter in model.module.parameters()]
    fast_model = FastCopy(model, precision, masking).load()
    image = prepare_masking(model, masking, draw_images(1)[0], PatchGrid(grid=4).cut(SIZE, SIZE))
    for n_visible in (1, 7, 15):
        visible_CN = draw_coalitions(n_visible)
        exact_CK = compute_masked_logits(model, masking, image, visible_CN)
        fast_CK = compute_masked_logits(fast_model, masking, image, visible_CN)
        assert 0 < selection.measure_relative_error(exact_CK[None], fast_CK[None]) < 0.3
        torch.testing.assert_close(fast_CK, exact_CK, atol=0.1 * exact_CK.abs().max(), rtol=0)
        alone_CK = torch.cat(
            [compute_masked_logits(fast_model, masking, image, row[None]) for row in visible_CN]
        )
        # EVA ends in a mean over the tokens, whose fp32 rounding depends on the batch.
        tolerance = 1e-5 if network.startswith("eva") else 0
        torch.testing.assert_close(alone_CK, fast_CK, atol=tolerance, rtol=0)
    empty_1N = draw_coalitions(0)[:1]
    expected_1K = compute_masked_logits(model, masking, image, empty_1N)
    torch.testing.assert_close(
        compute_masked_logits(fast_model, masking, image, empty_1N), expected_1K, atol=0.05, rtol=0
    )
    assert all(map(torch.equal, weights, model.module.parameters(), strict=True))


@pytest.mark.thorough
def test_int8_gives_the_same_result_on_more_threads_and_without_vnni(cnn, monkeypatch):
    x_BCHW = torch.stack(draw_images(5))
    expected_BK = FastCopy(cnn, "int8", Zero()).load().logits(x_BCHW)
    monkeypatch.setattr(torch, "get_num_threads", lambda: 3)
    monkeypatch.setattr(int8, "has_native_int8", lambda: False)
    assert torch.equal(FastCopy(cnn, "int8", Zero()).load().logits(x_BCHW), expected_BK)


@pytest.mark.slow
def test_a_model_is_converted_once_and_a_damaged_file_is_replaced(cnn, monkeypatch, capfd):
    FastCopy(cnn, "int8", Zero()).load()
    path = int8._int8_files._get_file([int8.get_cache_stem(cnn, reads_tokens=False).name.encode()])
    content = path.read_bytes()
    with monkeypatch.context() as patch:
        patch.delattr(int8, "_convert")
        FastCopy(build_cnn(), "int8", Zero()).load()
    path.write_bytes(content[:-100])
    handlers = list(logging.root.handlers)
    capfd.readouterr()
    x_BCHW = torch.stack(draw_images())
    assert FastCopy(cnn, "int8", Zero()).load().logits(x_BCHW).isfinite().all()
    assert path.stat().st_size == len(content)
    assert capfd.readouterr() == ("", "") and logging.root.handlers == handlers


def test_the_cache_key_follows_the_weights_the_code_and_the_normalisation(cnn):
    class Shift(nn.Module):
        def __init__(self, amount):
            super().__init__()
            self.amount = amount

        def forward(self, x):
            return x + self.amount

    brighter = replace(cnn, preprocessing=cnn.preprocessing | {"mean": (0.1,) * 3})
    models = [cnn, build_cnn(seed=1), build_cnn(Shift(1)), build_cnn(Shift(2)), brighter]
    assert len({int8.get_cache_stem(model, reads_tokens=False) for model in models}) == len(models)


def test_a_copy_serves_only_its_own_weights_and_kind_of_masking(cnn):
    fast_copy = open_fast_copy(cnn, "bf16", Zero())
    assert open_fast_copy(cnn, "bf16", Blur()) is fast_copy
    assert fast_copy.serves(Blur()) and not fast_copy.serves(TokenDrop())
    assert open_fast_copy(cnn, "bf16", TokenDrop()) is not fast_copy
    assert open_fast_copy(shuffle_model_weights(cnn, 0), "bf16", Zero()) is not fast_copy


def test_tiny_models_and_tiny_runs_are_not_worth_a_copy(cnn):
    large = replace(cnn, module=nn.Sequential(nn.Conv2d(3, 3, 63, padding=31), cnn.module))
    large = replace(large, module=nn.Sequential(*[large.module[0]] * 3, cnn.module))
    assert is_worth_a_copy(large, 1e5)
    assert not is_worth_a_copy(large, 1e3) and not is_worth_a_copy(cnn, 1e12)


@pytest.fixture
def speedups(monkeypatch):
    """The speedup that a trial measures for each copy, on a CPU with all instructions."""
    values = {"Int8Network": 3.0, "HalfNetwork": 2.0}
    monkeypatch.setattr(selection, "has_native_int8", lambda: True)
    monkeypatch.setattr(selection, "has_native_bf16", lambda: True)
    monkeypatch.setattr(
        selection._Trial, "_measure_speedup", lambda _, fast: values[type(fast.network).__name__]
    )
    return values


@pytest.mark.thorough
def test_the_first_copy_that_is_fast_enough_is_chosen_and_the_timing_is_kept(cnn, speedups):
    assert choose_ranking_precision(cnn, Zero()).precision == "int8"
    speedups["Int8Network"] = 1.0
    assert choose_ranking_precision(cnn, Zero()).precision == "int8"


@pytest.mark.thorough
def test_slow_copies_are_refused_unless_they_were_asked_for(cnn, speedups):
    speedups.update(Int8Network=1.1, HalfNetwork=0.5)
    precision, message = choose_ranking_precision(cnn, Zero())
    assert precision == "fp32" and "int8 copy of the model is not fast enough (1.1" in message
    assert choose_ranking_precision(cnn, Zero(), "bf16").precision == "bf16"


@pytest.mark.thorough
def test_a_copy_that_disagrees_with_its_model_is_refused(cnn, speedups, monkeypatch):
    monkeypatch.setattr(int8.Int8Network, "__call__", lambda _, x: torch.ones(len(x), 32))
    precision, message = choose_ranking_precision(cnn, Zero(), "int8")
    assert precision == "fp32" and "disagrees with the original" in message
    assert choose_ranking_precision(cnn, Zero()).precision == "bf16"


@pytest.mark.slow
def test_a_model_that_cannot_be_exported_falls_back_in_one_line(speedups, monkeypatch, capfd):
    model = build_cnn(Branching())
    assert choose_ranking_precision(model, Zero()).precision == "bf16"
    assert capfd.readouterr() == ("", "")
    monkeypatch.setattr(selection, "has_native_bf16", lambda: False)
    monkeypatch.delattr(int8, "_convert")  # The failure is remembered.
    precision, message = choose_ranking_precision(model, Zero())
    assert precision == "fp32" and "cannot be built (Guard" in message and "\n" not in message
    with pytest.raises(UsageError, match=r"engine\.ranking=int8: .* Use engine\.ranking=fp32"):
        FastCopy(model, "int8", Zero()).load()


def test_a_gpu_gets_one_call_with_little_padding_and_a_cpu_fixed_calls():
    for n_rows in range(1, 400):
        (size,) = plan_call_sizes(n_rows, 197, torch.device("cuda"))
        assert n_rows <= size < 1.125 * n_rows
        assert set(plan_call_sizes(n_rows, 50, torch.device("cpu"))) == {8}


def test_onnx_runtime_may_be_installed_under_another_name(cnn, monkeypatch):
    expected = int8.get_cache_stem(cnn, reads_tokens=False)
    monkeypatch.setattr(importlib.metadata.Distribution, "discover", lambda **_: iter(()))
    assert int8.get_cache_stem(cnn, reads_tokens=False) == expected


def test_the_cause_is_printed_if_the_operations_cannot_be_counted(cnn, monkeypatch, caplog):
    monkeypatch.setattr(selection, "count_flops", lambda _: 1 / 0)
    assert not is_worth_a_copy(cnn, 1e12)
    assert "ranked in fp32" in caplog.text and "ZeroDivisionError" in caplog.text


def test_gpus_get_a_half_precision_copy(cnn):
    assert choose_ranking_precision(cnn, Zero(), for_gpu=True).precision == "fp16"
    on_gpus = choose_ranking_precision(cnn, Zero(), "int8", for_gpu=True)
    assert on_gpus.precision == "fp32" and "only on CPUs" in on_gpus.message


def test_the_error_ignores_what_all_candidates_share():
    exact_GCK = torch.randn(3, 4, 20, generator=torch.Generator().manual_seed(0))
    assert selection.measure_relative_error(exact_GCK, exact_GCK + 5) == pytest.approx(0, abs=1e-5)
    assert selection.measure_relative_error(exact_GCK, 1.25 * exact_GCK) == pytest.approx(0.25)
    assert selection.measure_relative_error(exact_GCK, 0 * exact_GCK) == pytest.approx(1)
    assert selection.measure_relative_error(exact_GCK, exact_GCK / 0) == float("inf")


@pytest.mark.slow
@pytest.mark.slow
def test_onnx_runtime_leaves_no_telemetry_files_and_no_variable(tmp_path):
    code = (
        "import os; from pixel_quorum.audits.fast_copies.int8 import has_native_int8; "
        "has_native_int8(); assert 'ORT_DISABLE_TELEMETRY' not in os.environ"
    )
    env = {name: value for name, value in os.environ.items() if not name.startswith("ORT_")}
    env |= {"HOME": str(tmp_path), "XDG_CACHE_HOME": str(tmp_path)}
    subprocess.run([sys.executable, "-c", code], env=env, cwd=ROOT, check=True)
    assert not list(tmp_path.rglob("*onnxruntime*"))


def test_a_conversion_hides_the_logs_of_its_libraries_but_not_those_of_the_caller(
    cnn, monkeypatch, caplog
):
    def log_and_fail(*_, **__):
        for name in ("torch.onnx", "onnxscript.optimizer", "caller"):
            logging.getLogger(name).error(name)
        raise RuntimeError("The export has failed.")

    monkeypatch.setattr(int8._int8_files, "read", lambda _: None)
    monkeypatch.setattr(torch.onnx, "export", log_and_fail)
    with pytest.raises(RuntimeError, match="The export has failed"):
        int8.Int8Network(cnn, reads_tokens=False)
    logging.getLogger("onnxscript.optimizer").error("afterwards")
    assert caplog.messages == ["caller", "afterwards"]
