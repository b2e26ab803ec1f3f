"""Images with different numbers of players share full batches, unpadded and with equal rows."""

from dataclasses import dataclass

import numpy as np
import pytest
import torch

from pipeline.engine import Engine
from pipeline.masking import count_image_tokens
from pipeline.masking.black import Black
from pipeline.methods.random import Random
from pipeline.methods.subset import Subset
from pipeline.scores.submodular import Submodular
from pipeline.searches.greedy import Greedy
from tests.game.test_game import sample, work

pytestmark = pytest.mark.usefixtures("one_thread")


@dataclass(frozen=True, kw_only=True)
class Slanted:
    """Between 3 and 8 slanted stripes, as the image's key says."""

    def __call__(self, view, heat_HW=None):
        count = 5 if view.sample is None else 3 + int(view.sample.key) % 6
        height, width = view.image_CHW.shape[1:]
        slope_HW = torch.arange(height)[:, None] + 2 * torch.arange(width)
        return slope_HW * count // (height + 2 * width)


@pytest.mark.parametrize("images", [24, pytest.param(500, marks=pytest.mark.slow)])
def test_images_of_different_region_counts_share_full_batches(small_model, images):
    methods = {
        "smdl": Subset(score=Submodular(), search=Greedy()),
        "random": Random(),
    }
    ragged = work(
        small_model, players=Slanted(), masking=Black(), curve_masking=Black(), methods=methods
    )
    samples = [sample(key=str(i)) for i in range(images)]
    budget = Engine(small_model).tokens_per_batch // 4  # as many rows as at 160 x 160

    def rows(in_flight):
        engine = Engine(small_model, tokens_per_batch=budget)
        ready = (ragged.prepare_image(s, ragged.expected_rows, {}) for s in samples)
        tasks = (ragged.compute_rows(r, ragged.expected_rows, {}) for r in ready)
        found = [row for rows in engine.run(tasks, in_flight=in_flight) for row in rows]
        return {(r["key"], r["method"], r["objective"]): r for r in found}, engine.counters

    engine = Engine(small_model, tokens_per_batch=budget)
    together, spent = rows(engine.choose_images_in_flight(*ragged.measure_smallest_request()))
    alone, spent_alone = rows(1)
    assert {r["n_players"] for r in together.values()} == set(range(3, 9))
    assert spent.forwards == spent_alone.forwards
    assert spent.tokens == spent.forwards * count_image_tokens(small_model)  # nothing is padded
    room = budget // count_image_tokens(small_model)
    fill = spent.forwards / (spent.batches * room)
    print(f"{images} images: {spent.forwards} forwards, batches {100 * fill:.0f} % full")
    assert fill >= 0.8
    for place, row in together.items():
        assert row["status"] == "ok" and row["order"].tolist() == alone[place]["order"].tolist()
        np.testing.assert_allclose(row["probability"], alone[place]["probability"], atol=1e-6)
