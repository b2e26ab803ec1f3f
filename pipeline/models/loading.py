"""Turn a network with loaded weights into a `Model`. Every model loader ends with this step."""

import hashlib
import sys
from collections.abc import Callable, Sequence
from difflib import get_close_matches
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn.parallel import DataParallel, DistributedDataParallel
from torch.optim.swa_utils import AveragedModel

from ..core.facts import GIVEN
from ..core.system.devices import choose_memory_format, is_out_of_memory
from ..core.system.error_messages import format_one_line
from ..core.system.signatures import read_parameters
from ..errors import UsageError
from .classifier_head import compute_logits
from .conv_fusion import merge_layers
from .examination import (
    BATCH_TOLERANCE,
    examine_network,
    translate_network_errors,
)
from .inner_normalisation import find_inner_zero
from .layers import get_module_device, get_module_dtype, make_example_image
from .loose_state import describe_device_error, move_loose_state
from .merged_layers import MergedNetwork
from .model import Model
from .outputs import describe_non_finite_logits, expand_binary_logit
from .questions import QuestionNetwork
from .settings import PRECISION_DTYPES, Device, OutputKind, check_class_count
from .sources import OUTPUT_KEY, Sources

TRAINING_WRAPPERS = (DataParallel, DistributedDataParallel, AveragedModel)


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
    has_imagenet_classes: bool = False,
    is_trusted: bool = False,
    sources: Sources | None = None,
) -> Model:
    """Examine and optimise a network, and move it to its device.

    The network is switched to eval mode, and its weights no longer require gradients.

    Args:
        module: The network with its weights, on the CPU. It may be changed in place.
        name: The model's name in rows and figures.
        weights_hash: The result of `hash_weights`, or another hash that identifies the weights.
        preprocessing: The model's timm data config.
        device: The device to compute on.
        precision: A key of `PRECISION_DTYPES`.
        cam_layer: The layer that CAM methods read, or None to choose it automatically.
        output: The meaning of the outputs, or None to infer it.
        class_names: The names by class index, if they are known.
        has_imagenet_classes: Whether the weights are known to predict the ImageNet classes.
        is_trusted: Whether a library built the network and it is known to return logits. A quick
            check then replaces the full examination.
        sources: Where the keys of `preprocessing` and `output` come from. By default, they count
            as given.

    Raises:
        UsageError: If `cam_layer` does not exist, if the network cannot read its input, or if its
            outputs are ambiguous or do not suit `output`.
    """
    sources = ({OUTPUT_KEY: GIVEN} if output else {}) | dict(sources or {})
    module = unwrap_module(module)
    set_training_mode(module, False)
    for weight in module.parameters():
        weight.requires_grad_(False)
    if cam_layer:
        _check_cam_layer(module, cam_layer)

    mean = preprocessing.get("mean", (1,))
    x_1CHW = _make_trial_image(module, preprocessing["input_size"], is_centred=any(mean))
    is_wrapped = isinstance(module, QuestionNetwork)
    if not (is_wrapped or (is_trusted and _is_plain_classifier(module, x_1CHW))):
        network = module
        module, output = examine_network(network, x_1CHW[0], output)
        if cam_layer and module is not network:
            cam_layer = f"network.{cam_layer}"
    output = output or "softmax"

    x_1CHW = x_1CHW.to(get_module_device(module), get_module_dtype(module))
    logits_1K = run_trial_forward(module, x_1CHW, 1 if output == "scalar" else 2)
    check_class_count(logits_1K.shape[1], output)
    inner_zero = find_inner_zero(module, preprocessing)

    # A fused activation turns NaN into 0, and would hide that a masked image has no output.
    may_fuse = is_trusted or _is_finite_on_blank_image(module, x_1CHW)
    optimised = _optimise_for_device(
        module, x_1CHW, logits_1K, device, precision, may_fuse=may_fuse
    )
    model = Model(
        module=optimised,
        merged_network=None if optimised is module else MergedNetwork(optimised, module),
        preprocessing=preprocessing,
        inner_zero=inner_zero,
        device=torch.device(device),
        name=name,
        weights_hash=weights_hash,
        cam_layer=cam_layer,
        output=output,
        class_names=complete_class_names(class_names, module, logits_1K.shape[1]),
        has_imagenet_classes=has_imagenet_classes,
        sources=sources,
    )
    _ = model.has_features  # Split the network now, and not while the first image is processed.
    return model


def complete_class_names(
    names: Sequence[str], module: nn.Module, n_logits: int | None = None
) -> Sequence[str]:
    """Return one name for each logit of a result of `examine_network`, or no names.

    A single output that was expanded to two logits gets `not <name>` and `<name>`. Without
    `n_logits`, the outputs of the last layer are counted.
    """
    if not names or isinstance(module, QuestionNetwork):
        return names
    if expand_binary_logit in getattr(module, "steps", ()):
        if len(names) == 1:
            return [f"not {names[0]}", names[0]]
        n_logits = 2
    n_logits = n_logits or count_last_outputs(module)
    return names if len(names) == n_logits else ()


def count_last_outputs(module: nn.Module) -> int:
    """Count the rows of a network's last matrix, which is the head in timm and transformers."""
    row_counts = [len(weight) for weight in module.parameters() if weight.ndim > 1]
    return row_counts[-1] if row_counts else 0


def list_hooks(layer: nn.Module) -> dict[str, Callable[..., Any]]:
    """Return a layer's own hooks by their kind and position, such as `backward_pre 0`."""
    return {
        f"{kind} {position}": hook
        for kind in ("forward_pre", "forward", "backward_pre", "backward")
        for position, hook in enumerate(getattr(layer, f"_{kind}_hooks", {}).values())
    }


def unwrap_module(module: nn.Module) -> nn.Module:
    """Remove the wrappers of `torch.compile`, data parallelism, weight averaging and LoRA.

    The LoRA layers themselves stay, and so does a wrapper with hooks.
    """
    if list_hooks(module):
        return module
    if isinstance(module, TRAINING_WRAPPERS):
        return unwrap_module(module.module)
    if hasattr(module, "_orig_mod"):
        return unwrap_module(module._orig_mod)  # type: ignore[arg-type]
    peft: Any = sys.modules.get("peft")
    if peft and isinstance(module, peft.PeftModel):
        adapted: Any = module
        if not adapted.active_peft_config.is_prompt_learning:
            return unwrap_module(adapted.get_base_model())
    return module


def set_training_mode(module: nn.Module, training: bool) -> None:
    """Switch a network between training mode and eval mode, even if it has an unusual `train`.

    `module.train` is preferred, because some layers clear their evaluation caches in it. Only the
    `training` flags are set if a class uses the name `train` for a method that starts a training
    run, or if the network was exported and rejects the call.
    """
    layers: list[Any] = list(module.modules())
    train_methods = {getattr(layer.train, "__func__", layer.train) for layer in layers}
    if all(list(read_parameters(method))[-1:] == ["mode"] for method in train_methods):
        try:
            module.train(training)
            return
        except NotImplementedError:
            pass
    for layer in layers:
        layer.training = training


def run_trial_forward(module: nn.Module, x_BCHW: Tensor, min_classes: int = 2) -> Tensor:
    """Run a network once, and turn any failure into an error message for the user.

    The logits (B, K) must be finite.
    """
    with translate_network_errors(x_BCHW.shape[1:]):
        logits_BK = compute_logits(module, x_BCHW, min_classes)
    if not logits_BK.isfinite().all():
        raise UsageError(describe_non_finite_logits(logits_BK))
    return logits_BK


def hash_weights(module: nn.Module, *, widen: bool = False) -> str:
    """Hash a network's weights. Rows count as having the same weights if this hash is equal.

    With `widen`, 16-bit weights get the hash that they would have if loaded in float32.
    """
    digest = hashlib.sha256()
    for name, stored in sorted(module.state_dict().items()):
        is_narrow = stored.dtype in (torch.float16, torch.bfloat16)
        tensor = stored.float() if widen and is_narrow else stored
        digest.update(f"{name}{tuple(tensor.shape)}{tensor.dtype}".encode())
        digest.update(tensor.detach().cpu().reshape(-1).view(torch.uint8).numpy().tobytes())
    return digest.hexdigest()


def _check_cam_layer(module: nn.Module, cam_layer: str) -> None:
    """Raise UsageError with suggestions if the network has no layer of this name."""
    layer_names = [name for name, _ in module.named_modules()]
    if cam_layer not in layer_names:
        similar = get_close_matches(cam_layer, layer_names, 3, 0.3)
        raise UsageError(
            f"model.cam_layer={cam_layer!r}: The network has no such layer. Use a name from its "
            f"named_modules(). Similar names: {', '.join(similar) or 'none'}."
        )


def _make_trial_image(module: nn.Module, input_size: Sequence[int], *, is_centred: bool) -> Tensor:
    """Return a random input (1, C, H, W), reduced to the module's `max_trial_side` if it has one.

    Unless the preprocessing centres its images, the values range from 0 to 1 as real pixels do.
    """
    channels, *sides = input_size
    max_side = getattr(module, "max_trial_side", None) or max(sides)
    x_1CHW = make_example_image((channels, *(min(max_side, side) for side in sides)))
    return x_1CHW if is_centred else x_1CHW.sigmoid()


@torch.inference_mode(False)
def _is_plain_classifier(module: nn.Module, x_1CHW: Tensor) -> bool:
    """Return whether a network gives the same logits alone and in a batch that it leaves intact."""
    x_1CHW = x_1CHW.to(get_module_dtype(module))
    x_BCHW = torch.cat([x_1CHW, x_1CHW / 10]).contiguous(memory_format=torch.channels_last)
    version_before = x_BCHW._version
    try:
        alone_1K = compute_logits(module, x_1CHW)
        batched_BK = compute_logits(module, x_BCHW)
    except Exception:  # The full examination follows, and reports the cause.
        return False
    if x_BCHW._version != version_before:
        return False
    # If the weights hold NaN, the difference is NaN and the comparison is False.
    difference = float((batched_BK[0] - alone_1K[0]).abs().max())
    return difference <= BATCH_TOLERANCE * float(alone_1K.abs().max())


def _is_finite_on_blank_image(module: nn.Module, x_1CHW: Tensor) -> bool:
    """Return False for a network that, for example, divides by the deviation of its input."""
    try:
        return bool(compute_logits(module, torch.zeros_like(x_1CHW), 1).isfinite().all())
    except Exception:  # The error is reported if a masking really gives such an image.
        return True


def _optimise_for_device(
    module: nn.Module,
    x_BCHW: Tensor,
    logits_BK: Tensor,
    device: Device,
    precision: str,
    *,
    may_fuse: bool,
) -> nn.Module:
    """Return the network with fused layers, on its device, in its dtype and best memory format.

    If no layers are merged, the result is `module` itself. Otherwise `module` stays unchanged.

    Batch norms are folded on every device, but activations are fused only for fp32 on a CPU.
    """
    dtype = PRECISION_DTYPES[precision]
    can_fuse = may_fuse and torch.device(device).type == "cpu" and dtype == torch.float32
    optimised = merge_layers(module, x_BCHW, logits_BK, fuses_activations=can_fuse)
    memory_format = torch.contiguous_format
    if suits_channels_last(module):
        memory_format = choose_memory_format(torch.device(device), dtype)
    optimised.to(device=device, dtype=dtype).to(memory_format=memory_format)  # type: ignore[call-overload]
    moved_BCHW = x_BCHW.to(device, dtype)
    if moved_BCHW is x_BCHW or not _find_forward_error(optimised, moved_BCHW):
        return optimised
    move_loose_state(module.to(device, dtype), torch.device(device), dtype)
    if cause := _find_forward_error(module, moved_BCHW):
        raise UsageError(describe_device_error(f"{device} in {dtype}", cause))
    return module


@torch.no_grad()
def _find_forward_error(module: nn.Module, x_BCHW: Tensor) -> str:
    """Return the message of the error that a forward pass raises, or an empty text."""
    try:
        module(x_BCHW)
    except RuntimeError as error:
        if is_out_of_memory(error):
            raise
        return format_one_line(error)
    return ""


def suits_channels_last(module: nn.Module) -> bool:
    """Return whether a network consists mainly of 2D convolutions and can run channels-last.

    3D convolutions do not support the format, and a `LogitsOf` that copies its input may wrap a
    network that needs contiguous tensors.
    """
    if getattr(module, "copy_input", False):
        return False
    layers = list(module.modules())
    if any(isinstance(layer, nn.Conv3d) for layer in layers):
        return False
    n_convs = sum(isinstance(layer, nn.Conv2d) for layer in layers)
    n_linears = sum(isinstance(layer, nn.Linear) for layer in layers)
    return n_convs > n_linears
