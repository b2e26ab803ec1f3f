"""Build the work of the main evaluation from settings, and compute the fingerprints of its rows.

There are two levels of fingerprints. The order fingerprint covers everything that determines an
order: the model, the data, the players, the masking and the method. The row fingerprint adds the
metric and the evaluation masking. A run with a new metric can therefore reuse stored orders.
"""

from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from ..attribution.methods.function import place_method
from ..attribution.methods.user_calls import describe_single_logit
from ..attribution.metrics import Judge
from ..attribution.metrics.estimated import apply_curve_points
from ..attribution.metrics.full_heatmaps import describe_heatmap_reading
from ..attribution.metrics.function import FunctionMetric
from ..attribution.metrics.protocol import MetricTraits
from ..attribution.metrics.regions import Regions
from ..core.components import (
    build_component,
    build_from_settings,
    compute_fingerprint,
    describe_component,
    get_component_name,
)
from ..core.components.metric_settings import UNNAMED, format_metric_key, read_metrics
from ..core.components.options import read_options
from ..errors import UsageError
from ..inference.answers import check_answer_fits_model
from ..models import Model
from ..studies.base.work import build_methods, load_configured_model, open_dataset_for_model
from ..studies.base.work.donor_pool import build_donor_pool, describe_donors
from .joint_work import JointWork
from .stored_orders import resolve_stored_orders
from .transfer import (
    TransferWork,
    build_placeholder_methods,
    check_players_transferable,
)
from .work import CurvesWork, MetricList

NON_MODEL_IDENTITY_KEYS = ("dataset", "target", "answer")
"""The keys of the shared identity that do not describe the model."""


@dataclass(frozen=True)
class _CurvesOptions:
    """The settings that this module reads itself. Settings stored by older runs may lack some."""

    methods: Mapping[str, Any]
    answer: Mapping[str, Any] | None = None
    orders: Any = None
    curve_points: int | None = None
    published: Mapping[str, Any] | None = None
    table: Mapping[str, Any] | None = None


def build(
    settings: Mapping[str, Any], device: str = "cpu", model: Model | None = None
) -> CurvesWork | JointWork:
    """Build the work of a run's metrics. The registry calls this."""
    judges = build_metrics(settings)
    build_for_metric = _prepare_builder(settings, device, model)
    if UNNAMED in judges:  # A method that it cannot score is an error, instead of a gap.
        return build_for_metric(judges[UNNAMED], ())
    explaining = build_for_metric(Regions(), ())
    inapplicable = {
        name: explaining.find_inapplicable_methods(judge) for name, judge in judges.items()
    }
    by_metric = {
        name: replace(
            build_for_metric(judge, inapplicable[name]),
            metric_list=MetricList(name, list(judges), inapplicable),
        )
        for name, judge in judges.items()
        if len(inapplicable[name]) < len(explaining.methods)
    }
    if not by_metric:
        reasons = [next(iter(by_method.values())) for by_method in inapplicable.values()]
        raise UsageError(f"metrics: No metric applies to any of the methods. {' '.join(reasons)}")
    if (settings.get("until") or {}).get("method"):
        _check_first_metric_has_curves(*next(iter(judges.items())))
    return JointWork.join(explaining, by_metric)


def build_parts(evaluations: Sequence[Mapping[str, Any]], model: Model) -> list[CurvesWork]:
    """Build the work of each metric of some evaluations, for a command that stores no rows."""
    works = [build(settings, model=model) for settings in evaluations]
    return [part for work in works for part in work.parts if isinstance(part, CurvesWork)]


def build_metrics(settings: Mapping[str, Any]) -> dict[str, Judge]:
    """Build the metrics of a run, which must all differ."""
    judges = {
        name: build_component(node, format_metric_key(name), allowed=settings.get("plugins", ()))
        for name, node in read_metrics(settings).items()
    }
    identities = {
        name: compute_fingerprint(describe_component(judge)) for name, judge in judges.items()
    }
    _check_all_differ("metrics", identities)
    return judges


def build_curves_work(
    settings: Mapping[str, Any], device: str = "cpu", model: Model | None = None
) -> CurvesWork:
    """Build the components of an evaluation and combine them into its work.

    If the setting `orders` names another run, the result is a `TransferWork`. `device` is used only
    if no loaded `model` is given.
    """
    build_for_metric = _prepare_builder(settings, device, model)
    return build_for_metric(build_from_settings(settings, "judge"), ())


def _prepare_builder(
    settings: Mapping[str, Any], device: str, model: Model | None
) -> Callable[[Judge, Container[str]], CurvesWork]:
    """Build all components but the metric.

    The result builds a work from a metric and from the names of the methods to leave out.
    """
    options = read_options(_CurvesOptions, settings)
    _check_paper_settings(options)
    if options.curve_points and (settings.get("until") or {}).get("method"):
        raise UsageError(
            "curve_points: Early stopping needs the AUCs of whole curves. Remove curve_points or "
            "until."
        )
    model = model or load_configured_model(settings, device)
    answer = build_from_settings(settings, "answer") if options.answer else None
    check_answer_fits_model(answer, model)
    data, classes, identity = open_dataset_for_model(settings, model)
    if answer is not None:
        identity["answer"] = describe_component(answer)

    players = build_from_settings(settings, "players")
    masking = build_from_settings(settings, "masking")
    curve_masking = build_from_settings(settings, "curve_masking")
    methods = {name: place_method(x, model.device) for name, x in build_methods(settings).items()}
    search_components = {"players": players, "masking": masking}
    metric_components = {"curve_masking": curve_masking}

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

    _check_all_differ("methods", order_fingerprints)

    def identify_rows(judge: Judge, name: str) -> str:
        reading = describe_heatmap_reading(judge, methods[name], model.input_hw)
        own_identity = metric_identity | {"judge": describe_component(judge)} | reading
        own_identity |= describe_single_logit(model) if isinstance(judge, FunctionMetric) else {}
        return compute_row_fingerprints(own_identity, {name: order_fingerprints[name]})[name]

    def build_for_metric(metric: Judge, left_out: Container[str]) -> CurvesWork:
        own_methods = {name: method for name, method in methods.items() if name not in left_out}
        judge = apply_curve_points(metric, options.curve_points)
        fingerprints = {name: identify_rows(judge, name) for name in own_methods}
        whole_fingerprints = None
        if judge is not metric:
            whole_fingerprints = {
                fingerprints[name]: identify_rows(metric, name) for name in own_methods
            }
        return (TransferWork if source else CurvesWork)(
            data=data,
            model=model,
            players=players,
            masking=masking,
            curve_masking=curve_masking,
            judge=judge,
            methods=own_methods,
            names=names | {"judge": get_component_name(judge)},
            fingerprints=fingerprints,
            whole_fingerprints=whole_fingerprints,
            order_fingerprints={name: order_fingerprints[name] for name in own_methods},
            target=identity["target"],
            classes=classes,
            answer=answer,
            donor_pool=donor_pool,
            source_run=source["run"] if source else "",
        )

    return build_for_metric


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


def _check_first_metric_has_curves(name: str, judge: Judge) -> None:
    if not MetricTraits(judge).has_curve:
        raise UsageError(
            f"until: Early stopping decides by the AUC of the first metric, but {name} has no "
            "curve. Put a metric such as regions first."
        )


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


def _check_all_differ(setting: str, fingerprints: Mapping[str, str]) -> None:
    """Raise UsageError if two methods or metrics would have the same rows."""
    name_by_fingerprint: dict[str, str] = {}
    for name, fingerprint in fingerprints.items():
        first_name = name_by_fingerprint.setdefault(fingerprint, name)
        if first_name != name:
            raise UsageError(
                f"{setting}: The {setting} {first_name} and {name} are the same. Remove one of "
                "them."
            )
