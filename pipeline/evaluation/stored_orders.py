"""Find the stored orders of another run that the settings ask for.

Data set, players, masking, target and methods are the same; the model, what judges and how it is
computed may be others. Components are compared by what they are, not by what files call them.
"""

import json
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import zip_longest
from typing import Any, NamedTuple

import pyarrow.compute as pc

from pipeline.components import build_component, describe_component
from pipeline.data import build_dataset, get_dataset_fingerprint_settings
from pipeline.data.shards import Shards
from pipeline.errors import UsageError
from pipeline.evaluation.rows import CURVES
from pipeline.evaluation.transfer import GEOMETRY_KEYS
from pipeline.storage import RunDir
from pipeline.studies.work import resolve_target_setting

CHOICE = ("run", "model", "weights", "fingerprints")
"""What says which orders are meant, where a run holds several."""
FOUND = ("preprocessing",)
COLUMNS = ("fingerprint", "order_fingerprint", "model", "weights", "order_model", "order_weights")


class SourceModel(NamedTuple):
    """The model that orders are of; `geometry`: what it sees of an image, as JSON."""

    model: str
    weights: str
    geometry: str

    def __str__(self) -> str:
        size = "x".join(map(str, json.loads(self.geometry)["input_size"] or ()))
        return f"{self.model} ({self.weights}, input {size})"


class StoredOrder(NamedTuple):
    """The address of a method's orders, and whose they are."""

    fingerprint: str
    origin: SourceModel


class RunVariant(NamedTuple):
    """One way that some parts were made, by their metadata; what its orders depend on besides the
    model: in common, and by method."""

    made: Mapping[str, Any]
    parts: list[str]
    common: dict[str, Any]
    methods: dict[str, Any]

    @classmethod
    def of(
        cls, made: Mapping[str, Any], parts: list[str], data: Shards, plugins: Sequence[str]
    ) -> "RunVariant":
        """Classes are named, on `data`, as those of ours are."""
        settings = made["config"]
        asked = str(settings.get("target"))
        with suppress(UsageError):
            asked = resolve_target_setting({"target": asked}, data.names() or [])
        common = {
            "dataset": get_dataset_fingerprint_settings(settings["dataset"]),
            "target": asked,
            "players": _content(settings.get("players"), plugins),
            "masking": _content(settings.get("masking"), plugins),
        }
        methods = settings.get("methods", {})
        return cls(made, parts, common, {n: _content(methods[n], plugins) for n in methods})


def resolve_stored_orders(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Settings whose `orders`, a run directory, is a mapping of all that there is to know: the run,
    the model that its orders are of, GEOMETRY of that, and the orders' addresses by method. Such a
    mapping, or one of CHOICE, is looked up again.

    Raises UsageError where the run holds no order of a method, or several; says what differs.
    """
    given = settings.get("orders")
    if not given or not settings["methods"]:
        return dict(settings)
    asked = {"run": given} if isinstance(given, str) else dict(given)
    if not asked.get("run") or set(asked) - {*CHOICE, *FOUND}:
        raise UsageError(
            f"orders={given}: give a run directory, or {{run: <directory>, model: <name>}} where "
            "it holds orders of several models"
        )
    plugins = settings.get("plugins", ())
    data, run = build_dataset(settings), RunDir(asked["run"], CURVES)
    mine, ways = RunVariant.of({"config": settings}, [], data, plugins), _ways(run, data, plugins)
    orders = {name: _orders(name, mine, ways, run, asked) for name in settings["methods"]}
    origins = {origin for found in orders.values() for _, origin in found}
    if len(origins) > 1:
        raise UsageError(
            f"orders={run.out}: its orders are of several models, {_listed(origins)}; choose one: "
            f"orders={{run: {run.out}, model: <name>, weights: <hash>}}"
        )
    for name, found in orders.items():
        if len(found) > 1:
            raise UsageError(
                f"orders={run.out}: its orders of {name} were made with several precisions or "
                f"releases, as order_fingerprint tells: {_listed({order for order, _ in found})}; "
                f"choose: orders={{run: {run.out}, fingerprints: {{{name}: <one of these>}}}}"
            )
    (origin,) = origins
    known = {
        "run": run.out,
        "model": origin.model,
        "weights": origin.weights,
        "preprocessing": json.loads(origin.geometry),
        "fingerprints": {name: found[0][0] for name, found in orders.items()},
    }
    return dict(settings) | {"orders": known}


def _ways(run: RunDir, data: Shards, plugins: Sequence[str]) -> list[RunVariant]:
    """How a run's parts were made, each way once. Reads footers."""
    names = run.list_parts()
    ways: dict[str, tuple[Mapping[str, Any], list[str]]] = {}
    found = run.map_part_paths(run.read_part_metadata, names)
    for name, made in zip(names, found, strict=True):
        if made.get("config") and made.get("fingerprints"):
            ways.setdefault(json.dumps(made, sort_keys=True), (made, []))[1].append(name)
    if not ways:
        raise UsageError(f"orders={run.out}: no results there; run {CURVES.job} first")
    return [RunVariant.of(made, names, data, plugins) for made, names in ways.values()]


def _orders(
    name: str, mine: RunVariant, ways: Sequence[RunVariant], run: RunDir, asked: Mapping[str, Any]
) -> list[StoredOrder]:
    """A method's orders that fit, of the model that is asked for."""
    fitting, differing, named = (
        defaultdict[str, list[RunVariant]](list),
        list[list[str]](),
        set[str](),
    )
    for way in ways:
        common = list(_differences("", way.common, mine.common))
        for other, fingerprint in way.made["fingerprints"].items():
            theirs = way.methods.get(other)
            apart = common + list(_differences(f"methods.{name}", theirs, mine.methods[name]))
            named.add(other)
            if not apart:
                fitting[fingerprint].append(way)
            elif other == name:
                differing.append(apart)
    orders = {_order(run, made_so, fingerprint) for fingerprint, made_so in fitting.items()}
    there = sorted(order for order in orders if order is not None)
    if not there:
        said = f"no orders of {name} there; it holds those of {', '.join(sorted(named))}"
        if fitting:
            said = f"its orders of {name} were made before they had addresses; compute them anew"
        elif differing:
            said = f"its orders of {name} do not fit: {'; '.join(min(differing, key=len))}"
        raise UsageError(f"orders={run.out}: {said}")
    print_ = asked.get("fingerprints", {}).get(name)
    fits = [
        order
        for order in there
        if print_ in (None, order.fingerprint)
        and all(asked.get(k) in (None, getattr(order.origin, k)) for k in ("model", "weights"))
    ]
    if not fits:
        choice = {key: asked[key] for key in CHOICE if asked.get(key)}
        raise UsageError(
            f"orders={choice}: the orders of {name} there are of "
            f"{_listed({order.origin for order in there})}"
        )
    return fits


def _order(run: RunDir, ways: Sequence[RunVariant], fingerprint: str) -> StoredOrder | None:
    """The order of rows with a fingerprint; None where they do not say. A way may name rows that
    none of its parts holds, so parts of all are looked at in turn."""
    for names in zip_longest(*(way.parts for way in ways)):
        for way, name in zip(ways, names, strict=True):
            if name is None:
                continue
            (table,) = run.map_part_tables(COLUMNS, lambda _, table: table, [name])
            mine = table.filter(pc.equal(table["fingerprint"], fingerprint)).slice(0, 1)
            for row in mine.to_pylist():
                if row["order_fingerprint"] is None:
                    return None
                # rows that were judged on another model themselves say whose order it is
                lent = way.made["config"].get("orders") or {}
                seen = lent.get("preprocessing") or way.made["preprocessing"]
                geometry = json.dumps({key: seen.get(key) for key in GEOMETRY_KEYS}, sort_keys=True)
                model, weights = (str(row[f"order_{c}"] or row[c]) for c in ("model", "weights"))
                return StoredOrder(row["order_fingerprint"], SourceModel(model, weights, geometry))
    return None


def _differences(name: str, there: Any, here: Any) -> Iterator[str]:
    """What differs between two trees of plain values, by dotted name."""
    if not (isinstance(there, Mapping) and isinstance(here, Mapping)):
        if there != here:
            yield f"{name} is {there} there, {here} here"
    elif there.get("class") != here.get("class"):
        kinds = (str(one.get("class")).rpartition(".")[2] for one in (there, here))
        yield "{} is {} there, {} here".format(name, *kinds)
    else:
        for key in dict.fromkeys((*here, *there)):
            yield from _differences(f"{name}.{key}" if name else key, there.get(key), here.get(key))


def _content(node: Any, plugins: Sequence[str]) -> Any:
    """What a component is; its settings where it can be built no more."""
    try:
        return describe_component(build_component(node, allowed=plugins))
    except UsageError:
        return node


def _listed(found: Iterable[Any]) -> str:
    return ", ".join(sorted(map(str, found)))
