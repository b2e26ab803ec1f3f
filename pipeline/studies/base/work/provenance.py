"""The metadata with which every Parquet file records how its rows were computed."""

import json
import os
import platform
from collections.abc import Mapping
from contextlib import suppress
from importlib.metadata import version
from typing import Any

from ....attribution.methods.base import get_explained_output
from ....attribution.methods.feature_layer import list_read_layers
from ....core.facts import UNUSED_DEFAULTS_KEY, Fact, encode_facts, mark_unused_defaults
from ....data.classes.class_matching import load_imagenet_spellings
from ....errors import UsageError
from ..result import describe_results, group_by_scoring
from .base import Work
from .fingerprints import SCHEMA_VERSION

RECORDED_PACKAGES = ("pixel-quorum", "torch", "torchvision", "timm", "ray", "pyarrow")
TIMM_IMAGENET_SUFFIXES = (".in1k", "_in1k")
"""The name of a timm model ends in one of these if the model predicts the ImageNet classes."""


def build_provenance(
    settings: Mapping[str, Any], work: Work, measured: Mapping[str, Fact] | None = None
) -> dict[str, Any]:
    """Collect the metadata that is stored with the rows of a run.

    The result can be written as JSON, and secrets are removed from its settings. For several
    metrics or maskings, it has only the key `parts`, with the metadata of each. `measured` holds
    facts about the model that a worker has measured on its device.
    """
    versions = {"python": platform.python_version()}
    versions |= {package: version(package) for package in RECORDED_PACKAGES}
    facts = {**work.model.facts, **(measured or {})}
    shared = {
        "schema_version": SCHEMA_VERSION,
        "class_names": describe_class_names(work),
        "n_classes": None if settings.get("answer") else work.model.n_classes,
        "weights_hash": work.model.weights_hash,
        "preprocessing": _to_json_types(work.model.preprocessing),
        "recorded_kwargs": _to_json_types(work.model.recorded_kwargs),
        "model_facts": encode_facts(
            mark_unused_defaults(facts) if settings.get(UNUSED_DEFAULTS_KEY) else facts
        ),
        "versions": versions,
        "working_directory": os.getcwd(),
    }
    by_method = _describe_methods(work)
    parts = []
    for results in group_by_scoring(work.identity.list_results()):
        part = shared | describe_results(results, settings) | {"draws": list(results[0].draws)}
        for name, values in by_method.items():
            part[name] = {x.method: values[x.method] for x in results if x.method in values}
        parts.append(part)
    return parts[0] if len(parts) == 1 else {"parts": parts}


def describe_class_names(work: Work) -> list[str] | str | None:
    """Return the model's class names in the form in which the metadata stores them.

    The ImageNet classes are stored as "imagenet". The result is None if the names are unknown or
    equal to the dataset's names.
    """
    names = list(work.classes.names)
    if not names:
        is_imagenet_model = work.model.name.endswith(TIMM_IMAGENET_SUFFIXES)
        if is_imagenet_model and work.model.n_classes == len(load_imagenet_spellings()):
            return "imagenet"
        return None
    if names == work.data.names():
        return None
    if names == [spellings[0] for spellings in load_imagenet_spellings()]:
        return "imagenet"
    return names


def _describe_methods(work: Work) -> dict[str, dict[str, Any]]:
    """Return what each method explains, and any layers that it reads. Some studies have none."""
    methods, outputs, layers = getattr(work, "methods", None), {}, {}
    for name, method in methods.items() if isinstance(methods, Mapping) else ():
        outputs[name] = get_explained_output(method, work.model)
        with suppress(UsageError):  # A run refuses unsuitable layers.
            if own := list_read_layers(method, work.model):
                layers[name] = own
    return {"explained_outputs": outputs, "read_layers": layers}


def _to_json_types(value: Any) -> Any:
    """Return a copy of a value as it would be read back from JSON, with lists for tuples."""
    return json.loads(json.dumps(value))
