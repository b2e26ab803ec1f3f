"""Run a user's function, or an instance of a user's class, as a method."""

import io
import re
import zlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, ClassVar

import numpy as np
import torch
from torch import Tensor, nn

from ...core.components.user_code import UserFunction
from ...core.components.user_code.functions import get_function_name
from ...core.components.user_code.snapshot import is_method_object
from ...errors import UsageError
from ...inference.engine import ObjectRows, Request
from ...inference.game import Game
from ...inference.players import upsample_heatmap
from ...models import Model
from .base import MethodCoroutine, use_for_all_objectives
from .heatmap_files import decode_heatmap_file
from .heatmaps import HeatMap, HeatmapCoroutine
from .user_calls import UserCallProgram, call_user_function


@dataclass(frozen=True, kw_only=True)
class FunctionMethod(UserFunction, HeatMap):
    """Ranks the players by the heatmaps that `function(network, images, targets)` returns.

    Each batch holds one image, so that neither random numbers nor a normalisation depend on other
    images. The result is read like a stored heatmap that covers the model's input.
    """

    component_id: ClassVar[str] = "pipeline.methods.function.FunctionMethod"

    seed: int = 0  # Together with the image's key, it seeds the global random generators.
    fill: str | None = None  # The masking with which the function hides pixels, such as zero.

    has_one_heatmap = False
    may_be_coarse = True

    @property
    def identity(self) -> dict[str, Any]:
        """The code, its arguments and the seed."""
        return super().identity | {"seed": self.seed}

    @property
    def other_maskings(self) -> tuple[str, ...]:
        """The name of the declared masking."""
        return (self.fill,) if self.fill else ()

    def explain(self, game: Game) -> MethodCoroutine:
        """Compute the heatmap, and derive one order that serves both objectives."""
        assert game.view is not None and game.regions_HW is not None
        seed = int(game.rng(self.seed).integers(2**32))
        row = partial(
            self._compute_heatmap, game.view.image_CHW, game.target, seed, game.view.blank
        )
        ((heat_hw, n_forwards),) = yield Request(UserCallProgram(self.name), ObjectRows([row]))
        attribution = self.rank_by_heatmap(heat_hw, game.regions_HW, n_forwards)
        return use_for_all_objectives(attribution, self.objectives)

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        """Compute the heatmap of an image without a key, whose pixels then give the seed."""
        seed = zlib.crc32(image_CHW.float().numpy(force=True).tobytes(), self.seed)
        row = partial(self._compute_heatmap, image_CHW, target, seed, False)
        ((heat_hw, _),) = yield Request(UserCallProgram(self.name), ObjectRows([row]))
        return upsample_heatmap(heat_hw, image_CHW.shape[1:])

    def _compute_heatmap(
        self, image_CHW: Tensor, target: int, seed: int, is_trial: bool, model: Model
    ) -> tuple[Tensor, int]:
        def call(function: Any, network: nn.Module) -> Tensor:
            images_1CHW = image_CHW[None].to(model.device, model.dtype, copy=True).contiguous()
            result = function(network, images_1CHW, torch.tensor([target], device=model.device))
            heat_hw = _read_heatmap(self.name, result, len(image_CHW))
            # An empty map of the synthetic image may have been divided by its maximum.
            return heat_hw.nan_to_num(0, 0, 0) if is_trial else heat_hw

        try:
            return call_user_function(self, model, seed, call)
        except UsageError as error:
            needs_gpu = model.device.type == "cpu" and re.search(
                "(?i)cuda|nvidia", str(error.__cause__)
            )
            if is_trial and needs_gpu:  # A worker with a GPU repeats the driver's trial.
                return torch.zeros(model.input_hw), 0
            raise


@dataclass(frozen=True, kw_only=True)
class MethodObject(UserFunction):
    """Stands for an instance of a plugin's class, and has all of that instance's attributes."""

    component_id: ClassVar[str] = "pipeline.methods.function.MethodObject"

    # The attributes that reports read, so that they need not load the instance.
    traits: dict[str, Any] = field(default_factory=dict, hash=False)

    def of_model(self, model: Model) -> Mapping[str, Any]:
        """Add the instance's own entries to the fingerprint."""
        with self.open() as method:
            return method.of_model(model) if hasattr(method, "of_model") else {}

    def __getattr__(self, name: str) -> Any:
        if not name.startswith("_"):
            if self.is_admitted:
                with self.open() as method:
                    return getattr(method, name)
            if name in (traits := {"searches": False} | self.traits):
                return traits[name]
        raise AttributeError(name)


def wrap_function(method: Any) -> Any:
    """Turn a function into a method for this process. Any other value is returned unchanged."""
    if not callable(method) or is_method_object(method):
        return method
    return FunctionMethod(function=method, name=get_function_name(method))


def _read_heatmap(name: str, result: Any, n_channels: int) -> Tensor:
    """Convert a function's result for one image to a map (h, w) on the host."""
    if isinstance(result, list | tuple) and len(result) == 1:
        (result,) = result
    if isinstance(result, Tensor):
        result = result.float().numpy(force=True)
    if not isinstance(result, np.ndarray):
        raise UsageError(
            f"The function {name} returned {type(result).__name__}. Return only the heatmaps, as "
            "a tensor or an array (B, H, W) or (B, C, H, W)."
        )
    np.save(buffer := io.BytesIO(), result)
    try:
        return decode_heatmap_file(f"The result of {name}", buffer.getvalue(), n_channels).heat_HW
    except ValueError as error:
        raise UsageError(str(error).replace("Save ", "Return ")) from None
