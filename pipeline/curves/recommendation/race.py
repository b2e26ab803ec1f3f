"""Compare each method with the best cheaper method, in rounds with more and more images.

After each round, a comparison looks at the confidence interval of the mean paired difference:

- "better": The interval lies above 0, and the mean is larger than the margin.
- "no better": The interval lies below the margin.
- "open": More images are needed. If this remains so after the last round, the cheaper method wins.

Each round is a look of the sequential test that `until=decided` uses too.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal

from ...analysis.statistics.intervals import Estimate, locate_interval
from ...analysis.statistics.score_array import ScoreArray
from ...analysis.statistics.sequential import estimate_advantage

Standing = Literal["better", "no better", "open"]


@dataclass(frozen=True, kw_only=True)
class Comparison:
    """The comparison of `method` with `against`, which is the best cheaper method.

    Attributes:
        verdict: Whether `method` is better by more than the margin.
        gain: The mean quality of `method` minus that of `against`, on the images that both have.
    """

    method: str
    against: str
    verdict: Standing
    gain: Estimate


@dataclass(kw_only=True)
class Race:
    """A sequential comparison of methods that remembers the verdicts of earlier rounds.

    Attributes:
        names: The methods, the cheapest method first.
        margin: The gain in quality that justifies a higher cost.
        alpha: The accepted probability of a wrong verdict per comparison, over all rounds.
        rounds: The maximum number of rounds.
        settled: The comparisons that are no longer open, by (method, against).
    """

    names: Sequence[str]
    margin: float
    alpha: float
    rounds: int
    settled: dict[tuple[str, str], Comparison] = field(default_factory=dict)

    def compare_methods(
        self, qualities: ScoreArray[str], *, is_last: bool = True
    ) -> list[Comparison]:
        """Compare each method with the best cheaper method, for one round.

        Conclusive comparisons are stored in `settled`, and later rounds return them unchanged.
        """
        best = self.names[0]
        comparisons = []
        for name in self.names[1:]:
            comparison = self.settled.get((name, best)) or self._compare_pair(
                name, best, qualities, is_last=is_last
            )
            comparisons.append(comparison)
            if comparison.verdict != "open":
                self.settled[name, best] = comparison
            if comparison.verdict == "better":
                best = name
        return comparisons

    def _compare_pair(
        self, method: str, against: str, qualities: ScoreArray[str], *, is_last: bool
    ) -> Comparison:
        """Test one pair of methods. With too few images, the verdict is "open"."""
        gain_n, _ = qualities.subtract(method, against)
        gain = estimate_advantage(gain_n, self.alpha, n_looks=self.rounds, is_last=is_last)
        verdict: Standing = "open"
        if locate_interval(gain.low, gain.high) == "above" and gain.mean > self.margin:
            verdict = "better"
        elif locate_interval(gain.low, gain.high, self.margin, floor=-math.inf) == "within":
            verdict = "no better"
        return Comparison(method=method, against=against, verdict=verdict, gain=gain)


def list_undecided_methods(comparisons: Sequence[Comparison]) -> list[str]:
    """List both methods of every open comparison, which must be run on more images."""
    methods = []
    for comparison in comparisons:
        if comparison.verdict == "open":
            methods += [comparison.against, comparison.method]
    return list(dict.fromkeys(methods))


def list_worthwhile_methods(names: Sequence[str], comparisons: Sequence[Comparison]) -> list[str]:
    """List the cheapest method and every method that beats all cheaper ones, with the best last.

    `names` must start with the cheapest method.
    """
    winners = [comparison.method for comparison in comparisons if comparison.verdict == "better"]
    return [names[0], *winners]
