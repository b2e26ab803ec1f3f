"""Hypothesis settings for the fuzz tests. `make fuzz` runs thirty times as many examples."""

import os

from hypothesis import HealthCheck, settings

EXAMPLE_MULTIPLIER = 30 if os.environ.get("FUZZ") else 1


def fuzz_settings(count: int) -> settings:
    """Return settings for `count` examples, or for thirty times as many if FUZZ is set."""
    return settings(
        max_examples=count * EXAMPLE_MULTIPLIER,
        deadline=None,
        suppress_health_check=list(HealthCheck),
        database=None,
        derandomize=EXAMPLE_MULTIPLIER == 1,  # Only `make fuzz` draws new examples in each run.
    )
