"""Find the logits (B, K) in what a classifier returns: object, dict, tuple or probabilities.

What numbers mean is seen in what makes them, and in those for several images. Operations are seen
where PyTorch hands them to the device: so also those of networks without gradients, of compiled,
exported, frozen and quantised ones.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves

from pipeline.errors import UsageError
from pipeline.models import OutputKind
from pipeline.models.questions import OutputStep

LOGITS = ("logit", "score")
"""In names of outputs that are meant where there are several."""
FEATURES = ("hidden", "feat", "embed", "pool", "attention")
"""In names of outputs that are no classes."""
BENT = ("norm", "lu", "hardtanh", "hardswish", "mish", "max_pool")
"""In names of operations that stand before a classifier, and hardly ever behind it."""
FEW, MANY = 64, 1000
"""Features are at least FEW; what an activation alone has bent may be classes up to MANY."""
TINY = 1e-30
EACH, NEARLY, ROUGHLY = 1e-6, 1e-3, 0.05
"""By how much probabilities miss 1 together, for each class, where only their sum tells that they
are some; where their making does; and how far the limits of one may be from 0 and 1."""


def find_steps_to_logits(
    first: Tensor, row: Callable[..., Tensor], network: nn.Module, output: OutputKind | None
) -> list[OutputStep]:
    """Steps to logits (1, K) from what a network gives for one image, none where they are that.

    `row`: what it gives for others, by their number; see `Traced` for `probable`. Raises UsageError
    where it is not clear what is meant, and where nothing classifies.
    """
    count = first.numel()
    if count != max(first.shape, default=1):
        raise UsageError(
            f"model: it gives {tuple(first.shape)} for one image, not logits (1, classes)"
        )
    if next(iter_last_operations(first), Operation()).name in ("topk", "sort"):
        raise UsageError(
            "model: it gives its classes in the order of their probability, which does not say "
            "which they are; let it return its logits"
        )
    rows_IK = torch.stack([first.flatten(), row(1).flatten()]).double()
    rows_IK = rows_IK[(rows_IK < torch.inf).all(1)]  # neither is NaN
    if not len(rows_IK):
        raise UsageError("the model's logits are not finite: model.weights holds NaN or infinity")
    if output is None and is_feature_output(first, network):
        raise UsageError(
            f"model: its {count} outputs are features, which no classifier has read: put one "
            "behind them, or give output='softmax' if they are classes"
        )
    rounding = 4 * torch.finfo(first.dtype).eps if first.is_floating_point() else 0
    return _to_logits(
        rows_IK, {one.name for one in iter_last_operations(first)}, rounding, row, output
    )


def build_logits_selector(given: Any) -> OutputStep:
    """The step that takes logits out of an object, a dict or a tuple."""
    held = {name: one for name, one in _parts(given).items() if isinstance(one, Tensor)}
    meant = [name for name in held if any(word in str(name).lower() for word in LOGITS)]
    if "logits" in held or len(meant) == 1:
        place = "logits" if "logits" in held else meant[0]
        return lambda found: _parts(found)[place]
    likely = {
        name: one
        for name, one in held.items()
        if one.ndim == 2 and one.is_floating_point()  # others are classes
        if not any(word in str(name).lower() for word in FEATURES)
    }
    others = [name for name, one in likely.items() if not _leaves_it_to(one, likely.values())]
    if len(others) != 1:
        shapes = {name: tuple(one.shape) for name, one in held.items()}
        raise UsageError(
            f"model: it gives a {type(given).__name__} of {shapes or 'no tensors'} for one image, "
            "and nothing says which are the logits; wrap it in a module whose forward returns "
            "them alone"
        )
    return lambda found: _parts(found)[others[0]]


def _parts(given: Any) -> Mapping[Any, Any]:
    """What an output holds, by name or place."""
    if isinstance(given, Mapping):
        return given
    if isinstance(given, Sequence) and not hasattr(given, "_fields"):
        return dict(enumerate(given))
    return {name: getattr(given, name, None) for name in dir(given) if name[0] != "_"}


def _leaves_it_to(one: Tensor, others: Iterable[Tensor]) -> bool:
    """Whether another output says more: classes of these features, or logits of which these are
    the probabilities. Of two tasks neither does."""
    source = next(iter_all_operations(one), None)
    return any(
        any(torch.allclose(one, p) for p in (other.softmax(1), other.sigmoid()))
        if other.shape == one.shape
        else any(step is source for step in iter_all_operations(other))
        for other in others
        if other is not one
    )


def is_feature_output(found: Tensor, network: nn.Module) -> bool:
    """Whether numbers or maps (1, K, h, w) that a network gives for an image were meant for a
    classifier: they have length 1, or were normalised or bent after the last layer, and not as in
    the few networks that do so with classes."""
    made, names = (
        list(iter_last_operations(found)),
        {one.name for one in iter_last_operations(found)},
    )
    is_row = found.numel() == max(found.shape)
    total, length = float(found.sum()), float(found.float().norm())
    if is_row and found.numel() > 2 and abs(length - 1) < NEARLY < abs(total - 1):
        return True
    if any(name.endswith(("layer_norm", "rms_norm")) for name in names):
        return True
    count = found.numel() if is_row else found.shape[1]
    normed = any("norm" in name or name.startswith("max_pool") for name in names)
    bent = any(part in name for name in names for part in BENT) or any(one.is_gate for one in made)
    ends = isinstance(list(network.modules())[-1], nn.Identity)
    return bent and count >= FEW and (normed or ends or not is_row or count > MANY)


def _to_logits(
    rows_IK: Tensor,
    names: set[str],
    rounding: float,
    row: Callable[..., Tensor],
    output: OutputKind | None,
) -> list[OutputStep]:
    """From probabilities, and from the one logit of a yes or no."""
    count = rows_IK.shape[1]
    if output == "scalar":
        if count != 1:
            raise UsageError(f"model.output=scalar: the model has {count} outputs, not one")
        return []
    if count == 1 and output != "sigmoid":
        raise UsageError(
            "model: it has one output, not logits of two classes: give output='sigmoid' for "
            "the yes (class 1) or no (class 0) of a logit, output='scalar' for a number"
        )
    last = [expand_binary_logit] if count == 1 else []
    most = _most(rows_IK, names, rounding, row)
    if most is None:
        return last
    first = [] if most == 1 else [lambda p_BK: p_BK / 100]
    if output == "sigmoid":
        return [*first, lambda p_BK: p_BK.logit(1e-7), *last]
    total, slack = float(rows_IK[0].sum()) / most, max(NEARLY, rounding)
    if "_softmax" in names and ("round" in names or abs(total - 1) > slack):
        raise UsageError(
            f"model: its probabilities are rounded, or add up to {total:.3g} and not to 1; let it "
            "return its logits"
        )
    if abs(total - 1) > slack:
        raise UsageError(
            "model: it gives a probability for each label: give output='sigmoid' "
            "(model.output=sigmoid)"
        )
    return [*first, _log]


def _most(
    rows_IK: Tensor, names: set[str], rounding: float, row: Callable[..., Tensor]
) -> float | None:
    """What a certain answer counts: 1 of probabilities, 100 of percents; None of logits."""
    total_I, inside = rows_IK.sum(1), bool(((rows_IK >= 0) & (rows_IK <= 1)).all())
    if rows_IK.shape[1] > 1 and (rows_IK >= 0).all():
        for most in (1.0, 100.0):
            if ((total_I / most - 1).abs() <= max(EACH * (10 + rows_IK.shape[1]), rounding)).all():
                return most
    if not names:  # made outside of PyTorch
        return 1.0 if inside else None
    if not names & (PROBABLE | {"log_sigmoid_forward"}):
        return None
    low, high = -torch.inf, 0.0  # of a logarithm
    if not any("log_sigmoid" in name for name in names):
        ends = [torch.stack([row(i, probable=value) for i in (0, 1)]) for value in (0.0, 1.0)]
        if any(float(end.max() - end.min()) > NEARLY for end in ends):
            return None  # more than probabilities are in it
        low, high = sorted(float(end.mean()) for end in ends)
    for most in (1.0, 100.0):
        if abs(low) + abs(high - most) < ROUGHLY * most:
            return most
    raise UsageError(
        f"model: it gives probabilities changed to go from {low:.3g} to {high:.3g}; let it return "
        "them as they are, or its logits"
    )


def _log(p_BK: Tensor) -> Tensor:
    """Softmax gives back the probabilities."""
    return p_BK.clamp_min(TINY).log()


def expand_binary_logit(z_B1: Tensor) -> Tensor:
    """Logits of no and yes, whose softmax is the sigmoid, of the one that a network gives; either
    has a gradient."""
    z_B1 = z_B1.reshape(-1, 1) / 2
    return torch.cat([-z_B1, z_B1], 1)


LAYER = re.compile("conv|mm|^linear|_linear(_|$)|mv|dot|attention")
"""In names of operations that weigh channels or positions."""
PROBABLE = {"sigmoid", "hardsigmoid", "_softmax", "softmax"}
"""Operations that give probabilities."""


class Operation(NamedTuple):
    """An operation, and those that made what it was given; the image itself has neither.
    `passes`: whether gradients go through it."""

    name: str = ""
    given: tuple["Operation", ...] = ()
    passes: bool = True

    @property
    def is_gate(self) -> bool:
        """Whether the image itself says how much of something is let through."""
        return self.name in ("mul", "div") and len(self.given) > 1

    @property
    def is_layer(self) -> bool:
        """Whether it weighs channels or positions."""
        return self.is_gate or LAYER.search(self.name) is not None


class OperationTracer(TorchDispatchMode):
    """In the block each tensor that is made of an image knows by which operation.

    `fed`: what the first layer was given; `is_random`: whether numbers were drawn; `probable`: what
    operations that give probabilities say instead.
    """

    def __init__(self, image: Tensor, probable: float | None = None):
        super().__init__()
        self.probable, self.is_random = probable, False
        self.fed: Tensor | None = None
        image._made = Operation()  # type: ignore[attr-defined]

    def __torch_dispatch__(
        self, func: Any, types: Any, args: tuple[Any, ...] = (), kwargs: Any = None
    ) -> Any:
        """Run one operation."""
        kwargs = kwargs or {}
        given = [one for one in tree_leaves((args, kwargs)) if hasattr(one, "_made")]
        name = func._schema.name.partition("::")[2].rstrip("_")
        operation = Operation(name, tuple(one._made for one in given), _passes(func))
        if given and self.fed is None and operation.is_layer:
            self.fed = given[0].detach().clone()
        found = func(*args, **kwargs)
        self.is_random |= torch.Tag.nondeterministic_seeded in func.tags and "attention" not in name
        if given and self.probable is not None and name in PROBABLE:
            found = torch.full_like(found, self.probable)
        for one in tree_leaves(found) if given else ():
            if isinstance(one, Tensor):
                one._made = operation  # type: ignore[attr-defined]
        return found


def _passes(func: Any) -> bool:
    known = torch._C._dispatch_has_kernel_for_dispatch_key
    own = func.namespace == "aten" or known(func.name(), "Autograd")
    return torch.is_grad_enabled() and own and "detach" not in func.name()


def iter_last_operations(
    found: Tensor, ends: Callable[[Operation], bool] = lambda one: one.is_layer
) -> Iterator[Operation]:
    """What made a tensor, the last first, back to what `ends` it: its last layers. Nothing where it
    was made outside of PyTorch."""
    todo = [found._made] if hasattr(found, "_made") else []
    seen: set[int] = set()
    while todo:
        one = todo.pop()
        if id(one) not in seen:
            seen.add(id(one))
            yield one
            todo += () if ends(one) else one.given


def iter_all_operations(found: Tensor) -> Iterator[Operation]:
    """What made a tensor, back to the image."""
    return iter_last_operations(found, lambda _: False)


def has_gradient(found: Tensor) -> bool:
    """Whether a gradient gets back to the image on some way."""
    return any(not one.name for one in iter_last_operations(found, lambda one: not one.passes))
