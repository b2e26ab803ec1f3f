"""Speed up convolutional networks by merging layers, which saves passes over memory.

Batch norms are folded into the preceding convolutions. On a CPU, the activation after a convolution
is also fused with it into one oneDNN call. That call handles the one-sided padding of networks that
were ported from TensorFlow, too.

Layers are paired by the order in which they are declared, which need not be the order in which they
run. Every change is therefore verified against the original logits. A network with hooks or patched
layers is not changed at all.
"""

import copy
import itertools
import logging
import math
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

import torch
from timm.layers.conv2d_same import Conv2dSame
from timm.layers.padding import get_same_padding, pad_same
from torch import Tensor, nn
from torch.nn.functional import conv2d, pad
from torch.nn.utils.fusion import fuse_conv_bn_eval
from torch.utils.flop_counter import conv_flop_count

from .customisation import has_customised_layers, is_stock_layer
from .layers import watch_outputs

logger = logging.getLogger(__name__)

ONEDNN_ACTIVATION_NAMES: dict[type[nn.Module], str] = {
    nn.ReLU: "relu",
    nn.ReLU6: "hardtanh",
    nn.Hardtanh: "hardtanh",
    nn.SiLU: "swish",
    nn.Hardswish: "hardswish",
}
"""The activations that can be fused, with their names in oneDNN."""
NO_ACTIVATION = ("none", [], "")
HAS_FUSED_CONV = hasattr(torch.ops.mkldnn, "_convolution_pointwise")
LOGIT_TOLERANCE = 1e-4
"""The relative change of the logits that is attributed to float32 rounding."""


def _count_fused_conv_flops(
    x_shape: Sequence[int], w_shape: Sequence[int], bias_shape: Any, *_: Any, out_shape: Any
) -> int:
    """Count the FLOPs of the fused call as those of a plain convolution."""
    if bias_shape is not None and len(bias_shape) > 1:  # A residual comes before the weights.
        w_shape = bias_shape
    return conv_flop_count(list(x_shape), list(w_shape), list(out_shape))


def _count_packed_linear_flops(x_shape: Sequence[int], *_: Any, out_shape: Sequence[int]) -> int:
    return 2 * math.prod(x_shape) * out_shape[-1]


FUSED_FLOP_FORMULAS = (
    {
        torch.ops.mkldnn._convolution_pointwise: _count_fused_conv_flops,
        torch.ops.mkldnn._linear_pointwise: _count_packed_linear_flops,
    }
    if HAS_FUSED_CONV
    else {}
)
"""The `custom_mapping` for PyTorch's FLOP counter, which has no formulas for oneDNN's calls."""


def get_cpu_dtype() -> torch.dtype:
    """Return the arithmetic in which this thread runs an fp32 network on the CPU."""
    return torch.get_autocast_dtype("cpu") if torch.is_autocast_enabled("cpu") else torch.float32


class ConvActivationPair(NamedTuple):
    """A convolution and the activation that is declared directly after it."""

    conv_parent: nn.Module
    conv_name: str
    conv: nn.Conv2d
    activation_parent: nn.Module
    activation_name: str
    activation: nn.Module

    def fuse(self) -> None:
        """Replace the convolution with a `FusedConv`, and the activation with an identity."""
        setattr(self.conv_parent, self.conv_name, FusedConv(self.conv, self.activation))
        setattr(self.activation_parent, self.activation_name, nn.Identity())

    def restore(self) -> None:
        """Put the original convolution and activation back."""
        setattr(self.conv_parent, self.conv_name, self.conv)
        setattr(self.activation_parent, self.activation_name, self.activation)


def has_mergeable_layers(module: nn.Module) -> bool:
    """Return whether a network has layers that may be folded or fused on some device."""
    has_norms = any(isinstance(layer, nn.BatchNorm2d) for layer in module.modules())
    return has_norms or any(_find_declared_pairs(module))


@torch.no_grad()
def merge_layers(
    module: nn.Module, x_BCHW: Tensor, logits_BK: Tensor, *, fuses_activations: bool
) -> nn.Module:
    """Return a copy of a network with merged layers, or else the unchanged network."""
    if has_customised_layers(module):
        return module
    try:
        merged = fold_batch_norms(module, x_BCHW, logits_BK)
        if fuses_activations and any(_find_declared_pairs(merged)):
            merged = _copy_network(module) if merged is module else merged
            merged = fuse_activations(merged, x_BCHW, logits_BK)
        # If a layer stores features in the original, the copy repeats those of the first image.
        other_BCHW = x_BCHW.flip(-1) / 2
        if merged is module or reproduces_logits(module, other_BCHW, merged(other_BCHW)):
            return merged
    except Exception as error:  # A network may be impossible to copy, and still works as it is.
        logger.debug("The network's layers are not merged: %s", error)
    return module


def _copy_network(module: nn.Module) -> nn.Module:
    """Copy a network, but share its fp32 matrices, which are large and stay as they are."""
    matrices = {
        id(weight): weight
        for weight in module.parameters()
        if weight.ndim == 2 and weight.dtype == torch.float32
    }
    return copy.deepcopy(module, matrices)


@torch.no_grad()
def fold_and_fuse_copy(module: nn.Module, x_BCHW: Tensor) -> nn.Module:
    """Return a faster copy of a network with batch norms, or else the unchanged network."""
    if not any(isinstance(layer, nn.BatchNorm2d) for layer in module.modules()):
        return module
    try:
        outputs_BD = module(x_BCHW)
    except Exception:  # A caller's network may refuse this batch, and still works as it is.
        return module
    return merge_layers(module, x_BCHW, outputs_BD, fuses_activations=True)


def fold_batch_norms(module: nn.Module, x_BCHW: Tensor, logits_BK: Tensor) -> nn.Module:
    """Fold each batch norm into the convolution that is declared before it.

    It returns a folded copy, or `module` itself if it has no batch norms or if folding changes its
    logits.
    """
    if not any(isinstance(layer, nn.BatchNorm2d) for layer in module.modules()):
        return module
    folded = copy.deepcopy(module)
    for parent in list(folded.modules()):
        _fold_children(parent)
    if not reproduces_logits(folded, x_BCHW, logits_BK):
        return module
    return folded.requires_grad_(False)


def _fold_children(parent: nn.Module) -> None:
    """Fold, in place, each child `BatchNorm2d` into the `Conv2d` declared directly before it.

    A norm without such a convolution, without running statistics or with another number of channels
    is left unchanged.
    """
    for (conv_name, conv), (norm_name, norm) in itertools.pairwise(list(parent.named_children())):
        if not (isinstance(conv, nn.Conv2d) and isinstance(norm, nn.BatchNorm2d)):
            continue
        if not (is_stock_layer(conv) and is_stock_layer(norm)):
            continue
        if conv.out_channels != norm.num_features or norm.running_mean is None:
            continue
        setattr(parent, conv_name, fuse_conv_bn_eval(conv, norm))
        # timm's BatchNormAct2d also contains a dropout and an activation, which must stay.
        inner_layers = (getattr(norm, "drop", None), getattr(norm, "act", None))
        setattr(parent, norm_name, nn.Sequential(*filter(None, inner_layers)))


@torch.inference_mode()
def fuse_activations(module: nn.Module, x_BCHW: Tensor, logits_BK: Tensor) -> nn.Module:
    """Fuse convolutions with their activations, in place, wherever the logits stay the same.

    The parameters and their names do not change. All promising pairs are first tried together. If
    that changes the logits, each group of similar pairs is tried separately.

    The network must be in eval mode and on the CPU.
    """
    if not HAS_FUSED_CONV:
        return module
    groups = _find_fusable_groups(module, x_BCHW)
    all_pairs = [pair for group in groups for pair in group]
    if all_pairs and not _try_fusing(all_pairs, module, x_BCHW, logits_BK):
        for group in groups:
            _try_fusing(group, module, x_BCHW, logits_BK)
    return module


def _find_fusable_groups(module: nn.Module, x_BCHW: Tensor) -> list[list[ConvActivationPair]]:
    """Group the pairs by their role, and keep the groups in which every pair really runs in order.

    The pairs of a group have the same attribute name in blocks of the same class, so the same
    `forward` code calls them.
    """
    groups: defaultdict[Any, list[ConvActivationPair]] = defaultdict(list)
    for pair in _find_declared_pairs(module):
        groups[type(pair.conv_parent), pair.conv_name, type(pair.activation)].append(pair)
    all_pairs = [pair for group in groups.values() for pair in group]
    unfusable = _find_activations_with_other_inputs(module, x_BCHW, all_pairs)
    return [
        group
        for group in groups.values()
        if not any(pair.activation in unfusable for pair in group)
    ]


def _try_fusing(
    pairs: Sequence[ConvActivationPair], module: nn.Module, x_BCHW: Tensor, logits_BK: Tensor
) -> bool:
    """Fuse the pairs, undo the change if it alters the logits, and return whether it was kept."""
    for pair in pairs:
        pair.fuse()
    try:
        if reproduces_logits(module, x_BCHW, logits_BK):
            return True
    except RuntimeError:  # This build of PyTorch lacks the call, or does not support a shape.
        pass
    for pair in reversed(pairs):
        pair.restore()
    return False


def reproduces_logits(
    module: Callable[[Tensor], Tensor], x_BCHW: Tensor, logits_BK: Tensor
) -> bool:
    """Return whether a changed network still computes the same outputs, up to float32 rounding."""
    atol = LOGIT_TOLERANCE * float(logits_BK.abs().max())
    return torch.allclose(module(x_BCHW), logits_BK, rtol=LOGIT_TOLERANCE, atol=atol)


def _find_activations_with_other_inputs(
    module: nn.Module, x_BCHW: Tensor, pairs: Sequence[ConvActivationPair]
) -> set[nn.Module]:
    """Run the network, and return the activations that read anything but their conv's output."""
    if not pairs:
        return set()
    conv_by_activation = {pair.activation: pair.conv for pair in pairs}
    unfusable: set[nn.Module] = set()
    last_conv: nn.Module | None = None
    last_conv_output: Any = None

    def check_call(name: str, layer: nn.Module, inputs: Any, output: Any) -> None:
        """Remember a convolution's output, or compare an activation's input with that output."""
        nonlocal last_conv, last_conv_output
        if layer not in conv_by_activation:
            last_conv = layer
            last_conv_output = output
        elif last_conv is not conv_by_activation[layer] or last_conv_output is not inputs[0]:
            unfusable.add(layer)

    layers = dict.fromkeys(layer for pair in pairs for layer in (pair.conv, pair.activation))
    with watch_outputs({str(index): layer for index, layer in enumerate(layers)}, check_call):
        module(x_BCHW)
    return unfusable


def _find_declared_pairs(parent: nn.Module) -> Iterator[ConvActivationPair]:
    """Yield, recursively, each supported convolution whose next declared layer is an activation."""
    children = list(parent.named_children())
    for index, (name, child) in enumerate(children):
        if not isinstance(child, nn.Conv2d):
            yield from _find_declared_pairs(child)
        elif _is_supported_conv(child):
            next_activation = _find_next_activation(parent, children[index + 1 :])
            if next_activation is not None:
                yield ConvActivationPair(parent, name, child, *next_activation)


def _is_supported_conv(conv: nn.Conv2d) -> bool:
    """Return whether `FusedConv` can reproduce a convolution's class and padding."""
    is_known_class = type(conv) in (nn.Conv2d, Conv2dSame)
    return is_known_class and conv.padding_mode == "zeros" and not isinstance(conv.padding, str)


def _find_next_activation(
    parent: nn.Module, children: list[tuple[str, nn.Module]]
) -> tuple[nn.Module, str, nn.Module] | None:
    """Return the parent, name and module of the first layer in `children`, if it is an activation.

    Identities and empty `Sequential`s are skipped, and a non-empty `Sequential` is entered. The
    result is None if there is no layer, or if that layer cannot be fused.
    """
    for name, child in children:
        if type(child) in ONEDNN_ACTIVATION_NAMES:
            return parent, name, child
        grandchildren = list(child.named_children())
        if type(child) is nn.Sequential and grandchildren:
            return _find_next_activation(child, grandchildren)
        if type(child) not in (nn.Identity, nn.Sequential):
            return None
    return None


class FusedConv(nn.Conv2d):
    """A convolution and its activation, computed in one oneDNN call.

    With gradients, under autocast or for an input that is not float32, the two run separately.

    The convolution's parameters are shared.
    """

    def __init__(self, conv: nn.Conv2d, activation: nn.Module):
        super().__init__(
            conv.in_channels,
            conv.out_channels,
            conv.kernel_size,  # type: ignore[arg-type]
            conv.stride,  # type: ignore[arg-type]
            conv.padding,  # type: ignore[arg-type]
            conv.dilation,  # type: ignore[arg-type]
            conv.groups,
            device="meta",
        )
        self.weight = conv.weight
        self.bias = conv.bias
        self.activation = activation
        self.has_same_padding = isinstance(conv, Conv2dSame)
        name = ONEDNN_ACTIVATION_NAMES[type(activation)]
        limits = [activation.min_val, activation.max_val] if name == "hardtanh" else []
        self.activation_args = (name, limits, "")

    def forward(self, x_BCHW: Tensor) -> Tensor:
        """Convolve the input and apply the activation."""
        is_fp32 = x_BCHW.dtype == get_cpu_dtype() == torch.float32
        if torch.is_grad_enabled() or not is_fp32:
            return self._forward_unfused(x_BCHW)
        weight = self.weight
        padding = self.padding
        if self.has_same_padding:
            x_BCHW, weight, padding = self._make_padding_symmetric(x_BCHW)
        return torch.ops.mkldnn._convolution_pointwise(
            x_BCHW,
            weight,
            self.bias,
            padding,
            self.stride,
            self.dilation,
            self.groups,
            *self.activation_args,
        )

    def _forward_unfused(self, x_BCHW: Tensor) -> Tensor:
        """Run the convolution and the activation as two differentiable calls."""
        if self.has_same_padding:
            x_BCHW = pad_same(
                x_BCHW, list(self.kernel_size), list(self.stride), list(self.dilation)
            )
        convolved = conv2d(
            x_BCHW, self.weight, self.bias, self.stride, self.padding, self.dilation, self.groups
        )
        return self.activation(convolved)

    def _make_padding_symmetric(self, x_BCHW: Tensor) -> tuple[Tensor, Tensor, list[int]]:
        """Return an input, a kernel and a symmetric padding that equal TensorFlow's "same" padding.

        That padding can have one more pixel at the bottom or right. A depthwise kernel then gets a
        leading row or column of zeros. For any other kernel, the input is padded explicitly.
        """
        axes = zip(x_BCHW.shape[2:], self.kernel_size, self.stride, self.dilation, strict=True)
        total_rows, total_columns = (int(get_same_padding(*axis)) for axis in axes)
        top = total_rows // 2
        left = total_columns // 2
        bottom = total_rows - top
        right = total_columns - left
        if top == bottom and left == right:
            return x_BCHW, self.weight, [top, left]
        if self.groups == self.in_channels and self.dilation == (1, 1):
            return x_BCHW, pad(self.weight, (right - left, 0, bottom - top, 0)), [bottom, right]
        return pad(x_BCHW, (left, right, top, bottom)), self.weight, [0, 0]
