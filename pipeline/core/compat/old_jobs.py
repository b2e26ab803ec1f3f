"""Functions that `jobs.evaluate` and `jobs.reevaluate` have offered.

Those of `jobs.evaluate` resolve the setting `orders` themselves.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from ...curves.run import resolve_orders
from ...reevaluation.baselines import Baseline
from ...reevaluation.run import list_night_evaluations
from ...runtime import completion
from ...runtime.run.outcome import Outcome


def complete_study(study: str, settings: dict[str, Any]) -> Outcome:
    """Compute the missing rows of a study, and print the row counts."""
    return completion.complete_study(study, resolve_orders(settings))


def compute_missing_rows(
    study: str,
    settings: dict[str, Any],
    on_worklist: Any = None,
    preview: Any = None,
    on_scope: Any = None,
    curve_maskings: Sequence[Mapping[str, Any]] = (),
) -> Outcome:
    """Compute the missing rows of a study, also under further maskings."""
    further = {"curve_maskings": list(curve_maskings)} if curve_maskings else {}
    evaluation = {**resolve_orders(settings), **further}
    return completion.compute_missing_rows(study, evaluation, on_worklist, preview, on_scope)


def build_evaluation_settings(settings: dict[str, Any], baseline: Baseline) -> dict[str, Any]:
    """Return the evaluation of a baseline with one metric."""
    return list_night_evaluations(settings, baseline)[0]
