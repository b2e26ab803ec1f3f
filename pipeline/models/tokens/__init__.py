"""Plain Vision Transformers of any library: an image as tokens, and what is made of some of them.

Whatever stands around the network (a classifier, a wrapper that finds logits) runs its own forward
and is given what the network makes of the tokens: features are those that `Model.classify` reads.
"""

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property, partial
from itertools import pairwise
from threading import RLock
from typing import Any, TypeVar

import torch
from torch import Tensor, nn

from pipeline.models.layers import make_example_image, replace_submodule
from pipeline.models.tokens import others, timm
from pipeline.models.tokens.network import TokenNetwork, replace_forward

T = TypeVar("T")
ROUNDING = {torch.float32: 1e-3, torch.float64: 1e-6}
"""Of the largest feature, by what summing in another order changes it; reduced precision: .1."""
TRIAL_LOCK = RLock()
"""Threads that prepare images wait for the first: a later trial could meet `attention`'s hooks."""
LIBRARIES = (timm.adapt_network, others.adapt_network)


class PlainTransformer:
    """A `network` at a `path` of a classifier's body, for images of one size."""

    def __init__(self, network: TokenNetwork, path: str, body: nn.Module, x_1CHW: Tensor):
        self.network, self._path, self._body = network, path, body
        self._x_1CHW, self._blank_1CHW = x_1CHW, torch.zeros_like(x_1CHW)
        self.is_whole_body = not path
        self.n_prefix_tokens, self.patch_hw = network.prefix, network.patch_hw
        self.grid_hw = network.grid(x_1CHW.shape[2], x_1CHW.shape[3])

    def embed(self, x_BCHW: Tensor) -> Tensor:
        """Tokens with their positions (B, prefix + L, D): first those that are no patches."""
        return self.network.embed(_fed(self._body, self._path, x_BCHW))

    def compute_features(self, x_BLD: Tensor, patch_BL: Tensor | None = None) -> Tensor:
        """What `Model.classify` reads, of rows of prefix tokens and some patches, whose places
        among all patches `patch_BL` tells where the network is `rotary`."""
        given = self.network.run(x_BLD, patch_BL)
        if not self._path:
            return given
        network = replace_forward(self.network.module, lambda *_, **__: given)
        blank_BCHW = self._blank_1CHW.expand(len(x_BLD), -1, -1, -1)
        return replace_submodule(self._body, self._path, network)(blank_BCHW)

    @property
    def can_drop_tokens(self) -> bool:
        """Whether a patch is one token, and the network makes of all tokens, in any order, what it
        makes of the image: then no place but its own position tells where a token was."""
        with TRIAL_LOCK:
            return self._can_drop_tokens

    @cached_property
    def _can_drop_tokens(self) -> bool:
        return _apart(self._tried, False)

    @cached_property
    def head_token_slices(self) -> Sequence[slice]:
        """Tokens that the head reads after the last block, averaged within a slice; none where it
        weighs them otherwise."""
        return self.network.reads or _apart(self._read, ())

    @cached_property
    def uses_attention_pool(self) -> bool:
        """Whether it weighs them by the network's own attention pool, and reads nothing else."""
        pool = self.network.pool
        if not pool or self.head_token_slices:
            return False
        return _apart(lambda: not self._slope(pool).any(), False)

    @torch.no_grad()
    def _tried(self) -> bool:
        x_1CHW, (height, width) = self._x_1CHW, self.patch_hw
        patches = (x_1CHW.shape[2] // height) * (x_1CHW.shape[3] // width)
        changed_1CHW = x_1CHW.clone()
        changed_1CHW[:, :, :height, :width] += 1
        expected_1F = self._body(x_1CHW)
        x_1LD = self.embed(x_1CHW)
        if x_1LD.shape[1] != self.n_prefix_tokens + patches:
            return False
        moved_L = (self.embed(changed_1CHW) - x_1LD)[0].abs().amax(1)
        own = float(moved_L[self.n_prefix_tokens])
        if float(moved_L.sum()) - own > 1e-3 * own:  # convolutions have mixed patches
            return False
        generator = torch.Generator().manual_seed(0)
        patch_1L = torch.randperm(patches, generator=generator)[None].to(x_1LD.device)
        mixed_1LD = torch.cat(
            [x_1LD[:, : self.n_prefix_tokens], x_1LD[:, self.n_prefix_tokens + patch_1L[0]]], 1
        )
        found_1F = self.compute_features(mixed_1LD, patch_1L)
        return found_1F.shape == expected_1F.shape and _agree(found_1F, expected_1F)

    def _read(self) -> Sequence[slice]:
        """By the derivative of the features, which is the same for all tokens of a mean."""
        slope_LD = self._slope()
        near = 1e-3 * float(slope_LD.abs().max())
        ends = [i for i, (a, b) in enumerate(pairwise(slope_LD), 1) if (a - b).abs().max() > near]
        slices = [slice(*one) for one in pairwise([0, *ends, len(slope_LD)])]
        read = [one for one in slices if slope_LD[one].abs().max() > near]
        patches = [one for one in read if one.stop > self.n_prefix_tokens]
        whole = all(
            one.stop == len(slope_LD) and one.start <= self.n_prefix_tokens for one in patches
        )
        return read if whole else []

    def _slope(self, without: str = "") -> Tensor:
        """Of the features, in a random direction, by the last tokens (L, D); `without` what comes
        through one part."""
        network, caught = self.network.module, []
        last = network.get_submodule(self.network.last)

        def catch(*given: Any, **named: Any) -> Tensor:
            caught.append(last(*given, **named))
            return caught[0]

        watched = replace_submodule(
            self._body, self._at(self.network.last), replace_forward(last, catch)
        )
        if without:
            part = network.get_submodule(without)
            cut = replace_forward(part, lambda x_BLD: part(x_BLD).detach())
            watched = replace_submodule(watched, self._at(without), cut)
        features_1F = watched(self._x_1CHW.clone().requires_grad_(True))
        if not features_1F.requires_grad:
            return torch.zeros_like(caught[0][0])
        generator = torch.Generator().manual_seed(0)
        direction_F = torch.randn(features_1F.shape[1], generator=generator).to(features_1F)
        value = (features_1F * direction_F).sum()
        (slope_1LD,) = torch.autograd.grad(value, caught, materialize_grads=True)
        return slope_1LD[0].float()

    def _at(self, part: str) -> str:
        """The path of a part of the network in the body."""
        return f"{self._path}.{part}" if self._path else part


def find_plain_transformer(
    body: nn.Module, size: Sequence[int], like: Tensor
) -> PlainTransformer | None:
    """The first one in a network without its classifier, for images (C, H, W); None where there is
    none of a kind that is known. `like` has the device and dtype."""
    x_1CHW = make_example_image(size).to(like)

    def found() -> PlainTransformer | None:
        for path, part in body.named_modules():
            for known in LIBRARIES:
                if network := known(part, partial(_fed, body, path, x_1CHW)):
                    return PlainTransformer(network, path, body, x_1CHW)
        return None

    return _apart(found, None)


def _agree(found_BF: Tensor, expected_BF: Tensor) -> bool:
    reduced = found_BF.dtype == torch.float32 and torch.backends.cuda.matmul.allow_tf32
    share = 0.02 if reduced else ROUNDING.get(found_BF.dtype, 0.1)
    limit = share * float(expected_BF.abs().max())
    return torch.allclose(found_BF, expected_BF, rtol=0, atol=limit)


class _ReachedError(Exception):
    """Ends a forward at the network that was given this."""


def _fed(body: nn.Module, path: str, x_BCHW: Tensor) -> Tensor:
    """What the network at `path` is given of images, which a wrapper may have normalised."""
    if not path:
        return x_BCHW

    def end(*given: Any, **named: Any) -> None:
        raise _ReachedError(given[0] if given else named["pixel_values"])

    try:
        replace_submodule(body, path, replace_forward(body.get_submodule(path), end))(x_BCHW)
    except _ReachedError as reached:
        return reached.args[0]
    raise ValueError(f"{path} is not called")


def _apart(measure: Callable[[], T], otherwise: T) -> T:
    """On a thread of its own: gradients are as PyTorch has them by default, and the forwards do not
    count as the caller's where its FLOPs are counted. `otherwise`: where it fails, as for networks
    that their owner has changed, or of another release of their library."""
    with ThreadPoolExecutor(1) as thread:
        try:
            return thread.submit(measure).result()
        except torch.OutOfMemoryError:
            raise
        except Exception:
            return otherwise
