"""Images with different numbers of players share full batches, unpadded and with equal rows."""

from dataclasses import dataclass

import numpy as np
import pytest
import torch

from pixel_quorum.attribution.methods.random import Random
from pixel_quorum.attribution.methods.subset import Subset
from pixel_quorum.attribution.scores.submodular import Submodular
from pixel_quorum.attribution.searches.greedy import Greedy
from pixel_quorum.inference.engine import Engine
from pixel_quorum.inference.masking import count_image_tokens
from pixel_quorum.inference.masking.black import Black
from pixel_quorum.studies.base.registry import build_costs
from tests.support.one_image import build_curves_work, make_image_sample

pytestmark = pytest.mark.usefixtures("one_thread")


@dataclass(frozen=True, kw_only=True)
class SlantedStripes:
    """Cuts an image into 3 to 8 slanted stripes, depending on its key."""

    def __call__(self, view, heat_HW=None):
        count = 5 if view.sample is None else 3 + int(view.sample.key) % 6
        height, width = view.image_CHW.shape[1:]
        slope_HW = torch.arange(height)[:, None] + 2 * torch.arange(width)
        return slope_HW * count // (height + 2 * width)


@pytest.mark.slow
@pytest.mark.parametrize("n_images", [24, pytest.param(500, marks=pytest.mark.slow)])
def test_images_of_different_region_counts_share_full_batches(small_model, n_images):
    methods = {
        "smdl": Subset(score=Submodular(), search=Greedy()),
        "random": Random(),
    }
    evaluation = build_curves_work(
        small_model,
        players=SlantedStripes(),
        masking=Black(),
        curve_masking=Black(),
        methods=methods,
    )
    samples = [make_image_sample(key=str(i)) for i in range(n_images)]
    budget = Engine(small_model).tokens_per_batch // 4  # This fits as many rows as at 160 x 160.

    def compute_rows(in_flight):
        engine = Engine(small_model, tokens_per_batch=budget)
        prepared_images = (
            evaluation.prepare_image(s, evaluation.expected_rows, {}) for s in samples
        )
        tasks = (evaluation.compute_rows(r, evaluation.expected_rows, {}) for r in prepared_images)
        all_rows = [row for rows in engine.run(tasks, in_flight=in_flight) for row in rows]
        return {(r["key"], r["method"], r["objective"]): r for r in all_rows}, engine.counters

    engine = Engine(small_model, tokens_per_batch=budget)
    batched, counters = compute_rows(
        engine.choose_images_in_flight(*build_costs(evaluation).measure_smallest_request())
    )
    unbatched, unbatched_counters = compute_rows(1)
    assert {r["n_players"] for r in batched.values()} == set(range(3, 9))
    assert counters.forwards == unbatched_counters.forwards
    assert counters.tokens == counters.forwards * count_image_tokens(small_model)  # No padding.
    rows_per_batch = budget // count_image_tokens(small_model)
    fill = counters.forwards / (counters.batches * rows_per_batch)
    print(f"{n_images} images: {counters.forwards} forwards, batches {100 * fill:.0f} % full")
    assert fill >= 0.8
    for key, row in batched.items():
        assert row["status"] == "ok" and row["order"] == unbatched[key]["order"]
        np.testing.assert_allclose(row["probability"], unbatched[key]["probability"], atol=1e-6)
