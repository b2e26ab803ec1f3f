"""Build the work of the main evaluation from settings, and compute the fingerprints of its rows.

There are two levels of fingerprints. The order fingerprint covers everything that determines an
order: the model, the data, the players, the masking and the method. The row fingerprint adds the
metric and the evaluation masking. A run with a new metric can therefore reuse stored orders.
"""

from collections.abc import Callable, Collection, Container, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice, product

from ..attribution.methods import Method
from ..attribution.methods.function import place_method
from ..attribution.metrics import Metric
from ..attribution.metrics.estimated import apply_curve_points
from ..attribution.metrics.protocol import MetricTraits
from ..attribution.metrics.regions import Regions
from ..core.components import (
    build_component,
    compute_fingerprint,
    describe_component,
    get_component_name,
)
from ..core.components.options import Settings
from ..errors import UsageError
from ..inference.answers import check_answer_fits_model
from ..models import Model
from ..studies.base.work import build_methods, load_configured_model, open_dataset_for_model
from ..studies.base.work.candidates import Candidates
from ..studies.base.work.corrections import (
    describe_colours,
    describe_corrections,
    describe_for_model,
)
from ..studies.base.work.draws import list_draws, name_draws
from .evaluation import Evaluation, Scoring
from .joint_work import JointWork
from .other_images import check_can_explain_other_images
from .stored_orders import OrderSource, find_order_source
from .transfer import (
    TransferWork,
    build_placeholder_methods,
    check_players_transferable,
)
from .work import CurvesWork, MetricList

NON_MODEL_IDENTITY_KEYS = ("dataset", "target", "answer")
"""The keys of the shared identity that do not describe the model."""
SubworkBuilder = Callable[[Metric, Settings, Container[str]], CurvesWork]
"""Builds a work from a metric, the settings of its masking, and the methods to leave out."""


def build(
    settings: Settings, device: str = "cpu", model: Model | None = None
) -> CurvesWork | JointWork:
    """Build the work of a run, with a subwork for each of its scorings. The registry calls this.

    `device` is used only if no loaded `model` is given.
    """
    evaluation = Evaluation.read(settings)
    metrics = evaluation.build_metrics()
    for name, node in evaluation.curve_maskings.items():  # An error then names the entry.
        build_component(node, f"curve_maskings.{name}", evaluation.plugins)
    _check_evaluation(evaluation, metrics)
    masked = [x for x, metric in metrics.items() if MetricTraits(metric).uses_curve_masking]
    scorings = list(evaluation.iter_scorings(masked))
    build_subwork = _prepare_subworks(
        settings, evaluation, model or load_configured_model(settings, device), metrics.values()
    )
    explaining = build_subwork(Regions(), evaluation.curve_masking, ())
    inapplicable = {name: explaining.find_inapplicable_methods(x) for name, x in metrics.items()}
    subworks: dict[frozenset[str], CurvesWork] = {}  # A masking may be spelled in two ways.
    for scoring in scorings:
        subwork = build_subwork(
            metrics[scoring.metric], scoring.curve_masking, inapplicable[scoring.metric]
        )
        if subwork.methods:
            subwork = _add_spelling(subwork, evaluation, scoring, scorings, inapplicable)
            subworks.setdefault(frozenset(subwork.fingerprints.values()), subwork)
    if not subworks:
        reasons = [next(iter(by_method.values())) for by_method in inapplicable.values()]
        raise UsageError(f"metrics: No metric applies to any of the methods. {' '.join(reasons)}")
    first, *others = subworks.values()
    return JointWork.join(explaining, [first, *others]) if others else first


def build_curves_work(
    settings: Settings, device: str = "cpu", model: Model | None = None
) -> CurvesWork:
    """Build the work of a run's first metric. With the setting `orders`, it is a `TransferWork`."""
    return build(settings, device, model).subworks[0]


def _add_spelling(
    subwork: CurvesWork,
    evaluation: Evaluation,
    scoring: Scoring,
    scorings: Sequence[Scoring],
    inapplicable: Mapping[str, Mapping[str, str]],
) -> CurvesWork:
    """Give a subwork the names and settings that its rows record, which affect no value."""
    own_settings: dict[str, object] = {
        "metrics": {scoring.metric: evaluation.metrics[scoring.metric]},
        "curve_masking": scoring.curve_masking,
        "methods": {name: evaluation.methods[name] for name in subwork.methods},
    }
    if evaluation.curve_points and not subwork.whole_fingerprints:
        own_settings["curve_points"] = None  # It does not apply to this metric.
    gaps = {
        other.metric: inapplicable[other.metric]
        for other in scorings
        if other.curve_masking == scoring.curve_masking
    }
    metric_list = MetricList(scoring.metric, list(gaps), gaps)
    return replace(subwork, own_settings=own_settings, metric_list=metric_list)


def _prepare_subworks(
    settings: Settings, evaluation: Evaluation, model: Model, metrics: Collection[Metric]
) -> SubworkBuilder:
    """Build the components that all subworks share, and identify the orders."""
    plugins = evaluation.plugins
    answer = build_component(evaluation.answer, "answer", plugins) if evaluation.answer else None
    check_answer_fits_model(answer, model)
    data, classes, identity = open_dataset_for_model(settings, model)
    if answer is not None:
        identity["answer"] = describe_component(answer)

    players = build_component(evaluation.players, "players", plugins)
    masking = build_component(evaluation.masking or {}, "masking", plugins)
    build_curve_masking = partial(build_component, name="curve_masking", allowed=plugins)
    curve_maskings = map(
        build_curve_masking, [evaluation.curve_masking, *evaluation.curve_maskings.values()]
    )
    for metric in metrics:
        check_can_explain_other_images(metric, players, answer)
    has_draws = any(list_draws(masking, *scoring) for scoring in product(curve_maskings, metrics))
    candidates = Candidates(model, data, classes) if has_draws else None
    methods: Mapping[str, Method] = {
        name: place_method(method, model.device) for name, method in build_methods(settings).items()
    }
    search_components = {"players": players, "masking": masking}
    order_fingerprints = compute_order_fingerprints(identity, search_components, methods, model)
    names = {"model": model.name, "weights": model.weights_hash[:8]}
    names |= {role: get_component_name(component) for role, component in search_components.items()}

    scoring_model = {}
    if source := find_order_source(evaluation):
        check_players_transferable(players, model, source.preprocessing, source.run)
        _check_orders_are_from_other_model(order_fingerprints, source)
        order_fingerprints = source.fingerprints
        # The stored orders identify their own model, so the scoring model must be added.
        scoring_model["on"] = {
            key: value for key, value in identity.items() if key not in NON_MODEL_IDENTITY_KEYS
        }
        names |= {"order_model": source.model, "order_weights": source.weights}
        methods = build_placeholder_methods(methods)
    else:
        names["ranking_precision"] = evaluation.engine.precision
    _check_all_differ("methods", order_fingerprints)

    def build_subwork(metric: Metric, node: Settings, left_out: Container[str]) -> CurvesWork:
        curve_masking = build_curve_masking(node)
        shared = scoring_model | {"curve_masking": describe_component(curve_masking)}
        shared |= describe_colours([curve_masking, metric], model)
        draws = list_draws(None if source else masking, curve_masking, metric)

        def identify_rows(metric: Metric, name: str) -> str:
            own = shared | {"judge": describe_component(metric)}
            own |= describe_corrections(metric, methods[name], model)
            return compute_fingerprint(own | {"order": order_fingerprints[name]})

        own_methods = {name: method for name, method in methods.items() if name not in left_out}
        estimated = apply_curve_points(metric, evaluation.curve_points)
        fingerprints = {name: identify_rows(estimated, name) for name in own_methods}
        whole_fingerprints = None
        if estimated is not metric:
            whole_fingerprints = {
                fingerprints[name]: identify_rows(metric, name) for name in own_methods
            }
        scoring_components = {"curve_masking": curve_masking, "judge": estimated}
        return (TransferWork if source else CurvesWork)(
            data=data,
            model=model,
            players=players,
            masking=curve_masking if source else masking,
            curve_masking=curve_masking,
            metric=estimated,
            methods=own_methods,
            names=names | {role: get_component_name(x) for role, x in scoring_components.items()},
            fingerprints=fingerprints,
            whole_fingerprints=whole_fingerprints,
            order_fingerprints={name: order_fingerprints[name] for name in own_methods},
            target=identity["target"],
            classes=classes,
            answer=answer,
            draws=name_draws(draws, identity),
            candidates=candidates,
            source_run=source.run if source else "",
        )

    return build_subwork


def compute_order_fingerprints(
    identity: Mapping[str, object],
    search_components: Mapping[str, object],
    methods: Mapping[str, Method],
    model: Model,
) -> Mapping[str, str]:
    """Hash everything that determines the orders of each method.

    `identity` describes the model and the data, and `search_components` holds `players` and
    `masking`.
    """
    describe = partial(describe_for_model, model=model)
    shared = {
        **identity,
        **{role: describe(component) for role, component in search_components.items()},
    }
    return {
        name: compute_fingerprint(shared | {"method": describe(method)})
        for name, method in methods.items()
    }


def _check_evaluation(evaluation: Evaluation, metrics: Mapping[str, Metric]) -> None:
    """Raise UsageError for settings that contradict each other, or that the report would refuse."""
    if not metrics:
        raise UsageError("metrics is empty. Choose at least one metric, such as metrics=[regions].")
    identities = {
        name: compute_fingerprint(describe_component(metric)) for name, metric in metrics.items()
    }
    _check_all_differ("metrics", identities)
    if evaluation.until.method and evaluation.curve_points:
        raise UsageError(
            "curve_points: Early stopping needs the AUCs of whole curves. Remove curve_points or "
            "until."
        )
    for name, metric in islice(metrics.items(), 1):
        if evaluation.until.method and not MetricTraits(metric).has_curve:
            raise UsageError(
                "until: Early stopping decides by the AUC of the first metric, but "
                f"metrics.{name} has no curve. Put a metric such as regions first."
            )
    if evaluation.published or evaluation.table:
        # This import loads the report's libraries, which most runs and their workers do not need.
        from .analysis import paper_tables

        paper_tables.check_published(evaluation.published or {})
        # A table whose rows name only methods that this run lacks is not checked.
        if paper_tables.has_row_for_methods(evaluation.table, list(evaluation.methods)):
            paper_tables.check_table(evaluation.table, list(evaluation.methods))


def _check_orders_are_from_other_model(
    own_fingerprints: Mapping[str, str], source: OrderSource
) -> None:
    """Raise UsageError if the stored orders were computed with the model that is to score them."""
    stored_fingerprints = source.fingerprints.values()
    names = [name for name, value in own_fingerprints.items() if value in stored_fingerprints]
    if names:
        raise UsageError(
            f"orders={source.run}: The stored orders of {', '.join(names)} are this model's "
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
