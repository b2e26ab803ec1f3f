"""Hand a module of a Python program to the workers, even if its class exists only in a notebook."""

import hashlib
import io
import sysconfig
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import torch
from torch import nn

from ..core.components.user_code.pickling import (
    _fill_new_class,  # noqa: F401  # Saved modules name it as a function of this module.
    load_object,
    save_object,
)
from ..core.facts import Source
from ..core.system.error_messages import translate_errors
from ..core.system.files import write_atomically
from ..errors import UsageError
from .class_patches import keep_class_patches
from .loading import complete_class_names, hash_weights, set_training_mode
from .loose_state import move_loose_state
from .model import Model
from .own_network import OwnNetwork
from .recorded_options import RecordedOptions
from .saved_program import PROGRAM_PLUGIN
from .settings import Device, Plugins
from .sources import IMAGENET_DEFAULTS, assign_sources
from .weight_files.loading_code import format_call
from .weight_files.weight_matching import WeightsMismatchError

CLASS_NAMES_ATTRIBUTE = "pixel_quorum_class_names"
"""The attribute of the saved copy that holds the names of its classes."""
IMAGENET_ATTRIBUTE = "pixel_quorum_has_imagenet_classes"
"""The attribute that marks a changed network with the weights of an ImageNet release."""
VERSION_SUFFIX = ".python-version"
"""The suffix of the file that names the Python version whose bytecode a saved module contains."""


@dataclass(frozen=True, kw_only=True)
class PickledNetwork(OwnNetwork):
    """Loads the file that `name` gives, as `save_module` has written it.

    Such a file runs code when it is opened, so it is loaded only if `plugins` contains torch.
    """

    # A hash of the module's code, hooks and attributes, which tells its rows from those of another
    # module with the same weights.
    code: str | None = None

    def load(self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()) -> Model:
        """Load the module, and prepare it like a network of the user's own package."""
        model = super().load(device, precision, plugins)
        if any(hasattr(part, IMAGENET_ATTRIBUTE) for part in model.unmerged_module.modules()):
            model = replace(model, has_imagenet_classes=True)
        saved = (getattr(part, CLASS_NAMES_ATTRIBUTE, ()) for part in model.module.modules())
        names = next(filter(None, saved), None)
        if names is None or model.class_names:
            return model
        return replace(
            model, class_names=complete_class_names(names, model.module, model.n_classes)
        )

    def format_loading(
        self, network: Any, directory: str, load_state: str, plugins: Plugins
    ) -> str:
        """Return a line of Python that opens the saved module and then runs `load_state`."""
        create = format_call("torch.load", self.name, weights_only=False)
        return f"import torch; network = {create}; {load_state.removeprefix('import torch; ')}"

    def _complete_preprocessing(
        self, recorded: RecordedOptions
    ) -> tuple[dict[str, Any], dict[str, Source]]:
        """Keep ImageNet's crop, because the call that saved the module omits keys that equal it."""
        config, known = self._collect_preprocessing(recorded)
        return config, assign_sources(IMAGENET_DEFAULTS, known=known)

    def _create_network(self, plugins: Plugins, /, **inferred_kwargs: Any) -> nn.Module:
        """Open the file, or raise UsageError if it is not trusted or cannot be read."""
        if PROGRAM_PLUGIN not in plugins:
            raise UsageError(
                f"model.name={self.name!r}: A saved module can run code when it is opened. If you "
                f"trust the file, allow it with plugins=[{PROGRAM_PLUGIN}]."
            )
        _check_python_version(Path(self.name))
        with translate_errors(
            f"model.name={self.name!r} cannot be opened",
            "The packages that define the module must be importable.",
        ):
            module = load_object(self.name, "cpu")
        move_loose_state(module, torch.device("cpu"))
        return module

    def _select_recorded_kwargs(
        self, recorded: RecordedOptions, plugins: Plugins
    ) -> dict[str, Any]:
        """Return no argument, because a saved module is already built."""
        return {}

    def _infer_head_kwargs(self, error: WeightsMismatchError, plugins: Plugins) -> dict[str, int]:
        """Return no argument, because a saved module cannot be built with other classes."""
        return {}


def copy_module(module: nn.Module) -> nn.Module:
    """Return the copy that workers would get of a module: on the CPU, and in eval mode."""
    with translate_errors(
        "model: The module cannot be sent to the workers",
        "Remove what cannot be pickled, or give its class with model='module' and the setting "
        "model.name=<package>.<class>.",
    ):
        content = io.BytesIO(save_object(module))
        copy = load_object(content, "cpu")
    keep_class_patches(copy)
    set_training_mode(copy, False)
    return copy


def name_module(copy: nn.Module, class_names: list[str], outputs: str) -> str:
    """Hash a module's weights, layers and classes, and its `outputs` for a fixed image."""
    layers = [type(part).__name__ for part in copy.modules()]
    identity = repr([hash_weights(copy), layers, class_names, outputs])
    return hashlib.sha256(identity.encode()).hexdigest()[:16]


def save_module(
    copy: nn.Module, directory: Path, class_names: list[str], outputs: str, code: str
) -> Path:
    """Write a result of `copy_module` to a file whose name changes only with its behaviour.

    The copy gets the class names as an attribute.
    """
    setattr(copy, CLASS_NAMES_ATTRIBUTE, class_names)
    file = directory / f"{name_module(copy, class_names, outputs)}-{code}.pickle"
    directory.mkdir(parents=True, exist_ok=True)
    with translate_errors("model: A patched method cannot be sent to the workers"):
        content = save_object(copy)
    write_atomically(str(file), content)
    if b"cloudpickle" in content:  # Classes of installed packages are stored by name instead.
        write_atomically(f"{file}{VERSION_SUFFIX}", sysconfig.get_python_version().encode())
    return file


def _check_python_version(file: Path) -> None:
    """Raise UsageError for the bytecode of another Python version, which can crash the process."""
    record, running = Path(f"{file}{VERSION_SUFFIX}"), sysconfig.get_python_version()
    if record.is_file() and (saved := record.read_text("utf8")) != running:
        raise UsageError(
            f"model.name={str(file)!r}: The module's code was saved by Python {saved}, and cannot "
            f"run in Python {running}. Repeat the Python call that has passed the module. For a "
            "baseline, promote that run again."
        )
