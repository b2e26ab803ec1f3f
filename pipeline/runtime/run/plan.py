"""The plan of a run: each requested result with its identity, as plain and frozen values.

A plan needs the model once, because a fingerprint covers the weights. It can then be stored, and
`reconcile` compares it with a run directory. This module does not import PyTorch.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from ...core.components.options import Settings
from ...core.components.user_code.versions import CodeVersion
from ...core.storage.versions import RowVersion

if TYPE_CHECKING:
    from ...studies.base.work import Work

Variant = str | int


@dataclass(frozen=True, kw_only=True)
class PlannedResult:
    """The rows of one method under one metric and one masking.

    Attributes:
        name: The name under which sweeps and baselines record the rows.
        fingerprint: The identity of the rows. The names are not part of it.
        order_fingerprint: The identity of their orders, which other results may share.
        uses_gradients: Whether the user's patch of a backward pass would falsify the method.
        version: The user's code behind the rows, if there is any.
    """

    method: str
    name: str = ""
    masking: str = ""
    fingerprint: str
    order_fingerprint: str = ""
    uses_gradients: bool = False
    version: RowVersion | None = None


@dataclass(frozen=True, kw_only=True)
class PlannedSubwork:
    """The results of one metric under one masking, which share their Parquet files.

    Attributes:
        expected_rows: The method and the variant of each row that an image should have.
        reading_stamp: It changes when the subwork reads other samples from the same shards.
        draws: The names under which its rows record the other images that they show.
        provenance: The entries of the rows' metadata that a later command may rename.
        own_settings: The settings in which the subwork differs from its run.
        omitted_settings: The settings of the run that the subwork lacks.
    """

    results: tuple[PlannedResult, ...]
    expected_rows: tuple[tuple[str, Variant], ...]
    reading_stamp: str = ""
    draws: tuple[str, ...] = ()
    provenance: Settings = field(default_factory=dict)
    own_settings: Settings = field(default_factory=dict)
    omitted_settings: tuple[str, ...] = ()

    @cached_property
    def fingerprints(self) -> dict[str, str]:
        """The fingerprint of each method's rows."""
        return {result.method: result.fingerprint for result in self.results}

    def select_settings(self, settings: Settings) -> Settings:
        """Return the settings that would compute this subwork alone, given those of its run."""
        kept = {name: settings[name] for name in settings if name not in self.omitted_settings}
        return {**kept, **self.own_settings}


class PlannedTrial(NamedTuple):
    """The revision of what the user's code has returned today, and the setting that names it.

    Attributes:
        reason: Why rows of another revision are replaced, if the result need not be the cause.
    """

    revision: str
    setting: str
    is_network: bool
    reason: str = ""


@dataclass(frozen=True, kw_only=True)
class Plan:
    """Everything that a run requests of a run directory.

    Attributes:
        subworks: They are in the order of the work's subworks.
        borrows_orders: Whether the orders are those of another run directory.
        retries_failed: Whether failed rows count as missing.
        follows_user_code: Whether the command has had any of the user's methods or metrics, whose
            patches of libraries outlast their own run.
        code: The version of each of the user's functions and plugins, by its name.
        trials: The trials that decide whether stored rows are current, by their keys.
        split_stamp: If other images are drawn, the state of the split for which the plan holds.
        statement: What the run has said about its model, for a repetition that loads none.
    """

    subworks: tuple[PlannedSubwork, ...]
    dataset: str = ""
    model: str = ""
    borrows_orders: bool = False
    retries_failed: bool = False
    follows_user_code: bool = False
    code: Mapping[str, CodeVersion] = field(default_factory=dict)
    trials: Mapping[str, PlannedTrial] = field(default_factory=dict)
    split_stamp: str = ""
    statement: str = ""

    @cached_property
    def results(self) -> list[PlannedResult]:
        """The results of all subworks."""
        return [result for subwork in self.subworks for result in subwork.results]

    @cached_property
    def rows(self) -> list[tuple[PlannedResult, Variant]]:
        """Each row that an image should have, in the order of the work's `expected_rows`."""
        return [
            (by_method[method], variant)
            for subwork in self.subworks
            for by_method in [{result.method: result for result in subwork.results}]
            for method, variant in subwork.expected_rows
        ]

    @cached_property
    def row_types(self) -> list[tuple[str, Variant]]:
        """The fingerprint and the variant, such as the objective, of each row of an image."""
        return [(result.fingerprint, variant) for result, variant in self.rows]

    @property
    def named_fingerprints(self) -> dict[str, str]:
        """The fingerprints under the first masking, by the names that a sweep records."""
        return {
            result.name: result.fingerprint
            for result in self.results
            if result.masking == self.results[0].masking
        }


def build_plan(work: Work, settings: Settings) -> Plan:
    """List the results of any study's work. `UserCode.add_versions` adds the user's code."""
    from ...studies.base.work.provenance import describe_class_names

    class_names = describe_class_names(work)

    def plan_subwork(subwork: Work) -> PlannedSubwork:
        own = subwork.select_settings(settings)
        results = (
            PlannedResult(
                method=method,
                name=subwork.name_rows(method),
                masking=subwork.names.get("curve_masking", ""),
                fingerprint=fingerprint,
                order_fingerprint=subwork.order_fingerprints.get(method, ""),
                uses_gradients=method in subwork.gradient_baselines,
            )
            for method, fingerprint in subwork.fingerprints.items()
        )
        return PlannedSubwork(
            results=tuple(results),
            expected_rows=tuple(subwork.expected_rows),
            reading_stamp=subwork.reading_stamp,
            draws=tuple(subwork.draws),
            provenance={**subwork.own_provenance, "class_names": class_names},
            own_settings={name: own[name] for name in own if own[name] != settings.get(name)},
            omitted_settings=tuple(name for name in settings if name not in own),
        )

    return Plan(
        subworks=tuple(map(plan_subwork, work.subworks)),
        dataset=work.data.name,
        model=work.model.name,
        borrows_orders=bool(work.source_run),
        split_stamp=work.split_stamp,
    )
