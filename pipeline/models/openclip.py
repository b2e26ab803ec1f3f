"""Encoders of open_clip, an optional package, by `open_clip:<model>`."""

from collections.abc import Mapping
from difflib import get_close_matches
from functools import partial
from importlib.metadata import version
from typing import Any

import torch
from torch import Tensor, nn
from torch.func import functional_call

from pipeline.errors import UsageError
from pipeline.models import Plugins
from pipeline.models.embedders import EncoderPair, TextEncoder
from pipeline.models.layers import replace_submodule
from pipeline.models.loading import hash_weights
from pipeline.models.weight_matching import load_matching_weights
from pipeline.models.weights import hold_process_lock, read_weights
from pipeline.system.error_messages import translate_errors

NAME_PREFIX = "open_clip:"
PLACES = ("hf-hub:", "local-dir:")
"""Where open_clip finds a model together with its weights."""
CROP_MODES = {"shortest": "center", "longest": "border", "squash": "squash"}
"""open_clip's words for how an image is fitted, in timm's."""


def import_open_clip(name: str) -> Any:
    """open_clip itself. Raises UsageError where it is not installed."""
    try:
        import open_clip  # type: ignore[reportMissingImports]
    except ImportError:
        raise UsageError(
            f"model.name={name!r} needs open_clip: pip install open_clip_torch"
        ) from None
    return open_clip


def create_network(name: str, weights: str, **how: Any) -> nn.Module:
    """The image tower, whose output is the joint embedding: see `whole`."""
    return create_clip_model(name, weights, **how).visual


def create_clip_model(
    name: str, weights: str, *, match: str, kwargs: Mapping[str, Any], plugins: Plugins = ()
) -> Any:
    """The encoder of images and that of texts, in open_clip's module.

    `weights`: a pretrained tag of open_clip (openai, laion2b_s34b_b79k, ...), `random` (seeded), or
    a checkpoint of the whole CLIP model; `hub` for open_clip:hf-hub:<org>/<name> and
    open_clip:local-dir:<path>. Raises UsageError for what is not there or does not fit.
    """
    open_clip = import_open_clip(name)
    model = name.removeprefix(NAME_PREFIX)
    given: dict[str, Any] = {"require_pretrained": True}
    if (own := model.startswith(PLACES)) and weights != "hub":
        raise UsageError(f"model.weights={weights}: {name} has its own; leave it out")
    tag = None if own else _tag(open_clip, model, weights)
    if not own:
        given = _activation(open_clip, model, tag) if tag else {"load_weights": False}
    said = f"model.name={name!r}, model.weights={weights}, model.kwargs"
    with translate_errors(said), hold_process_lock(), torch.random.fork_rng(devices=[]):
        torch.manual_seed(0)
        clip: Any = open_clip.create_model(model, tag, **given | dict(kwargs))
    if not hasattr(clip, "visual"):
        raise UsageError(f"model.name={name!r}: it has no encoder of images")
    if not (own or tag) and weights != "random":
        load_matching_weights(clip, read_weights(weights, plugins), match=match, source=weights)
    tower = clip.visual
    quick = any(type(part).__name__ == "QuickGELU" for part in tower.modules())
    if tag and quick and not (open_clip.get_model_config(model) or {}).get("quick_gelu"):
        tower.pretrained_cfg = {"architecture": f"{model}-quickgelu"}  # what it is
    return clip


def _tag(open_clip: Any, model: str, weights: str) -> str | None:
    """`weights` if open_clip has such of a model, None where they are a file's, or random."""
    if model not in (known := open_clip.list_models()):
        close = ", ".join(get_close_matches(model, known, 3, 0.3))
        raise UsageError(
            f"model.name='{NAME_PREFIX}{model}': open_clip knows no such model; close: {close}"
        )
    tags = open_clip.list_pretrained_tags_by_model(model)
    if weights == "hub":
        choice = ", ".join(tags) or "none"
        raise UsageError(f"model.weights=hub: name open_clip's pretrained tag; there are {choice}")
    return weights if weights in tags else None


def load_encoder_pair(
    name: str, weights: str, *, kwargs: Mapping[str, Any], plugins: Plugins = ()
) -> EncoderPair:
    """Both encoders of a model: see `whole`."""
    clip = create_clip_model(name, weights, match="name", kwargs=kwargs, plugins=plugins)
    image, text = clip.visual.eval(), build_text_encoder(clip, name)
    known: Any = getattr(image, "pretrained_cfg", {})
    return EncoderPair(
        image=image,
        preprocessing=read_preprocessing(image),
        siglip=text.bias is not None,
        source=[version("open_clip_torch"), name, text.activation, hash_weights(text.module)],
        architecture=known.get("architecture") or name.removeprefix(NAME_PREFIX),
        text=lambda: text,
    )


def build_text_encoder(clip: Any, name: str) -> TextEncoder:
    """The text side of open_clip's module, which stays as it is; `name`: of a model whose words are
    its own."""
    clip = replace_submodule(clip, "visual", nn.Identity())
    quick = any(type(part).__name__ == "QuickGELU" for part in clip.modules())

    def tokens(texts: list[str]) -> Tensor:
        with translate_errors(f"model.name={name!r}: its tokenizer"), hold_process_lock():
            return import_open_clip(name).get_tokenizer(name.removeprefix(NAME_PREFIX))(texts)

    return TextEncoder(
        module=clip,
        tokens=tokens,
        encode=partial(_encoded, clip),
        activation="quick_gelu" if quick else "gelu",
        scale=clip.logit_scale.exp().item(),
        bias=None if getattr(clip, "logit_bias", None) is None else clip.logit_bias.item(),
    )


def find_model_with_same_tokenizer(clip: Any) -> str:
    """A model whose words are those of a module that somebody has loaded, or made of such weights.
    Raises UsageError where it is not known."""
    open_clip, text = import_open_clip("clip"), getattr(clip, "text", clip)
    own = getattr(getattr(text, "config", None), "_name_or_path", None)
    read = own or (getattr(text, "vocab_size", None), getattr(text, "context_length", None))
    for name in open_clip.list_models():
        known = open_clip.get_model_config(name).get("text_cfg", {})
        words = known.get("vocab_size", 49408), known.get("context_length", 77)
        if read == (known.get("hf_model_name") or words):
            return NAME_PREFIX + name
    raise UsageError(
        f"model: open_clip knows no words of {type(text).__name__} {read}; give "
        "pipeline.models.clip.Clip(name=..., classes=None) instead of the module"
    )


def _encoded(clip: Any, tokens_TL: Tensor) -> Tensor:
    """Embeddings (T, D). Where each token sees those before it and the last one is read, nothing
    depends on the padding: it is cut off, most of the work."""
    if getattr(clip, "text_pool_type", None) != "argmax" or clip.attn_mask is None:
        return clip.encode_text(tokens_TL)
    length = int(tokens_TL.argmax(1).max()) + 1
    shorter = {
        "positional_embedding": clip.positional_embedding[:length],
        "attn_mask": clip.attn_mask[:length, :length],
    }
    given = {"text": tokens_TL[:, :length]}
    found = functional_call(clip, shorter, kwargs=given)
    return found["text_features"] if isinstance(found, dict) else found[1]


def _activation(open_clip: Any, model: str, tag: str) -> dict[str, Any]:
    """The one by which weights were trained, whatever the name of the model says: open_clip builds
    what the name says, and warns. Raises UsageError where it cannot be had."""
    known = open_clip.pretrained.get_pretrained_cfg(model, tag)
    quick = known.get("quick_gelu", tag == "openai")
    if not quick and (open_clip.get_model_config(model) or {}).get("quick_gelu"):
        plain = model.removesuffix("-quickgelu")
        raise UsageError(
            f"model.weights={tag} were trained with GELU: give model.name={NAME_PREFIX}{plain}"
        )
    return {"force_quick_gelu": True} if quick else {}


def read_preprocessing(tower: Any) -> dict[str, Any]:
    """How open_clip prepares images, in timm's words."""
    size = tower.preprocess_cfg["size"]
    height, width = (size, size) if isinstance(size, int) else size
    return {"input_size": (3, height, width)} | translate_preprocess_config(tower.preprocess_cfg)


def translate_preprocess_config(config: Mapping[str, Any]) -> dict[str, Any]:
    """What open_clip says of the preparation of images but their size, in timm's words."""
    return {
        "interpolation": config["interpolation"],
        "mean": tuple(config["mean"]),
        "std": tuple(config["std"]),
        "crop_pct": 1.0,
        "crop_mode": CROP_MODES[config["resize_mode"]],
    }
