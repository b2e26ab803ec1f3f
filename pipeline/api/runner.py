"""Explain a stream of images on one device, and collect the results for `explain`."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, fields, replace
from itertools import chain, islice
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
from torch import Tensor

from ..attribution.methods import Attribution
from ..attribution.methods.base import get_explained_output
from ..attribution.methods.heatmaps import EMPTY_HEATMAP
from ..attribution.methods.interaction import StepGains, split_step_gains
from ..core.class_ranks import parse_rank
from ..core.components import get_component_name
from ..core.facts import EXPLAINED_OUTPUTS, Fact
from ..core.system.counts import join_words
from ..core.system.progress_bars import open_progress_bar
from ..curves.explainer import Explainer, segment_by_heatmap
from ..errors import UsageError
from ..inference.acceleration import pack_weights, use_mixed_precision
from ..inference.answers import Answer, attach_question, request_question
from ..inference.engine import Engine
from ..inference.engine.batching import MAX_IMAGES_IN_FLIGHT
from ..inference.engine.image_limit import count_fitting_images
from ..inference.game import OBJECTIVES, Game, Objective
from ..inference.game.pass_sample import PassSample
from ..inference.game.precision_trial import CHECKED_IMAGES, check_mixed_precision
from ..inference.game.session import EngineCoroutine, ImageSession
from ..inference.masking import Masking
from ..inference.masking.zero import Zero
from ..inference.players import Players, View
from ..inference.players.patch_grid import choose_patch_grid
from ..inference.players.protocol import PlayersTraits
from ..models import Model
from ..models.questions import YES_CLASS
from ..studies.base.statement import TARGET_NAMES, Statement, state_choice, state_masking
from ..studies.base.work.forward import check_rank, find_class_of_rank
from .caller_warnings import warn_caller
from .curve import Curve
from .presets import resolve_component
from .result_arrays import ArrayBlocks, CompactRegions
from .results import Explained

MAX_IN_FLIGHT_ON_CPU = 16
"""The number of images that are processed at the same time."""
USABLE_GPU_BYTES = 4 * 2**30
"""The memory on which the number for a GPU is based. The caller may need the rest."""
MIN_IMAGES_FOR_PACKING = 2
"""Packing a CNN takes about as long as it saves on the two curves of one image."""
PROGRESS_DELAY_S = 5
"""The time before a progress bar appears in a terminal."""
CURVE_COLUMNS = tuple(field.name for field in fields(Curve))
"""The columns of a metric's result that a `Curve` holds."""


def explain_stream(
    model: Model,
    items: Iterable[tuple[Tensor, int | str | None, Any]],
    n_images: int | None,
    grid: int | None,
    players: Players | None,
    masking: Any,
    metric: Any,
    answer: Answer | None = None,
    class_names: Sequence[str] = (),
    precision: str = "fp32",
) -> Explained:
    """Explain and score images, while only a few of them are in memory.

    Each item holds a normalised tensor (C, H, W), the target class or None for the prediction, and
    the method. The results keep that order. `grid` is used only if `players` is None.
    """
    players = players or choose_patch_grid(model.input_hw, grid)
    masking = resolve_component("masking", masking)
    if precision not in ("fp32", "mixed"):
        raise UsageError(f"precision={precision!r}: Use fp32 or mixed.")
    if precision == "mixed":
        model = use_mixed_precision(model)
    # A caller's hooks would not see the workers' faster passes.
    has_hooks = any(x._forward_hooks or x._forward_pre_hooks for x in model.module.modules())
    if not has_hooks and (n_images is None or n_images >= MIN_IMAGES_FOR_PACKING):
        model = pack_weights(model, folds_norms=True)
    measured = {}
    if model.is_mixed:
        items = iter(items)
        first_items = list(islice(items, CHECKED_IMAGES))
        measured = _check_precision(model, [item[0] for item in first_items], players, masking)
        items = chain(first_items, items)
    explainer = Explainer(
        model=model,
        players=players,
        masking=masking,
        curve_masking=masking,
        metric=resolve_component("metrics", metric),
    )
    max_in_flight = MAX_IN_FLIGHT_ON_CPU
    if model.uses_gpu_batching:
        max_in_flight = min(MAX_IMAGES_IN_FLIGHT, count_fitting_images(model, USABLE_GPU_BYTES))
    in_flight = min(n_images or max_in_flight, max_in_flight)
    task_builder = _TaskBuilder(explainer, answer, ArrayBlocks(in_flight))
    requests: set[tuple[bool, str]] = set()

    def start_task(index: int, image_CHW: Tensor, target: int | str | None, method: Any) -> Any:
        requests.add((target is not None, get_explained_output(method, model)))
        return task_builder.explain_item(index, image_CHW, target, method)

    tasks = (start_task(index, *item) for index, item in enumerate(items))

    engine = Engine(model)
    results: list[_ImageResult] = []
    progress = open_progress_bar(
        total=n_images, unit=" images", delay=PROGRESS_DELAY_S, leave=False
    )
    with progress:
        for result in engine.run(tasks, in_flight=in_flight):
            results.append(result)
            progress.update()
    results.sort(key=lambda result: result.image_index)
    _warn_of_empty_heatmaps(results)
    statement = _state_explanation(explainer, requests, has_answer=answer is not None)
    statement = Statement(statement.model, {**statement.facts, **measured})
    return Explained(
        pixels=[result.pixels_HWC for result in results],
        regions=CompactRegions([result.regions_HW for result in results]),
        attributions=[result.attributions for result in results],
        curves=[result.curves for result in results],
        prediction=[result.prediction for result in results],
        target=[result.target for result in results],
        forwards=engine.counters.forwards,
        answer_details=[result.answer_details for result in results],
        class_names=class_names,
        gains=[result.gains for result in results],
        statement=statement.format_text(),
        facts=pa.Table.from_pylist(statement.list_records()),
    )


def _check_precision(
    model: Model, images: Sequence[Tensor], players: Players, masking: Masking
) -> dict[str, Fact]:
    """Compare mixed precision with fp32 on some images (C, H, W), or raise `UsageError`."""
    if not images:
        return {}
    views = [View(image_CHW, model.preprocessing) for image_CHW in images]
    if PlayersTraits(players).prior:
        players = choose_patch_grid(model.input_hw, None)
    sample = PassSample(model, views, players(views[0]), {masking: 1})
    return {"precision": check_mixed_precision(sample)}


def _state_explanation(
    explainer: Explainer, requests: Collection[tuple[bool, str]], *, has_answer: bool
) -> Statement:
    """Collect the facts of a call. A request says if a class was given, and what is explained."""
    is_given = has_answer or any(has_target for has_target, _ in requests)
    target = "the chosen class" if is_given else TARGET_NAMES["prediction"]
    target = "the model's answer" if has_answer else target
    outputs = sorted({output for _, output in requests})
    text = join_words([EXPLAINED_OUTPUTS[output] for output in outputs], "or")
    facts = explainer.model.facts | {
        "target": state_choice(target, target, "target", is_given=is_given),
        "methods": Fact(value=outputs, text=text, source="recorded", origin="the method"),
    }
    names = ([get_component_name(x)] for x in (explainer.players, explainer.masking))
    return Statement(explainer.model.name, facts | state_masking(*names, model_facts=facts))


def _warn_of_empty_heatmaps(results: Sequence[_ImageResult]) -> None:
    indices = [
        result.image_index
        for result in results
        if any(attribution.details == EMPTY_HEATMAP for attribution in result.attributions.values())
    ]
    if indices:
        warn_caller(
            f"{len(indices)} of {len(results)} heatmaps are constant, starting with that of image "
            f"{indices[0]}. They explain nothing, and their regions are ranked by index."
        )


def open_image_game(
    model: Model,
    players: Players,
    masking: Masking,
    image_CHW: Tensor,
    target: int | str | None,
    key: str,
) -> EngineCoroutine[tuple[ImageSession, Game, int]]:
    """Divide an image into regions, run the model on it, and open its game.

    `target` is a class, a rank such as `rank2`, or None for the prediction. `key` seeds the image's
    randomness. The coroutine returns the image's session, its game and the predicted class.
    """
    if isinstance(target, str):
        rank = parse_rank(target) or 1
        check_rank(rank, model, has_answer=False)
        target = yield from find_class_of_rank(image_CHW, rank)
    view = View(image_CHW, model.preprocessing)
    needs_heatmap = bool(PlayersTraits(players).prior)
    session = ImageSession(model, view, None if needs_heatmap else players(view), key)
    first_masking = Zero() if needs_heatmap else masking
    prediction, n_classes = yield from session.evaluate_full_image(first_masking, target)
    if target is not None and not 0 <= target < n_classes:
        raise UsageError(
            f"target: Class {target} is not one of the model's {n_classes} classes. Use an index "
            f"from 0 to {n_classes - 1}."
        )
    if needs_heatmap:
        session = yield from segment_by_heatmap(session, players)
    game = yield from session.open_game(masking)
    return session, game, prediction


class _ImageResult(NamedTuple):
    """The values that `Explained` keeps of one image. The large input tensor is not among them."""

    image_index: int
    pixels_HWC: np.ndarray
    regions_HW: np.ndarray
    attributions: Mapping[Objective, Attribution]
    curves: Mapping[Objective, Curve]
    gains: Mapping[Objective, StepGains]
    # These two are class indices, or None for an answer that has no class.
    prediction: Any
    target: Any
    answer_details: Mapping[str, Any]


@dataclass(frozen=True)
class _TaskBuilder:
    """Creates the engine task of each image from the parts that all images share."""

    explainer: Explainer
    answer: Answer | None
    blocks: ArrayBlocks

    def explain_item(
        self, index: int, image_CHW: Tensor, target: int | str | None, method: Any
    ) -> EngineCoroutine[_ImageResult]:
        """Explain one image's target class, or the box, words or other output of `answer`.

        A `target` of None stands for the model's prediction.
        """
        if self.answer is None:
            return (yield from self._explain_class(index, image_CHW, target, method, {}))
        if isinstance(target, str):
            check_rank(parse_rank(target) or 1, self.explainer.model, has_answer=True)
        answer_target = target if isinstance(target, int) else "prediction"
        question = yield from request_question(self.answer, image_CHW, None, answer_target)
        # With a question attached, the model acts as a classifier with the classes no and yes.
        task = self._explain_class(index, image_CHW, YES_CLASS, method, question.columns)
        return (yield from attach_question(question, task))

    def _explain_class(
        self,
        index: int,
        image_CHW: Tensor,
        target: int | str | None,
        method: Any,
        answer_details: Mapping[str, Any],
    ) -> EngineCoroutine[_ImageResult]:
        """Run the method and the metric for one class of one image.

        If any objective fails, its exception is raised and there is no result.
        """
        explainer = self.explainer
        session, game, prediction = yield from open_image_game(
            explainer.model, explainer.players, explainer.masking, image_CHW, target, str(index)
        )
        # A user's own method may not declare its objectives.
        objectives = getattr(method, "objectives", OBJECTIVES)
        games = {explainer.masking: game}
        scored_orders = yield from explainer.explain_and_score(session, games, method, objectives)
        attributions: dict[Objective, Attribution] = {}
        curves: dict[Objective, Curve] = {}
        gains: dict[Objective, StepGains] = {}
        for objective, scored in scored_orders.items():
            if isinstance(scored, Exception):
                raise scored
            columns = scored.columns
            attributions[objective] = replace(
                scored.attribution, evaluations=columns["evaluations"], full_heat_HW=None
            )
            values = {x: columns[x] for x in CURVE_COLUMNS if columns.get(x) is not None}
            values["order"] = list(map(int, columns["order"]))
            curves[objective] = Curve(**values)
            if (own_value_N := columns["own_value"]) is not None:
                order, interaction = scored.attribution.order, columns["interaction"]
                gains[objective] = split_step_gains(order, objective, own_value_N, interaction)
        regions_HW = session.regions_HW.numpy()
        regions_HW = regions_HW.astype(np.min_scalar_type(int(regions_HW.max())))
        return _ImageResult(
            image_index=index,
            regions_HW=self.blocks.store(regions_HW, shared=True),
            pixels_HWC=self.blocks.store(session.view.pixels_HWC),
            attributions=attributions,
            curves=curves,
            gains=gains,
            prediction=answer_details.get("prediction", prediction),
            target=answer_details.get("target", game.target),
            answer_details=answer_details,
        )
