"""Find the stored orders of another run that the setting `orders` refers to.

The dataset, the players, the masking, the target and the methods must be the same in both runs. The
model, the metric and the engine settings may differ.
"""

import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, fields, replace
from functools import partial
from itertools import zip_longest
from typing import Any, NamedTuple

import pyarrow.compute as pc

from ..core.components.options import Settings
from ..core.storage import RunDir
from ..core.storage.provenance import StoredSettings
from ..data import build_dataset
from ..data.shards import Shards
from ..errors import UsageError
from ..studies.base.description import Describer, ResultDescription
from ..studies.base.differences import (
    INCIDENTAL_FIELDS,
    Difference,
    find_differences,
    format_differences,
)
from ..studies.base.work import resolve_target
from .evaluation import Evaluation
from .rows import CURVES
from .transfer import GEOMETRY_KEYS

FREE_FIELDS = (
    *INCIDENTAL_FIELDS,
    *("model", "input.preprocessing", "input.given_preprocessing", "quantity.output"),
    *("method.orders", "metric"),
)
"""The fields in which the run of the orders may differ from the run that scores them."""
ORIGIN_COLUMNS = (
    "fingerprint",
    "order_fingerprint",
    "model",
    "weights",
    "order_model",
    "order_weights",
)


@dataclass(frozen=True)
class OrderSource:
    """The setting `orders`. A user gives the `run`, and chooses among its orders with the others.

    Attributes:
        model: The name of the model of the orders.
        weights: The start of the hash of its weights.
        preprocessing: The geometry of that model's input.
        fingerprints: The order fingerprint of each method.
    """

    run: str
    model: str = ""
    weights: str = ""
    preprocessing: Settings = field(default_factory=dict)
    fingerprints: Mapping[str, str] = field(default_factory=dict)


class SourceModel(NamedTuple):
    """The model with which stored orders were computed.

    Attributes:
        weights: The start of the hash of its weights.
        geometry: The `GEOMETRY_KEYS` of its preprocessing, as JSON so that the tuple is hashable.
    """

    model: str
    weights: str
    geometry: str

    def __str__(self) -> str:
        size = "x".join(map(str, json.loads(self.geometry)["input_size"] or ()))
        return f"{self.model} ({self.weights}, input {size})"


class StoredOrder(NamedTuple):
    """The stored orders of one method for all images, identified by their order fingerprint."""

    fingerprint: str
    source_model: SourceModel


class RunVariant(NamedTuple):
    """The Parquet files of a run with equal metadata, and the descriptions of their results."""

    stored: StoredSettings
    part_names: list[str]
    results: list[ResultDescription]

    @property
    def preprocessing(self) -> Settings:
        """That of the orders' model, even if these rows have scored them on another model."""
        return self.stored.orders.get("preprocessing") or self.stored.preprocessing


def resolve_stored_orders(settings: Settings) -> Settings:
    """Replace the setting `orders` with the exact identity of the orders that it selects.

    Workers can then build their work without searching the other run. An already resolved setting
    is looked up again.

    Raises:
        UsageError: If the run has no matching orders for a method, or if the choice is ambiguous.
            The message lists the differences or the candidates.
    """
    evaluation = Evaluation.read(settings)
    if not evaluation.orders or not evaluation.methods:
        return dict(settings)
    return {**settings, "orders": asdict(_look_up_orders(evaluation))}


def find_order_source(evaluation: Evaluation) -> OrderSource | None:
    """Return the orders that an evaluation scores, and look them up unless they are resolved."""
    if not evaluation.orders:
        return None
    source = _parse_selector(evaluation.orders)
    return source if source.fingerprints else _look_up_orders(evaluation)


def _look_up_orders(evaluation: Evaluation) -> OrderSource:
    selector = _parse_selector(evaluation.orders or "")
    data = build_dataset(vars(evaluation))
    run = RunDir(selector.run, CURVES)
    describe = partial(_describe_result, Describer(evaluation.plugins), data)
    variants = _read_run_variants(run, describe)
    requested = StoredSettings(
        dataset=evaluation.dataset,
        target=evaluation.target,
        answer=evaluation.answer,
        methods=evaluation.methods,
        players=evaluation.players,
        masking=evaluation.masking,
    )

    orders_by_method = {}
    for name in evaluation.methods:
        candidates = _find_matching_orders(run, variants, describe(requested, name))
        orders_by_method[name] = _apply_selector(candidates, selector, name)
    model, weights, geometry = _get_only_source_model(run, orders_by_method)
    fingerprints = {
        name: _get_only_fingerprint(run, name, orders) for name, orders in orders_by_method.items()
    }
    return OrderSource(run.out, model, weights, json.loads(geometry), fingerprints)


def _parse_selector(orders: Settings | str) -> OrderSource:
    """Validate the setting `orders`. A string is taken as the run directory."""
    selector: dict[str, Any] = {"run": orders} if isinstance(orders, str) else dict(orders)
    if not selector.get("run") or set(selector) - {entry.name for entry in fields(OrderSource)}:
        raise UsageError(
            f"orders={orders}: This value has no valid form. Give a run directory, or "
            "{run: <directory>, model: <name>} if the run has orders of several models."
        )
    return OrderSource(**selector)


def _describe_result(
    describer: Describer, data: Shards, stored: StoredSettings, method: str
) -> ResultDescription:
    """Describe a method's result. If the target is the name of a class, `data` resolves it."""
    target = str(stored.target)
    with suppress(UsageError):  # A name that the dataset lacks is compared as text.
        target = resolve_target(target, data.names() or [])
    return describer.describe(replace(stored, target=target), method)


def _read_run_variants(
    run: RunDir, describe: Callable[[StoredSettings, str], ResultDescription]
) -> list[RunVariant]:
    """Read the footer of every Parquet file of a run, and group the files by their metadata.

    Files without settings or fingerprints are skipped. `UsageError` is raised if no file remains.
    """
    part_names = run.list_parts()
    settings_by_part = run.map_part_paths(run.read_part_settings, part_names)
    variants: dict[str, RunVariant] = {}
    for part_name, part_settings in zip(part_names, settings_by_part, strict=True):
        for stored in (x for x in part_settings if x.dataset and x.fingerprints):
            if stored.key not in variants:
                results = [describe(stored, method) for method in stored.fingerprints]
                variants[stored.key] = RunVariant(stored, [], results)
            variants[stored.key].part_names.append(part_name)
    if not variants:
        raise UsageError(
            f"orders={run.out}: This directory has no results. Run `{CURVES.job}` there first."
        )
    return list(variants.values())


def _find_matching_orders(
    run: RunDir, variants: Sequence[RunVariant], wanted: ResultDescription
) -> list[StoredOrder]:
    """Return the stored orders, of any model and under any name, that match a wanted method.

    The result is never empty: `UsageError` is raised if no usable order matches.
    """
    method_name = wanted.method.name
    variants_by_fingerprint: dict[str, list[RunVariant]] = {}
    same_name_mismatches: list[list[Difference]] = []
    has_outdated_orders = False
    for variant in variants:
        for result in variant.results:
            if differences := find_differences(result, wanted, FREE_FIELDS):
                same_name_mismatches += [differences] * (result.method.name == method_name)
            elif result.fingerprint in variant.stored.unusable_fingerprints:
                has_outdated_orders = True
            else:
                variants_by_fingerprint.setdefault(result.fingerprint, []).append(variant)

    orders = {
        _read_stored_order(run, matching_variants, fingerprint)
        for fingerprint, matching_variants in variants_by_fingerprint.items()
    }
    usable_orders = sorted(order for order in orders if order is not None)
    if usable_orders:
        return usable_orders
    if variants_by_fingerprint:
        raise UsageError(
            f"orders={run.out}: The orders of {method_name} were stored before orders had "
            "fingerprints. Compute them again in a new run directory."
        )
    if has_outdated_orders:
        raise UsageError(
            f"orders={run.out}: The rows of {method_name} predate a correction. Repeat the command "
            "of that run first."
        )
    if same_name_mismatches:
        fewest_differences = format_differences(min(same_name_mismatches, key=len), "there", "here")
        raise UsageError(
            f"orders={run.out}: The stored orders of {method_name} do not fit these settings: "
            f"{fewest_differences}. Use the settings of that run."
        )
    stored_names = {name for variant in variants for name in variant.stored.fingerprints}
    raise UsageError(
        f"orders={run.out}: This run has no orders of {method_name}. Choose among its methods: "
        f"{_format_sorted(stored_names)}."
    )


def _apply_selector(
    orders: Sequence[StoredOrder], selector: OrderSource, method_name: str
) -> list[StoredOrder]:
    """Keep the orders that the user has chosen, or raise `UsageError` if no order is left."""
    selected = [
        order
        for order in orders
        if selector.fingerprints.get(method_name) in (None, order.fingerprint)
        and (not selector.model or selector.model == order.source_model.model)
        and (not selector.weights or selector.weights == order.source_model.weights)
    ]
    if not selected:
        choice = {key: x for key, x in vars(selector).items() if x and key != "preprocessing"}
        models = _format_sorted({order.source_model for order in orders})
        raise UsageError(
            f"orders={choice}: No orders of {method_name} match this choice. Choose among the "
            f"stored orders, which are from {models}. In orders, `model` is the name and `weights` "
            "is the hash in parentheses."
        )
    return selected


def _get_only_source_model(
    run: RunDir, orders_by_method: Mapping[str, Sequence[StoredOrder]]
) -> SourceModel:
    """Return the model of all selected orders, or raise UsageError if there are several."""
    models = {order.source_model for orders in orders_by_method.values() for order in orders}
    if len(models) > 1:
        raise UsageError(
            f"orders={run.out}: This run has orders of several models: {_format_sorted(models)}. "
            f"Choose one with orders={{run: {run.out}, model: <name>, weights: <hash>}}."
        )
    return models.pop()


def _get_only_fingerprint(run: RunDir, method_name: str, orders: Sequence[StoredOrder]) -> str:
    """Return the fingerprint of a method's orders, or raise UsageError if there are several."""
    if len(orders) > 1:
        fingerprints = _format_sorted({order.fingerprint for order in orders})
        raise UsageError(
            f"orders={run.out}: The orders of {method_name} were computed with several precisions "
            f"or releases, and have the order_fingerprint values {fingerprints}. Choose one with "
            f"orders={{run: {run.out}, fingerprints: {{{method_name}: <fingerprint>}}}}."
        )
    return orders[0].fingerprint


def _read_stored_order(
    run: RunDir, variants: Sequence[RunVariant], fingerprint: str
) -> StoredOrder | None:
    """Identify the orders behind a row fingerprint, or return None if no row identifies them.

    Only the first row that is found with this fingerprint is used.
    """
    for variant, part_name in _interleave_parts(variants):
        (table,) = run.map_part_tables(ORIGIN_COLUMNS, lambda _, table: table, [part_name])
        rows = table.filter(pc.equal(table["fingerprint"], fingerprint)).slice(0, 1).to_pylist()
        if not rows:
            continue
        (row,) = rows
        if row["order_fingerprint"] is None:
            return None
        geometry = {key: variant.preprocessing.get(key) for key in GEOMETRY_KEYS}
        source_model = SourceModel(  # Another model may have scored the order in this row.
            model=str(row["order_model"] or row["model"]),
            weights=str(row["order_weights"] or row["weights"]),
            geometry=json.dumps(geometry, sort_keys=True),
        )
        return StoredOrder(row["order_fingerprint"], source_model)
    return None


def _interleave_parts(variants: Sequence[RunVariant]) -> Iterator[tuple[RunVariant, str]]:
    """Yield the files of all variants in turn, because a variant may lack rows that it lists."""
    for part_names in zip_longest(*(variant.part_names for variant in variants)):
        for variant, part_name in zip(variants, part_names, strict=True):
            if part_name is not None:
                yield variant, part_name


def _format_sorted(values: Iterable[object]) -> str:
    """Join the texts of values with commas, in alphabetical order."""
    return ", ".join(sorted(map(str, values)))
