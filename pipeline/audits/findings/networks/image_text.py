"""The two released networks that relate images to words: a detector, and an image-text model.

They run on the workers, as programs of the engine. A worker keeps only one of them in memory.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from huggingface_hub import try_to_load_from_cache
from PIL import Image
from timm.data.constants import OPENAI_CLIP_MEAN, OPENAI_CLIP_STD
from torch import Tensor
from torch.nn.functional import normalize

from ....core.system.error_messages import end_sentence, format_one_line
from ....data.array_cache import ArrayCache
from ....errors import UsageError
from ....inference.engine import ForwardCounter, ObjectRows, Request
from ....inference.engine.device import to_device
from ....inference.game.session import EngineCoroutine
from ....models import Model
from ....models.downloads import describe_hub_error
from ....models.transformers_utils import load_pretrained, use_transformers
from ....studies.base.work.forward import SmallBatchProgram
from .features import BASE_WIDTH_FACTOR, count_input_tokens, get_helper_network

MODEL_TYPES = {"detector": "owlvit", "image_text_model": "siglip"}
"""The architecture that each setting must name. The thresholds in this package depend on it."""

DETECTOR_SIDE = 384
"""Half of the side at which OWL-ViT was trained, which makes it four times as fast."""

DETECTOR_PROMPT = "a photo of a {}"
TEXTS_PER_BATCH = 16

_results = ArrayCache("image-text", max_bytes=1 << 29)


class Network(NamedTuple):
    """A Hugging Face Transformers model and its tokenizer."""

    module: Any
    tokenizer: Any


def load_network(setting: str, name: str, device: torch.device | str = "cpu") -> Network:
    """Load the OWL-ViT detector or the SigLIP image-text model, or raise UsageError."""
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


def count_excess_tokens(detector: Network, phrase: str) -> int:
    """Count the tokens at the end of a phrase that the detector would not read."""
    tokens = detector.tokenizer(DETECTOR_PROMPT.format(phrase), verbose=False)["input_ids"]
    return max(0, len(tokens) - detector.tokenizer.model_max_length)


def detect_objects(name: str, image: Image.Image, phrase: str) -> EngineCoroutine[np.ndarray]:
    """Detect the objects that a text prompt names in an image with OWL-ViT, cached on disk.

    Returns:
        A row for each candidate: its score from 0 to 1, and its left, top, right and bottom edges
        as fractions of the image.
    """
    pixels_HWC = _resize(image, DETECTOR_SIDE)
    key = [phrase.encode(), pixels_HWC.tobytes()]
    (found_N5,) = yield from _run_cached(
        "detections", _DetectionProgram(name), [(pixels_HWC, phrase)], [key]
    )
    return found_N5


def match_texts(
    name: str, images: Sequence[Image.Image], texts: Sequence[str]
) -> EngineCoroutine[np.ndarray]:
    """Return the log-odds (images, texts) that each text describes each image. They are cached."""
    keys = [[json.dumps([image.size, *texts]).encode(), image.tobytes()] for image in images]
    logits = yield from _run_cached("matches", _MatchProgram(name, tuple(texts)), images, keys)
    return np.stack(logits)


def _run_cached(
    kind: str,
    program: _DetectionProgram | _MatchProgram,
    rows: Sequence[Any],
    keys: Sequence[Sequence[bytes]],
) -> EngineCoroutine[list[np.ndarray]]:
    """Return a network's output for each input, and compute only those not in the disk cache."""
    keys = [_build_cache_key(kind, program.name, key) for key in keys]
    results: list[Any] = [_results.read(key) for key in keys]
    if missing := [index for index, result in enumerate(results) if result is None]:
        computed, *_ = yield Request(program, ObjectRows([rows[index] for index in missing]))
        for index, result in zip(missing, computed, strict=True):
            results[index] = result
            _results.write(keys[index], result)
    return results


@dataclass(frozen=True)
class _DetectionProgram(SmallBatchProgram):
    """An engine program whose rows are pixels and a phrase. See `detect_objects`."""

    name: str

    def count_tokens(self, model: Model) -> int:
        """Return one image's size in tokens for the object detector, to size batches."""
        return BASE_WIDTH_FACTOR * count_input_tokens(DETECTOR_SIDE)

    @torch.inference_mode()
    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> list[Any]:
        """Run OWL-ViT on a batch of (image, prompt) pairs, and return each image's scored boxes."""
        network = get_helper_network(load_network, "detector", self.name, model.device)
        module = network.module
        images, phrases = zip(*(row for piece in pieces for row in piece), strict=True)
        queries_BD = _embed_texts(self.name, network, list(map(DETECTOR_PROMPT.format, phrases)))
        pixels_BCHW = _normalise(images, OPENAI_CLIP_MEAN, OPENAI_CLIP_STD, model.device)
        features_BhwD, _ = module.image_embedder(pixels_BCHW, interpolate_pos_encoding=True)
        features_BND = features_BhwD.flatten(1, 2)
        logits_BN1, _ = module.class_predictor(features_BND, queries_BD[:, None])
        boxes_BN4 = module.box_predictor(features_BND, features_BhwD, interpolate_pos_encoding=True)
        spent(len(images))
        centres_BN2, sizes_BN2 = boxes_BN4.chunk(2, dim=2)
        edges = [centres_BN2 - sizes_BN2 / 2, centres_BN2 + sizes_BN2 / 2]
        return list(torch.cat([logits_BN1.sigmoid(), *edges], 2).cpu().numpy())


@dataclass(frozen=True)
class _MatchProgram(SmallBatchProgram):
    """An engine program whose rows are images. See `match_texts`."""

    name: str
    texts: tuple[str, ...]

    def count_tokens(self, model: Model) -> int:
        """Return one 224-pixel image's size in tokens for the image-text model, to size batches."""
        return BASE_WIDTH_FACTOR * count_input_tokens(224)

    @torch.inference_mode()
    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> list[Any]:
        """Run SigLIP on a batch of images, and return each image's log-odds for every text."""
        network = get_helper_network(load_network, "image_text_model", self.name, model.device)
        module = network.module
        side = module.config.vision_config.image_size
        images = [_resize(image, side) for piece in pieces for image in piece]
        pixels_BCHW = _normalise(images, (0.5,) * 3, (0.5,) * 3, model.device)
        images_BD = normalize(module.vision_model(pixel_values=pixels_BCHW).pooler_output)
        spent(len(images))
        texts_TD = _embed_texts(self.name, network, self.texts)
        logits_BT = images_BD @ texts_TD.T * module.logit_scale.exp() + module.logit_bias
        return list(logits_BT.cpu().numpy())


def _embed_texts(name: str, network: Network, texts: Sequence[str]) -> Tensor:
    """Return a unit vector for each text. A text is embedded only once on each machine."""
    module, tokenizer = network
    encoder = getattr(module, "owlvit", module)
    keys = {text: _build_cache_key("texts", name, [text.encode()]) for text in texts}
    vectors = {text: _results.read(key) for text, key in keys.items()}
    missing = [text for text, vector in vectors.items() if vector is None]
    for start in range(0, len(missing), TEXTS_PER_BATCH):
        batch = missing[start : start + TEXTS_PER_BATCH]
        # SigLIP was trained without a mask on texts that are padded to its full length. OWL-ViT's
        # attention is causal, so it does not see the padding.
        tokens = tokenizer(batch, padding="max_length", truncation=True, return_tensors="pt")
        outputs = encoder.get_text_features(tokens["input_ids"].to(module.device))
        for text, vector_D in zip(batch, normalize(outputs.pooler_output).cpu(), strict=True):
            vectors[text] = vector_D.numpy()
            _results.write(keys[text], vector_D.numpy())
    return to_device(torch.from_numpy(np.array([vectors[text] for text in texts])), module.device)


def _resize(image: Image.Image, side: int) -> np.ndarray:
    """Resize an image to a square array without cropping, as OWL-ViT and SigLIP expect."""
    return np.array(image.resize((side, side), Image.Resampling.BICUBIC))


def _normalise(
    images: Sequence[np.ndarray], mean: Sequence[float], std: Sequence[float], device: torch.device
) -> Tensor:
    """Return uint8 images (H, W, 3) as a normalised batch (B, 3, H, W) on a device."""
    pixels_BHWC = (np.stack(images) / 255 - mean) / std
    return to_device(torch.from_numpy(pixels_BHWC).float().permute(0, 3, 1, 2), device)


def _build_cache_key(kind: str, name: str, key: Sequence[bytes]) -> list[bytes]:
    """Return the cache key of a network's result, which changes if its files are replaced."""
    if Path(name).is_dir():
        files = sorted(file for file in Path(name).resolve().iterdir() if file.is_file())
        version = [(str(file), file.stat().st_size, file.stat().st_mtime_ns) for file in files]
    else:  # The folder of a download is named after its commit.
        version = [name, Path(str(try_to_load_from_cache(name, "config.json"))).parent.name]
    return [json.dumps([kind, version]).encode(), *key]
