"""The two released networks that relate images to words: a detector, and an image-text model.

They run on the workers, as programs of the engine. A worker keeps only one of them in memory.
"""

import hashlib
import io
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from PIL import Image
from timm.data.constants import OPENAI_CLIP_MEAN, OPENAI_CLIP_STD
from torch import Tensor
from torch.nn.functional import normalize

from ..data.cache_files import get_cache_directory, prepend_checksum, strip_checksum
from ..engine import ForwardCounter, ObjectRows, Request
from ..engine.device import to_device
from ..errors import UsageError
from ..game.session import EngineCoroutine
from ..models import Model
from ..models.downloads import describe_hub_error
from ..models.transformers_utils import load_pretrained, use_transformers
from ..system.error_messages import end_sentence, format_one_line
from ..system.files import write_atomically
from .class_probe import SmallBatchProgram

MODEL_TYPES = {"detector": "owlvit", "image_text_model": "siglip"}
"""The architecture that each setting must name. The thresholds in this package depend on it."""

DETECTOR_SIDE = 384
"""Half of the side at which OWL-ViT was trained, which makes it four times as fast."""

TEXTS_PER_BATCH = 16


class Network(NamedTuple):
    """A Hugging Face Transformers model and its tokenizer."""

    module: Any
    tokenizer: Any


def load_network(setting: str, name: str, device: torch.device | str = "cpu") -> Network:
    """Load the network that one of the settings in `MODEL_TYPES` names.

    Raises:
        UsageError: If a package is missing, the download fails, or the architecture is another.
    """
    with use_transformers(name, setting) as transformers:
        classes = {"detector": "OwlViTForObjectDetection", "image_text_model": "SiglipModel"}
        try:
            config = load_pretrained(transformers.AutoConfig, name)
            if config.model_type != MODEL_TYPES[setting]:
                raise ValueError(f"It is a {config.model_type}, not a {MODEL_TYPES[setting]}.")
            tokenizer = load_pretrained(transformers.AutoTokenizer, name)
            model_class = getattr(transformers, classes[setting])
            module = load_pretrained(model_class, name, use_safetensors=True)
        except (OSError, ValueError, ImportError) as error:
            cause = describe_hub_error(error, name, f"{setting}=<directory>")
            cause = cause or end_sentence(format_one_line(error))
            raise UsageError(f"{setting}={name} cannot be loaded. {cause}") from error
    return Network(module.float().eval().requires_grad_(False).to(device), tokenizer)


_get_network = lru_cache(maxsize=1)(load_network)


def detect_objects(name: str, image: Image.Image, phrase: str) -> EngineCoroutine[np.ndarray]:
    """Search an image for a phrase. The result is cached on disk by the image's content.

    Returns:
        A row for each candidate: its score from 0 to 1, and its left, top, right and bottom edges
        as fractions of the image.
    """
    pixels_HWC = _resize(image, DETECTOR_SIDE)
    key = [name.encode(), phrase.encode(), pixels_HWC.tobytes()]
    if (cached_N5 := _read_cached("detections", key)) is not None:
        return cached_N5
    (found_N5,), *_ = yield Request(_DetectionProgram(name), ObjectRows([(pixels_HWC, phrase)]))
    _write_cached("detections", key, found_N5)
    return found_N5


def match_texts(
    name: str, images: Sequence[Image.Image], texts: Sequence[str]
) -> EngineCoroutine[np.ndarray]:
    """Return the log-odds (images, texts) that each text describes each image."""
    logits, *_ = yield Request(_MatchProgram(name, tuple(texts)), ObjectRows(images))
    return np.stack(logits)


@dataclass(frozen=True)
class _DetectionProgram(SmallBatchProgram):
    """An engine program whose rows are pixels and a phrase. See `detect_objects`."""

    name: str

    @torch.inference_mode()
    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> list[Any]:
        """Return the scored boxes of each row."""
        module, tokenizer = _get_network("detector", self.name, model.device)
        images, phrases = zip(*(row for piece in pieces for row in piece), strict=True)
        queries = [f"a photo of a {phrase}" for phrase in phrases]
        tokens = tokenizer(queries, padding="max_length", truncation=True, return_tensors="pt")
        outputs = module(
            pixel_values=_normalise(images, OPENAI_CLIP_MEAN, OPENAI_CLIP_STD, model.device),
            interpolate_pos_encoding=True,
            **tokens.to(model.device),
        )
        spent(len(images))
        centres_BN2, sizes_BN2 = outputs.pred_boxes.chunk(2, dim=2)
        edges = [centres_BN2 - sizes_BN2 / 2, centres_BN2 + sizes_BN2 / 2]
        return list(torch.cat([outputs.logits.sigmoid(), *edges], 2).cpu().numpy())


@dataclass(frozen=True)
class _MatchProgram(SmallBatchProgram):
    """An engine program whose rows are images. See `match_texts`."""

    name: str
    texts: tuple[str, ...]

    @torch.inference_mode()
    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> list[Any]:
        """Return the log-odds of all texts for each row."""
        network = _get_network("image_text_model", self.name, model.device)
        module = network.module
        side = module.config.vision_config.image_size
        images = [_resize(image, side) for piece in pieces for image in piece]
        pixels_BCHW = _normalise(images, (0.5,) * 3, (0.5,) * 3, model.device)
        images_BD = normalize(module.vision_model(pixel_values=pixels_BCHW).pooler_output)
        spent(len(images))
        texts_TD = to_device(torch.from_numpy(self._embed_texts(network)), model.device)
        logits_BT = images_BD @ texts_TD.T * module.logit_scale.exp() + module.logit_bias
        return list(logits_BT.cpu().numpy())

    def _embed_texts(self, network: Network) -> np.ndarray:
        """Return a unit vector for each text. A text is embedded only once on each machine."""
        keys = {text: [self.name.encode(), text.encode()] for text in self.texts}
        vectors = {text: _read_cached("texts", key) for text, key in keys.items()}
        missing = [text for text, vector in vectors.items() if vector is None]
        for start in range(0, len(missing), TEXTS_PER_BATCH):
            texts = missing[start : start + TEXTS_PER_BATCH]
            # SigLIP was trained on texts that are padded to its full length.
            tokens = network.tokenizer(
                texts, padding="max_length", truncation=True, return_tensors="pt"
            )
            outputs = network.module.text_model(tokens["input_ids"].to(network.module.device))
            for text, vector_D in zip(texts, normalize(outputs.pooler_output).cpu(), strict=True):
                vectors[text] = vector_D.numpy()
                _write_cached("texts", keys[text], vector_D.numpy())
        return np.array([vectors[text] for text in self.texts])


def _resize(image: Image.Image, side: int) -> np.ndarray:
    """Return the pixels of an image that is squashed into a square, as both networks expect."""
    return np.array(image.resize((side, side), Image.Resampling.BICUBIC))


def _normalise(
    images: Sequence[np.ndarray], mean: Sequence[float], std: Sequence[float], device: torch.device
) -> Tensor:
    """Return uint8 images (H, W, 3) as a normalised batch (B, 3, H, W) on a device."""
    pixels_BHWC = (np.stack(images) / 255 - mean) / std
    return to_device(torch.from_numpy(pixels_BHWC).float().permute(0, 3, 1, 2), device)


def _get_cache_file(kind: str, key: Sequence[bytes]) -> Path:
    """Return the file in which the array with a key is cached."""
    return get_cache_directory(kind) / hashlib.sha256(b"\0".join(key)).hexdigest()[:32]


def _read_cached(kind: str, key: Sequence[bytes]) -> np.ndarray | None:
    """Return a cached array, or None if it is missing or damaged."""
    try:
        content = strip_checksum(_get_cache_file(kind, key).read_bytes())
    except OSError:
        return None
    return None if content is None else np.load(io.BytesIO(content))


def _write_cached(kind: str, key: Sequence[bytes], values: np.ndarray) -> None:
    """Cache an array, unless the cache cannot be written."""
    buffer = io.BytesIO()
    np.save(buffer, values)
    with suppress(OSError):
        file = _get_cache_file(kind, key)
        file.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(str(file), prepend_checksum(buffer.getvalue()))
