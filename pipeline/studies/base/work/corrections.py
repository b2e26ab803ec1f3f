"""Set the fingerprints of corrected rows apart from those that earlier releases got wrong.

Increasing a component's `version` would replace all its rows. A correction that concerns only some
methods or models adds an entry to their fingerprints instead, and one that concerns some images
adds an input to their `content`. Right rows are thus not computed again. The entries must never
change.
"""

import dataclasses
import json
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from ....attribution.methods import Method
from ....attribution.methods.base import MethodTraits, get_explained_output
from ....attribution.methods.function import FunctionMethod, MethodObject
from ....attribution.methods.user_calls import describe_function_outputs, describe_single_logit
from ....attribution.metrics import Metric
from ....attribution.metrics.boxes import Boxes
from ....attribution.metrics.full_heatmaps import has_pooled_heatmap, needs_full_heatmap
from ....attribution.metrics.function import FunctionMetric
from ....attribution.metrics.player_maps import reads_gain_map
from ....attribution.metrics.protocol import MetricTraits
from ....core.components import describe_component
from ....core.components.plugin_errors import is_plugin
from ....core.components.user_code import UserFunction
from ....core.components.user_code.versions import name_function
from ....data import Sample
from ....data.annotations.frames import are_fractions
from ....inference.game.outputs import THRESHOLD_RULE
from ....inference.masking.pixel_masking import list_colour_needs
from ....models import Model
from ....models.preprocessing import CHANNELS_KEY

BEFORE_SOFTMAX = {"logits": "before the softmax"}


def describe_corrections(metric: Metric, method: Method, model: Model) -> dict[str, str]:
    """Return the entries for the rows of a method under a metric."""
    entries = {"player_map": "revised"} if reads_player_map(metric, method) else {}
    entries |= describe_heatmap_reading(metric, method, model.input_hw)
    entries |= _describe_stored_order(metric, method)
    entries |= describe_logit_reading(metric, model)
    return entries | dict(_describe_model_outputs(metric, model))


def describe_for_model(component: Any, model: Model) -> Any:
    """Describe a method, players or a masking for the fingerprint of a model's rows."""
    description = describe_component(component, model)
    entries = describe_logit_reading(component, model) | _describe_untried_function(component)
    entries |= describe_colours(component, model)
    if getattr(model.unmerged_module, "has_frozen_branch", False):
        entries |= {"gradients": "through frozen branches"}
    return description | entries if entries else description


def describe_colours(component: Any, model: Model) -> dict[str, str]:
    """Return an entry if a masking used to take colours from the mean and std that differ."""
    is_plain = model.palette is None and CHANNELS_KEY not in model.preprocessing
    if is_plain or not list_colour_needs(component) & model.colours.list_surprises():
        return {}
    return {"colours": json.dumps(model.palette)}


def describe_logit_reading(component: Any, model: Model) -> dict[str, str]:
    """Return an entry if a component used to get log-probabilities where it asks for logits."""
    is_affected = model.skips_softmax and reads_logits(component)
    return BEFORE_SOFTMAX if is_affected else {}


def record_corrections(metric: Metric, methods: Mapping[str, Method]) -> dict[str, object]:
    """Return what the metadata says of the corrections."""
    names = [name for name, method in methods.items() if reads_player_map(metric, method)]
    return {"player_maps": dict.fromkeys(names, "revised"), "treats_methods_alike": True}


def reads_player_map(metric: Any, method: Any) -> bool:
    """Check whether a metric may read a heatmap that we have drawn from a method's players.

    The `revised` rules draw a search's gains, and put the peak into the middle of a player. The
    earlier rules drew ranks or scores, and took a corner.
    """
    traits = MethodTraits(method)
    may_lack_heatmap = traits.may_lack_heatmap or not traits.has_pooled_heatmap
    return reads_gain_map(metric, method) or (MetricTraits(metric).reads_peak and may_lack_heatmap)


def describe_heatmap_reading(metric: Any, method: Any, input_hw: Sequence[int]) -> dict[str, str]:
    """Return an entry if the metric used to score the stored copy in place of the full heatmap."""
    return {"heatmap": "full"} if needs_full_heatmap(metric, method, input_hw) else {}


def has_interpreted_boxes(sample: Sample, field: str) -> bool:
    """Check whether a sample's boxes are more than pixels of its image without classes.

    Earlier releases read all boxes in that plain way, so only their rows of other boxes are wrong.

    Returns:
        True for boxes in fractions, with classes or with a frame. False without valid boxes.
    """
    try:
        record = json.loads(sample.members["json"])
        numbers = np.array(record[field], dtype=float)
        is_described = field == "boxes" and (record.get("box_frame") or record.get("box_classes"))
        return bool(is_described) or are_fractions(numbers)
    except KeyError, TypeError, ValueError, AttributeError, RecursionError:
        return False


def mark_other_boxes(metric: Metric, sample: Sample, target: int | None) -> str:
    """Return a suffix for `content` if a metric used to score the boxes of other classes."""
    is_affected = (
        isinstance(metric, Boxes) and target is not None and metric.may_lack_value(sample, target)
    )
    return ".2" if is_affected else ""


def reads_logits(component: Any) -> bool:
    """Check whether a component or one of its parts reacts to a shift of all logits."""
    if isinstance(component, Mapping | list | tuple):
        parts = component.values() if isinstance(component, Mapping) else component
        return any(map(reads_logits, parts))
    if isinstance(component, MethodObject):  # Only some processes can read its attributes.
        return True
    if isinstance(component, UserFunction) or not dataclasses.is_dataclass(component):
        return False  # A function has the entry of `describe_function_outputs`.
    explained = get_explained_output(component)
    may_read_model = hasattr(component, "explain") or hasattr(component, "judge")
    return (
        explained == "logit"
        or MethodTraits(component).reads_logits
        or (explained == "unknown" and may_read_model and is_plugin(component))
        or reads_logits(
            [getattr(component, x.name) for x in dataclasses.fields(component) if x.init]
        )
    )


def _describe_stored_order(metric: Metric, method: Method) -> dict[str, str]:
    """Return an entry if the rows used to store the method's order in place of their curve's."""
    has_heatmap = has_pooled_heatmap(method) or MethodTraits(method).has_whole_heatmap
    return {"stored_order": "scored"} if MetricTraits(metric).ranks_pixels and has_heatmap else {}


def _describe_untried_function(component: Any) -> dict[str, str]:
    """Return an entry if no trial shows whether a function's cells used to be read as blocks.

    Two versions get none: a hash, which stands for rows that have had a trial, and the function's
    name, which stands for all its versions.
    """
    if not (isinstance(component, FunctionMethod) and isinstance(component.function, str)):
        return {}
    is_text = component.code_version not in (None, name_function(vars(component)))
    return {"cells": "bilinear"} if is_text and isinstance(component.identity["code"], list) else {}


def _describe_model_outputs(metric: Metric, model: Model) -> Mapping[str, str]:
    """Return an entry if the metric used to misread a single logit or a multi-label model."""
    if isinstance(metric, FunctionMetric):
        outputs = describe_function_outputs(model) if metric.reads_model else {}
        return describe_single_logit(model) | outputs
    return THRESHOLD_RULE if model.is_multi_label and MetricTraits(metric).has_curve else {}
