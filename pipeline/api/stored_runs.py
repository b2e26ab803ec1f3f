"""Resolve an argument that is either the result of `audit` or a run directory."""

import os
from collections.abc import Sequence

from ..audits.repair.source import FindingsSource
from ..audits.verdict.results import Verdict
from ..errors import UsageError
from .borrowing import use_pytorch_defaults
from .commands import as_list, read_setting


def locate_run(
    result: object, plugins: Sequence[str], settings: Sequence[str], *, argument: str
) -> tuple[str, list[str]]:
    """Return the run directory, and the packages that its stored settings may name.

    `argument` is the name of the caller's argument, for error messages.
    """
    allowed = [*as_list(plugins), *as_list(read_setting(settings, "plugins") or ())]
    if isinstance(result, str | os.PathLike):
        return os.fspath(result), allowed
    if not isinstance(result, Verdict):
        raise UsageError(
            f"{argument}: An object of type {type(result).__name__} is not an audit. Pass the "
            "result of pixel_quorum.audit, or its run directory."
        )
    allowed = [*result.plugins, *allowed]
    _check_same_model(result, allowed, argument)
    return result.out, allowed


@use_pytorch_defaults()
def _check_same_model(result: Verdict, plugins: Sequence[str], argument: str) -> None:
    """Raise UsageError if a later audit has put another model into the result's run directory."""
    model = FindingsSource.open(result.out, plugins).stored.evidence["model"][0].as_py()
    if model != result.model:
        raise UsageError(
            f"{argument}: It describes {result.model}, but the findings in {result.out} now belong "
            f"to {model}. Audit the model again, and pass the new result."
        )
