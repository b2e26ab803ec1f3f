"""Turn a caller's model and data set into the arguments of a command.

A module and a data set object are written to files in the run directory, which the workers read.
"""

import json
import math
import os
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import torch
from torch import nn

from ..core.storage import Storage
from ..core.system.torch_state import seed_host_generator
from ..errors import UsageError
from ..models import Model, OutputKind
from ..models.layers import get_module_dtype, make_example_image
from ..models.loading import hash_weights, unwrap_module
from ..models.outputs import expand_binary_logit
from ..models.own_network import DEFAULT_PREPROCESSING
from ..models.pickled_network import copy_module, save_module
from ..models.preprocessing import build_resize_config
from ..models.saved_program import PROGRAM_PLUGIN
from ..models.timm import create_network, read_preprocessing
from .borrowing import use_pytorch_defaults
from .commands import as_list, check_settings, format_list, read_setting
from .data_configs import DataConfig, infer_data_config
from .dataset_objects import StoredDataset, store_dataset
from .dataset_paths import prepare_paths
from .modules import adapt_module, find_default_transform, get_module_class_names
from .transforms import Transform

INPUTS_DIRECTORY = "inputs"
N_COMPARED_OUTPUTS = 8
SAVED_MODULE_ARGUMENT = f"plugins=[{PROGRAM_PLUGIN}]"
ANNOTATION_SETTINGS = ("dataset.boxes", "findings.masks.folder", "findings.masks.member")


def prepare_command(
    model: Any,
    dataset: Any,
    out: str | os.PathLike[str],
    transform: Transform | None,
    class_names: Sequence[str] | str | None,
    settings: Sequence[str],
) -> list[str]:
    """Write the files that stand for Python objects, and return all arguments of the command."""
    check_settings(settings)
    run = Storage(os.fspath(out))
    stored = _prepare_dataset(dataset, model, run, transform, settings)
    settings = [setting for setting in settings if setting not in stored.applied_settings]
    arguments = _prepare_arguments(model, stored, run, class_names, settings)
    if SAVED_MODULE_ARGUMENT in arguments and (plugins := read_setting(settings, "plugins")):
        settings.append(format_list("plugins", [*as_list(plugins), PROGRAM_PLUGIN]))
    return [*arguments, f"out={os.fspath(out)}", *settings]


@use_pytorch_defaults()
def _prepare_dataset(
    dataset: Any, model: Any, run: Storage, transform: Transform | None, settings: Sequence[str]
) -> StoredDataset:
    """Make the caller's inputs available to the workers."""
    get_directory = partial(get_inputs_directory, run, "images")
    with seed_host_generator(0):  # A loader would advance the caller's random numbers.
        if not (paths := list_paths(dataset)):
            stored = store_dataset(dataset, transform, get_directory(), _count_channels(model))
        elif transform is not None:
            stored = prepare_paths(paths, transform, settings, get_directory)
        else:
            return StoredDataset(paths)
    for name in ANNOTATION_SETTINGS if stored.is_transformed else ():
        if read_setting(settings, name) not in (None, "none"):
            raise UsageError(
                f"{name}: The run reads the results of your own transform, in which the objects "
                "may have moved. Remove this setting, or pass the images' folder with a transform "
                "that only resizes, crops and normalises."
            )
    return stored


def _count_channels(model: Any) -> int:
    """Return the number of channels that a module's first convolution reads, or else 3."""
    layers = model.modules() if isinstance(model, nn.Module) else ()
    return next((layer.in_channels for layer in layers if isinstance(layer, nn.Conv2d)), 3)


@use_pytorch_defaults()
def _prepare_arguments(
    model: Any,
    stored: StoredDataset,
    run: Storage,
    class_names: Sequence[str] | str | None,
    settings: Sequence[str],
) -> list[str]:
    """Save an in-memory model, and return the command-line arguments for it and the dataset."""
    arguments, config = list(stored.arguments), stored.data_config

    if isinstance(model, nn.Module):
        module = copy_module(unwrap_module(model))
        model = _find_release(module)
        is_set = any(setting.lstrip("+").startswith("model.preprocessing") for setting in settings)
        config = config or (None if is_set else _read_own_config(module))
        if model is None:
            output = read_setting(settings, "model.output")
            size = _read_input_size(settings, config)
            arguments += _save_for_workers(module, size, output, get_inputs_directory(run))
    elif not isinstance(model, str | os.PathLike):
        raise UsageError(
            f"model: An object of type {type(model).__name__} cannot be used. Pass a "
            "torch.nn.Module, or what the command takes as model=, such as 'resnet50'."
        )
    if model is not None:
        arguments.append(f"model={os.fspath(model)}")
    for name, value in (config or {}).items():
        text = list(value) if isinstance(value, tuple | list) else value
        arguments.append(f"model.preprocessing.{name}={text}")

    names = class_names or stored.class_names
    if isinstance(names, str):
        arguments.append(f"dataset.class_names={names}")
    elif names:
        run.write(run.path(INPUTS_DIRECTORY, "classes.txt"), json.dumps(list(names)).encode())
        arguments.append(f"dataset.class_names={run.location(INPUTS_DIRECTORY, 'classes.txt')}")
    return arguments


def list_paths(dataset: Any) -> list[str]:
    """Return the paths that a dataset consists of, or no paths if it is a Python object."""
    entries = dataset if isinstance(dataset, list | tuple) else [dataset]
    are_paths = all(isinstance(entry, str | os.PathLike) for entry in entries)
    return [os.fspath(entry) for entry in entries] if are_paths else []


def get_inputs_directory(run: Storage, *names: str) -> Path:
    """Return the local directory for the files that stand for Python objects."""
    if not run.is_local:
        raise UsageError(
            f"out={run.out}: A module or a data set object is passed on through local files. Use a "
            "local directory, or name the model and the data set as the command does."
        )
    return Path(run.location(INPUTS_DIRECTORY, *names))


def _read_input_size(settings: Sequence[str], config: DataConfig | None) -> Sequence[int]:
    """Return the size (C, H, W) of the inputs that the workers will give to a module."""
    from ..runtime.config.override_values import parse_with_hydra

    size = (config or DEFAULT_PREPROCESSING)["input_size"]
    for name, text in (setting.lstrip("+").split("=", 1) for setting in settings):
        value: Any = override.value() if (override := parse_with_hydra(text)) else None
        if name == "model.preprocessing.input_size" and isinstance(value, list):
            size = value
        elif name == "model.preprocessing" and isinstance(value, dict):
            size = value.get("input_size", size)
    return size


def _read_own_config(module: nn.Module) -> DataConfig:
    """Return the preprocessing that a module of timm or transformers states, or raise."""
    if hasattr(module, "pretrained_cfg"):
        return read_preprocessing(module)
    transform = find_default_transform(module, has_pil_images=True)
    if config := transform and infer_data_config(transform):
        return config
    raise UsageError(
        "model: This module does not specify how its images are preprocessed. Pass "
        "transform=<the function from a PIL image to a tensor that you use for evaluation>."
    )


def _find_release(module: nn.Module) -> str | None:
    """Return the name of the timm release that a module equals, because it knows its classes."""
    config = getattr(module, "pretrained_cfg", None) or {}
    if not config.get("tag") or getattr(module, "num_classes", None) != config.get("num_classes"):
        return None
    name = f"{config['architecture']}.{config['tag']}"
    with suppress(UsageError):  # Without the release, the module is saved like any other.
        release = create_network(name, "hub", match="name", kwargs={})
        if repr(release) == repr(module) and hash_weights(release) == hash_weights(module):
            return name
    return None


def _save_for_workers(
    module: nn.Module, size: Sequence[int], output: OutputKind | None, directory: Path
) -> list[str]:
    """Write a copy of the caller's module, and return the arguments that load it."""
    adapted, output = adapt_module(module, size, output)
    model = Model(module=adapted, preprocessing=build_resize_config(size), output=output)
    with torch.inference_mode():
        logits = model.logits(make_example_image(size).to(get_module_dtype(module)))[0].tolist()
    if others := logits[N_COMPARED_OUTPUTS:]:  # One sum suffers less from rounding than a list.
        logits[N_COMPARED_OUTPUTS:] = [
            sum(math.sin(n) * logit for n, logit in enumerate(others, 1))
        ]
    outputs = " ".join(f"{logit:.2f}" for logit in logits)
    has_one_logit = expand_binary_logit in getattr(adapted, "steps", ())
    arguments = ["model.output=sigmoid"] if output == "sigmoid" or has_one_logit else []
    file = save_module(module, directory, list(get_module_class_names(module)), outputs)
    return [
        "model=module",
        "model._target_=pipeline.models.pickled_network.PickledNetwork",
        f"model.name={file}",
        f"model.label={type(module).__name__}@{hash_weights(module)[:8]}",
        SAVED_MODULE_ARGUMENT,
        *arguments,
    ]
