"""Models that read texts, loaded by somebody: of transformers, and CLIP of open_clip and others."""

from collections.abc import Mapping
from typing import Any

import torch
from torch import nn

from pipeline.errors import UsageError
from pipeline.models import Model, openclip, timm_clip
from pipeline.models.embedders import Embedder, reader
from pipeline.models.transformers import is_own, package_for
from pipeline.models.transformers_tasks import WORDS, task_for
from pipeline.system.failures import failing


def reads_prompts(transform: Any) -> bool:
    """Whether it is a processor of transformers for images and text."""
    return hasattr(transform, "tokenizer") and hasattr(transform, "image_processor")


def asked(
    module: nn.Module, processor: Any = None, *, about_text: bool = False
) -> Model | Embedder | None:
    """The model around a network that reads texts, None around any other module. `processor`: its
    own; None for that of the folder or repository it was loaded from. `about_text`: whether timm's
    image encoder of a CLIP is asked about one. Raises UsageError where no processor is there."""
    if not is_own(module):
        return _clip(module, about_text)
    network: Any = module
    name = str(network.config.name_or_path)
    with package_for(name) as package:
        task = task_for(network)
        if task is None or task.processor != "AutoProcessor":
            return None
        if task is WORDS and network.dtype == torch.float16:
            raise UsageError(
                "model: language models overflow in float16; load it with dtype=torch.bfloat16"
            )
        if not processor and not name:
            raise UsageError(
                "model: nobody says how it reads images; give transform=<its processor>"
            )
        with failing(f"model: {name!r} holds no processor", "give transform=<its processor>"):
            kind = getattr(package, task.processor)
            processor = processor or kind.from_pretrained(name, trust_remote_code=False)
        prepared = task.prepared(processor)
    weight = next(module.parameters())
    return Model(
        module=task.module(network, processor),
        preprocessing=prepared,
        device=weight.device,
        name=type(module).__name__,
    )


def _clip(module: nn.Module, about_text: bool) -> Model | Embedder | None:
    """OpenAI's package does not say how its models read images."""
    network: Any = module
    weight = next(module.parameters(), None)
    if weight is None:
        return None
    if hasattr(module, "encode_image") and hasattr(module, "encode_text"):
        text = reader(openclip.text_encoder(network, openclip.like(network)), weight.device)
        found = Embedder(module, text, "encode_image")
        if not hasattr(network.visual, "preprocess_cfg"):
            return found
        prepared = openclip.preprocessing(network.visual)
    elif about_text and isinstance(getattr(module, "pretrained_cfg", None), Mapping):
        towers = timm_clip.around(module, "model")
        found = Embedder(module, reader(towers.text(), weight.device))
        prepared = towers.preprocessing
    else:
        return None
    name = type(module).__name__
    return Model(module=found, preprocessing=prepared, device=weight.device, name=name)
