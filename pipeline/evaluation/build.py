"""Turn settings into the work of a curves run, with the addresses of its rows."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from pipeline.answers import check_answer_fits_model
from pipeline.components import (
    build_from_settings,
    compute_fingerprint,
    describe_component,
    get_component_name,
)
from pipeline.errors import UsageError
from pipeline.evaluation.stored_orders import resolve_stored_orders
from pipeline.evaluation.transfer import (
    TransferWork,
    build_placeholder_methods,
    check_players_transferable,
)
from pipeline.evaluation.work import CurvesWork
from pipeline.models import Model
from pipeline.studies.work import (
    build_methods,
    load_configured_model,
    open_dataset_for_model,
    resolve_target_setting,
)


def build_curves_work(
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
        if table and paper_tables.has_row_for_methods(table, list(named)):
            paper_tables.check_table(table, list(named))
    model = model or load_configured_model(settings, device)
    answer = build_from_settings(settings, "answer") if settings.get("answer") else None
    check_answer_fits_model(answer, model)
    data, classes, shared = open_dataset_for_model(settings, model)
    if answer is not None:
        shared["answer"] = describe_component(answer)
    players, masking, curve_masking, judge = (
        build_from_settings(settings, role)
        for role in ("players", "masking", "curve_masking", "judge")
    )
    chosen = build_methods(settings)
    asked = ("dataset", "target", "answer")  # all else is of the model
    judging = {name: what for name, what in shared.items() if name not in asked}
    cut, judges = {"players": players, "masking": masking}, {"judge": judge}
    judges["curve_masking"] = curve_masking
    orders = compute_order_fingerprints(
        shared, cut, chosen, partial(describe_component, model=model)
    )
    judged = {role: describe_component(one) for role, one in judges.items()}
    names = {
        "model": model.name,
        "weights": model.weights_hash[:8],
        **{role: get_component_name(one) for role, one in (cut | judges).items()},
    }
    source = settings.get("orders")
    if source and "fingerprints" not in source:
        source = resolve_stored_orders(settings)["orders"]
    if source:
        check_players_transferable(players, model, source["preprocessing"], source["run"])
        if own := [n for n, order in orders.items() if order in source["fingerprints"].values()]:
            raise UsageError(
                f"orders={source['run']}: its orders of {', '.join(own)} are this model's own; "
                "give another model, or leave orders out"
            )
        orders = source["fingerprints"]
        judged["on"] = judging
        names |= {"order_model": source["model"], "order_weights": source["weights"]}
    prints = compute_row_fingerprints(judged, orders)
    for name in prints:
        if twin := next((n for n in prints if n != name and prints[n] == prints[name]), None):
            raise UsageError(f"methods: {name} and {twin} are the same; leave one of them out")
    kind = TransferWork if source else CurvesWork
    return kind(
        data=data,
        model=model,
        players=players,
        masking=curve_masking if source else masking,
        curve_masking=curve_masking,
        judge=judge,
        methods=build_placeholder_methods(chosen) if source else chosen,
        names=names,
        fingerprints=prints,
        order_fingerprints=orders,
        target=resolve_target_setting(settings, classes.names),
        classes=classes,
        answer=answer,
        source_run=source["run"] if source else "",
    )


def compute_order_fingerprints(
    shared: Mapping[str, Any],
    cut: Mapping[str, Any],
    methods: Mapping[str, Any],
    content: Callable[[Any], Any] = describe_component,
) -> dict[str, str]:
    """Addresses of methods' orders. `cut`: players and masking; `content`: what a component is."""
    common = {**shared, **{role: content(one) for role, one in cut.items()}}
    return {
        name: compute_fingerprint(common | {"method": content(m)}) for name, m in methods.items()
    }


def compute_row_fingerprints(
    judged: Mapping[str, Any], orders: Mapping[str, str]
) -> dict[str, str]:
    """Addresses of rows, by what judges their orders."""
    return {name: compute_fingerprint({**judged, "order": order}) for name, order in orders.items()}
