"""Find the stored orders of another run that the setting `orders` refers to.

The dataset, the players, the masking, the target and the methods must be the same in both runs. The
model, the metric and the engine settings may differ. Components are compared by their class and
fields, not by the names that the settings give them.
"""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, fields
from itertools import zip_longest
from typing import NamedTuple

import pyarrow.compute as pc

from ..core.components import build_component, describe_component
from ..core.components.options import Settings, read_options
from ..core.storage import RunDir
from ..data import build_dataset, get_dataset_fingerprint_settings
from ..data.shards import Shards
from ..errors import UsageError
from ..studies.base.work import Row, resolve_target
from .evaluation import Evaluation
from .rows import CURVES
from .transfer import GEOMETRY_KEYS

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


@dataclass(frozen=True)
class _Metadata:
    """The entries of a Parquet file's metadata that describe its orders."""

    config: Settings | None = None
    fingerprints: Mapping[str, str] | None = None
    preprocessing: Settings = field(default_factory=dict)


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


class OrderSettings(NamedTuple):
    """The settings that determine orders, apart from the model, as comparable plain values.

    Attributes:
        shared: The description of the dataset, the target, the players and the masking.
        methods: The description of each method, by its name.
    """

    shared: dict[str, object]
    methods: dict[str, object]


class RunVariant(NamedTuple):
    """The Parquet files of a run with equal metadata. `preprocessing` is that of their orders."""

    fingerprints: Mapping[str, str]
    preprocessing: Settings
    part_names: list[str]
    order_settings: OrderSettings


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
    wanted = _describe_order_settings(evaluation, data, evaluation.plugins)
    variants = _read_run_variants(run, data, evaluation.plugins)

    orders_by_method = {}
    for name in wanted.methods:
        candidates = _find_matching_orders(run, variants, wanted, name)
        orders_by_method[name] = _apply_selector(candidates, selector, name)
    model, weights, geometry = _get_only_source_model(run, orders_by_method)
    fingerprints = {
        name: _get_only_fingerprint(run, name, orders) for name, orders in orders_by_method.items()
    }
    return OrderSource(run.out, model, weights, json.loads(geometry), fingerprints)


def _parse_selector(orders: Settings | str) -> OrderSource:
    """Validate the setting `orders`. A string is taken as the run directory."""
    selector = {"run": orders} if isinstance(orders, str) else dict(orders)
    if not selector.get("run") or set(selector) - {entry.name for entry in fields(OrderSource)}:
        raise UsageError(
            f"orders={orders}: This value has no valid form. Give a run directory, or "
            "{run: <directory>, model: <name>} if the run has orders of several models."
        )
    return read_options(OrderSource, selector)


def _describe_order_settings(
    evaluation: Evaluation, data: Shards, plugins: Sequence[str]
) -> OrderSettings:
    """Extract the settings that determine orders. A class name is resolved with `data`."""
    target = str(evaluation.target)
    with suppress(UsageError):  # A name that the dataset lacks is compared as text.
        target = resolve_target(target, data.names() or [])
    shared = {
        "dataset": get_dataset_fingerprint_settings(evaluation.dataset),
        "target": target,
        "players": _describe_if_buildable(evaluation.players, plugins),
        "masking": _describe_if_buildable(evaluation.masking or {}, plugins),
    }
    methods = {name: _describe_if_buildable(x, plugins) for name, x in evaluation.methods.items()}
    return OrderSettings(shared, methods)


def _describe_if_buildable(component_settings: Settings, plugins: Sequence[str]) -> object:
    """Return a component's description, or its raw settings if it can no longer be built."""
    try:
        return describe_component(build_component(component_settings, allowed=plugins))
    except UsageError:
        return component_settings


def _read_run_variants(run: RunDir, data: Shards, plugins: Sequence[str]) -> list[RunVariant]:
    """Read the footer of every Parquet file of a run, and group the files by their metadata.

    Files without settings or fingerprints are skipped. `UsageError` is raised if no file remains.
    """
    part_names = run.list_parts()
    by_part = zip(
        part_names, run.map_part_paths(run.read_part_provenances, part_names), strict=True
    )
    variants: dict[str, RunVariant] = {}
    for part_name, metadata in ((name, x) for name, provenances in by_part for x in provenances):
        stored = read_options(_Metadata, metadata)
        if not stored.config or not stored.fingerprints:
            continue
        key = json.dumps(metadata, sort_keys=True)
        if key not in variants:
            evaluation = Evaluation.read(stored.config)
            # These rows may themselves have scored the orders of another model.
            source = _parse_selector(evaluation.orders) if evaluation.orders else stored
            variants[key] = RunVariant(
                stored.fingerprints,
                source.preprocessing or stored.preprocessing,
                [],
                _describe_order_settings(evaluation, data, plugins),
            )
        variants[key].part_names.append(part_name)
    if not variants:
        raise UsageError(
            f"orders={run.out}: This directory has no results. Run `{CURVES.job}` there first."
        )
    return list(variants.values())


def _find_matching_orders(
    run: RunDir, variants: Sequence[RunVariant], wanted: OrderSettings, method_name: str
) -> list[StoredOrder]:
    """Return the stored orders, of any model and under any name, that match a wanted method.

    The result is never empty: `UsageError` is raised if no usable order matches.
    """
    variants_by_fingerprint: dict[str, list[RunVariant]] = {}
    same_name_mismatches: list[list[str]] = []
    stored_names: set[str] = set()
    for variant in variants:
        stored = variant.order_settings
        shared_differences = list(_iter_differences("", stored.shared, wanted.shared))
        for stored_name, fingerprint in variant.fingerprints.items():
            stored_names.add(stored_name)
            method_differences = _iter_differences(
                f"methods.{method_name}",
                stored.methods.get(stored_name),
                wanted.methods[method_name],
            )
            differences = [*shared_differences, *method_differences]
            if not differences:
                variants_by_fingerprint.setdefault(fingerprint, []).append(variant)
            elif stored_name == method_name:
                same_name_mismatches.append(differences)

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
    if same_name_mismatches:
        fewest_differences = "; ".join(min(same_name_mismatches, key=len))
        raise UsageError(
            f"orders={run.out}: The stored orders of {method_name} do not fit these settings: "
            f"{fewest_differences}. Use the settings of that run."
        )
    raise UsageError(
        f"orders={run.out}: This run has no orders of {method_name}. Choose among its methods: "
        f"{_format_sorted(stored_names)}."
    )


def _apply_selector(
    orders: Sequence[StoredOrder], selector: OrderSource, method_name: str
) -> list[StoredOrder]:
    """Keep the orders that have the model, weights and fingerprint that the user chose.

    Raises:
        UsageError: If no order is left.
    """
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
        return StoredOrder(row["order_fingerprint"], _get_source_model(row, variant.preprocessing))
    return None


def _interleave_parts(variants: Sequence[RunVariant]) -> Iterator[tuple[RunVariant, str]]:
    """Yield the files of all variants in turn, because a variant may lack rows that it lists."""
    for part_names in zip_longest(*(variant.part_names for variant in variants)):
        for variant, part_name in zip(variants, part_names, strict=True):
            if part_name is not None:
                yield variant, part_name


def _get_source_model(row: Row, preprocessing: Settings) -> SourceModel:
    """Return the model that computed a row's order, even if another model scored it in that row."""
    return SourceModel(
        model=str(row["order_model"] or row["model"]),
        weights=str(row["order_weights"] or row["weights"]),
        geometry=json.dumps({key: preprocessing.get(key) for key in GEOMETRY_KEYS}, sort_keys=True),
    )


def _iter_differences(name: str, stored: object, wanted: object) -> Iterator[str]:
    """Yield a phrase for each difference between two nested descriptions, with its dotted name.

    If two components have different classes, only that is reported, and not their settings.
    """
    if not (isinstance(stored, Mapping) and isinstance(wanted, Mapping)):
        if stored != wanted:
            yield f"{name} is {stored} there, {wanted} here"
    elif stored.get("class") != wanted.get("class"):
        stored_class = str(stored.get("class")).rpartition(".")[2]
        wanted_class = str(wanted.get("class")).rpartition(".")[2]
        yield f"{name} is {stored_class} there, {wanted_class} here"
    else:
        for key in dict.fromkeys((*wanted, *stored)):
            child_name = f"{name}.{key}" if name else key
            yield from _iter_differences(child_name, stored.get(key), wanted.get(key))


def _format_sorted(values: Iterable[object]) -> str:
    """Join the texts of values with commas, in alphabetical order."""
    return ", ".join(sorted(map(str, values)))
