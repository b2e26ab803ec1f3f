"""Load a checkpoint's tensors into a network, or explain the mismatch and name the setting to fix.

Training frameworks add prefixes to the names of tensors, often more than one: `module.` from
DataParallel, `_orig_mod.` from torch.compile, and the attribute that held the network, such as
`model.`, `net.` or `backbone.`. These prefixes are detected and removed.
"""

import logging
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain
from typing import Any

import torch
from torch import Tensor, nn

from ..errors import UsageError
from .classifier_head import find_classifier_path

logger = logging.getLogger(__name__)

USUAL_PREFIXES = ("", "module.", "model.", "net.", "network.", "backbone.", "encoder.")
"""If several prefixes each hold the whole network, the earliest prefix in this list is used."""
MAX_LISTED_NAMES = 3
MAX_PREFIX_ATTEMPTS = 3
"""The number of prefixes that are tried for a transformers model, including the empty prefix."""

StateDict = Mapping[str, Tensor]


def load_matching_weights(module: nn.Module, state: StateDict, *, match: str, source: str) -> None:
    """Load a state dict into a network, and require that every tensor of the network is set.

    Tensors outside the network's prefix are ignored with a warning.

    Args:
        module: The network, which is changed in place.
        state: The tensors from a checkpoint.
        match: `name` pairs tensors by name. `order` pairs them by position, if both sides have the
            same number of tensors.
        source: The value of `model.weights`, for messages.

    Raises:
        UsageError: If tensors are missing, unknown or of a different shape, or if the checkpoint
            holds several such networks.
    """
    expected = _drop_step_counters(module.state_dict())
    provided = _drop_step_counters(state)
    ignored_names: list[str] = []
    if match == "order" and len(expected) == len(provided):
        provided = dict(zip(expected, provided.values(), strict=True))
    else:
        provided, ignored_names = _strip_prefix(expected, provided, source)
    if mismatch := _describe_mismatch(module, expected, provided, ignored_names):
        raise UsageError(f"model.weights={source!r} does not fit the model. {mismatch}")
    if ignored_names:
        logger.warning(
            "model.weights=%s: Ignoring %s that the model does not have: %s.",
            source,
            f"{len(ignored_names)} tensors" if len(ignored_names) > 1 else "one tensor",
            _format_names(ignored_names),
        )
    module.load_state_dict(provided, strict=False)


def load_transformers_weights(network: Any, state: StateDict, source: str) -> None:
    """Load a state dict into a transformers model, whichever release of the library saved it.

    Releases name the same tensors differently. If the names do not match as they are, the library
    is asked to translate them.

    Args:
        network: A model of transformers, which is changed in place.
        state: The tensors from a checkpoint.
        source: The value of `model.weights`, for messages.

    Raises:
        UsageError: If the tensors do not fit under any naming.
    """
    translations = (_translate_names(network, state, prefix) for prefix in _guess_prefixes(state))
    errors = []
    for candidate in chain([state], translations):
        if not candidate:
            continue
        try:
            return load_matching_weights(network, candidate, match="name", source=source)
        except UsageError as error:
            errors.append(error)
    # The error of the first translation is clearer, because it uses the network's own names.
    raise errors[1] if len(errors) > 1 else errors[0]


def _drop_step_counters(state: StateDict) -> dict[str, Tensor]:
    """Remove the step counters of batch norms, which have no effect in eval mode."""
    return {
        name: tensor for name, tensor in state.items() if not name.endswith("num_batches_tracked")
    }


def _strip_prefix(
    expected: StateDict, provided: StateDict, source: str
) -> tuple[dict[str, Tensor], list[str]]:
    """Return the tensors below the network's prefix without it, and the names of all others."""
    provided = {_remove_compile_marker(name): tensor for name, tensor in provided.items()}
    prefix = _find_prefix(expected, provided, source)
    other_names = [name for name in provided if not name.startswith(prefix)]
    return _select_below_prefix(provided, prefix), other_names


def _remove_compile_marker(name: str) -> str:
    """Remove `_orig_mod`, which torch.compile inserts into the names of a compiled module."""
    return ".".join(part for part in name.split(".") if part != "_orig_mod")


def _select_below_prefix(state: StateDict, prefix: str) -> dict[str, Tensor]:
    """Return the tensors whose names start with `prefix`, under their names without it."""
    return {
        name.removeprefix(prefix): tensor
        for name, tensor in state.items()
        if name.startswith(prefix)
    }


def _find_prefix(expected: StateDict, provided: StateDict, source: str) -> str:
    """Return the prefix under which the checkpoint has most of the network's names.

    The prefix is empty if fewer than half of the names exist, because the checkpoint then belongs
    to another network. Raises UsageError if several unusual prefixes fit equally well.
    """
    matches_by_prefix: Counter[str] = Counter()
    for name in provided:
        parts = name.split(".")
        for length in range(len(parts)):
            if ".".join(parts[length:]) in expected:
                matches_by_prefix["".join(f"{part}." for part in parts[:length])] += 1
    max_matches = max(matches_by_prefix.values(), default=0)
    if 2 * max_matches < len(expected):
        return ""
    best_prefixes = [prefix for prefix, count in matches_by_prefix.items() if count == max_matches]
    for prefix in USUAL_PREFIXES:
        if prefix in best_prefixes:
            return prefix
    if len(best_prefixes) > 1:
        raise UsageError(
            f"model.weights={source!r} holds {len(best_prefixes)} networks that fit the model, "
            f"under the prefixes {_format_names(best_prefixes)}. Choose one, as in "
            f"model.weights={source}:{best_prefixes[0].removesuffix('.')}."
        )
    return best_prefixes[0]


def _describe_mismatch(
    module: nn.Module, expected: StateDict, provided: StateDict, ignored_names: Sequence[str]
) -> str:
    """Return sentences on the differences and their fix, or an empty string if all tensors fit."""
    reshaped = [
        name
        for name in expected
        if name in provided and expected[name].shape != provided[name].shape
    ]
    missing = [name for name in expected if name not in provided]
    unknown = [name for name in provided if name not in expected]
    differences = [
        f"The file has {name} of shape {tuple(provided[name].shape)}, not "
        f"{tuple(expected[name].shape)}."
        for name in reshaped[:MAX_LISTED_NAMES]
    ]
    if missing:
        differences.append(f"The file is missing {_format_names(missing)}.")
    if unknown:
        differences.append(f"The file has the unknown tensors {_format_names(unknown)}.")
    if not differences:
        return ""
    if missing and ignored_names:
        differences.append(f"Outside the model's prefix, it has {_format_names(ignored_names)}.")

    if advice := _suggest_kwargs(module, expected, provided, reshaped):
        return " ".join([*advice, *differences])
    fix = "Check model.name and model.kwargs"
    if not hasattr(module, "config"):  # Models of transformers have no setting model.match.
        fix += ", or set model.match=order if only the names differ"
    return " ".join([*differences, f"{fix}."])


def _suggest_kwargs(
    module: Any, expected: StateDict, provided: StateDict, reshaped: Sequence[str]
) -> list[str]:
    """Return advice on each `model.kwargs` setting that the differing shapes point to.

    Only the number of classes is recognised, and for timm also `in_chans` and `img_size`.
    """
    advice = []
    head_weight_name = f"{find_classifier_path(module)}.weight"
    first_conv_name = next((name for name, tensor in expected.items() if tensor.ndim == 4), "")
    for name in reshaped:
        file_shape = provided[name].shape
        model_shape = expected[name].shape
        if name == head_weight_name and file_shape[1:] == model_shape[1:]:
            setting = "num_labels" if hasattr(module, "config") else "num_classes"
            advice.append(
                f"The file has {file_shape[0]:,} classes, but the model has {model_shape[0]:,}. "
                f"Add +model.kwargs.{setting}={file_shape[0]}."
            )
        elif not hasattr(module, "pretrained_cfg"):  # The remaining settings exist only in timm.
            continue
        elif name == first_conv_name and len(file_shape) == 4 and file_shape[1] != model_shape[1]:
            advice.append(
                f"The file is for images with {file_shape[1]} channels, but the model reads "
                f"{model_shape[1]}. Add +model.kwargs.in_chans={file_shape[1]}."
            )
        elif name == "pos_embed" and len(file_shape) == 3 and file_shape[2] == model_shape[2]:
            n_patches = max(0, file_shape[1] - getattr(module, "num_prefix_tokens", 0))
            side = round(n_patches**0.5) * module.patch_embed.patch_size[0]
            advice.append(
                f"The file is for images {side} pixels wide, but the model reads "
                f"{module.patch_embed.img_size[0]}. Add +model.kwargs.img_size={side}."
            )
    return advice


def _format_names(names: Sequence[Any]) -> str:
    """Join the first few names, and state how many more there are."""
    listed = ", ".join(map(str, names[:MAX_LISTED_NAMES]))
    n_unlisted = len(names) - MAX_LISTED_NAMES
    return f"{listed} (and {n_unlisted} more)" if n_unlisted > 0 else listed


def _guess_prefixes(state: StateDict) -> Iterator[str]:
    """Yield the empty prefix, then extend it repeatedly by the most common next part of a name.

    Each step adds one dot-separated segment. There are at most `MAX_PREFIX_ATTEMPTS` prefixes.
    """
    prefix = ""
    for _ in range(MAX_PREFIX_ATTEMPTS):
        yield prefix
        names = _select_below_prefix(state, prefix)
        next_parts = Counter("".join(name.partition(".")[:2]) for name in names)
        prefix += next_parts.most_common(1)[0][0]


def _translate_names(network: Any, state: StateDict, prefix: str) -> dict[str, Tensor]:
    """Return the state dict with the tensors below `prefix` renamed by transformers.

    The result is empty if the library fails, or if it finds fewer than half of the network's
    tensors.
    """
    try:
        with torch.random.fork_rng(devices=[]):
            loaded, loading_info = type(network).from_pretrained(
                None,
                config=network.config,
                state_dict=_select_below_prefix(state, prefix),
                ignore_mismatched_sizes=True,
                output_loading_info=True,
                dtype=torch.float32,
            )
    except Exception:  # The error for the untranslated names will describe the mismatch.
        return {}
    loaded_state = loaded.state_dict()
    missing = loading_info["missing_keys"]
    if 2 * len(missing) > len(loaded_state):
        return {}
    translated = {name: tensor for name, tensor in loaded_state.items() if name not in missing}
    # Placeholders keep the wrong shapes and unknown names visible to `_describe_mismatch`.
    translated |= {name: torch.empty(shape) for name, shape, _ in loading_info["mismatched_keys"]}
    translated |= {name: torch.empty(0) for name in loading_info["unexpected_keys"]}
    outside = {name: tensor for name, tensor in state.items() if not name.startswith(prefix)}
    return outside | {prefix + name: tensor for name, tensor in translated.items()}
