"""Functions that `jobs.evaluate` has offered, which resolve the setting `orders` themselves."""

from collections.abc import Mapping, Sequence
from typing import Any

from ...curves.run import resolve_orders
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
