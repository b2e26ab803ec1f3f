"""Open a baseline's findings, if this copy of the library has the audit.

The regression check of curves does not depend on the audit, so `findings` is imported only here.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from ..studies.base.catalogue import has_guest

if TYPE_CHECKING:
    from .findings import Findings


def load_findings(run: str, weights: str | None, plugins: Sequence[str]) -> Findings | None:
    """Read what a directory's audits, searches and checks have found about a checkpoint.

    `weights` is the start of their hash, or None for the latest checkpoint. The result is None if
    these weights were not examined there.

    Raises:
        UsageError: If an inherited search is gone, or names a class that `plugins` does not allow.
    """
    if not has_guest("audits"):
        return None
    from .findings import Findings

    return Findings.load(run, weights, plugins)


def has_finished_search(run: str) -> bool:
    """Return whether a search for shortcuts has finished in a directory."""
    if not has_guest("audits"):
        return False
    from .findings import has_manifest

    return has_manifest(run)
