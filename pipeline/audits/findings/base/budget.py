"""Run as many of a step's tests as a budget of forward passes allows.

The input of a step always lists all its tests, and the budget only chooses which rows are computed.
A larger budget therefore continues from the stored rows. A test is charged with the passes that it
asks for, even if a worker can reuse some, so the choice is the same on every cluster.
"""

import math
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Any

import pyarrow.compute as pc

from ..manifest import Manifest
from ..options import AUTO_BUDGET, NO_BUDGET
from ..rows import Group, ImageRecord
from .step_runner import StepRunner

PASSES_PER_IMAGE, MIN_PASSES = 4, 2000
MAX_SMALL_INPUT_PIXELS, MIN_SMALL_INPUT_PASSES = 128 * 128, 4500
"""The automatic budget. A small input gets a larger minimum, because its passes are cheap.

A test starts only if the remaining passes cover its largest possible cost. A confirmed finding is
always counted and weighed, so the budget can be exceeded by that work, and by the comparison of an
edge with the centre. A promising cue without its trial is a suspected risk.

The p values are corrected for all tests that an unlimited search could make, so a small budget
makes no test easier to pass. A cue that ordinary objects have too, such as a colour, must beat the
same kind of cue in the other classes. Only their screened groups enter that comparison.

The first pass, the detector, the encoders and the evidence are not counted. A stored audit of the
same model keeps a budget that is larger than the automatic budget.
"""
MAX_WAVES = 8
"""Each wave of tests is a round trip to the workers."""


def resolve_budget(
    setting: int | str, previous: Manifest, n_images: int, input_size: Sequence[int]
) -> int | None:
    """Return how many forward passes the shortcut tests may use, or None for no limit.

    `previous` is an earlier search of the same model, or is empty. `auto` keeps its budget if that
    was larger, so that a repeated command never takes results away.
    """
    if setting != AUTO_BUDGET:
        return None if setting == NO_BUDGET else int(setting)
    if previous and previous.get("budget") is None:
        return None
    is_small = math.prod(input_size[1:]) <= MAX_SMALL_INPUT_PIXELS
    minimum = MIN_SMALL_INPUT_PASSES if is_small else MIN_PASSES
    return max(minimum, PASSES_PER_IMAGE * n_images, previous.get("budget") or 0)


def rank_by_class(groups: Sequence[Group]) -> list[Group]:
    """Order image groups round-robin by class, so that every class is tested early."""
    n_seen = Counter[int]()

    def count(group: Group) -> int:
        """Count a group of images, and return its number among the groups of its class."""
        n_seen[group["predicted"]] += 1
        return n_seen[group["predicted"]]

    return sorted(groups, key=count)


@dataclass
class Budget:
    """The forward passes that the tests of a search may still use.

    Attributes:
        runner: Computes the rows. Its manifest receives `budget`, `spent` and `unreached`.
        total: The budget, or None for no limit.
        promised: The passes that are set aside to weigh the findings so far.
    """

    runner: StepRunner
    total: int | None
    spent: int = 0
    promised: int = 0

    def __post_init__(self) -> None:
        if self.total is not None:
            self.runner.manifest.update({"budget": self.total, "spent": 0, "unreached": {}})

    @property
    def left(self) -> float:
        """The forward passes that are neither spent nor reserved, or infinity without a limit."""
        return math.inf if self.total is None else self.total - self.spent - self.promised

    def run_tests(
        self,
        step: str,
        groups: Sequence[Group],
        pool: Sequence[ImageRecord],
        bound_cost: Callable[[Group], int],
        *,
        ranked: Sequence[Group] | None = None,
        allowance: Callable[[], float] = lambda: math.inf,
        usual_cost: Callable[[Group], int] | None = None,
        wave_cost: int = 0,
        **values: Any,
    ) -> None:
        """Run a step's shortcut tests in rounds, for as long as the budget of forward passes lasts.

        A test starts only if the budget covers its largest possible cost. A round is called a wave.

        Args:
            step: The name of the step.
            groups: All its tests. Without a limit, all of them run at once.
            pool: The images of other classes.
            bound_cost: Returns the most passes that a test can ask for.
            ranked: The tests that are worth running, the most urgent first. None takes `groups`.
            allowance: Returns how many more passes the step should use, so that later steps get
                their share. It is compared with the usual costs, and never stops the first test.
            usual_cost: Returns the passes that a test is expected to ask for. None takes its bound.
            wave_cost: The most passes that the tests of one wave share.
            **values: Further values of the step's input.
        """
        if self.total is None or not groups:
            self.runner.run_on_groups(step, groups, pool, **values)
            return
        step_file = self.runner.write_group_file(groups, pool, **values)
        waiting = list(groups if ranked is None else ranked)
        unreached = self.runner.manifest.setdefault("unreached", {})
        unreached[step] = [group["name"] for group in groups]
        for number in range(MAX_WAVES):
            n_allowed = _count_affordable(
                waiting, usual_cost or bound_cost, allowance() - wave_cost
            )
            n_covered = _count_affordable(waiting, bound_cost, self.left - wave_cost)
            wave = waiting[: min(n_covered, max(n_allowed, 0 if number else 1))]
            if not wave:
                break
            self.runner.run_on_images(step, [group["tried"][0] for group in wave], step_file)
            names, waiting = {group["name"] for group in wave}, waiting[len(wave) :]
            unreached[step] = [name for name in unreached[step] if name not in names]
            self.charge(step, names, wave_cost)

    def charge(self, step: str, names: Collection[str] | None = None, extra: int = 0) -> None:
        """Deduct the forward passes that a step's stored results have used from the budget.

        `names` restricts this to some groups of images, and `extra` adds passes that they share.
        """
        if self.total is None:
            return
        rows = self.runner.read_rows(step, ["shard", "key", "finding", "requested", "evaluations"])
        if names is not None:
            rows = rows.filter(pc.field("finding").isin(list(names)))
        cost = pc.sum(pc.coalesce(rows["requested"], rows["evaluations"])).as_py() or 0
        self.spent += cost + extra
        self.runner.manifest["spent"] = self.spent


def _count_affordable(groups: Sequence[Group], cost: Callable[[Group], int], passes: float) -> int:
    """Count how many tests from the start of a list fit into a number of forward passes."""
    return sum(total <= passes for total in accumulate(map(cost, groups)))
