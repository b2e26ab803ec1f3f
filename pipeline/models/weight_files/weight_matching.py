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

from ...core.system.devices import is_out_of_memory
from ...core.system.foreign_models import FASTAI_WEIGHTS_ADVICE, are_fastai_weights
from ...errors import UsageError
from ..classifier_head import find_classifier_path
from .normalising_buffers import BUFFER_NAME, read_normalisation

logger = logging.getLogger(__name__)

USUAL_PREFIXES = ("", "module.", "model.", "net.", "network.", "backbone.", "encoder.")
"""If several prefixes each hold the whole network, the earliest prefix in this list is used."""
TRAINING_NAME_PARTS = ("loss", "criterion", "teacher")
"""A tensor whose name contains such a word takes no part in predictions."""
COUNTER_NAMES = ("num_batches_tracked", "total_ops", "total_params")
"""The buffers in which batch norms count steps, and which the profiler thop leaves behind."""
MAX_INPUT_CHANNELS = 15
"""A convolution with more input channels reads features, and not an image."""
MAX_LISTED_NAMES = 3
MAX_PREFIX_ATTEMPTS = 3
"""The number of prefixes that are tried for a transformers model, including the empty prefix."""

OWN_CLASS_ADVICE = (
    "build the network in a class or function of your own, and give model=module "
    "model.name=<package>.<name> with the same model.weights"
)
PREFIX_ADVICE = "name the prefix of the model's own tensors, as in model.weights=<file>:backbone"

StateDict = Mapping[str, Tensor]


class WeightsMismatchError(UsageError):
    """The tensors of a file do not fit a network.

    `provided` holds the file's tensors under the names that they would have in the network.
    """

    def __init__(
        self, message: str, expected: StateDict | None = None, provided: StateDict | None = None
    ):
        super().__init__(message)
        self.file_shapes = {name: tuple(tensor.shape) for name, tensor in (provided or {}).items()}
        self._head_rows = _compare_head_rows(expected or {}, provided or {})

    def infer_class_count(self, n_classes: int) -> int | None:
        """Work out for how many classes the file's head was made.

        It returns the number, or None unless the shapes differ only in the outputs of the last
        layers.
        """
        if self._head_rows is None or n_classes < 1:
            return None
        network_rows, file_rows = self._head_rows
        # A detector may have several rows for each class, or an extra row for the background.
        rows_per_class, n_extra_rows = divmod(network_rows, n_classes)
        count, remainder = divmod(file_rows - n_extra_rows, max(1, rows_per_class))
        return count if count > 0 and not remainder else None


def load_matching_weights(
    module: nn.Module, state: StateDict, *, match: str, source: str, is_encoder: bool = False
) -> None:
    """Load a state dict into a network, and require that every tensor of the network is set.

    Tensors outside the network's prefix are ignored with a warning.

    Missing, unknown or differently shaped tensors raise `WeightsMismatchError`. A further layer
    after the network is refused unless `is_encoder` is set.
    """
    expected = _drop_counters(module.state_dict())
    provided = _drop_counters(state)
    ignored: StateDict = {}
    if match != "order" or len(expected) != len(provided):
        provided, ignored = _strip_prefix(expected, provided, source)
    if match == "order" and len(expected) == len(provided):
        provided = dict(zip(expected, provided.values(), strict=True))
    if mismatch := _describe_mismatch(module, expected, provided, list(ignored)):
        message = f"model.weights={source!r} does not fit the model. {mismatch}"
        raise WeightsMismatchError(message, expected, provided)
    if ignored and not is_encoder and getattr(module, "num_classes", None) != 0:
        _check_no_layer_follows(module, expected, ignored, source)
        _check_wrapper_has_no_effect(expected, ignored, source)
    # `RecordedOptions` applies a normalisation.
    is_applied = not is_encoder and bool(read_normalisation(ignored.items()))
    ignored_names = [
        name
        for name in ignored
        if not (is_applied and BUFFER_NAME.fullmatch(name))
        and not any(part in name.lower() for part in TRAINING_NAME_PARTS)
    ]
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


def has_all_tensors(module: nn.Module, state: StateDict) -> bool:
    """Check whether a checkpoint has every tensor name of a network, under any prefix.

    Shapes are not compared. A checkpoint with several such networks is refused.
    """
    expected = _drop_counters(module.state_dict())
    return expected.keys() <= _strip_prefix(expected, state, "<file>")[0].keys()


def _check_no_layer_follows(
    module: nn.Module, expected: StateDict, ignored: StateDict, source: str
) -> None:
    """Raise UsageError if an ignored layer has as many inputs as the network has outputs.

    The layers of another copy of the network, such as its moving average, do not count.
    """
    matrices = [tensor for tensor in expected.values() if tensor.ndim > 1]
    if not matrices:
        return
    n_outputs = len(expected.get(f"{find_classifier_path(module)}.weight", matrices[-1]))
    for name, tensor in ignored.items():
        is_layer = "weight" in name and tensor.ndim > 1 and tensor.shape[2:].numel() == 1
        if not is_layer or tensor.shape[1] != n_outputs:
            continue
        prefixes = (name.removesuffix(own) for own in expected if name.endswith(own))
        is_copy = any(all(prefix + own in ignored for own in expected) for prefix in prefixes)
        if not is_copy and not any(part in name.lower() for part in TRAINING_NAME_PARTS):
            raise UsageError(
                f"model.weights={source!r} has a layer that the model lacks: {name} maps "
                f"{n_outputs:,} values, as many as the model returns, to {len(tensor):,}. To "
                f"include that layer, {OWN_CLASS_ADVICE}. To leave it out, {PREFIX_ADVICE}."
            )


def _check_wrapper_has_no_effect(expected: StateDict, ignored: StateDict, source: str) -> None:
    """Raise UsageError if an ignored tensor seems to scale the logits, or to prepare the image."""
    n_channels = next((tensor.shape[1] for tensor in expected.values() if tensor.ndim == 4), None)
    for name, tensor in ignored.items():
        if any(part in name.lower() for part in (*TRAINING_NAME_PARTS, "decoder")):
            continue
        is_temperature = "temperature" in name and bool((tensor != 1).any())
        is_input_layer = (
            tensor.ndim == 4
            and name.endswith("weight")
            and len(tensor) == n_channels
            and tensor.shape[1] <= MAX_INPUT_CHANNELS
        )
        if is_temperature or is_input_layer:
            role = "scale the model's logits" if is_temperature else "change the model's input"
            raise UsageError(
                f"model.weights={source!r} has a tensor that the model lacks: {name} seems to "
                f"{role}. To include it, {OWN_CLASS_ADVICE}. To leave it out, {PREFIX_ADVICE}."
            )


def _compare_head_rows(expected: StateDict, provided: StateDict) -> tuple[int, int] | None:
    """Return the head's rows in the network and in the file, if only numbers of outputs differ.

    Only the last layers can differ in this way, because no other layer reads their outputs.
    """
    shape_pairs = [
        (tensor.shape, provided[name].shape)
        for name, tensor in expected.items()
        if name in provided and tensor.shape != provided[name].shape
    ]
    if any(len(built) != len(saved) or built[1:] != saved[1:] for built, saved in shape_pairs):
        return None
    return next(((built[0], saved[0]) for built, saved in shape_pairs if len(built) > 1), None)


def _drop_counters(state: StateDict) -> dict[str, Tensor]:
    """Remove the counters, which have no effect in eval mode."""
    return {name: tensor for name, tensor in state.items() if not name.endswith(COUNTER_NAMES)}


def _strip_prefix(
    expected: StateDict, provided: StateDict, source: str
) -> tuple[StateDict, StateDict]:
    """Return the tensors below the network's prefix without it, and all other tensors."""
    provided = {_remove_compile_marker(name): tensor for name, tensor in provided.items()}
    prefix = _find_prefix(expected, provided, source)
    outside = {name: tensor for name, tensor in provided.items() if not name.startswith(prefix)}
    selected = select_below_prefix(provided, prefix)
    own_names = (_find_own_name(name, expected, selected) for name in selected)
    return dict(zip(own_names, selected.values(), strict=True)), outside


def _find_own_name(name: str, expected: StateDict, provided: StateDict) -> str:
    """Remove `module` from within a name, where DataParallel wrapped only a part of the network."""
    plain_name = name.replace(".module.", ".")
    is_wrapped = name not in expected and plain_name in expected and plain_name not in provided
    return plain_name if is_wrapped else name


def _remove_compile_marker(name: str) -> str:
    """Remove `_orig_mod`, which torch.compile inserts into the names of a compiled module."""
    return ".".join(part for part in name.split(".") if part != "_orig_mod")


def select_below_prefix(state: StateDict, prefix: str) -> dict[str, Tensor]:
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
    return " ".join([*differences, _suggest_other_fix(module, expected, provided)])


def _suggest_other_fix(module: nn.Module, expected: StateDict, provided: StateDict) -> str:
    """Return advice for a file that no `model.kwargs` is known to make fit."""
    if are_fastai_weights(provided) and not are_fastai_weights(expected):
        return FASTAI_WEIGHTS_ADVICE
    if any(".lora_" in name for name in provided):
        return (
            "The file holds LoRA layers. Merge them with peft's merge_and_unload(), and save the "
            "state_dict() of the result."
        )
    missing = [name for name in expected if name not in provided]
    head_prefix = f"{find_classifier_path(module)}."
    if "norm.weight" in missing and "fc_norm.weight" in provided:
        return (
            "The network was trained to pool its patches instead of reading its class token. Add "
            "+model.kwargs.global_pool=avg, or the pooling that you used."
        )
    lacks_only_head = bool(missing) and all(name.startswith(head_prefix) for name in missing)
    if lacks_only_head and provided.keys() <= expected.keys():
        return (
            "The file has no classifier head. Use a checkpoint that has one, or explain the "
            "encoder with model=dual_encoder."
        )
    # Models of transformers have no setting model.match.
    can_match_by_order = not hasattr(module, "config") and _fits_by_order(expected, provided)
    if lacks_only_head and can_match_by_order:
        return (
            "The file has a head of its own. If that is one linear layer with nothing but dropout "
            f"beside it, set model.match=order. Otherwise {OWN_CLASS_ADVICE}."
        )
    if lacks_only_head:
        return f"The file has a head of its own, so {OWN_CLASS_ADVICE}."
    order_advice = ", or set model.match=order if only the names differ" * can_match_by_order
    return (
        f"Check model.name and model.kwargs{order_advice}. If you changed the architecture, "
        f"{OWN_CLASS_ADVICE}."
    )


def _fits_by_order(expected: StateDict, provided: StateDict) -> bool:
    """Return whether pairing by position gives equal shapes, apart from the number of classes."""
    if len(expected) != len(provided):
        return False
    paired = dict(zip(expected, provided.values(), strict=True))
    has_equal_shapes = all(expected[name].shape == paired[name].shape for name in expected)
    return has_equal_shapes or _compare_head_rows(expected, paired) is not None


def _suggest_kwargs(
    module: Any, expected: StateDict, provided: StateDict, reshaped: Sequence[str]
) -> list[str]:
    """Return advice on each `model.kwargs` setting that the differing shapes point to.

    Only the classes and the channels are recognised, and for timm also `img_size`. The classes are
    named only if no other shape differs, because loaders then read their number from the file.
    """
    advice = []
    is_timm = hasattr(module, "default_cfg")
    head_weight_name = f"{find_classifier_path(module)}.weight"
    first_conv_name = next((name for name, tensor in expected.items() if tensor.ndim == 4), "")
    for name in reshaped:
        file_shape = provided[name].shape
        model_shape = expected[name].shape
        if name == head_weight_name and _compare_head_rows(expected, provided):
            setting = "num_labels" if hasattr(module, "config") else "num_classes"
            advice.append(
                f"The file has {file_shape[0]:,} classes, but the model has {model_shape[0]:,}. "
                f"If model.kwargs.{setting} or your own class sets that number, change it to "
                f"{file_shape[0]}."
            )
        elif name == first_conv_name and len(file_shape) == 4 and file_shape[1] != model_shape[1]:
            setting = f"Add +model.kwargs.in_chans={file_shape[1]}."
            own_class = (
                f"To change its first layer, {OWN_CLASS_ADVICE}. Also set the input_size, mean and "
                "std of model.preprocessing."
            )
            advice.append(
                f"The file is for images with {file_shape[1]} channels, but the model reads "
                f"{model_shape[1]}. {setting if is_timm else own_class}"
            )
        elif is_timm and name == "pos_embed" and file_shape[2:] == model_shape[2:]:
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
        names = select_below_prefix(state, prefix)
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
                state_dict=select_below_prefix(state, prefix),
                ignore_mismatched_sizes=True,
                output_loading_info=True,
                dtype=torch.float32,
            )
    except Exception as error:  # The error for the untranslated names will describe the mismatch.
        if is_out_of_memory(error):
            raise
        logger.debug("transformers cannot translate the names of the tensors: %s", error)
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
