"""Write a copy of the user's checkpoint in which only the last layer differs."""

import logging
import shutil

import torch
from torch import Tensor, nn

from ...errors import RunError
from ...models.recorded_options import RecordedOptions
from ...models.weight_files.checkpoint_copies import CheckpointCopy, edit_copy
from ...models.weight_files.weight_matching import StateDict
from ...models.weight_files.weights import find_state_dicts, select_state_dict

logger = logging.getLogger(__name__)


@torch.no_grad()
def copy_with_new_layer(copy: CheckpointCopy, path: str, old: nn.Linear, new: nn.Linear) -> str:
    """Write the copy, and round `new` to the file's dtype. `path` is its name in the network.

    Other networks in the file, such as a moving average, compute other features. They get the new
    layer only if all their weights equal those of the repaired network. The files that record the
    checkpoint's options are copied too.

    Returns:
        The key that selects the repaired network in the copy, or an empty string.
    """
    for file in RecordedOptions.read(str(copy.original)).files:
        if not (target := copy.target.with_name(file.name)).exists():
            shutil.copyfile(file, target)
    with edit_copy(copy.original, copy.target) as content:
        states = dict(find_state_dicts(content))
        selected = select_state_dict(states, str(copy.original), copy.key)
        twins = [state for state in states.values() if _have_equal_values(state, selected)]
        pairs = [
            pair for state in twins or [selected] for pair in _pair_tensors(state, path, old, new)
        ]
        for stored, parameter in pairs:
            parameter.copy_(stored.copy_(parameter))
    for key, state in states.items():
        if len(state) >= len(selected) and not any(
            tensor is stored for tensor in state.values() for stored, _ in pairs
        ):
            logger.warning(
                "The checkpoint's entry %s was not audited, so it is copied without a repair. If "
                "your code loads that entry, audit and repair model.weights=%s:%s instead.",
                key,
                copy.original,
                key,
            )
    return copy.key or next(key for key, state in states.items() if state is selected)


def _pair_tensors(
    state: StateDict, path: str, old: nn.Linear, new: nn.Linear
) -> list[tuple[Tensor, Tensor]]:
    """Pair the stored tensors of the old layer with the parameters that replace them.

    A file may name its tensors in any way, so names only decide among tensors of equal values.
    """
    names = _find_names(state, old.weight)
    weight_names = [name for name in names if name.endswith(f"{path}.weight")] or names[-1:]
    pairs: list[tuple[Tensor, Tensor]] = [(state[name], new.weight) for name in weight_names]
    if old.bias is None:
        return pairs
    names = _find_names(state, old.bias)
    siblings = [name for name in names if f"{name.removesuffix('bias')}weight" in weight_names]
    return pairs + [(state[name], new.bias) for name in siblings or names[-1:]]


def _find_names(state: StateDict, parameter: Tensor) -> list[str]:
    """Return the names of the stored tensors that equal a parameter, or raise RunError."""
    names = [name for name, tensor in state.items() if _equals(tensor, parameter)]
    if not names:
        raise RunError(
            "model.weights: The checkpoint does not hold the last layer as the network uses it. "
            "Save the network's state_dict(), and audit that file."
        )
    return names


def _have_equal_values(state: StateDict, other: StateDict) -> bool:
    """Return whether two state dicts hold the same values in the same order, under any names."""
    return len(state) == len(other) and all(
        map(_equals, state.values(), other.values(), strict=True)
    )


def _equals(stored: Tensor, loaded: Tensor) -> bool:
    """Return whether a stored tensor has the values of another tensor once it has its dtype."""
    return stored.shape == loaded.shape and torch.equal(stored.to(loaded.dtype), loaded)
