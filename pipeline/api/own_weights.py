"""Ask about a caller's own weights what the commands ask, before any image is explained."""

from torch import nn

from ..data.classes.class_matching import N_IMAGENET_CLASSES
from ..errors import UsageError
from ..models import Model
from ..models.missing_settings import OUTPUT_ADVICE
from ..models.sources import has_own_head
from ..models.transformers_utils import is_transformers_model
from ..models.untrained_head import has_initial_weights, has_trained_norms
from ..preflight.doubts import UNTRAINED_HEAD


def require_preprocessing(model: Model) -> None:
    """Refuse to prepare images by a guess."""
    if model.list_unstated_keys():
        raise UsageError(
            "model: These weights are no release, and do not record how their images were "
            "prepared. Pass transform=<the function from a PIL image to a tensor that you used for "
            "validation in training>."
        )


def require_trained_head(model: Model) -> None:
    """Refuse a new head on a trained body. A wholly random network is somebody's control."""
    if _has_initial_head(model) and has_trained_norms(model.unmerged_module):
        raise UsageError(f"model: {UNTRAINED_HEAD}")


def require_output_kind(model: Model, given: Model | nn.Module) -> None:
    """Refuse to take a softmax of trained logits that may be independent of each other.

    `given` is the caller's module or loaded model, from which `model` was prepared.
    """
    activation = model.facts.get("activation")
    is_guess = activation and activation.is_assumed and model.output == "softmax"
    if is_guess and _has_own_head(model, given) and not _has_initial_head(model):
        raise UsageError(
            'output: The model does not state what its outputs mean. Pass output="softmax" or '
            f'output="sigmoid". {OUTPUT_ADVICE}'
        )


def _has_own_head(model: Model, given: Model | nn.Module) -> bool:
    """Check whether neither a release nor a configuration tells how the outputs were trained."""
    if isinstance(given, Model):
        return has_own_head(given.sources) and not given.has_imagenet_classes
    n_released_classes = getattr(given, "pretrained_cfg", {}).get("num_classes")
    has_released_classes = model.n_classes in (N_IMAGENET_CLASSES, n_released_classes)
    return not (has_released_classes or is_transformers_model(given))


def _has_initial_head(model: Model) -> bool:
    return model.last_layer is not None and has_initial_weights(model.last_layer)
