"""Convert a model to int8 once, keep the result in the cache, and run it with ONNX Runtime."""

import hashlib
import io
import json
import logging
import tempfile
import warnings
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout, suppress
from functools import cache
from pathlib import Path

import numpy as np
import torch
from filelock import FileLock
from torch import Tensor

from ...core.system.cache_directory import get_cache_directory
from ...data.array_cache import ArrayCache
from ...inference.engine.memory import release_freed_memory
from ...models import Model
from ...models.customisation import has_customised_layers
from ...models.loading import hash_weights
from ...models.onnx_runtime import import_onnx_runtime, open_session, run_in_threads
from .calibration import generate_calibration_images
from .features import FeatureNetwork, build_example_inputs, count_flops

CONVERSION_VERSION = 1
"""A part of the cache key. Increase it when the same model is converted differently."""
OPSET = 18
NOISY_LOGGERS = ("torch", "onnx", "onnx_ir", "onnxruntime", "onnxscript")
TOKENS_PER_CALL = 256
"""Short rows share a call, which reads the weights once. Larger calls overflow the CPU's cache."""

_int8_files = ArrayCache("fast-copies", max_bytes=4 << 30)


class Int8Network:
    """Computes a model's features in int8, on as many CPU threads as PyTorch uses.

    The threads divide the rows of a batch among themselves, and a row is quantised in the same way
    in any batch.

    Args:
        model: The model, in fp32 on the CPU. It is converted unless the cache holds its copy.
        reads_tokens: Whether the inputs are tokens instead of images.

    Raises:
        Exception: Any error of the exporter or the quantiser, if the model cannot be converted.
    """

    def __init__(self, model: Model, *, reads_tokens: bool):
        content = _read_or_convert(model, reads_tokens)
        # The slow kernels give the same results, so a run can continue on any CPU.
        self._session = open_session(content, avoid_saturation=not has_native_int8())
        del content
        self._reads_tokens = reads_tokens
        release_freed_memory()

    def __call__(self, *inputs: Tensor) -> Tensor:
        """Return the features (B, D) for the inputs of a `FeatureNetwork`."""
        n_threads = torch.get_num_threads()
        n_rows, length = inputs[0].shape[:2]
        n_calls = n_rows
        if self._reads_tokens:
            n_rounds = -(-n_rows * length // (TOKENS_PER_CALL * n_threads))  # Rounded up.
            n_calls = min(n_rows, n_rounds * n_threads)
        arrays = [tensor.numpy() for tensor in inputs]
        return torch.from_numpy(run_in_threads(self._session, arrays, n_calls)[0])


@cache
def has_native_int8() -> bool:
    """Return whether ONNX Runtime's fast int8 kernels are exact on this CPU.

    Without the VNNI instructions, an x86 CPU adds pairs of products in 16 bits, which saturate. One
    product of the largest values reveals that.
    """
    from onnx import TensorProto, helper, numpy_helper

    size = 64
    x = helper.make_tensor_value_info("x", TensorProto.UINT8, (size, size))
    y = helper.make_tensor_value_info("y", TensorProto.INT32, (size, size))
    weight = numpy_helper.from_array(np.full((size, size), 127, np.int8), "weight")
    node = helper.make_node("MatMulInteger", ["x", "weight"], ["y"])
    graph = helper.make_graph([node], "product", [x], [y], [weight])
    model = helper.make_model_gen_version(graph, opset_imports=[helper.make_opsetid("", OPSET)])
    session = open_session(model.SerializeToString())
    (product,) = session.run(None, {"x": np.full((size, size), 255, np.uint8)})
    return bool((product == size * 255 * 127).all())


def get_cache_stem(model: Model, *, reads_tokens: bool) -> Path:
    """Return the path, without a suffix, of the cache files about a model's fast copies.

    The name is a hash of the weights and of everything else that changes a copy.
    """
    (x_1CHW,) = build_example_inputs(model, reads_tokens=False)
    with torch.no_grad():
        features_D = model.body(x_1CHW)[0].float().cpu()
    # The same weights can be run by other code. A few rounded outputs reveal that.
    rounded_outputs = (100 * features_D / features_D.abs().max()).round()[:16].int().tolist()
    description = [
        CONVERSION_VERSION,
        # The GPU builds of ONNX Runtime are distributed under other names.
        [torch.__version__, import_onnx_runtime().__version__],
        hash_weights(model.body),
        repr(model.body),
        rounded_outputs,
        [model.preprocessing[key] for key in ("input_size", "mean", "std")],
        reads_tokens,
        *(["customised"] if has_customised_layers(model.body) else []),
    ]
    digest = hashlib.sha256(json.dumps(description, default=str).encode())
    return get_cache_directory("fast-copies") / digest.hexdigest()[:32]


def _read_or_convert(model: Model, reads_tokens: bool) -> bytes:
    """Return a model's int8 file. Of several processes, one converts it while the others wait.

    A damaged file is replaced. If the cache cannot be written, each process converts the model.
    """
    if has_customised_layers(model.body):  # The name of the file does not identify their code.
        return _convert(model, reads_tokens)
    stem = get_cache_stem(model, reads_tokens=reads_tokens)
    key = [stem.name.encode()]
    with ExitStack() as stack:
        with suppress(OSError, NotImplementedError):  # Some file systems have no locks.
            stack.enter_context(FileLock(stem.with_suffix(".lock")))
        if (cached := _int8_files.read(key)) is not None:
            return cached.tobytes()
        content = _convert(model, reads_tokens)
        _int8_files.write(key, np.frombuffer(content, np.uint8))
        return content


def _convert(model: Model, reads_tokens: bool) -> bytes:
    """Export a model without its head, quantise it, and return the content of the ONNX file."""
    from .quantization import quantize_convolutions, quantize_linear_layers

    flops, conv_flops = count_flops(model)
    with tempfile.TemporaryDirectory() as directory, _silence_libraries():
        path = Path(directory, "fp32.onnx")
        export_features(model, path, reads_tokens=reads_tokens)
        if not reads_tokens and conv_flops > flops / 2:
            images = [image.numpy() for image in generate_calibration_images(model)]
            exported_path, path = path, Path(directory, "convolutions.onnx")
            quantize_convolutions(exported_path, path, images)
        return quantize_linear_layers(path)


def export_features(model: Model, path: Path, *, reads_tokens: bool) -> None:
    """Write a model's `FeatureNetwork` as an ONNX file in fp32.

    The model must be on the CPU. The weights go into a second file beside `path`. With
    `reads_tokens`, the file reads any number of rows and tokens instead of one image.
    """
    import_onnx_runtime()  # The exporter may import it, which would start its telemetry.
    network = FeatureNetwork(model.body, model.transformer if reads_tokens else None)
    inputs = build_example_inputs(model, reads_tokens=reads_tokens)
    any_size = torch.export.Dim.AUTO
    dynamic_shapes = [{0: any_size, 1: any_size} for _ in inputs] if reads_tokens else None
    # With gradients enabled, fused layers run as the plain operations that the exporter knows.
    with torch.inference_mode(False), torch.enable_grad():
        torch.onnx.export(
            network, inputs, path, dynamo=True, dynamic_shapes=dynamic_shapes, verbose=False
        )


@contextmanager
def _silence_libraries() -> Iterator[None]:
    """Hide the pages of advice and graph listings that the exporter and the quantiser print."""
    root, handler = logging.root, logging.NullHandler()
    names = [name for name in list(root.manager.loggerDict) if name.startswith(NOISY_LOGGERS)]
    with ExitStack() as stack:
        for logger in map(logging.getLogger, {*NOISY_LOGGERS, *names}):
            stack.callback(logger.setLevel, logger.level)
            logger.setLevel(logging.CRITICAL + 1)
        # The quantiser calls `logging.warning`, which installs a handler for good if there is none.
        root.addHandler(handler)
        stack.callback(root.removeHandler, handler)
        root.addFilter(_is_not_from_quantiser)
        stack.callback(root.removeFilter, _is_not_from_quantiser)
        stack.enter_context(warnings.catch_warnings(action="ignore"))
        stack.enter_context(redirect_stdout(io.StringIO()))
        stack.enter_context(redirect_stderr(io.StringIO()))
        yield


def _is_not_from_quantiser(record: logging.LogRecord) -> bool:
    return "onnxruntime" not in record.pathname
