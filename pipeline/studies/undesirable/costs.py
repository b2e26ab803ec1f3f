"""Estimate the forward passes that the masks and their controls need."""

from collections.abc import Container
from typing import Any

from ...inference.masking import count_gradient_tokens
from ..base.work import RequestedRows
from ..base.work.costs import WorkCosts
from .controls import build_greedy_control
from .work import MasksWork

TYPICAL_MASK_AREA = 0.02
"""The mean blur of a typical mask. It is only used to estimate the cost of the greedy control."""


class MasksCosts(WorkCosts[MasksWork]):
    """The forward passes that `pixel-quorum undesirable` is expected to take."""

    def estimate_forwards(self, requested: RequestedRows, known: Container[Any]) -> int:
        """Return the expected number of forward passes for the requested rows of one image.

        It covers the prediction, the optimisations and the controls, for masks of a typical area.
        """
        work = self.work
        n_patches = work.greedy_grid**2
        greedy = build_greedy_control(budget=round(TYPICAL_MASK_AREA * n_patches))
        greedy_forwards = greedy.most_forwards(n_patches) if "greedy" in work.controls else 0
        optimisation_forwards = sum(work.variants[name].most_forwards(0) for name, _ in requested)
        masks_per_row = 1 + len(work.control_draws)  # The best mask is evaluated as well.
        return 1 + optimisation_forwards + masks_per_row * len(requested) + greedy_forwards

    def measure_smallest_request(self) -> tuple[int, int]:
        """Return the number of an image's masks, which form one request, and the tokens of each."""
        return len(self.work.expected_rows), count_gradient_tokens(self.work.model)
