"""Tests of one image's games: the forward passes, failures, and players built from a heatmap."""

from dataclasses import dataclass, field
from functools import partial
from typing import ClassVar

import numpy as np
import pytest
import torch

from pipeline.engine import Engine, Reply
from pipeline.errors import UsageError
from pipeline.evaluation.dry_run import RandomOutputs
from pipeline.fast_copies import attach_fast_copy
from pipeline.game import Coalitions, Outputs, VariantGameQuery
from pipeline.game.program import CoalitionProgram
from pipeline.game.session import ImageSession
from pipeline.masking import PixelMasking
from pipeline.masking.blur import Blur
from pipeline.masking.token_drop import TokenDrop
from pipeline.masking.zero import Zero
from pipeline.methods.gradcam import GradCam
from pipeline.methods.random import Random
from pipeline.models.timm import TimmModel
from pipeline.players import View, build_blank_view
from pipeline.players.patch_grid import PatchGrid
from pipeline.players.png import decode_regions, encode_regions
from tests.support.one_image import CONTROL, rows_of, sample, work

pytestmark = pytest.mark.usefixtures("one_thread")


def test_the_full_coalition_is_evaluated_once_whatever_the_maskings(tiny_model, monkeypatch):
    asked = []

    def encode(self, model, parts, real=PixelMasking.encode):
        asked.extend((type(self), tuple(row)) for _, c in parts for row in c.tolist())
        return real(self, model, parts)

    monkeypatch.setattr(PixelMasking, "encode", encode)
    two = work(tiny_model, curve_masking=Blur(), methods=CONTROL)
    rows, forwards = rows_of(two, sample())
    assert {row["status"] for row in rows.values()} == {"ok"}
    assert [kind for kind, row in asked if all(row)] == [Zero]
    assert [kind for kind, row in asked if not any(row)] == [Zero, Blur]
    assert forwards == 1 + 2 + 2 * 3 == two.estimate_forwards(two.expected_rows, {})
    (one_only,) = rows_of(work(tiny_model, methods=CONTROL), sample())[1:]
    assert one_only == 1 + 1 + 2 * 3


def test_an_image_without_a_value_leaves_its_neighbours_in_the_batch_alone(linear):
    def meeting(image_CHW):
        view = View(image_CHW, linear.preprocessing)
        session = ImageSession(linear, view, torch.zeros(12, 12, dtype=torch.int64), "")
        try:
            _, n_classes = yield from session.evaluate_full_image(Zero(), None)
        except UsageError as error:
            return str(error)
        return n_classes

    good_CHW, engine = torch.ones(3, 12, 12), Engine(linear)
    images = [good_CHW, good_CHW * torch.nan, good_CHW]
    found = list(engine.run(map(meeting, images), in_flight=3))
    *n_classes, message = sorted(map(str, found))
    assert n_classes == ["3", "3"]
    assert message.startswith("The model returns NaN for the unmasked image.")
    assert engine.counters.batches == 1


def test_only_a_model_s_own_games_are_verified(linear):
    def opened(answering):
        view = View(torch.ones(3, 12, 12), linear.preprocessing)
        session = ImageSession(attach_fast_copy(linear, "bf16", Zero()), view, None, "")
        session.program_factory = answering
        yield from session.evaluate_full_image(Zero(), None)
        return (yield from session.open_game(Zero())).verified

    guesses = partial(RandomOutputs, rng=np.random.default_rng(0))
    for answering, verified in ((CoalitionProgram, True), (guesses, False)):
        assert list(Engine(linear).run([opened(answering)], in_flight=1)) == [verified]


def test_what_is_planned_is_what_is_spent(tiny_model):
    for curve_masking, judged in ((Zero(), 2 * 3), (Blur(), 1 + 4 * 3)):
        all_rows = work(tiny_model, curve_masking=curve_masking)
        rows, forwards = rows_of(all_rows, sample())
        assert (
            forwards
            == 2 + 2 * 10 + judged
            == all_rows.estimate_forwards(all_rows.expected_rows, {})
        )
        assert sum(row["evaluations"] for row in rows.values()) == 2 * 10


def test_an_order_is_judged_under_another_masking_without_a_search(tiny_model):
    known, _ = rows_of(work(tiny_model), sample())
    blurred = work(tiny_model, curve_masking=Blur())
    again, forwards = rows_of(blurred, sample(), known)
    assert (
        forwards == 2 + 4 * 3 == blurred.estimate_forwards(blurred.expected_rows, known)
    )  # no search
    anew, _ = rows_of(blurred, sample())
    assert again.keys() == anew.keys()
    for place, row in anew.items():
        assert row["status"] == again[place]["status"] == "ok"
        for column in row.keys() - {"seconds"}:
            np.testing.assert_array_equal(row[column], again[place][column], err_msg=column)


@pytest.mark.parametrize("target", [0, 7, "label"])
def test_curves_are_of_the_class_explained_whatever_is_predicted(tiny_model, target):
    image = sample()
    rows, _ = rows_of(work(tiny_model, target=target), image)
    _, image_CHW = work(tiny_model).load_image(image)  # type: ignore[arg-type]
    with torch.inference_mode():
        p_K = tiny_model.module(image_CHW[None])[0].softmax(0)
        empty_K = tiny_model.module(torch.zeros_like(image_CHW)[None])[0].softmax(0)
    explained = image.label if target == "label" else target
    for (_, objective), row in rows.items():
        assert row["target"] == explained and row["prediction"] == int(p_K.argmax())
        first, last = (empty_K, p_K) if objective == "insertion" else (p_K, empty_K)
        ends = [float(first[explained]), float(last[explained])]
        np.testing.assert_allclose(row["probability"][[0, -1]], ends, rtol=1e-4)
        assert row["top1"][[0, -1]].tolist() == [
            int(x.argmax()) == explained for x in (first, last)
        ]


def test_a_coroutine_s_bill_is_that_of_all_its_questions(tiny_model):
    session = ImageSession(
        tiny_model, build_blank_view(tiny_model.preprocessing), torch.zeros(160, 160).long(), ""
    )
    list(Engine(tiny_model).run([session.prepare(Zero())], in_flight=1))

    def coroutine():
        everyone = Coalitions(torch.ones(1, 1, dtype=torch.bool))
        return [(yield everyone), (yield everyone)]

    play = session.play(coroutine(), Zero())
    next(play)
    play.send(Reply("one", 1.0, 4))
    with pytest.raises(StopIteration) as stop:
        play.send(Reply("two", 2.0, 8))
    assert stop.value.value == (["one", "two"], (3.0, 12))


def test_a_class_that_the_model_lacks_is_a_failed_row(tiny_model):
    for target, label in ((10, 3), ("label", 12)):
        rows, forwards = rows_of(work(tiny_model, target=target), sample(label))
        assert forwards == 1 and len(rows) == 4
        for row in rows.values():
            assert row["status"] == "failed"
            assert f"Class {max(10, label)} is not one of the model's 10" in row["error"]
            assert 0 <= row["prediction"] < 10 and row["label"] == label


def test_a_label_that_is_missing_leaves_the_prediction(tiny_model):
    plain, _ = rows_of(work(tiny_model), sample(None))
    rows, _ = rows_of(work(tiny_model, target="label"), sample(None))
    for place, row in rows.items():
        assert row["status"] == "failed" and "no label" in row["error"]
        assert row["prediction"] == plain[place]["prediction"] == plain[place]["target"]
        assert row["label"] is None and plain[place]["status"] == "ok"


def test_a_method_that_fails_fails_alone(tiny_model):
    class Broken(Random):
        def explain(self, game):
            yield Coalitions(torch.zeros(1, game.n_players, dtype=torch.bool))
            raise RuntimeError("no order")

    rows, _ = rows_of(work(tiny_model, methods=CONTROL | {"broken": Broken()}), sample())
    assert [row["status"] for row in rows.values()] == ["ok", "ok", "failed", "failed"]
    assert rows["broken", "deletion"]["error"] == "RuntimeError: no order"


@dataclass(frozen=True, kw_only=True)
class Quantiles:
    """Players of one's own: as many pixels each, from the coldest to the hottest."""

    version: ClassVar[int] = 1
    groups: int = 5
    prior: GradCam = field(default_factory=GradCam)

    def __call__(self, view, heat_HW=None):
        place_P = heat_HW.flatten().argsort(stable=True).argsort()
        return (place_P * self.groups // len(place_P)).view(heat_HW.shape)


def test_players_may_be_cut_by_the_heat_of_a_method(tiny_model):
    groups = work(tiny_model, players=Quantiles(), methods=CONTROL | {"gradcam": GradCam()})
    groups.check_settings()
    assert groups.measure_smallest_request()[0] == 2
    rows, forwards = rows_of(groups, sample())
    assert forwards == 1 + 1 + 1 + 4 * 4  # The full image, the prior, the empty image, curves.
    assert forwards == groups.estimate_forwards(groups.expected_rows, {})
    for row in rows.values():
        assert row["status"] == "ok" and row["n_players"] == 5
        np.testing.assert_allclose(row["fraction"], np.arange(6) / 5, atol=1e-4)
        assert row["evaluations"] == 1  # The prior counts once, also in the row of Grad-CAM.
        assert decode_regions(row["regions"]).unique().tolist() == [0, 1, 2, 3, 4]
    heat = rows["gradcam", "insertion"]
    assert (np.diff(heat["scores"]) >= 0).all() and heat["order"][0] == 4
    whole, _ = rows_of(work(tiny_model), sample())
    assert whole["random", "insertion"].get("regions") is None
    assert heat["prediction"] == whole["random", "insertion"]["prediction"]


def test_an_order_is_judged_on_the_players_that_it_was_found_for(tiny_model):
    settings = {"players": Quantiles(), "methods": CONTROL}
    known, _ = rows_of(work(tiny_model, **settings), sample())
    other = encode_regions(
        decode_regions(known["random", "insertion"]["regions"]).flip(1)
    )  # as another device's
    known = {place: row | {"regions": other} for place, row in known.items()}
    blurred = work(tiny_model, curve_masking=Blur(), **settings)
    again, forwards = rows_of(blurred, sample(), known)
    assert (
        forwards == 2 + 2 * 4 == blurred.estimate_forwards(blurred.expected_rows, known)
    )  # heat is not asked for
    for place, row in again.items():
        assert row["status"] == "ok" and row["regions"] == other
        assert row["evaluations"] == known[place]["evaluations"] == 1


def test_a_view_shows_the_pixels_that_the_model_is_given(tiny_model):
    pixels_HWC = np.random.default_rng(1).integers(0, 256, (160, 160, 3), dtype=np.uint8)
    mean, std = (torch.tensor(tiny_model.preprocessing[name]) for name in ("mean", "std"))
    image_CHW = ((torch.from_numpy(pixels_HWC) / 255 - mean) / std).permute(2, 0, 1)
    view = View(image_CHW, tiny_model.preprocessing)
    np.testing.assert_array_equal(view.pixels_HWC, pixels_HWC)


@pytest.fixture(scope="module")
def vit():
    return TimmModel(name="test_vit", weights="random", kwargs={"num_classes": 10}).load()


@pytest.mark.parametrize("masking", [Zero(), TokenDrop()])
def test_entropy_and_features_are_those_of_the_plain_model(masking, tiny_model, vit):
    model = vit if masking == TokenDrop() else tiny_model
    grid = model.module.patch_embed.grid_size[0] if model is vit else 4
    regions_HW = PatchGrid(grid=grid).cut(*model.input_hw)
    coalitions_CN = torch.rand(9, grid**2, generator=torch.Generator().manual_seed(0)) < 0.5
    coalitions_CN[4] = True

    def asks(seed: int, **reads):
        generator = torch.Generator().manual_seed(seed)
        image_CHW = torch.randn(3, *model.input_hw, generator=generator)
        session = ImageSession(model, View(image_CHW, model.preprocessing), regions_HW, "")
        yield from session.evaluate_full_image(masking, None)

        def coroutine():
            together, alone = (yield Coalitions(coalitions_CN, **reads)), []
            for row_1N in coalitions_CN.split(1):
                alone.append((yield Coalitions(row_1N)))
            return together, Outputs.cat(alone)

        (outputs, alone), _ = yield from session.play(coroutine(), masking)
        torch.testing.assert_close(outputs.log_odds_CT, alone.log_odds_CT, atol=1e-4, rtol=1e-4)
        return session, outputs

    engine = Engine(model, tokens_per_batch=10_000)
    tasks = [asks(0, entropy=True, features=True), asks(1, features=True), asks(2)]
    found = list(engine.run(tasks, in_flight=3))
    for session, outputs in found:
        with torch.inference_mode():
            features_D = model.encode(session.view.image_CHW[None])[0]
            log_p_K = model.module(session.view.image_CHW[None])[0].log_softmax(0)
        if outputs.features_CD is not None:
            torch.testing.assert_close(outputs.features_CD[4], features_D, atol=1e-4, rtol=1e-4)
            with torch.inference_mode():
                logits_CK = model.classify(outputs.features_CD)
            assert torch.equal(logits_CK.argmax(1), outputs.prediction_C)
        if outputs.entropy_C is not None:
            entropy = -(log_p_K.exp() * log_p_K).sum()
            torch.testing.assert_close(outputs.entropy_C[4], entropy, atol=1e-4, rtol=1e-4)
            assert outputs.entropy_C.shape == (9,)
    reads = sorted((o.entropy_C is not None, o.features_CD is not None) for _, o in found)
    assert reads == [(False, False), (False, True), (True, True)]


def test_a_coroutine_may_play_elsewhere(tiny_model):
    """Other players, another masking: as if the image's own game were that one."""
    size, images = tiny_model.input_hw, torch.randn(3, *tiny_model.input_hw)
    view, coarse_HW = View(images, tiny_model.preprocessing), PatchGrid(grid=2).cut(*size)
    one_CN = torch.tensor([[True, False, False, True]])

    def asks(game):
        shown = yield Coalitions(one_CN)
        return game.n_players, game.target, shown.value_C, game.ends.value_C

    def found(regions_HW, masking, ask=None):
        def task():
            session = ImageSession(tiny_model, view, regions_HW, "")
            yield from session.evaluate_full_image(masking, 3)
            game = yield from session.open_game(masking)
            played, bill = yield from session.play(ask() if ask else asks(game), masking)
            assert bill.tokens > 0
            return played

        (played,) = Engine(tiny_model).run([task()], in_flight=1)
        return played

    def visits(**where):
        def ask():
            return (yield VariantGameQuery(asks, **where))

        return found(PatchGrid(grid=4).cut(*size), Zero(), ask)

    own = found(coarse_HW, Blur())
    there = visits(cut=lambda view: coarse_HW, masking=Blur())
    assert own[:2] == there[:2] == (4, 3)
    torch.testing.assert_close(own[2:], there[2:])
