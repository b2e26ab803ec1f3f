"""Settle `engine.ranking` for an audit's search for evidence, before any worker computes a row.

The driver replaces the setting with its result, such as `int8`. The workers receive these settings
and store them with their rows, so the rows themselves are the record from which a later command
continues.
"""

import sys
from collections.abc import Callable, Mapping
from typing import Any

from ...core.storage import RunDir
from ...core.storage.writer import recover_staging
from ...studies.base.registry import CompletedSettings, build_costs, build_work
from ..fast_copies import FAST_PRECISIONS, Choice, choose_ranking_precision, is_worth_a_copy
from .work import AuditWork


def complete_settings(
    run: RunDir, settings: Mapping[str, Any], work: AuditWork, list_devices: Callable[[], set[str]]
) -> CompletedSettings:
    """Return the work and its settings with the chosen precision as `engine.ranking`."""
    precision, message = choose_ranking(run, settings, work, list_devices)
    settings = {**settings, "engine": {**settings["engine"], "ranking": precision}}
    if precision == work.ranking:
        return CompletedSettings(work, settings, precision, message)
    rebuilt = build_work(work.kind.study, settings, model=work.model)
    return CompletedSettings(rebuilt, settings, precision, message)


def choose_ranking(
    run: RunDir, settings: Mapping[str, Any], work: AuditWork, list_devices: Callable[[], set[str]]
) -> Choice:
    """Decide in which arithmetic a search for evidence ranks its candidates.

    A run directory with rows of this model continues as it began, unless the settings name another
    precision. Otherwise a requested copy is tried, which converts the model and fills the cache.

    The caller must hold the lock, and `work` has the model on the CPU. `list_devices` is called
    only before a trial. The message of the result is empty if there is nothing to tell.
    """
    requested = settings["engine"].get("ranking")
    if requested in (None, "fp32"):
        return Choice("fp32", "")
    stored = _read_stored_precisions(run, settings.get("masking"), work)
    for precision in FAST_PRECISIONS:
        if precision in stored and requested in ("auto", precision):
            message = f"Candidates are ranked in {precision}, as in the stored rows."
            return Choice(precision, message)

    if requested == "auto":  # All slices together must repay converting the model.
        forwards_per_image = build_costs(work).estimate_forwards(work.expected_rows, ())
        n_forwards = work.data.count_selected() * forwards_per_image
        if not is_worth_a_copy(work.model, n_forwards):
            return Choice("fp32", "")
    if requested == "auto" and "fp32" in stored:
        return Choice(
            "fp32",
            "Candidates are ranked in fp32, as in the stored rows. A new run directory can use "
            "faster arithmetic.",
        )
    devices = list_devices()
    if requested == "auto" and len(devices) > 1:
        return Choice("fp32", "Candidates are ranked in fp32, because CPUs and GPUs share the run.")
    print("Preparing a fast copy of the model ...", file=sys.stderr, flush=True)
    return choose_ranking_precision(work.model, work.masking, requested, for_gpu="gpu" in devices)


def _read_stored_precisions(
    run: RunDir, masking: Mapping[str, Any] | None, work: AuditWork
) -> set[str]:
    """Return the ranking precisions of the stored rows with this model and kind of masking."""
    recover_staging(run)
    return {
        stored.ranking
        for stored in run.read_stored_settings()
        if stored.weights_hash == work.model.weights_hash
        and _drops_tokens(stored.masking) == _drops_tokens(masking)
    }


def _drops_tokens(masking: Mapping[str, Any] | None) -> bool:
    """Return whether the masking is `token_drop`, which needs a copy of its own."""
    return str((masking or {}).get("_target_")).endswith(".TokenDrop")
