"""Import the optional package transformers, and read facts from its models and configurations."""

import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import torch
from huggingface_hub import try_to_load_from_cache
from safetensors import safe_open
from torch import nn

from ..core.components import compute_fingerprint
from ..core.system.error_messages import format_one_line
from ..core.system.signatures import read_parameters
from ..errors import UsageError
from .downloads import silence_hub_requests
from .preprocessing import build_resize_config
from .settings import OutputKind

OUTPUT_KIND_BY_PROBLEM_TYPE: dict[str | None, OutputKind] = {
    "single_label_classification": "softmax",
    "multi_label_classification": "sigmoid",
    "regression": "scalar",
}
CONVERSION_VARIABLE = "DISABLE_SAFETENSORS_CONVERSION"
"""Without it, the library asks a bot on the hub to add safetensors to a repository without them."""
INTERPOLATION_ARGUMENT = "interpolate_pos_encoding"
IRRELEVANT_CONFIG_KEYS = (
    "_name_or_path",
    "architectures",
    "dtype",
    "id2label",
    "label2id",
    "transformers_version",
)
"""The keys of a configuration that have no effect on the numbers that we compute with the model."""
SAFETENSORS_FLOATS = {
    "F16": torch.float16,
    "BF16": torch.bfloat16,
    "F32": torch.float32,
    "F64": torch.float64,
}


@contextmanager
def use_transformers(name: str, setting: str = "model.name") -> Iterator[Any]:
    """Import transformers, and switch off its log messages and progress bars inside the block."""
    try:
        import transformers
        from transformers.utils import logging
    except ImportError as error:
        raise UsageError(
            f"{setting}={name!r} needs the package transformers, which cannot be imported "
            f"({format_one_line(error)}). Run `pip install transformers`."
        ) from None
    had_conversion_variable = CONVERSION_VARIABLE in os.environ
    os.environ.setdefault(CONVERSION_VARIABLE, "1")
    previous_verbosity = logging.get_verbosity()
    had_progress_bars = logging.is_progress_bar_enabled()
    logging.set_verbosity_error()
    logging.disable_progress_bar()
    try:
        with silence_hub_requests():
            yield transformers
    finally:
        if not had_conversion_variable:
            os.environ.pop(CONVERSION_VARIABLE, None)
        logging.set_verbosity(previous_verbosity)
        if had_progress_bars:
            logging.enable_progress_bar()


def load_pretrained(library_class: Any, location: str, **options: Any) -> Any:
    """Call `from_pretrained`, and reject the empty tokenizer that it builds without files.

    Missing or refused files raise `OSError`, but the library raises other types too.
    """
    loaded = library_class.from_pretrained(location, **options)
    tokenizer = getattr(loaded, "tokenizer", loaded)
    special_tokens = getattr(tokenizer, "all_special_tokens", None)
    if special_tokens is not None and len(tokenizer) <= len(special_tokens):
        raise OSError("The files with the tokenizer's vocabulary are missing.")
    return loaded


def is_transformers_model(module: nn.Module) -> bool:
    """Check whether a module is a model of transformers, without importing the package."""
    transformers: Any = sys.modules.get("transformers")
    return transformers is not None and isinstance(module, transformers.PreTrainedModel)


def enable_position_interpolation(network: Any) -> None:
    """Let a Vision Transformer read other image sizes by interpolating its position embeddings.

    timm's models do this too. A model of transformers rejects such images unless every call passes
    `interpolate_pos_encoding=True`, so a hook adds that argument.

    A model without the argument is left unchanged.
    """
    embeddings = getattr(network.base_model, "embeddings", None)
    if embeddings is None:
        return
    if INTERPOLATION_ARGUMENT in read_parameters(embeddings.forward):
        embeddings.register_forward_pre_hook(_add_interpolation_argument, with_kwargs=True)


def _add_interpolation_argument(
    module: nn.Module, args: Any, kwargs: dict[str, Any]
) -> tuple[Any, dict[str, Any]]:
    """Return the arguments of a forward call with position interpolation switched on."""
    return args, kwargs | {INTERPOLATION_ARGUMENT: True}


def read_output_kind(network: Any) -> OutputKind | None:
    """Read the meaning of a model's logits from the `problem_type` of its configuration."""
    return OUTPUT_KIND_BY_PROBLEM_TYPE.get(network.config.problem_type)


def load_image_processor(network: Any, *, is_needed: bool) -> Any:
    """Load the image processor from the directory or repository that a model was loaded from.

    The result is None if there is no usable processor. A saved one that fails to load raises
    UsageError if it `is_needed`.
    """
    location = network.config.name_or_path
    if not location:
        return None
    is_directory = Path(location).is_dir()
    if not is_directory and not try_to_load_from_cache(location, "config.json"):
        return None  # It may be a deleted directory, which must not be looked up on the hub.
    try:
        with use_transformers(location) as transformers:
            processor_class = transformers.AutoImageProcessor
            return load_pretrained(processor_class, location, trust_remote_code=False)
    except Exception as error:  # The caller warns that there is no processor.
        if is_directory:
            is_saved = any(Path(location).glob("*processor_config.json"))
        else:
            is_saved = isinstance(try_to_load_from_cache(location, "preprocessor_config.json"), str)
        if is_needed and is_saved:
            raise UsageError(
                f"model: Its image processor fails to load ({format_one_line(error)}). Pass "
                "transform=<the function from a PIL image to a tensor that you use for evaluation>."
            ) from None
        return None


def build_default_preprocessing(config: Any) -> dict[str, Any]:
    """Build the usual preprocessing, for a model that has no image processor.

    It returns a data config that resizes to the model's image size and scales pixels to -1..1.
    """
    vision_config = getattr(config, "vision_config", config)
    size = getattr(vision_config, "image_size", 224)
    channels = getattr(vision_config, "num_channels", 3)
    height, width = (size, size) if isinstance(size, int) else size
    return build_resize_config((channels, height, width), mean=0.5, std=0.5)


def read_class_names(config: Any) -> list[str]:
    """Read the class names from a model's configuration.

    It returns the names by class index. The list is empty if they are the placeholders `LABEL_<i>`.
    """
    names = [str(config.id2label.get(index, "")) for index in range(config.num_labels)]
    return drop_placeholder_names(names)


def drop_placeholder_names(names: Sequence[str]) -> list[str]:
    """Return the names, or no names if transformers has made them up as `LABEL_<i>`."""
    are_placeholders = all(name == f"LABEL_{index}" for index, name in enumerate(names))
    return [] if are_placeholders else list(names)


def describe_architecture(network: Any) -> str:
    """Identify what a model computes apart from its weights, for the fingerprint of its rows.

    The result is the same for copies of a model in different directories. It differs for equal
    weights with a different configuration.

    It returns the class name and a hash of the configuration's non-default values.
    """
    config = network.config
    changed_values = _find_non_default_values(config.to_dict(), type(config)().to_dict())
    return f"{type(network).__name__} {compute_fingerprint(changed_values)}"


def _find_non_default_values(
    values: Mapping[str, Any], defaults: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the nested values that differ from their defaults.

    Defaults are left out because later releases of the library may add keys.

    Keys in `IRRELEVANT_CONFIG_KEYS` are always left out.
    """
    changed_values = {}
    for key, value in values.items():
        default = defaults.get(key)
        if key in IRRELEVANT_CONFIG_KEYS or value == default:
            continue
        is_nested = isinstance(value, dict) and isinstance(default, dict)
        changed_values[key] = _find_non_default_values(value, defaults[key]) if is_nested else value
    return changed_values


def read_declared_dtype(config: Any) -> torch.dtype:
    """Return the dtype that a transformers configuration states. The files may hold another.

    Anything other than float16 or bfloat16 counts as float32.
    """
    declared = getattr(config, "dtype", None) or getattr(config.get_text_config(), "dtype", None)
    name = str(declared).removeprefix("torch.")
    return getattr(torch, name) if name in ("bfloat16", "float16") else torch.float32


def read_stored_dtypes(location: str, revision: str) -> set[torch.dtype]:
    """Read the floating-point types of a model's weights from the headers of its files.

    The set is empty if the files cannot be found.
    """
    directory = Path(location)
    if not directory.is_dir():
        config_path = try_to_load_from_cache(location, "config.json", revision=revision)
        if not isinstance(config_path, str):
            return set()
        directory = Path(config_path).parent
    names = set()
    for path in directory.glob("model*.safetensors"):
        with safe_open(path, "pt") as file:
            names.update(file.get_slice(key).get_dtype() for key in file.keys())  # noqa: SIM118
    return {dtype for name, dtype in SAFETENSORS_FLOATS.items() if name in names}
