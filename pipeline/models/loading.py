"""A network with its weights -> a Model: frozen, tried, fused, on its device, whoever made it.

Fusing saves passes over memory: batch norms are folded into the convolutions before them; on a CPU
the activations behind these too, as one oneDNN call, which also pads images on one side only, as
networks of TensorFlow do.
"""

import copy
import hashlib
import itertools
import logging
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from difflib import get_close_matches
from inspect import signature
from typing import Any, NamedTuple

import torch
from timm.layers.conv2d_same import Conv2dSame
from timm.layers.padding import get_same_padding, pad_same
from torch import Tensor, nn
from torch.nn.functional import conv2d, pad
from torch.nn.parallel import DataParallel, DistributedDataParallel
from torch.nn.utils.fusion import fuse_conv_bn_eval
from torch.optim.swa_utils import AveragedModel
from torch.utils.flop_counter import conv_flop_count

from pipeline.errors import UsageError
from pipeline.models import (
    OUTPUT_KINDS,
    PRECISION_DTYPES,
    PREPROCESSING_KEYS,
    Device,
    Model,
    OutputKind,
)
from pipeline.models.examination import (
    BATCH_TOLERANCE,
    describe_internal_normalisation,
    examine_network,
)
from pipeline.models.layers import (
    compute_logits,
    get_module_dtype,
    make_example_image,
    watch_outputs,
)
from pipeline.models.questions import QuestionNetwork
from pipeline.system.error_messages import translate_errors

logger = logging.getLogger(__name__)

WRAPPERS = (DataParallel, DistributedDataParallel, AveragedModel)


def check_model_settings(
    *, match: str, preprocessing: Collection[str], output: str = "softmax"
) -> None:
    """Raise UsageError for what no model can be made with."""
    if output not in OUTPUT_KINDS:
        raise UsageError(f"model.output={output!r}: use one of {', '.join(OUTPUT_KINDS)}")
    if match not in ("name", "order"):
        raise UsageError(f"model.match={match!r}: use 'name' or 'order'")
    if unknown := set(preprocessing) - set(PREPROCESSING_KEYS):
        raise UsageError(
            f"model.preprocessing: unknown {sorted(unknown)}; known are {list(PREPROCESSING_KEYS)}"
        )


def check_class_count(count: Any, output: str = "softmax") -> None:
    """Raise UsageError for fewer than two classes, and for any number but 1 of a scalar output;
    None leaves the number to the model."""
    if output == "scalar":
        if count not in (None, 1):
            raise UsageError(f"model.output=scalar: the model has {count} outputs, not one")
        return
    least = 1 if output == "sigmoid" else 2  # yes or no
    if count is not None and (not isinstance(count, int) or count < least):
        raise UsageError(
            f"model.kwargs.num_classes={count!r}: log-odds need two classes; give 2 or more"
        )


def prepare_model(
    module: nn.Module,
    *,
    name: str,
    weights_hash: str,
    preprocessing: dict[str, Any],
    device: Device,
    precision: str,
    cam_layer: str | None = None,
    output: OutputKind | None = None,
    class_names: Sequence[str] = (),
    is_trusted: bool = False,
) -> Model:
    """Freeze, examine, fold and fuse, move to `device`, find the features.

    `precision`: one of PRECISIONS; `tf32` is a switch of the whole process. `known`: a library
    built the network, and has said what it gives. Raises UsageError for a network that cannot read
    its input or whose logits are not clear (`examined`), or not as many as `output` says, and for a
    missing `cam_layer`.
    """
    module = unwrap_module(module)
    set_training_mode(module, False)
    for weight in module.parameters():
        weight.requires_grad_(False)
    if cam_layer and cam_layer not in dict(module.named_modules()):
        close = get_close_matches(cam_layer, [n for n, _ in module.named_modules()], 3, 0.3)
        raise UsageError(f"model.cam_layer={cam_layer!r}: no such layer; close: {close}")
    torch.backends.cuda.matmul.allow_tf32 = precision == "tf32"
    torch.backends.cudnn.allow_tf32 = precision == "tf32"
    channels, *sides = preprocessing["input_size"]
    most = getattr(module, "max_trial_side", None) or max(sides)
    x_BCHW = make_example_image((channels, *(min(most, side) for side in sides)))
    mean = preprocessing.get("mean", (1,))
    if not any(mean):
        x_BCHW = x_BCHW.sigmoid()  # from 0 to 1, as images are
    if not isinstance(module, QuestionNetwork) and not (
        is_trusted and _gives_logits(module, x_BCHW)
    ):
        given, (module, output) = module, examine_network(module, x_BCHW[0], output)
        if cam_layer and module is not given:
            cam_layer = f"network.{cam_layer}"
    x_BCHW = x_BCHW.to(get_module_dtype(module))
    logits_BK = run_trial_forward(module, x_BCHW, 1 if output == "scalar" else 2)
    if not any(mean) and (said := describe_internal_normalisation(module, x_BCHW[0], mean)):
        logger.warning(said)
    output = output or "softmax"
    check_class_count(logits_BK.shape[1], output)
    folded = fold_batch_norms(module, x_BCHW, logits_BK)
    if torch.device(device).type == "cpu":
        folded = fuse_activations(folded, x_BCHW, logits_BK)
    memory = torch.channels_last if _suits_channels_last(module) else torch.contiguous_format
    model = Model(
        module=folded.to(device=device, dtype=PRECISION_DTYPES[precision]).to(memory_format=memory),  # type: ignore[call-overload]
        preprocessing=preprocessing,
        device=torch.device(device),
        name=name,
        weights_hash=weights_hash,
        cam_layer=cam_layer,
        output=output,
        verified=precision == "verified",
        class_names=class_names,
    )
    _ = model.has_features  # found out now, not under the first image
    return model


def unwrap_module(module: nn.Module) -> nn.Module:
    """The network inside torch.compile and what computes on several devices, whose layers can be
    looked into."""
    while isinstance(module, WRAPPERS) or hasattr(module, "_orig_mod"):
        module = module.module if isinstance(module, WRAPPERS) else module._orig_mod  # type: ignore[assignment]
    return module


def set_training_mode(module: nn.Module, training: bool) -> None:
    """`module.train(training)`, which some layers take as a sign to forget what they keep for
    evaluation. Flags alone where a class begins a training by that name, and where the network was
    exported in its mode."""
    parts: list[Any] = list(module.modules())
    calls = {getattr(part.train, "__func__", part.train) for part in parts}
    try:
        if all([*signature(call).parameters][-1:] == ["mode"] for call in calls):
            module.train(training)
            return
    except NotImplementedError:
        pass
    for part in parts:
        part.training = training


@torch.inference_mode(False)
def _gives_logits(module: nn.Module, x_1CHW: Tensor) -> bool:
    """Whether a network gives logits of several classes for an image, the same ones in the engine's
    batches, which it leaves as they are. What else it may give, `examined` finds out."""
    x_1CHW = x_1CHW.to(get_module_dtype(module))
    x_BCHW = torch.cat([x_1CHW, x_1CHW / 10]).contiguous(memory_format=torch.channels_last)
    before = x_BCHW._version
    try:
        alone_1K, both_BK = compute_logits(module, x_1CHW), compute_logits(module, x_BCHW)
    except Exception:
        return False
    apart = float((both_BK[0] - alone_1K[0]).abs().max())  # NaN where the weights hold some
    return x_BCHW._version == before and apart <= BATCH_TOLERANCE * float(alone_1K.abs().max())


def run_trial_forward(module: nn.Module, x_BCHW: Tensor, least: int = 2) -> Tensor:
    """Logits (B, K), K >= `least`. Raises UsageError for a module that cannot read images, or gives
    no logits."""
    said = f"the model cannot read an image of {tuple(x_BCHW.shape[1:])}"
    with translate_errors(said, "check model.preprocessing.input_size and model.kwargs"):
        logits_BK = compute_logits(module, x_BCHW, least)
    if not logits_BK.isfinite().all():
        raise UsageError("the model's logits are not finite: model.weights holds NaN or infinity")
    return logits_BK


def _suits_channels_last(module: nn.Module) -> bool:
    """Whether convolutions prevail, and none of three dimensions, which has no such format; a
    network that reads copies may need rows behind rows (`LogitsOf`)."""
    if getattr(module, "copies", False):
        return False
    flat, solid, linear = (
        sum(isinstance(m, kind) for m in module.modules())
        for kind in (nn.Conv2d, nn.Conv3d, nn.Linear)
    )
    return flat > linear and not solid


def hash_weights(module: nn.Module) -> str:
    """SHA-256 over names, shapes and bytes of all tensors: what rows mean by 'the same weights'."""
    digest = hashlib.sha256()
    for name, tensor in sorted(module.state_dict().items()):
        digest.update(f"{name}{tuple(tensor.shape)}{tensor.dtype}".encode())
        digest.update(tensor.detach().cpu().reshape(-1).view(torch.uint8).numpy().tobytes())
    return digest.hexdigest()


ACTIVATIONS: dict[type[nn.Module], str] = {
    nn.ReLU: "relu",
    nn.ReLU6: "hardtanh",
    nn.Hardtanh: "hardtanh",
    nn.SiLU: "swish",
    nn.Hardswish: "hardswish",
}
"""oneDNN's words."""


def _flops(x_shape: Sequence[int], w_shape: Sequence[int], *_: Any, out_shape: Any) -> int:
    return conv_flop_count(list(x_shape), list(w_shape), list(out_shape))


FUSED_FLOP_FORMULAS = (
    {torch.ops.mkldnn._convolution_pointwise: _flops}
    if hasattr(torch.ops.mkldnn, "_convolution_pointwise")
    else {}
)
"""How PyTorch's counter of FLOPs counts the fused call, which it does not know."""


@torch.no_grad()
def fold_batch_norms(module: nn.Module, x_BCHW: Tensor, logits_BK: Tensor) -> nn.Module:
    """Fold each eval-mode batch norm into the convolution before it.

    Declaration order stands in for execution order, so the result is checked on `x_BCHW`, whose
    logits are given, and the module is returned as it was where they differ beyond fp32 rounding.
    """
    if not any(isinstance(m, nn.BatchNorm2d) for m in module.modules()):
        return module
    folded = copy.deepcopy(module)
    for parent in list(folded.modules()):
        for (name, conv), (norm_name, norm) in itertools.pairwise(list(parent.named_children())):
            if not (isinstance(conv, nn.Conv2d) and isinstance(norm, nn.BatchNorm2d)):
                continue
            if conv.out_channels != norm.num_features or norm.running_mean is None:
                continue
            setattr(parent, name, fuse_conv_bn_eval(conv, norm))
            # timm's BatchNormAct2d carries dropout and activation, which stay
            rest = [m for m in (getattr(norm, "drop", None), getattr(norm, "act", None)) if m]
            setattr(parent, norm_name, nn.Sequential(*rest))
    scale = float(logits_BK.abs().max())
    same = torch.allclose(folded(x_BCHW), logits_BK, rtol=1e-4, atol=1e-4 * scale)
    return folded.requires_grad_(False) if same else module


@torch.inference_mode()
def fuse_activations(module: nn.Module, x_BCHW: Tensor, logits_BK: Tensor) -> nn.Module:
    """Fuse in place what computes the same: the module's own parameters under their own names, its
    own calls where gradients are on or numbers are not float32.

    Declaration order stands in for execution order, so each kind of pair is looked at while
    `x_BCHW`, whose logits are given, is computed. All that seem to fit are tried at once, and each
    kind by itself where logits differ beyond rounding.
    """
    if not FUSED_FLOP_FORMULAS:
        return module
    kinds: defaultdict[Any, list[ConvActivationPair]] = defaultdict(list)
    for pair in list(_pairs(module)):
        kinds[type(pair.parent), pair.name, type(pair.activation)].append(pair)
    scale = float(logits_BK.abs().max())

    def fused(pairs: list[ConvActivationPair]) -> bool:
        for pair in pairs:
            setattr(pair.parent, pair.name, FusedConv(pair.conv, pair.activation))
            setattr(pair.holder, pair.called, nn.Identity())
        try:
            if torch.allclose(module(x_BCHW), logits_BK, rtol=1e-4, atol=1e-4 * scale):
                return True
        except RuntimeError:  # a build of PyTorch without this call, or a shape it does not take
            pass
        for pair in reversed(pairs):
            setattr(pair.parent, pair.name, pair.conv)
            setattr(pair.holder, pair.called, pair.activation)
        return False

    apart = _apart(module, x_BCHW, [pair for pairs in kinds.values() for pair in pairs])
    fitting = [pairs for pairs in kinds.values() if not apart & {one.activation for one in pairs}]
    if fitting and not fused([pair for pairs in fitting for pair in pairs]):
        for pairs in fitting:
            fused(pairs)
    return module


class FusedConv(nn.Conv2d):
    """A convolution and an activation."""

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
        self.weight, self.bias = conv.weight, conv.bias
        self.activation = activation
        self.same = isinstance(conv, Conv2dSame)
        word = ACTIVATIONS[type(activation)]
        limits = [activation.min_val, activation.max_val] if word == "hardtanh" else []
        self._said = (word, limits, "")

    def forward(self, x_BCHW: Tensor) -> Tensor:
        """Activations (B, C, h, w)."""
        if torch.is_grad_enabled() or x_BCHW.dtype != torch.float32:
            if self.same:
                sizes, steps, apart = map(list, (self.kernel_size, self.stride, self.dilation))
                x_BCHW = pad_same(x_BCHW, sizes, steps, apart)
            convolved = conv2d(x_BCHW, self.weight, self.bias, self.stride, self.padding,
                               self.dilation, self.groups)  # fmt: skip
            return self.activation(convolved)
        weight, padding = self.weight, self.padding
        if self.same:
            x_BCHW, weight, padding = self._padded(x_BCHW)
        return torch.ops.mkldnn._convolution_pointwise(
            x_BCHW, weight, self.bias, padding, self.stride, self.dilation, self.groups, *self._said
        )

    def _padded(self, x_BCHW: Tensor) -> tuple[Tensor, Tensor, list[int]]:
        """Image, weights, and padding of both sides. Where one side has a pixel more, channels of
        their own get a first row or column of weights that are 0, and the others a wider image."""
        sizes = zip(x_BCHW.shape[2:], self.kernel_size, self.stride, self.dilation, strict=True)
        totals = [int(get_same_padding(*one)) for one in sizes]
        odd = [total % 2 for total in totals]
        if not any(odd):
            return x_BCHW, self.weight, [total // 2 for total in totals]
        if self.groups == self.in_channels and self.dilation == (1, 1):
            weight = pad(self.weight, (odd[1], 0, odd[0], 0))
            return x_BCHW, weight, [(total + 1) // 2 for total in totals]
        (above, left), (below, right) = ([(t + k) // 2 for t in totals] for k in (0, 1))
        return pad(x_BCHW, (left, right, above, below)), self.weight, [0, 0]


class ConvActivationPair(NamedTuple):
    """A convolution, its name in `parent`, and the activation that `holder` calls by `called`."""

    parent: nn.Module
    name: str
    conv: nn.Conv2d
    holder: nn.Module
    called: str
    activation: nn.Module


def _apart(
    module: nn.Module, x_BCHW: Tensor, pairs: Sequence[ConvActivationPair]
) -> set[nn.Module]:
    """Activations that are given anything else than what their convolution has just made."""
    convs = {pair.activation: pair.conv for pair in pairs}
    made: Any = None
    found: set[nn.Module] = set()

    def keep(_: str, part: nn.Module, given: Any, output: Any) -> None:
        nonlocal made
        if part not in convs:
            made = part, output
        elif made is None or made[0] is not convs[part] or made[1] is not given[0]:
            found.add(part)

    parts = [part for pair in pairs for part in (pair.conv, pair.activation)]
    with watch_outputs({str(place): part for place, part in enumerate(dict.fromkeys(parts))}, keep):
        if pairs:
            module(x_BCHW)
    return found


def _pairs(parent: nn.Module) -> Iterator[ConvActivationPair]:
    """Convolutions that an activation follows, with nothing between them."""
    children = list(parent.named_children())
    for place, (name, conv) in enumerate(children):
        if not isinstance(conv, nn.Conv2d):
            yield from _pairs(conv)
        elif type(conv) in (nn.Conv2d, Conv2dSame) and conv.padding_mode == "zeros":
            following = _following(parent, children[place + 1 :])
            if following is not None and not isinstance(conv.padding, str):
                yield ConvActivationPair(parent, name, conv, *following)


def _following(
    parent: nn.Module, children: list[tuple[str, nn.Module]]
) -> tuple[nn.Module, str, nn.Module] | None:
    """The activation that comes next, in whom, and by what name."""
    for name, child in children:
        if type(child) in ACTIVATIONS:
            return parent, name, child
        inner = list(child.named_children())
        if type(child) is nn.Sequential and inner:
            return _following(child, inner)
        if type(child) not in (nn.Identity, nn.Sequential):
            return None
    return None
