"""Turn a caller's model and data set into a command.

A module and a data set object are written to files in the run directory, which the workers read.
A reference from the caller's own objects goes with them, and proves that nothing was lost.
"""

import json
import os
import shutil
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any
from uuid import uuid4

import torch
from torch import nn

from ..core.storage import Storage
from ..core.system.reference_location import REFERENCE_VARIABLE
from ..core.system.store_listings import release_file_systems
from ..core.system.torch_state import seed_host_generator
from ..errors import UsageError
from ..models import ImagePreprocessor
from ..models.layers import make_example_image
from ..models.loading import unwrap_module
from ..models.saved_program import PROGRAM_PLUGIN
from ..runtime.run.errors import translate_write_errors
from ..studies.base.work.reference import Reference
from .borrowing import use_pytorch_defaults
from .commands import as_list, check_settings, format_list, read_setting, run_command
from .dataset_folders import LIST_NAME, settle_dataset
from .dataset_items import find_attribute
from .dataset_objects import StoredDataset, store_dataset
from .dataset_paths import prepare_paths
from .module_files import (
    SAVED_MODULE_ARGUMENT,
    find_output_source,
    find_release,
    save_for_workers,
    try_out_module,
)
from .modules import adapt_module
from .preprocessing_settings import (
    Preprocessing,
    choose_preprocessing,
    find_unusual_processor,
    read_overrides,
)
from .references import Example, compute_reference, pair_own_inputs, transform_first_samples
from .tensor_transforms import are_unit_pixels
from .transformed_inputs import check_files_of_images, format_palette
from .transforms import Transform

INPUTS_DIRECTORY = "inputs"
NETWORK_SETTINGS = ("model.weights", "model.kwargs")
"""With these settings, the caller asks for another network than the module that was passed."""


@dataclass(frozen=True)
class PreparedCommand:
    """The arguments that stand for a call's objects, and the reference for the command's check."""

    arguments: list[str]
    directory: Storage
    dataset: StoredDataset
    transform: Transform | None
    reference: Reference | None

    def run(
        self,
        job: str,
        further_arguments: Sequence[str],
        *,
        verbose: bool,
        accepted_statuses: Collection[int] = (0,),
        functions: Mapping[str, Any] | None = None,
    ) -> None:
        """Run a job, and keep the reference in the run directory meanwhile."""
        arguments = [*self.arguments, *further_arguments]
        if self.dataset.is_transformed and (config := self.dataset.data_config):
            settings = [text for text in arguments if "=" in text]
            check_files_of_images(settings, self.transform, config, self.dataset.image_sizes)
            arguments = [*arguments, *format_palette(job, self.dataset.palette, config, settings)]
        start = partial(
            run_command,
            job,
            arguments,
            verbose=verbose,
            accepted_statuses=accepted_statuses,
            functions=functions,
        )
        if self.reference is None:
            start()
            return
        names = (INPUTS_DIRECTORY, f"reference-{uuid4().hex}.pt")
        with translate_write_errors(self.directory.out):
            self.directory.write(self.directory.path(*names), self.reference.serialise())
        try:
            start(variables={REFERENCE_VARIABLE: self.directory.location(*names)})
        finally:
            self.directory.remove(self.directory.path(*names))


@use_pytorch_defaults()
def build_command(
    model: Any,
    dataset: Any,
    out: str | os.PathLike[str],
    transform: Transform | None,
    class_names: Sequence[str] | str | None,
    settings: Sequence[str],
) -> PreparedCommand:
    """Write the files that stand for Python objects, and compute the caller's reference."""
    check_settings(settings)
    if not isinstance(model, nn.Module | str | os.PathLike):
        raise UsageError(
            f"model: An object of type {type(model).__name__} cannot be used. Pass a "
            "torch.nn.Module, or what the command takes as model=, such as 'resnet50'."
        )
    release_file_systems()  # The first images are read before the command begins.
    run = Storage(os.fspath(out))
    with seed_host_generator(0):  # A loader would advance the caller's random numbers.
        stored = _prepare_dataset(dataset, model, run, transform, settings)
        settings = [setting for setting in settings if setting not in stored.applied_settings]
        arguments, reference = _prepare_model(model, stored, run, transform, settings)
    arguments += _prepare_class_names(class_names or stored.class_names, run)
    if SAVED_MODULE_ARGUMENT in arguments and (plugins := read_setting(settings, "plugins")):
        settings.append(format_list("plugins", [*as_list(plugins), PROGRAM_PLUGIN]))
    arguments = [*stored.paths, *stored.settings, *arguments, f"out={os.fspath(out)}", *settings]
    transform = transform or find_attribute(dataset, "transform")
    return PreparedCommand(arguments, run, stored, transform, reference)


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


def _prepare_dataset(
    dataset: Any, model: Any, run: Storage, transform: Transform | None, settings: Sequence[str]
) -> StoredDataset:
    """Make the caller's inputs available to the workers."""
    paths, overrides = list_paths(dataset), read_overrides(settings)
    stated = {key: overrides[key] for key in ("mean", "std") if key in overrides}
    get_directory = partial(get_inputs_directory, run, f".new-{uuid4().hex}")
    processor = None if transform or stated else find_unusual_processor(model)
    try:
        if not paths:
            layers = model.modules() if isinstance(model, nn.Module) else ()
            n_channels = next((x.in_channels for x in layers if isinstance(x, nn.Conv2d)), 3)
            stored = store_dataset(
                dataset,
                transform,
                get_directory(),
                n_channels,
                stated_normalisation=stated,
                default_transform=processor,
            )
        elif transform := transform or processor:
            stored = prepare_paths(paths, transform, settings, get_directory)
        else:
            stored = StoredDataset(paths)
        if stored.name is None:
            return stored
        folder = settle_dataset(get_directory(), stored.image_root)
        return replace(stored, paths=[str(folder / LIST_NAME)], name=folder.name)
    finally:
        if run.is_local:
            shutil.rmtree(get_directory(), ignore_errors=True)


def _prepare_model(
    model: Any,
    stored: StoredDataset,
    run: Storage,
    transform: Transform | None,
    settings: Sequence[str],
) -> tuple[list[str], Reference | None]:
    """Return the arguments for the model and its preprocessing, and what the command must match."""
    module = unwrap_module(model) if isinstance(model, nn.Module) else None
    given_name = "" if isinstance(model, nn.Module) else os.fspath(model)
    release = None if module is None else find_release(module)
    equal_release = release if release and release.is_equal else None
    preprocessing = choose_preprocessing(module, release, stored, transform, settings)
    if preprocessing is None:
        return [f"model={given_name}"], None

    is_replaced = any(setting.lstrip("+").startswith(NETWORK_SETTINGS) for setting in settings)
    # Another checkpoint may record a preprocessing of its own.
    is_open = is_replaced and stored.data_config is None
    examples = [] if is_open else _list_examples(stored, preprocessing, settings)
    size = preprocessing.config["input_size"]
    samples = [sample for sample, _ in examples]
    inputs_BCHW = torch.stack([x for _, x in examples]) if examples else make_example_image(size)
    sources = preprocessing.sources
    if is_open:  # Other weights do not record these values.
        passed = {
            argument.partition("=")[0].rpartition(".")[2] for argument in preprocessing.arguments
        }
        sources = {
            key: source if source.kind == "given" else source._replace(kind="assumed")
            for key, source in sources.items()
            if key in passed
        }
    reference = Reference(samples=samples, inputs_BCHW=inputs_BCHW, sources=sources)
    if module is None or (equal_release and is_replaced):
        name = equal_release.name if equal_release else given_name
        return [f"model={name}", *preprocessing.arguments], reference

    if equal_release:
        adapted, arguments = module, [f"model={equal_release.name}"]
    else:
        with try_out_module(module):
            adapted, output = adapt_module(module, size, read_setting(settings, "model.output"))
        directory = get_inputs_directory(run)
        arguments = save_for_workers(module, adapted, output, size, release, directory)
    if not is_replaced:
        reference = compute_reference(model, adapted, samples, inputs_BCHW)
        if read_setting(settings, "model.output") is None:
            sources = sources | find_output_source(module, release)
        reference = replace(reference, sources=sources)
    return [*arguments, *preprocessing.arguments], reference


def _list_examples(
    stored: StoredDataset, preprocessing: Preprocessing, settings: Sequence[str]
) -> list[Example]:
    """Return a few samples with the inputs that the caller expects for them."""
    # No caller can mean to replace a normalisation that we have only assumed.
    replaces_guess = stored.palette is not None and {"mean", "std"} & {*preprocessing.changed_keys}
    if replaces_guess and not are_unit_pixels(list(stored.own_inputs.values())):
        return pair_own_inputs(stored)
    if stored.own_inputs and not preprocessing.changed_keys:
        return pair_own_inputs(stored)
    transform = None if preprocessing.changed_keys else preprocessing.transform
    return transform_first_samples(
        stored, settings, transform or ImagePreprocessor(preprocessing.config)
    )


def _prepare_class_names(names: Sequence[str] | str, run: Storage) -> list[str]:
    if not names:
        return []
    if isinstance(names, str):
        return [f"dataset.class_names={names}"]
    run.write(run.path(INPUTS_DIRECTORY, "classes.txt"), json.dumps(list(names)).encode())
    return [f"dataset.class_names={run.location(INPUTS_DIRECTORY, 'classes.txt')}"]
