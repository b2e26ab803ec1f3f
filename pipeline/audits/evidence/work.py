"""Compute the row of one image: its evidence, its removal set and their controls."""

import math
from collections.abc import Container, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import ClassVar

from torch import Tensor

from ...attribution.methods.gradcam import GradCam
from ...attribution.methods.heatmaps import rank_players_by_heatmap
from ...core.components import get_component_name
from ...core.components.limits import Component, between, setting, up_to
from ...core.storage import RowKind
from ...core.system.devices import is_out_of_memory
from ...core.system.error_messages import format_one_line
from ...data import Sample, SampleRef
from ...data.content import PLAYERS_INPUT, add_inputs
from ...inference.engine import Task
from ...inference.game import create_sample_rng
from ...inference.game.readout import PREDICTED_CLASS
from ...inference.game.session import EngineCoroutine, ImageSession
from ...inference.masking import Masking
from ...inference.players import Players, View, build_blank_view
from ...inference.players.protocol import PlayersTraits
from ...inference.players.regions import encode_regions
from ...studies.base.work import KnownRows, RequestedRows, Row, Work
from ...studies.base.work.draws import Draw
from ..fast_copies.copies import FastCopy, ReducedPrecisionQuery
from .fills import Fills, read_visible
from .rows import AUDIT, DEFAULT_PROBABILITY_SHARE, ROW_NAME, Outcome
from .search import (
    FoundSet,
    PairedFillQuery,
    Reading,
    Rule,
    SearchCoroutine,
    SetSearch,
    to_readings,
)

SEARCH_MARGIN = 0.2
"""A search ends at the first set that suffices, which would often fail under any other fill. It
therefore aims this share of the way from the required log-odds to those of the whole image.

Evidence must keep half of the probability, because a class can come first on an almost blank image
while its probability is tiny. With two classes, every prediction has that much, so a share of the
log-odds above chance is required too. Evidence of a wrong class must reach the same output.
"""

MIN_GAIN_OVER_BLANK = 0.1
"""An image whose log-odds exceed those of a blank image by less than this has no evidence.

If the blank image gets the class under every fill, the share of the log-odds is measured from the
blank image. An image without a gain still counts in the total, so it lowers the rates of both sets.
"""


@dataclass(frozen=True, kw_only=True)
class EvidenceOptions(Component, place="evidence"):
    """The definition of evidence, and its control. conf/audit.yaml describes each setting."""

    component_id: ClassVar[str] = "pipeline.audit.work.EvidenceOptions"

    share: float | None = setting(None, between(0, 1))
    log_odds_share: float | None = setting(None, between(0, 1), later=True)
    max_size: float = setting(0.5, up_to(1))
    heatmap: bool = True
    controls: float = setting(0.1, between(0, 1))
    seed: int = 0

    def build_rule(self, whole: Reading, n_classes: int, *, is_multi_label: bool) -> Rule:
        """Return the conditions on the evidence of an image with the output `whole`.

        The log-odds are measured from those of chance, which are 0 for two classes. With hundreds
        of classes they are easy to reach, and the probability decides.
        """
        share = DEFAULT_PROBABILITY_SHARE if self.share is None else self.share
        rule = Rule(
            target=whole.prediction,
            min_probability=share * whole.probability,
            whole_log_odds=whole.log_odds,
            is_multi_label=is_multi_label,
        )
        if self.log_odds_share is None:
            return rule
        chance = 0.0 if is_multi_label else -math.log(n_classes - 1)
        return rule.raise_log_odds(chance, self.log_odds_share)


@dataclass(frozen=True, kw_only=True)
class AuditWork(Work):
    """The work that computes one row for each image.

    Attributes:
        finds_removal: Whether the removal sets are searched too.
        masking: The fill of the searches, unless the blank image already gives the class under it.
        second_masking: The fill under which the evidence is tested again.
        fast_copy: The copy that ranks the candidates, or None if the model itself ranks them.
    """

    kind: ClassVar[RowKind] = AUDIT
    finds_removal: ClassVar[bool] = True
    players: Players
    masking: Masking
    second_masking: Masking
    options: EvidenceOptions
    fast_copy: FastCopy | None = None

    @property
    def ranking(self) -> str:
        """The precision of the fast copy, or `fp32` if there is no copy."""
        return self.fast_copy.precision if self.fast_copy else "fp32"

    @property
    def expected_rows(self) -> list[tuple[str, str]]:
        """The single row of an image."""
        return [(ROW_NAME, ROW_NAME)]

    @cached_property
    def n_players(self) -> int:
        """The number of players of a blank image. For superpixels, real images differ from it."""
        return int(self.players(build_blank_view(self.model.preprocessing)).max()) + 1

    @cached_property
    def uses_heatmap(self) -> bool:
        """Whether Grad-CAM guides the searches. It is a poor guide for Vision Transformers."""
        return self.options.heatmap and self.model.transformer is None

    @cached_property
    def _fills(self) -> Fills:
        """The ways of hiding patches under which evidence is searched and then tested again."""
        return Fills(self.model, [self.masking, self.second_masking])

    def load_helper_networks(self) -> None:
        """Build the fast copy, or raise UsageError if that is impossible on this machine."""
        if self.fast_copy is not None:
            self.fast_copy.load()

    def read_sample(self, ref: SampleRef) -> Sample:
        """Read a sample with the additional files that the players need, such as a label map."""
        sample = super().read_sample(ref, tuple(PlayersTraits(self.players).members))
        read_external_file = PlayersTraits(self.players).read_external_file
        external_file = read_external_file(sample) if read_external_file else None
        return add_inputs(sample, {PLAYERS_INPUT: external_file}) if external_file else sample

    def stamp_external_inputs(self) -> list[object]:
        """Return the stamp of the players' files if there are any."""
        stamp_external_files = PlayersTraits(self.players).stamp_external_files
        stamp = stamp_external_files and stamp_external_files()
        return [stamp] if stamp else []

    def prepare_image(
        self, ref: SampleRef, requested: RequestedRows, known: KnownRows
    ) -> tuple[Sample, View, Tensor]:
        """Return the sample, its preprocessed image, and the player of each pixel."""
        view = self.read_view(ref)
        assert view.sample is not None
        return view.sample, view, self.players(view)

    def compute_rows(
        self, image: tuple[Sample, View, Tensor], requested: RequestedRows, known: KnownRows
    ) -> Task:
        """Return a coroutine that audits one image. An error gives a failed row."""
        sample, view, regions_HW = image
        session = ImageSession(self.model, view, regions_HW, sample.key)
        columns: Row = {"label": sample.label, "content": sample.content}
        try:
            results, seconds = yield from _measure_seconds(self._audit(session, sample, columns))
        except Exception as error:
            return self.build_failed_rows(sample.shard, sample.key, requested, error, **columns)
        row = self.build_row(sample.shard, sample.key, ROW_NAME, ROW_NAME)
        return [row | columns | results | {"seconds": seconds, "status": "ok"}]

    def _audit(self, session: ImageSession, sample: Sample, columns: Row) -> EngineCoroutine[Row]:
        """Classify an image and return its results. The classes are written to `columns` first."""
        prediction, n_classes = yield from session.evaluate_full_image(self.masking, None)
        label = sample.resolve_label(prediction)
        columns |= {"label": label, "prediction": prediction, "target": prediction}
        _, columns["content"] = yield from self.make_draws(
            session.view, sample, prediction, self.draws
        )
        (whole,) = to_readings(session.full_outputs)
        session.classes = (prediction, PREDICTED_CLASS)
        is_multi_label = self.model.output == "sigmoid"
        rule = self.options.build_rule(whole, n_classes, is_multi_label=is_multi_label)
        row: Row = {"n_players": len(session.share_N), "probability": whole.probability}
        if PlayersTraits(self.players).kept:  # The image alone cannot recreate these players.
            row["regions"] = encode_regions(session.regions_HW)
        if not rule.is_predicted(whole):
            return row | {"outcome": Outcome.NO_PREDICTION, "evaluations": 0}
        row |= yield from self._explain_prediction(session, rule)
        wrong_class = self._draw_wrong_class(sample.key, n_classes, [prediction, label])
        if wrong_class is not None:
            found, evaluations = yield from self._run_control(
                session, replace(rule, target=wrong_class)
            )
            row["evaluations"] += evaluations
            if found is not None:
                row |= {"wrong_class": wrong_class, "wrong_class_found": found}
        return row

    def _explain_prediction(self, session: ImageSession, rule: Rule) -> EngineCoroutine[Row]:
        """Return the columns of the evidence, of its test under a second fill, and of removal."""
        fill = yield from self._fills.choose(session, rule)
        if fill is None and (log_odds_share := self.options.log_odds_share):
            # Every blank image meets the rule, so the share is measured from the blank image.
            blank = yield from read_visible(session, self._fills.list_for(rule.target)[0], [])
            if blank.log_odds + MIN_GAIN_OVER_BLANK < rule.whole_log_odds:
                rule = rule.raise_log_odds(blank.log_odds, log_odds_share)
                fill = yield from self._fills.choose(session, rule)
        if fill is None:
            return {"outcome": Outcome.DEFAULT_CLASS, "evaluations": 0}
        heat, heatmap_error = yield from self._compute_heat(session, fill, rule.target)
        search, evidence = yield from self._find_evidence(session, fill, rule, heat)
        row: Row = {
            "masking": get_component_name(fill),
            "heatmap_error": heatmap_error,
            "outcome": Outcome.NOT_FOUND,
        }
        paired_fill = self._choose_paired_fill(fill, rule)
        row["paired_masking"] = paired_fill and get_component_name(paired_fill)
        if evidence:
            row |= {
                "outcome": Outcome.FOUND,
                "evidence": evidence.players,
                "evidence_probability": evidence.reading.probability,
            }
            row |= yield from self._test_second_fill(session, rule, fill, evidence.players)
        removal_search = search.find_removal(row.get("evidence", ()))
        if self.finds_removal and (
            removal := (yield from self._run_search(session, removal_search, fill))
        ):
            row |= {
                "removal": removal.players,
                "removal_probability": removal.reading.probability,
                "removal_prediction": None if rule.is_multi_label else removal.reading.prediction,
            }
        return row | {"guided": search.has_heatmap, "evaluations": search.evaluations}

    def _find_evidence(
        self, session: ImageSession, fill: Masking, rule: Rule, heat: list[float] | None
    ) -> EngineCoroutine[tuple[SetSearch, FoundSet | None]]:
        """Search for the evidence of the session's class, and return the search with its result."""
        n_players = len(session.share_N)
        has_fast_copy = self.fast_copy is not None and self.fast_copy.serves(fill)
        if paired_fill := self._choose_paired_fill(fill, rule):
            yield from session.prepare(paired_fill)
        if rule.has_log_odds:
            rule = rule.raise_log_odds(rule.min_log_odds, SEARCH_MARGIN)
        search = SetSearch(
            n_players, rule, heat, has_fast_copy=has_fast_copy, has_paired_fill=bool(paired_fill)
        )
        max_size = math.ceil(self.options.max_size * n_players)
        evidence = yield from self._run_search(
            session, search.find_evidence(max_size), fill, paired_fill
        )
        return search, evidence

    def _choose_paired_fill(self, fill: Masking, rule: Rule) -> Masking | None:
        """Return the other fill under which evidence must hold, if its definition has one."""
        if self.options.log_odds_share is None:
            return None
        return self._fills.choose_paired(fill, rule.target)

    def _compute_heat(
        self, session: ImageSession, fill: Masking, target: int
    ) -> EngineCoroutine[tuple[list[float] | None, str | None]]:
        """Return Grad-CAM's mean value for each player if that is usable, and its error if any."""
        if not self.uses_heatmap:
            return None, None
        try:
            heat_HW, _ = yield from session.play(
                GradCam().heat(session.view.image_CHW, target), fill
            )
            if heat_HW.min() == heat_HW.max():  # No region speaks for the class, which is no error.
                return None, None
            scores_N = rank_players_by_heatmap(heat_HW, session.regions_HW, 1).scores_N
        except Exception as error:
            if is_out_of_memory(error):  # The sets must not depend on the memory that is free.
                raise
            # A model can lack gradients or feature maps in many ways, and the search needs neither.
            return None, f"{type(error).__name__}: {format_one_line(error)}"
        assert scores_N is not None
        return scores_N.tolist(), None

    def _test_second_fill(
        self, session: ImageSession, rule: Rule, first_fill: Masking, evidence: Sequence[int]
    ) -> EngineCoroutine[Row]:
        """Return the columns that say whether the evidence holds under an unused fill, if any."""
        used_fills = [first_fill, self._choose_paired_fill(first_fill, rule)]
        fill = yield from self._fills.choose(session, rule, used_fills)
        if fill is None:
            return {}
        reading = yield from read_visible(session, fill, evidence)
        return {
            "second_masking": get_component_name(fill),
            "second_probability": reading.probability,
            "second_holds": rule.is_evidence(reading),
        }

    def list_avoided_classes(self, draw: Draw, sample: Sample, target: int) -> list[int | None]:
        """Return the classes whose evidence is sought, which are the target and any wrong class."""
        right_classes = [target, sample.resolve_label(target)]
        wrong_class = self._draw_wrong_class(sample.key, self.model.n_classes, right_classes)
        return [target] if wrong_class is None else [target, wrong_class]

    def _draw_wrong_class(
        self, key: str, n_classes: int, right_classes: Container[int | None]
    ) -> int | None:
        """Return a random wrong class if the image is in the control's sample, or else None."""
        rng = create_sample_rng(self.options.seed, key)
        if rng.random() >= self.options.controls:
            return None
        wrong_classes = [index for index in range(n_classes) if index not in right_classes]
        return int(rng.choice(wrong_classes)) if wrong_classes else None

    def _run_control(
        self, session: ImageSession, rule: Rule
    ) -> EngineCoroutine[tuple[bool | None, int]]:
        """Search for evidence of a wrong class, and return whether there is any, with the cost.

        The first value is None if the search would say nothing: the class is a default class, or a
        multi-label model predicts it too. The session is left with the wrong class as its class.
        """
        session.classes = (rule.target, PREDICTED_CLASS)
        if rule.is_multi_label:
            whole = yield from read_visible(session, self.masking, range(len(session.share_N)))
            if rule.is_predicted(whole):
                return None, 0
        fill = yield from self._fills.choose(session, rule)
        if fill is None:
            return None, 0
        heat, _ = yield from self._compute_heat(session, fill, rule.target)
        search, evidence = yield from self._find_evidence(session, fill, rule, heat)
        return evidence is not None, search.evaluations

    def _run_search(
        self,
        session: ImageSession,
        search: SearchCoroutine[FoundSet | None],
        fill: Masking,
        paired_fill: Masking | None = None,
    ) -> EngineCoroutine[FoundSet | None]:
        """Run a search, and answer each of its queries under the fill that the query asks for."""
        answer = None
        while True:
            try:
                query = search.send(answer)
            except StopIteration as stop:
                return stop.value
            if isinstance(query, PairedFillQuery):
                assert paired_fill is not None
                query, context = query.query, session.get_context(paired_fill)
            else:
                context = session.get_context(fill)
            if isinstance(query, ReducedPrecisionQuery):
                assert self.fast_copy is not None
                answer = (yield query.build_request(context, self.fast_copy)).answer
            else:
                answer = (yield query.at(context)).answer


def _measure_seconds(coroutine: EngineCoroutine[Row]) -> EngineCoroutine[tuple[Row, float]]:
    """Run a coroutine, and return its result with the device time of its requests."""
    seconds = 0.0
    try:
        request = next(coroutine)
        while True:
            try:
                reply = yield request
            except Exception as error:  # The coroutine may be able to do without this request.
                request = coroutine.throw(error)
            else:
                seconds += reply.seconds if reply else 0.0  # A wait for donors has no reply.
                request = coroutine.send(reply)
    except StopIteration as stop:
        return stop.value, seconds
