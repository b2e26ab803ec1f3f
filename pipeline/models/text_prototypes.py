"""Compute class prototypes from text prompts, and cache them in the user's cache directory.

A cache file holds a checksum, one line of JSON, and the prototypes as raw float32 values.
"""

import hashlib
import json
import logging
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor

from ..data.cache_files import (
    get_cache_directory,
    read_cache_file,
    write_cache_file,
)
from .class_prompts import fill_templates
from .downloads import hold_process_lock
from .loading import hash_weights
from .settings import Device
from .text_encoders import TextEncoder

logger = logging.getLogger(__name__)

CACHE_FORMAT_VERSION = 1
"""Part of every cache key. Increase it when a change of the code alters the prototypes."""


class TextPrototypes(NamedTuple):
    """The head of a zero-shot classifier.

    Attributes:
        rows_KD: One unit vector per class, in float32.
        scale: The factor of the logits.
        bias: The offset of the logits, if the model has one.
        digest: A hash of the text encoder and the tokens. The vectors themselves are not hashed,
            because their last bits depend on the machine.
    """

    rows_KD: Tensor
    scale: float
    bias: float | None
    digest: str


def compute_text_prototypes(
    encoder: TextEncoder, names: Sequence[str], templates: Sequence[str], device: Device
) -> TextPrototypes:
    """Compute each class's prototype as the mean direction of the embeddings of its prompts."""
    tokens_TL = encoder.tokenize(fill_templates(names, templates))
    digest = hashlib.sha256(f"{hash_weights(encoder.module)} {encoder.activation}".encode())
    digest.update(f"{len(names)} {tuple(tokens_TL.shape)}".encode())
    digest.update(tokens_TL.long().numpy().tobytes())
    rows_KD = encoder.embed_classes(tokens_TL, device, len(templates))
    return TextPrototypes(rows_KD, encoder.scale, encoder.bias, digest.hexdigest())


def load_or_compute_prototypes(key: Any, compute: Callable[[], TextPrototypes]) -> TextPrototypes:
    """Read prototypes from the cache, or compute and cache them.

    If several processes of a machine need the same prototypes, one process computes them while the
    other processes wait.

    `key` must be JSON-serialisable and cover everything on which the prototypes depend.
    """
    encoded_key = json.dumps([CACHE_FORMAT_VERSION, key]).encode()
    file_name = hashlib.blake2b(encoded_key, digest_size=16).hexdigest()
    path = get_cache_directory("prototypes") / file_name
    prototypes = _read_prototypes(path)
    if prototypes is not None:
        return prototypes
    with hold_process_lock("-prototypes"):
        prototypes = _read_prototypes(path)  # Another process may have written it meanwhile.
        if prototypes is None:
            prototypes = compute()
            _write_prototypes(path, prototypes)
    return prototypes


def _write_prototypes(path: Path, prototypes: TextPrototypes) -> None:
    """Write prototypes to the cache, or log a warning if the cache is not writable."""
    header = {
        "scale": prototypes.scale,
        "bias": prototypes.bias,
        "digest": prototypes.digest,
        "shape": prototypes.rows_KD.shape,
    }
    content = json.dumps(header).encode() + b"\n" + prototypes.rows_KD.numpy().tobytes()
    try:
        write_cache_file(path, content)
    except OSError as error:
        logger.error(
            "%s cannot be written, so every process encodes the class prompts again (%s). Set "
            "PIXEL_QUORUM_CACHE to a writable directory with free space.",
            path.parent,
            error,
        )


def _read_prototypes(path: Path) -> TextPrototypes | None:
    """Return the prototypes in a cache file, or None if the file is missing or damaged."""
    if (content := read_cache_file(path)) is None:
        return None
    header_line, _, matrix_bytes = content.partition(b"\n")
    header = json.loads(header_line)
    rows_KD = torch.from_numpy(np.frombuffer(matrix_bytes, np.float32).copy()).view(header["shape"])
    return TextPrototypes(rows_KD, header["scale"], header["bias"], header["digest"])
