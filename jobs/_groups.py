"""The groups of jobs. `pixel-quorum <group> <job>` is the same as `pixel-quorum <job>`."""

from collections.abc import Sequence

GROUPS = {
    "steps": ("check", "plan", "evaluate", "aggregate", "decide", "findings", "submit"),
    "results": ("compare", "export", "figures", "select", "verify", "compact", "sync"),
    "data": ("pack", "demo", "prototypes", "evidential"),
    "papers": ("fig5", "setsum", "undesirable", "answers"),
}
"""Every job that is not among the main commands of `pixel-quorum --help`."""


def remove_group(words: Sequence[str]) -> list[str]:
    """Return a command without its first word, if that word is the group of the job after it."""
    has_group = len(words) > 1 and words[1] in GROUPS.get(words[0], ())
    return list(words[1:] if has_group else words)
