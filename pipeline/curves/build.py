"""Build the work of the main evaluation from settings, and compute the fingerprints of its rows.

There are two levels of fingerprints. The order fingerprint covers everything that determines an
order: the model, the data, the players, the masking and the method. The row fingerprint adds the
metric and the evaluation masking. A run with a new metric can therefore reuse stored orders.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from ..core.components import (
    build_from_settings,
    compute_fingerprint,
    describe_component,
    get_component_name,
)
from ..core.components.options import read_options
from ..errors import UsageError
from ..inference.answers import check_answer_fits_model
from ..models import Model
from ..studies.base.work import build_methods, load_configured_model, open_dataset_for_model
from ..studies.base.work.donor_pool import build_donor_pool, describe_donors
from .stored_orders import resolve_stored_orders
from .transfer import (
    TransferWork,
    build_placeholder_methods,
    check_players_transferable,
)
from .work import CurvesWork

NON_MODEL_IDENTITY_KEYS = ("dataset", "target", "answer")
"""The keys of the shared identity that do not describe the model."""


@dataclass(frozen=True)
class _CurvesOptions:
    """The settings that this module reads itself. Settings stored by older runs may lack some."""

    methods: Mapping[str, Any]
    answer: Mapping[str, Any] | None = None
    orders: Any = None
    published: Mapping[str, Any] | None = None
    table: Mapping[str, Any] | None = None


def build_curves_work(
    settings: Mapping[str, Any], device: str = "cpu", model: Model | None = None
) -> CurvesWork:
    """Build the components of an evaluation and combine them into its work.

    If the setting `orders` names another run, the result is a `TransferWork`. `device` is used only
    if no loaded `model` is given.
    """
    options = read_options(_CurvesOptions, settings)
    _check_paper_settings(options)
    model = model or load_configured_model(settings, device)
    answer = build_from_settings(settings, "answer") if options.answer else None
    check_answer_fits_model(answer, model)
    data, classes, identity = open_dataset_for_model(settings, model)
    if answer is not None:
        identity["answer"] = describe_component(answer)

    players = build_from_settings(settings, "players")
    masking = build_from_settings(settings, "masking")
    curve_masking = build_from_settings(settings, "curve_masking")
    judge = build_from_settings(settings, "judge")
    methods = build_methods(settings)
    search_components = {"players": players, "masking": masking}
    metric_components = {"judge": judge, "curve_masking": curve_masking}

    donor_pool = build_donor_pool([masking, curve_masking], model, data, classes)
    order_fingerprints = compute_order_fingerprints(
        identity | describe_donors(donor_pool, masking),
        search_components,
        methods,
        partial(describe_component, model=model),
    )
    metric_identity = {role: describe_component(part) for role, part in metric_components.items()}
    metric_identity |= describe_donors(donor_pool, curve_masking)
    names = {"model": model.name, "weights": model.weights_hash[:8]}
    names["ranking_precision"] = model.ranking
    for role, component in (search_components | metric_components).items():
        names[role] = get_component_name(component)

    source = options.orders
    if source and "fingerprints" not in source:
        source = resolve_stored_orders(settings)["orders"]
    if source:
        check_players_transferable(players, model, source["preprocessing"], source["run"])
        _check_orders_are_from_other_model(order_fingerprints, source)
        order_fingerprints = source["fingerprints"]
        # The stored orders identify their own model, so the scoring model must be added.
        metric_identity["on"] = {
            key: value for key, value in identity.items() if key not in NON_MODEL_IDENTITY_KEYS
        }
        names |= {"order_model": source["model"], "order_weights": source["weights"]}
        masking = curve_masking
        methods = build_placeholder_methods(methods)

    fingerprints = compute_row_fingerprints(metric_identity, order_fingerprints)
    _check_methods_differ(fingerprints)
    work_class = TransferWork if source else CurvesWork
    return work_class(
        data=data,
        model=model,
        players=players,
        masking=masking,
        curve_masking=curve_masking,
        judge=judge,
        methods=methods,
        names=names,
        fingerprints=fingerprints,
        order_fingerprints=order_fingerprints,
        target=identity["target"],
        classes=classes,
        answer=answer,
        donor_pool=donor_pool,
        source_run=source["run"] if source else "",
    )


build = build_curves_work
"""The name under which the registry of studies calls the builder of each study."""


def compute_order_fingerprints(
    identity: Mapping[str, Any],
    search_components: Mapping[str, Any],
    methods: Mapping[str, Any],
    describe: Callable[[Any], Any] = describe_component,
) -> dict[str, str]:
    """Hash everything that determines the orders of each method.

    `identity` describes the model and the data, and `search_components` holds `players` and
    `masking`.
    """
    shared = {**identity, **{role: describe(part) for role, part in search_components.items()}}
    return {
        name: compute_fingerprint(shared | {"method": describe(method)})
        for name, method in methods.items()
    }


def compute_row_fingerprints(
    metric_identity: Mapping[str, Any], order_fingerprints: Mapping[str, str]
) -> dict[str, str]:
    """Hash each method's order fingerprint together with the metric and the evaluation masking."""
    return {
        name: compute_fingerprint({**metric_identity, "order": order_fingerprint})
        for name, order_fingerprint in order_fingerprints.items()
    }


def _check_paper_settings(options: _CurvesOptions) -> None:
    """Validate the settings `published` and `table` before the run, not in its report.

    An invalid setting raises `UsageError`. A table whose rows name only methods that this run lacks
    is not checked.
    """
    if not options.published and not options.table:
        return
    # This import loads the report's libraries, which most runs and their workers do not need.
    from .analysis import paper_tables

    paper_tables.check_published(options.published or {})
    method_names = list(options.methods)
    if paper_tables.has_row_for_methods(options.table, method_names):
        paper_tables.check_table(options.table, method_names)


def _check_orders_are_from_other_model(
    own_fingerprints: Mapping[str, str], source: Mapping[str, Any]
) -> None:
    """Raise UsageError if the stored orders were computed with the model that is to score them."""
    stored_fingerprints = source["fingerprints"].values()
    names = [name for name, value in own_fingerprints.items() if value in stored_fingerprints]
    if names:
        raise UsageError(
            f"orders={source['run']}: The stored orders of {', '.join(names)} are this model's "
            "own orders. Choose another model, or remove the setting orders."
        )


def _check_methods_differ(fingerprints: Mapping[str, str]) -> None:
    """Raise UsageError if two methods have the same fingerprint, and so the same rows."""
    name_by_fingerprint: dict[str, str] = {}
    for name, fingerprint in fingerprints.items():
        first_name = name_by_fingerprint.setdefault(fingerprint, name)
        if first_name != name:
            raise UsageError(
                f"methods: The methods {first_name} and {name} are the same. Remove one of them."
            )
