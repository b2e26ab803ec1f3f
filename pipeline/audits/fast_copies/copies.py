"""Make a fast copy of a model, and let a search ask for its approximate outputs."""

import copy
import weakref
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, fields, replace
from functools import cached_property
from typing import Any, cast

from torch import Tensor, nn

from ...core.system.error_messages import translate_errors
from ...inference.engine import ForwardCounter, ProgramWrapper, Request
from ...inference.game.program import CoalitionProgram, CoalitionRows
from ...inference.game.queries import Coalitions, GameContext
from ...inference.masking import Masking
from ...inference.masking.token_drop import TokenDrop
from ...models import Model
from ...models.tokens import PlainTransformer
from .features import FeatureFunction
from .half import HalfNetwork
from .int8 import Int8Network

FAST_PRECISIONS = ("int8", "bf16", "fp16")
"""The values of `engine.ranking` that name a fast copy."""

_COPIES_IN_USE: weakref.WeakValueDictionary[tuple[int, str, bool], FastCopy] = (
    weakref.WeakValueDictionary()
)
"""The copies that a work still holds. Each keeps its model alive, so the model's ID is unique."""


class FastCopy:
    """A copy of a model in fast arithmetic, which is built when it is first needed.

    A copy reads either images or tokens, so it serves either all pixel maskings or `token_drop`.

    Args:
        model: The original, in fp32.
        precision: One of `FAST_PRECISIONS`.
        masking: A masking of the kind that the copy serves.

    Attributes:
        reads_tokens: Whether the copy serves `token_drop`.
    """

    def __init__(self, model: Model, precision: str, masking: Masking):
        self.precision = precision
        self.reads_tokens = isinstance(masking, TokenDrop)
        self._original = model
        self._loaded: Model | None = None

    def serves(self, masking: Masking) -> bool:
        """Check whether the copy reads the kind of input that a masking produces."""
        return isinstance(masking, TokenDrop) == self.reads_tokens

    def load(self) -> Model:
        """Return the copy, after converting the model or reading the cache on the first call.

        The copy's `encode` or `transformer` computes in the fast arithmetic, with float32 inputs
        and outputs. Everything else is shared with the original. A `UsageError` is raised if the
        copy cannot be built on this machine.
        """
        if self._loaded is None:
            # A new thread is free of the caller's inference mode and FLOP counter.
            with (
                translate_errors(
                    f"engine.ranking={self.precision}: The model cannot be converted here",
                    "Use engine.ranking=fp32, which computes the rows again.",
                ),
                ThreadPoolExecutor(1) as thread,
            ):
                network = thread.submit(self._build_network).result()
            original = self._original
            shared = {
                item.name: getattr(original, item.name) for item in fields(Model) if item.init
            }
            self._loaded = _ApproximateModel(**shared, original=original, network=network)
        return self._loaded

    def _build_network(self) -> FeatureFunction:
        """Build the function that computes the features."""
        if self.precision != "int8":
            return HalfNetwork(self._original, self.precision, reads_tokens=self.reads_tokens)
        if self._original.device.type != "cpu":
            raise ValueError("int8 runs only on CPUs.")
        return Int8Network(self._original, reads_tokens=self.reads_tokens)


@dataclass(frozen=True, kw_only=True)
class _ApproximateModel(Model):
    """A model whose features come from `network`, and whose head is that of `original`."""

    original: Model
    network: FeatureFunction

    def encode(self, x_BCHW: Tensor) -> Tensor:
        """Return the approximate features of images."""
        return self.network(x_BCHW)

    def classify(self, features_BD: Tensor) -> Tensor:
        """Apply the head. On a CPU, float64 keeps its rounding from depending on the batch size."""
        # An overflow in the copy must not fail an image, whose result the original confirms anyway.
        features_BD = features_BD.nan_to_num(0.0, 0.0, 0.0)
        if self.device.type != "cpu":
            return self.original.classify(features_BD)
        return self._double_head(features_BD.double()).float()

    @property
    def has_features(self) -> bool:
        """Whether the original has features."""
        return self.original.has_features

    @cached_property
    def _double_head(self) -> nn.Module:
        """The original's head in float64."""
        return copy.deepcopy(self.original.head).double()

    @cached_property
    def transformer(self) -> PlainTransformer | None:  # type: ignore[override]
        """The original's transformer, with approximate features."""
        exact = self.original.transformer
        if exact is None:
            return None

        def compute_features(x_BLD: Tensor, patch_BL: Tensor | None = None) -> Tensor:
            """Run the network, except without patches, where a transformer takes other branches."""
            if x_BLD.shape[1] == exact.n_prefix_tokens:
                return exact.compute_features(x_BLD, patch_BL)
            return self.network(x_BLD) if patch_BL is None else self.network(x_BLD, patch_BL)

        approximate = copy.copy(exact)
        approximate.compute_features = compute_features
        return approximate


def open_fast_copy(model: Model, precision: str, masking: Masking) -> FastCopy:
    """Return a model's copy that is already in use, or else a new copy.

    The trial of the fills and the audit's own run thus convert the model only once. Nothing is
    converted or checked here. See `choose_ranking_precision` for the check.
    """
    key = (id(model), precision, isinstance(masking, TokenDrop))
    return _COPIES_IN_USE.setdefault(key, FastCopy(model, precision, masking))


@dataclass(frozen=True)
class ReducedPrecisionQuery:
    """A query for approximate outputs, which must be confirmed before they are reported."""

    coalitions: Coalitions

    def build_request(self, context: GameContext, fast_copy: FastCopy) -> Request:
        """Return the usual request for the coalitions, with a program that runs a fast copy."""
        request = context.request(self.coalitions)
        program = cast(CoalitionProgram, request.program)
        return replace(request, program=ReducedPrecisionProgram(program, weakref.ref(fast_copy)))


@dataclass(frozen=True)
class ReducedPrecisionProgram(ProgramWrapper):
    """A wrapper that runs a coalition program on a fast copy of the model.

    The reference is weak, because the engine remembers its programs after their run has ended.
    """

    program: CoalitionProgram
    fast_copy: weakref.ref[FastCopy]

    def launch(
        self, model: Model, pieces: list[CoalitionRows], count_forwards: ForwardCounter
    ) -> Any:
        """Launch the wrapped program with the copy if it serves the masking, or with the model."""
        fast_copy = self.fast_copy()
        if fast_copy and fast_copy.serves(self.program.masking):
            model = fast_copy.load()
        return self.program.launch(model, pieces, count_forwards)
