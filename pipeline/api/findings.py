"""Read the results of a search for shortcuts from Python."""

import os
from collections.abc import Sequence

from ..audits.findings import results
from ..audits.findings.rows import EVIDENCE
from ..core.storage import open_rows
from ..errors import UsageError
from ..studies.base import AggregationOptions
from .borrowing import use_pytorch_defaults


@use_pytorch_defaults()
def load_findings(
    out: str | os.PathLike[str], *, confidence: float = 0.95, plugins: Sequence[str] = ()
) -> results.StoredFindings:
    """Read the findings and the concepts that `pixel-quorum audit` or `findings` has stored.

    Args:
        out: The path or URL of the run directory.
        confidence: The confidence level of the intervals.
        plugins: Other packages whose classes the run's stored settings may name.

    Returns:
        The results. `print` shows them as sentences. Each entry of their `findings` and `concepts`
        has an `id` and a `summary` with its numbers, and a concept's `sheet` is a PIL image.

    Raises:
        UsageError: If the confidence is invalid, or the directory has not been searched.

    Example:
        >>> stored = load_findings("runs/photos")
        >>> print(stored)
        >>> stored.concepts[0].sheet.show()
    """
    if not 0 < confidence < 1:
        raise UsageError(
            f"confidence={confidence}: This is no level. Use a number between 0 and 1."
        )
    run = open_rows(os.fspath(out), EVIDENCE)
    if not run.list_parts():
        raise UsageError(
            f"out={run.out}: This directory has not been searched for shortcuts. Run "
            f"`{EVIDENCE.job} out={run.out}` first."
        )
    return results.load_findings(run, AggregationOptions(confidence=confidence, plugins=plugins))
