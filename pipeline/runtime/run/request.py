"""The request of a run: a flat list of results and a selection of images, as plain values.

Building a request needs the model once, because a fingerprint covers the weights. Everything that
decides what to keep, to compute and to report then reads the request. This module does not import
PyTorch.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from ...core.components.options import Settings
from ...core.components.user_code.versions import CodeVersion
from ...core.storage import RowScope, ScopeEntry
from ...core.storage.requests import RequestedResult, list_requested
from ...data.selection import ShardSelection
from ...studies.base.result import Result, Variant, describe_results, group_by_scoring

if TYPE_CHECKING:
    from ...studies.base.work import Work


class CodeTrial(NamedTuple):
    """The revision of what the user's code has returned today, and the setting that names it.

    Attributes:
        reason: Why rows of another revision are replaced.
    """

    revision: str
    setting: str
    is_network: bool
    reason: str = "has changed"


@dataclass(frozen=True, kw_only=True)
class RunRequest:
    """Everything that a run asks of a run directory: each of the `results` for each image.

    Attributes:
        images: Each shard's index, with the positions of the selected images in it.
        class_names: The model's classes, as the rows' metadata stores them.
        borrows_orders: Whether the orders are those of another run directory.
        retries_failed: Whether failed rows count as missing.
        follows_user_code: Whether the command has had any of the user's methods or metrics, whose
            patches of libraries outlast their own run.
        code: The version of each of the user's functions and plugins, by its name.
        trials: The trials that decide whether stored rows are current, by their keys.
        split_stamp: If other images are drawn, the state of the split for which the request holds.
        statement: What the run says about its model, its input and its masking.
    """

    results: tuple[Result, ...]
    images: Sequence[ShardSelection] = field(default=(), repr=False)
    settings: Settings = field(default_factory=dict, repr=False)
    dataset: str = ""
    model: str = ""
    class_names: list[str] | str | None = None
    borrows_orders: bool = False
    retries_failed: bool = False
    follows_user_code: bool = False
    code: Mapping[str, CodeVersion] = field(default_factory=dict)
    trials: Mapping[str, CodeTrial] = field(default_factory=dict)
    split_stamp: str = ""
    statement: str = ""

    @cached_property
    def rows(self) -> list[tuple[Result, Variant]]:
        """Each row that an image should have."""
        return [(result, variant) for result in self.results for variant in result.variants]

    @cached_property
    def row_types(self) -> list[tuple[str, Variant]]:
        """The fingerprint and the variant of each of the `rows`."""
        return [(result.fingerprint, variant) for result, variant in self.rows]

    @property
    def n_images(self) -> int:
        """The number of selected images."""
        return sum(len(positions) for _, positions in self.images)

    @property
    def named_fingerprints(self) -> dict[str, str]:
        """The fingerprints under the first masking, by the names that a sweep records."""
        return {
            result.name: result.fingerprint
            for result in self.results
            if result.masking == self.results[0].masking
        }

    @cached_property
    def scope(self) -> RowScope:
        """The rows that a report of this request reads, with their current names."""
        keys = {index.shard: index.keys.take(positions) for index, positions in self.images}
        provenances = (
            describe_results(results, self.settings) | {"class_names": self.class_names}
            for results in group_by_scoring(self.results)
        )
        return RowScope(
            tuple(
                ScopeEntry(provenance=x, model=self.model, keys_by_shard=keys) for x in provenances
            )
        )

    @cached_property
    def requested(self) -> list[RequestedResult]:
        """Each result with the images, as the directory's record of all requests holds it."""
        return list_requested(self.scope)


def build_request(
    work: Work, settings: Settings, images: Sequence[ShardSelection], statement: str = ""
) -> RunRequest:
    """Request the results of any study's work. `UserCode.add_versions` adds the user's code."""
    from ...studies.base.work.provenance import describe_class_names

    return RunRequest(
        results=tuple(work.identity.list_results()),
        images=images,
        settings=settings,
        dataset=work.data.name,
        model=work.model.name,
        class_names=describe_class_names(work),
        borrows_orders=bool(work.source_run),
        split_stamp=work.identity.split_stamp,
        statement=statement,
    )
