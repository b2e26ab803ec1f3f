"""Time one masked pass of a model in each runtime and arithmetic, by batch size and threads.

    python -m benchmarks.runtimes --model resnet50.a1_in1k --batches 1 4 12 --threads 1 2
    python -m benchmarks.runtimes --model vit_tiny_patch16_224 --tokens 50

The figures are CPU milliseconds for each image, as the best of --rounds turns. The images are
noise, so a worker can share nothing between them. --int8 includes OpenVINO if it is installed,
which runs the same files as ONNX Runtime.

The manual's table has the best of four or eight turns.
"""

import argparse
import copy
import sys
import tempfile
import warnings
from collections.abc import Callable
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import timm
import torch
from torch import Tensor

from benchmarks.support.turns import describe_machine, restart_in_worker_environment, time_call
from pixel_quorum.audits.fast_copies import FastCopy
from pixel_quorum.audits.fast_copies.calibration import generate_calibration_images
from pixel_quorum.audits.fast_copies.features import FeatureNetwork
from pixel_quorum.audits.fast_copies.int8 import export_features
from pixel_quorum.audits.fast_copies.quantization import quantize_convolutions
from pixel_quorum.core.system.devices import has_native_bf16
from pixel_quorum.inference.acceleration import get_acceleration, pack_weights, use_mixed_precision
from pixel_quorum.inference.acceleration.packed_linears import is_packing_faster
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.models import Model
from pixel_quorum.models.onnx_runtime import open_session, run_in_threads
from pixel_quorum.models.timm import TimmModel

CPU = torch.device("cpu")
Runtime = Callable[[Tensor], Any]


def build_pytorch_int8(module: torch.nn.Module, model: Model) -> Runtime:
    """Quantise a module with PyTorch's own static quantiser for x86.

    Args:
        module: The unchanged timm model.
        model: The same network as a `Model`, which provides the calibration images.

    Returns:
        The quantised module.
    """
    from torch.ao.quantization import get_default_qconfig_mapping, quantize_fx

    images = list(generate_calibration_images(model))[:2]
    mapping = get_default_qconfig_mapping("x86")
    observed = quantize_fx.prepare_fx(copy.deepcopy(module), mapping, (images[0],))
    observed(torch.cat(images))
    return quantize_fx.convert_fx(observed)


def build_openvino(path: Path) -> Runtime:
    """Compile an ONNX file of one image with OpenVINO, for one thread.

    Args:
        path: The file.

    Returns:
        A function that runs the images of a batch one after the other.
    """
    sys.modules.setdefault("openvino_telemetry", None)  # type: ignore[arg-type] # It must not load.
    import openvino

    settings = {"INFERENCE_NUM_THREADS": 1, "INFERENCE_PRECISION_HINT": "f32"}
    compiled = openvino.Core().compile_model(path, "CPU", settings)
    return lambda x_BCHW: [compiled(x_CHW[None].contiguous().numpy()) for x_CHW in x_BCHW]


def build_runtimes(model: Model, path: Path, *, reads_tokens: bool) -> dict[str, Runtime]:
    """Build a worker's masked passes, the network as it is loaded, and ONNX Runtime in fp32.

    Args:
        model: The model as it is loaded.
        path: A place for the ONNX file.
        reads_tokens: Whether the inputs are tokens, as under `token_drop`, instead of images.

    Returns:
        A function from a batch to its features, by the runtime's name.
    """
    network = FeatureNetwork(model.body, model.transformer if reads_tokens else None)

    def run_masked(worker: Model, x: Tensor) -> Tensor:
        if not reads_tokens:
            return worker.encode_masked(x)
        with get_acceleration(worker).autocast(worker.device):
            return network(x)

    export_features(model, path, reads_tokens=reads_tokens)
    session = open_session(path)

    def run_session(x: Tensor) -> Any:
        """Give each call one image, or each thread its rows of tokens, as is fastest."""
        n_calls = min(len(x), torch.get_num_threads()) if reads_tokens else len(x)
        return run_in_threads(session, [x.numpy()], n_calls)

    worker = pack_weights(model)
    runtimes: dict[str, Runtime] = {
        "PyTorch fp32 (a worker)": partial(run_masked, worker),
        "PyTorch fp32 (not packed)": network,
        "ONNX Runtime fp32": run_session,
    }
    if has_native_bf16():
        runtimes["PyTorch mixed (a worker)"] = partial(run_masked, use_mixed_precision(worker))
    return runtimes


def build_fast_copies(model: Model, name: str, fp32_path: Path) -> dict[str, Runtime]:
    """Build the runtimes that could rank an audit's candidates, and say why one is not available.

    Args:
        model: The model as it is loaded.
        name: Its name in timm.
        fp32_path: Its ONNX file, which reads images.

    Returns:
        A function from images (B, C, H, W) to outputs, by the runtime's name.
    """
    runtimes: dict[str, Runtime] = {
        "ONNX Runtime int8 (fast copy)": FastCopy(model, "int8", Zero()).load().encode
    }
    if has_native_bf16():
        runtimes["PyTorch bf16 (fast copy)"] = FastCopy(model, "bf16", Zero()).load().encode
    try:
        plain = timm.create_model(name, pretrained=True).eval().requires_grad_(False)
        runtimes["PyTorch int8"] = build_pytorch_int8(plain, model)
    except Exception as error:  # PyTorch has deprecated this quantiser.
        print(f"PyTorch int8 is not available: {error}")
    if find_spec("openvino"):
        int8_path = fp32_path.with_stem("int8")
        images = (image.numpy() for image in generate_calibration_images(model))
        quantize_convolutions(fp32_path, int8_path, images)
        runtimes["OpenVINO fp32, one thread"] = build_openvino(fp32_path)
        runtimes["OpenVINO int8, one thread"] = build_openvino(int8_path)
    return runtimes


def draw_inputs(model: Model, n_rows: int, n_tokens: int | None) -> Tensor:
    """Draw images of noise or, with `n_tokens`, keep only so many of their tokens."""
    x_BCHW = torch.randn(n_rows, *model.preprocessing["input_size"])
    if n_tokens is None:
        return x_BCHW.contiguous(memory_format=torch.channels_last)
    assert model.transformer is not None
    return model.transformer.embed(x_BCHW)[:, :n_tokens].contiguous()


def main() -> None:
    """Print a table with a row for each runtime, and a column for each batch size and threads."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--model", default="resnet50.a1_in1k", help="A pretrained model of timm.")
    parser.add_argument("--batches", type=int, nargs="+", default=[1, 4, 12], help="Batch sizes.")
    parser.add_argument("--threads", type=int, nargs="+", default=[1, 2], help="Thread counts.")
    parser.add_argument("--rounds", type=int, default=4, help="The turns of each runtime.")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--tokens", type=int, help="Time rows of so many tokens of a transformer.")
    kind.add_argument("--int8", action="store_true", help="Time the fast copies too.")
    kind.add_argument("--compile", action="store_true", help="Time torch.compile instead.")
    options = parser.parse_args()
    warnings.simplefilter("ignore")
    print(describe_machine(CPU))
    for dtype in (torch.float32, torch.bfloat16):
        print(f"Packed linear layers are used in {dtype}: {is_packing_faster(dtype)}")
    model = TimmModel(name=options.model).load()
    if options.compile:
        runtimes: dict[str, Runtime] = {
            "PyTorch fp32 (a worker)": pack_weights(model).encode_masked,
            "torch.compile fp32": torch.compile(model.body, options={"freezing": True}),
        }
    else:
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory, "fp32.onnx")
            runtimes = build_runtimes(model, path, reads_tokens=options.tokens is not None)
            if options.int8:
                runtimes |= build_fast_copies(model, options.model, path)
    columns = [(threads, size) for threads in options.threads for size in options.batches]
    best_ms = {name: dict.fromkeys(columns, float("inf")) for name in runtimes}
    for threads, size in columns * options.rounds:
        torch.set_num_threads(threads)
        x = draw_inputs(model, size, options.tokens)
        for name, runtime in runtimes.items():
            with torch.inference_mode():
                ms = 1000 * time_call(partial(runtime, x), CPU).cpu / size
            best_ms[name][threads, size] = min(best_ms[name][threads, size], ms)
    print("| runtime |", *(f"{threads} threads, batch {size} |" for threads, size in columns))
    for name, row in best_ms.items():
        print(f"| {name} |", *(f"{ms:.2f} |" for ms in row.values()))


if __name__ == "__main__":
    restart_in_worker_environment()
    main()
