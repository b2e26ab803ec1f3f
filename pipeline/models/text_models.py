"""Models that read texts, loaded by somebody: of transformers, and CLIP of open_clip and others."""

from collections.abc import Mapping
from typing import Any

import torch
from torch import nn

from pipeline.errors import UsageError
from pipeline.models import Model, openclip, timm_clip
from pipeline.models.embedders import Embedder, build_text_embedder
from pipeline.models.transformers import is_transformers_model, use_transformers
from pipeline.models.transformers_tasks import LANGUAGE_TASK, find_network_task
from pipeline.system.error_messages import translate_errors


def is_multimodal_processor(transform: Any) -> bool:
    """Whether it is a processor of transformers for images and text."""
    return hasattr(transform, "tokenizer") and hasattr(transform, "image_processor")


def wrap_text_model(
    module: nn.Module, processor: Any = None, *, about_text: bool = False
) -> Model | Embedder | None:
    """The model around a network that reads texts, None around any other module. `processor`: its
    own; None for that of the folder or repository it was loaded from. `about_text`: whether timm's
    image encoder of a CLIP is asked about one. Raises UsageError where no processor is there."""
    if not is_transformers_model(module):
        return _clip(module, about_text)
    network: Any = module
    name = str(network.config.name_or_path)
    with use_transformers(name) as package:
        task = find_network_task(network)
        if task is None or task.processor_class != "AutoProcessor":
            return None
        if task is LANGUAGE_TASK and network.dtype == torch.float16:
            raise UsageError(
                "model: language models overflow in float16; load it with dtype=torch.bfloat16"
            )
        if not processor and not name:
            raise UsageError(
                "model: nobody says how it reads images; give transform=<its processor>"
            )
        with translate_errors(
            f"model: {name!r} holds no processor", "give transform=<its processor>"
        ):
            kind = getattr(package, task.processor_class)
            processor = processor or kind.from_pretrained(name, trust_remote_code=False)
        prepared = task.read_preprocessing(processor)
    weight = next(module.parameters())
    return Model(
        module=task.wrap_network(network, processor),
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
        text = build_text_embedder(
            openclip.build_text_encoder(network, openclip.find_model_with_same_tokenizer(network)),
            weight.device,
        )
        found = Embedder(module, text, "encode_image")
        if not hasattr(network.visual, "preprocess_cfg"):
            return found
        prepared = openclip.read_preprocessing(network.visual)
    elif about_text and isinstance(getattr(module, "pretrained_cfg", None), Mapping):
        towers = timm_clip.pair_with_text_encoder(module, "model")
        found = Embedder(module, build_text_embedder(towers.text(), weight.device))
        prepared = towers.preprocessing
    else:
        return None
    name = type(module).__name__
    return Model(module=found, preprocessing=prepared, device=weight.device, name=name)
