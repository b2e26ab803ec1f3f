"""Rank candidates in reduced precision, and verify the best candidates in fp32."""

from collections.abc import Generator
from dataclasses import replace
from typing import Any, TypeVar

import numpy as np
import torch
from torch import Tensor

from ..engine import map_requests
from ..game import Coalitions, Query
from ..game.reduced_precision import ReducedPrecisionQuery
from ..scores import SetFunction, SetValues, get_probability

ERROR_QUANTILE = 0.999
"""The quantile of the observed errors that serves as the error bound."""

MAX_RECOMPUTED_FRACTION = 0.5
"""If more than this fraction of the sets is recomputed in fp32, reduced precision saves nothing."""

Result = TypeVar("Result")


class VerifiedSetFunction:
    """A set function that is exact only for the sets that may be the best of each call.

    Each call evaluates all sets in reduced precision. It then recomputes in fp32 every set that is
    within 2 delta, plus the tie tolerance, of the best. All other sets get the value -inf.

    Delta is the 99.9% quantile of the errors observed on this image. These errors come from the
    first call, which uses both precisions, and from every recomputed set. Because delta belongs to
    the image, an order does not depend on the other images of a worker. Once more than half of the
    sets have been recomputed, all later calls use only fp32.

    Args:
        value: The set function to evaluate.
    """

    def __init__(self, value: SetFunction):
        self._set_function = value
        self.start = value.start
        self.tie = value.tie
        self._errors: list[float] = []
        self._n_estimated = 0
        self._n_recomputed = 0

    @property
    def delta(self) -> float:
        """The current bound on the error of reduced precision, in units of the score.

        It is defined only after the first call.
        """
        return float(np.quantile(self._errors, ERROR_QUANTILE, method="higher"))

    @property
    def details(self) -> dict[str, float]:
        """The entries for the result row: `delta`, and the fraction `recomputed` in fp32."""
        fraction = self._n_recomputed / self._n_estimated if self._n_estimated else 1.0
        return {"delta": self.delta, "recomputed": round(fraction, 4)}

    def __call__(self, picked_CN: Tensor) -> Generator[Query, Any, SetValues]:
        """Return fp32 values and outputs for the sets that may be the best, and -inf for others.

        All sets get fp32 values in the first call, which measures the error of reduced precision,
        and once more than `MAX_RECOMPUTED_FRACTION` of the estimates had to be recomputed.
        """
        if self._n_recomputed > MAX_RECOMPUTED_FRACTION * self._n_estimated:
            return (yield from self._set_function(picked_CN))
        estimates = yield from run_in_reduced_precision(self._set_function(picked_CN))
        if not self._errors:
            exact = yield from self._set_function(picked_CN)
            self._record_errors(exact, estimates)
            return exact
        self._n_estimated += len(estimates)
        return (yield from self._recompute_contenders(picked_CN, estimates))

    def _recompute_contenders(
        self, picked_CN: Tensor, estimates: SetValues
    ) -> Generator[Query, Any, SetValues]:
        """Recompute in fp32 the sets near the best estimate, and set the other values to -inf."""
        estimate_C = estimates.value_C.numpy()
        threshold = estimate_C.max() - self.tie
        is_exact_C = np.zeros(len(estimates), dtype=bool)
        parts = [estimates]
        source_row_C = np.arange(len(estimates))  # The row of each set in the concatenated parts.
        # Recomputing can reveal larger errors. Delta then grows, and more sets become contenders.
        while (is_new_C := (estimate_C >= threshold - 2 * self.delta) & ~is_exact_C).any():
            rows = torch.from_numpy(is_new_C.nonzero()[0])
            exact = yield from self._set_function(picked_CN[rows])
            self._record_errors(exact, estimates[rows])
            self._n_recomputed += len(rows)
            source_row_C[is_new_C] = sum(map(len, parts)) + np.arange(len(rows))
            parts.append(exact)
            is_exact_C |= is_new_C
        merged = SetValues.cat(parts)[source_row_C]
        value_C = merged.value_C.masked_fill(torch.from_numpy(~is_exact_C), -torch.inf)
        return replace(merged, value_C=value_C)

    def chance(self, scored: SetValues) -> float | None:
        """Return the probability whose log-odds are one set's score.

        The result is None if the scores of the wrapped set function are not log-odds.
        """
        return get_probability(self._set_function, scored)

    def _record_errors(self, exact: SetValues, estimates: SetValues) -> None:
        """Store the absolute differences between the two precisions, from which delta is taken."""
        self._errors += (exact.value_C - estimates.value_C).abs().tolist()


def run_in_reduced_precision(
    coroutine: Generator[Query, Any, Result],
) -> Generator[Any, Any, Result]:
    """Wrap a coroutine so that its coalitions are evaluated in reduced precision.

    Args:
        coroutine: The coroutine to wrap. Queries other than `Coalitions` are not changed.

    Returns:
        A coroutine that returns the result of the wrapped coroutine.
    """

    def convert(query: Any) -> Any:
        """Replace a query for coalitions with its reduced-precision form."""
        return ReducedPrecisionQuery(query) if isinstance(query, Coalitions) else query

    return map_requests(coroutine, convert)
