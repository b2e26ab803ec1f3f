"""Attribution methods: each explains one image, as a coroutine over its set game.

`explain` yields what it asks (`pipeline.game.Query`: coalitions, or rows for a program such as a
batch of heatmaps) and returns an `Attribution` for each objective. It knows nothing of batches,
devices or Ray; `play` drives a method of coalitions on any callable value function.

A `HeatMap` says how important each pixel is; players are ranked by their mean. Where that takes
gradients at many points of an image (`Stepping`), they are summed where they are computed: a batch
holds points of many images, so that memory is bounded by the engine's budget.
"""

from collections.abc import Callable, Generator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol

import numpy as np
import torch
from torch import Tensor

from pipeline.components.limits import Component
from pipeline.engine import ForwardCounter, ObjectRows, Request
from pipeline.engine.device import to_device, to_host
from pipeline.errors import UsageError
from pipeline.game import (
    OBJECTIVES,
    Game,
    Objective,
    Outputs,
    Query,
    build_toy_game,
    drive_coroutine,
)
from pipeline.masking import WholeImageProgram
from pipeline.methods.image_copies import (
    ROWS_PER_REQUEST,
    ImageCopies,
    TargetOutput,
    select_target_outputs,
)
from pipeline.models import Model
from pipeline.players import downsample_heatmap


@dataclass(frozen=True, kw_only=True)
class Attribution:
    """What a method found for one objective.

    `order`: players, most important first (a prefix of them where a search stopped early).
    `scores_N`: importance per player. `path`: outputs along the own order under the game's masking,
    after each pick, where the search has seen them. `singles_N`: v with each single player visible
    (insertion) or hidden (deletion). `pairs`: an interaction for each pair i < j, row by row.
    `heat_hw`: importance per cell of the image, see `pipeline.players.downsample_heatmap`, where the
    method looks at pixels. `details`: what this method alone knows, JSON-like. `evaluations`:
    forwards spent. `method`: who found it, and `masking`: under which one, None for the one that
    judges; both known to whoever judges it.
    """

    order: list[int]
    evaluations: int
    scores_N: Tensor | None = None
    path: Outputs | None = None
    singles_N: Tensor | None = None
    pairs: Tensor | None = None
    heat_hw: Tensor | None = None
    details: dict[str, Any] | None = None
    method: "Method | None" = None
    masking: Any = None


Explanation = dict[Objective, Attribution]
MethodCoroutine = Generator[Query, Any, Explanation]


class Method(Protocol):
    """A frozen dataclass, whose constructor arguments are its settings.

    `searches`: whether it sees its own order's curve on the way (`Attribution.path`).
    `scored`, where it is false: orders come without `Attribution.scores_N`.
    `usual_forwards(n_players)`, where it has it: what a run expects instead of the most.
    """

    @property
    def searches(self) -> bool:
        """See above."""
        ...

    @property
    def objectives(self) -> tuple[Objective, ...]:
        """Those that it serves."""
        ...

    def most_forwards(self, n_players: int) -> int:
        """At the most, for all objectives together."""
        ...

    def explain(self, game: Game) -> MethodCoroutine:
        """Play: yield questions, be sent answers, return an Attribution for each objective."""
        ...


class ScoringMethod(Component):
    """Base of methods that score every player for both objectives and see no curve on the way; most
    spend as many `forwards` as a setting says."""

    forwards: int = 1
    searches = False
    objectives = OBJECTIVES

    def most_forwards(self, n_players: int) -> int:
        return self.forwards


def rank_players(scores_N: Tensor) -> list[int]:
    """Players by falling score; the lowest index wins ties."""
    return torch.argsort(scores_N, descending=True, stable=True).tolist()


def use_for_all_objectives(
    attribution: Attribution, objectives: Sequence[Objective]
) -> Explanation:
    """One order that serves every objective."""
    return dict.fromkeys(objectives, attribution)


def compute_interactions(
    order: list[int], objective: Objective, along: Tensor, singles_N: Tensor, ends: Outputs
) -> Tensor:
    """How much more each pick is worth with those before it than alone, (len(order),), in log-odds.

    Insertion, self-context: I0(S, b) = v(S+b) - v(S) - v(b) + v(empty). Deletion, full context:
    I_d(S, b) = [v(N) - v(N-S) - v(N-b) + v(N-S-b)] / (n - |S|) (MoXI, Sec. 3). `along` holds v
    after each pick, `singles_N` v with one player toggled.
    """
    empty, full = ends.value_C
    start = empty if objective == "insertion" else full
    before = torch.cat([start[None], along[:-1]])
    joint = along - before - singles_N[order] + start
    if objective == "deletion":
        joint = joint / (len(singles_N) - torch.arange(len(order)))
    joint[0] = 0.0  # nothing was picked before
    return joint


def play(
    method: Method, value: Callable[[Tensor], Any], n_players: int, *, key: str = ""
) -> Mapping[Objective, Attribution]:
    """Drive a method without a model: `value` maps coalitions (C, N) to values (C,), the log-odds
    of the target, or to `Outputs`."""
    game, answer = build_toy_game(value, n_players, key=key)
    return drive_coroutine(method.explain(game), answer)


HeatmapCoroutine = Generator[Request, Any, Tensor]
"""Coroutine: asks programs, returns importance per pixel (H, W)."""


class HeatMap(ScoringMethod):
    """Base of methods that give every pixel a value; players are ranked by their mean. Most write
    `heatmaps` alone, a function of a batch of images; others replace `heat`."""

    def explain(self, game: Game) -> MethodCoroutine:
        """One order for every objective."""
        assert game.view is not None and game.regions_HW is not None
        heat_HW = yield from self.heat(game.view.image_CHW, game.target)
        found = rank_players_by_heatmap(
            heat_HW, game.regions_HW, self.most_forwards(game.n_players)
        )
        return use_for_all_objectives(found, self.objectives)

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        """Importance for a class of each pixel of a normalised image, at the input's resolution.
        The map shares its batch with those of other images."""
        row = HeatmapRow(image_CHW, target)
        (heat_HW,) = yield Request(HeatmapProgram(self), ObjectRows([row]))
        return heat_HW

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        """Importance per pixel (B, H, W), finite, not constant, at the input's resolution, of
        several images, whose graphs fit in memory."""
        raise NotImplementedError


class HeatmapRow(NamedTuple):
    """A heatmap for a class of a normalised image (C, H, W)."""

    image_CHW: Tensor
    target: int


@dataclass(frozen=True)
class HeatmapProgram(WholeImageProgram):
    """Heatmaps (H, W) of rows of `Wanted`."""

    method: HeatMap
    gradients = True

    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> Tensor:
        rows = [row for piece in pieces for row in piece]
        images = [to_device(row.image_CHW, model.device) for row in rows]
        images_BCHW = torch.stack(images).to(model.dtype)
        maps_BHW = self.method.heatmaps(model, images_BCHW, [row.target for row in rows])
        spent(len(rows) * self.method.most_forwards(1))
        return to_host(maps_BHW)


def rank_players_by_heatmap(heat_HW: Tensor, regions_HW: Tensor, evaluations: int) -> Attribution:
    """Order of the players by their mean heat. Raises ValueError for a map that ranks nothing."""
    if not heat_HW.isfinite().all():
        raise ValueError("the heatmap holds NaN or infinite values")
    if float(heat_HW.max()) == float(heat_HW.min()):
        raise ValueError(f"the heatmap is constant ({float(heat_HW.max()):g}): it ranks nothing")
    regions_P = regions_HW.flatten()
    scores_N = regions_P.bincount(heat_HW.flatten().double()) / regions_P.bincount()
    return Attribution(
        order=rank_players(scores_N),
        scores_N=scores_N,
        heat_hw=downsample_heatmap(heat_HW),
        evaluations=evaluations,
    )


class MultiPointGradientMethod(HeatMap):
    """Base of methods whose heat is made of gradients at `forwards` points; `read`: what is
    differentiated."""

    read: TargetOutput

    def points(self, model: Model, rows: ImageCopies) -> Tensor:
        """Normalised images (B, C, H, W) of these places, on the device."""
        raise NotImplementedError

    def summed(self, model: Model, rows: ImageCopies, gradients_BCHW: Tensor) -> Tensor:
        """A sum over the places, of any shape."""
        raise NotImplementedError

    def mean(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        """Coroutine: the mean over all points of what `summed` sums."""
        total: Any = 0.0
        for first in range(0, self.forwards, ROWS_PER_REQUEST):
            places = np.arange(first, min(self.forwards, first + ROWS_PER_REQUEST))
            total = total + (
                yield Request(GradientSumProgram(self), ImageCopies(image_CHW, target, places))
            )
        return total / self.forwards


class SummingProgram(WholeImageProgram):
    """Base of programs that answer a piece by a sum over its rows."""

    def answer(self, landed: list[Tensor], pieces: list[ImageCopies]) -> list[Tensor]:
        return landed

    def join(self, answers: list[Tensor], order: np.ndarray) -> Tensor:
        return torch.stack(answers).sum(0)


@dataclass(frozen=True)
class GradientSumProgram(SummingProgram):
    """For each piece the method's sum over its points."""

    method: MultiPointGradientMethod
    gradients = True

    def launch(
        self, model: Model, pieces: list[ImageCopies], spent: ForwardCounter
    ) -> list[Tensor]:
        """A forward and a backward a point."""
        x_BCHW = torch.cat([self.method.points(model, piece) for piece in pieces])
        targets = [piece.target for piece in pieces for _ in range(len(piece))]
        gradients_BCHW = compute_input_gradients(model, x_BCHW, targets, self.method.read)
        parts = gradients_BCHW.split([len(piece) for piece in pieces])
        spent(len(targets))
        return [
            to_host(self.method.summed(model, piece, part_BCHW))
            for piece, part_BCHW in zip(pieces, parts, strict=True)
        ]


def compute_input_gradients(
    model: Model, x_BCHW: Tensor, targets: list[int], read: TargetOutput
) -> Tensor:
    """d y_t / d x of each image, y the logit or probability of its target, fp32 (B, C, H, W)."""
    with torch.enable_grad():
        x_BCHW = x_BCHW.detach().to(model.dtype).requires_grad_(True)
        y_B = select_target_outputs(model, require_gradient(model.module(x_BCHW)), targets, read)
        # weights are frozen; autograd.grad and the engine's count of FLOPs exclude each other
        y_B.sum().backward()
    assert x_BCHW.grad is not None
    return x_BCHW.grad.float()


def require_gradient(logits_BK: Tensor) -> Tensor:
    """The same. Raises UsageError where they have none."""
    if not logits_BK.requires_grad:
        raise UsageError(
            "this method needs gradients, and what the model says has none; choose one that hides "
            "parts of the image, such as moxi_insertion, rise or lime"
        )
    return logits_BK


def move_image_to_device(model: Model, rows: ImageCopies) -> Tensor:
    """The image itself, fp32 (C, H, W)."""
    return to_device(rows.image_CHW, model.device).float()
