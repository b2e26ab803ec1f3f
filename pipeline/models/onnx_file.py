"""Load a classifier from an ONNX file, for the methods that need no gradients."""

import hashlib
import os
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from ..core.system.error_messages import translate_errors
from ..errors import UsageError
from .model import Model
from .onnx_runtime import open_session, run_in_threads
from .saved_program import GraphFile
from .settings import Device, Plugins

INPUT_DTYPES = {
    "tensor(float)": np.float32,
    "tensor(float16)": np.float16,
    "tensor(double)": np.float64,
}
CHANNEL_COUNTS = (1, 3, 4)


@dataclass(frozen=True, kw_only=True)
class OnnxFile(GraphFile):
    """Loads an .onnx file, which ONNX Runtime then runs on the CPU."""

    def load(self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()) -> Model:
        """Open the file, and prepare it like any other network.

        The network runs on the CPU. `device` only holds the masked images.
        """
        if precision == "bf16":
            raise UsageError(
                "engine.precision=bf16: An ONNX file runs in the precision in which it was saved. "
                "Use engine.precision=fp32."
            )
        network = self.load_network()
        file_hash = _hash_files(Path(self.name).expanduser())
        size, metadata = network.input_size, network.metadata
        return self._prepare(network, file_hash, size, metadata, device, precision)

    def load_network(self) -> OnnxNetwork:
        """Open the file as a module."""
        prefix = f"model.name={self.name!r}"
        path = Path(self.name).expanduser()
        if not os.path.isfile(path):
            raise UsageError(f"{prefix}: There is no such file. Give the path of an .onnx file.")
        with translate_errors(
            f"{prefix}: ONNX Runtime cannot load this file",
            "Export the network again, and keep any file of external weights beside it.",
        ):
            session = open_session(path)
        inputs = session.get_inputs()
        if len(inputs) != 1 or len(inputs[0].shape) != 4 or inputs[0].type not in INPUT_DTYPES:
            listing = ", ".join(f"{item.name} {item.type} {item.shape}" for item in inputs)
            raise UsageError(
                f"{prefix}: The network must have one input, a batch of normalised images as "
                f"floats, but its inputs are: {listing or 'none'}. Export it with one such input."
            )
        return OnnxNetwork(session)


class OnnxNetwork(nn.Module):
    """Runs an ONNX Runtime session on batches of any size. Its outputs have no gradients.

    The session has one input, of the shape (B, C, H, W) or (B, H, W, C). `input_size` is (C, H, W),
    with 0 for an axis of any length.
    """

    # The hash covers the computation, so the fingerprint need not depend on the file's path.
    pretrained_cfg = {"architecture": "onnx"}

    def __init__(self, session: Any):
        super().__init__()
        self._session = session
        (image_input,) = session.get_inputs()
        self._dtype = INPUT_DTYPES[image_input.type]
        batch_size, *sizes = (size if isinstance(size, int) else 0 for size in image_input.shape)
        self._rows_per_call = max(1, batch_size)
        self._is_channels_last = sizes[2] in CHANNEL_COUNTS and sizes[0] not in CHANNEL_COUNTS
        if self._is_channels_last:
            sizes = [sizes[2], *sizes[:2]]
        self.input_size = tuple(sizes)
        self.metadata = session.get_modelmeta().custom_metadata_map

    def forward(self, x_BCHW: Tensor) -> Tensor | dict[str, Tensor]:
        """Run the ONNX graph on a batch of images with ONNX Runtime.

        It returns the output on the same device, or the outputs by name if there are several.
        """
        images = x_BCHW.detach().cpu().numpy().astype(self._dtype, copy=False)
        if self._is_channels_last:
            images = images.transpose(0, 2, 3, 1)
        n_calls = -(-len(images) // self._rows_per_call)  # Rounded up.
        if n_calls * self._rows_per_call > len(images):
            images = np.resize(images, (n_calls * self._rows_per_call, *images.shape[1:]))
        arrays = run_in_threads(self._session, [images], n_calls)
        outputs = {}
        for output, array in zip(self._session.get_outputs(), arrays, strict=True):
            tensor = torch.from_numpy(array[: len(x_BCHW)])
            tensor = tensor.float() if tensor.is_floating_point() else tensor
            outputs[output.name] = tensor.to(x_BCHW.device)
        return outputs if len(outputs) > 1 else next(iter(outputs.values()))

    def __deepcopy__(self, memo: Any) -> OnnxNetwork:
        raise UsageError(
            "model: The weights of an ONNX file cannot be copied or changed. Load the network in "
            "PyTorch, or choose a method and a metric that only hide parts of the image."
        )


def _hash_files(path: Path) -> str:
    """Return the SHA-256 of an ONNX file together with the files of its external weights."""
    import onnx

    graph = onnx.load(path, format="protobuf", load_external_data=False).graph
    locations = {
        entry.value
        for tensor in graph.initializer
        for entry in tensor.external_data
        if entry.key == "location"
    }
    digest = hashlib.sha256()
    for file_path in [path, *(path.parent / location for location in sorted(locations))]:
        with open(file_path, "rb") as file:
            digest.update(hashlib.file_digest(file, "sha256").digest())
    return digest.hexdigest()
