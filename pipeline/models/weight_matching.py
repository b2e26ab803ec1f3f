"""Tensors of a file put into a network one to one, or what does not fit, and the setting for it.

Trainers write names behind prefixes: of DataParallel (`module.`), of torch.compile (`_orig_mod.`),
of the attribute that held the network (`model.`, `net.`, `backbone.`), or several of them.
"""

import logging
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain
from typing import Any

import torch
from torch import Tensor, nn

from pipeline.errors import UsageError
from pipeline.models.layers import find_classifier_path

logger = logging.getLogger(__name__)

USUAL = ("", "module.", "model.", "net.", "network.", "backbone.", "encoder.")
"""Prefixes, those first that are meant where several hold a whole network."""
SHOWN = 3
"""Names that a message lists."""
State = Mapping[str, Tensor]


def load_matching_weights(module: nn.Module, state: State, *, match: str, source: str) -> None:
    """Load every tensor of `state` that belongs to the network; raises UsageError unless the
    network gets all of its own, and says which are left out."""
    own, given = _real(module.state_dict()), _real(state)
    left: list[str] = []
    if match == "order" and len(own) == len(given):
        given = dict(zip(own, given.values(), strict=True))
    else:
        given, left = _bare(own, given, source)
    if said := _misfit(module, own, given, left):
        raise UsageError(f"model.weights={source!r} does not fit the model: {said}")
    if left:
        count = f"{len(left)} tensors" if len(left) > 1 else "one tensor"
        said = "model.weights=%s: %s of it not the model's, left out: %s"
        logger.warning(said, source, count, _listed(left))
    module.load_state_dict(dict(given), strict=False)


def _real(tensors: State) -> dict[str, Tensor]:
    """BatchNorm's step counters play no part in evaluation."""
    return {k: v for k, v in tensors.items() if not k.endswith("num_batches_tracked")}


def _bare(own: State, given: State, source: str) -> tuple[dict[str, Tensor], list[str]]:
    """Tensors by the network's names, and the names of all that lie beside it."""
    given = {  # torch.compile puts a name before those of what it has compiled
        ".".join(part for part in name.split(".") if part != "_orig_mod"): tensor
        for name, tensor in given.items()
    }
    found: Counter[str] = Counter()
    for name in given:
        parts = name.split(".")
        found.update(
            f"{'.'.join(parts[:i])}.".lstrip(".")
            for i in range(len(parts))
            if ".".join(parts[i:]) in own
        )
    most = max(found.values(), default=0)
    if 2 * most < len(own):  # another network
        return dict(given), []
    whole = [prefix for prefix, count in found.items() if count == most]
    prefix = next((usual for usual in USUAL if usual in whole), whole[0])
    if len(whole) > 1 and prefix not in USUAL:
        raise UsageError(
            f"model.weights={source!r} holds {len(whole)} such networks: say which, as in "
            f"model.weights={source}:{prefix[:-1]} ({_listed(whole)})"
        )
    mine = {n[len(prefix) :]: t for n, t in given.items() if n.startswith(prefix)}
    return mine, [name for name in given if not name.startswith(prefix)]


def _misfit(module: nn.Module, own: State, given: State, left: Sequence[str]) -> str:
    """What does not fit, the cause first where it is known; empty where all does."""
    shapes = [name for name in own if name in given and own[name].shape != given[name].shape]
    missing = [name for name in own if name not in given]
    unknown = [name for name in given if name not in own]
    problems = [
        f"it has {n} of shape {tuple(given[n].shape)}, not {tuple(own[n].shape)}"
        for n in shapes[:SHOWN]
    ]
    problems += [f"it misses {_listed(missing)}"] if missing else []
    problems += [f"it has unknown {_listed(unknown)}"] if unknown else []
    if not problems:
        return ""
    problems += [f"beside the model lie {_listed(left)}"] if left and missing else []
    said, cause = "; ".join(problems), _cause(module, own, given, shapes)
    if cause:
        return f"{cause} ({said})"
    order = "" if hasattr(module, "config") else ", or model.match=order if only names differ"
    return f"{said}; check model.name and model.kwargs{order}"


def _cause(module: Any, own: State, given: State, shapes: Sequence[str]) -> str:
    """The setting that makes the network like the file's, as far as shapes tell."""
    causes = []
    first = next((name for name, tensor in own.items() if tensor.ndim == 4), "")
    for name in shapes:
        there, here = given[name].shape, own[name].shape
        if name == f"{find_classifier_path(module)}.weight" and there[1:] == here[1:]:
            setting = "num_labels" if hasattr(module, "config") else "num_classes"
            causes.append(
                f"the file has {there[0]:,} classes, the model {here[0]:,}: "
                f"+model.kwargs.{setting}={there[0]}"
            )
        elif not hasattr(module, "pretrained_cfg"):  # what follows are settings of timm
            continue
        elif name == first and len(there) == 4 and there[1] != here[1]:
            causes.append(
                f"the file's images have {there[1]} channels, the model's {here[1]}: "
                f"+model.kwargs.in_chans={there[1]}"
            )
        elif name == "pos_embed" and len(there) == 3 and there[2] == here[2]:
            cells = max(0, there[1] - getattr(module, "num_prefix_tokens", 0))
            side = round(cells**0.5) * module.patch_embed.patch_size[0]
            causes.append(
                f"the file's images are {side} pixels wide, the model's "
                f"{module.patch_embed.img_size[0]}: +model.kwargs.img_size={side}"
            )
    return "; ".join(causes)


def _listed(names: Sequence[Any]) -> str:
    more = f" (and {len(names) - SHOWN} more)" if len(names) > SHOWN else ""
    return ", ".join(map(str, names[:SHOWN])) + more


TRIED = 3
"""Prefixes of trainers that are looked behind, none among them."""


def load_transformers_weights(network: Any, state: Mapping[str, Tensor], source: str) -> None:
    """As `fit_weights`, whichever release named the tensors."""
    errors = []
    for given in chain([state], (_renamed(network, state, one) for one in _prefixes(state))):
        try:
            if given:
                return load_matching_weights(network, given, match="name", source=source)
        except UsageError as error:
            errors.append(error)
    raise errors[:2][-1]  # by the network's names, if it has them


def _prefixes(state: Mapping[str, Tensor]) -> Iterator[str]:
    """None, and those that most names have."""
    prefix = ""
    for _ in range(TRIED):
        yield prefix
        inner = (name.removeprefix(prefix) for name in state if name.startswith(prefix))
        words = Counter("".join(name.partition(".")[:2]) for name in inner)
        prefix += words.most_common(1)[0][0]


def _renamed(network: Any, state: Mapping[str, Tensor], prefix: str) -> dict[str, Tensor]:
    """The same tensors, those behind a prefix by the network's names; nothing where they are few of
    its own."""
    mine = {n.removeprefix(prefix): tensor for n, tensor in state.items() if n.startswith(prefix)}
    try:
        with torch.random.fork_rng(devices=[]):
            loaded, told = type(network).from_pretrained(
                None,
                config=network.config,
                state_dict=dict(mine),
                ignore_mismatched_sizes=True,
                output_loading_info=True,
                dtype=torch.float32,
            )
    except Exception:  # the names themselves say what does not fit
        return {}
    own, missing = loaded.state_dict(), told["missing_keys"]
    if 2 * len(missing) > len(own):
        return {}
    found = {name: tensor for name, tensor in own.items() if name not in missing}
    found |= {name: torch.empty(there) for name, there, _ in told["mismatched_keys"]}
    found |= {name: torch.empty(0) for name in told["unexpected_keys"]}
    beside = {name: tensor for name, tensor in state.items() if not name.startswith(prefix)}
    return beside | {prefix + name: tensor for name, tensor in found.items()}
