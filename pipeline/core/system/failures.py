"""Summarise the error messages of failed rows."""

import re
from collections import Counter
from collections.abc import Mapping

from .error_messages import format_one_line

MAX_LISTED_REASONS = 3
MAX_REASON_LENGTH = 240


def group_failure_reasons(failures: Mapping[str, int]) -> list[tuple[str, Counter[str]]]:
    """Group error messages that differ only in quoted text, paths and numbers.

    Returns:
        For each group, the shared pattern and the row count of each message. The group with the
        most rows comes first.
    """
    groups: dict[str, Counter[str]] = {}
    for reason, n_rows in failures.items():
        pattern = re.sub(r"'[^']*'|\"[^\"]*\"|\S*/\S*", "...", format_one_line(reason))
        pattern = re.sub(r"\b0x[0-9a-f]+\b|\b\d+(\.\d+)?\b", "#", pattern)
        groups.setdefault(_truncate(pattern), Counter())[reason] += n_rows
    return sorted(groups.items(), key=lambda group: -group[1].total())


def format_failure_reasons(failures: Mapping[str, int]) -> str:
    """List the most frequent error messages and their row counts in one line.

    A group of similar messages is represented by its most frequent message.
    """
    groups = [counts for _, counts in group_failure_reasons(failures)]
    entries = [_format_group(counts) for counts in groups[:MAX_LISTED_REASONS]]
    n_unlisted_rows = sum(counts.total() for counts in groups[MAX_LISTED_REASONS:])
    if n_unlisted_rows:
        entries.append(f"other errors ({n_unlisted_rows})")
    return "; ".join(entries)


def format_failure_summary(failures: Mapping[str, int], rows: int) -> str:
    """Describe in one line how many of `rows` failed and why, or return "" if none did."""
    n_failed = sum(failures.values())
    if not n_failed:
        return ""
    return f"{n_failed} of {rows} rows failed: {format_failure_reasons(failures)}"


def _format_group(counts: Counter[str]) -> str:
    """Return the most frequent message of a group, followed by the group's number of rows."""
    example = min(counts, key=lambda reason: (-counts[reason], reason))
    suffix = " similar" if len(counts) > 1 else ""
    text = _truncate(format_one_line(example).removesuffix("."))
    return f"{text} ({counts.total()}{suffix})"


def _truncate(text: str) -> str:
    """Shorten text to `MAX_REASON_LENGTH` characters, marking the cut with dots."""
    return text if len(text) <= MAX_REASON_LENGTH else f"{text[: MAX_REASON_LENGTH - 3]}..."
