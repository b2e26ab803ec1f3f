"""Choose the cues that get a whole trial, if a budget does not allow a trial of every cue."""

from collections import Counter
from collections.abc import Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ....core.storage import RunDir
from ..base.budget import Budget, rank_by_class
from ..image_rows import read_step_rows
from ..manifest import Manifest, count_unreached
from ..row_views import TrialRow
from ..rows import Group, ImageRecord
from ..sampling import select_others
from .kinds import CUE_TYPES
from .result import find_strongest_trials
from .trial_images import MAX_IMAGES_OF_OTHER_CLASSES, count_test_images
from .trials import SCREENINGS, bound_trial_passes

N_SCREENED_IMAGES = SCREENINGS[-1][0]
USUAL_SCREENING_PASSES = 16
LATER_STEPS_SHARE = 0.25
"""The share of a budget that the cues leave for the edge and the concepts."""
MIN_PROMISE = 0.1
"""A cue that objects have too must exceed its effect for other classes by this much."""


def read_trials(run: RunDir, manifest: Manifest) -> pa.Table:
    """Read the results of adding candidate shortcuts, such as marks, to images of other classes.

    A group of images that got no full test contributes the results of its quick preliminary test.
    """
    trials, screenings = (read_step_rows(run, manifest, x) for x in ("trials", "screenings"))
    is_tried = pc.field("finding").isin(trials["finding"].combine_chunks())
    return pa.concat_tables([trials, screenings.filter(~is_tried)]) if len(screenings) else trials


def count_unscreened_trials(manifest: Manifest) -> int:
    """Count the shortcut tests that the budget did not reach, for the multiple-test correction."""
    return len(CUE_TYPES) * count_unreached(manifest, "screenings")


def run_trials(budget: Budget, groups: Sequence[Group], pool: Sequence[ImageRecord]) -> None:
    """Test each group's candidate shortcuts by adding them to images of other classes.

    With a budget of forward passes, all candidates are first screened on a few images, and only the
    most promising get a full test.
    """
    runner = budget.runner
    if budget.total is None:
        runner.run_on_groups("trials", groups, pool)
        return
    later_passes = LATER_STEPS_SHARE * budget.total
    n_shared = min(len(pool), MAX_IMAGES_OF_OTHER_CLASSES)

    def count_screening_allowance() -> float:
        """Return the forward passes that the quick preliminary tests may still use.

        Passes are held back for later steps, and for the full tests of the candidates so far.
        """
        screenings = runner.read_rows("screenings")
        bounds = _bound_passes_by_group(rank_candidates(groups, screenings), screenings, pool)
        return budget.left - later_passes - (sum(bounds.values()) + n_shared if bounds else 0)

    budget.run_tests(
        "screenings",
        groups,
        pool,
        lambda group: len(CUE_TYPES) * N_SCREENED_IMAGES,
        ranked=rank_by_class(groups),
        allowance=count_screening_allowance,
        usual_cost=lambda group: USUAL_SCREENING_PASSES,
        wave_cost=min(len(pool), 2 * N_SCREENED_IMAGES),
    )
    screenings = runner.read_rows("screenings")
    candidates = rank_candidates(groups, screenings)
    bounds = _bound_passes_by_group(candidates, screenings, pool)
    budget.run_tests(
        "trials",
        groups,
        pool,
        lambda group: bounds[group["name"]],
        ranked=candidates,
        allowance=lambda: budget.left - later_passes,
        wave_cost=n_shared,
    )
    unreached = set(runner.manifest.get("unreached", {}).get("trials", ()))
    runner.manifest["open_candidates"] = len(unreached.intersection(bounds))


def rank_candidates(groups: Sequence[Group], screenings: pa.Table) -> list[Group]:
    """Return the image groups whose shortcut did well in a quick test, the most promising first.

    The classes take turns, so that the many groups of one class's object cannot use up a budget.
    """
    trials = list(map(TrialRow.read, screenings.to_pylist()))
    strongest = find_strongest_trials(trials)
    promises: dict[str, float] = {}
    for trial in trials:
        if trial.distinctness is None:
            continue
        promise = min(trial.effect, 1.0)
        rivals = [
            rival.effect
            for target, rival in strongest[trial.subject].items()
            if target != trial.target
        ]
        if rivals and CUE_TYPES[trial.subject].occurs_in_objects:
            promise -= max(0.0, float(np.median(rivals)))
        promises[trial.group_name] = max(promise, promises.get(trial.group_name, 0.0))
    candidates = [group for group in groups if promises.get(group["name"], 0.0) >= MIN_PROMISE]
    return rank_by_class(sorted(candidates, key=lambda group: -round(promises[group["name"]], 2)))


def _bound_passes_by_group(
    candidates: Sequence[Group], screenings: pa.Table, pool: Sequence[ImageRecord]
) -> dict[str, int]:
    """Return the most forward passes that the full shortcut tests of each group of images can use.

    This includes the quick preliminary tests, which a full test repeats first.
    """
    n_repeated, n_cues = Counter[str](), Counter[str]()
    for trial in map(TrialRow.read, screenings.to_pylist()):
        n_repeated[trial.group_name] += trial.n_requested_passes
        n_cues[trial.group_name] += trial.distinctness is not None
    bounds = {}
    for group in candidates:
        others = select_others(pool, group["predicted"], MAX_IMAGES_OF_OTHER_CLASSES)
        each_cue = bound_trial_passes(group, count_test_images(len(others)))
        bounds[group["name"]] = n_repeated[group["name"]] + n_cues[group["name"]] * each_cue
    return bounds
