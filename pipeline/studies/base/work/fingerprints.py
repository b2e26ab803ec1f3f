"""The part of a row's fingerprint that describes the model and the data.

All studies share this part. A change to any key or value here makes stored runs recompute their
rows.
"""

from collections.abc import Mapping
from typing import Any

from ....data import get_dataset_fingerprint_settings
from ....models import Model
from ....models.logits_adapter import LogitsOf
from ....models.settings import remove_input_notes

SCHEMA_VERSION = 3
"""A part of every fingerprint. Increase it when a change alters the content of any row."""

NAMING_SETTINGS = ("_target_", "name", "weights", "prototypes", "match", "label")
"""Model settings that only locate or label a model.

The weights and prototypes enter a fingerprint through their hash, and the network through
`get_architecture_name`.
"""
SETTINGS_IN_WEIGHTS_HASH = {"pixel_quorum.models.clip.Clip": ("classes", "templates")}
"""Further settings, by model class, that the hash of the weights already covers."""
LATER_DEFAULTS = (("output", "softmax"), ("code", None))
"""The defaults of settings that were added after a release. Older rows must stay valid."""
SOFTMAX_LOADERS = ("TimmModel", "TorchvisionModel", "DualEncoder")
"""For these classes, `output=null` means `softmax`, which their older rows have stored."""
OPEN_HEAD_SETTINGS = {"scale": 100.0, "pooled": False}
"""The former defaults of a dual encoder. The weights' hash covers what its file records."""


def build_shared_identity(
    model: Model,
    *,
    model_settings: Mapping[str, Any],
    dataset_settings: Mapping[str, Any],
    target: str | int,
    precision: str,
) -> dict[str, Any]:
    """Describe the model and the data as plain values that go into every fingerprint.

    A class name in `target` must already be converted to its index. A study adds its own components
    to the result before it computes the hash.
    """
    # Earlier releases ran such a network in batches, whose images then affected each other.
    batches = {"batches": "single"} if getattr(model.module, "reads_range_of_batch", False) else {}
    # They also hid pixels with black if the network normalises its images itself.
    zero = {"zero": "inside the network"} if model.inner_zero else {}
    return {
        "schema": SCHEMA_VERSION,
        "weights": model.weights_hash,
        "preprocessing": model.preprocessing,
        "architecture": get_architecture_name(model, model_settings),
        "model": select_model_identity(model_settings),
        "dataset": get_dataset_fingerprint_settings(dataset_settings),
        "target": target,
        "precision": precision,
        **batches,
        **zero,
    }


def select_model_identity(model_settings: Mapping[str, Any]) -> dict[str, Any]:
    """Select the model settings that a fingerprint depends on besides weights and architecture."""
    excluded = NAMING_SETTINGS + SETTINGS_IN_WEIGHTS_HASH.get(model_settings["_target_"], ())
    if model_settings["_target_"].endswith(SOFTMAX_LOADERS) and not model_settings.get("output"):
        excluded += ("output",)
    return {
        name: OPEN_HEAD_SETTINGS.get(name) if value is None else value
        for name, value in remove_input_notes(model_settings).items()
        if name not in excluded and (name, value) not in LATER_DEFAULTS
    }


def get_architecture_name(model: Model, model_settings: Mapping[str, Any]) -> str:
    """Return a name for the network that does not depend on the alias or folder it was loaded from.

    This is the timm architecture. Other models use the hash of their saved code, `model.name`, or
    else their class name.
    """
    module: Any = model.module
    if isinstance(module, LogitsOf) and not hasattr(module, "pretrained_cfg"):
        module = module.network
    timm_config = getattr(module, "pretrained_cfg", None) or {}
    given = model_settings.get("code") or model_settings.get("name")
    return str(timm_config.get("architecture") or given or type(module).__name__)
