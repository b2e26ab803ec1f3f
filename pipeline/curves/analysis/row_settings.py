"""Give the rows of each fingerprint their description, and decide which rows share a metric."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property

from ...attribution.methods.base import Method, MethodTraits
from ...attribution.methods.gain_map import has_gains
from ...attribution.metrics.direction import (
    Directions,
    get_declared_directions,
    get_measure_name,
    is_most_important_first,
)
from ...attribution.metrics.estimated import Estimated, apply_curve_points
from ...attribution.metrics.full_heatmaps import has_pooled_heatmap
from ...attribution.metrics.function import FunctionMetric
from ...attribution.metrics.measures import Measure, Measures, find_measure, get_own_measures
from ...attribution.metrics.pixel_steps import PixelSteps
from ...attribution.metrics.protocol import MetricTraits
from ...attribution.metrics.regions import Regions
from ...attribution.metrics.srg import Srg
from ...core.components import (
    build_component,
    compute_fingerprint,
    describe_component,
)
from ...core.components.building import PROJECT_PACKAGE
from ...core.components.limits import OBJECTIVES
from ...core.components.metric_settings import DEFAULT_METRIC
from ...core.components.options import read_options
from ...core.storage.provenance import (
    ComponentSettings,
    StoredSettings,
    keep_distinct_settings,
)
from ...errors import UsageError
from ...studies.base.description import ResultDescription, describe_results
from ...studies.base.titles import append_differences
from ...studies.base.work.corrections import reads_player_map

OUTDATED_RULES = "the heatmap rules of version 0.3"
SHARED_SAMPLE_RULES = "the 64 shared partners or donors of version 0.5"


@dataclass(frozen=True, kw_only=True)
class StoredMetric:
    """One metric with all its settings, however many names the commands have given it.

    Attributes:
        label: Its value in the column `judge` of all summaries, which no other metric has.
        names: Its names in the setting `metrics`, with that of the last command first.
        own_class: The name of its class, or an empty string for the class of a plugin.
        directions: Its declaration `more_is_better`, if that is known.
        measure: The value that its successful rows have in that column, if the metric can be built.
        shares_sample: Whether all images took their partners or donors from one small sample.
        own_measures: What it declares about its values, unless a built-in metric declares that.
        curve_points: The setting of that name, if it applies to the metric. A short curve is still
            scored whole, so ask `RowSettings.is_estimate` before you call a result estimated.
    """

    label: str | None = None
    names: Sequence[str] = ()
    own_class: str = ""
    settings: ComponentSettings = field(default_factory=dict)
    directions: Directions | None = None
    curve_points: int | None = None
    has_curve: bool = True
    is_over_players: bool = False
    smooths_heatmaps: bool = False
    reads_magnitudes: bool = False
    reads_peak: bool = False
    ranks_pixels: bool = False
    measure: str | None = None
    shares_sample: bool = False
    own_measures: Measures = field(default_factory=dict)

    def find_measure(self, name: str) -> Measure:
        """Return the declaration of one of its measures."""
        return find_measure(name, self.own_measures)

    def has_class(self, *classes: type) -> bool:
        """Check whether the metric is of one of our classes, even if it cannot be built."""
        return any(metric_class.__name__ == self.own_class for metric_class in classes)

    def takes_players(self, measure: str | None, objective: str) -> bool:
        """Check whether its curve, if any, takes one player per step, the most important first."""
        is_forward = is_most_important_first(measure or "", objective, self.directions)
        return is_forward and not self.has_class(PixelSteps)

    def follows_order(self, measure: str | None, objective: str) -> bool:
        """Check whether the curve takes these players in the order that the method has given."""
        return self.takes_players(measure, objective) and not self.ranks_pixels

    @property
    def name(self) -> str | None:
        """The name that tables show. The default has its preset's, even if the rows store none."""
        return next(iter(self.names), DEFAULT_METRIC if self.has_class(Regions) else None)

    @property
    def function_measure(self) -> str | None:
        """The measure of a user's function, which changes with the function's name."""
        return self.measure if self.has_class(FunctionMetric) else None


@dataclass(frozen=True, kw_only=True)
class RowSettings:
    """The description of one fingerprint's rows, and their metric as a table knows it.

    Attributes:
        whole_objectives: The objectives for which `curve_points` has left out no point of any
            method's curve in their column of a table. `mark_whole_curves` finds them.
    """

    description: ResultDescription
    metric: StoredMetric
    plugins: Sequence[str]
    whole_objectives: Collection[str] = ()

    def is_estimate(self, objective: str | None) -> bool:
        """Check whether the metric's column has values that come from a part of their curves."""
        objectives = {objective} if objective else set(OBJECTIVES)
        return bool(self.metric.curve_points and objectives.difference(self.whole_objectives))

    @property
    def stored(self) -> StoredSettings:
        """The last metadata that lists the fingerprint."""
        return self.description.stored

    @property
    def method_settings(self) -> ComponentSettings:
        """The settings of the method, which are empty if they are unknown."""
        return self.description.method.component.settings

    @cached_property
    def method(self) -> Method | None:
        """The method, or None if its class no longer exists or may not be imported."""
        with suppress(UsageError, AttributeError):
            return build_component(self.method_settings, allowed=self.plugins)
        return None

    @property
    def reads_magnitudes(self) -> bool:
        """Whether sharpening the method's map changes the values, if only by its patches' means."""
        reads_means = self.metric.is_over_players and not self.metric.ranks_pixels
        is_rival = has_pooled_heatmap(self.method) and not MethodTraits(self.method).is_control
        return self.metric.reads_magnitudes or (reads_means and is_rival)

    @property
    def is_search(self) -> bool:
        """Whether the method finds only an order."""
        return has_gains(self.method) or MethodTraits(self.method).searches

    @property
    def has_drawn_magnitudes(self) -> bool:
        """Whether the metric reads magnitudes that we have drawn from the order of a search."""
        return self.metric.reads_magnitudes and self.is_search

    @property
    def magnitude_columns(self) -> dict[str, bool]:
        """The entries of a summary from which the marks of magnitudes are made."""
        return {
            "reads_magnitudes": self.reads_magnitudes,
            "has_drawn_magnitudes": self.has_drawn_magnitudes,
        }

    def name_outdated_rules(self, fingerprint: str) -> str:
        """Name the rules that the rows follow, if today's rules would give other values."""
        if self.stored.shares_sample:
            return SHARED_SAMPLE_RULES
        if self.stored.may_be_outdated(fingerprint) and self.method is not None:
            with suppress(UsageError, AttributeError, OSError):
                metric = build_component(self.metric.settings, "metric", self.plugins)
                if reads_player_map(metric, self.method):
                    return OUTDATED_RULES
        return ""


def read_row_settings(
    stored_settings: Sequence[StoredSettings],
    labels: Mapping[str, str | None],
    plugins: Sequence[str] = (),
) -> dict[str, RowSettings]:
    """Return the settings of each fingerprint in `labels`, which holds its stored `judge`.

    Fingerprints share their `metric` exactly if they share its computation. The stored `judge`
    cannot decide that, because it omits some settings, and is only a name for a function.
    """
    identities: dict[str, str] = {}
    metrics: dict[str, StoredMetric] = {}
    directions = read_metric_directions(stored_settings, plugins)
    unlisted = StoredSettings(fingerprints={fingerprint: fingerprint for fingerprint in labels})
    for stored in [unlisted, *stored_settings]:
        for fingerprint in stored.fingerprints.values():
            if fingerprint not in labels:
                continue
            label = labels[fingerprint]
            identity, metric = _read_metric(stored, label, directions.get(fingerprint), plugins)
            earlier_names = metrics[identity].names if identity in metrics else ()
            names = tuple(dict.fromkeys([*metric.names, *earlier_names]))
            metrics[identity] = replace(metric, names=names)
            identities[fingerprint] = identity
    metrics = _label_distinctly({identity: metrics[identity] for identity in identities.values()})
    descriptions = describe_results(stored_settings, plugins, required=labels)
    return {
        fingerprint: RowSettings(
            description=descriptions[fingerprint], metric=metrics[identity], plugins=plugins
        )
        for fingerprint, identity in identities.items()
    }


def mark_whole_curves(
    settings: Mapping[str, RowSettings], is_sampled: Mapping[tuple[str, str], bool]
) -> dict[str, RowSettings]:
    """Fill in `whole_objectives`, given whether each fingerprint and objective has a `stride`."""

    def identify_column(own: RowSettings) -> tuple[str | None, str]:
        components = own.description.method.players, own.description.metric.masking
        return own.metric.label, compute_fingerprint([x.settings for x in components])

    columns = {fingerprint: identify_column(own) for fingerprint, own in settings.items()}
    sampled = set()
    for (fingerprint, objective), has_stride in is_sampled.items():
        own = settings[fingerprint]
        # The row of a search stores its own whole curve, and not SRG's sampled reverse curve.
        if has_stride or (own.metric.has_class(Srg) and own.is_search):
            sampled.add((columns[fingerprint], objective))
    return {
        fingerprint: replace(
            own,
            whole_objectives=[x for x in OBJECTIVES if (columns[fingerprint], x) not in sampled],
        )
        for fingerprint, own in settings.items()
    }


def collect_metric_names(settings: Mapping[str, RowSettings]) -> dict[str, str]:
    """Map the label of each metric to its name, unless several metrics have that name."""
    names = {str(row.metric.label): row.metric.name for row in settings.values()}
    counts = Counter(names.values())
    return {label: name for label, name in names.items() if name and counts[name] == 1}


def _read_metric(
    stored: StoredSettings, label: str | None, directions: Directions | None, plugins: Sequence[str]
) -> tuple[str, StoredMetric]:
    """Return the identity and the description of the metric in some metadata."""
    settings = stored.metric or {}
    package, *_, class_name = str(settings.get("_target_", ".")).split(".")
    component, computation = None, settings  # A report need not load the class of a plugin.
    with suppress(UsageError, AttributeError, OSError):
        component = apply_curve_points(
            build_component(settings, "metric", plugins), stored.curve_points
        )
        computation = describe_component(component)
    is_function = isinstance(component, FunctionMetric)
    own_measures = {name: read_options(Measure, x) for name, x in stored.measures.items()}
    declared, traits = MetricTraits(component), stored.metric_traits
    reads_magnitudes = traits.get("reads_magnitudes", is_function)
    measure = None
    with suppress(UsageError, OSError):  # This process may not be able to load a function.
        if component is not None:
            measure = get_measure_name(component)
            own_measures = get_own_measures(component)
            reads_magnitudes = declared.depends_on_magnitudes
    is_estimate = isinstance(component, Estimated) or (
        component is None and package == PROJECT_PACKAGE
    )
    if stored.shares_sample:  # Its rows never share a column with those of today's draws.
        computation = [computation, SHARED_SAMPLE_RULES]
    identity = compute_fingerprint([computation, None if is_function else label])
    return identity, StoredMetric(
        label=str(component) if is_function else label,
        names=[stored.metric_list["name"]] if stored.metric_list else [],
        own_class=class_name if package == PROJECT_PACKAGE else "",
        settings=settings,
        directions=directions,
        curve_points=stored.curve_points if is_estimate else None,
        has_curve=traits.get("has_curve", declared.has_curve),
        is_over_players=traits.get("is_over_players", declared.is_over_players),
        smooths_heatmaps=traits.get("smooths_heatmaps", False),
        reads_magnitudes=reads_magnitudes,
        reads_peak=declared.reads_peak,
        ranks_pixels=declared.ranks_pixels,
        measure=measure,
        shares_sample=stored.shares_sample,
        own_measures=own_measures,
    )


def _label_distinctly(metrics: Mapping[str, StoredMetric]) -> dict[str, StoredMetric]:
    """Append to equal labels the settings in which their metrics differ, or else an ID."""
    candidates = []
    for identity, metric in metrics.items():
        settings, arguments, code = dict(metric.settings), None, None
        if metric.has_class(FunctionMetric):
            arguments, snapshot = settings.pop("arguments", None), settings.pop("snapshot", None)
            code = settings.pop("code_version", None) or snapshot
            del settings["function"]  # The path does not matter.
        sample = {"drawn_from": "64 images" if metric.shares_sample else "the split"}
        candidates.append([arguments, settings | sample, {"code": code}, {"id": identity[:8]}])
    labels = append_differences([metric.label for metric in metrics.values()], candidates)
    return {
        identity: replace(metric, label=label)
        for (identity, metric), label in zip(metrics.items(), labels, strict=True)
    }


def read_metric_directions(
    stored_settings: Sequence[StoredSettings], plugins: Sequence[str] = ()
) -> dict[str, Directions]:
    """Return the `more_is_better` declaration of each fingerprint's metric, where it is known.

    The declaration is read from the metric's class if that class can be imported. Otherwise the
    declaration that was stored with the rows is used.
    """
    by_fingerprint: dict[str, Directions] = {}
    for stored in keep_distinct_settings(stored_settings):
        directions = stored.more_is_better
        with suppress(UsageError, AttributeError):  # The class is gone, or is not in `plugins`.
            metric = build_component(stored.metric or {}, "metric", plugins)
            directions = get_declared_directions(metric)
        if directions is not None:
            by_fingerprint |= dict.fromkeys(stored.fingerprints.values(), directions)
    return by_fingerprint
