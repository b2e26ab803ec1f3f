"""The steps that `reconcile` can ask for, and the evidence that its questions produce."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

from ....core.storage.provenance import StoredSettings
from ....core.storage.versions import RowVersion
from .staleness import SampleComparison


@dataclass(frozen=True, kw_only=True)
class Step:
    """A change of the run directory, or a question. The `message` tells the user of it."""

    message: str = ""


@dataclass(frozen=True)
class Shelve(Step):
    """Set aside the rows of one version of the user's code. Unverified rows never return."""

    version: RowVersion
    is_verified: bool = True


@dataclass(frozen=True)
class Restore(Step):
    """Move the shelved rows of one version of the user's code back into the results."""

    version: RowVersion


@dataclass(frozen=True)
class RecordVersion(Step):
    """Make a version the current one, and let it score the shelved orders of a `lender`."""

    version: RowVersion
    lender: RowVersion | None = None


@dataclass(frozen=True)
class WithdrawOrders(Step):
    """Remove the temporary copies of shelved rows whose orders an edited metric has reused."""

    lender: RowVersion


@dataclass(frozen=True)
class Drop(Step):
    """Remove the rows of some fingerprints: all of them, or the failed rows."""

    fingerprints: Collection[str]
    rows: Literal["all", "failed"] = "all"


@dataclass(frozen=True)
class DropOrders(Step):
    """Remove all rows with some order fingerprints, also from the shelves."""

    orders: frozenset[str]


@dataclass(frozen=True)
class DropStale(Step):
    """Remove a comparison's stale rows, hide its outdated rows, and stamp the others as valid."""

    comparison: SampleComparison


@dataclass(frozen=True)
class Supersede(Step):
    """Remove the rows of some fingerprints, whose files then name their successors."""

    successors: Mapping[str, str]


@dataclass(frozen=True)
class RecordPatched(Step):
    """Replace the list of the orders whose gradients a patch has falsified."""

    orders: frozenset[str]


@dataclass(frozen=True)
class Refuse(Step):
    """End the command with a usage error."""

    reason: str


@dataclass(frozen=True)
class AskTrials(Step):
    """Ask whether the code of a requested result reproduces an image's rows of a fingerprint.

    Unless the orders come from the user's code (`explains`), the stored orders are scored again.
    """

    key: str
    method: str
    fingerprint: str
    explains: bool


@dataclass(frozen=True)
class AskSamples(Step):
    """Ask which rows of some fingerprints and shards have a changed image or annotation."""

    groups: Collection[tuple[str, str]]


@dataclass(frozen=True)
class AskPatches(Step):
    """Ask which patches of libraries falsify the network's gradients where rows are computed."""


@dataclass(frozen=True)
class AskFingerprints(Step):
    """Ask which fingerprints the settings of some stored rows have today.

    Attributes:
        shares_orders: Whether the rows have requested orders. They then have the plan's model and
            data set, even if these files have moved.
    """

    source: StoredSettings
    shares_orders: bool = False


@dataclass(frozen=True)
class AskCoverage(Step):
    """Ask whether each image with an estimate also has its whole curve."""

    estimate: str
    whole: str


@dataclass(kw_only=True)
class Evidence:
    """The answers to the questions so far, by fingerprint unless their keys say otherwise.

    Attributes:
        comparison: The answer to `AskSamples`.
        fingerprints: The answers to `AskFingerprints`, by the key of the source.
        edited_plugins: The names of the plugins whose files have changed during the run.
        computed: The fingerprints for which the run has computed rows.
        done: The steps that have been carried out.
    """

    is_reproduced: dict[str, bool] = field(default_factory=dict)
    comparison: SampleComparison | None = None
    patches: Sequence[str] | None = None
    fingerprints: dict[str, Mapping[str, str]] = field(default_factory=dict)
    is_covered: dict[str, bool] = field(default_factory=dict)
    edited_plugins: Collection[str] = ()
    computed: Collection[str] = ()
    done: list[Step] = field(default_factory=list)
