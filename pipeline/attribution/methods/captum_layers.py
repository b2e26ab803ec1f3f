"""Give Captum a module for each activation that a network calls as a function.

Guided backpropagation, deconvolution and DeepLift hook the modules of a few classes. At any other
activation, they silently use the plain gradient, which is another method.
"""

from collections.abc import Callable, Collection, Sequence
from contextlib import ExitStack
from typing import Any

import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

from ...models.tracing import Operation, OperationTracer, iter_all_operations

RELU = {"relu"}
NON_LINEAR = RELU | {
    *("relu6", "leaky_relu", "prelu", "elu", "selu", "celu", "gelu", "silu", "mish", "softplus"),
    *("sigmoid", "tanh", "hardsigmoid", "hardswish", "hardtanh", "max_pool2d"),
}
"""DeepLift's rule for a ReLU holds for any function of a single value. Pooling has its own rule."""


class _FunctionRouter(TorchFunctionMode):
    """Hands some functions to `route`, unless a layer of a hooked class calls them."""

    def __init__(self, names: Collection[str], route: Callable[..., Tensor]):
        super().__init__()
        self._names, self._route = names, route
        self.is_in_hooked_layer = False
        self.has_hooked_layer = False

    def __torch_function__(
        self, func: Callable, types: Any, args: Sequence[Any] = (), kwargs: Any = None
    ) -> Any:
        name = getattr(func, "__name__", "").partition(".")[0]  # An export calls `relu.default`.
        if self.is_in_hooked_layer or not args or name.rstrip("_") not in self._names:
            return func(*args, **(kwargs or {}))
        x, *others = args
        if not x.requires_grad:
            return func(*args, **(kwargs or {}))
        output = self._route(name, func, x.clone(), others, kwargs or {})
        return x.copy_(output) if name.endswith("_") or (kwargs or {}).get("inplace") else output

    def run(self, network: nn.Module, hooked: Collection[type], x_BCHW: Tensor) -> Tensor:
        """Call a network, and leave the layers of the `hooked` classes to Captum."""

        def enter(_: nn.Module, inputs: tuple[Tensor, ...]) -> Tensor:
            self.is_in_hooked_layer = self.has_hooked_layer = True
            return inputs[0].clone()  # Captum replaces its whole gradient, also of other branches.

        def leave(*_: Any) -> None:
            self.is_in_hooked_layer = False

        with ExitStack() as hooks:
            for layer in (layer for layer in network.modules() if type(layer) in hooked):
                hooks.enter_context(layer.register_forward_pre_hook(enter, prepend=True))
                hooks.enter_context(layer.register_forward_hook(leave))
            with self:
                return network(x_BCHW)


class WithActivationLayers(nn.Module):
    """Runs a network so that each call of some functions passes through a layer of its own.

    Args:
        network: The network, which is not changed.
        names: The names of the functions.
        hooked: The classes of the layers that Captum finds by itself.
        example_1CHW: An input, with which the calls are counted.

    Attributes:
        has_activations: Whether the network calls any such function or layer.
        has_products: Whether it multiplies two values that both depend on the image.
    """

    def __init__(
        self,
        network: nn.Module,
        names: Collection[str],
        hooked: Collection[type],
        example_1CHW: Tensor,
    ):
        super().__init__()
        self.network, self.layers = network, nn.ModuleList()
        self._names, self._hooked = names, hooked
        router = _FunctionRouter(names, self._add_layer)
        with torch.inference_mode(False), torch.enable_grad():
            x_1CHW = example_1CHW.clone().requires_grad_().clone()
            with OperationTracer(x_1CHW):
                logits_1K = router.run(network, hooked, x_1CHW)
        self.has_products = any(map(_is_product, iter_all_operations(logits_1K)))
        self.has_activations = router.has_hooked_layer or bool(self.layers)

    def forward(self, x_BCHW: Tensor) -> Tensor:
        """Return the network's logits."""
        unused = iter(self.layers)

        def route(_: str, func: Callable, x: Tensor, args: Sequence[Any], kwargs: Any) -> Tensor:
            layer = next(unused)
            layer.forward = lambda x: func(x, *args, **kwargs)
            return layer(x)

        return _FunctionRouter(self._names, route).run(self.network, self._hooked, x_BCHW)

    def _add_layer(
        self, name: str, func: Callable, x: Tensor, args: Sequence[Any], kwargs: Any
    ) -> Tensor:
        """Add a layer whose class tells Captum the rule. `forward` lends it the function."""
        self.layers.append(nn.MaxPool2d(*args, **kwargs) if "pool" in name else nn.ReLU())
        return func(x, *args, **kwargs)


def _is_product(operation: Operation) -> bool:
    is_norm = operation.name.endswith(("layer_norm", "group_norm", "rms_norm"))
    return is_norm or (operation.is_layer and len(operation.inputs) > 1)
