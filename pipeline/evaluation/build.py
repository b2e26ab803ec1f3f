"""Turn settings into the work of a curves run, with the addresses of its rows."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from pipeline.answers import check
from pipeline.components import content, fingerprint, name_of, part
from pipeline.errors import UsageError
from pipeline.evaluation.stored_orders import located
from pipeline.evaluation.transfer import Transfer, check_players, lent
from pipeline.evaluation.work import CurvesWork
from pipeline.models import Model
from pipeline.studies.work import explained, load, methods, target


def build(
    settings: Mapping[str, Any], device: str = "cpu", model: Model | None = None
) -> CurvesWork:
    """Orders are addressed by what finds them, rows by their order and what judges it.

    `orders` are another model's, looked up unless they were: this model is then what judges.
    Raises UsageError for whatever does not fit together.
    """
    published, table, named = settings.get("published"), settings.get("table"), settings["methods"]
    if published or table:  # workers never ask, and do without what a report imports
        from pipeline.evaluation.analysis import paper_tables

        paper_tables.check_published(published or {})
        if table and paper_tables.concerns(table, list(named)):
            paper_tables.check(table, list(named))
    model = model or load(settings, device)
    answer = part(settings, "answer") if settings.get("answer") else None
    check(answer, model)
    data, classes, shared = explained(settings, model)
    if answer is not None:
        shared["answer"] = content(answer)
    players, masking, curve_masking, judge = (
        part(settings, role) for role in ("players", "masking", "curve_masking", "judge")
    )
    chosen = methods(settings)
    asked = ("dataset", "target", "answer")  # all else is of the model
    judging = {name: what for name, what in shared.items() if name not in asked}
    cut, judges = {"players": players, "masking": masking}, {"judge": judge}
    judges["curve_masking"] = curve_masking
    orders = orders_of(shared, cut, chosen, partial(content, model=model))
    judged = {role: content(one) for role, one in judges.items()}
    names = {
        "model": model.name,
        "weights": model.weights_hash[:8],
        **{role: name_of(one) for role, one in (cut | judges).items()},
    }
    source = settings.get("orders")
    if source and "fingerprints" not in source:
        source = located(settings)["orders"]
    if source:
        check_players(players, model, source["preprocessing"], source["run"])
        if own := [n for n, order in orders.items() if order in source["fingerprints"].values()]:
            raise UsageError(
                f"orders={source['run']}: its orders of {', '.join(own)} are this model's own; "
                "give another model, or leave orders out"
            )
        orders = source["fingerprints"]
        judged["on"] = judging
        names |= {"order_model": source["model"], "order_weights": source["weights"]}
    prints = rows_of(judged, orders)
    for name in prints:
        if twin := next((n for n in prints if n != name and prints[n] == prints[name]), None):
            raise UsageError(f"methods: {name} and {twin} are the same; leave one of them out")
    kind = Transfer if source else CurvesWork
    return kind(
        data=data,
        model=model,
        players=players,
        masking=curve_masking if source else masking,
        curve_masking=curve_masking,
        judge=judge,
        methods=lent(chosen) if source else chosen,
        names=names,
        fingerprints=prints,
        order_fingerprints=orders,
        target=target(settings, classes.names),
        classes=classes,
        answer=answer,
        lender=source["run"] if source else "",
    )


def orders_of(
    shared: Mapping[str, Any],
    cut: Mapping[str, Any],
    methods: Mapping[str, Any],
    content: Callable[[Any], Any] = content,
) -> dict[str, str]:
    """Addresses of methods' orders. `cut`: players and masking; `content`: what a component is."""
    common = {**shared, **{role: content(one) for role, one in cut.items()}}
    return {name: fingerprint(common | {"method": content(m)}) for name, m in methods.items()}


def rows_of(judged: Mapping[str, Any], orders: Mapping[str, str]) -> dict[str, str]:
    """Addresses of rows, by what judges their orders."""
    return {name: fingerprint({**judged, "order": order}) for name, order in orders.items()}
