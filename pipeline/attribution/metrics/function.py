"""Run a user's function, or a metric object of Quantus, as a metric."""

import inspect
import math
import re
from collections.abc import Generator, Mapping, Sequence
from dataclasses import dataclass, fields, replace
from functools import cached_property, partial
from typing import Any, ClassVar, Literal, NamedTuple, get_args

import numpy as np
import torch
from torch import Tensor, nn

from ...core.components.limits import setting
from ...core.components.user_code import UserFunction
from ...core.components.user_code.functions import get_function_name
from ...core.system.signatures import read_parameters
from ...errors import UsageError
from ...inference.engine import ObjectRows, Request
from ...inference.game import Game, Objective
from ...inference.players import View
from ...models import Model
from ..methods import Attribution
from ..methods.user_calls import UserCallProgram, call_user_function
from .direction import AREA_PREFIXES
from .importance import HeatmapScale, apply_heatmap_scale, compute_pixel_importance
from .labels import read_labels
from .masks import MaskReader
from .measures import (
    Measure,
    Measures,
    find_builtin_metrics,
    read_boolean,
)
from .protocol import MetricTask
from .quantus_objects import QuantusMetric, adapt_network, list_quantus_classes

INPUT_NAMES = ("model", "images", "targets", "heatmaps")
"""The positional arguments of a metric's function."""


@dataclass(frozen=True, kw_only=True)
class FunctionMetric(MaskReader, UserFunction, place="metric"):
    """Scores heatmaps (B, H, W) with `function(model, images, targets, heatmaps)`.

    Each batch holds one image. Parameters called `labels`, `masks` and `ignored` get the true
    classes, the objects' masks and the pixels that these masks leave out.
    """

    component_id: ClassVar[str] = "pipeline.judges.function.FunctionMetric"

    seed: int = 0  # Together with the image's key, it seeds the global random generators.
    # Which values are better: higher | lower | declared (by the function's `more_is_better`)
    better: Literal["higher", "lower", "declared"] = "declared"
    folder: str | None = None  # The directory of the masks.
    member: str | None = None  # The extension of the mask in a sample, instead of a directory.
    # The values of the object, as in masks.object.
    object_values: int | Sequence[int] | str | None = setting(None, later=True)
    # The values of the pixels that do not count, as in masks.ignore.
    ignored_values: int | Sequence[int] | None = setting(None, later=True)
    # How each heatmap is scaled: raw (as its method returns it) | unit (its minimum is 0 and its
    # maximum 1) | rank (the ranks of its pixels, from 0 to 1). A command replaces null by unit,
    # unless the function has an attribute of this name, or reads only the order of the values.
    heatmap_scale: HeatmapScale | None = setting(None, later=True)

    has_curve: ClassVar[bool] = False
    reads_pixels: ClassVar[bool] = True
    reads_heatmap_scale: ClassVar[bool] = True

    def __post_init__(self) -> None:
        super().__post_init__()
        self.normalise_mask_values()

    def __str__(self) -> str:
        return self.name

    @property
    def identity(self) -> dict[str, Any]:
        """The code and its arguments, and the settings that reach the rows or their metadata."""
        masks: list[Any] = [self.folder, self.member]
        if self.object_values or self.ignored_values:
            masks += [self.object_values, self.ignored_values]
        own = {"seed": self.seed, "better": self.better, "masks": masks}
        scale = {"heatmap_scale": self.heatmap_scale} if self.heatmap_scale else {}
        return super().identity | own | scale

    @property
    def measure(self) -> str:
        """The metric's name, with a prefix if reports would take it for a built-in measure."""
        is_taken = self.name in find_builtin_metrics()
        return f"own_{self.name}" if is_taken or self.name.startswith(AREA_PREFIXES) else self.name

    @property
    def measures(self) -> Measures:
        """What the function's attributes declare, with the direction of `better` if that is set.

        A process that may not load the function gets UsageError, and reads the metadata instead.
        """
        measure = self._declaration.measure
        if self.better != "declared":
            measure = replace(measure, more_is_better=self.better == "higher")
        return {self.measure: measure}

    @property
    def reads_magnitudes(self) -> bool:
        """True unless the function's attribute of this name says that it reads only the order."""
        return not self.is_admitted or self._declaration.reads_magnitudes

    @property
    def reads_masks(self) -> bool:
        """Whether the function takes masks."""
        return self.is_admitted and self._declaration.reads_masks

    @property
    def reads_labels(self) -> bool:
        """Whether the function takes the true classes."""
        return self.is_admitted and self._declaration.reads_labels

    @property
    def reads_model(self) -> bool:
        """Whether it is a function that takes the network."""
        return self.is_admitted and self._declaration.reads_model

    def choose_heatmap_scale(self) -> HeatmapScale | None:
        """Return the setting `heatmap_scale` for a new command."""
        is_open = self.reads_magnitudes and self._declaration.heatmap_scale is None
        return self.heatmap_scale or ("unit" if is_open else None)

    def check_targets_name(self) -> None:
        """Raise UsageError if the name of the third parameter suggests the true classes."""
        if name := self._declaration.misnamed_targets:
            raise UsageError(
                f"The metric {self.name} calls its third parameter {name}, but it gets the "
                "explained classes. Call it targets, or set target=label. For both kinds of "
                "classes, let it take (model, images, targets, heatmaps, labels)."
            )

    def forwards(self, n_players: int) -> int:
        """Return 0, because the function's forward passes are unknown before it has run."""
        return 0

    def judge(self, attribution: Attribution, objective: Objective, game: Game) -> MetricTask:
        """Return the function's result as `value`, or raise ValueError if it is not finite."""
        heatmap_HW = compute_pixel_importance(attribution, game)
        annotations, value = self.read_annotations(game), 0.0
        assert game.view is not None
        if not game.view.blank:  # A function gets a trial with a real image instead.
            value = yield from self.call(heatmap_HW, game, annotations)
        if not math.isfinite(value):
            raise ValueError(f"The metric {self.name} returned {value} instead of a finite number.")
        return {"measure": self.measure, "value": value}

    def read_annotations(self, game: Game) -> dict[str, Tensor]:
        """Return the labels and masks that the function takes, by the names of its parameters."""
        annotations: dict[str, Tensor] = {}
        if self.reads_masks:
            annotations["masks"], annotations["ignored"] = self.read_mask(game)
        if self.reads_labels:
            annotations["labels"] = torch.tensor(read_labels(game)[0])
        return annotations

    def call(
        self, heatmap_HW: Tensor, game: Game, annotations: Mapping[str, Tensor]
    ) -> Generator[Request, Any, float]:
        """Return the function's result for one heatmap."""
        assert game.view is not None
        seed = int(game.rng(self.seed).integers(2**32))
        scale = self.heatmap_scale or self._declaration.heatmap_scale or "raw"
        heatmap_HW = apply_heatmap_scale(heatmap_HW, scale)
        row = _MetricCall(self, game.view, game.target, heatmap_HW, annotations, seed)
        ((value, _),) = yield Request(UserCallProgram(self.name), ObjectRows([row]))
        return value

    @cached_property
    def _declaration(self) -> _Declaration:
        with self.open() as function:
            if list_quantus_classes(function):
                metric = QuantusMetric(function)
                measure = Measure(more_is_better=metric.more_is_better)
                # Its own argument `normalise` decides on the scale.
                return _Declaration(measure, metric.reads_masks, heatmap_scale="raw")
            parameters = _list_parameters(function)
            masks, labels = parameters.get("masks"), parameters.get("labels")
            misnamed = _find_misnamed_targets(list(parameters))
            reads_labels = bool(labels and labels.default is labels.empty and misnamed != "labels")
            is_located = bool(self.folder or self.member)
            reads_masks = masks is not None and (is_located or masks.default is masks.empty)
            declared = _read_attributes(function)
            if self.better != "declared":
                declared.pop("more_is_better", None)
            # A function gives one value for both objectives, so None has no meaning here.
            for name in declared.keys() & {"more_is_better", "reads_magnitudes"}:
                declared[name] = read_boolean(f"{self.name}.{name}", declared[name])
            reads_magnitudes = declared.pop("reads_magnitudes", True)
            scale = declared.pop("heatmap_scale", None)
            if scale not in (None, *get_args(HeatmapScale)):
                raise UsageError(f"{self.name}.heatmap_scale={scale!r}: Use raw, unit or rank.")
            known_names = {*INPUT_NAMES[1:], "labels", "masks", "ignored"}
            reads_model = "model" in parameters or next(iter(parameters), "") not in known_names
            return _Declaration(
                Measure(**declared),
                reads_masks,
                reads_labels,
                misnamed,
                reads_magnitudes,
                scale,
                reads_model,
            )


def wrap_metric_function(metric: Any) -> Any:
    """Turn a function into a metric for this process. Any other value is returned unchanged."""
    if not callable(metric) or hasattr(metric, "judge"):
        return metric
    wrapped = FunctionMetric(function=metric, name=get_function_name(metric))
    return replace(wrapped, heatmap_scale=wrapped.choose_heatmap_scale())


class _Declaration(NamedTuple):
    measure: Measure
    reads_masks: bool
    reads_labels: bool = False
    misnamed_targets: str = ""
    reads_magnitudes: bool = True
    heatmap_scale: HeatmapScale | None = None
    reads_model: bool = False


class _MetricCall(NamedTuple):
    """A row of `UserCallProgram`, which scores one heatmap."""

    metric: FunctionMetric
    view: View
    target: int
    heatmap_HW: Tensor
    annotations: Mapping[str, Tensor]
    seed: int

    def __call__(self, model: Model) -> tuple[float, int]:
        score = partial(self._score, model)
        # Quantus removes a final softmax itself where it wants logits.
        return call_user_function(
            self.metric, model, self.target, self.seed, score, gives_logits=self.metric.reads_model
        )

    def _score(self, model: Model, function: Any, network: nn.Module, targets: Tensor) -> float:
        def copy_as_batch(values: Tensor, dtype: torch.dtype) -> Tensor:
            return values[None].to(model.device, dtype, copy=True).contiguous()

        inputs = {
            "model": network,
            "images": copy_as_batch(self.view.image_CHW, model.dtype),
            "targets": targets,
            "heatmaps": copy_as_batch(self.heatmap_HW, torch.float32),
        }
        inputs |= {name: copy_as_batch(x, x.dtype) for name, x in self.annotations.items()}
        if list_quantus_classes(function):
            function, inputs["model"] = QuantusMetric(function), adapt_network(network, model)
        return _read_value(self.metric.name, _call_with_inputs(self.metric.name, function, inputs))


def _read_attributes(function: Any) -> dict[str, Any]:
    """Return what a function declares, also from within a `partial`.

    A callable object may have settings called `tolerance` or `scale`, so it declares them in a
    `Measure` in its attribute `measure`, which a function may do as well.
    """
    declared = _read_attributes(function.func) if isinstance(function, partial) else {}
    names = ["more_is_better", "reads_magnitudes", "heatmap_scale"]
    if isinstance(measure := getattr(function, "measure", None), Measure):
        declared |= vars(measure)
    if inspect.isfunction(function) or isinstance(function, partial):
        names += [entry.name for entry in fields(Measure)]
    return declared | {name: getattr(function, name) for name in names if hasattr(function, name)}


def _list_parameters(function: Any) -> Mapping[str, inspect.Parameter]:
    try:
        return read_parameters(function)
    except ValueError:  # Some compiled functions have no signature.
        return {}


def _find_misnamed_targets(names: Sequence[str]) -> str:
    """Return the name of a parameter that has the place of `targets`, but suggests the labels."""
    is_positional = len(names) >= len(INPUT_NAMES) and "targets" not in names
    is_label = is_positional and re.search("label|true|truth|^gt$", names[2])
    return names[2] if is_label else ""


def _call_with_inputs(name: str, function: Any, inputs: Mapping[str, Any]) -> Any:
    """Pass the inputs by name if the function needs no other names, and otherwise in order."""
    parameters = _list_parameters(function)
    required = {
        key
        for key, parameter in parameters.items()
        if parameter.default is parameter.empty and parameter.kind is not parameter.VAR_KEYWORD
    }
    inputs = {key: value for key, value in inputs.items() if key != "ignored" or key in required}
    kinds = {parameter.kind for parameter in parameters.values()}
    if required and required <= inputs.keys() and inspect.Parameter.POSITIONAL_ONLY not in kinds:
        return function(**{key: value for key, value in inputs.items() if key in parameters})
    pairs = zip(parameters, INPUT_NAMES, strict=False)
    is_reordered = any(key in inputs and key != usual for key, usual in pairs)
    is_short = 0 < len(parameters) < len(INPUT_NAMES)
    if is_reordered or (is_short and inspect.Parameter.VAR_POSITIONAL not in kinds):
        raise UsageError(
            f"The metric {name} takes ({', '.join(parameters)}). Let it take "
            f"({', '.join(INPUT_NAMES)}) in this order, or some of them by these names."
        )
    annotations = {key: inputs[key] for key in parameters if key in inputs.keys() - INPUT_NAMES}
    return function(*(inputs[key] for key in INPUT_NAMES), **annotations)


def _read_value(name: str, result: Any) -> float:
    """Convert a function's result for one image to a number."""
    while isinstance(result, list | tuple) and len(result) == 1:
        (result,) = result
    if isinstance(result, Tensor):
        result = result.detach().cpu().double().numpy()
    is_numeric = isinstance(result, np.ndarray | np.generic | int | float)
    if not is_numeric or np.size(result) != 1:
        found = f"{np.size(result)} values" if is_numeric else type(result).__name__
        raise UsageError(
            f"The metric {name} returned {found} for one image. Use a function that returns one "
            "number for each image, such as the mean of a curve."
        )
    return float(np.ravel(result)[0])
