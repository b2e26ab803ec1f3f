"""The evaluator of the main job, which turns the bytes of one image into the rows of all results.

1. `prepare_image` decodes the image and divides it into players. It runs on a reader thread.
2. `predict_and_select_target` runs the model on the whole image and chooses the class to explain.
3. Each method ranks the players once, and the `Scoring` of each of its results scores that order,
   by default with the AUC of an insertion or deletion curve. `explainer.py` has this step.
4. `compute_rows`, which drives steps 2 and 3, returns one row per result and objective. An error
   becomes a row with the status `failed`, so that one image never stops a run.

The steps that need the model are coroutines. They never call the model themselves. They yield
requests to the engine, which batches the requests of many images and sends the outputs back.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import groupby
from operator import itemgetter
from typing import Any, ClassVar, NamedTuple, Self, cast

import torch
from torch import Tensor

from ..attribution.methods import Method
from ..attribution.methods.base import MethodTraits
from ..attribution.metrics import Metric
from ..attribution.metrics.masks import MaskReader
from ..attribution.metrics.protocol import MetricTraits
from ..core.storage import RowKind, RunDir
from ..data import Sample, SampleRef
from ..data.content import (
    ANSWER_BOXES_INPUT,
    METRIC_BOXES_INPUT,
    PLAYERS_INPUT,
    add_inputs,
    hash_image_file,
)
from ..inference.answers import attach_question, request_question
from ..inference.answers.base import AnswerTarget
from ..inference.engine import Task
from ..inference.game import Game, Objective
from ..inference.game.session import EngineCoroutine, ImageSession
from ..inference.masking import Masking, PixelMasking
from ..inference.masking.donors import begin_masking
from ..inference.masking.zero import Zero
from ..inference.players import Players, View, build_blank_view
from ..inference.players.protocol import PlayersTraits
from ..inference.players.regions import decode_regions, encode_regions
from ..models import Model
from ..models.questions import YES_CLASS
from ..studies.base.work import KnownRows, RequestedRows, Row, Work
from ..studies.base.work.corrections import has_interpreted_boxes, mark_other_boxes
from ..studies.base.work.samples import add_annotation_inputs
from ..studies.base.work.targets import find_requested_class, select_target
from .evaluation import Evaluation
from .explainer import (
    MethodResults,
    OrderResult,
    restore_order,
    segment_by_heatmap,
)
from .heatmap_inputs import HeatmapInputs
from .identity import CurvesIdentity
from .kept_heatmaps import HeatmapStore, open_heatmap_stores
from .rows import CURVES
from .scoring import ScoredMethod, Scoring


class PreparedImage(NamedTuple):
    """An image after all the work that needs no forward pass.

    Attributes:
        regions_HW: The player of each pixel. It is None if the players are derived from a heatmap,
            which needs the model.
        masking_states: The maskings that this image needs, each with the data that it precomputed,
            such as a blurred copy of the image. The data is None while `regions_HW` is None.
        errors: Why the annotations or the masking of a result are unusable, by its key.
        samples: The sample of each other result, whose `content` covers that result's inputs.
    """

    sample: Sample
    view: View
    regions_HW: Tensor | None
    masking_states: dict[Masking, object]
    samples: dict[str, Sample]
    errors: dict[str, ValueError]


@dataclass(frozen=True, kw_only=True)
class CurvesWork(Work):
    """Computes the rows of the main evaluation, one per image, result and objective.

    Attributes:
        masking: Hides players while a method searches for its order.
        results: The method and the scoring of each result, by the keys of `fingerprints`.
        heatmap_fingerprints: The identity of each method's heatmaps, whatever the players, the
            masking and the metric are.
        heatmap_stores: The kept heatmaps of each method. Trials of the user's code have none.
        evaluation: The settings from which the components were built. They identify their trials.
    """

    kind: ClassVar[RowKind] = CURVES
    adapts_to_load: ClassVar[bool] = True
    players: Players
    masking: Masking
    methods: Mapping[str, Method]
    results: Mapping[str, ScoredMethod]
    heatmap_fingerprints: Mapping[str, str] = field(default_factory=dict)
    heatmap_stores: Mapping[str, HeatmapStore] = field(default_factory=dict)
    evaluation: Evaluation = field(default_factory=Evaluation, repr=False)

    # The steps for one image, in the order in which they run.

    def read_sample(self, ref: SampleRef) -> Sample:
        """Read a sample with the additional files that the players, answer and metrics need.

        The answer is the model output that is explained, such as a class, a box or a mask. Only
        what an order depends on enters `content`, so a corrected box keeps the stored orders.
        """
        answer = self.answer if self.target == "label" else None
        annotations = [name for metric in self.metrics.values() for name in _get_members(metric)]
        order_members = _get_members(self.players) + _get_members(answer)
        sample = super().read_sample(ref, order_members, annotations)
        sample = self.heatmap_inputs.attach(
            self._add_box_classes(sample, ANSWER_BOXES_INPUT, answer)
        )
        read_external_file = PlayersTraits(self.players).read_external_file
        external_file = read_external_file(sample) if read_external_file else None
        if external_file is None:
            return sample
        return add_inputs(sample, {PLAYERS_INPUT: external_file})

    def stamp_external_inputs(self) -> list[object]:
        """Return the stamps of any files of the players and the methods."""
        stamp_external_files = PlayersTraits(self.players).stamp_external_files
        players_stamp = stamp_external_files and stamp_external_files()
        return [players_stamp, *self.heatmap_inputs.stamps.values()]

    def add_result_inputs(self, sample: Sample, key: str, target: int | None = None) -> Sample:
        """Add the annotations that a result's metric reads to a sample's `content`."""
        metric = self.results[key].scoring.metric
        sample = add_annotation_inputs(sample, _get_members(metric), self.classes)
        reading = mark_other_boxes(metric, sample, target)
        sample = self._add_box_classes(sample, METRIC_BOXES_INPUT, metric, reading)
        return metric.add_masks_to_content(sample) if isinstance(metric, MaskReader) else sample

    def _add_box_classes(
        self, sample: Sample, name: str, reader: object, reading: str = ""
    ) -> Sample:
        """Add the class names to a sample's `content`, if a reader of boxes interprets them."""
        if (box_field := getattr(reader, "field", None)) and has_interpreted_boxes(
            sample, box_field
        ):
            return add_inputs(sample, {name: self.classes.names_hash.encode()}, reading)
        return sample

    def prepare_image(
        self, ref: SampleRef, requested: RequestedRows, known: KnownRows
    ) -> PreparedImage:
        """Decode an image, divide it into players, and let the maskings precompute their data.

        If the players need a heatmap first and no known row stores them, only the image is decoded.
        `ValueError` is raised if the sample cannot be read or decoded.
        """
        view = self.read_view(ref)
        assert view.sample is not None
        regions_HW = self._segment_without_model(view, known)
        image = PreparedImage(view.sample, view, regions_HW, {}, {}, {})
        needs_search = any(row_id not in known for row_id in requested)
        if needs_search or any(self._lacks_interactions(key, x) for (key, _), x in known.items()):
            self.begin_masking(image, self.masking)
        self.begin_masking(image, self.scorings[0].curve_masking)
        for scoring, row_ids in self._group_by_scoring(requested):
            keys = [key for key, _ in row_ids]
            try:
                self.begin_masking(image, scoring.curve_masking)
                sample = self.add_result_inputs(view.sample, keys[0])
            except ValueError as error:
                image.errors.update(dict.fromkeys(keys, error))
            else:
                image.samples.update(dict.fromkeys(keys, sample))
        if regions_HW is not None:
            for masking in self._list_own_maskings(requested, known):
                with suppress(Exception):  # The error recurs in the rows that need this masking.
                    self.begin_masking(image, masking)
        return image

    def _list_own_maskings(self, requested: RequestedRows, known: KnownRows) -> list[Masking]:
        """List the maskings that the metrics and the searches of some rows bring themselves."""
        maskings: list[Masking] = []
        for key, objective in requested:
            name, scoring = self.results[key]
            method = self.methods[name]
            if MetricTraits(scoring.metric).has_curve:
                maskings.append(scoring.get_masking(objective))
            if method.searches and (key, objective) not in known:
                maskings += MethodTraits(method).other_maskings
        return [masking for masking in dict.fromkeys(maskings) if isinstance(masking, PixelMasking)]

    def begin_masking(self, image: PreparedImage, masking: Masking) -> None:
        """Add a masking to an image unless it has it, or raise `ValueError`."""
        if image.regions_HW is None:
            image.masking_states[masking] = None
        elif masking not in image.masking_states:
            state = begin_masking(masking, self.model, image.view, image.regions_HW)
            image.masking_states[masking] = state

    def compute_rows(
        self, image: PreparedImage, requested: RequestedRows, known: KnownRows
    ) -> Task:
        """Return a coroutine that runs each method on an image and returns the scored rows.

        The methods explain the target class, or the `answer` if there is one. An error gives rows
        with the status `failed`.
        """
        if self.answer is None:
            return (yield from self._compute_target_rows(image, requested, known))

        # An answer such as a box or a phrase is first turned into a yes/no question about the
        # image. From then on, the model acts as a classifier whose class "yes" is explained.
        try:
            question = yield from request_question(
                self.answer, image.view.image_CHW, image.sample, self.answer_target
            )
        except Exception as error:
            return self._fail_rows(image, requested, error)
        computation = self._compute_target_rows(image, requested, known)
        rows = yield from attach_question(question, computation)
        return [row | question.columns for row in rows]

    def _compute_target_rows(
        self, image: PreparedImage, requested: RequestedRows, known: KnownRows
    ) -> Task:
        """Select the target, and score the order of each method for each of its results."""
        image_columns: Row = {}
        try:
            session = yield from self.predict_and_select_target(image, image_columns)
            if must_store_regions(self.players):
                image_columns["regions"] = encode_regions(session.regions_HW)
        except Exception as error:
            return self._fail_rows(image, requested, error, **image_columns)

        games: dict[Masking, Game] = {}
        explanations = {name: MethodResults(self.heatmap_stores.get(name)) for name in self.methods}
        rows: list[Row] = []
        for scoring, row_ids in self._group_by_scoring(requested):
            try:
                sample, own_games = yield from self._open_games(
                    image, row_ids[0][0], session, games
                )
            except Exception as error:
                rows += self._fail_rows(image, row_ids, error, **image_columns)
                continue
            columns = get_sample_columns(sample) | image_columns
            for key, own_ids in groupby(row_ids, itemgetter(0)):
                objectives = [objective for _, objective in own_ids]
                orders = {x: restore_order(known[key, x]) for x in objectives if (key, x) in known}
                name = self.results[key].method
                scored = yield from scoring.explain_and_score(
                    session, own_games, self.methods[name], objectives, orders, explanations[name]
                )
                rows += [
                    self._build_result_row(sample, key, objective, scored.get(objective)) | columns
                    for objective in objectives
                ]
        return list(map(self.heatmap_inputs.keep_own_inputs, rows))

    def _open_games(
        self, image: PreparedImage, key: str, session: ImageSession, games: dict[Masking, Game]
    ) -> EngineCoroutine[tuple[Sample, dict[Masking, Game]]]:
        """Add the games that a result needs to `games`, and return them as its metric sees them.

        The returned sample has the `content` of the result's rows.
        """
        if key in image.errors:
            raise image.errors[key]
        sample, scoring = image.samples[key], self.results[key].scoring
        if mark_other_boxes(scoring.metric, sample, session.classes[0]):
            sample = self.add_result_inputs(image.sample, key, session.classes[0])
        view = replace(image.view, sample=sample)
        view, content = yield from self.make_draws(view, sample, session.classes[0], scoring.draws)
        for masking in (scoring.masking, scoring.curve_masking):
            if masking in image.masking_states and masking not in games:
                games[masking] = yield from session.open_game(masking)
        own_games = {masking: replace(game, view=view) for masking, game in games.items()}
        return replace(sample, content=content), own_games

    def _fail_rows(
        self,
        image: PreparedImage,
        row_ids: RequestedRows,
        error: Exception | str,
        **columns: object,
    ) -> list[Row]:
        """Build failed rows of a readable image, each with the `content` of its result."""
        rows: list[Row] = []
        for key, objective in row_ids:
            sample = image.samples.get(key, image.sample)
            known = get_sample_columns(sample) | columns
            rows += self.build_failed_rows(
                sample.shard, sample.key, [(key, objective)], error, **known
            )
        return rows

    def _group_by_scoring(self, requested: RequestedRows) -> list[tuple[Scoring, RequestedRows]]:
        """Divide some rows among their scorings, and leave out the scorings without rows."""
        groups = (
            (
                scoring,
                [row_id for row_id in requested if self.results[row_id[0]].scoring is scoring],
            )
            for scoring in self.scorings
        )
        return [(scoring, row_ids) for scoring, row_ids in groups if row_ids]

    def _lacks_interactions(self, key: str, stored_row: Row) -> bool:
        """Check whether a search's order was stored without its own values."""
        method = self.methods[self.results[key].method]
        return MethodTraits(method).has_interactions and stored_row["own_value"] is None

    def predict_and_select_target(
        self, image: PreparedImage, row: Row
    ) -> EngineCoroutine[ImageSession]:
        """Run the model on the whole image, and store its prediction and the target class in `row`.

        `row` is updated in place, so that a failed row still has the prediction. It stays unchanged
        for an `answer`, such as a box. The returned session has the image's final players.

        Raises:
            ValueError: If the requested class is missing, ambiguous or not a class of the model.
        """
        has_players = image.regions_HW is not None
        masking_states = image.masking_states if has_players else {}
        session = ImageSession(
            self.model, image.view, image.regions_HW, image.sample.key, masking_states
        )
        # Nothing is hidden in this forward pass, so any masking gives the same result.
        masking = next(iter(masking_states), Zero())
        if self.answer is None:
            yield from self._classify(session, masking, image.sample, row)
        else:
            yield from session.evaluate_full_image(masking, YES_CLASS)
        if not has_players:
            session = yield from segment_by_heatmap(session, self.players)
        return session

    def _classify(
        self, session: ImageSession, masking: Masking, sample: Sample, row: Row
    ) -> EngineCoroutine[None]:
        """Classify the whole image, and write `prediction`, `label` and `target` to `row`.

        `ValueError` is raised if the requested class cannot be determined, for example for lack of
        a label. `prediction` and `label` are written even then.
        """
        requested_class = None
        label_error = None
        try:
            requested_class = yield from find_requested_class(
                self.target, sample, session.view.image_CHW
            )
        except ValueError as error:
            label_error = error  # It is raised below, after the prediction has been stored.
        session.label_classes = sample.known_classes if self.model.is_multi_label else ()
        prediction, n_classes = yield from session.evaluate_full_image(masking, requested_class)
        row["prediction"] = prediction
        row["label"] = sample.resolve_label(prediction)
        if label_error is not None:
            raise label_error
        row["target"] = select_target(requested_class, prediction, n_classes)
        if not session.full_outputs.is_scalar:
            row["confidence"] = float(session.full_outputs.probability_C[0])

    def _segment_without_model(self, view: View, known: KnownRows) -> Tensor | None:
        """Return the player of each pixel, or None if the players need a heatmap first.

        Players that are stored in a known row take precedence over a new segmentation.
        """
        for row in known.values():
            if row.get("regions"):  # A stored order is only valid for the players that it ranked.
                return decode_regions(row["regions"])
        return self.players(view) if self.prior is None else None

    def _build_result_row(
        self, sample: Sample, key: str, objective: Objective, scored: OrderResult | Exception | None
    ) -> Row:
        """Turn one result of `explain_and_score` into a row with the status `ok` or `failed`."""
        if isinstance(scored, OrderResult):
            row = self.build_row(sample.shard, sample.key, key, objective)
            return row | scored.columns | {"status": "ok"}
        if scored is None:
            scored = ValueError(
                f"The method {self.results[key].method} returned no order for {objective}. Its "
                "`explain` must return an order for each of its `objectives`."
            )
        (row,) = self.build_failed_rows(sample.shard, sample.key, [(key, objective)], scored)
        return row

    def build_row(self, shard: str, key: str, method_name: str, facet: Objective) -> Row:
        """Build the columns that identify a row. `method_name` is the key of its result."""
        method, scoring = self.results[method_name]
        row = super().build_row(shard, key, method_name, facet)
        return {**row, "method": method, **scoring.columns}

    # The parts of the work, which its checks and its costs read too.

    @cached_property
    def scorings(self) -> list[Scoring]:
        """Each metric under each of its maskings."""
        return list({id(x.scoring): x.scoring for x in self.results.values()}.values())

    @cached_property
    def metrics(self) -> dict[str, Metric]:
        """The run's metrics by their names, except those that can score none of its methods."""
        return {scoring.metric_list.name: scoring.metric for scoring in self.scorings}

    @cached_property
    def expected_rows(self) -> list[tuple[str, Objective]]:
        """Every pair of a result's key and one of its objectives."""
        return [
            (key, objective)
            for key, (name, scoring) in self.results.items()
            for objective in MetricTraits(scoring.metric).select_objectives(self.methods[name])
        ]

    @cached_property
    def identity(self) -> CurvesIdentity:
        """The description of each method under each metric and masking that applies to it."""
        return CurvesIdentity(
            data=self.data,
            classes=self.classes,
            fingerprints=self.fingerprints,
            order_fingerprints=self.order_fingerprints,
            expected_rows=self.expected_rows,
            draws=tuple(self.draws),
            candidates=self.candidates,
            input_stamps=self.stamp_external_inputs(),
            methods=self.methods,
            metrics=self.metrics,
            scorings=self.scorings,
            results=self.results,
            heatmap_fingerprints=self.heatmap_fingerprints,
        )

    def with_kept_heatmaps(self, run: RunDir) -> Self:
        """Return a work that reuses the expensive heatmaps in a directory, and adds new ones."""
        results, has_answer = self.identity.list_results(), self.answer is not None
        stores = open_heatmap_stores(run, results, self.target, has_answer=has_answer)
        return replace(self, heatmap_stores=stores)

    @cached_property
    def heatmap_inputs(self) -> HeatmapInputs:
        """The files of heatmaps that the methods read."""
        return HeatmapInputs(self.methods, self.data, self.model)

    @property
    def prior(self) -> Any:
        """The heatmap method from which the players are derived, or None for ordinary players."""
        return PlayersTraits(self.players).prior

    @property
    def answer_target(self) -> AnswerTarget:
        """The target of an `answer`, for which a rank has been refused."""
        return cast(AnswerTarget, self.target)

    @cached_property
    def blank_regions_HW(self) -> Tensor:
        """The players of a blank image, which stand in for the players of a real image."""
        return segment_blank_image(self.model, self.players)

    @cached_property
    def n_players(self) -> int:
        """The number of players of a blank image. For superpixels, real images differ from it."""
        return int(self.blank_regions_HW.max()) + 1


def segment_blank_image(model: Model, players: Players) -> Tensor:
    """Return the player of each pixel (H, W) of a blank image."""
    view = build_blank_view(model.preprocessing)
    if PlayersTraits(players).prior is None:  # A plugin's players need not accept a heatmap.
        return players(view)
    height, width = model.input_hw
    return players(view, torch.arange(height * width).view(height, width).float())


def must_store_regions(players: Players) -> bool:
    """Check whether rows must store their players, because the image alone cannot recreate them."""
    return PlayersTraits(players).prior is not None or PlayersTraits(players).kept


def get_sample_columns(sample: Sample) -> Row:
    """Return the columns that are known as soon as a sample has been read."""
    image_hash = hash_image_file(sample.encoded)
    return {"label": sample.label, "content": sample.content, "image_hash": image_hash}


def _get_members(component: object) -> tuple[str, ...]:
    """Return the extensions of the sample's files that a component reads besides the image.

    The result is empty if the component reads no such file.
    """
    return tuple(getattr(component, "members", ()))
