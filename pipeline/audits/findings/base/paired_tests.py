"""Run, estimate and correct the tests that compare edited images with their controls.

Contexts, concepts, the edge and the kinds of plugins only plan and build their pairs. The cues keep
their trials, whose stored rows lack the log-odds of each image.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import zip_longest
from typing import Any

from ....inference.game.session import EngineCoroutine
from ..editing.class_probe import ClassProbe
from ..editing.edits import ImagePair
from ..effects.paired import TESTS, Effect, correct_p_values, estimate_effect
from ..rows import FAMILYWISE_ALPHA
from ..shortcut import Outcomes, Row, Shortcut


def run_paired_tests(
    probe: ClassProbe,
    planned: Sequence[Row],
    build_pairs: Callable[[Sequence[Row]], Iterator[ImagePair]],
) -> EngineCoroutine[list[dict[str, Any]]]:
    """Build and classify the planned pairs of edited and control images, test by test.

    The result is the planned entries of `PAIR_TYPE` with their outcomes. If a test stops early
    because its edit changes too few predictions, its remaining entries get no outcome.
    """
    pairs: list[dict[str, Any]] = []
    for test in TESTS:
        entries = [entry for entry in planned if entry["test"] == test]
        outcomes = yield from probe.run_test(test, build_pairs(entries), len(entries))
        pairs += [
            {**entry, **outcome} for entry, outcome in zip_longest(entries, outcomes, fillvalue={})
        ]
    return pairs


@dataclass(frozen=True, kw_only=True)
class PairedShortcut(Shortcut):
    """A suspected shortcut that is tested by comparing predictions on edited and control images.

    Attributes:
        p_values: The p value of each test, corrected for all tests of the search.
        unfinished_tests: The tests that have stopped as futile, or that have not run yet.
        is_postponed: Whether it is the object, and its tests therefore run after the verdict.
    """

    p_values: Mapping[str, float] = field(default_factory=dict)
    unfinished_tests: frozenset[str] = frozenset()
    is_postponed: bool = False

    @cached_property
    def effects(self) -> dict[str, Effect]:
        """The effect of each edit relative to its control images, by the name of the test.

        Only the `TESTS` that had enough images are included.
        """
        return {
            test: estimate_effect(test, pairs, self.confidence)
            for test in TESTS
            if (pairs := self._select_pairs(test))
        }

    @property
    def significant_effects(self) -> list[Effect]:
        """The effects of the edits that change the log-odds significantly, and predictions too."""
        return [
            effect
            for test, effect in self.effects.items()
            if self.p_values[test] <= FAMILYWISE_ALPHA and effect.changes_predictions
        ]

    def _select_pairs(self, test: str) -> list[Row]:
        """Return the stored results of one test, one for each edited image and its control."""
        return [pair for pair in self.row["pairs"] if pair["test"] == test]

    def _list_outcomes(self, tests: Iterable[str]) -> Outcomes:
        """List, by test, whether each edited image and its control get the shortcut's class."""
        return {
            test: [(pair["hit"], pair["hit_control"]) for pair in self._select_pairs(test)]
            for test in tests
        }


def count_hypothesis_tests(shortcuts: Iterable[PairedShortcut]) -> int:
    """Count the hypothesis tests, finished or not, that the p values must be corrected for."""
    return sum(len(entry.unfinished_tests.union(entry.effects)) for entry in shortcuts)


def add_p_values[Paired: PairedShortcut](shortcuts: Sequence[Paired], n_tests: int) -> list[Paired]:
    """Return the shortcuts with p values that are corrected for multiple testing.

    The correction covers all `n_tests` planned tests, and a test that stopped early gets the value
    1. Tests that are postponed until after the verdict count too, but their results do not loosen
    the correction of the other tests. The verdict is thus the same before and after they have run.
    """
    finished = {
        (index, test): effect.p_value
        for index, shortcut in enumerate(shortcuts)
        for test, effect in shortcut.effects.items()
        if test not in shortcut.unfinished_tests
    }
    deciding = {key: value for key, value in finished.items() if not shortcuts[key[0]].is_postponed}
    corrected: dict[tuple[int, str], float] = {}
    for tests in (finished, deciding):
        corrected |= zip(tests, correct_p_values(list(tests.values()), n_tests), strict=True)
    return [
        replace(entry, p_values={test: corrected.get((index, test), 1.0) for test in entry.effects})
        for index, entry in enumerate(shortcuts)
    ]
