"""Load a network from the user's own class and a checkpoint file."""

from dataclasses import dataclass, field
from inspect import Parameter
from pathlib import Path
from typing import Any

import torch
from torch import nn

from ..core.facts import GIVEN, Source
from ..core.system.error_messages import translate_errors
from ..core.system.signatures import read_parameters
from ..core.system.torch_state import seed_host_generator
from ..errors import UsageError
from .functions import import_plugin_callable
from .loading import hash_weights, prepare_model
from .model import Model
from .own_preprocessing import DEFAULT_PREPROCESSING, remove_imagenet_crop
from .recorded_options import TRAINING_ARGUMENT, RecordedOptions, mark_architecture
from .settings import Device, OutputKind, Plugins, check_model_settings
from .sources import OUTPUT_KEY, UNSTATED_OUTPUT, describe_release
from .weight_files.checkpoint_copies import CheckpointCopy
from .weight_files.loading_code import format_call
from .weight_files.normalising_buffers import read_normalisation
from .weight_files.release_files import find_file_release
from .weight_files.weight_matching import WeightsMismatchError, load_matching_weights
from .weight_files.weights import read_weights

CLASS_COUNT_ARGUMENTS = ("num_classes", "n_classes", "nb_classes", "num_labels", "classes")
"""The names of an argument that is set to the number of classes of a checkpoint's head."""


@dataclass(frozen=True, kw_only=True)
class OwnNetwork:
    """Loads any PyTorch module that a class or function of the user's package returns."""

    # The class or function, as <package>.<name>, such as mypkg.Net.
    name: str
    # A .safetensors or .pth file. null keeps the weights that the class creates.
    weights: str | None = None
    # How tensors of the weights are paired with the network: by name, or by order if they have
    # different names.
    match: str = "name"
    # The model's name in rows and figures. null gives Net@<start of the weights' hash>.
    label: str | None = None
    # The layer that CAM methods read. null selects the last feature map.
    cam_layer: str | None = None
    # Keyword arguments for the class or function, such as {classes: 7}.
    kwargs: dict[str, Any] = field(default_factory=dict)
    # The input_size, mean, std, crop_pct, crop_mode and interpolation of the training. A run asks
    # for each key that the checkpoint does not record, unless the key changes no image.
    preprocessing: dict[str, Any] = field(default_factory=dict)
    # The meaning of the logits: softmax (exclusive classes), sigmoid (independent labels) or scalar
    # (one number). null infers it from the outputs and the labels, or else a run asks for it.
    output: OutputKind | None = None
    # Increase this number to compute all rows again. Only `run` notices an edit.
    version: int = 1

    def __post_init__(self):
        check_model_settings(self.preprocessing, self.output, self.match)

    def load(self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()) -> Model:
        """Build the network and load its weights."""
        kwargs = self._select_recorded_kwargs(RecordedOptions.read(self.weights), plugins)
        module, _ = self._create_network_with_weights(plugins, kwargs)
        normalises = read_normalisation([*module.named_buffers(), *module.named_parameters()])
        recorded = RecordedOptions.read(self.weights, applies_buffers=not normalises)
        variant = {key: value for key, value in kwargs.items() if key not in CLASS_COUNT_ARGUMENTS}
        mark_architecture(module, self.name, variant)
        preprocessing, sources = self._complete_preprocessing(recorded)
        if not self.output:
            release = find_file_release(self.weights)
            sources[OUTPUT_KEY] = (
                describe_release(release.name, has_its_weights=True) if release else UNSTATED_OUTPUT
            )
        weights_hash = hash_weights(module)
        model = prepare_model(
            module,
            name=self.label or f"{self.name.rpartition('.')[2]}@{weights_hash[:8]}",
            weights_hash=weights_hash,
            preprocessing=preprocessing,
            device=device,
            precision=precision,
            cam_layer=self.cam_layer,
            output=self.output,
            class_names=recorded.class_names,
            sources=sources,
        )
        recorded.announce(model)
        model.recorded_kwargs.update(variant)
        return model

    def load_network(self, plugins: Plugins = ()) -> nn.Module:
        """Build the network with its weights, without fused layers or wrappers."""
        return self._create_network_with_weights(plugins)[0]

    def save_network(self, network: Any, directory: Path) -> tuple[str, Path]:
        """Write a state dict for the network's `load_state_dict`.

        It returns the name of the setting and its value, with which this loader loads the saved
        weights.
        """
        path = directory / "weights.pth"
        torch.save(network.state_dict(), path)
        return "weights", path

    def prepare_checkpoint_copy(self, network: Any, directory: Path) -> CheckpointCopy | None:
        """Plan the copy of the user's checkpoint, or return None if there is no checkpoint."""
        return CheckpointCopy.plan(self.weights, directory)

    def format_loading(
        self, network: Any, directory: str, load_state: str, plugins: Plugins
    ) -> str:
        """Return a line of Python that builds `network` and then runs `load_state`."""
        _, inferred_kwargs = self._create_network_with_weights(plugins)
        create = format_call(self.name, **self.kwargs, **inferred_kwargs)
        return f"import {self.name.rpartition('.')[0]}; network = {create}; {load_state}"

    def _complete_preprocessing(
        self, recorded: RecordedOptions
    ) -> tuple[dict[str, Any], dict[str, Source]]:
        """Return the data config and the source of each of its keys."""
        return remove_imagenet_crop(*self._collect_preprocessing(recorded))

    def _collect_preprocessing(
        self, recorded: RecordedOptions
    ) -> tuple[dict[str, Any], dict[str, Source]]:
        """Return ImageNet's data config with all that is known, and the sources of the latter."""
        size = self.preprocessing.get("input_size") or (recorded.n_channels or 3, 224, 224)
        config, sources = DEFAULT_PREPROCESSING | {"input_size": size}, {}
        if size[0] == 3 and (release := find_file_release(self.weights)):
            released = release.read_preprocessing()
            config |= released
            sources = dict.fromkeys(released, describe_release(release.name, has_its_weights=True))
        sources |= {**recorded.list_sources(size[0]), **dict.fromkeys(self.preprocessing, GIVEN)}
        return recorded.update_preprocessing(config) | dict(self.preprocessing), sources

    def _create_network_with_weights(
        self, plugins: Plugins, kwargs: dict[str, Any] | None = None
    ) -> tuple[nn.Module, dict[str, Any]]:
        """Return the network, and the arguments that the checkpoint adds to the user's.

        `kwargs` are the recorded arguments, if they have already been read.
        """
        if kwargs is None:
            kwargs = self._select_recorded_kwargs(RecordedOptions.read(self.weights), plugins)
        module = self._create_network(plugins, **kwargs)
        source = self.weights
        if source is None:
            return module, kwargs
        state = read_weights(source, plugins)
        try:
            load_matching_weights(module, state, match=self.match, source=source)
        except WeightsMismatchError as error:
            head_kwargs = self._infer_head_kwargs(error, plugins)
            if not head_kwargs:
                raise
            kwargs = kwargs | head_kwargs
            module = self._create_network(plugins, **kwargs)
            load_matching_weights(module, state, match=self.match, source=source)
        return module, kwargs

    def _select_recorded_kwargs(
        self, recorded: RecordedOptions, plugins: Plugins
    ) -> dict[str, Any]:
        """Return Lightning's hyperparameters that the class takes, unless they are defaults."""
        defaults = self._read_defaults(plugins)

        def is_needed(name: str) -> bool:
            """Accept an argument that is required, or that may affect the predictions."""
            if name not in defaults or name in self.kwargs:
                return False
            return defaults[name] is Parameter.empty or not TRAINING_ARGUMENT.search(name)

        kwargs = recorded.select_arguments(["hyper_parameters"], is_needed, defaults)
        return {
            name: value for name, value in kwargs.items() if repr(value) != repr(defaults[name])
        }

    def _infer_head_kwargs(self, error: WeightsMismatchError, plugins: Plugins) -> dict[str, int]:
        """Return the argument that gives the file's number of classes, if the class has one."""
        defaults = self._read_defaults(plugins)
        for name in CLASS_COUNT_ARGUMENTS:
            if isinstance(defaults.get(name), int) and name not in self.kwargs:
                n_classes = error.infer_class_count(defaults[name])
                return {name: n_classes} if n_classes else {}
        return {}

    def _read_defaults(self, plugins: Plugins) -> dict[str, Any]:
        """Return the default of each argument of the user's class, or else `Parameter.empty`."""
        create = import_plugin_callable("model.name", self.name, plugins)
        try:
            return {name: item.default for name, item in read_parameters(create).items()}
        except ValueError:  # Some callables have no signature.
            return {}

    def _create_network(self, plugins: Plugins, /, **inferred_kwargs: Any) -> nn.Module:
        """Call the user's class with a fixed seed, so that random weights are reproducible.

        Raises UsageError if `name` cannot be imported, or if the call fails or returns no module.
        """
        prefix = f"model.name={self.name!r}"
        create = import_plugin_callable("model.name", self.name, plugins)
        with (
            translate_errors(f"{prefix} raised an error", "Check model.kwargs."),
            seed_host_generator(0),
        ):
            module = create(**self.kwargs, **inferred_kwargs)
        if not isinstance(module, nn.Module):
            raise UsageError(
                f"{prefix} returns {type(module).__name__}, not a torch.nn.Module. Name a class or "
                "function that returns a module."
            )
        return module
