"""The main evaluation of one image, from its bytes to its result rows.

`CurvesWork` performs these steps for every image of a run:

1. `prepare_image` decodes the image and divides it into players. It runs on a reader thread.
2. `predict_and_select_target` runs the model on the whole image and chooses the class to explain.
3. `explain_and_score` runs once per method. The method ranks the players, and the metric scores
   that order, by default with the AUC of an insertion or deletion curve.
4. `compute_rows`, which drives steps 2 and 3, returns one row per method and objective. An error
   becomes a row with the status `failed`, so that one image never stops a run.

The steps that need the model are coroutines. They never call the model themselves. They yield
requests to the engine, which batches the requests of many images and sends the outputs back.

Step 3 is defined in the base class, in `explainer.py`.
"""

from collections import defaultdict
from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, is_dataclass, replace
from functools import cached_property
from typing import ClassVar, NamedTuple

import torch
from torch import Tensor

from ..attribution.methods import Method
from ..attribution.methods.base import MethodTraits, count_usual_forwards
from ..attribution.methods.captum import Captum
from ..attribution.metrics import Metric
from ..attribution.metrics.direction import get_declared_directions, get_measure_name
from ..attribution.metrics.masks import MaskReader
from ..attribution.metrics.measures import get_own_measures
from ..attribution.metrics.protocol import MetricTraits
from ..attribution.metrics.traits import explain_inapplicable
from ..core.components.metric_settings import DEFAULT_METRIC, join_row_name
from ..core.components.options import Settings
from ..core.components.plugin_errors import is_plugin
from ..core.components.user_code import UserFunction
from ..core.storage import RowKind
from ..data import Sample, SampleRef
from ..data.annotations.box_settings import BOX_READER_VERSION
from ..data.content import (
    ANSWER_BOXES_INPUT,
    METRIC_BOXES_INPUT,
    PLAYERS_INPUT,
    add_inputs,
)
from ..inference.answers import attach_question, request_question
from ..inference.engine import Engine, Task
from ..inference.game import Game, Objective
from ..inference.game.session import EngineCoroutine, ImageSession
from ..inference.masking import Masking
from ..inference.masking.donors import begin_masking
from ..inference.masking.zero import Zero
from ..inference.players import Players, View, build_blank_view
from ..inference.players.png import decode_regions, encode_regions
from ..inference.players.protocol import PlayersTraits
from ..inference.players.segment_anything import SegmentAnything
from ..models.questions import YES_CLASS
from ..studies.base.work import KnownRows, RequestedRows, Row, Work
from ..studies.base.work.base import ModelFiles
from ..studies.base.work.corrections import has_interpreted_boxes, record_corrections
from ..studies.base.work.trials import Subject, TrialImage
from .dry_run import run_dry_run
from .evaluation import Evaluation
from .explainer import (
    Explainer,
    MethodResults,
    OrderResult,
    restore_order,
    segment_by_heatmap,
)
from .heatmap_inputs import HeatmapInputs
from .metric_inputs import describe_metric_inputs
from .rows import CURVES
from .trial_subjects import MetricSubject, iter_subjects, list_gradient_baselines

END_POINT_FORWARDS = 2
"""Every image takes one forward pass with all players visible and one with all players hidden."""


class _OpenedImage(NamedTuple):
    """An image whose target is selected, with the results of each method so far."""

    session: ImageSession
    games: dict[Masking, Game]
    columns: Row
    results: defaultdict[str, MethodResults]


class MetricList(NamedTuple):
    """The place of a work's metric in the setting `metrics`.

    Attributes:
        name: The name of this metric.
        names: The names of all metrics.
        inapplicable: Why a metric cannot score a method, by the names of both.
    """

    name: str
    names: list[str]
    inapplicable: Mapping[str, Mapping[str, str]]

    def describe_gaps(self) -> list[str]:
        """Return a line for each method that a metric cannot score."""
        return [
            f"{metric} does not apply to {method}. {reason}"
            for metric, reasons in self.inapplicable.items()
            for method, reason in reasons.items()
        ]


class PreparedImage(NamedTuple):
    """An image after all the work that needs no forward pass.

    Attributes:
        regions_HW: The player of each pixel. It is None if the players are derived from a heatmap,
            which needs the model.
        masking_states: The maskings that this image needs, each with the data that it precomputed,
            such as a blurred copy of the image. The data is None while `regions_HW` is None.
        shared: If several metrics score the image, what they have computed for each `target`.
    """

    sample: Sample
    view: View
    regions_HW: Tensor | None
    masking_states: dict[Masking, object]
    shared: dict[str | int, _OpenedImage] | None = None


@dataclass(frozen=True, kw_only=True)
class CurvesWork(Explainer, Work):
    """Computes the rows of the main evaluation, one per image, method and objective.

    Attributes:
        metric_list: The metric's place among those of its run.
        own_settings: The settings in which a run with this work alone differs from its whole run.
        whole_fingerprints: For each fingerprint of estimates, that of the rows with whole curves.
    """

    kind: ClassVar[RowKind] = CURVES
    counts_needed_players: ClassVar[bool] = True
    adapts_to_load: ClassVar[bool] = True
    methods: Mapping[str, Method]
    metric_list: MetricList = field(default=MetricList(DEFAULT_METRIC, [DEFAULT_METRIC], {}))
    own_settings: Settings = field(default_factory=dict)
    whole_fingerprints: Mapping[str, str] | None = None

    # The steps for one image, in the order in which they run.

    def read_sample(self, ref: SampleRef) -> Sample:
        """Read a sample with the additional files that the players, answer and metric need.

        The answer is the model output that is explained, such as a class, a box or a mask.
        """
        order_members = _get_members(self.players)
        if self.target == "label":
            order_members += _get_members(self.answer)
        # The metric's files are passed separately because an order does not depend on them. A
        # corrected bounding box thus does not make a stored order invalid.
        sample = super().read_sample(ref, order_members, _get_members(self.metric))
        box_readers = {
            METRIC_BOXES_INPUT: self.metric,
            ANSWER_BOXES_INPUT: self.answer if self.target == "label" else None,
        }
        for name, component in box_readers.items():
            box_field = getattr(component, "field", None)
            if box_field and has_interpreted_boxes(sample, box_field):
                sample = add_inputs(sample, {name: self._class_names_hash.encode()})
        sample = self._heatmaps.attach(sample)
        if isinstance(self.metric, MaskReader):
            sample = self.metric.add_masks_to_content(sample)
        read_external_file = PlayersTraits(self.players).read_external_file
        external_file = read_external_file(sample) if read_external_file else None
        if external_file is None:
            return sample
        return add_inputs(sample, {PLAYERS_INPUT: external_file})

    def _describe_reading(self) -> list[object]:
        """Return the class names, and the stamps of any files of the players and the methods."""
        stamp_external_files = PlayersTraits(self.players).stamp_external_files
        return [
            *super()._describe_reading(),
            stamp_external_files and stamp_external_files(),
            *self._heatmaps.stamps.values(),
            *(self.metric.stamp_masks() if isinstance(self.metric, MaskReader) else []),
            *([BOX_READER_VERSION] if hasattr(self.metric, "field") else []),
        ]

    @cached_property
    def _heatmaps(self) -> HeatmapInputs:
        return HeatmapInputs(self.methods, self.data, self.model)

    @property
    def reads_annotations(self) -> bool:
        """Whether the metric needs more of a sample than the methods do."""
        return MetricTraits(self.metric).reads_annotations

    def prepare_image(
        self, ref: SampleRef, requested: RequestedRows, known: KnownRows
    ) -> PreparedImage:
        """Decode an image, divide it into players, and let the maskings precompute their data.

        If the players need a heatmap first and no known row stores them, only the image is decoded.
        `ValueError` is raised if the sample cannot be read or decoded.
        """
        view = self.read_view(ref)
        assert view.sample is not None
        needs_masking = any(row_id not in known for row_id in requested)
        needs_masking |= any(
            self._lacks_interactions(name, row) for (name, _), row in known.items()
        )
        image = PreparedImage(view.sample, view, self._segment_without_model(view, known), {})
        for masking in [self.masking] * needs_masking + [self.curve_masking]:
            self.begin_masking(image, masking)
        return image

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

        An `answer` is a model output other than a class, such as a detected box or a mask.
        """
        if self.answer is None:
            return (yield from self._compute_target_rows(image, requested, known))

        # An answer such as a box or a phrase is first turned into a yes/no question about the
        # image. From then on, the model acts as a classifier whose class "yes" is explained.
        sample = image.sample
        try:
            question = yield from request_question(
                self.answer, image.view.image_CHW, sample, self.target
            )
        except Exception as error:
            sample_columns = get_sample_columns(sample)
            return self.build_failed_rows(
                sample.shard, sample.key, requested, error, **sample_columns
            )
        computation = self._compute_target_rows(image, requested, known)
        rows = yield from attach_question(question, computation)
        return [row | question.columns for row in rows]

    def _compute_target_rows(
        self, image: PreparedImage, requested: RequestedRows, known: KnownRows
    ) -> Task:
        """Select the target, open one game per masking, and compute the rows of every method."""
        sample = image.sample
        image_columns = get_sample_columns(sample)
        shared = {} if image.shared is None else image.shared
        try:
            if self.target not in shared:
                shared[self.target] = yield from self._open_image(image, image_columns)
            image_columns = shared[self.target].columns | {"content": sample.content}
            target = shared[self.target].session.classes[0]
            view, image_columns["content"] = yield from self.make_draws(image.view, sample, target)
            yield from self._open_games(image, shared[self.target])
        except Exception as error:
            return self.build_failed_rows(
                sample.shard, sample.key, requested, error, **image_columns
            )
        session, games, _, method_results = shared[self.target]
        if sample is not view.sample:  # It has the annotations of this work's metric.
            view = replace(view, sample=sample)
        if view is not image.view:
            games = {masking: replace(game, view=view) for masking, game in games.items()}

        rows: list[Row] = []
        for method_name, objectives in _group_by_method(requested).items():
            known_orders: dict[Objective, OrderResult] = {
                objective: restore_order(known[method_name, objective])
                for objective in objectives
                if (method_name, objective) in known
            }
            method = self.methods[method_name]
            results = yield from self.explain_and_score(
                session, games, method, objectives, known_orders, method_results[method_name]
            )
            rows += [
                self._build_result_row(sample, method_name, objective, results.get(objective))
                for objective in objectives
            ]
        return [self._heatmaps.keep_own_inputs(row | image_columns) for row in rows]

    def _open_image(self, image: PreparedImage, columns: Row) -> EngineCoroutine[_OpenedImage]:
        """Select the target. `columns` keeps its new values after an error."""
        session = yield from self.predict_and_select_target(image, columns)
        if must_store_regions(self.players):
            columns["regions"] = encode_regions(session.regions_HW)
        return _OpenedImage(session, {}, columns, defaultdict(MethodResults))

    def _open_games(self, image: PreparedImage, opened: _OpenedImage) -> EngineCoroutine[None]:
        """Open this work's games, unless another work has done so or no method has to run."""
        for masking in (self.masking, self.curve_masking):
            if masking in image.masking_states and masking not in opened.games:
                opened.games[masking] = yield from opened.session.open_game(masking)

    def _lacks_interactions(self, method_name: str, stored_row: Row) -> bool:
        """Check whether a search's order was stored without its own values."""
        has_interactions = MethodTraits(self.methods[method_name]).has_interactions
        return has_interactions and stored_row["own_value"] is None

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
            requested_class = self.get_requested_class(sample)
        except ValueError as error:
            label_error = error  # It is raised below, after the prediction has been stored.
        session.label_classes = sample.known_classes if self.model.is_multi_label else ()
        prediction, n_classes = yield from session.evaluate_full_image(masking, requested_class)
        row["prediction"] = prediction
        row["label"] = sample.resolve_label(prediction)
        if label_error is not None:
            raise label_error
        row["target"] = self.select_target(requested_class, prediction, n_classes)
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
        self,
        sample: Sample,
        method_name: str,
        objective: Objective,
        result: OrderResult | Exception | None,
    ) -> Row:
        """Turn one result of `explain_and_score` into a row with the status `ok` or `failed`."""
        if isinstance(result, OrderResult):
            row = self.build_row(sample.shard, sample.key, method_name, objective)
            return row | result.columns | {"status": "ok"}
        if result is None:
            result = ValueError(
                f"The method {method_name} returned no order for {objective}. Its `explain` must "
                "return an order for each of its `objectives`."
            )
        (row,) = self.build_failed_rows(
            sample.shard, sample.key, [(method_name, objective)], result
        )
        return row

    # Checks and estimates, which are used before the first image and by `pixel-quorum plan`.

    @cached_property
    def expected_rows(self) -> list[tuple[str, Objective]]:
        """Every pair of a method's name and one of its objectives."""
        return [
            (name, objective)
            for name, method in self.methods.items()
            for objective in MetricTraits(self.metric).select_objectives(method)
        ]

    @property
    def metric_directions(self) -> dict[str, bool]:
        """Whether more is better, by measure name, as far as the metric declares it."""
        return get_declared_directions(self.metric)

    @property
    def own_provenance(self) -> dict[str, object]:
        """What a table must know about the metric, so that reading the rows needs no plugin."""
        traits = {
            "has_curve": MetricTraits(self.metric).has_curve,
            "is_over_players": MetricTraits(self.metric).is_over_players,
            "smooths_heatmaps": bool(MetricTraits(self.metric).reads_pixels),
            "reads_magnitudes": MetricTraits(self.metric).depends_on_magnitudes,
        }
        # No fingerprint depends on the name of a function, so its stored rows may have another.
        names = {}
        if isinstance(self.metric, UserFunction):
            names = {"judge": self.metric.name, "measure": get_measure_name(self.metric)}
        return {
            "metric_names": names,
            **record_corrections(self.metric, self.methods),
            "more_is_better": self.metric_directions,
            "measures": {name: vars(x) for name, x in get_own_measures(self.metric).items()},
            "metric_traits": traits,
            "metric_list": self.metric_list._asdict(),
            "whole_fingerprints": self.whole_fingerprints or {},
        }

    @property
    def subworks(self) -> Sequence[CurvesWork]:
        """This work alone."""
        return (self,)

    @property
    def metric_name(self) -> str:
        """The name of the metric among those of its run."""
        return self.metric_list.name

    @property
    def metric_setting(self) -> str:
        """The key of the metric's settings, for error messages."""
        return f"metrics.{self.metric_name}"

    def name_rows(self, method_name: str) -> str:
        """Return the method's name, after that of its metric unless the run has the default."""
        is_default = self.metric_list.names == [DEFAULT_METRIC]
        return join_row_name("" if is_default else self.metric_name, method_name)

    def select_settings(self, settings: Settings) -> Settings:
        """Return the settings of a run that has only this work's metric and masking."""
        kept = {name: x for name, x in settings.items() if name != "curve_maskings"}
        return {**kept, **self.own_settings}

    @property
    def search_masking(self) -> Masking | None:
        """The masking of the methods, or None if none of them is a search."""
        return self.masking if any(method.searches for method in self.methods.values()) else None

    @cached_property
    def blank_regions_HW(self) -> Tensor:
        """The players of a blank image, which stand in for the players of a real image."""
        view = build_blank_view(self.model.preprocessing)
        if self.prior is None:  # The players of a plugin need not accept a heatmap argument.
            return self.players(view)
        height, width = self.model.input_hw
        ramp_HW = torch.arange(height * width).view(height, width).float()
        return self.players(view, ramp_HW)

    @cached_property
    def n_players(self) -> int:
        """The number of players of a blank image. For superpixels, real images differ from it."""
        return int(self.blank_regions_HW.max()) + 1

    def check_settings(self) -> None:
        """Try the maskings, the methods and the metric on a synthetic image.

        `UsageError` is raised if one of them would fail on every image.
        """
        maskings = {"masking": self.masking}
        if not self.uses_one_masking:
            maskings["curve_masking"] = self.curve_masking
        run_dry_run(
            self.model,
            self.blank_regions_HW,
            maskings=maskings,
            methods=self.methods,
            metric=self.metric,
            target=self.target if self.answer is None else "prediction",
            prior=self.prior,
            metric_setting=self.metric_setting,
        )

    def find_inapplicable_methods(self, metric: Metric) -> dict[str, str]:
        """Return the reason for each method that a metric cannot score."""
        reasons = {
            name: explain_inapplicable(metric, name, method, self.n_players, self.model.input_hw)
            for name, method in self.methods.items()
        }
        return {name: reason for name, reason in reasons.items() if reason}

    def check_metric(self, *, with_masking: bool = False) -> None:
        """Try only the metric on a synthetic image, and on request its masking."""
        further = {"curve_masking": self.curve_masking} if with_masking else {}
        run_dry_run(
            self.model,
            self.blank_regions_HW,
            maskings={"masking": self.masking} | further,
            methods=self.methods,
            metric=self.metric,
            target="prediction",
            metric_setting=self.metric_setting,
            tries_methods=False,
        )

    @property
    def can_share_gpu(self) -> bool:
        """False with an `answer`, Captum, Segment Anything or a plugin, whose memory is unknown."""
        components = [self.players, self.masking, self.curve_masking, self.metric]
        components += self.methods.values()
        return self.answer is None and not any(map(_needs_unknown_memory, components))

    def check_model_files(self) -> list[ModelFiles]:
        """Match the stored heatmaps with the images."""
        return list(self._heatmaps.check())

    def describe_inputs(self) -> list[str]:
        """Say how the metric reads masks and labels. Missing labels raise UsageError."""
        return describe_metric_inputs(self, self.metric, self.metric_setting)

    def iter_trial_subjects(self, settings: Settings) -> Iterator[Subject]:
        """Yield the user's methods, metric and network."""
        metrics = {self.metric_name: self.metric}
        return iter_subjects(Evaluation.read(settings), self.model, self.methods, metrics)

    def read_trial_image(self, ref: SampleRef, subject: Subject) -> TrialImage:
        """Decode an image and select its target, or raise ValueError."""
        image = self.prepare_image(ref, [], {})
        if image.regions_HW is None and subject.role == "network":
            # The driver tries the network, and must not compute the heatmap of `players.prior`.
            image = image._replace(regions_HW=self.blank_regions_HW, masking_states={})
            self.begin_masking(image, self.curve_masking)
        engine = Engine(self.model, counts_flops=False)
        (opened,) = engine.run([self._open_image(image, {})], in_flight=1)
        list(engine.run([self._open_games(image, opened)], in_flight=1))
        game = opened.games[self.curve_masking]
        return TrialImage(
            key=game.key,
            image_CHW=image.view.image_CHW.clone(),
            regions_HW=opened.session.regions_HW,
            target=game.target,
            annotations=subject.metric.read_annotations(game)
            if isinstance(subject, MetricSubject)
            else {},
        )

    @property
    def gradient_baselines(self) -> list[str]:
        """The names of the built-in methods that may use the network's gradients."""
        return list_gradient_baselines(self.methods)

    def measure_smallest_request(self) -> tuple[int, int]:
        """Return the coalitions in an average greedy step, and the tokens of the smallest one.

        Such a step tries half of the players. The tokens are counted with one player visible.
        """
        view = build_blank_view(self.model.preprocessing)
        session = ImageSession(self.model, view, self.blank_regions_HW, "")
        first_player_CN = torch.eye(self.n_players, dtype=torch.bool)[:1]
        counting = session.count_max_tokens(self.masking, first_player_CN)
        (n_tokens,) = Engine(self.model).run([counting], in_flight=1)
        return max(1, self.n_players // 2), n_tokens

    def estimate_forwards(self, requested: RequestedRows, known: Container[object]) -> int:
        """Return the expected number of forward passes for the requested rows of one image.

        They are the passes for the whole and the fully hidden image, for any heatmap from which the
        players are derived, for the methods without a known order, and for the metric.
        """
        to_search = [row_id for row_id in requested if row_id not in known]
        total = END_POINT_FORWARDS
        if to_search and not self.uses_one_masking:
            total += 1  # Each masking has its own fully hidden image.
        needs_players = len(to_search) == len(requested)  # A known row would supply them.
        if self.prior is not None and needs_players:
            total += self.prior.most_forwards(1)
        for name in _group_by_method(to_search):
            method = self.methods[name]
            if needs_players and self._is_prior(method):
                continue
            total += count_usual_forwards(method, self.n_players)

        if self._metric_repeats:
            return total + sum(map(self.estimate_metric_forwards, _group_by_method(requested)))
        n_curves = len(requested)
        if self.uses_one_masking:  # A search has already seen the curve of its own order.
            n_curves -= sum(self.methods[name].searches for name, _ in to_search)
        return total + n_curves * self.metric.forwards(self.n_players)

    def estimate_metric_forwards(self, method_name: str) -> int:
        """Return the forward passes per image that score a method, if no curve can be reused."""
        method = self.methods[method_name]
        metric_forwards = self.metric.forwards(self.n_players)
        if self._metric_repeats:  # The repeated explanations serve all objectives at once.
            return metric_forwards + self._metric_repeats * count_usual_forwards(
                method, self.n_players
            )
        return len(MetricTraits(self.metric).select_objectives(method)) * metric_forwards

    @property
    def _metric_repeats(self) -> int:
        """The number of additional times that the metric runs a method for each image."""
        return MetricTraits(self.metric).explains_again

    def open_session(self, image: PreparedImage) -> EngineCoroutine[ImageSession]:
        """Open a session for timing an image, and run the model only if the players need it."""
        if image.regions_HW is None:
            return (yield from self.predict_and_select_target(image, {}))
        return ImageSession(
            self.model, image.view, image.regions_HW, image.sample.key, image.masking_states
        )


def must_store_regions(players: Players) -> bool:
    """Check whether rows must store their players, because the image alone cannot recreate them."""
    return PlayersTraits(players).prior is not None or PlayersTraits(players).kept


def get_sample_columns(sample: Sample) -> Row:
    """Return the columns that are known as soon as a sample has been read."""
    return {"label": sample.label, "content": sample.content}


def _group_by_method(requested: RequestedRows) -> dict[str, list[Objective]]:
    """Return the requested objectives of each method, in the order of the request."""
    objectives_by_method: dict[str, list[Objective]] = {}
    for method_name, objective in requested:
        objectives_by_method.setdefault(method_name, []).append(objective)
    return objectives_by_method


def _get_members(component: object) -> tuple[str, ...]:
    """Return the extensions of the sample's files that a component reads besides the image.

    The result is empty if the component reads no such file.
    """
    return tuple(getattr(component, "members", ()))


def _needs_unknown_memory(component: object) -> bool:
    """Check whether a component, or one of its settings, runs code that is not ours."""
    if is_plugin(component) or isinstance(component, Captum | SegmentAnything | UserFunction):
        return True
    settings = getattr(component, "__dict__", {}).values()
    return any(map(_needs_unknown_memory, filter(is_dataclass, settings)))
