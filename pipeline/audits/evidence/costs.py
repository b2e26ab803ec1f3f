"""Estimate the forward passes of the search for evidence."""

import math
from collections.abc import Container
from typing import Any

from ...inference.masking import count_image_tokens
from ...studies.base.work import RequestedRows
from ...studies.base.work.costs import WorkCosts
from .work import AuditWork

FORWARDS_PER_PLAYER = {True: 2.2, False: 6.0}
"""A rough estimate of the forward passes per player, with and without a heatmap."""
ROWS_PER_REQUEST = 2
"""The typical size of a request. Most steps of a search depend on the step before them."""


class EvidenceCosts(WorkCosts[AuditWork]):
    """The forward passes that a search for evidence is expected to take."""

    def estimate_forwards(self, requested: RequestedRows, known: Container[Any]) -> int:
        """Return the typical number of forward passes of one image. Most only rank candidates."""
        return math.ceil(FORWARDS_PER_PLAYER[self.work.uses_heatmap] * self.work.n_players)

    def measure_smallest_request(self) -> tuple[int, int]:
        """Return the number of coalitions in a typical request, and the tokens of a whole image."""
        return ROWS_PER_REQUEST, count_image_tokens(self.work.model)
