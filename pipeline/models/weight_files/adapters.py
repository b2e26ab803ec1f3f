"""Merge a LoRA adapter, as the package peft saves it, into the weights of its base network."""

import json
import warnings
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from ...core.system.error_messages import format_one_line, translate_errors
from ...core.system.torch_files import (
    ADAPTER_CONFIG_FILE,
    ADAPTER_WEIGHTS_FILES,
    find_adapter_directory,
)
from ...errors import UsageError
from ..transformers_utils import is_transformers_model
from .checkpoint_files import load_checkpoint_file
from .weight_matching import WeightsMismatchError

PEFT_PREFIX = "base_model.model."
LORA_MARKER = ".lora_"
WRAPPER_NAMES = ("base_layer", "modules_to_save")
"""The parts that peft inserts into the names of a network's own tensors."""
MERGING_ADVICE = (
    "Check that the adapter belongs to this base model. Otherwise merge it with peft's "
    "merge_and_unload(), save the result, and use that model."
)


@dataclass(frozen=True)
class Adapter:
    """The files of a LoRA adapter.

    Besides low-rank updates, an adapter may hold whole tensors that replace those of the base
    network, such as a new classifier head.
    """

    directory: Path

    @classmethod
    def find(cls, path: str) -> Adapter | None:
        """Recognise an adapter.

        It returns the adapter, or None if the path does not lead to one.
        """
        directory = find_adapter_directory(path)
        return cls(directory) if directory else None

    def locate_base_model(self) -> str:
        """Read which model the adapter was trained on.

        The result is a directory or a hub repository. A relative directory is looked up in the
        current directory, and then in the adapter's directory and its parents.
        """
        base = str(self._config.get("base_model_name_or_path") or "")
        roots = (Path(), self.directory, *self.directory.resolve().parents)
        for root in roots if base else ():
            if (root / base / "config.json").is_file():
                return str(root / base)
        if base and base.count("/") <= 1 and not base.startswith((".", "/", "~")):
            revision = self._config.get("revision")
            return f"{base}@{revision}" if revision else base
        problem = f"Its base model {base} does not exist" if base else "It names no base model"
        raise UsageError(
            f"model={self.directory}: This is a LoRA adapter. {problem}. Give the base model too, "
            f"as in model=<name or directory> model.weights={self.directory}."
        )

    @cached_property
    def replacements(self) -> dict[str, Tensor]:
        """The whole tensors, under the names that the base network had when they were saved."""
        return {
            ".".join(part for part in name.split(".") if part not in WRAPPER_NAMES): tensor
            for name, tensor in self._tensors.items()
            if LORA_MARKER not in name and ".original_module." not in name
        }

    def merge_into(self, network: nn.Module, untrained: Collection[str] = ()) -> None:
        """Change the weights of a base network, so that it computes what the adapted network does.

        `untrained` names the tensors for which the base model has no weights. A whole tensor of
        another shape, such as a new head, raises `WeightsMismatchError`.
        """
        replacements = {
            _translate_name(network, name): tensor for name, tensor in self.replacements.items()
        }
        expected = network.state_dict()
        for name, tensor in replacements.items():
            if name not in expected or expected[name].shape != tensor.shape:
                raise WeightsMismatchError(
                    f"{self._prefix} has {name} of shape {tuple(tensor.shape)}, which its base "
                    f"model does not have. {MERGING_ADVICE}",
                    expected,
                    replacements,
                )
        if missing := sorted(set(untrained) - set(replacements)):
            raise UsageError(
                f"{self._prefix} and its base model both lack {', '.join(missing[:3])}. Train the "
                "adapter with the head in modules_to_save, so that the head is saved with it."
            )
        network.load_state_dict(replacements, strict=False)
        with (
            translate_errors(f"{self._prefix} does not fit its base model", MERGING_ADVICE),
            torch.random.fork_rng(devices=[]),
            warnings.catch_warnings(),
        ):
            warnings.simplefilter("ignore")  # Whatever peft cannot load becomes an error below.
            self._merge_updates(network)

    @property
    def _prefix(self) -> str:
        """The start of error messages."""
        return f"model: The LoRA adapter {self.directory}"

    @cached_property
    def _config(self) -> dict[str, Any]:
        """The content of `adapter_config.json`. Raises UsageError unless it describes LoRA."""
        with translate_errors(f"{self._prefix} has no readable {ADAPTER_CONFIG_FILE}"):
            config = dict(json.loads((self.directory / ADAPTER_CONFIG_FILE).read_bytes()))
        if config.get("peft_type") != "LORA":
            raise UsageError(
                f"model: {self.directory} holds an adapter of the type {config.get('peft_type')}, "
                "but only LoRA adapters are loaded. Merge it with peft's merge_and_unload(), save "
                "the result, and use that model."
            )
        return config

    @cached_property
    def _tensors(self) -> dict[str, Tensor]:
        """All tensors of the adapter, without peft's prefix."""
        for path in (self.directory / name for name in ADAPTER_WEIGHTS_FILES):
            if self._config and path.is_file():
                state = load_checkpoint_file(str(path))
                return {name.removeprefix(PEFT_PREFIX): tensor for name, tensor in state.items()}
        raise UsageError(
            f"{self._prefix} has no {ADAPTER_WEIGHTS_FILES[0]}. Copy the whole directory that "
            "save_pretrained wrote."
        )

    def _merge_updates(self, network: nn.Module) -> None:
        """Let peft add the low-rank updates, after checking that every update found its layer."""
        try:
            import peft
        except ImportError as error:
            raise UsageError(
                f"{self._prefix} needs the package peft, which cannot be imported "
                f"({format_one_line(error)}). Run `pip install 'pixel-quorum[lora]'`."
            ) from None
        updates = {name: tensor for name, tensor in self._tensors.items() if LORA_MARKER in name}
        saved_layers = {name.partition(LORA_MARKER)[0] for name in updates}
        layer_by_saved_name = {
            layer: _translate_name(network, f"{layer}.weight").removesuffix(".weight")
            for layer in saved_layers
        }
        config = peft.LoraConfig.from_pretrained(str(self.directory))
        _target_layers(config, layer_by_saved_name)
        state = {}
        for name, tensor in updates.items():
            layer, marker, suffix = name.partition(LORA_MARKER)
            state[f"{PEFT_PREFIX}{layer_by_saved_name[layer]}{marker}{suffix}"] = tensor

        adapted = peft.PeftModel(network, config)  # type: ignore[arg-type]
        result = peft.set_peft_model_state_dict(adapted, state)
        missing = [name for name in result.missing_keys if LORA_MARKER in name]
        if unmatched := [*result.unexpected_keys, *missing]:
            raise ValueError(f"{len(unmatched)} tensors have no partner, such as {unmatched[0]}")
        adapted.merge_and_unload()


def _target_layers(config: Any, layer_by_saved_name: Mapping[str, str]) -> None:
    """Make a `LoraConfig` name exactly the adapted layers, each with its own rank and alpha.

    The saved patterns may refer to names that a newer release of transformers has changed.
    """
    from peft.utils.other import get_pattern_key

    for setting in ("rank_pattern", "alpha_pattern"):
        values: dict[str, int] = getattr(config, setting) or {}
        keys = {new: get_pattern_key([*values], old) for old, new in layer_by_saved_name.items()}
        setattr(config, setting, {new: values[key] for new, key in keys.items() if key in values})
    config.target_modules = set(layer_by_saved_name.values())
    config.exclude_modules = config.layers_to_transform = config.layers_pattern = None
    config.modules_to_save = config.task_type = None
    config.bias = "none"  # Trained biases are among the replacements.


def _translate_name(network: Any, name: str) -> str:
    """Return the name that a tensor of an adapter's base model has in this network."""
    if not is_transformers_model(network):
        return name.removeprefix("timm_model.")  # transformers keeps a timm network there.
    from transformers.conversion_mapping import get_model_conversion_mapping
    from transformers.core_model_loading import WeightRenaming, rename_source_key

    try:
        network.get_submodule(name.rpartition(".")[0])
    except AttributeError:
        conversions = get_model_conversion_mapping(network)
        renamings = [item for item in conversions if isinstance(item, WeightRenaming)]
        return rename_source_key(name, renamings, [])[0]
    return name
