"""Say since when a checkpoint is known, and test whether it is too old.

A training that has died leaves its last checkpoint in place, which would pass every later check.
"""

import logging
import math
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Self

import fsspec

from ..models.weight_files.weights import split_source
from .history import HistoryRecord
from .verdicts import INCONCLUSIVE, PASS, QuantityVerdict

logger = logging.getLogger(__name__)

AGE = "age"
"""The kind of the verdict on a checkpoint's age in days."""
DAY = timedelta(days=1)


@dataclass(frozen=True)
class CheckTimes:
    """The time of this check, and that of the first check of the same weights, if there was one."""

    now: datetime
    first: datetime | None

    @classmethod
    def find(cls, history: Iterable[HistoryRecord], weights: str) -> Self:
        """Look up some weights in a history, whatever their baselines and tolerances were."""
        own = (x for x in history if x.get("checkpoint", {}).get("weights") == weights)
        first = min((datetime.fromisoformat(record["first"]) for record in own), default=None)
        return cls(datetime.now(UTC), first and first.astimezone(UTC))

    def describe(self) -> str:
        """Say whether the checkpoint is new."""
        if self.first is None:
            return "This checkpoint has not been checked before."
        return (
            f"This checkpoint was already checked, first on {self.first:%Y-%m-%d at %H:%M} UTC, "
            f"{(self.now - self.first) / DAY:z.1f} days ago."
        )

    def decide_age(self, file: str | None, max_days: float) -> QuantityVerdict:
        """Test the time since the first check, or since the file was written if that is longer.

        The first check also exposes old weights that were copied or saved again.
        """
        origins = {"checked": self.first, "written": _read_write_time(file) if file else None}
        ages = {event: (self.now - (time or self.now)) / DAY for event, time in origins.items()}
        event = max(ages, key=ages.__getitem__)
        word, reason = PASS, "the checkpoint is recent enough"
        if ages[event] > max_days:
            word = INCONCLUSIVE
            reason = (
                f"it was {event} more than max_age_days={max_days:g} ago, so check that the "
                "training still runs"
            )
        return QuantityVerdict(
            kind=AGE,
            subject="",
            tolerance=max_days,
            word=word,
            n=1,
            mean=ages[event],
            low=math.nan,
            high=math.nan,
            sd=math.nan,
            needed=None,
            why=reason,
        )


def _read_write_time(source: str) -> datetime | None:
    """Return when a file, or a folder's newest file, was written. A hub's model has no time."""
    location = source if "://" in source else split_source(source)[0] or source
    try:
        fs, path = fsspec.core.url_to_fs(location)
        files = fs.ls(path, detail=False) if fs.isdir(path) else [path]
        return max(map(fs.modified, files)).astimezone(UTC)
    except Exception as error:  # Each store's client has exception classes of its own.
        logger.debug("The checkpoint has no time of writing: %s", error)
        return None
