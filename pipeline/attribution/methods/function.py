"""Run a user's function, or an instance of a user's class, as a method."""

import io
import zlib
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, ClassVar, Literal

import numpy as np
import torch
from torch import Tensor, nn

from ...core.components.user_code import UserFunction
from ...core.components.user_code.functions import get_function_name
from ...core.components.user_code.snapshot import is_method_object
from ...errors import UsageError
from ...inference.engine import ObjectRows, Request
from ...inference.game import Game
from ...models import Model
from .base import Attribution
from .heatmap_alignment import resize_heatmap
from .heatmap_files import InputLayout, decode_heatmap_file
from .heatmaps import (
    CostedHeatmap,
    CostedHeatmapCoroutine,
    HeatMap,
    HeatmapCoroutine,
    check_is_finite,
)
from .map_sides import check_map_sides
from .target_use import TargetUse
from .user_calls import (
    UserCallProgram,
    call_user_function,
    describe_function_outputs,
    describe_single_logit,
)


@dataclass(frozen=True, kw_only=True)
class FunctionMethod(UserFunction, HeatMap):
    """Ranks the players by the heatmaps that `function(network, images, targets)` returns.

    Each batch holds one image, so that neither random numbers nor a normalisation depend on other
    images. The result is read like a stored heatmap that covers the model's input.
    """

    component_id: ClassVar[str] = "pipeline.methods.function.FunctionMethod"

    seed: int = 0  # Together with the image's key, it seeds the global random generators.
    fill: str | None = None  # The masking with which the function hides pixels, such as zero.
    # The curve that it optimises under `fill`: none | insertion | deletion | both
    optimises: Literal["none", "insertion", "deletion", "both"] = "none"

    has_one_heatmap = False

    def __post_init__(self):
        if self.searched_objectives and not self.fill:
            raise UsageError(
                f"methods.{self.name}.optimises={self.optimises}: The masking of that curve is "
                f"unknown. Name it, as in methods.{self.name}.fill=zero."
            )

    @property
    def identity(self) -> dict[str, Any]:
        """The code, its arguments and the seed. A declared search stays with its rows for good."""
        search = (
            {"optimises": self.optimises, "fill": self.fill} if self.searched_objectives else {}
        )
        return super().identity | {"seed": self.seed} | search

    @property
    def other_maskings(self) -> tuple[str, ...]:
        """The name of the declared masking."""
        return (self.fill,) if self.fill else ()

    @property
    def searched_objectives(self) -> tuple[str, ...]:
        """The curves that it has declared to optimise."""
        return tuple(x for x in self.objectives if self.optimises in (x, "both"))

    @property
    def searched_maskings(self) -> tuple[str, ...]:
        """The name of the masking of these curves."""
        return self.other_maskings if self.searched_objectives else ()

    @property
    def gets_signed_logit(self) -> bool:
        """Whether its calls have shown that it needs a single logit with the target's sign."""
        return any(x.logit_form == "of the target" for _, x in self.state_by_network.values())

    @property
    def target_uses(self) -> set[TargetUse | None]:
        """Which classes its calls have explained, on all networks with several logits."""
        return {sandbox.target_use.use for _, sandbox in self.state_by_network.values()}

    def of_model(self, /, model: Model) -> Mapping[str, Any]:
        """Set the rows apart from those of releases that gave the function other outputs."""
        return describe_single_logit(model) | describe_function_outputs(model)

    def request_heatmaps(self, game: Game) -> CostedHeatmapCoroutine:
        """Call the function, and count the forward passes that it makes."""
        assert game.view is not None and game.regions_HW is not None
        if game.view.blank:  # A function gets a trial with a real image instead.
            return [CostedHeatmap(game.regions_HW.float(), 0)]
        seed = int(game.rng(self.seed).integers(2**32))
        row = partial(self._compute_heatmap, game.view.image_CHW, game.target, seed)
        ((heat_hw, n_forwards),) = yield Request(UserCallProgram(self.name), ObjectRows([row]))
        self._check_result(heat_hw.float())
        return [CostedHeatmap(heat_hw, n_forwards)]

    def rank_by_heatmap(self, heat_HW: Tensor, regions_HW: Tensor, evaluations: int) -> Attribution:
        """Rank the players, and pass on a heatmap in float64 for the metrics that need it."""
        attribution = super().rank_by_heatmap(heat_HW.float(), regions_HW, evaluations)
        if heat_HW.dtype == torch.float64 and heat_HW.shape == regions_HW.shape:
            return replace(attribution, exact_heat_HW=heat_HW)
        return attribution

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        """Compute the heatmap of an image without a key, whose pixels then give the seed."""
        seed = zlib.crc32(image_CHW.float().numpy(force=True).tobytes(), self.seed)
        row = partial(self._compute_heatmap, image_CHW, target, seed)
        ((heat_hw, _),) = yield Request(UserCallProgram(self.name), ObjectRows([row]))
        self._check_result(heat_hw.float())
        return resize_heatmap(heat_hw.float(), image_CHW.shape[1:])

    def _check_result(self, heat_hw: Tensor) -> None:
        advice = "Check whether it divides by zero, such as by the maximum of an empty heatmap."
        check_is_finite(heat_hw, f"The result of the function {self.name}", advice)

    def _compute_heatmap(
        self, image_CHW: Tensor, target: int, seed: int, model: Model
    ) -> tuple[Tensor, int]:
        layout = InputLayout.of_model(model)

        def call(function: Any, network: nn.Module, targets: Tensor) -> Tensor:
            images_1CHW = image_CHW[None].to(model.device, model.dtype, copy=True).contiguous()
            result = _convert_to_array(self.name, function(network, images_1CHW, targets))
            if result.size < image_CHW[0].numel() and _looks_like_order(result.squeeze()):
                raise UsageError(
                    f"The result of {self.name} may be an order of patches or a heatmap. Return a "
                    "grid of floats in which the best patch has the highest value. For an order of "
                    "7 x 7 patches, that is interpolate(-order.argsort().float().view(1, 1, 7, 7), "
                    "images.shape[2:])."
                )
            heat_hw = _read_heatmap(self.name, result, len(image_CHW), layout)
            if result.squeeze().ndim > 1:  # A flat list has been arranged on a fitting grid.
                check_map_sides(self.name, result.shape, heat_hw.shape, model)
            return heat_hw

        return call_user_function(self, model, target, seed, call, explained_CHW=image_CHW)


@dataclass(frozen=True, kw_only=True)
class MethodObject(UserFunction):
    """Stands for an instance of a plugin's class, and has all of that instance's attributes."""

    component_id: ClassVar[str] = "pipeline.methods.function.MethodObject"

    # The attributes that reports read, so that they need not load the instance.
    traits: dict[str, Any] = field(default_factory=dict, hash=False)
    device: str = "cpu"  # Each process sets it to that of its model.

    def of_model(self, model: Model) -> Mapping[str, Any]:
        """Add the instance's own entries to the fingerprint."""
        with self.open(self.device) as method:
            return method.of_model(model) if hasattr(method, "of_model") else {}

    def __getattr__(self, name: str) -> Any:
        if not name.startswith("_"):
            if self.is_admitted:
                with self.open(self.device) as method:
                    return getattr(method, name)
            if name in (traits := {"searches": False} | self.traits):
                return traits[name]
        raise AttributeError(name)


def wrap_function(method: Any) -> Any:
    """Turn a function into a method for this process. Any other value is returned unchanged."""
    if not callable(method) or is_method_object(method):
        return method
    return FunctionMethod(function=method, name=get_function_name(method))


def place_method(method: Any, device: torch.device) -> Any:
    """Move a plugin's tensors from the caller's GPU to the model's device."""
    return replace(method, device=str(device)) if isinstance(method, MethodObject) else method


def _looks_like_order(result: np.ndarray) -> bool:
    """Check whether a result looks like a list of distinct indices instead of a heatmap."""
    is_list, has_integers = result.ndim == 1, result.dtype.kind in "iu"
    if not (is_list or has_integers) or len(values := np.unique(result)) != result.size:
        return False
    return np.array_equal(values, np.arange(result.size)) or (
        is_list and has_integers and values[0] >= 0
    )


def _convert_to_array(name: str, result: Any) -> np.ndarray:
    if isinstance(result, list | tuple) and len(result) == 1:
        (result,) = result
    if isinstance(result, Tensor):
        is_narrow = result.is_floating_point() and result.dtype != torch.float64
        result = (result.float() if is_narrow else result).numpy(force=True)
    if not isinstance(result, np.ndarray):
        raise UsageError(
            f"The function {name} returned {type(result).__name__}. Return only the heatmaps, as "
            "a tensor or an array (B, H, W) or (B, C, H, W)."
        )
    return result


def _read_heatmap(name: str, result: np.ndarray, n_channels: int, layout: InputLayout) -> Tensor:
    """Convert a function's result for one image to a map (h, w), which keeps any float64."""
    np.save(buffer := io.BytesIO(), result)
    try:
        heat_hw = decode_heatmap_file(
            f"The result of {name}", buffer.getvalue(), n_channels, layout
        ).heat_HW
    except ValueError as error:
        raise UsageError(str(error).replace("Save ", "Return ")) from None
    is_wide = result.dtype.itemsize > 4 or result.dtype.kind in "iu"
    if is_wide and result.size == heat_hw.numel():
        return torch.from_numpy(result.astype(np.float64).reshape(heat_hw.shape))
    return heat_hw
