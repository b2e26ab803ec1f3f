"""Prototypes of classes, the classifier of a dual encoder: logits = scale * f / |f| @ prototypes.T.

A prototype is the embedding that stands for a class: of labelled images, from a file, or the mean
direction of texts with its name (CLIP), kept in the user's cache folder.
"""

import hashlib
import json
import logging
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from safetensors.torch import load_file
from torch import Tensor, nn
from torch.nn.functional import normalize

from pipeline.data.class_names import read_class_names
from pipeline.data.tar_index import get_cache_directory, prepend_checksum, strip_checksum
from pipeline.errors import UsageError
from pipeline.models import Device
from pipeline.models.embedders import TextEncoder
from pipeline.models.loading import hash_weights
from pipeline.models.weights import hold_process_lock
from pipeline.system.error_messages import translate_errors
from pipeline.system.files import write_atomically

logger = logging.getLogger(__name__)

FIX = "give a .npy, .npz, .safetensors or .pt file with one (K, D) float matrix"
FORMAT = 1
"""Part of every file's name: raise it when a change alters prototypes."""
SETS = {"openai": "OPENAI_IMAGENET_TEMPLATES", "simple": "SIMPLE_IMAGENET_TEMPLATES"}
"""Templates that open_clip ships: OpenAI's 80, and the 7 that do nearly as well."""
SIGLIP = "This is a photo of {}."
CLASSES = (
    "give imagenet, a text file with one name a line, a JSON list, or names: "
    "'model.classes=[cat,dog]'"
)
TEMPLATES = "give openai, simple, or texts with {} where the name goes, such as 'a photo of a {}.'"


class Prototypes(nn.Linear):
    """Embeddings (B, D) to logits (B, K). `weight` holds the prototypes times `scale`.

    `normalise`: rows to unit length first, so that logits are scaled cosines. `bias`: of all.
    """

    def __init__(
        self, rows_KD: Tensor, *, scale: float, normalise: bool = True, bias: float | None = None
    ):
        super().__init__(rows_KD.shape[1], len(rows_KD), bias=False, device="meta")
        self.weight = nn.Parameter(scale * (normalize(rows_KD) if normalise else rows_KD))
        if bias is not None:
            self.bias = nn.Parameter(torch.full((len(rows_KD),), bias))

    def forward(self, embedding_BD: Tensor) -> Tensor:
        """Logits of embeddings of any length; zero, which has no direction, likes all the same.

        An attention pool classifies each token before it chooses one: (B, L, D) to (B, L, K).
        """
        return super().forward(normalize(embedding_BD, dim=-1))


def read_prototypes(path: str) -> Tensor:
    """The one float matrix (K, D) that a file holds, as float32; no code in it is ever run.

    Raises UsageError for a file that holds anything else, fewer than two classes, a row of zeros.
    """
    said = f"model.prototypes={path!r}"
    if not Path(path).is_file():
        raise UsageError(f"{said}: no such file; {FIX}")
    with translate_errors(f"{said} cannot be read", FIX):
        held = _tensors(path)
    shapes = {name: tuple(tensor.shape) for name, tensor in held.items()}
    if len(held) != 1:
        raise UsageError(f"{said} holds {shapes or 'nothing'}; {FIX}")
    (rows_KD,) = held.values()
    if rows_KD.ndim != 2 or not rows_KD.is_floating_point() or len(rows_KD) < 2:
        raise UsageError(
            f"{said} holds {rows_KD.dtype} of shape {tuple(rows_KD.shape)}, not float vectors of "
            f"two classes or more; {FIX}"
        )
    rows_KD = rows_KD.float()
    lengths_K = rows_KD.norm(dim=1)
    wrong = ~lengths_K.isfinite() | (lengths_K == 0)
    if wrong.any():
        row = int(wrong.nonzero()[0])
        raise UsageError(f"{said}: row {row} is zero or not finite; every class needs a direction")
    return rows_KD


def _tensors(path: str) -> dict[str, Tensor]:
    kind = Path(path).suffix
    if kind == ".safetensors":
        return load_file(path)
    if kind in (".npy", ".npz"):
        held = np.load(path, allow_pickle=False)
        arrays = {"prototypes": held} if isinstance(held, np.ndarray) else dict(held)
        return {name: torch.as_tensor(array) for name, array in arrays.items()}
    if kind in (".pt", ".pth"):
        held = torch.load(path, map_location="cpu", weights_only=True)
        held = {"prototypes": held} if isinstance(held, Tensor) else dict(held)
        if all(isinstance(value, Tensor) for value in held.values()):
            return held
        raise ValueError("it holds more than tensors")
    raise UsageError(f"model.prototypes={path!r}: {kind or 'no extension'}; {FIX}")


def resolve_class_names(classes: str | Sequence[str]) -> list[str]:
    """Names by class index. Raises UsageError for fewer than two, and for what is no name."""
    said = f"model.classes={classes!r}"
    if classes == "imagenet":
        return list(_shipped("IMAGENET_CLASSNAMES", said, "a file of names"))
    if isinstance(classes, str):
        names = read_class_names("model.classes", classes, CLASSES) or []
    else:
        names = list(classes)
    wrong = [name for name in names if not isinstance(name, str) or not name.strip()]
    if wrong:
        raise UsageError(f"model.classes: {wrong[0]!r} is no name; {CLASSES}")
    if len(names) < 2:
        raise UsageError(f"{said}: {len(names)} classes; log-odds need two or more; {CLASSES}")
    return names


def resolve_templates(given: str | Sequence[str] | None, *, siglip: bool) -> list[str]:
    """Templates with `{}` for a name; None: those that the encoder was evaluated with. Raises
    UsageError for one without."""
    if given is None:
        given = SIGLIP if siglip else "openai"
    if isinstance(given, str) and given in SETS:
        shipped = _shipped(
            SETS[given], f"model.templates={given}", "a text such as 'a photo of a {}.'"
        )
        return [template("{}") for template in shipped]
    found = [given] if isinstance(given, str) else list(given)
    wrong = [one for one in found if not isinstance(one, str) or "{}" not in one]
    if wrong or not found:
        raise UsageError(f"model.templates={wrong[0] if wrong else found!r}: {TEMPLATES}")
    return found


def fill_templates(names: Sequence[str], templates: Sequence[str]) -> list[str]:
    """Every name in every template, a name after the other."""
    return [template.replace("{}", name) for name in names for template in templates]


def _shipped(name: str, said: str, instead: str) -> Any:
    try:
        import open_clip  # type: ignore[reportMissingImports]
    except ImportError:
        raise UsageError(
            f"{said} is a list that open_clip ships: pip install open_clip_torch, or give {instead}"
        ) from None
    return getattr(open_clip, name)


class TextPrototypes(NamedTuple):
    """Unit vectors (K, D), float32, the scale and bias of logits; `digest`: a hash of what they are
    made from, as their own last bits depend on the machine."""

    rows_KD: Tensor
    scale: float
    bias: float | None
    digest: str


def compute_text_prototypes(
    encoder: TextEncoder, names: Sequence[str], templates: Sequence[str], device: Device
) -> TextPrototypes:
    """Of classes by their names, each in all templates."""
    tokens_TL = encoder.tokens(fill_templates(names, templates))
    digest = hashlib.sha256(f"{hash_weights(encoder.module)} {encoder.activation}".encode())
    digest.update(f"{len(names)} {tuple(tokens_TL.shape)}".encode())
    digest.update(tokens_TL.long().numpy().tobytes())
    rows_KD = encoder.directions(tokens_TL, device, len(templates))
    return TextPrototypes(rows_KD, encoder.scale, encoder.bias, digest.hexdigest())


def load_or_compute_prototypes(key: Any, make: Callable[[], TextPrototypes]) -> TextPrototypes:
    """What `make` gives, from a file where it was made before. `key`, JSON-like: all it depends on.
    Of several processes of a machine one makes it, the others wait."""
    name = hashlib.blake2b(json.dumps([FORMAT, key]).encode(), digest_size=16).hexdigest()
    place = get_cache_directory("prototypes") / name
    if (found := _recall(place)) is not None:
        return found
    with hold_process_lock("-prototypes"):
        if (found := _recall(place)) is None:
            found = make()
            said = found._asdict() | {"shape": found.rows_KD.shape}
            body = said.pop("rows_KD").numpy().tobytes()
            try:
                write_atomically(
                    str(place), prepend_checksum(json.dumps(said).encode() + b"\n" + body)
                )
            except OSError:
                logger.warning(
                    "%s cannot be written, so every process encodes the texts of classes anew: "
                    "name another folder in PIXEL_QUORUM_CACHE",
                    place.parent,
                )
    return found


def _recall(place: Path) -> TextPrototypes | None:
    """What a file holds, None where it is missing or damaged."""
    try:
        content = strip_checksum(place.read_bytes())
    except OSError:
        return None
    if content is None:
        return None
    head, _, body = bytes(content).partition(b"\n")
    said = json.loads(head)
    rows_KD = torch.from_numpy(np.frombuffer(body, np.float32).copy()).view(said.pop("shape"))
    return TextPrototypes(rows_KD, **said)
