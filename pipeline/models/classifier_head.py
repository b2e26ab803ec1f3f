"""Split a classifier into a body and a linear head, so that module(x) = head(body(x)).

The body is the network up to its last linear layer, and shares all weights with it. The head is
that layer, with any softmax, log-softmax or sigmoid after it. A split is accepted only if it
reproduces the network's logits.
"""

import logging
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple, cast

import torch
from timm.models.vision_transformer import VisionTransformer
from torch import Tensor, nn

from ..core.system.devices import is_out_of_memory
from ..core.system.error_messages import format_one_line
from ..errors import UsageError
from .customisation import is_customised
from .layers import replace_submodule, watch_outputs
from .logits_adapter import LogitsOf, OutputStep, restore_softmax

logger = logging.getLogger(__name__)

PROBE_SCALES = (1, -1, 20)
"""The factors of the made-up outputs of the last layer, which reveal what is computed after it."""


class BodyAndHead(NamedTuple):
    """The two parts of a classifier.

    If the network cannot be split, the body is the whole network and the head is an identity.
    """

    body: nn.Module
    head: nn.Module


class ActivatedHead(nn.Module):
    """A linear layer, followed by the network's activation and the conversion back to logits."""

    def __init__(self, linear: nn.Module, steps: Sequence[OutputStep]):
        super().__init__()
        self.linear = linear
        self.steps = tuple(steps)

    def forward(self, features_BD: Tensor) -> Tensor:
        """Return the logits (B, K)."""
        return self.convert(self.linear(features_BD))

    def convert(self, output: Tensor) -> Tensor:
        """Convert the output of the linear layer to the logits (B, K)."""
        for step in self.steps:
            output = step(output)
        return output


class HeadReachedError(Exception):
    """Stops a forward pass at the head. Its argument is the head's input."""


class _Stop(nn.Module):
    """Takes the place of the head, and ends the forward pass."""

    def forward(self, features_BD: Tensor) -> Tensor:
        """Raise the exception that carries the features."""
        raise HeadReachedError(features_BD)


class _FeaturesOf(nn.Module):
    """Runs a network only up to its head, because its `forward` computes more after the head."""

    def __init__(self, network: nn.Module, head_path: str):
        super().__init__()
        self.network = replace_submodule(network, head_path, _Stop())
        self.training = network.training

    def forward(self, x_BCHW: Tensor) -> Tensor:
        """Return the input of the head (B, D)."""
        try:
            self.network(x_BCHW)
        except HeadReachedError as reached:
            return reached.args[0]
        raise ValueError("The network does not call its last linear layer for every image.")


@torch.no_grad()
def compute_logits(module: nn.Module, x_BCHW: Tensor, min_classes: int = 2) -> Tensor:
    """Run a network without gradients, and check that it returns logits.

    It returns the logits (B, K).
    """
    logits_BK = module(x_BCHW)
    if not isinstance(logits_BK, Tensor):
        raise UsageError(
            f"The model returns {type(logits_BK).__name__}, not a tensor of logits. Wrap it in a "
            "module that returns only the logits."
        )
    if logits_BK.ndim != 2 or logits_BK.shape[1] < min_classes:
        raise UsageError(
            f"The model returns shape {tuple(logits_BK.shape)} for one image, but log-odds need "
            "the logits of two classes or more. Check model.kwargs.num_classes, or set "
            "model.output=scalar for a model with one output."
        )
    return logits_BK


@torch.no_grad()
def split_classifier(module: nn.Module, x_BCHW: Tensor, min_classes: int = 2) -> BodyAndHead:
    """Split a network into its feature extractor and its linear head.

    The parts share their weights with `module`, and are verified on `x_BCHW`. They are the network
    itself and an identity if it has two heads, a convolutional head, or any computation after the
    head other than a softmax, a log-softmax or a sigmoid.
    """
    unsplit = BodyAndHead(module, nn.Identity())
    logits_BK = compute_logits(module, x_BCHW, min_classes)
    if (whole := restore_softmax(module)) is not module:
        body, head = split_classifier(whole, x_BCHW, min_classes)
        if not isinstance(head, ActivatedHead):
            return unsplit
        parts = BodyAndHead(body, ActivatedHead(head.linear, ()))
        return parts if are_logits_close(parts.head(body(x_BCHW)), logits_BK) else unsplit
    head_path = find_classifier_path(module)
    if head_path is None:
        return unsplit
    cause = ""
    for split in (
        partial(_split_at_path, module, head_path, x_BCHW),
        partial(_split_at_last_call, module, x_BCHW),
    ):
        try:
            parts = split()
            if parts and are_logits_close(parts.head(parts.body(x_BCHW)), logits_BK):
                return parts
            cause = ""  # This trial shows that the network computes more after its head.
        except Exception as error:  # A network that uses its head in an unusual way can raise any.
            if is_out_of_memory(error):
                raise
            cause = format_one_line(error)
    if cause:
        logger.info(
            "The network fails when it runs without its last linear layer (%s). Its logits "
            "therefore serve as its features, and it cannot be repaired.",
            cause,
        )
    return unsplit


def _split_at_path(module: nn.Module, path: str, x_BCHW: Tensor) -> BodyAndHead | None:
    """Split by putting an identity in the place of a layer, unless a hook changes its outputs."""
    names = path.split(".")
    parents = (module.get_submodule(".".join(names[:depth])) for depth in range(len(names)))
    if any(map(is_customised, parents)):
        head = _identify_head(module, cast(nn.Linear, module.get_submodule(path)), x_BCHW)
        if head is None or head.steps:
            return None
    return BodyAndHead(replace_submodule(module, path, nn.Identity()), module.get_submodule(path))


def _split_at_last_call(module: nn.Module, x_BCHW: Tensor) -> BodyAndHead | None:
    """Split at the linear layer that runs last, if only a known activation follows it."""
    layers = {path: layer for path, layer in module.named_modules() if isinstance(layer, nn.Linear)}
    called_paths: list[str] = []
    with watch_outputs(layers, lambda path, *_: called_paths.append(path)):
        module(x_BCHW)
    if not called_paths:
        return None
    path = called_paths[-1]
    head = _identify_head(module, layers[path], x_BCHW)
    return None if head is None else BodyAndHead(_build_body(module, path), head)


def _identify_head(module: nn.Module, linear: nn.Linear, x_BCHW: Tensor) -> ActivatedHead | None:
    """Return the head that treats the outputs of a layer as the network does, or None.

    The outputs are made up, because different functions agree on an image that saturates them.
    """
    # The first step of the wrapper only takes the tensor out of the network's output.
    conversion = module.steps[1:] if isinstance(module, LogitsOf) else ()
    activations = [[], [partial(torch.log_softmax, dim=1)]]
    if conversion:
        activations += [[partial(torch.softmax, dim=1)], [torch.sigmoid]]
    heads = [ActivatedHead(linear, [*activation, *conversion]) for activation in activations]
    for scale in PROBE_SCALES:
        probe_1K = scale * torch.linspace(-2, 3, linear.out_features)[None].to(linear.weight)
        with linear.register_forward_hook(lambda *_, output=probe_1K: output.clone()):
            logits_1K = module(x_BCHW[:1])
        heads = [head for head in heads if are_logits_close(head.convert(probe_1K), logits_1K)]
        if not heads:
            return None
    return heads[0]


def _build_body(module: nn.Module, head_path: str) -> nn.Module:
    """Return a module that computes the input of the layer at a path."""
    if isinstance(module, LogitsOf):  # The body must call the network in the same way.
        network = _FeaturesOf(module.network, head_path.removeprefix("network."))
        body = replace_submodule(module, "network", network)
        body.steps = ()
        return body
    if type(module) is VisionTransformer and head_path.startswith("head."):
        # The probes of searches need this class itself, and it returns the output of its `head`.
        head = _FeaturesOf(module.head, head_path.removeprefix("head."))
        return replace_submodule(module, "head", head)
    return _FeaturesOf(module, head_path)


def are_logits_close(actual_BK: Tensor, logits_BK: Tensor, relative_error: float = 1e-5) -> bool:
    """Return whether a tensor equals the logits up to rounding, relative to the largest logit."""
    if actual_BK.shape != logits_BK.shape:
        return False
    relative_error = max(relative_error, 2 * torch.finfo(logits_BK.dtype).eps)
    tolerance = relative_error * float(logits_BK.abs().max())
    return torch.allclose(actual_BK, logits_BK, rtol=0, atol=tolerance)


def find_classifier_path(module: nn.Module) -> str | None:
    """Find the linear layer that is most likely the classifier head.

    It returns the dotted path of the layer that timm's `get_classifier` returns, or else of the
    last linear layer, or None if the network has no linear layer.
    """
    timm_head = module.get_classifier() if hasattr(module, "get_classifier") else None  # type: ignore[operator]
    linear_layers = {
        path: layer for path, layer in module.named_modules() if isinstance(layer, nn.Linear)
    }
    timm_paths = [path for path, layer in linear_layers.items() if layer is timm_head]
    candidate_paths = timm_paths or list(linear_layers)
    return candidate_paths[-1] if candidate_paths else None
