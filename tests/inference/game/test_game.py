"""Tests of one image's games: the forward passes, failures, and players built from a heatmap."""

from dataclasses import dataclass, field
from typing import ClassVar

import numpy as np
import pytest
import torch

from pixel_quorum.attribution.methods.gradcam import GradCam
from pixel_quorum.attribution.methods.random import Random
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.engine import Engine, Reply
from pixel_quorum.inference.game import Coalitions, Outputs, VariantGameQuery
from pixel_quorum.inference.game.session import ImageSession
from pixel_quorum.inference.masking import PixelMasking
from pixel_quorum.inference.masking.blur import Blur
from pixel_quorum.inference.masking.token_drop import TokenDrop
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players import View, build_blank_view
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.inference.players.regions import decode_regions, encode_regions
from pixel_quorum.models.timm import TimmModel
from pixel_quorum.studies.base.registry import build_checks, build_costs
from tests.support.one_image import (
    CONTROL,
    build_curves_work,
    compute_image_rows,
    make_image_sample,
)

pytestmark = pytest.mark.usefixtures("one_thread")


def test_full_coalition_is_evaluated_once_for_all_maskings(tiny_model, monkeypatch):
    evaluated = []

    def encode(self, model, parts, original=PixelMasking.encode):
        evaluated.extend((type(self), tuple(row)) for _, c in parts for row in c.tolist())
        return original(self, model, parts)

    monkeypatch.setattr(PixelMasking, "encode", encode)
    evaluation = build_curves_work(tiny_model, curve_masking=Blur(), methods=CONTROL)
    rows, forwards = compute_image_rows(evaluation, make_image_sample())
    assert {row["status"] for row in rows.values()} == {"ok"}
    assert [kind for kind, row in evaluated if all(row)] == [Zero]
    assert [kind for kind, row in evaluated if not any(row)] == [Zero, Blur]
    assert (
        forwards
        == 1 + 2 + 2 * 3
        == build_costs(evaluation).estimate_forwards(evaluation.expected_rows, {})
    )
    (single_masking_forwards,) = compute_image_rows(
        build_curves_work(tiny_model, methods=CONTROL), make_image_sample()
    )[1:]
    assert single_masking_forwards == 1 + 1 + 2 * 3


def test_nan_output_fails_only_its_own_image_in_a_batch(linear):
    def evaluate(image_CHW):
        view = View(image_CHW, linear.preprocessing)
        session = ImageSession(linear, view, torch.zeros(12, 12, dtype=torch.int64), "")
        try:
            _, n_classes = yield from session.evaluate_full_image(Zero(), None)
        except UsageError as error:
            return str(error)
        return n_classes

    good_CHW, engine = torch.ones(3, 12, 12), Engine(linear)
    images = [good_CHW, good_CHW * torch.nan, good_CHW]
    results = list(engine.run(map(evaluate, images), in_flight=3))
    *n_classes, message = sorted(map(str, results))
    assert n_classes == ["3", "3"]
    assert message.startswith("The model returns NaN for the unmasked image.")
    assert engine.counters.batches == 1


def count_repeated_points(rows):
    """Count the inner points of some curves that another of these curves has too."""
    points = [
        frozenset(row["order"][:step] if objective == "insertion" else row["order"][step:])
        for (_, objective), row in rows.items()
        for step in range(1, row["n_players"])
    ]
    return len(points) - len(set(points))


def test_estimated_forwards_equal_actual_forwards_and_shared_points(tiny_model):
    for curve_masking, curve_forwards in ((Zero(), 2 * 3), (Blur(), 1 + 4 * 3)):
        evaluation = build_curves_work(tiny_model, curve_masking=curve_masking)
        rows, forwards = compute_image_rows(evaluation, make_image_sample())
        assert (
            forwards + (0 if curve_masking == Zero() else count_repeated_points(rows))
            == 2 + 2 * 10 + curve_forwards
            == build_costs(evaluation).estimate_forwards(evaluation.expected_rows, {})
        )
        assert sum(row["evaluations"] for row in rows.values()) == 2 * 10


def test_stored_order_is_scored_under_new_masking_without_a_search(tiny_model):
    stored_rows, _ = compute_image_rows(build_curves_work(tiny_model), make_image_sample())
    blurred = build_curves_work(tiny_model, curve_masking=Blur())
    rescored_rows, forwards = compute_image_rows(blurred, make_image_sample(), stored_rows)
    forwards += count_repeated_points(rescored_rows)
    assert (
        forwards
        == 2 + 4 * 3
        == build_costs(blurred).estimate_forwards(blurred.expected_rows, stored_rows)
    )
    new_rows, _ = compute_image_rows(blurred, make_image_sample())
    assert rescored_rows.keys() == new_rows.keys()
    for key, row in new_rows.items():
        assert row["status"] == rescored_rows[key]["status"] == "ok"
        for column in row.keys() - {"seconds"}:
            np.testing.assert_array_equal(row[column], rescored_rows[key][column], err_msg=column)


@pytest.mark.parametrize("target", [0, 7, "label"])
def test_curves_follow_the_target_instead_of_the_prediction(tiny_model, target):
    image = make_image_sample()
    rows, _ = compute_image_rows(build_curves_work(tiny_model, target=target), image)
    _, image_CHW = build_curves_work(tiny_model).load_image(image)  # type: ignore[arg-type]
    with torch.inference_mode():
        p_K = tiny_model.module(image_CHW[None])[0].softmax(0)
        empty_K = tiny_model.module(torch.zeros_like(image_CHW)[None])[0].softmax(0)
    target_index = image.label if target == "label" else target
    for (_, objective), row in rows.items():
        assert row["target"] == target_index and row["prediction"] == int(p_K.argmax())
        first, last = (empty_K, p_K) if objective == "insertion" else (p_K, empty_K)
        ends = [float(first[target_index]), float(last[target_index])]
        np.testing.assert_allclose(row["probability"][[0, -1]], ends, rtol=1e-4)
        assert row["top1"][[0, -1]].tolist() == [
            int(x.argmax()) == target_index for x in (first, last)
        ]


def test_coroutine_cost_is_the_sum_over_its_queries(tiny_model):
    session = ImageSession(
        tiny_model, build_blank_view(tiny_model.preprocessing), torch.zeros(160, 160).long(), ""
    )
    list(Engine(tiny_model).run([session.prepare(Zero())], in_flight=1))

    def coroutine():
        query = Coalitions(torch.ones(1, 1, dtype=torch.bool))
        return [(yield query), (yield query)]

    play = session.play(coroutine(), Zero())
    next(play)
    play.send(Reply("one", 1.0, 4))
    with pytest.raises(StopIteration) as stop:
        play.send(Reply("two", 2.0, 8))
    assert stop.value.value == (["one", "two"], (3.0, 12))


def test_target_outside_model_classes_gives_failed_rows(tiny_model):
    for target, label in ((10, 3), ("label", 12)):
        rows, forwards = compute_image_rows(
            build_curves_work(tiny_model, target=target), make_image_sample(label)
        )
        assert forwards == 1 and len(rows) == 4
        for row in rows.values():
            assert row["status"] == "failed"
            assert f"Class {max(10, label)} is not one of the model's 10" in row["error"]
            assert 0 <= row["prediction"] < 10 and row["label"] == label


def test_missing_label_fails_label_target_but_records_prediction(tiny_model):
    default_rows, _ = compute_image_rows(build_curves_work(tiny_model), make_image_sample(None))
    rows, _ = compute_image_rows(
        build_curves_work(tiny_model, target="label"), make_image_sample(None)
    )
    for key, row in rows.items():
        assert row["status"] == "failed" and "no label" in row["error"]
        assert row["prediction"] == default_rows[key]["prediction"] == default_rows[key]["target"]
        assert row["label"] is None and default_rows[key]["status"] == "ok"


def test_failing_method_does_not_affect_other_methods(tiny_model):
    class Broken(Random):
        def explain(self, game):
            yield Coalitions(torch.zeros(1, game.n_players, dtype=torch.bool))
            raise RuntimeError("no order")

    rows, _ = compute_image_rows(
        build_curves_work(tiny_model, methods=CONTROL | {"broken": Broken()}), make_image_sample()
    )
    assert [row["status"] for row in rows.values()] == ["ok", "ok", "failed", "failed"]
    line = Broken.explain.__code__.co_firstlineno + 2
    message = f"RuntimeError: no order (in {__file__}, line {line})"
    assert rows["broken", "deletion"]["error"] == message


@dataclass(frozen=True, kw_only=True)
class Quantiles:
    """A plugin's players: groups of equal size, in ascending order of the prior's heatmap."""

    version: ClassVar[int] = 1
    groups: int = 5
    prior: GradCam = field(default_factory=GradCam)

    def __call__(self, view, heat_HW=None):
        rank_P = heat_HW.flatten().argsort(stable=True).argsort()
        return (rank_P * self.groups // len(rank_P)).view(heat_HW.shape)


def test_players_can_be_built_from_a_prior_heatmap(tiny_model):
    evaluation = build_curves_work(
        tiny_model, players=Quantiles(), methods=CONTROL | {"gradcam": GradCam()}
    )
    build_checks(evaluation).check_settings()
    assert build_costs(evaluation).measure_smallest_request()[0] == 2
    rows, forwards = compute_image_rows(evaluation, make_image_sample())
    forwards += count_repeated_points(rows)
    assert forwards == 1 + 1 + 1 + 4 * 4  # The full image, the prior, the empty image, curves.
    assert forwards == build_costs(evaluation).estimate_forwards(evaluation.expected_rows, {})
    for row in rows.values():
        assert row["status"] == "ok" and row["n_players"] == 5
        np.testing.assert_allclose(row["fraction"], np.arange(6) / 5, atol=1e-4)
        assert row["evaluations"] == 1  # The prior counts once, also in the row of Grad-CAM.
        assert decode_regions(row["regions"]).unique().tolist() == [0, 1, 2, 3, 4]
    gradcam_row = rows["gradcam", "insertion"]
    assert (np.diff(gradcam_row["scores"]) >= 0).all() and gradcam_row["order"][0] == 4
    grid_rows, _ = compute_image_rows(build_curves_work(tiny_model), make_image_sample())
    assert grid_rows["random", "insertion"].get("regions") is None
    assert gradcam_row["prediction"] == grid_rows["random", "insertion"]["prediction"]


def test_stored_order_is_scored_on_its_stored_regions(tiny_model):
    settings = {"players": Quantiles(), "methods": CONTROL}
    stored_rows, _ = compute_image_rows(
        build_curves_work(tiny_model, **settings), make_image_sample()
    )
    # Another device may have computed other regions.
    flipped_regions = encode_regions(
        decode_regions(stored_rows["random", "insertion"]["regions"]).flip(1)
    )
    stored_rows = {key: row | {"regions": flipped_regions} for key, row in stored_rows.items()}
    blurred = build_curves_work(tiny_model, curve_masking=Blur(), **settings)
    rescored_rows, forwards = compute_image_rows(blurred, make_image_sample(), stored_rows)
    # The prior's heatmap is not computed again.
    assert (
        forwards
        == 2 + 2 * 4
        == build_costs(blurred).estimate_forwards(blurred.expected_rows, stored_rows)
    )
    for key, row in rescored_rows.items():
        assert row["status"] == "ok" and row["regions"] == flipped_regions
        assert row["evaluations"] == stored_rows[key]["evaluations"] == 1


def test_view_recovers_pixels_from_normalised_image(tiny_model):
    pixels_HWC = np.random.default_rng(1).integers(0, 256, (160, 160, 3), dtype=np.uint8)
    mean, std = (torch.tensor(tiny_model.preprocessing[name]) for name in ("mean", "std"))
    image_CHW = ((torch.from_numpy(pixels_HWC) / 255 - mean) / std).permute(2, 0, 1)
    view = View(image_CHW, tiny_model.preprocessing)
    np.testing.assert_array_equal(view.pixels_HWC, pixels_HWC)


@pytest.fixture(scope="module")
def vit():
    return TimmModel(name="test_vit", weights="random", kwargs={"num_classes": 10}).load()


@pytest.mark.parametrize("masking", [Zero(), TokenDrop()])
def test_entropy_and_features_match_direct_forward_pass(masking, tiny_model, vit):
    model = vit if masking == TokenDrop() else tiny_model
    grid = model.module.patch_embed.grid_size[0] if model is vit else 4
    regions_HW = PatchGrid(grid=grid).cut(*model.input_hw)
    coalitions_CN = torch.rand(9, grid**2, generator=torch.Generator().manual_seed(0)) < 0.5
    coalitions_CN[4] = True

    def evaluate(seed: int, **reads):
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
    tasks = [evaluate(0, entropy=True, features=True), evaluate(1, features=True), evaluate(2)]
    results = list(engine.run(tasks, in_flight=3))
    for session, outputs in results:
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
    reads = sorted((o.entropy_C is not None, o.features_CD is not None) for _, o in results)
    assert reads == [(False, False), (False, True), (True, True)]


def test_variant_game_equals_game_with_same_players_and_masking(tiny_model):
    size, image_CHW = tiny_model.input_hw, torch.randn(3, *tiny_model.input_hw)
    view, coarse_HW = View(image_CHW, tiny_model.preprocessing), PatchGrid(grid=2).cut(*size)
    coalition_1N = torch.tensor([[True, False, False, True]])

    def evaluate(game):
        outputs = yield Coalitions(coalition_1N)
        return game.n_players, game.target, outputs.value_C, game.ends.value_C

    def run_game(regions_HW, masking, start=None):
        def task():
            session = ImageSession(tiny_model, view, regions_HW, "")
            yield from session.evaluate_full_image(masking, 3)
            game = yield from session.open_game(masking)
            result, cost = yield from session.play(start() if start else evaluate(game), masking)
            assert cost.tokens > 0
            return result

        (result,) = Engine(tiny_model).run([task()], in_flight=1)
        return result

    def run_variant(**changes):
        def start():
            return (yield VariantGameQuery(evaluate, **changes))

        return run_game(PatchGrid(grid=4).cut(*size), Zero(), start)

    direct = run_game(coarse_HW, Blur())
    variant = run_variant(cut=lambda view: coarse_HW, masking=Blur())
    assert direct[:2] == variant[:2] == (4, 3)
    torch.testing.assert_close(direct[2:], variant[2:])
