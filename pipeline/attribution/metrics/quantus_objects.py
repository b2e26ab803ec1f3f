"""Call a metric object of Quantus like a user's function, without importing Quantus."""

import copy
import sys
from functools import partial
from typing import Any

import numpy as np
from torch import Tensor, nn

from ...errors import UsageError
from ...models import Model
from ...models.layers import replace_submodule
from ...models.logits_adapter import LogitsOf, restore_softmax
from ...models.outputs import expand_binary_logit
from ...models.tasks.segmenters import extract_logit_maps

NEEDS_SEVERAL_IMAGES = {"Sufficiency", "BatchSufficiency", "Consistency", "SensitivityN", "Focus"}
"""The classes whose value for one image alone has no meaning."""


class QuantusMetric:
    """A metric of Quantus, which may be in a `partial` that holds arguments such as `softmax`."""

    def __init__(self, value: Any):
        self._metric = _unwrap(value)
        self._arguments = value.keywords if isinstance(value, partial) else {}
        self._name = type(self._metric).__name__

    @property
    def more_is_better(self) -> bool:
        """The direction that Quantus declares."""
        if "RegionPerturbation" in list_quantus_classes(self._metric):
            return True  # It returns the drop of the output, although it declares "lower".
        direction = getattr(self._metric, "score_direction", None)
        return getattr(direction, "name", "HIGHER") == "HIGHER"

    @property
    def reads_masks(self) -> bool:
        """Whether the metric needs `s_batch`."""
        return self._category == "LOCALISATION"

    def __call__(
        self,
        model: nn.Module,
        images: Tensor,
        targets: Tensor,
        heatmaps: Tensor,
        masks: Tensor | None = None,
    ) -> Any:
        """Return the values of Quantus, or their AUCs if these values are curves."""
        self._check_scores_given_heatmaps()
        metric = copy.copy(self._metric)
        metric.all_evaluation_scores = []  # Quantus appends every result to this list.
        values = metric(
            model=model,
            x_batch=images.float().cpu().numpy(),
            y_batch=targets.cpu().numpy(),
            a_batch=heatmaps[:, None].cpu().numpy(),
            s_batch=None if masks is None else masks[:, None].cpu().numpy(),
            **{"channel_first": True, "device": str(images.device), **self._arguments},
        )
        _clear_cached_networks()
        if np.size(values) > len(images) and hasattr(type(metric), "get_auc_score"):
            return np.trapezoid(values)  # The same area: that property fails with NumPy 2.4.
        return values

    @property
    def _category(self) -> str:
        return getattr(getattr(self._metric, "evaluation_category", None), "name", "")

    def _check_scores_given_heatmaps(self) -> None:
        classes = list_quantus_classes(self._metric)
        if NEEDS_SEVERAL_IMAGES.intersection(classes):
            raise UsageError(
                f"metrics: {self._name} of Quantus compares several images, but a row holds the "
                "value of one image. Choose another metric."
            )
        if self._category in ("ROBUSTNESS", "RANDOMISATION") or "InputInvariance" in classes:
            raise UsageError(
                f"metrics: {self._name} of Quantus computes further explanations, but it gets only "
                "finished heatmaps. Use sanity, max_sensitivity or relative_stability."
            )


def adapt_network(network: nn.Module, model: Model) -> nn.Module:
    """Wrap a copy of a model's network so that it returns a tensor with a column for each class.

    A final softmax stays, because Quantus removes that layer itself where it wants logits.
    """
    adapter = restore_softmax(model.unmerged.module)
    if not isinstance(adapter, LogitsOf):
        return network
    has_one_logit = expand_binary_logit in adapter.steps
    if adapter.steps[0] is extract_logit_maps and not (has_one_logit or adapter.needs_gradients):
        return network
    adapter = replace_submodule(adapter, "network", network)
    adapter.steps = adapter.steps if has_one_logit else adapter.steps[:1]
    return adapter


def _clear_cached_networks() -> None:
    """Free the copy of the network that Quantus would otherwise keep from every call."""
    wrapper = getattr(
        sys.modules.get("quantus.helpers.model.pytorch_model"), "PyTorchModel", object
    )
    for method in vars(wrapper).values():
        if hasattr(method, "cache_clear"):
            method.cache_clear()


def list_quantus_classes(value: Any) -> list[str]:
    """Return the names of the classes of Quantus of which an object is an instance."""
    classes = type(_unwrap(value)).__mro__
    return [cls.__name__ for cls in classes if cls.__module__.partition(".")[0] == "quantus"]


def _unwrap(value: Any) -> Any:
    return value.func if isinstance(value, partial) else value
