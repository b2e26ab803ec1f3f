"""Read and describe a target such as `rank2`, the class with an image's second highest logit."""

import re

RANK_PATTERN = re.compile(r"rank([1-9][0-9]*)")


def parse_rank(target: object) -> int | None:
    """Return the rank that a value of the setting `target` names, or None for any other target."""
    match = RANK_PATTERN.fullmatch(str(target))
    return int(match[1]) if match else None


def describe_rank(rank: int) -> str:
    """Name the class of a rank, as in "the runner-up class"."""
    names = {1: "the predicted class", 2: "the runner-up class"}
    return names.get(rank, f"the class of rank {rank}")
