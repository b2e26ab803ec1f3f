"""Record where a model's preprocessing comes from, and describe how its outputs are read."""

from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any

import torch
from torch import Tensor, nn

from ..core.facts import GIVEN, RELEASE_CHOICE, Fact, Source
from .logits_adapter import LogitsOf
from .outputs import expand_binary_logit, invert_sigmoid, invert_softmax
from .preprocessing import PREPROCESSING_KEYS
from .settings import OutputKind

Sources = Mapping[str, Source]
"""The source of each key of a data config, and under `OUTPUT_KEY` that of the output's kind."""

OUTPUT_KEY = "output"
CHECKPOINT = Source("recorded", "the checkpoint")
IMAGE_PROCESSOR = Source("recorded", "the model's image processor")
FIXED_SIZE = Source("assumed", "the need for images of one size")
FIXED_SIZE_SOURCES: Sources = dict.fromkeys(("input_size", "crop_mode"), FIXED_SIZE)
"""Detectors and segmenters keep an image's aspect ratio in their libraries, but not in a batch."""
MODEL_OBJECT = Source("given", "the model's loader")
"""The source of the values of a `Model` that the user's own code has built."""
CHANNEL_AVERAGE = Source("assumed", "the release's average over its channels")
CONVENTIONS = (FIXED_SIZE, CHANNEL_AVERAGE)
"""No training has decided these values, so the user cannot be asked for them."""
IMAGENET_DEFAULTS = Source("assumed", "the defaults for ImageNet")
OWN_SIZE_DEFAULTS = Source("assumed", "the defaults for a network with its own input size")
NO_PROCESSOR = Source("assumed", "the defaults for a model without an image processor")
UNSTATED_OUTPUT = Source("assumed", "the default")
PROTOTYPE_OUTPUT = Source("assumed", "the default for prototypes")
CHOSEN_RELEASE = Source("given", "the release that your settings choose")

_NETWORK = Source("recorded", "the network")
_ACTIVATIONS = {
    "softmax": "a softmax over the classes",
    "sigmoid": "a sigmoid for each class",
    "binary": "a sigmoid of the single output",
    "scalar": "no activation of the single output",
}


def describe_release(name: str, *, has_its_weights: bool) -> Source:
    """Return the source of a release's values, which are only assumed for any other weights."""
    return Source("recorded" if has_its_weights else "assumed", f"the release {name}")


def has_release(source: Source) -> bool:
    """Check whether an unstated value is that of the architecture's release."""
    without_release = (*CONVENTIONS, IMAGENET_DEFAULTS, OWN_SIZE_DEFAULTS, NO_PROCESSOR)
    return source.kind == "assumed" and source not in without_release


def has_own_head(sources: Sources) -> bool:
    """Check whether a loader has found outputs that were trained, and not built from prototypes."""
    return sources.get(OUTPUT_KEY) not in (None, PROTOTYPE_OUTPUT)


def choose_release(sources: Sources, given: Mapping[str, Any]) -> dict[str, Source]:
    """Return the sources that change if `model.preprocessing` chooses the release."""
    keys = sources.keys() & PREPROCESSING_KEYS if given.get(RELEASE_CHOICE) else ()
    return {key: CHOSEN_RELEASE for key in keys if has_release(sources[key])}


def assign_sources(
    default: Source, given: Collection[str] = (), known: Sources | None = None
) -> dict[str, Source]:
    """Return the source of each key. The keys that are `given` override those that are `known`."""
    sources = dict.fromkeys(PREPROCESSING_KEYS, default)
    return sources | dict(known or {}) | dict.fromkeys(given, GIVEN)


def mention_crop_rounding(facts: dict[str, Fact]) -> dict[str, Fact]:
    """Say that a crop can differ from that of transformers, which rounds an odd margin down."""
    crop = facts.get("crop")
    if not (crop and crop.origin == IMAGE_PROCESSOR.origin and crop.text.startswith("centre")):
        return facts
    return facts | {"crop": replace(crop, text=f"{crop.text} (within a pixel of the processor's)")}


def describe_output(
    module: nn.Module, output: OutputKind, source: Source | None, logits_1K: Tensor
) -> dict[str, Fact]:
    """Describe what a classifier returns, how that becomes a probability, and its gradients.

    `module` is a result of `examine_network`, and `logits_1K` is its output for any image. `source`
    says who has chosen `output`.
    """
    steps = module.steps if isinstance(module, LogitsOf) else ()
    skips_softmax = isinstance(module, LogitsOf) and module.softmax_width > 0
    activation = "binary" if expand_binary_logit in steps else output
    tolerance = max(1e-5, torch.finfo(logits_1K.dtype).eps) if logits_1K.is_floating_point() else 0
    is_normalised = activation == "softmax" and abs(logits_1K.float().logsumexp(1)) < tolerance

    returned = "a number" if output == "scalar" else "logits"
    if invert_softmax in steps or invert_sigmoid in steps:
        returned = "probabilities"
    elif skips_softmax or is_normalised:
        returned = "log-probabilities"
    if source is None or source.kind == "assumed":
        source = _NETWORK if returned.endswith("probabilities") else UNSTATED_OUTPUT

    gradients, gradients_text = "logits", "gradients follow the logits"
    if getattr(module, "detach_input", False):
        gradients, gradients_text = None, "the network passes no gradients back"
    elif skips_softmax:
        gradients_text += " before the softmax"
    elif invert_softmax in steps or is_normalised:
        gradients = "log_probabilities"
        gradients_text = "gradients pass through the softmax, and follow the log-probabilities"

    def state(value: str | None, text: str, source: Source, *settings: str) -> Fact:
        return Fact(
            value=value, text=text, source=source.kind, origin=source.origin, settings=settings
        )

    return {
        "output": state(returned, f"the network returns {returned}", _NETWORK),
        "activation": state(activation, _ACTIVATIONS[activation], source, "model.output"),
        "gradients": state(gradients, gradients_text, _NETWORK),
    }
