"""Find a plain Vision Transformer inside a model, and run it on a subset of its tokens.

Any module around the transformer, such as a classifier or a wrapper that selects logits, still runs
its own `forward`. It receives the transformer's output for the subset. The results are therefore
the features (B, F) that `Model.classify` reads.
"""

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property, partial
from itertools import pairwise
from threading import RLock
from typing import Any

import torch
from torch import Tensor, nn

from ...core.system.devices import is_out_of_memory
from ..classifier_head import HeadReachedError
from ..layers import make_example_image, replace_submodule
from . import openclip_vit, timm, torchvision_vit, transformers_vit
from .network import ExampleGetter, TokenNetwork, replace_forward

ROUNDING_TOLERANCES = {torch.float32: 1e-3, torch.float64: 1e-6}
"""How much a different summation order may change features, relative to the largest feature."""
HALF_PRECISION_TOLERANCE = 0.1
NEGLIGIBLE_FRACTION = 1e-3
"""A change or a gradient below this fraction of its reference value counts as zero."""
TRIAL_LOCK = RLock()
"""Makes the threads that prepare images wait for the first thread's trial forward passes.

A later trial could otherwise run while the hooks of `record_attention` are registered.
"""
ADAPTER_FACTORIES = (
    timm.adapt_network,
    torchvision_vit.adapt_network,
    transformers_vit.adapt_network,
    openclip_vit.adapt_network,
)


class PlainTransformer:
    """A Vision Transformer inside the body of a classifier, for images of one size.

    Args:
        network: The adapter for the transformer.
        path: The transformer's dotted path in `body`. It is empty if they are the same module.
        body: The classifier without its head.
        x_1CHW: An example input of `body`, for trial forward passes.

    Attributes:
        is_whole_body: Whether no other module surrounds the transformer.
        n_prefix_tokens: The number of tokens before the patch tokens, such as a class token.
        patch_hw: The height and width of a patch, in pixels.
        grid_hw: The number of rows and columns of patches.
    """

    def __init__(self, network: TokenNetwork, path: str, body: nn.Module, x_1CHW: Tensor):
        self.network = network
        self.is_whole_body = not path
        self.n_prefix_tokens = network.n_prefix_tokens
        self.patch_hw = network.patch_hw
        self.grid_hw = network.compute_grid_size(x_1CHW.shape[2], x_1CHW.shape[3])
        self._path = path
        self._body = body
        self._x_1CHW = x_1CHW
        self._blank_1CHW = torch.zeros_like(x_1CHW)

    def embed(self, x_BCHW: Tensor) -> Tensor:
        """Turn images into the tokens that the first block reads.

        Args:
            x_BCHW: Normalised images.

        Returns:
            Tokens (B, L, D) with their position embeddings: the prefix tokens, then the patches.
        """
        return self.network.embed(_capture_network_input(self._body, self._path, x_BCHW))

    def compute_features(self, x_BLD: Tensor, patch_BL: Tensor | None = None) -> Tensor:
        """Run the rest of the body on a subset of the tokens from `embed`.

        Args:
            x_BLD: The prefix tokens, followed by any number of patch tokens.
            patch_BL: The grid index of each patch token. Only a network with rotary positions
                needs it.

        Returns:
            The features (B, F) that `Model.classify` reads.
        """
        try:
            output = self.network.run_tokens(x_BLD, patch_BL)
        except HeadReachedError as reached:  # The body ends inside the transformer's own module.
            return reached.args[0]
        if self.is_whole_body:
            return output
        # Run the surrounding modules on blank images, with a stub that returns the real output.
        stub = replace_forward(self.network.module, lambda *_, **__: output)
        blank_BCHW = self._blank_1CHW.expand(len(x_BLD), -1, -1, -1)
        return replace_submodule(self._body, self._path, stub)(blank_BCHW)

    def encode(self, x_BCHW: Tensor) -> Tensor:
        """Return the body's features (B, F) for whole images, by way of `compute_features`."""
        return self.compute_features(self.embed(x_BCHW))

    @property
    def can_drop_tokens(self) -> bool:
        """Whether a patch can be hidden by removing its token.

        Each patch must affect only its own token, and shuffling the tokens must not change the
        features. Only a token's position embedding then reveals where its patch was.
        """
        with TRIAL_LOCK:
            return self._can_drop_tokens

    @cached_property
    def _can_drop_tokens(self) -> bool:
        """The cached value of `can_drop_tokens`. The caller must hold `TRIAL_LOCK`."""
        return _run_in_new_thread(self._test_token_dropping, fallback=False)

    @cached_property
    def head_token_slices(self) -> Sequence[slice]:
        """The tokens that the head reads after the last block. It averages within each slice.

        The sequence is empty if the head weights the tokens in any other way.
        """
        if self.network.head_token_slices:
            return self.network.head_token_slices
        return _run_in_new_thread(self._measure_head_token_slices, fallback=())

    @cached_property
    def uses_attention_pool(self) -> bool:
        """Whether the head reads the tokens only through the network's own attention pool."""
        pool_path = self.network.pool_path
        if not pool_path or self.head_token_slices:
            return False
        return _run_in_new_thread(
            lambda: not self._compute_token_gradient(detached_path=pool_path).any(), fallback=False
        )

    @torch.no_grad()
    def _test_token_dropping(self) -> bool:
        """Check the conditions of `can_drop_tokens` on the example image."""
        patch_height, patch_width = self.patch_hw
        n_patches = (self._x_1CHW.shape[2] // patch_height) * (self._x_1CHW.shape[3] // patch_width)
        expected_1F = self._body(self._x_1CHW)
        x_1LD = self.embed(self._x_1CHW)
        if x_1LD.shape[1] != self.n_prefix_tokens + n_patches or self._mixes_patches(x_1LD):
            return False
        generator = torch.Generator().manual_seed(0)
        patch_1L = torch.randperm(n_patches, generator=generator)[None].to(x_1LD.device)
        prefix_1LD = x_1LD[:, : self.n_prefix_tokens]
        shuffled_1LD = x_1LD[:, self.n_prefix_tokens + patch_1L[0]]
        features_1F = self.compute_features(torch.cat([prefix_1LD, shuffled_1LD], 1), patch_1L)
        return features_1F.shape == expected_1F.shape and _is_close(features_1F, expected_1F)

    def _mixes_patches(self, x_1LD: Tensor) -> bool:
        """Return whether changing the first patch also changes other tokens, as a conv stem does.

        `x_1LD` holds the tokens of the unchanged example image.
        """
        patch_height, patch_width = self.patch_hw
        changed_1CHW = self._x_1CHW.clone()
        changed_1CHW[:, :, :patch_height, :patch_width] += 1
        change_L = (self.embed(changed_1CHW) - x_1LD)[0].abs().amax(1)
        first_patch_change = float(change_L[self.n_prefix_tokens])
        return float(change_L.sum()) - first_patch_change > NEGLIGIBLE_FRACTION * first_patch_change

    def _measure_head_token_slices(self) -> Sequence[slice]:
        """Return the slices of tokens that the head averages, found by their equal gradients.

        The list is empty if the head does not treat all patch tokens equally.
        """
        gradient_LD = self._compute_token_gradient()
        n_tokens = len(gradient_LD)
        tolerance = NEGLIGIBLE_FRACTION * float(gradient_LD.abs().max())
        boundaries = [
            index
            for index in range(1, n_tokens)
            if (gradient_LD[index - 1] - gradient_LD[index]).abs().max() > tolerance
        ]
        runs = [slice(start, stop) for start, stop in pairwise([0, *boundaries, n_tokens])]
        used_runs = [run for run in runs if gradient_LD[run].abs().max() > tolerance]
        patch_runs = [run for run in used_runs if run.stop > self.n_prefix_tokens]
        treats_patches_equally = all(
            run.start <= self.n_prefix_tokens and run.stop == n_tokens for run in patch_runs
        )
        return used_runs if treats_patches_equally else []

    def _compute_token_gradient(self, detached_path: str = "") -> Tensor:
        """Return the gradient (L, D) of a random projection of the features by the last tokens.

        No gradient flows through the transformer's submodule at `detached_path`, if it is given.

        The result is zero if the features have no gradient at all.
        """
        transformer = self.network.module
        last_layer = transformer.get_submodule(self.network.last_layer_path)
        captured: list[Tensor] = []

        def capture_output(*args: Any, **kwargs: Any) -> Tensor:
            """Run the last layer and keep its output."""
            captured.append(last_layer(*args, **kwargs))
            return captured[0]

        body = self._replace_forward_in(self._body, self.network.last_layer_path, capture_output)
        if detached_path:
            layer = transformer.get_submodule(detached_path)
            body = self._replace_forward_in(body, detached_path, lambda x: layer(x).detach())
        features_1F = body(self._x_1CHW.clone().requires_grad_(True))
        if not features_1F.requires_grad:
            return torch.zeros_like(captured[0][0])
        generator = torch.Generator().manual_seed(0)
        direction_F = torch.randn(features_1F.shape[1], generator=generator).to(features_1F)
        projection = (features_1F * direction_F).sum()
        (gradient_1LD,) = torch.autograd.grad(projection, captured, materialize_grads=True)
        return gradient_1LD[0].float()

    def _replace_forward_in(self, body: nn.Module, layer_path: str, forward: Callable) -> Any:
        """Return a copy of `body` in which a layer of the transformer has another `forward`."""
        layer = self.network.module.get_submodule(layer_path)
        full_path = f"{self._path}.{layer_path}" if self._path else layer_path
        return replace_submodule(body, full_path, replace_forward(layer, forward))


def find_plain_transformer(
    body: nn.Module, size: Sequence[int], like: Tensor
) -> PlainTransformer | None:
    """Find the first supported Vision Transformer among a network's modules.

    Args:
        body: A classifier without its head.
        size: Its input size (C, H, W).
        like: A tensor with the network's device and dtype.

    Returns:
        The transformer, or None if the network contains no supported one or if its adapter fails.
    """
    x_1CHW = make_example_image(size).to(like)

    def search() -> PlainTransformer | None:
        """Return the first module that has an adapter."""
        for path, module in body.named_modules():
            get_example = partial(_capture_network_input, body, path, x_1CHW)
            if network := adapt_network(module, get_example):
                return PlainTransformer(network, path, body, x_1CHW)
        return None

    return _run_in_new_thread(search, fallback=None)


def adapt_network(module: nn.Module, get_example: ExampleGetter) -> TokenNetwork | None:
    """Build the adapter for a module, if it is a supported Vision Transformer of any library."""
    for build_adapter in ADAPTER_FACTORIES:
        if network := build_adapter(module, get_example):
            return network
    return None


def _is_close(actual_BF: Tensor, expected_BF: Tensor) -> bool:
    """Return whether features agree up to the rounding of the precision in use."""
    tolerance = ROUNDING_TOLERANCES.get(actual_BF.dtype, HALF_PRECISION_TOLERANCE)
    atol = tolerance * float(expected_BF.abs().max())
    return torch.allclose(actual_BF, expected_BF, rtol=0, atol=atol)


class _NetworkReachedError(Exception):
    """Stops a forward pass at the transformer. Its argument is the transformer's input."""


def _capture_network_input(body: nn.Module, path: str, x_BCHW: Tensor) -> Tensor:
    """Return the input that the module at `path` receives. A wrapper may have normalised it.

    An empty `path` gives `x_BCHW` itself. Raises ValueError if the module is never called.
    """
    if not path:
        return x_BCHW

    def stop(*args: Any, **kwargs: Any) -> None:
        """Abort the forward pass with the input."""
        raise _NetworkReachedError(args[0] if args else kwargs["pixel_values"])

    try:
        replace_submodule(body, path, replace_forward(body.get_submodule(path), stop))(x_BCHW)
    except _NetworkReachedError as reached:
        return reached.args[0]
    raise ValueError(
        f"The network never calls its Vision Transformer {path}, so its tokens cannot be used. "
        "Choose a masking and a method that work on pixels, such as masking=zero and moxi_fast."
    )


def _run_in_new_thread[Result](measure: Callable[[], Result], fallback: Result) -> Result:
    """Run a measurement in its own thread, and return `fallback` if it fails.

    A new thread has PyTorch's default gradient mode, and the caller's FLOP counter does not see its
    forward passes. Failures are expected for modified networks and for other library releases.

    An out-of-memory error is re-raised instead.
    """
    with ThreadPoolExecutor(1) as executor:
        try:
            return executor.submit(measure).result()
        except Exception as error:
            if is_out_of_memory(error):
                raise
            return fallback
