"""Derive the settings that load a new checkpoint, and make sure that it fits its baseline."""

import json
import logging
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow.compute as pc

from ..analysis.statistics.label_fit import OVERRULING_ADVICE
from ..core.storage.provenance import StoredSettings
from ..core.system.torch_files import find_adapter_directory
from ..data import build_dataset
from ..data.classes.class_matching import (
    expand_class_spellings,
    load_imagenet_spellings,
    match_class_names,
)
from ..data.shards import Shards
from ..errors import UsageError
from ..models import Model
from ..models.own_preprocessing import has_default_crop
from ..models.recorded_options import RecordedOptions, format_options
from ..models.weight_files.remote_files import fetch_checkpoint, localise_model_files
from ..models.weight_files.weights import split_source
from ..preflight.label_check import check_labels
from ..preflight.options import CheckOptions
from ..studies.base.work import load_configured_model
from ..studies.base.work.class_matching import (
    INHERITED_NAMES_KEY,
    inherit_class_names,
    match_classes,
)
from .predictions import Predictions

OTHER_CLASSES_ADVICE = (
    "Check the classes of its training. If the change is intended, audit this checkpoint and "
    "promote that run as the new baseline."
)
ROUNDING_TOLERANCE = 1e-3
"""A mean of 0.4914 may be recorded as 0.491."""


def override_model(model: Mapping[str, Any], overrides: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of the baseline's model settings with the overrides that are not None."""
    changes = {name: value for name, value in overrides.items() if value is not None}
    if changes.keys() & {"weights", "name"} and "label" in model:
        changes.setdefault("label", None)  # The baseline's label would misname the new weights.
    if "weights" in changes and "name" not in changes:
        weights = str(changes.pop("weights"))
        changes |= _locate_weights(model, weights)
    if isinstance(changes.get("preprocessing"), Mapping):
        changes["preprocessing"] = {**model.get("preprocessing", {}), **changes["preprocessing"]}
    return dict(model) | changes


def match_baseline(
    settings: Mapping[str, Any],
    baseline: Predictions,
    overrides: Mapping[str, Any],
    label_check: str,
    *,
    may_map_labels: bool = False,
    check_model: Callable[[Model], None] = lambda _: None,
) -> tuple[dict[str, Any], list[str]]:
    """Load the model of `settings`, check its classes, and complete its preprocessing.

    It returns the settings that change, and notes on the preprocessing and on the labels. A
    checkpoint gets the baseline's preprocessing and class names, unless it records its own. Unless
    `may_map_labels` is set, its labels must stand for the same outputs without these names too.
    `check_model` may refuse the loaded model before any image is read.
    """
    model_settings = dict(settings["model"])
    local_settings = localise_model_files(model_settings)
    given = model_settings.get("preprocessing", {})
    expected = baseline.stored.preprocessing
    if overrides.get("weights") and _lacks_image_processor(local_settings):
        model_settings["preprocessing"] = {**expected, **given}
    notes = []
    inherited = dict(baseline.stored.recorded_kwargs) if not overrides.get("name") else None
    if inherited and _is_bare_checkpoint(local_settings.get("weights"), inherited):
        model_settings["kwargs"] = inherited | model_settings.get("kwargs", {})
        notes.append(f"The checkpoint is built like the baseline: {format_options(inherited)}.")
    model = load_configured_model({**settings, "model": model_settings}, "cpu")
    check_model(model)
    matched: dict[str, Any] = {"model": model_settings}
    if baseline.are_classes:
        _check_class_count(model, baseline)
        if baseline.stored.knows_class_names:
            names = baseline.stored.class_names
            named = inherit_class_names(model, names)
            _check_class_names(named if may_map_labels else model, names, build_dataset(settings))
            if named is not model:
                model, matched[INHERITED_NAMES_KEY] = named, names
                notes.append("The checkpoint lists no classes, so it gets those of the baseline.")

    typed = overrides.get("preprocessing") or ()
    recorded = find_own_preprocessing({**settings, **matched}, model, baseline.stored, typed)
    expected = {**expected, **recorded}
    # Settings enter the fingerprints, so only the values that differ are set.
    own = json.loads(json.dumps(model.preprocessing))
    kept = {
        key: value for key, value in expected.items() if key not in given and own.get(key) != value
    }
    if kept:
        crop = {}
        if has_default_crop(model.sources) and kept.keys() & {"input_size", "crop_pct"}:
            crop = {key: expected[key] for key in ("crop_pct", "crop_mode")}
        model_settings["preprocessing"] = {**crop, **given, **kept}
        model = replace(model, preprocessing=model.preprocessing | kept)
    checked = {**settings, **matched, "label_check": label_check}
    notes += _check_against_labels(checked, model, baseline) if baseline.are_classes else []
    if recorded:
        notes = [f"The checkpoint is tested as it records: {format_options(recorded)}.", *notes]
    if not kept:
        return matched, notes
    values = ", ".join(f"{key}={value} instead of {own.get(key)}" for key, value in kept.items())
    note = (
        f"The checkpoint is tested with the baseline's preprocessing: {values}. If it was trained "
        "with other values, give them as +model.preprocessing.<key>=<value>."
    )
    return matched, [note, *notes]


def _check_against_labels(
    settings: Mapping[str, Any], model: Model, baseline: Predictions
) -> list[str]:
    """Print and return the warnings of the label check, or raise UsageError for another order.

    A better preprocessing does not stop the comparison, because it can also offset the bias of a
    degraded checkpoint, which must be judged as a regression.
    """
    options = CheckOptions.from_settings(settings)
    better = check_labels(options, model, build_dataset(settings), needs_labels=True).alternative
    if better is None or not (better.is_conclusive or better.is_significant):
        return []
    warning = f"{better.describe()} {better.fix}"
    if better.variant is None:
        warning = f"{better.describe()} {OTHER_CLASSES_ADVICE}"
        # A baseline that is closer to the lower accuracy has the same order as the checkpoint.
        midpoint = (better.was_correct_N.mean() + better.is_correct_N.mean()) / 2
        is_new = baseline.measure_balanced_accuracy() > midpoint
        if better.is_conclusive and is_new and settings["label_check"] == "stop":
            raise UsageError(f"model.weights: {warning} {OVERRULING_ADVICE}")
    logging.getLogger(__name__).warning("%s", warning)
    return [warning]


def _locate_weights(model: Mapping[str, Any], weights: str) -> dict[str, str]:
    """Return the settings for new weights. Loaders take a whole saved model as its `name`."""
    loader, is_remote = model["_target_"].rpartition(".")[2], "://" in weights
    path = Path(fetch_checkpoint(weights) if is_remote else weights).expanduser()
    location = weights if is_remote else path
    if loader != "PredictionTable" and path.suffix.lower() in (".csv", ".tsv", ".parquet"):
        raise UsageError(
            f"model.weights={weights}: A table of predictions can only be compared with another. "
            "Audit the baseline's table first, with model=<table>."
        )
    if loader in ("OnnxFile", "SavedProgram", "PredictionTable"):
        return {"name": weights}
    if (path / "config.json").is_file() and not find_adapter_directory(str(path)):
        if loader == "TimmModel":
            return {"name": f"local-dir:{location}", "weights": "hub"}
        if loader == "TransformersModel":
            is_pickled = model.get("weights") == "pickled" and not any(path.glob("*.safetensors"))
            return {"name": str(location), "weights": "pickled" if is_pickled else "hub"}
    return {"weights": weights}


def _is_bare_checkpoint(weights: str | None, arguments: Collection[str]) -> bool:
    """Return whether weights are a file that records neither its architecture nor the arguments."""
    recorded = RecordedOptions.read(weights)
    is_file = Path(split_source(weights or "")[0]).is_file()
    own_value = recorded.find_typed([*arguments, "gp", "model_kwargs", "model_args"], object)
    return is_file and not recorded.name and own_value is None


def _lacks_image_processor(model: Mapping[str, Any]) -> bool:
    """Return whether the model is a folder that transformers has saved without a processor."""
    if not model["_target_"].endswith(".TransformersModel"):
        return False
    folder = Path(model["name"])
    is_whole = model.get("weights") in ("hub", "pickled") and (folder / "config.json").is_file()
    return is_whole and not any(folder.glob("*processor_config.json"))


def _check_class_count(model: Model, baseline: Predictions) -> None:
    """Raise UsageError unless the model has as many outputs as the baseline."""
    names = _expand_names(baseline.stored.class_names)
    expected = baseline.stored.n_classes or len(names)
    # The count may be unknown, but the predictions give a lower bound.
    minimum = 1 + (pc.max(baseline.rows["prediction"]).as_py() or 0)
    if model.n_classes < minimum or expected not in (0, model.n_classes):
        raise UsageError(
            f"model.weights: The checkpoint has {model.n_classes} classes, but the baseline has "
            f"{expected or f'at least {minimum}'}. {OTHER_CLASSES_ADVICE}"
        )


def _check_class_names(
    model: Model, stored_names: Sequence[str] | str | None, data: Shards
) -> None:
    """Raise UsageError if an output of the model stands for another class than in the baseline."""
    if data.class_outputs is not None:  # This setting overrules the names of both checkpoints.
        return
    names, expected = list(model.class_names), _expand_names(stored_names)
    if not all(name.isdecimal() for name in names):
        expected = expected or data.names() or []
        matches = match_class_names(expected, expand_class_spellings(names))
        for index, (name, old_name) in enumerate(zip(names, expected, strict=False)):
            if old_name.strip() and not old_name.isdecimal() and index not in matches[index]:
                raise UsageError(
                    f"model.weights: The checkpoint has other classes than the baseline. Its "
                    f"output {index} is {name!r} instead of {old_name!r}. {OTHER_CLASSES_ADVICE}"
                )
    elif expected and not model.has_imagenet_classes:
        old_match = match_classes(data, replace(model, class_names=expected))
        if match_classes(data, model).model_indices != old_match.model_indices:
            raise UsageError(
                "model.weights: The checkpoint does not list the baseline's classes, so the labels "
                "would stand for other outputs. Save it with the class names of the baseline, or "
                "make a baseline with dataset.class_names=<file> or dataset.class_names=imagenet."
            )


def _expand_names(stored_names: Sequence[str] | str | None) -> Sequence[str]:
    """Return the class names that a provenance stores, as a list."""
    if isinstance(stored_names, str):
        return [spellings[0] for spellings in load_imagenet_spellings()]
    return stored_names or []


def find_own_preprocessing(
    settings: Mapping[str, Any], model: Model, baseline: StoredSettings, typed: Collection[str]
) -> dict[str, Any]:
    """Return the values in which a checkpoint's recorded preprocessing departs from the baseline.

    `model` was loaded from `settings`, and `typed` lists the keys that the command gives. A value
    that the baseline's checkpoint records too is no departure, because the baseline has overruled
    it.

    Raises:
        UsageError: If the baseline's settings give one of these values.
    """
    expected = baseline.preprocessing
    changed = {
        key: value
        for key, value in _read_recorded_values(settings, model).items()
        if key in expected and key not in typed and not _are_close(value, expected[key])
    }
    if changed:
        overruled = _read_baseline_values(settings, baseline)
        changed = {key: x for key, x in changed.items() if not _are_close(x, overruled.get(key))}
    if disputed := [key for key in changed if key in baseline.model.get("preprocessing", {})]:
        recorded, given = (_format_overrides(disputed, values) for values in (changed, expected))
        raise UsageError(
            "model.preprocessing: The checkpoint records other values than the baseline's settings "
            f"give. If it was trained as it records, add {recorded}. Otherwise, add {given}."
        )
    return changed


def _read_recorded_values(settings: Mapping[str, Any], model: Model) -> dict[str, Any]:
    """Return the preprocessing that a model's files record, even where the settings override it."""
    values: dict[str, Any] = {}
    if settings["model"].get("preprocessing"):
        weights = localise_model_files(settings["model"]).get("weights") or ""
        if Path(split_source(weights)[0]).is_file():
            # The network may not run without the given values, so it is not loaded again.
            options, size = RecordedOptions.read(weights), model.preprocessing["input_size"]
            config = options.update_preprocessing({"input_size": size})
            values = {key: config[key] for key in options.list_sources(size[0])}
        else:
            model = _try_loading(settings, {**settings["model"], "preprocessing": {}}) or model
    for key, value in model.preprocessing.items():
        if key in model.sources and model.sources[key].kind == "recorded":
            values[key] = value
    return json.loads(json.dumps(values))


def _read_baseline_values(settings: Mapping[str, Any], baseline: StoredSettings) -> dict[str, Any]:
    """Return what the baseline's checkpoint records, or nothing if it is no longer at its path."""
    model = _try_loading(settings, baseline.model)
    if model is None or model.weights_hash != baseline.weights_hash:
        return {}
    return _read_recorded_values({**settings, "model": baseline.model}, model)


def _try_loading(settings: Mapping[str, Any], model: Mapping[str, Any]) -> Model | None:
    try:
        return load_configured_model({**settings, "model": dict(model)}, "cpu")
    except UsageError:
        return None


def _are_close(first: Any, second: Any) -> bool:
    if any(value is None or isinstance(value, str) for value in (first, second)):
        return first == second
    is_comparable = np.size(first) == np.size(second) or 1 in (np.size(first), np.size(second))
    return is_comparable and np.allclose(first, second, rtol=0, atol=ROUNDING_TOLERANCE)


def _format_overrides(keys: Collection[str], values: Mapping[str, Any]) -> str:
    return " ".join(
        f"'+model.preprocessing.{key}={str(values[key]).replace(' ', '')}'" for key in keys
    )
