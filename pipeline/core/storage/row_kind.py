"""Describe one table of result rows in a run directory."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Self

import pyarrow as pa

STORED_STUDY_NAMES = {"findings": "evidence", "undesirable": "masks"}
"""What stored files and cache keys call a study, if not by its own name. These must not change."""

WEIGHTS_DIGITS = 8
"""The column `weights` holds so many digits of the hash of a model's weights."""

SCORE_COLUMNS = {
    "class_log_odds": pa.list_(pa.float32()),
    # For a model with independent labels: 1 or 0 for each output, or -1 if the truth is unknown.
    "truth": pa.list_(pa.int8()),
}
"""The columns from which the metrics beyond the accuracy are computed."""


@dataclass(frozen=True)
class RowKind:
    """The definition of one table of rows, such as the curves or the masks.

    Attributes:
        study: The name of the study that the rows belong to.
        folder: The subdirectory of the run directory that holds the parts.
        schema: The columns of the table.
        variant_column: The column that distinguishes rows with the same image and fingerprint,
            such as `objective`.
        job: The command that produces the rows, for error messages.
    """

    study: str
    folder: str
    schema: pa.Schema
    variant_column: str
    job: str

    @classmethod
    def from_columns(cls, study: str, columns: Mapping[str, pa.DataType]) -> Self:
        """Describe the table of a study that is one file.

        Args:
            study: The name under which that file is imported.
            columns: The type of each column that the study computes.

        Returns:
            A table in the folder `<study>_rows`, which also has the columns that `Work` fills.

        Raises:
            ValueError: If a column has the name of one that `Work` fills.
        """
        texts = ("dataset", "shard", "key", "model", "weights", "method", "objective")
        texts += ("fingerprint", "content", "status", "error")
        shared = dict.fromkeys(texts, pa.string()) | {"label": pa.int32()}
        if taken := sorted(shared.keys() & columns.keys()):
            raise ValueError(f"Every study already has the columns {taken}. Choose other names.")
        schema = pa.schema({**shared, **columns})
        return cls(study, f"{study}_rows", schema, "objective", f"python -m {study}")

    @property
    def stored_name(self) -> str:
        """The name of the study in stored files and cache keys."""
        return STORED_STUDY_NAMES.get(self.study, self.study)

    @property
    def identity_columns(self) -> list[str]:
        """The columns whose values together identify a row."""
        return ["shard", "key", "fingerprint", self.variant_column]
