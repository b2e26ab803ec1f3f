"""Turn the repeated tests of a baseline's findings into the quantities that are tested.

The effect of a shortcut in one pair is 1 if only the edited image gets the class, -1 if only its
control does, and otherwise 0. The quantity `shortcut` is the growth of this effect, pair by pair.
It is measured from the baseline, or from an earlier checkpoint in which the shortcut was weaker.
A broken checkpoint does not count, because a model that recognises nothing has no shortcut either.
"""

import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from ..analysis.statistics.intervals import compute_difference_interval
from ..audits.repair.measure import CHANGE_RANGE, describe_edit
from ..audits.repair.retests import (
    Checkpoint,
    Reference,
    get_finding_key,
    read_checkpoints,
)
from .verdicts import Quantity

Pairs = Sequence[Sequence[bool]]
"""Whether the edited image and the control of each pair get the class."""


@dataclass(frozen=True)
class ShortcutCheck:
    """The growth of each of a baseline's shortcuts in each test, and a note on each test."""

    quantities: list[Quantity] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


def check_shortcuts(
    out: str,
    reference: Reference,
    checkpoint: Checkpoint,
    tolerance: float,
    confidence: float,
    is_healthy: Callable[[Checkpoint, int], bool],
) -> ShortcutCheck:
    """Compare the outcomes of a checkpoint with those of the baseline.

    `out` holds the earlier checkpoints, and `confidence` is the level at which a shortcut counts as
    weaker in one of them. `is_healthy` takes an earlier checkpoint and the class of a finding, and
    returns whether the checkpoint has kept its accuracy.
    """
    earlier = [
        entry
        for entry in read_checkpoints(out)
        if entry.baseline == checkpoint.baseline and entry.weights != checkpoint.weights
    ]
    check = ShortcutCheck()
    for source, finding in reference.list_findings():
        key = get_finding_key(finding)
        class_name = source.stored.quote_class(finding.target)
        original = finding.outcomes
        for test in original:
            now = checkpoint.outcomes[key].get(test, ())
            before = reference.checkpoint.outcomes.get(key, original).get(test, original[test])
            if len(now) != len(before):
                check.warnings.append(
                    f"warning: {finding.id} was not tested, because its images have changed. Run "
                    f"`pixel-quorum findings out={shlex.quote(source.run.out)}` again."
                )
                check.quantities.append(_build_quantity(finding.id, test, np.zeros(0), tolerance))
                continue
            against = "the baseline"
            for weaker in _list_weaker_checkpoints(earlier, key, test, before, confidence):
                if is_healthy(weaker, finding.target):
                    before = weaker.outcomes[key][test]
                    against = f"the earlier checkpoint {weaker.model} ({weaker.weights})"
                    break
            before_n, now_n = _compute_effects(test, before), _compute_effects(test, now)
            quantity = _build_quantity(finding.id, test, now_n - before_n, tolerance)
            gaps = float(before_n.mean()), float(now_n.mean())
            check.quantities.append(replace(quantity, metric_values=gaps))
            (hits, control_hits), (old_hits, old_control_hits) = np.sum([now, before], axis=1)
            check.notes.append(
                f"{finding.id}: When {describe_edit(finding, test)}, {hits} of {len(now)} images "
                f"are classified as {class_name}, against {old_hits} with "
                f"{against}. For the control, the numbers are {control_hits} and "
                f"{old_control_hits}. The control is {finding.wording.controls[test]}."
            )
    return check


def _compute_effects(test: str, pairs: Pairs) -> np.ndarray:
    """Return the effect in each pair, signed so that reliance on the shortcut is positive."""
    hit_n, control_hit_n = np.array(pairs, float).T
    return control_hit_n - hit_n if test == "removed" else hit_n - control_hit_n


def _list_weaker_checkpoints(
    checkpoints: Sequence[Checkpoint], key: str, test: str, baseline: Pairs, confidence: float
) -> list[Checkpoint]:
    """Return the checkpoints whose effect is significantly below `baseline`, the smallest first."""
    weaker: list[tuple[float, Checkpoint]] = []
    for checkpoint in checkpoints:
        pairs = checkpoint.outcomes.get(key, {}).get(test, ())
        if len(pairs) == len(baseline):
            growth_n = _compute_effects(test, pairs) - _compute_effects(test, baseline)
            _, high = compute_difference_interval(
                growth_n, confidence=confidence, within=CHANGE_RANGE
            )
            if high < 0:
                weaker.append((growth_n.mean(), checkpoint))
    return [checkpoint for _, checkpoint in sorted(weaker, key=lambda entry: entry[0])]


def _build_quantity(finding_id: str, test: str, growth_n: np.ndarray, tolerance: float) -> Quantity:
    """Return the quantity of one test of a finding."""
    return Quantity(
        kind="shortcut",
        subject=f"{finding_id}, {test}",
        tolerance=tolerance,
        values_n=growth_n,
        within=CHANGE_RANGE,
        has_fixed_size=True,
    )
