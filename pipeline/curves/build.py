"""Build the work of the main evaluation from settings, and compute the fingerprints of its rows.

There are two levels of fingerprints. The order fingerprint covers everything that determines an
order: the model, the data, the players, the masking and the method. The row fingerprint adds the
metric and the evaluation masking. A run with a new metric can therefore reuse stored orders. The
fingerprint of a heatmap also leaves out the players and the masking.
"""

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from itertools import islice, product

from ..attribution.methods import Method
from ..attribution.methods.function import place_method
from ..attribution.metrics import Metric
from ..attribution.metrics.estimated import apply_curve_points
from ..attribution.metrics.protocol import MetricTraits
from ..attribution.metrics.traits import explain_inapplicable
from ..core.components import (
    build_component,
    compute_fingerprint,
    describe_component,
    get_component_name,
)
from ..core.components.options import Settings
from ..errors import UsageError
from ..inference.answers import check_answer_fits_model
from ..inference.masking import Masking
from ..models import Model
from ..studies.base.work import build_methods, load_configured_model, open_dataset_for_model
from ..studies.base.work.candidates import Candidates
from ..studies.base.work.corrections import (
    describe_colours,
    describe_corrections,
    describe_for_model,
)
from ..studies.base.work.draws import list_draws, name_draws
from .checks import CurvesChecks, TransferChecks
from .costs import CurvesCosts, TransferCosts
from .evaluation import Evaluation
from .other_images import check_can_explain_other_images
from .scoring import MetricList, ScoredMethod, Scoring
from .stored_orders import OrderSource, find_order_source
from .transfer import (
    TransferWork,
    build_placeholder_methods,
    check_players_transferable,
)
from .work import CurvesWork

NON_MODEL_IDENTITY_KEYS = ("dataset", "target", "answer")
"""The keys of the shared identity that do not describe the model."""


def build(settings: Settings, device: str = "cpu", model: Model | None = None) -> CurvesWork:
    """Build the evaluator of a run. `device` is used only if no loaded `model` is given."""
    evaluation = Evaluation.read(settings)
    plugins = evaluation.plugins
    metrics = evaluation.build_metrics()
    further_maskings = [
        build_component(node, f"curve_maskings.{name}", plugins)
        for name, node in evaluation.curve_maskings.items()
    ]
    _check_evaluation(evaluation, metrics)
    model = model or load_configured_model(settings, device)
    answer = build_component(evaluation.answer, "answer", plugins) if evaluation.answer else None
    check_answer_fits_model(answer, model)
    data, classes, identity = open_dataset_for_model(settings, model)
    if answer is not None:
        identity["answer"] = describe_component(answer)

    players = build_component(evaluation.players, "players", plugins)
    masking = build_component(evaluation.masking or {}, "masking", plugins)
    curve_masking = build_component(evaluation.curve_masking, "curve_masking", plugins)
    for metric in metrics.values():
        check_can_explain_other_images(metric, players, answer)
    pairs = product([curve_masking, *further_maskings], metrics.values())
    has_draws = any(list_draws(masking, *pair) for pair in pairs)
    methods: Mapping[str, Method] = {
        name: place_method(method, model.device) for name, method in build_methods(settings).items()
    }
    search_components = {"players": players, "masking": masking}
    order_fingerprints = compute_order_fingerprints(identity, search_components, methods, model)
    names = {"model": model.name, "weights": model.weights_hash[:8]}
    names |= {role: get_component_name(component) for role, component in search_components.items()}

    if source := find_order_source(evaluation):
        check_players_transferable(players, model, source.preprocessing, source.run)
        _check_orders_are_from_other_model(order_fingerprints, source)
        order_fingerprints = source.fingerprints
        names |= {"order_model": source.model, "order_weights": source.weights}
        methods, masking = build_placeholder_methods(methods), curve_masking
    else:
        names["ranking_precision"] = evaluation.engine.precision
    _check_all_differ("methods", order_fingerprints)

    without_results = (TransferWork if source else CurvesWork)(
        data=data,
        model=model,
        players=players,
        masking=masking,
        methods=methods,
        results={},
        names=names,
        fingerprints={},
        order_fingerprints=order_fingerprints,
        heatmap_fingerprints={} if source else _identify_heatmaps(identity, methods, model),
        target=identity["target"],
        classes=classes,
        answer=answer,
        candidates=Candidates(model, data, classes) if has_draws else None,
        source_run=source.run if source else "",
        evaluation=evaluation,
    )
    return _add_results(without_results, evaluation, metrics, identity)


def build_checks(work: CurvesWork) -> CurvesChecks:
    """Return the checks that must pass before the main job computes any row."""
    return TransferChecks(work) if isinstance(work, TransferWork) else CurvesChecks(work)


def build_costs(work: CurvesWork) -> CurvesCosts:
    """Return the object that estimates the forward passes and the memory of the main job."""
    return TransferCosts(work) if isinstance(work, TransferWork) else CurvesCosts(work)


def _add_results(
    work: CurvesWork, evaluation: Evaluation, metrics: Mapping[str, Metric], identity: Settings
) -> CurvesWork:
    """Give a work a result for each method under each metric and masking that applies to it.

    The first result of a method has the method's name as its key.
    """
    inapplicable = {name: _find_inapplicable(work, metric) for name, metric in metrics.items()}
    masked = [name for name, metric in metrics.items() if MetricTraits(metric).uses_curve_masking]
    choices = list(evaluation.iter_scorings(masked))
    results, fingerprints = {}, {}
    for number, (metric_name, node) in enumerate(choices):
        gaps = {name: inapplicable[name] for name, other in choices if other == node}
        metric_list = MetricList(metric_name, list(gaps), gaps)
        scoring = _build_scoring(
            work, evaluation, metrics[metric_name], node, metric_list, identity
        )
        for name in scoring.methods:
            fingerprint = _identify_rows(
                work, scoring.metric, scoring.curve_masking, name, identity
            )
            if fingerprint not in fingerprints.values():  # A masking may be spelled in two ways.
                key = f"{name}#{number}" if name in results else name
                results[key], fingerprints[key] = ScoredMethod(name, scoring), fingerprint
    if not results:
        reasons = [next(iter(by_method.values())) for by_method in inapplicable.values()]
        raise UsageError(f"metrics: No metric applies to any of the methods. {' '.join(reasons)}")
    return replace(
        work,
        results=results,
        fingerprints=fingerprints,
        order_fingerprints={key: work.order_fingerprints[x.method] for key, x in results.items()},
        draws={name: draw for x in results.values() for name, draw in x.scoring.draws.items()},
    )


def _find_inapplicable(work: CurvesWork, metric: Metric) -> dict[str, str]:
    """Return the reason for each method that a metric cannot score."""
    reasons = {
        name: explain_inapplicable(metric, name, method, work.n_players, work.model.input_hw)
        for name, method in work.methods.items()
    }
    return {name: reason for name, reason in reasons.items() if reason}


def _build_scoring(
    work: CurvesWork,
    evaluation: Evaluation,
    metric: Metric,
    masking_settings: Settings,
    metric_list: MetricList,
    identity: Settings,
) -> Scoring:
    """Build a metric's scoring under one masking, with the settings that its rows record."""
    curve_masking = build_component(masking_settings, "curve_masking", evaluation.plugins)
    left_out = metric_list.inapplicable[metric_list.name]
    methods = {name: method for name, method in work.methods.items() if name not in left_out}
    estimated = apply_curve_points(metric, evaluation.curve_points)
    identify = partial(_identify_rows, work, curve_masking=curve_masking, identity=identity)
    whole_fingerprints = {
        identify(estimated, method_name=name): identify(metric, method_name=name)
        for name in (methods if estimated is not metric else ())
    }
    own_settings: dict[str, object] = {
        "metrics": {metric_list.name: evaluation.metrics[metric_list.name]},
        "curve_masking": masking_settings,
        "methods": {name: evaluation.methods[name] for name in methods},
    }
    if evaluation.curve_points and not whole_fingerprints:
        own_settings["curve_points"] = None  # It does not apply to this metric.
    if metric_list.name != next(iter(evaluation.metrics)):
        own_settings |= {"published": {}, "table": None}  # A paper's metric is the first.
    search_masking = None if work.source_run else work.masking
    return Scoring(
        model=work.model,
        players=work.players,
        masking=search_masking or curve_masking,
        curve_masking=curve_masking,
        metric=estimated,
        methods=methods,
        metric_list=metric_list,
        columns={
            "curve_masking": get_component_name(curve_masking),
            "metric": metric_list.name,
            "judge": get_component_name(estimated),
        },
        draws=name_draws(list_draws(search_masking, curve_masking, metric), identity),
        own_settings=own_settings,
        whole_fingerprints=whole_fingerprints,
    )


def _identify_rows(
    work: CurvesWork, metric: Metric, curve_masking: Masking, method_name: str, identity: Settings
) -> str:
    """Hash everything that determines the rows of a method under a metric and a masking."""
    parts = {
        "order": work.order_fingerprints[method_name],
        "curve_masking": describe_component(curve_masking),
        "judge": describe_component(metric),
        **describe_colours([curve_masking, metric], work.model),
        **describe_corrections(metric, work.methods[method_name], work.model),
    }
    if work.source_run:  # The stored orders identify their own model, and not the scoring model.
        parts["on"] = {key: x for key, x in identity.items() if key not in NON_MODEL_IDENTITY_KEYS}
    return compute_fingerprint(parts)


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


def _identify_heatmaps(
    identity: Settings, methods: Mapping[str, Method], model: Model
) -> Mapping[str, str]:
    """Hash the model and each method. A heatmap's file adds the image and the explained class."""
    shared = identity if "answer" in identity else {**identity, "target": None}
    return compute_order_fingerprints(shared, {}, methods, model)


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
