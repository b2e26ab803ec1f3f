"""Turn CLIP or SigLIP into a zero-shot classifier for a list of class names.

The prototypes of the classes are kept in the user's cache directory. Such a file holds a checksum,
one line of JSON, and the prototypes as raw float32 values.
"""

import hashlib
import json
import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor, nn

from ..core.facts import GIVEN
from ..core.system.cache_directory import get_cache_directory
from ..data.cache_files import read_cache_file, write_cache_file
from ..errors import UsageError
from . import openclip, timm_clip, transformers_encoders
from .class_prompts import fill_templates, resolve_class_names, resolve_templates
from .downloads import hold_process_lock
from .dual_encoder import attach_prototypes, check_prototype_head
from .loading import hash_weights, prepare_model
from .model import Model
from .prototypes import Prototypes
from .settings import Device, OutputKind, Plugins, check_model_settings
from .sources import OUTPUT_KEY, PROTOTYPE_OUTPUT, assign_sources
from .tasks.embedders import Embedder
from .text_encoders import EncoderPair, TextEncoder, build_text_embedder

logger = logging.getLogger(__name__)

CACHE_FORMAT_VERSION = 1
"""Part of every cache key. Increase it when a change of the code alters the prototypes."""


@dataclass(frozen=True, kw_only=True)
class Clip:
    """Loads a zero-shot classifier: logits = scale * cosine(image, texts of a class).

    timm provides only the image encoder of a CLIP model. Its text encoder comes from open_clip.
    """

    # A hub name or directory of transformers, a CLIP encoder of timm, open_clip:<model>, or
    # open_clip:hf-hub:<org>/<name>.
    name: str
    # The class names: imagenet, a text file with one name per line, a JSON file with a list, or a
    # list like '[cat,dog]'. Use null, for no classes, with answer=similarity.
    classes: str | Sequence[str] | None
    # The prompt templates: openai (80 templates), simple (7 templates, 11 times as fast), a text
    # like 'a photo of a {}.', or a list. null selects openai, or SigLIP's own template.
    templates: str | Sequence[str] | None = None
    # hub loads the weights that belong to the name. For open_clip, give a pretrained tag such as
    # openai, or a checkpoint file.
    weights: str = "hub"
    # The model's name in rows and figures. null gives <encoder>@<start of the weights' hash>.
    label: str | None = None
    # The layer that CAM methods read. null selects the last feature map, or the last block of a
    # Vision Transformer.
    cam_layer: str | None = None
    # Keyword arguments for timm.create_model or open_clip.create_model.
    kwargs: dict[str, Any] = field(default_factory=dict)
    # Overrides of the encoder's input_size, mean, std, crop_pct, crop_mode or interpolation.
    preprocessing: dict[str, Any] = field(default_factory=dict)
    # The meaning of the logits: softmax (exclusive classes) or sigmoid (independent labels). null
    # follows the model's training.
    output: OutputKind | None = None

    def __post_init__(self):
        check_model_settings(self.preprocessing, self.output)
        if self.output == "scalar":
            raise UsageError(
                "model.output=scalar: Class names give two logits or more. Use softmax or sigmoid."
            )

    def class_names(self) -> list[str]:
        """Resolve the setting `classes`, without loading the model.

        It returns the names by class index. The list is empty if `classes` is None.
        """
        return [] if self.classes is None else resolve_class_names(self.classes)

    def load(self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()) -> Model:
        """Load the image encoder, and attach the text embeddings of the classes as its head.

        The embeddings are cached on disk, so the text encoder runs only once for the same classes.
        Without classes, the model measures the similarity of an image to a text or another image.
        """
        class_names = self.class_names()
        encoders = self._load_encoders(plugins)
        cam_layer = self.cam_layer
        module: Any
        if class_names:
            module, weights_hash = self._build_classifier(encoders, class_names, device)
            output = self.output or ("sigmoid" if encoders.is_siglip else "softmax")
        else:
            module, weights_hash = _build_embedder(encoders, device)
            output = None
            cam_layer = cam_layer and f"network.{cam_layer.removeprefix('network.')}"
        if not hasattr(module, "pretrained_cfg"):
            module.pretrained_cfg = {"architecture": encoders.architecture}
        encoder_name = self.name.removeprefix(openclip.NAME_PREFIX).rstrip("/").rpartition("/")[2]
        source = encoders.preprocessing_source
        default_source = PROTOTYPE_OUTPUT if source.kind == "assumed" else source
        output_source = GIVEN if self.output else default_source
        model = prepare_model(
            module,
            name=self.label or f"{encoder_name}@{weights_hash[:8]}",
            weights_hash=weights_hash,
            preprocessing=encoders.preprocessing | dict(self.preprocessing),
            device=device,
            precision=precision,
            cam_layer=cam_layer,
            output=output,
            class_names=class_names,
            sources=assign_sources(source, self.preprocessing) | {OUTPUT_KEY: output_source},
        )
        return check_prototype_head(model, self.name) if class_names else model

    def _load_encoders(self, plugins: Plugins) -> EncoderPair:
        """Load the encoders from the library that `name` belongs to."""
        if self.name.startswith(openclip.NAME_PREFIX):
            library = openclip
        elif transformers_encoders.is_transformers_name(self.name, self.weights, self.kwargs):
            return transformers_encoders.load_encoder_pair(self.name)
        else:
            library = timm_clip
        return library.load_encoder_pair(
            self.name, self.weights, kwargs=self.kwargs, plugins=plugins
        )

    def _build_classifier(
        self, encoders: EncoderPair, class_names: list[str], device: Device
    ) -> tuple[nn.Module, str]:
        """Return the image encoder with a head of text prototypes, and its weights hash."""
        image_hash = hash_weights(encoders.image_encoder)
        templates = resolve_templates(self.templates, siglip=encoders.is_siglip)
        prototypes = load_or_compute_prototypes(
            [encoders.text_cache_key, image_hash, class_names, templates],
            lambda: compute_text_prototypes(
                encoders.load_text_encoder(), class_names, templates, device
            ),
        )
        head = Prototypes(prototypes.rows_KD, scale=prototypes.scale, bias=prototypes.bias)
        module = attach_prototypes(encoders.image_encoder, head)
        return module, _combine_hashes(image_hash, prototypes.digest)


def _build_embedder(encoders: EncoderPair, device: Device) -> tuple[nn.Module, str]:
    """Return an `Embedder` with both encoders, and its weights hash."""
    image_hash = hash_weights(encoders.image_encoder)
    text_encoder = encoders.load_text_encoder()
    module = Embedder(encoders.image_encoder, build_text_embedder(text_encoder, device))
    text_hash = hash_weights(text_encoder.module)
    return module, _combine_hashes(image_hash, text_hash, text_encoder.activation)


def _combine_hashes(*parts: str) -> str:
    """Return one hash of the strings that together identify a model's weights."""
    return hashlib.sha256(" ".join(parts).encode()).hexdigest()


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
