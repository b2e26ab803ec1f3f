"""The engine: batching must not change results, and failures must stay with their task."""

from dataclasses import dataclass, field

import numpy as np
import pytest
import torch
from torch.utils.flop_counter import FlopCounterMode

from pixel_quorum.inference.acceleration import Acceleration
from pixel_quorum.inference.engine import Engine, ObjectRows, PerRowProgram, Request
from pixel_quorum.inference.engine.budget import TokenBudget
from pixel_quorum.inference.game.program import (
    CoalitionProgram,
    CoalitionRows,
    ReadoutSpec,
)
from pixel_quorum.inference.game.readout import compute_readout
from pixel_quorum.inference.masking.blur import Blur
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models import Model
from tests.support.games import prepare_masking

pytestmark = pytest.mark.usefixtures("one_thread")


def draw_images(count: int, size: int = 160) -> list[torch.Tensor]:
    generator = torch.Generator().manual_seed(0)
    return [torch.randn(3, size, size, generator=generator) for _ in range(count)]


def request_log_odds(model, masking, image_CHW, queries, classes=(3,)):
    """Request the queries in turn, and return all log-odds."""
    prepared_image = prepare_masking(model, masking, image_CHW, PatchGrid(grid=4).cut(160, 160))
    values = []
    for coalitions_CN in queries:
        rows = CoalitionRows(prepared_image, coalitions_CN, ReadoutSpec(classes))
        outputs, *_ = yield Request(CoalitionProgram(masking), rows)
        values.append(outputs.log_odds_CT)
    return torch.cat(values)


def draw_queries(seed: int) -> list[torch.Tensor]:
    generator = torch.Generator().manual_seed(seed)
    return [torch.rand(size, 16, generator=generator) < 0.5 for size in (5, 1, 9)]


@pytest.mark.thorough
def test_batching_does_not_change_results(tiny_model):
    def run(in_flight, budget):
        engine = Engine(tiny_model, tokens_per_batch=budget)
        results = {}

        def task(i, image_CHW):
            masking = Zero() if i % 2 else Blur()
            classes = (i,) if i % 3 else (i, 0)
            results[i] = yield from request_log_odds(
                tiny_model, masking, image_CHW, draw_queries(i), classes
            )

        list(engine.run((task(i, x) for i, x in enumerate(draw_images(7))), in_flight=in_flight))
        assert engine.counters.forwards == 7 * 15
        return [results[i] for i in range(7)]

    alone = run(1, 1)
    for in_flight, budget in ((7, 10_000), (3, 400)):
        for expected, actual in zip(alone, run(in_flight, budget), strict=True):
            torch.testing.assert_close(expected, actual, atol=1e-5, rtol=1e-5)


def test_full_coalition_matches_plain_forward_pass(tiny_model):
    (image_CHW,) = draw_images(1)
    all_visible = torch.ones(1, 16, dtype=torch.bool)
    (results,) = Engine(tiny_model).run(
        [request_log_odds(tiny_model, Zero(), image_CHW, [all_visible])], in_flight=1
    )
    logits = tiny_model.module(image_CHW[None])
    rest = torch.cat([logits[:, :3], logits[:, 4:]], 1).logsumexp(1)
    torch.testing.assert_close(results[0, 0], (logits[:, 3] - rest)[0], atol=1e-5, rtol=1e-5)


def test_log_odds_do_not_saturate():
    logits_BK = torch.tensor([[40.0, 0.0, 0.0], [60.0, 0.0, 0.0]])
    results = compute_readout(logits_BK, torch.tensor([[0, 0], [0, 1]]))
    assert results[0, 2] != results[1, 2]
    torch.testing.assert_close(results[1, 2], 60 - torch.tensor(2.0).log())
    assert results[:, -2].tolist() == [0, 0]  # This column is the prediction.


def test_out_of_memory_halves_the_budget_and_loses_nothing(tiny_model):
    batch_sizes = []

    class SmallMemoryMasking(Zero):
        def encode(self, model, parts):
            batch_sizes.append(sum(map(len, parts)))
            if batch_sizes[-1] > 2:
                raise torch.OutOfMemoryError("too large")
            return super().encode(model, parts)

    (image_CHW,) = draw_images(1)
    queries = draw_queries(0)
    engine = Engine(tiny_model, tokens_per_batch=10_000)
    (results,) = engine.run(
        [request_log_odds(tiny_model, SmallMemoryMasking(), image_CHW, queries)], in_flight=1
    )
    (expected,) = Engine(tiny_model).run(
        [request_log_odds(tiny_model, Zero(), image_CHW, queries)], in_flight=1
    )
    torch.testing.assert_close(results, expected, atol=1e-5, rtol=1e-5)
    assert batch_sizes == [5, 2, 2, 1, 1, 2, 2, 2, 2, 1]
    assert engine.counters.forwards == 15


def test_masking_error_reaches_only_its_own_task(tiny_model):
    class FailingMasking(Zero):
        def encode(self, model, parts):
            raise RuntimeError("kernel failed")

    def catch_error(masking, image_CHW):
        try:
            yield from request_log_odds(tiny_model, masking, image_CHW, draw_queries(0))
        except RuntimeError as error:
            return str(error)
        return "ok"

    a, b = draw_images(2)
    results = list(
        Engine(tiny_model).run(
            [catch_error(FailingMasking(), a), catch_error(Zero(), b)], in_flight=2
        )
    )
    assert sorted(results) == ["kernel failed", "ok"]


def test_counted_flops_match_pytorch_counter(tiny_model):
    (image_CHW,) = draw_images(1)
    with FlopCounterMode(display=False) as count:
        tiny_model.module(image_CHW[None])
    engine = Engine(tiny_model)
    list(
        engine.run([request_log_odds(tiny_model, Zero(), image_CHW, draw_queries(0))], in_flight=1)
    )
    assert engine.counters.flops == pytest.approx(15 * count.get_total_flops(), rel=1e-6)


@dataclass(frozen=True)
class Squares(PerRowProgram):
    """Squares numbers. At most `max_rows` rows fit into memory, and the step `fails` raises.

    A row's length is `tokens`, or its own number if `tokens` is None.
    """

    name: str = ""
    max_rows: int = 1000
    tokens: int | None = 100
    fails: str = ""
    batches: list[list[int]] = field(default_factory=list, compare=False)

    def lengths(self, model, rows):
        self._may_fail("lengths")
        return np.array(rows) if self.tokens is None else self.tokens

    def launch(self, model, pieces, count_forwards):
        rows = [row for piece in pieces for row in piece]
        self.batches.append(rows)
        if len(rows) > self.max_rows:
            raise torch.OutOfMemoryError("too large")
        self._may_fail("launch")
        count_forwards(len(rows))
        return [row**2 for row in rows]

    def answer(self, outputs, pieces):
        self._may_fail("answer")
        return super().answer(outputs, pieces)

    def _may_fail(self, step):
        if step == self.fails:
            raise RuntimeError(f"{step} failed")


def request_squares(program, *requests):
    """Make the requests in turn, and return all answers."""
    results = []
    for rows in requests:
        answer, seconds, tokens, forwards = yield Request(program, ObjectRows(rows))
        assert seconds > 0 and tokens > 0 and forwards == len(rows)
        results += answer
    return results


def test_empty_request_fails_only_its_own_task(tiny_model):
    def request_no_rows():
        try:
            yield Request(Squares(tokens=None), ObjectRows())
        except ValueError as error:
            return str(error)

    tasks = [request_squares(Squares(), [2]), request_no_rows()]
    assert set(map(str, Engine(tiny_model).run(tasks, in_flight=2))) == {
        "[4]",
        "The request has no rows. A task must request at least one row.",
    }


def test_requests_of_many_images_share_the_batches_of_a_program(tiny_model):
    program = Squares()
    engine = Engine(tiny_model, tokens_per_batch=1000)
    rows = [[10 * i + j for j in range(4)] for i in range(6)]
    tasks = [request_squares(program, request_rows, request_rows[:1]) for request_rows in rows]
    results = sorted(engine.run(tasks, in_flight=6))
    assert results == [
        [row**2 for row in (*request_rows, request_rows[0])] for request_rows in rows
    ]
    assert [len(batch) for batch in program.batches[:2]] == [10, 10]
    assert engine.counters.forwards == 6 * 5
    assert engine.counters.batches == len(program.batches) == 4  # The last image needs its own.
    assert engine.counters.tokens == 6 * 5 * 100


def test_out_of_memory_halves_the_budget_of_its_own_program_only(tiny_model):
    small, wide = Squares("small", max_rows=3), Squares("wide")
    engine = Engine(tiny_model, tokens_per_batch=1000)
    for program in (wide, small):  # Give both a budget. The small program's pool is drained first.
        list(engine.run([request_squares(program, [1])], in_flight=1))
        program.batches.clear()
    rows = [list(range(7 * i, 7 * i + 7)) for i in range(6)]
    results = list(
        engine.run(
            [
                request_squares(p, request_rows, request_rows)
                for request_rows in rows
                for p in (small, wide)
            ],
            in_flight=12,
        )
    )
    expected = [
        [row**2 for row in request_rows] * 2 for request_rows in rows for _ in (small, wide)
    ]
    assert sorted(results) == sorted(expected)  # Each row is answered exactly once.
    sizes = [len(batch) for batch in small.batches]
    assert sizes[:3] == [10, 5, 2] and max(sizes[2:]) == 2
    assert sorted({len(batch) for batch in wide.batches})[-1] == 10
    assert len(wide.batches) == -(-6 * 2 * 7 // 10)
    assert engine.counters.forwards == 2 + 2 * 6 * 2 * 7


def test_restored_budgets_try_whole_batches_again(tiny_model):
    program, engine = Squares(max_rows=2), Engine(tiny_model, tokens_per_batch=400)
    for _ in range(2):
        list(engine.run([request_squares(program, range(4))], in_flight=1))
        engine.restore_budgets()
    assert list(map(len, program.batches)) == [4, 2, 2] * 2


def test_single_row_that_exceeds_memory_raises(tiny_model):
    with pytest.raises(torch.OutOfMemoryError):
        list(Engine(tiny_model).run([request_squares(Squares(max_rows=0), [1, 2])], in_flight=1))


def test_rows_of_unequal_lengths_are_batched_apart_and_joined_in_order(tiny_model):
    program = Squares(tokens=None)
    engine = Engine(tiny_model, tokens_per_batch=6)
    requests = [[3, 1, 2, 3, 1, 1, 2], [1, 1], [2, 3]]
    results = list(engine.run([request_squares(program, rows) for rows in requests], in_flight=3))
    assert sorted(results) == sorted([row**2 for row in rows] for rows in requests)
    assert all(len(set(batch)) == 1 and sum(batch) <= 6 for batch in program.batches)
    assert [1] * 5 in program.batches  # This batch mixes two images.


@pytest.mark.parametrize("depth", [1, 2])  # A CPU runs one batch at a time, and a GPU two.
@pytest.mark.parametrize("step", ["lengths", "launch", "answer"])
def test_program_error_is_raised_once_in_each_requesting_task(tiny_model, step, depth):
    good, bad = Squares("good"), Squares("bad", fails=step)
    messages = []

    def catch_error(rows):
        try:
            yield from request_squares(bad, rows)
        except RuntimeError as error:
            messages.append(str(error))
        return (yield from request_squares(good, rows))  # The task continues after the error.

    engine = Engine(tiny_model, tokens_per_batch=400)  # A request spans several batches.
    engine._max_launched = depth
    tasks = [catch_error([1, 2, 3, 4, 5, 6]), request_squares(good, [7]), catch_error([8, 9])]
    results = list(engine.run(tasks, in_flight=3))
    assert sorted(results) == [[1, 4, 9, 16, 25, 36], [49], [64, 81]]
    assert messages == [f"{step} failed"] * 2
    rest = [5, 6] if (step, depth) == ("answer", 2) else []  # These rows were already launched.
    assert bad.batches == ([] if step == "lengths" else [[1, 2, 3, 4], [*rest, 8, 9]])


@pytest.mark.parametrize(
    ("fastest", "max_tokens", "expected"),
    [(400, None, 400), (100, None, 100), (10**6, 800, 800), (10**6, 1000, 800)],
)
def test_budget_stops_growing_when_batches_get_no_faster(fastest, max_tokens, expected):
    budget = TokenBudget(100, growing=True, max_tokens=max_tokens)
    while budget.growing:
        size = budget.tokens
        budget.record_batch(size // 2, 1e-9)  # A partial batch is ignored.
        for delay in (7, 3, 1):  # Other processes slow some batches down.
            budget.record_batch(size, delay * size / min(size, fastest))
    assert budget.tokens == expected


def test_automatic_cpu_budget_can_grow_fourfold():
    model = Model(module=torch.nn.Linear(1, 1), preprocessing={})
    automatic, fixed = (
        Engine(model, tokens_per_batch=t)._create_budget(Squares()) for t in (None, 50)
    )
    assert (automatic.growing, automatic.max_tokens) == (True, 4 * automatic.tokens)
    assert (fixed.growing, fixed.tokens) == (False, 50)


def test_only_the_coalitions_of_a_model_that_shares_passes_start_with_the_largest_batches(
    tiny_model, monkeypatch
):
    def get_tokens(program, fixed=None):
        return Engine(tiny_model, tokens_per_batch=fixed)._create_budget(program).tokens

    coalitions = CoalitionProgram(Zero())
    usual = get_tokens(coalitions)
    monkeypatch.setattr(Acceleration, "shares_passes", True)
    assert get_tokens(coalitions) == 4 * usual
    assert get_tokens(Squares()) == usual and get_tokens(coalitions, 50) == 50
