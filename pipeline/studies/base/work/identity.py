"""Describe the results of a work, so that a run can tell which stored rows are current."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from ....core.components import compute_fingerprint
from ....data.shards import Shards
from ....errors import UsageError
from ..result import Result
from .candidates import Candidates
from .class_matching import ClassMatch


@dataclass(frozen=True, kw_only=True)
class WorkIdentity:
    """The part of a `Work` that identifies its rows. `Work` explains the fields of the same names.

    Attributes:
        draws: The names of the other images that the rows show.
        input_stamps: The result of `Work.stamp_external_inputs`.
    """

    data: Shards
    classes: ClassMatch
    fingerprints: Mapping[str, str]
    order_fingerprints: Mapping[str, str]
    expected_rows: Sequence[tuple[str, Any]]
    draws: tuple[str, ...]
    candidates: Candidates | None
    input_stamps: Sequence[object]

    def list_results(self) -> list[Result]:
        """Describe the rows of each entry of `fingerprints`, in the order of `expected_rows`."""
        return [
            Result(
                key=key,
                name=key,
                method=key,
                fingerprint=fingerprint,
                order_fingerprint=self.order_fingerprints.get(key, ""),
                variants=tuple(
                    variant for row_key, variant in self.expected_rows if row_key == key
                ),
                reading_stamp=self._stamp_reading(has_draws=bool(self.draws)),
                draws=self.draws,
            )
            for key, fingerprint in self.fingerprints.items()
        ]

    @property
    def split_stamp(self) -> str:
        """A text that changes with any image that the run may draw. It is empty without draws."""
        return self.candidates.stamp if self.candidates else ""

    def _stamp_reading(self, *further: object, has_draws: bool) -> str:
        """Return a text that changes with everything outside the shards that a sample depends on.

        When it changes, the stored rows are compared with their samples.
        """
        split = [self.split_stamp] if has_draws else []
        return compute_fingerprint([*self._class_stamps, *self.input_stamps, *further, *split])

    @cached_property
    def _class_stamps(self) -> list[object]:
        """Values that change with the classes of the model or the dataset, or with their match."""
        try:
            dataset_names = self.data.names()
        except UsageError:  # Code that needs the names reports this error.
            dataset_names = None
        mapping = sorted((self.classes.model_indices or {}).items())
        return [self.classes.names_hash, dataset_names, mapping]
