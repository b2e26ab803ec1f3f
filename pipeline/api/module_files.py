"""Hand a caller's module to a command, by the name of its release or as a file.

Modules with equal weights are told apart by their code, hooks and attributes.
"""

import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn

from ..core.components import compute_fingerprint
from ..core.components.user_code import describe_code
from ..core.facts import Source
from ..core.system.cache_directory import open_private_directory
from ..core.system.torch_state import seed_host_generator
from ..data.classes.class_matching import N_IMAGENET_CLASSES
from ..errors import UsageError
from ..models import OutputKind
from ..models.class_patches import find_patched_methods
from ..models.customisation import has_replaced_method
from ..models.layers import get_module_device, get_module_dtype, make_example_image
from ..models.loading import hash_weights, list_hooks
from ..models.logits_adapter import restore_softmax
from ..models.outputs import expand_binary_logit
from ..models.pickled_network import IMAGENET_ATTRIBUTE, copy_module, name_module, save_module
from ..models.saved_program import PROGRAM_PLUGIN
from ..models.sources import OUTPUT_KEY
from ..models.timm import TimmModel, create_network
from ..models.transformers_utils import is_transformers_model
from ..models.weight_files.release_files import has_released_imagenet_head
from ..studies.base.work.reference import compute_outputs
from .borrowing import borrow_module
from .modules import MODULE_CONFIG, get_module_class_names

N_COMPARED_OUTPUTS = 8
SAVED_MODULE_ARGUMENT = f"plugins=[{PROGRAM_PLUGIN}]"
TRAINING_ATTRIBUTES = ("drop_rate", "grad_checkpointing")
STANDARD_ATTRIBUTES = frozenset(vars(nn.Module()))
IGNORED_ATTRIBUTES = STANDARD_ATTRIBUTES | {
    "default_cfg",
    "pretrained_cfg",
    "device",
    "name_or_path",
}


class Release(NamedTuple):
    """The release of timm whose weights a module has.

    Attributes:
        is_equal: Whether the module also has its layers, without any change.
    """

    name: str
    network: nn.Module
    is_equal: bool


@contextmanager
def try_out_module(module: nn.Module) -> Iterator[None]:
    """Borrow a module, and undo what its passes store in the attributes of its layers."""
    with (
        borrow_module(module),
        seed_host_generator(0),
        torch.autocast("cpu", enabled=False),
        torch.autocast("cuda", enabled=False),
    ):
        states = [(vars(layer), dict(vars(layer))) for layer in module.modules()]
        try:
            yield
        finally:
            for attributes, saved in states:
                for name in attributes.keys() - saved.keys():
                    del attributes[name]
                attributes.update(saved)


def place_inputs(inputs_BCHW: Tensor, module: nn.Module) -> Tensor:
    """Give inputs the device and the dtype of a module's weights."""
    return inputs_BCHW.to(get_module_device(module), get_module_dtype(module))


def find_release(module: nn.Module) -> Release | None:
    """Return the release of timm that has a module's weights, because it knows their classes."""
    config = getattr(module, "pretrained_cfg", None) or {}
    if not config.get("tag") or getattr(module, "num_classes", None) != config.get("num_classes"):
        return None
    name = f"{config['architecture']}.{config['tag']}"
    with suppress(UsageError):  # Without the release, the module is saved like any other.
        network = create_network(name, "hub", match="name", kwargs={})
        if hash_weights(network) == hash_weights(module):
            changes = describe_layers(network) - describe_layers(module)
            buffers = zip(network.buffers(), module.buffers(), strict=False)  # Not all are weights.
            is_equal = (
                repr(network) == repr(module)
                and all(entry[0].endswith(TRAINING_ATTRIBUTES) for entry in changes)
                and not is_modified(module)
                and all(torch.equal(first, second.cpu()) for first, second in buffers)
            )
            return Release(name, network, is_equal)
    return None


def find_config_source(module: nn.Module) -> Source:
    """Return the source of a timm module's data config, which holds only for released weights."""
    config: Any = module.pretrained_cfg
    if config.get("num_classes") == N_IMAGENET_CLASSES:  # This test needs no download.
        is_released = has_released_imagenet_head(module)
    else:
        is_released = find_release(module) is not None
    return MODULE_CONFIG._replace(kind="recorded") if is_released else MODULE_CONFIG


def find_output_source(module: nn.Module, release: Release | None) -> dict[str, Source]:
    """Return the source of a module's kind of output, if its weights or its config state it."""
    is_stated = release or is_transformers_model(module) or has_released_imagenet_head(module)
    return {OUTPUT_KEY: Source("recorded", "the module")} if is_stated else {}


def save_for_workers(
    module: nn.Module,
    adapted: nn.Module,
    output: OutputKind,
    size: Sequence[int],
    release: Release | None,
    directory: Path,
) -> list[str]:
    """Write a copy of the caller's module, and return the arguments that load it.

    `adapted` and `output` are the results of `adapt_module`.
    """
    copy = copy_module(module)
    class_names = list(get_module_class_names(module))
    if release and TimmModel(name=release.name).has_imagenet_classes(release.network):
        setattr(copy, IMAGENET_ATTRIBUTE, True)
    with try_out_module(module):
        example_1CHW = place_inputs(make_example_image(size), module)
        outputs = _format_outputs(restore_softmax(adapted), example_1CHW)
        name = name_module(copy, class_names, outputs)
        code = compute_fingerprint([name, _describe_lasting_state(module, adapted, example_1CHW)])
    # The user's code, and the values that it holds, stay out of the run directory.
    directory = open_private_directory() if has_own_code(module) else directory
    file = save_module(copy, directory, class_names, outputs, code)
    variant = f"+{code[:4]}" if is_modified(module) else ""
    has_one_logit = expand_binary_logit in getattr(adapted, "steps", ())
    return [
        "model=module",
        "model._target_=pixel_quorum.models.pickled_network.PickledNetwork",
        f"model.name={file}",
        f"model.label={type(module).__name__}@{hash_weights(copy)[:8]}{variant}",
        SAVED_MODULE_ARGUMENT,
        f"++model.code='{code}'",
        *(["model.output=sigmoid"] if output == "sigmoid" or has_one_logit else []),
    ]


@torch.no_grad()
def _format_outputs(adapted: nn.Module, example_1CHW: Tensor) -> str:
    """Return the rounded logits of a fixed image, which also reveal a change in a library."""
    logits = adapted(example_1CHW.clone())[0].tolist()
    if others := logits[N_COMPARED_OUTPUTS:]:  # One sum suffers less from rounding than a list.
        logits[N_COMPARED_OUTPUTS:] = [
            sum(math.sin(n) * logit for n, logit in enumerate(others, 1))
        ]
    return " ".join(f"{logit:.2f}" for logit in logits)


def _describe_lasting_state(
    module: nn.Module, adapted: nn.Module, example_1CHW: Tensor
) -> list[tuple[str, ...]]:
    """Describe a module without what changes in each pass, such as recorded activations."""
    if not has_own_code(module):
        return sorted(describe_layers(module))
    descriptions = []
    for x_1CHW in (example_1CHW, example_1CHW.flip(-1) / 2):
        compute_outputs(adapted, x_1CHW)
        descriptions.append(describe_layers(module))
    return sorted(descriptions[0] & descriptions[1])


def describe_layers(module: nn.Module) -> set[tuple[str, ...]]:
    """Describe everything about a module but its weights, in entries that change independently."""
    opaque = [*module.modules(), *module.parameters(), *module.buffers()]
    classes = list(dict.fromkeys(map(type, module.modules())))
    values: dict[str, Any] = {"classes": [(cls, find_patched_methods(cls)) for cls in classes]}
    for path, layer in module.named_modules():
        state = layer.__getstate__()
        attributes = state if isinstance(state, dict) else vars(layer)
        values |= {
            f"{path}.{name}": attributes[name] for name in attributes.keys() - IGNORED_ATTRIBUTES
        }
        values |= {f"{path} {place}": hook for place, hook in list_hooks(layer).items()}
    entries: set[tuple[str, ...]] = set()
    for name, value in values.items():
        if _is_plain(value):
            entries.add((name, repr(value)))
        else:
            entries.update(
                (name, *part) for part in describe_code(value, opaque=opaque).parts.items()
            )
    return entries


def is_modified(module: nn.Module) -> bool:
    """Return whether any layer has a hook or a replaced method."""
    return any(list_hooks(layer) or has_replaced_method(layer) for layer in module.modules())


def has_own_code(module: nn.Module) -> bool:
    """Return whether a module runs any code that does not come from a library."""
    return is_modified(module) or describe_code(set(map(type, module.modules()))).has_own_code


def _is_plain(value: Any) -> bool:
    if type(value) in (tuple, list):
        return all(map(_is_plain, value))
    return value is None or type(value) in (bool, int, float, str)
