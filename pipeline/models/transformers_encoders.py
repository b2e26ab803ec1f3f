"""Image encoders of transformers: those of CLIP and SigLIP with their texts', and those without
any, like DINOv2."""

from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from pipeline.errors import UsageError
from pipeline.models.embedders import EncoderPair, TextEncoder, build_transformers_text_encoder
from pipeline.models.image_processors import translate_processor
from pipeline.models.transformers import (
    describe_architecture,
    enable_position_interpolation,
    use_transformers,
)
from pipeline.models.weights import hold_process_lock
from pipeline.system.error_messages import translate_errors

KINDS = {
    "clip": ("CLIPModel", "CLIPVisionModelWithProjection"),
    "siglip": ("SiglipModel", "SiglipVisionModel"),
}
"""Classes of transformers by its config's `model_type`: both encoders, that of images alone."""


class ImageEncoder(nn.Module):
    """Normalised images (B, C, H, W) to embeddings (B, D); `model` is transformers' own."""

    def __init__(self, model: nn.Module):
        super().__init__()
        self.model = model

    def forward(self, x_BCHW: Tensor) -> Tensor:
        """CLIP's projection; what others pool, or else their class token."""
        found = self.model(pixel_values=x_BCHW)
        if "image_embeds" in found:
            return found.image_embeds
        pooled = "pooler_output" in found
        return found.pooler_output.flatten(1) if pooled else found.last_hidden_state[:, 0]


def is_transformers_name(name: str, weights: str, kwargs: dict[str, Any]) -> bool:
    """Whether a name is one of transformers, not of timm or open_clip. Raises UsageError for
    settings that only these have."""
    if ":" in name or ("/" not in name and not Path(name, "config.json").is_file()):
        return False
    if weights != "hub" or kwargs:
        raise UsageError(
            f"model.name={name!r} is a model of transformers, which has its own weights "
            "and settings: leave model.weights and model.kwargs out"
        )
    return True


def load_image_encoder(name: str) -> tuple[nn.Module, dict[str, Any]]:
    """That of images, and how these are prepared. Raises UsageError for what is not there."""
    with use_transformers(name) as transformers:
        config = _loaded(transformers.AutoConfig, name)
    if config.model_type in KINDS:
        both = load_encoder_pair(name)
        return both.image, both.preprocessing
    if config.model_type == "timm_wrapper":
        source = "local-dir" if Path(name).is_dir() else "hf-hub"
        raise UsageError(f"model.name={name!r} is a model of timm: give {source}:{name}")
    # DINO and its like were trained without the layer that these put behind the class token
    plain = {"add_pooling_layer": False} if config.model_type in ("vit", "deit") else {}
    network = _network(transformers.AutoModel, name, **plain)
    enable_position_interpolation(network)
    module: Any = ImageEncoder(network).eval()
    module.pretrained_cfg = {"architecture": describe_architecture(network)}
    return module, translate_processor(_loaded(transformers.AutoImageProcessor, name))


def load_encoder_pair(name: str) -> EncoderPair:
    """Both encoders. Raises UsageError for what is not there or is neither CLIP nor SigLIP."""
    with use_transformers(name) as transformers:
        config = _loaded(transformers.AutoConfig, name)
    kind = config.model_type
    if kind not in KINDS:
        raise UsageError(
            f"model.name={name!r} is of the type {kind!r}; model=clip reads {' and '.join(KINDS)} "
            "(of SigLIP 2 those of a fixed image size)"
        )
    both, alone = (getattr(transformers, one) for one in KINDS[kind])
    vision = config.vision_config
    if kind == "clip":
        vision.projection_dim = config.projection_dim  # some configs state it once

    def text() -> TextEncoder:
        model = _network(both, name)
        model.vision_model = model.visual_projection = None
        return build_transformers_text_encoder(model, _loaded(transformers.AutoTokenizer, name))

    return EncoderPair(
        image=ImageEncoder(_network(alone, name, config=vision)).eval(),
        preprocessing=translate_processor(_loaded(transformers.AutoImageProcessor, name)),
        siglip=kind == "siglip",
        source=["transformers", transformers.__version__, _stamp(name, config)],
        architecture=f"{kind}, {vision.hidden_act}, {vision.num_attention_heads} heads, "
        f"eps {vision.layer_norm_eps:g}",
        text=text,
    )


def _network(kind: Any, name: str, **given: Any) -> Any:
    """With its weights, all of them. Raises UsageError where some are not there."""
    given |= {"dtype": torch.float32, "output_loading_info": True}
    model, told = _loaded(kind, name, **given)
    if missing := sorted(told["missing_keys"]) + sorted(map(str, told["mismatched_keys"])):
        raise UsageError(
            f"model.name={name!r}: its weights have no {missing[0]}, and {len(missing) - 1} more "
            f"tensors of {kind.__name__} are missing"
        )
    return model


def _loaded(kind: Any, name: str, **given: Any) -> Any:
    """What a class of transformers reads from a folder or the hub, without running its code."""
    with translate_errors(f"model.name={name!r}"), hold_process_lock(), use_transformers(name):
        return kind.from_pretrained(name, **given)


def _stamp(name: str, config: Any) -> Any:
    """What changes when the files of a model do: the hub's commit, or sizes and times."""
    if not Path(name).is_dir():
        return [name, getattr(config, "_commit_hash", None)]
    files = sorted(one for one in Path(name).iterdir() if one.is_file())
    return [[one.name, one.stat().st_size, one.stat().st_mtime_ns] for one in files]
