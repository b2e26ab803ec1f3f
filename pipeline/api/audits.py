"""Run `pixel-quorum audit` from Python.

The command runs as a process of its own, so the caller's process gets neither Ray nor new signal
handlers. A module and a data set object are first written to files in the run directory.
"""

import json
import math
import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, fields
from functools import partial
from pathlib import Path
from typing import Any

import torch
from torch import nn

from ..analysis.report.bundle import VERDICT_STYLE_SHEET
from ..audits.evidence.rows import AUDIT
from ..audits.verdict.decision import EXIT_STATUSES
from ..audits.verdict.presentation import load_verdict, render_verdict_html
from ..audits.verdict.results import Verdict
from ..audits.verdict.sentences import format_verdict
from ..core.storage import RowScope, RunDir, Storage
from ..core.storage.scope import load_last_scope
from ..core.system.torch_state import seed_host_generator
from ..errors import RunError, UsageError
from ..models import Model, OutputKind
from ..models.layers import get_module_dtype, make_example_image
from ..models.loading import hash_weights, unwrap_module
from ..models.outputs import expand_binary_logit
from ..models.own_network import DEFAULT_PREPROCESSING
from ..models.pickled_network import copy_module, save_module
from ..models.preprocessing import build_resize_config
from ..models.saved_program import PROGRAM_PLUGIN
from ..models.timm import create_network, read_preprocessing
from ..runtime.verification import read_last_accepted_settings
from ..studies.base import AggregationOptions, summarize_run
from .borrowing import use_pytorch_defaults
from .commands import check_settings, read_setting, run_command
from .data_configs import DataConfig, infer_data_config
from .dataset_objects import StoredDataset, store_dataset, store_training_set
from .dataset_paths import prepare_paths
from .modules import adapt_module, find_default_transform, get_module_class_names
from .transforms import Transform

INPUTS_DIRECTORY = "inputs"
N_COMPARED_OUTPUTS = 8
ANNOTATION_SETTINGS = ("dataset.boxes", "findings.masks.folder", "findings.masks.member")


@dataclass(frozen=True, kw_only=True, repr=False)
class AuditResult(Verdict):
    """The accuracy, failure groups and shortcuts of a model. It prints as text or notebook HTML.

    Attributes:
        report: The path of the HTML report.
    """

    report: str

    def __repr__(self) -> str:
        return format_verdict(self)

    def _repr_html_(self) -> str:
        """Return the verdict as the report shows it."""
        return f"<style>{VERDICT_STYLE_SHEET.read_text('utf8')}</style>{render_verdict_html(self)}"


def audit(
    model: str | os.PathLike[str] | nn.Module,
    dataset: Any,
    *,
    out: str | os.PathLike[str],
    train: Any = None,
    transform: Transform | None = None,
    class_names: Sequence[str] | str | None = None,
    settings: Sequence[str] = (),
    verbose: bool = True,
) -> AuditResult:
    """Find out how good a classifier is, where it fails and why, as `pixel-quorum audit` does.

    A repeated call computes only what is missing.

    Args:
        model: Whatever the command takes as `model=`, or a module, which is not changed.
        dataset: Whatever the command takes as its data set, such as a folder or a pattern of tars.
            Or a PyTorch or Hugging Face data set whose items are pairs of an image and a label, or
            dictionaries with `image` and `label`, or a loader of such items. A label may be a
            vector of zeros and ones. Further values are searched for failure groups. Float tensors
            count as finished inputs of the model.
        out: The run directory. It must be local if a module or a data set object is passed.
        train: The training images, as one path or as an object like `dataset`. They are searched
            for copies of the audited images and for their subjects. Random augmentation can hide
            copies, except in an `ImageFolder`, whose files are read.
        transform: Any deterministic function from an image to the model's input. A module needs it
            unless it comes from timm or transformers, or the data set returns tensors.
        class_names: The names of the model's outputs in their order, or `imagenet`. By default
            they come from the model, or else from the data set.
        settings: Further arguments of the command, such as `["model.weights=mine.pth"]`. A
            network with a single logit needs `model.output=sigmoid`. With
            `evidence.enabled=false`, the call returns without the evidence of single images.
        verbose: Whether to print the command's output while it runs.

    Returns:
        The verdict, with `decision`, `problems`, `checks`, `accuracy`, `failure_groups` and
        `findings`. A requirement that is missed makes the decision `blocked`, and raises nothing.

    Raises:
        UsageError: If the arguments cannot work, or if another class order or preprocessing fits
            the labels far better. The message then says what to add to `settings`.
        RunError: If the audit ends early, or if too many images fail.

    Example:
        >>> result = audit(network, "photos/", out="runs/photos", transform=transform)
        >>> print(result.accuracy, [group.description for group in result.failure_groups])
    """
    check_settings(settings)
    run = Storage(os.fspath(out))
    stored = _prepare_dataset(dataset, model, run, transform, settings)
    settings = [setting for setting in settings if setting not in stored.applied_settings]
    arguments = _prepare_arguments(model, stored, run, class_names, settings)
    if train is not None:
        arguments.append(f"train={_prepare_training_set(train, run)}")
    arguments += [f"out={os.fspath(out)}", *settings]
    run_command("audit", arguments, verbose=verbose, accepted_statuses=set(EXIT_STATUSES.values()))
    return load_audit_result(os.fspath(out))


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
                f"{name}: The audit reads the results of your own transform, in which the objects "
                "may have moved. Remove this setting, or pass the images' folder with a transform "
                "that only resizes, crops and normalises."
            )
    return stored


@use_pytorch_defaults()
def _prepare_training_set(train: Any, run: Storage) -> str:
    """Return the path from which the command reads the training images."""
    if len(paths := list_paths(train)) > 1:
        raise UsageError("train: Pass one path. A pattern can name several folders or tars.")
    with seed_host_generator(0):
        return paths[0] if paths else store_training_set(train, get_inputs_directory(run, "train"))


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
            f"model: An object of type {type(model).__name__} cannot be audited. Pass a "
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
    with suppress(UsageError):  # Without the release, the module is audited like any other.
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
        f"plugins=[{PROGRAM_PLUGIN}]",
        *arguments,
    ]


@use_pytorch_defaults()
def load_audit_result(out: str, plugins: Sequence[str] | None = None) -> AuditResult:
    """Read the verdict on the model and the images of a run directory's last audit.

    Without `plugins`, the stored plugins are trusted, which suits only the caller's own audit.
    """
    run = RunDir(out, AUDIT)
    *_, settings = read_last_accepted_settings(run)
    allowed = settings["plugins"] if plugins is None else plugins
    values = {"plugins": allowed, "confidence": settings["findings"]["confidence"]}
    scopes: dict[str, RowScope | None] = {}
    if settings["evidence"].get("enabled", True):
        scopes["audit"] = load_last_scope(run, AUDIT)
    if settings["findings"]["enabled"]:
        scopes["findings"] = None
    summaries = summarize_run({"out": out, **values}, scopes)
    verdict = load_verdict(summaries, AggregationOptions(**values))
    if verdict is None:
        raise RunError(f"out={out}: No image could be classified. The report lists the errors.")
    parts = {field.name: getattr(verdict, field.name) for field in fields(verdict)}
    return AuditResult(**parts, report=run.location("report", "index.html"))
