"""Play the set games of images on one device: for `explain`, which keeps what is to be shown of a
stream of them, and for `value_function`, the game of one as a plain function of coalitions."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, fields, replace
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor, nn
from tqdm import tqdm

from pipeline.answers import Answer, attach_question, request_question
from pipeline.api.images import collect_images, iterate_images
from pipeline.api.inputs import (
    Images,
    Transform,
    find_class_names,
    get_input_channels,
    parse_targets,
    prepare_model_and_stream,
    resolve_model,
    resolve_target_names,
)
from pipeline.api.modules import borrow_module
from pipeline.api.presets import resolve_component
from pipeline.api.results import Curve, Explained
from pipeline.engine import Engine, Task
from pipeline.errors import UsageError
from pipeline.evaluation.work import Explainer, segment_by_heatmap
from pipeline.game import OBJECTIVES, Coalitions, Game, Objective, Read
from pipeline.game.session import EngineCoroutine, ImageSession
from pipeline.masking import Masking
from pipeline.masking.zero import Zero
from pipeline.methods import Attribution
from pipeline.methods.sampling import check_read
from pipeline.models import Model, OutputKind
from pipeline.models.questions import YES_CLASS
from pipeline.players import Players, View
from pipeline.players.patch_grid import choose_patch_grid

MAX_IN_FLIGHT_BY_DEVICE = {"cpu": 16}
"""Images in memory at a time, by device; elsewhere MOST_IN_FLIGHT, as larger batches pay there."""
MOST_IN_FLIGHT = 64
PROGRESS_DELAY_S = 5
"""Seconds after which a terminal shows how far it is."""


CURVE = tuple(field.name for field in fields(Curve))
"""What a judge says of an order."""


class _Found(NamedTuple):
    """What `Explained` has of an image: nothing of the size of what the model reads."""

    pixels: np.ndarray
    regions: np.ndarray
    attributions: Mapping[Objective, Attribution]
    curves: Mapping[Objective, Curve]
    prediction: Any  # a class, None where an answer has none
    target: Any
    said: Mapping[str, Any]


def explain_stream(
    loaded: Model,
    each: Iterable[tuple[Tensor, int | None, Any]],
    count: int | None,
    grid: int | None,
    players: Players | None,
    masking: Any,
    by: Any,
    answer: Answer | None = None,
    names: Sequence[str] = (),
) -> Explained:
    """Explain and judge images, few of them in memory at a time. `each`: an image, its class, None
    for the prediction, and its method; `count`: how many, None where nobody knows; `answer`: what
    is explained instead of a class; `names`: of classes."""
    cut, hidden = (
        players or choose_patch_grid(loaded.input_hw, grid),
        resolve_component("masking", masking),
    )
    how = Explainer(
        model=loaded,
        players=cut,
        masking=hidden,
        curve_masking=hidden,
        judge=resolve_component("judge", by),
    )
    most = MAX_IN_FLIGHT_BY_DEVICE.get(loaded.device.type, MOST_IN_FLIGHT)
    in_flight = min(count or most, most)
    found, blocks = dict[int, _Found](), ArrayBlocks(in_flight)

    def task(i: int, image_CHW: Tensor, asked: int | None, method: Any) -> Task:
        if answer is None:
            yield from explained(i, image_CHW, asked, method, {})
            return
        target = "prediction" if asked is None else asked
        question = yield from request_question(answer, image_CHW, None, target)
        yield from attach_question(
            question, explained(i, image_CHW, YES_CLASS, method, question.columns)
        )

    def explained(
        i: int, image_CHW: Tensor, asked: int | None, method: Any, said: Mapping[str, Any]
    ) -> Task:
        session, game, prediction = yield from open_image_game(
            loaded, cut, hidden, image_CHW, asked, str(i)
        )
        explanation: dict[Objective, Attribution] = {}
        curves: dict[Objective, Curve] = {}
        served = getattr(method, "objectives", OBJECTIVES)  # a program's own may not say
        orders = yield from how.explain_and_score(session, {hidden: game}, method, served)
        for objective, order in orders.items():
            if isinstance(order, Exception):
                raise order
            columns = order.columns
            explanation[objective] = replace(order.attribution, evaluations=columns["evaluations"])
            known = {name: columns[name] for name in CURVE if columns.get(name) is not None}
            curves[objective] = Curve(**known)
        small_HW = blocks.store(compact_regions(session.regions_HW.numpy()), shared=True)
        kept = (blocks.store(session.view.pixels_HWC), small_HW, explanation, curves)
        classes: dict[str, Any] = {"prediction": prediction, "target": game.target, **said}
        found[i] = _Found(*kept, classes["prediction"], classes["target"], said)

    engine = Engine(loaded)
    tasks = (task(i, *one) for i, one in enumerate(each))
    bar = tqdm(total=count, unit=" images", delay=PROGRESS_DELAY_S, leave=False, disable=None)
    with bar:
        for _ in engine.run(tasks, in_flight=in_flight):
            bar.update()
    every = zip(*(found[i] for i in range(len(found))), strict=True)
    held: dict[str, Any] = dict(zip(_Found._fields, map(list, every), strict=True))
    held["regions"] = CompactRegions(held["regions"])
    return Explained(**held, forwards=engine.counters.forwards, names=names)


def open_image_game(
    model: Model, players: Players, masking: Masking, image_CHW: Tensor, asked: int | None, key: str
) -> EngineCoroutine[tuple[ImageSession, Game, int]]:
    """An image's session, its game and the prediction. Raises UsageError for a class that the model
    has not."""
    view = View(image_CHW, model.preprocessing)
    regions_HW = None if getattr(players, "prior", None) else players(view)
    session = ImageSession(model, view, regions_HW, key)
    whole = Zero() if regions_HW is None else masking
    prediction, n_classes = yield from session.evaluate_full_image(whole, asked)
    if asked is not None and not 0 <= asked < n_classes:
        raise UsageError(f"target: class {asked} is not one of the model's {n_classes}")
    if regions_HW is None:
        session = yield from segment_by_heatmap(session, players)
    return session, (yield from session.open_game(masking)), prediction


class ArrayBlocks:
    """Arrays of one shape and type lie side by side, `rows` in an allocation: each by itself would
    split the memory that larger ones around it leave free."""

    def __init__(self, rows: int):
        self._rows = rows
        self._open: dict[tuple[Any, ...], tuple[np.ndarray, int]] = {}

    def store(self, found: np.ndarray, *, shared: bool = False) -> np.ndarray:
        """The same array, in its place; `shared`: in that of the last one, if it equals that."""
        kind = (found.shape, found.dtype)
        block, used = self._open.get(kind, (found, self._rows))
        if used == self._rows:
            block, used = np.empty((self._rows, *found.shape), found.dtype), 0
        elif shared and np.array_equal(block[used - 1], found):
            return block[used - 1]
        block[used] = found
        self._open[kind] = (block, used + 1)
        return block[used]


class CompactRegions(Sequence[np.ndarray]):
    """Regions (H, W) of many images, int64, which are kept in an eighth of that."""

    def __init__(self, kept: Sequence[np.ndarray]):
        self._kept = kept

    def __len__(self) -> int:
        return len(self._kept)

    def __getitem__(self, at: Any) -> Any:
        found = self._kept[at]
        return CompactRegions(found) if isinstance(at, slice) else found.astype(np.int64)


def compact_regions(regions_HW: np.ndarray) -> np.ndarray:
    """The same numbers in as few bytes as they need."""
    return regions_HW.astype(np.min_scalar_type(int(regions_HW.max())))


@dataclass(frozen=True, eq=False, repr=False)
class ValueFunction:
    """v of one image: called with coalitions (C, N), True = visible, values (C,) in float64, in
    device batches. `regions_HW`: the player of each pixel; `target`: the class explained."""

    n_players: int
    target: int
    regions_HW: np.ndarray
    _engine: Engine
    _session: ImageSession
    _masking: Masking
    _read: Read

    def __call__(self, coalitions_CN: np.ndarray | Tensor) -> np.ndarray:
        """Raises ValueError for coalitions of another number of players."""
        asked_CN = torch.as_tensor(np.array(coalitions_CN, dtype=bool))
        if asked_CN.ndim != 2 or asked_CN.shape[1] != self.n_players:
            raise ValueError(
                f"coalitions_CN: shape {tuple(asked_CN.shape)}, the game has {self.n_players} "
                "players"
            )
        if not len(asked_CN):
            return np.zeros(0)
        with borrow_module(self._engine.model.module):
            (found_C,) = self._engine.run([self._asked(asked_CN)], in_flight=1)
        return found_C.numpy()

    def __repr__(self) -> str:
        return f"<ValueFunction of {self.n_players} players for class {self.target}>"

    def _asked(self, asked_CN: Tensor) -> EngineCoroutine[Tensor]:
        reply = yield self._session.get_context(self._masking).request(Coalitions(asked_CN))
        return reply.answer.reading(self._read)


def value_function(
    model: str | nn.Module | Model,
    image: Images,
    target: int | str | None = None,
    grid: int | None = None,
    *,
    players: Players | None = None,
    masking: str | Masking = "zero",
    read: Read = "log_odds",
    transform: Transform | None = None,
    output: OutputKind | None = None,
) -> ValueFunction:
    """The game that `explain` plays, for other packages: `docs/extending.md`.

    `read`: the value of a coalition, `log_odds`, `probability` or `logit` of the target; the other
    arguments are those of `explain`, of one image. Raises UsageError for what does not fit.
    """
    check_read("value_function", read)
    given, count = collect_images(image)
    if count not in (None, 1):
        raise UsageError(f"image: {count} images; a game is about one")
    found, lent = resolve_model(model, transform)
    with lent:
        each = iterate_images(given, get_input_channels(found))
        loaded, images_CHW = prepare_model_and_stream(found, each, transform, output)
        image_CHW, *others = images_CHW
        if others:
            raise UsageError(f"image: {1 + len(others)} images; a game is about one")
        (asked,) = resolve_target_names(parse_targets(target, 1), find_class_names(model, loaded))
        cut, hidden = (
            players or choose_patch_grid(loaded.input_hw, grid),
            resolve_component("masking", masking),
        )
        engine = Engine(loaded)
        task = open_image_game(loaded, cut, hidden, image_CHW, asked, "0")
        ((session, game, _),) = engine.run([task], in_flight=1)
    regions_HW = session.regions_HW.numpy()
    return ValueFunction(game.n_players, game.target, regions_HW, engine, session, hidden, read)
