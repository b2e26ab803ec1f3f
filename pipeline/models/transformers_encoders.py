"""Load encoders of transformers: CLIP and SigLIP, and image-only encoders such as DINOv2."""

from pathlib import Path
from typing import Any

import torch
from huggingface_hub import try_to_load_from_cache
from torch import Tensor, nn

from ..core.system.error_messages import translate_errors
from ..errors import UsageError
from .image_processors import translate_processor
from .sources import IMAGE_PROCESSOR
from .text_encoders import EncoderPair, TextEncoder, build_transformers_text_encoder
from .transformers_utils import (
    describe_architecture,
    enable_position_interpolation,
    load_pretrained,
    use_transformers,
)

CLIP_CLASS_NAMES = {
    "clip": ("CLIPModel", "CLIPVisionModelWithProjection"),
    "siglip": ("SiglipModel", "SiglipVisionModel"),
}
"""For each `model_type`, the class with both encoders and the class with only the image encoder."""


class ImageEncoder(nn.Module):
    """Wraps a vision model of transformers so that it returns a tensor of embeddings."""

    def __init__(self, model: nn.Module):
        super().__init__()
        self.model = model

    def forward(self, x_BCHW: Tensor) -> Tensor:
        """Embed images.

        It returns embeddings (B, D): CLIP's projection, or else the pooled output, or else the
        class token.
        """
        output = self.model(pixel_values=x_BCHW)
        if "image_embeds" in output:
            return output.image_embeds
        if "pooler_output" in output:
            return output.pooler_output.flatten(1)
        return output.last_hidden_state[:, 0]


def is_transformers_name(name: str, weights: str, kwargs: dict[str, Any]) -> bool:
    """Check whether an encoder's name refers to transformers rather than to timm or open_clip.

    That holds for `<org>/<name>` and for a directory with a config.json. For such a name, setting
    `weights` or `kwargs` is an error.
    """
    if ":" in name or ("/" not in name and not Path(name, "config.json").is_file()):
        return False
    if weights != "hub" or kwargs:
        raise UsageError(
            f"model.name={name!r} is a model of transformers, which comes with its own weights and "
            "settings. Remove model.weights and model.kwargs."
        )
    return True


def load_image_encoder(name: str) -> tuple[nn.Module, dict[str, Any]]:
    """Load an image encoder without its text encoder.

    It returns an `ImageEncoder` in eval mode, and its timm data config.
    """
    with use_transformers(name) as transformers:
        config = _load_pretrained(transformers.AutoConfig, name)
    if config.model_type in CLIP_CLASS_NAMES:
        encoders = load_encoder_pair(name)
        image_encoder: Any = encoders.image_encoder
        image_encoder.pretrained_cfg = {"architecture": encoders.architecture}
        return image_encoder, encoders.preprocessing
    if config.model_type == "timm_wrapper":
        scheme = "local-dir" if Path(name).is_dir() else "hf-hub"
        raise UsageError(f"model.name={name!r} is a model of timm. Use model.name={scheme}:{name}.")
    # These classes add a pooling layer after the class token. DINO and similar models lack it.
    kwargs = {"add_pooling_layer": False} if config.model_type in ("vit", "deit") else {}
    network = _load_complete_network(transformers.AutoModel, name, **kwargs)
    enable_position_interpolation(network)
    encoder: Any = ImageEncoder(network).eval()
    encoder.pretrained_cfg = {"architecture": describe_architecture(network)}
    return encoder, translate_processor(_load_pretrained(transformers.AutoImageProcessor, name))


def load_encoder_pair(name: str) -> EncoderPair:
    """Load the image encoder of a CLIP or SigLIP model, and prepare to load its text encoder."""
    with use_transformers(name) as transformers:
        config = _load_pretrained(transformers.AutoConfig, name)
    model_type = config.model_type
    if model_type not in CLIP_CLASS_NAMES:
        raise UsageError(
            f"model.name={name!r} is of the type {model_type!r}, but model=clip supports only "
            f"{' and '.join(CLIP_CLASS_NAMES)}, including SigLIP 2 with a fixed image size. Choose "
            "such a model, or use model=dual_encoder."
        )
    full_class_name, vision_class_name = CLIP_CLASS_NAMES[model_type]
    vision_config = config.vision_config
    if model_type == "clip":
        # Some configurations have this value only at the top level.
        vision_config.projection_dim = config.projection_dim

    def load_text_encoder() -> TextEncoder:
        """Load the full model, and discard its image encoder."""
        model = _load_complete_network(getattr(transformers, full_class_name), name)
        model.vision_model = None
        model.visual_projection = None
        tokenizer = _load_pretrained(transformers.AutoTokenizer, name)
        return build_transformers_text_encoder(model, tokenizer)

    vision_class = getattr(transformers, vision_class_name)
    vision_model = _load_complete_network(vision_class, name, config=vision_config)
    return EncoderPair(
        image_encoder=ImageEncoder(vision_model).eval(),
        preprocessing=translate_processor(_load_pretrained(transformers.AutoImageProcessor, name)),
        preprocessing_source=IMAGE_PROCESSOR,
        is_siglip=model_type == "siglip",
        text_cache_key=["transformers", transformers.__version__, _identify_files(name)],
        architecture=(
            f"{model_type}, {vision_config.hidden_act}, {vision_config.num_attention_heads} heads, "
            f"eps {vision_config.layer_norm_eps:g}"
        ),
        load_text_encoder=load_text_encoder,
    )


def _load_complete_network(model_class: Any, name: str, **kwargs: Any) -> Any:
    """Load a network in float32. Raises UsageError if any of its tensors would stay random."""
    model, loading_info = _load_pretrained(
        model_class, name, **kwargs, dtype=torch.float32, output_loading_info=True
    )
    missing = sorted(loading_info["missing_keys"])
    missing += sorted(map(str, loading_info["mismatched_keys"]))
    if missing:
        raise UsageError(
            f"model.name={name!r}: The weights lack {missing[0]} and {len(missing) - 1} more "
            f"tensors of {model_class.__name__}. Choose a model whose weights are complete."
        )
    return model


def _load_pretrained(library_class: Any, name: str, **kwargs: Any) -> Any:
    """Call a class's `from_pretrained`, with one-line errors."""
    fix = "Check that model.name is a hub repository or a directory of transformers."
    with translate_errors(f"model.name={name!r}", fix), use_transformers(name):
        return load_pretrained(library_class, name, **kwargs)


def _identify_files(name: str) -> Any:
    """Return a value that changes with a model's files: the hub commit, or sizes and mtimes."""
    if not Path(name).is_dir():
        path = try_to_load_from_cache(name, "config.json")  # It is in `snapshots/<commit>`.
        return [name, Path(path).parent.name if isinstance(path, str) else None]
    paths = sorted(path for path in Path(name).iterdir() if path.is_file())
    return [[path.name, path.stat().st_size, path.stat().st_mtime_ns] for path in paths]
