"""Judge a fill by its controls, and store what the trial of the fills has shown."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any, Self

import pyarrow as pa

from ...core.storage import Storage
from .rows import Outcome

CHOICES_FILE = "fill_trial.json"
"""The file in a run directory that holds a `FillChoice` for each hash of the weights."""
MAX_WRONG_CLASS_RATE = 0.2
MIN_SECOND_FILL_RATE = 0.5
"""Beyond either rate, the evidence has failed its controls, and its size is not a headline."""

Controls = Mapping[str, tuple[int, bool]]
"""The wrong class that was sought in each image, and whether it has evidence."""


@dataclass(frozen=True, kw_only=True)
class FillResult:
    """The counts of found evidence and of failed controls for some images under one masking.

    Attributes:
        masking: The name of the fill.
        n: The number of images, including those that failed.
        n_failed: The number of images that could not be searched.
        n_found: The number of images with evidence.
        n_tested: The number of these that could be tested under an unused fill.
        n_held: The number of these whose evidence passed that test.
        controls: The searches for a wrong class.
    """

    masking: str
    n: int
    n_failed: int
    n_found: int
    n_tested: int
    n_held: int
    controls: Controls

    @classmethod
    def count(cls, rows: pa.Table, masking: str = "") -> Self:
        """Count the found evidence and the results of its controls in the rows of an audit."""
        holds = rows["second_holds"].to_pylist()
        tested = rows.filter(rows["wrong_class_found"].is_valid())
        columns = ["shard", "key", "wrong_class", "wrong_class_found"]
        return cls(
            masking=masking,
            n=len(rows),
            n_failed=rows["outcome"].null_count,
            n_found=rows["outcome"].to_pylist().count(Outcome.FOUND),
            n_tested=len(holds) - holds.count(None),
            n_held=holds.count(True),
            controls={
                f"{row['shard']}/{row['key']}": (row["wrong_class"], row["wrong_class_found"])
                for row in tested.select(columns).to_pylist()
            },
        )

    @property
    def n_wrong(self) -> int:
        """The number of wrong classes that have evidence."""
        return sum(found for _, found in self.controls.values())

    @property
    def survives_other_fill(self) -> bool:
        """Whether there is evidence, and enough of it holds under the unused fill."""
        return self.n_found > 0 and self.n_held >= MIN_SECOND_FILL_RATE * self.n_tested

    @property
    def holds(self) -> bool:
        """Whether the evidence survives an unused masking, and wrong classes rarely have any."""
        return self.survives_other_fill and passes_controls(self.controls)


@dataclass(frozen=True, kw_only=True)
class FillChoice:
    """The masking that was selected for the evidence search by testing it on a few images.

    Attributes:
        results: The outcomes under the usual or given fill, and under any donors that were tried.
        chosen: The index of the result whose fill the audit uses.
        masking: The settings of that fill.
    """

    results: Sequence[FillResult]
    chosen: int
    masking: Mapping[str, Any]

    @classmethod
    def load(cls, run: Storage, weights_hash: str) -> Self | None:
        """Read the choice for some weights, or return None if they have had no trial."""
        stored = run.read_optional_json(CHOICES_FILE, dict).get(weights_hash)
        if stored is None:
            return None
        results = [FillResult(**result) for result in stored["results"]]
        return cls(results=results, chosen=stored["chosen"], masking=stored["masking"])

    def save(self, run: Storage, weights_hash: str) -> None:
        """Write this choice to `CHOICES_FILE`, and keep the entries of other checkpoints."""
        choices = run.read_optional_json(CHOICES_FILE, dict) | {weights_hash: asdict(self)}
        run.write(run.path(CHOICES_FILE), json.dumps(choices).encode())

    @property
    def result(self) -> FillResult:
        """The outcomes under the chosen fill."""
        return self.results[self.chosen]


def passes_controls(controls: Controls) -> bool:
    """Return whether wrong classes have been sought, and have rarely had evidence."""
    n_wrong = sum(found for _, found in controls.values())
    return bool(controls) and n_wrong <= MAX_WRONG_CLASS_RATE * len(controls)
