"""The prototype head of a dual encoder: logits = scale * unit image embedding @ prototypes.T.

A prototype is an embedding that represents a class. This module reads prototypes from a file, such
as one computed from labelled images. `pixel_quorum.models.clip` computes them from
names.
"""

import json
from pathlib import Path
from typing import Any

import numpy as np
import torch
from safetensors import safe_open
from safetensors.torch import load_file
from torch import Tensor, nn
from torch.nn.functional import normalize

from ..core.system.error_messages import translate_errors
from ..errors import UsageError
from .weight_files.legacy_format import load_tensors

CLASS_NAMES_KEY = "prototype_names"
TRAINING_KEY = "prototype_training"
PROTOTYPE_FILE_ADVICE = "Give a .npy, .npz, .safetensors or .pt file with one (K, D) float matrix."


class Prototypes(nn.Linear):
    """A linear head on unit-length embeddings, whose `weight` is the prototypes times `scale`.

    Args:
        rows_KD: One prototype per class.
        scale: The factor of the logits.
        normalise: Whether to scale the prototypes to unit length, so that logits are scaled
            cosines.
        bias: A constant that is added to every logit.
    """

    def __init__(
        self, rows_KD: Tensor, *, scale: float, normalise: bool = True, bias: float | None = None
    ):
        super().__init__(rows_KD.shape[1], len(rows_KD), bias=False, device="meta")
        self.weight = nn.Parameter(scale * (normalize(rows_KD) if normalise else rows_KD))
        if bias is not None:
            self.bias = nn.Parameter(torch.full((len(rows_KD),), bias))

    def forward(self, embedding_BD: Tensor) -> Tensor:
        """Compute logits from the directions of embeddings.

        A zero vector gets equal logits for all classes. The input can also be (B, L, D), because an
        attention pool classifies every token before it selects one.
        """
        return super().forward(normalize(embedding_BD, dim=-1))


def read_prototypes(path: str) -> Tensor:
    """Read prototypes from a file. Code in the file is never run.

    The file must hold exactly one float matrix (K, D), which is returned in float32.
    """
    prefix = f"model.prototypes={path!r}"
    if not Path(path).is_file():
        raise UsageError(f"{prefix}: There is no such file. {PROTOTYPE_FILE_ADVICE}")
    with translate_errors(f"{prefix} cannot be read", PROTOTYPE_FILE_ADVICE):
        tensors = _load_tensors(path)
    if len(tensors) != 1:
        shapes = {name: tuple(tensor.shape) for name, tensor in tensors.items()}
        raise UsageError(
            f"{prefix} holds {shapes or 'nothing'}, not a single matrix. {PROTOTYPE_FILE_ADVICE}"
        )
    (rows_KD,) = tensors.values()
    if rows_KD.ndim != 2 or not rows_KD.is_floating_point() or len(rows_KD) < 2:
        raise UsageError(
            f"{prefix} holds {rows_KD.dtype} of shape {tuple(rows_KD.shape)}, not float vectors of "
            f"two classes or more. {PROTOTYPE_FILE_ADVICE}"
        )
    rows_KD = rows_KD.float()
    lengths_K = rows_KD.norm(dim=1)
    is_invalid_K = ~lengths_K.isfinite() | (lengths_K == 0)
    if is_invalid_K.any():
        row = int(is_invalid_K.nonzero()[0])
        raise UsageError(
            f"{prefix}: Row {row} is zero or not finite. Give every class a finite, non-zero "
            "prototype."
        )
    return rows_KD


def read_prototype_names(path: str) -> list[str]:
    """Return the class names that `pixel-quorum prototypes names=true` has stored, if any."""
    return json.loads(_read_metadata(path).get(CLASS_NAMES_KEY, "[]"))


def read_prototype_training(path: str) -> dict[str, Any]:
    """Return the scale, the pooling and the preprocessing of `pixel-quorum prototypes`, if any."""
    return json.loads(_read_metadata(path).get(TRAINING_KEY, "{}"))


def _read_metadata(path: str) -> dict[str, str]:
    if Path(path).suffix != ".safetensors":
        return {}
    with safe_open(path, "pt") as file:
        return file.metadata() or {}


def _load_tensors(path: str) -> dict[str, Tensor]:
    """Load all tensors of a file by name, choosing the format by the file's extension.

    A single unnamed tensor gets the name "prototypes". Raises UsageError unless the extension is
    .safetensors, .npy, .npz, .pt or .pth, and ValueError if a PyTorch file's dictionary holds
    anything but tensors.
    """
    extension = Path(path).suffix
    if extension == ".safetensors":
        return load_file(path)
    if extension in (".npy", ".npz"):
        content = np.load(path, allow_pickle=False)
        arrays = {"prototypes": content} if isinstance(content, np.ndarray) else dict(content)
        return {name: torch.as_tensor(array) for name, array in arrays.items()}
    if extension in (".pt", ".pth"):
        with open(path, "rb") as file:
            content = load_tensors(file)
        tensors = {"prototypes": content} if isinstance(content, Tensor) else dict(content)
        if not all(isinstance(value, Tensor) for value in tensors.values()):
            raise ValueError("The file holds values that are not tensors.")
        return tensors
    problem = f"The extension {extension} is not supported" if extension else "It has no extension"
    raise UsageError(f"model.prototypes={path!r}: {problem}. {PROTOTYPE_FILE_ADVICE}")
