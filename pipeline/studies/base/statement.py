"""The facts on which a result of the main job rests, each with its source.

A run prints them before it computes. The protocol, the report, W&B and Python format the same facts
from the stored rows. The lines on the images are those of `data.summary.state_images`.
"""

import json
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from typing import TYPE_CHECKING, Any, NamedTuple

from ...attribution.methods.base import MethodTraits
from ...attribution.metrics.full_heatmaps import has_pooled_heatmap
from ...core.class_ranks import describe_rank, parse_rank
from ...core.components import get_component_name
from ...core.components.metric_settings import DEFAULT_METRIC
from ...core.facts import EXPLAINED_OUTPUTS, GIVEN, INPUT_FACTS, Fact, Source, name_zero
from ...core.storage.provenance import StoredSettings
from ...core.system.counts import join_words
from ...core.system.fact_lines import format_assumption, format_block
from .description import Describer, ResultDescription
from .result import group_by_scoring
from .work.provenance import build_provenance

if TYPE_CHECKING:
    from .work import Work

DEFAULT = Source("assumed", "the default")
"""The source of a documented choice. Unlike a guess about the user's model, it raises no alarm."""
TARGET_NAMES = {"prediction": "the predicted class", "label": "the labelled class"}
FILLS = {
    "zero": "set to 0 after the normalisation",
    "black": "set to black",
    "mean": "set to the image's mean colour",
    "blur": "blurred with a Gaussian of 11 pixels and a deviation of 5",
    "rise_blur": "blurred as in the code of RISE",
    "linear_imputation": "interpolated from the visible pixels, with noise, as in ROAD",
    "token_drop": "removed from the sequence of tokens",
}
DECODING_FACTS = ("orientation", "transparency", "window")
GEOMETRY_FACTS = ("transform", "resize", "interpolation", "crop")
VALUE_FACTS = tuple(name for name in INPUT_FACTS if name not in GEOMETRY_FACTS)
MASKING_FACTS = ("players", "masking", "method_maskings", "curve_masking")
SCORING_FACTS = ("metrics", "curve_points")
CURVE_METRICS = {
    "regions": "the area under the curves",
    "pixel_steps": "the area under curves over pixels",
}
"""The words for the classes of metrics that many presets share, so that they name none of them."""
RELEASED_WEIGHTS = ("hub", "default", "pickled")
PREPROCESSING_PREFIX = "model.preprocessing."


class NamedResult(NamedTuple):
    """A description, with the names of its model and its components as its rows have them."""

    description: ResultDescription
    names: Mapping[str, Any]
    method: Any = None

    @property
    def has_players(self) -> bool:
        """Whether the division of the images matters to the method or to the metric."""
        is_over_players = self.description.stored.metric_traits.get("is_over_players", True)
        return is_over_players or not has_pooled_heatmap(self.method)


@dataclass(frozen=True)
class Statement:
    """The facts about the results of one model, by their names."""

    model: str
    facts: Mapping[str, Fact]

    def select(self, *names: str) -> list[Fact]:
        """Return those of some facts that apply, in the given order."""
        return [self.facts[name] for name in names if name in self.facts]

    def format_text(self, *, is_brief: bool = False) -> str:
        """Return the lines for a terminal. They leave out what holds for nearly every run.

        With `is_brief`, the target and the masking are stated only if the user has changed them.
        """
        decoding = [fact for fact in self.select(*DECODING_FACTS) if not is_default(fact)]
        output = [x for x in self.select("output", "gradients") if x.value != "logits"]
        network = self.select("weights", "arguments", "precision", "activation")
        steps = [*decoding, *self.select(*GEOMETRY_FACTS, *VALUE_FACTS)]
        lines = {
            "input": steps,
            "explained": [*self.select("target", "methods", "layers", "orders"), *output],
            "masking": self.select(*MASKING_FACTS, *SCORING_FACTS),
        }
        if is_brief:
            is_changed = any(x.source == "given" for x in lines["explained"] + lines["masking"])
            lines = lines if is_changed else {"input": steps}
        headline = f"Model {self.model}".rstrip() + f": {_format_facts(network)}" * bool(network)
        text = format_block(headline, [(title, _format_facts(x)) for title, x in lines.items()])
        return text.replace(f"[from the release {self.model}]", "[from its release]")

    def list_records(self) -> list[dict[str, str]]:
        """Return a table with one record for each fact. Its `value` is JSON."""
        return [
            {
                "fact": name,
                "text": fact.text,
                "source": "default" if is_default(fact) else fact.source,
                "origin": fact.origin,
                "settings": ", ".join(fact.settings),
                "value": json.dumps(fact.value),
            }
            for name, fact in self.facts.items()
        ]


def state_work(settings: Mapping[str, Any], work: Work) -> Statement:
    """Collect the facts of a run that has no rows yet, from the metadata that these will get."""
    describer, results = Describer(settings.get("plugins", ())), []
    provenance = build_provenance(settings, work)
    parts = provenance.get("parts", [provenance])
    methods = getattr(work, "methods", {})
    for part, own in zip(parts, group_by_scoring(work.identity.list_results()), strict=True):
        stored = StoredSettings.parse(part)
        for result in own:
            columns = work.build_row("", "", result.key, None)
            description = describer.describe(stored, result.method)
            results.append(NamedResult(description, columns, methods[result.method]))
    return state_results(results, work.classes.names)


def state_results(
    results: Sequence[NamedResult],
    class_names: Sequence[str] = (),
    format_method: Callable[[str], str] = str,
) -> Statement:
    """Collect the facts of results that share their model, their input and their target."""
    first, names, _ = results[0]
    facts = _state_network(first, str(names["model"])) | _state_decoding(first.stored.dataset)
    facts |= first.stored.read_model_facts()
    if "activation" in facts and (n_classes := first.stored.n_classes):
        text = facts["activation"].text.replace("the classes", f"{n_classes:,} classes")
        facts["activation"] = replace(facts["activation"], text=text)
    target = first.quantity.target
    is_given = target != "prediction" or bool(first.stored.answer)
    text = describe_target(first.stored, class_names)
    facts["target"] = state_choice(target, text, "target", is_given=is_given)
    facts["methods"] = _state_methods(results, format_method)
    facts |= _state_layers(results, format_method)
    if orders := first.stored.orders:
        text = f"with the orders of {orders.get('model') or orders.get('run')}"
        facts["orders"] = state_choice(orders.get("run"), text, "orders")
    maskings = [str(x.names["masking"]) for x in results]
    facts |= state_masking([x.names["players"] for x in results if x.has_players], maskings, facts)
    facts |= _state_method_maskings(results, format_method)
    with_curves = (x for x in results if x.description.stored.metric_traits.get("has_curve", True))
    fills = {
        str(x.names["curve_masking"]) for x in with_curves if not _has_own_masking(x.description)
    }
    if fills - {*maskings}:
        text = f"in the curves {join_words([describe_fill(x) for x in sorted(fills)], 'or')}"
        facts["curve_masking"] = state_choice(sorted(fills), text, "curve_maskings")
    facts["metrics"] = _state_metrics(results)
    if points := sorted({x for own, *_ in results if (x := own.metric.curve_points)}):
        text = f"longer curves are estimated from about {' or '.join(map(str, points))} points"
        facts["curve_points"] = state_choice(points, text, "curve_points")
    return Statement(str(names["model"]), facts)


def state_masking(
    players: Iterable[str], maskings: Iterable[str], model_facts: Mapping[str, Fact]
) -> dict[str, Fact]:
    """Say what is hidden and how, given the names that rows have for these components."""
    players, maskings = sorted(set(map(str, players))), sorted(set(map(str, maskings)))
    parts = join_words(list(map(describe_players, players)), "or")
    zero = f" ({colour})" if (colour := name_zero(model_facts)) else ""
    fills = join_words([describe_fill(x) + zero * (x == "zero") for x in maskings], "or")
    masking = state_choice(maskings, fills, "masking", is_given=maskings != ["zero"])
    if not players:
        return {"masking": replace(masking, text=f"pixels {fills}")}
    is_given = players != ["grid7"]
    return {
        "players": state_choice(players, parts, "players", is_given=is_given),
        "masking": masking,
    }


def state_choice(value: object, text: str, *settings: str, is_given: bool = True) -> Fact:
    """Return the fact that a setting decides, either as the user gave it or by its default."""
    kind, origin = GIVEN if is_given else DEFAULT
    return Fact(value=value, text=text, source=kind, origin=origin, settings=settings)


def is_default(fact: Fact) -> bool:
    """Check whether a fact is a documented default, as opposed to a guess."""
    return (fact.source, fact.origin) == DEFAULT


def describe_target(stored: StoredSettings, class_names: Sequence[str] = ()) -> str:
    """Name what is explained for each image, as in "the predicted class"."""
    if stored.answer:
        return f"its answer ({stored.answer['_target_'].rpartition('.')[2].lower()})"
    if rank := parse_rank(stored.target):
        return describe_rank(rank)
    target = str(stored.target)
    is_named = target.isdigit() and int(target) < len(class_names)
    name = f" ({class_names[int(target)].partition(',')[0]})" if is_named else ""
    return TARGET_NAMES.get(target, f"the class {target}{name}")


def describe_precision(precision: str) -> str:
    """Turn a value of `engine.precision` into a phrase for captions, such as "in bf16"."""
    return "in mixed precision" if precision == "mixed" else f"in {precision}"


def describe_players(players: str) -> str:
    """Return the parts into which an image is divided, as in "7 x 7 patches"."""
    side = players.removeprefix("grid")
    return f"{side} x {side} patches" if side.isdigit() else f"regions by {players}"


def describe_fill(masking: str) -> str:
    """Return what has happened to hidden pixels, as in "set to black"."""
    name, _, arguments = masking.partition("(")
    details = f" ({arguments.replace('=', ' ')}" if arguments else ""
    return FILLS.get(masking, f"replaced with {name.replace('_', ' ')}{details}")


def _state_network(description: ResultDescription, name: str) -> dict[str, Fact]:
    """Say where the weights come from, and what is unusual about the network."""
    stored, precision = description.stored, description.model.precision
    weights = stored.model.get("weights", "")
    if description.model.loader == "PickledNetwork" and weights is None:
        weights = ""  # Its file holds them.
    is_given = weights is not None and weights not in RELEASED_WEIGHTS
    if weights is None:
        text = "untrained weights, unless its code loads any"
    elif weights == "random":
        text = "random weights, without any training"
    elif not is_given:
        text = "released weights" if "@" not in name else "the weights that are saved with it"
    else:
        text = f"the weights {weights}" if weights else "its own weights"
    facts = {"weights": state_choice(stored.weights_hash, text, "model.weights", is_given=is_given)}
    if weights is None:
        facts["weights"] = replace(facts["weights"], origin="the lack of a file")
    if arguments := {**stored.recorded_kwargs, **(stored.model.get("kwargs") or {})}:
        text = ", ".join(f"{key} {value}" for key, value in arguments.items())
        fact = state_choice(arguments, f"built with {text}", "model.kwargs")
        recorded = replace(fact, source="recorded", origin="the checkpoint")
        facts["arguments"] = fact if stored.model.get("kwargs") else recorded
    if precision != "fp32":  # The model's facts replace this one if they hold a measured change.
        text = describe_precision(precision)
        facts["precision"] = state_choice(precision, text, "engine.precision")
    return facts


def _state_decoding(dataset: Mapping[str, Any]) -> dict[str, Fact]:
    """Say how a file becomes a picture."""
    exif, window = dataset.get("exif"), dataset.get("window")
    text = "EXIF rotation ignored" if exif is False else "turned upright by the EXIF tag"
    facts = {"orientation": state_choice(exif, text, "dataset.exif", is_given=exif is not None)}
    if transparency := dataset.get("transparency"):
        text = "transparency ignored" if transparency == "ignore" else "composited on white"
        facts["transparency"] = state_choice(transparency, text, "dataset.transparency")
    if window:
        text = f"values in the window of level {window[0]:g} and width {window[1]:g}"
        facts["window"] = state_choice(window, text, "dataset.window")
    return facts


def _state_methods(results: Sequence[NamedResult], format_method: Callable[[str], str]) -> Fact:
    """Say which output of the model each method explains."""
    outputs = {x.method.name: x.stored.get_explained_output(x.fingerprint) for x, *_ in results}
    by_output: dict[str, list[str]] = {}
    for method, output in outputs.items():
        by_output.setdefault(output, []).append(format_method(method))
    clauses = [f"{', '.join(own)}: {EXPLAINED_OUTPUTS[x]}" for x, own in by_output.items()]
    return Fact(value=outputs, text="; ".join(clauses), source="recorded", origin="the methods")


def _state_method_maskings(
    results: Sequence[NamedResult], format_method: Callable[[str], str]
) -> dict[str, Fact]:
    """Name the maskings that methods bring themselves, unless these are the masking of the run."""
    maskings: dict[str, list[str]] = {}
    for description, names, method in results:
        own = map(get_component_name, MethodTraits(method).other_maskings)
        if others := sorted(set(own) - {str(names["masking"])}):
            maskings[description.method.name] = others
    text = "; ".join(
        f"in passes of {format_method(method)} {join_words(list(map(describe_fill, own)), 'or')}"
        for method, own in maskings.items()
    )
    fact = Fact(value=maskings, text=text, source="recorded", origin="the methods")
    return {"method_maskings": fact} if maskings else {}


def _state_layers(
    results: Sequence[NamedResult], format_method: Callable[[str], str]
) -> dict[str, Fact]:
    """Name the layers that the methods read, if any method does."""
    layers = {x.method.name: list(x.stored.get_read_layers(x.fingerprint)) for x, *_ in results}
    layers = {method: own for method, own in layers.items() if own}
    by_layers: dict[str, list[str]] = {}
    for method, own in layers.items():
        text = f"the layer{'s' * (len(own) > 1)} {join_words(own)}"
        by_layers.setdefault(text, []).append(format_method(method))
    text = "; ".join(f"{join_words(own)} at {text}" for text, own in by_layers.items())
    is_given = bool(results[0].description.stored.model.get("cam_layer"))
    fact = state_choice(layers, text, "model.cam_layer", is_given=is_given)
    return {"layers": fact} if layers else {}


def _state_metrics(results: Sequence[NamedResult]) -> Fact:
    """Name the metrics, and those among them that do not use the masking of the run."""
    metrics: dict[str, None] = {}
    for description, names, _ in results:
        listed = description.stored.metric_list
        is_named = listed and listed["names"] != [DEFAULT_METRIC]
        name = description.stored.metric_name if is_named else _describe_metric(str(names["judge"]))
        metrics[name + " (with its own masking)" * _has_own_masking(description)] = None
    text = f"scored by {', '.join(metrics)}"
    return Fact(value=list(metrics), text=text, source="recorded", origin="the metrics")


def _has_own_masking(description: ResultDescription) -> bool:
    settings = description.metric.component.settings
    return any(key.endswith("masking") and value for key, value in settings.items())


def _describe_metric(label: str) -> str:
    """Describe the default metric, or a metric whose rows record no name."""
    name = re.sub(r" at \d+ points$", "", label)
    return CURVE_METRICS.get(name.partition("(")[0], name)


def _format_facts(facts: Sequence[Fact]) -> str:
    """Join facts, and give their source after each series that has the same."""
    series = (list(own) for _, own in groupby(facts, _get_shown_source))
    return "; ".join(
        f"{', '.join(fact.text for fact in own)} {_format_source(own)}".rstrip() for own in series
    )


def _get_shown_source(fact: Fact) -> tuple[str, str]:
    return fact.source, "" if fact.source == "given" else fact.origin


def _format_source(facts: Sequence[Fact]) -> str:
    first, settings = facts[0], list(dict.fromkeys(x for fact in facts for x in fact.settings))
    if not settings or first.source == "unknown":  # No setting could replace such a fact.
        return ""
    if is_default(first):
        return f"[default; change with {', '.join(f'{name}=' for name in settings)}]"
    if first.source == "unused":
        return "[unstated values have no effect on the sampled images]"
    if not first.is_assumed:
        return "[given]" if first.source == "given" else f"[from {first.origin}]"
    keys = [x.removeprefix(PREPROCESSING_PREFIX) for x in settings]
    if "mean" in keys:  # Whoever states the mean also states the order of the colours.
        keys = [key for key in keys if key != "rgb_channels"]
    if len(settings) > 1 and all(x.startswith(PREPROCESSING_PREFIX) for x in settings):
        settings = [f"{PREPROCESSING_PREFIX}{{{','.join(keys)}}}"]
    return format_assumption(f"from {first.origin}; set {', '.join(settings)}")
