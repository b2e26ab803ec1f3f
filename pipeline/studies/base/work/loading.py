"""Build the model, the dataset and the methods from settings, and read images for a model."""

import logging
import os
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, NamedTuple

import torch
from torch import Tensor

from ....core.class_ranks import parse_rank
from ....core.components import build_component, build_from_settings
from ....core.components.run_settings import PRECISIONS
from ....core.system.reference_location import get_reference_location
from ....core.system.torch_state import preserve_torch_settings, set_float32_precision
from ....data import Sample, SampleRef, build_dataset
from ....data.shards import Shards
from ....errors import UsageError
from ....inference.acceleration import use_mixed_precision
from ....inference.players.model_input import read_model_input
from ....models import Model
from ....models.colours import COLOURS_KEY
from ....models.recorded_options import log_once
from ....models.settings import remove_input_notes
from ....models.sources import choose_release
from ....models.weight_files.remote_files import localise_model_files
from ....models.weight_files.weights import split_source
from .class_level import fit_class_level, fit_label_column
from .class_matching import (
    ClassMatch,
    ClassMatchOptions,
    inherit_class_names,
    match_classes,
    resolve_target,
)
from .fingerprints import build_shared_identity
from .forward import check_rank
from .reference import Reference


class MatchedDataset(NamedTuple):
    """A dataset with its classes matched to a model. `identity` goes into every fingerprint."""

    data: Shards
    classes: ClassMatch
    identity: dict[str, Any]


def build_model_loader(settings: Mapping[str, Any]) -> Any:
    """Build the loader of the setting `model`, after fetching any files that are given as URLs."""
    return build_from_settings(
        {**settings, "model": localise_model_files(remove_input_notes(settings["model"]))}, "model"
    )


def load_configured_model(settings: Mapping[str, Any], device: str) -> Model:
    """Load the model that the settings describe, for a command or a worker.

    PyTorch's TF32 switches are turned off for the rest of the process.
    If a Python call has started the command, the model must reproduce the caller's reference.
    """
    precision = settings["engine"]["precision"]
    if precision not in PRECISIONS:
        raise UsageError(
            f"engine.precision={precision!r}: This precision is not supported. "
            f"Use one of {list(PRECISIONS)}."
        )
    # The user's function may move the network to the other kind of device.
    set_float32_precision("cpu" if device.startswith("cuda") else "cuda")
    set_float32_precision(device.partition(":")[0])
    plugins = settings.get("plugins", ())
    is_mixed = precision == "mixed"
    with preserve_torch_settings():  # The user's file may switch to TF32 when it is imported.
        model = build_model_loader(settings).load(
            device, "fp32" if is_mixed else precision, plugins
        )
    given = settings["model"].get("preprocessing") or {}
    if (palette := given.get(COLOURS_KEY)) is not None:
        model = replace(model, palette=palette)
    # Build these now, so that invalid preprocessing fails once and not for every image.
    _ = model.transform, model.colours
    if location := get_reference_location():
        reference = Reference.load(location)
        if reference.outputs and model.dtype != torch.float32:
            # Rounding to 16 bits would hide all but the largest differences.
            reference.check(build_model_loader(settings).load("cpu", "fp32", plugins))
        reference.check(model)
        model.sources.update(reference.sources)
    model.sources.update(choose_release(model.sources, given))
    return use_mixed_precision(model) if is_mixed else model


def build_methods(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Build the explanation methods that the settings list."""
    plugins = settings.get("plugins", ())
    return {
        name: build_component(method_settings, f"methods.{name}", plugins)
        for name, method_settings in settings["methods"].items()
    }


def open_dataset_for_model(settings: Mapping[str, Any], model: Model) -> MatchedDataset:
    """Open the dataset of a run and match its classes to the model."""
    if "methods" in settings and not settings["methods"]:
        raise UsageError(
            "methods is empty. Choose at least one method, such as "
            "methods=[moxi_insertion,gradcam]."
        )
    options = ClassMatchOptions.from_settings(settings)
    data, model, classes = match_dataset(options, build_dataset(settings), model)
    target = resolve_target(settings["target"], classes.names)
    if target == "label" and classes.attribute is not None:
        target = classes.attribute
    if rank := parse_rank(target):
        check_rank(rank, model, has_answer=bool(settings.get("answer")))
    identity = build_shared_identity(
        model,
        model_settings=settings["model"],
        dataset_settings=settings["dataset"],
        target=target,
        precision=settings["engine"]["precision"],
    )
    return MatchedDataset(data, classes, identity)


def match_dataset(
    options: ClassMatchOptions, data: Shards, model: Model
) -> tuple[Shards, Model, ClassMatch]:
    """Decide for which output each label stands. Every command and check decides it here.

    Returns:
        The dataset as it is read for this model, the model with the class names that count, and
        the correspondence. Passing the first two in again gives the same result.
    """
    if options.explains_classes:
        model = inherit_class_names(model, options.inherited_names)
        data = fit_class_level(data, model, needs_labels=options.target == "label")
        data = fit_label_column(data, model)
        model = _rename_folder_classes(data, model)
        model = _prefer_given_class_names(data, model, options.weights)
    classes = match_classes(data, model, explains_classes=options.explains_classes)
    if model.class_names and classes.model_indices is None:
        # The samples may give their labels as the model's class names instead of as indices.
        data = data.with_model_class_names(classes.names)
    return data, model, classes


def _rename_folder_classes(data: Shards, model: Model) -> Model:
    """Rename a model's classes as the dataset renames its folders, if it has their names."""
    renamed = data.names_by_own_name
    if not model.class_names or not renamed.keys() >= set(model.class_names):
        return model
    return replace(model, class_names=[renamed[name] for name in model.class_names])


def _prefer_given_class_names(data: Shards, model: Model, weights: str | None) -> Model:
    """Drop a checkpoint's class names if `dataset.class_names` gives all outputs other names.

    Names that the checkpoint also has are matched, because they may be in the dataset's order.
    """
    is_checkpoint = "://" in (weights or "") or os.path.isfile(split_source(weights or "")[0])
    if not (is_checkpoint and data.class_names and model.class_names):
        return model
    has_all_outputs = len(data.names() or ()) == len(model.class_names)
    if not (has_all_outputs and match_classes(data, model).has_no_common_class):
        return model
    log_once(logging.INFO, "dataset.class_names overrides the class names of the checkpoint.")
    return replace(model, class_names=())


def read_image(model: Model, data: Shards, ref: SampleRef) -> tuple[Sample, Tensor]:
    """Read a sample and preprocess its image. The label keeps the dataset's class index."""
    sample = data.read(ref)
    return sample, preprocess_sample(model, sample)


def preprocess_sample(model: Model, sample: Sample) -> Tensor:
    """Decode the image of a sample and apply a model's preprocessing.

    The result is normalised and has the shape (C, H, W). A damaged image raises `ValueError`.
    """
    return read_model_input(sample, model.transform)
