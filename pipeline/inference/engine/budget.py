"""Find the batch size, in tokens, at which a program runs fastest."""

from dataclasses import dataclass, field

TIMED_BATCHES_PER_SIZE = 3
"""The full batches timed at each size. The fastest counts, as other programs may slow the rest."""
SIGNIFICANT_BITS = 4
"""A GPU's batch sizes have this precision, because cuDNN keeps a plan for each new shape."""
PADDED_SIGNIFICANT_BITS = 2
"""A program that pads its batches has only the sizes 1, 2, 3, 4, 6, 8, 12 and so on."""
FULL_BATCH_FRACTION = 0.88
"""A batch is full if it uses more than this fraction of the budget. Rounding leaves over 8/9."""
FULL_PADDED_BATCH_FRACTION = 0.66
"""The same for a program that pads its batches, where rounding leaves over 2/3."""
MIN_SPEEDUP = 1.05
"""The factor by which doubling the budget must raise the throughput for the doubling to be kept."""


def get_size_step(n_rows: int, significant_bits: int = SIGNIFICANT_BITS) -> int:
    """Return the distance between the batch sizes of a GPU that are next to a number of rows."""
    return 1 << max(0, n_rows.bit_length() - significant_bits)


def count_spare_rows(n_rows: int) -> int:
    """Count the rows that pad a batch to the next of the few sizes."""
    return -n_rows % get_size_step(n_rows, PADDED_SIGNIFICANT_BITS)


@dataclass(eq=False)
class TokenBudget:
    """The number of tokens per batch for one program. It doubles while that raises the throughput.

    Attributes:
        tokens: The current budget.
        growing: Whether the search for a better budget is still going on.
        max_tokens: The limit of the search, or None if only the device's memory limits it.
        full_fraction: The part of the budget above which a batch counts as full.
        best_rate: The tokens per second that were reached with half the current budget.
        rates: The tokens per second of the full batches timed so far with the current budget.
    """

    tokens: int
    growing: bool
    max_tokens: int | None = None
    full_fraction: float = FULL_BATCH_FRACTION
    best_rate: float = 0.0
    rates: list[float] = field(default_factory=list)

    def record_batch(self, tokens: int, seconds: float) -> None:
        """Record the speed of a batch, and adjust the budget once enough full batches are timed.

        If the last doubling made batches at least 5% faster per token, the budget doubles again.
        Otherwise it goes back to its previous value and stays there.
        """
        if not self.growing or tokens <= self.full_fraction * self.tokens:
            return
        self.rates.append(tokens / seconds)
        if len(self.rates) < TIMED_BATCHES_PER_SIZE:
            return
        rate = max(self.rates)
        self.rates = []
        if rate <= MIN_SPEEDUP * self.best_rate:
            self.tokens //= 2
            self.growing = False
        elif self.max_tokens is not None and 2 * self.tokens > self.max_tokens:
            self.growing = False
        else:
            self.best_rate = rate
            self.tokens *= 2

    def halve(self, tokens: int) -> None:
        """Set the budget to half of a batch that ran out of memory, and stop growing."""
        self.tokens = max(1, tokens // 2)
        self.growing = False
