"""The record that is stored with each Parquet file of rows, and says what produced them."""

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, NotRequired, Self, TypedDict

from ...migrations.provenance import describe_corrections
from ..components.options import read_options
from ..components.user_code.versions import names_user_code
from ..facts import GIVEN, Fact, Source, decode_facts, describe_input, encode_facts
from ..system.share_links import note_links

ComponentSettings = Mapping[str, Any]
"""The `_target_` of a component and the arguments of that class."""


class StoredMetricList(TypedDict):
    """The place of a metric in the setting `metrics`.

    Attributes:
        inapplicable: The reason for each missing value, by metric and method.
    """

    name: str
    names: list[str]
    inapplicable: dict[str, dict[str, str]]


class Provenance(TypedDict):
    """The result of `build_provenance`. Earlier releases lack the optional keys.

    Attributes:
        config: The settings of the command, without secrets.
        fingerprints: The fingerprint of each method's rows.
        preprocessing: How images were prepared for the model.
        versions: The versions of Python and of the main packages.
        working_directory: The directory to which the relative paths in `config` refer.
        wanted: The method and the facet of each row that an image needs.
        more_is_better: The direction of each metric.
        class_names: The model's class names, `imagenet`, or None for those of the dataset.
        n_classes: The number of the model's outputs, if it is a classifier.
        recorded_kwargs: The arguments of the network that its checkpoint records.
        model_facts: The fields of each `Fact` of the model. They may differ within a fingerprint.
        explained_outputs: The key of `EXPLAINED_OUTPUTS` for each method.
        read_layers: The names of the layers, for each method that reads any.
        measures: The fields of each `Measure` of a metric that is not built in.
        metric_traits: Whether the metric `has_curve`, `is_over_players`, `smooths_heatmaps` and
            `reads_magnitudes`.
        metric_list: The metric's place in the setting `metrics`, or None if it had no name.
        metric_names: The columns `judge` and `measure` of a user's function, under its name.
        player_maps: The rules by which the order of each method became a heatmap, if they matter to
            the metric. See `pixel_quorum.studies.base.work.corrections`.
        treats_methods_alike: Whether functions got logits, and coarse cells were never blocks.
        draws: The names under which `content` records the other images that the rows show.
        whole_fingerprints: For the fingerprint of each estimate, that of its whole curves.
    """

    config: dict[str, Any]
    fingerprints: dict[str, str]
    weights_hash: str
    preprocessing: dict[str, Any]
    schema_version: int
    versions: dict[str, str]
    working_directory: NotRequired[str]
    wanted: NotRequired[list[list[str]]]
    more_is_better: NotRequired[dict[str, bool | None] | None]
    class_names: NotRequired[list[str] | str | None]
    n_classes: NotRequired[int | None]
    recorded_kwargs: NotRequired[dict[str, Any]]
    model_facts: NotRequired[dict[str, dict[str, Any]]]
    explained_outputs: NotRequired[dict[str, str]]
    read_layers: NotRequired[dict[str, list[str]]]
    measures: NotRequired[dict[str, dict[str, Any]]]
    metric_traits: NotRequired[dict[str, bool]]
    metric_list: NotRequired[StoredMetricList | None]
    metric_names: NotRequired[dict[str, str]]
    player_maps: NotRequired[dict[str, str]]
    treats_methods_alike: NotRequired[bool]
    draws: NotRequired[list[str]]
    whole_fingerprints: NotRequired[dict[str, str]]


@dataclass(frozen=True, kw_only=True)
class StoredSettings:
    """The typed view of a `Provenance`, through which all code outside the storage reads it.

    A field has the name of an entry of the provenance, or of a setting in its `config`.

    Attributes:
        wanted: None if the file does not say which rows its command has requested.
        knows_class_names: Whether the file says anything about `class_names`.
        heatmap_rules: The words for each entry of `player_maps`.
        outdated_methods: The methods that were scored by rules that have changed since.
        unusable_fingerprints: Those of rows that may be wrong, although right rows have them too.
        may_read_behind_softmax: Whether a network's final softmax was not skipped for its logits.
        shares_sample: Whether all images took their partners or donors from one small sample.
        precision: The setting `engine.precision`.
        ranking: The setting `engine.ranking`, as the run has resolved it.
        command_settings: The whole `config`, for code that repeats the command or shows it.
        provenance: The record itself, for code that writes it again.
    """

    fingerprints: Mapping[str, str] = field(default_factory=dict)
    weights_hash: str = ""
    preprocessing: Mapping[str, Any] = field(default_factory=dict)
    schema_version: int = 0
    versions: Mapping[str, str] = field(default_factory=dict)
    working_directory: str | None = None
    wanted: Sequence[list[Any]] | None = None
    more_is_better: Mapping[str, bool | None] | None = None
    class_names: Sequence[str] | str | None = None
    knows_class_names: bool = True
    n_classes: int | None = None
    recorded_kwargs: Mapping[str, Any] = field(default_factory=dict)
    model_facts: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    explained_outputs: Mapping[str, str] = field(default_factory=dict)
    read_layers: Mapping[str, Sequence[str]] = field(default_factory=dict)
    metric_traits: Mapping[str, bool] = field(default_factory=dict)
    measures: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    metric_list: StoredMetricList | None = None
    heatmap_rules: Mapping[str, str] = field(default_factory=dict)
    outdated_methods: Sequence[str] = ()
    unusable_fingerprints: Sequence[str] = ()
    may_read_behind_softmax: bool = False
    treats_methods_alike: bool = False
    draws: Sequence[str] = ()
    shares_sample: bool = False
    whole_fingerprints: Mapping[str, str] = field(default_factory=dict)

    dataset: ComponentSettings = field(default_factory=dict)
    model: ComponentSettings = field(default_factory=dict)
    precision: str = "fp32"
    ranking: str = "fp32"
    target: str | int = "prediction"
    answer: ComponentSettings | None = None
    methods: Mapping[str, ComponentSettings] = field(default_factory=dict)
    players: ComponentSettings = field(default_factory=dict)
    masking: ComponentSettings | None = None
    orders: Mapping[str, Any] = field(default_factory=dict)
    metrics: Mapping[str, ComponentSettings] = field(default_factory=dict)
    curve_masking: ComponentSettings | None = None
    curve_points: int | None = None
    until: Mapping[str, Any] = field(default_factory=dict)
    label_check: str = "stop"
    published: Mapping[str, Any] | None = None
    table: Mapping[str, Any] | None = None

    command_settings: Mapping[str, Any] = field(default_factory=dict, repr=False)
    provenance: Mapping[str, Any] = field(default_factory=dict, repr=False)

    @classmethod
    def parse(cls, provenance: Mapping[str, Any]) -> Self:
        """Build the view of one file's metadata, whichever release has written it."""
        config = _get_mapping(provenance, "config")
        note_links(repr(config))
        entries = {**provenance, "fingerprints": _get_mapping(provenance, "fingerprints")}
        engine = _get_mapping(config, "engine")
        values = {**config, **entries, **describe_corrections(entries | {"config": config})}
        if "model_facts" not in provenance:
            values["model_facts"] = _derive_input_facts(provenance)
        values |= {name: engine.get(name) for name in ("precision", "ranking")}
        values |= {"command_settings": config, "provenance": provenance}
        if isinstance(orders := values.get("orders"), str):
            values["orders"] = {"run": orders}
        return read_options(cls, {name: x for name, x in values.items() if x is not None})

    @cached_property
    def key(self) -> str:
        """A text that is equal exactly for equal metadata."""
        return json.dumps(self.provenance, sort_keys=True)

    @property
    def metric_name(self) -> str:
        """The name of the one metric that the settings of these rows list."""
        return next(iter(self.metrics), "")

    @property
    def metric(self) -> ComponentSettings | None:
        """The settings of that metric, or None in the rows of another study."""
        return self.metrics.get(self.metric_name)

    def may_be_outdated(self, fingerprint: str) -> bool:
        """Check whether some rule has changed since a fingerprint's rows were scored."""
        return self.find_method_name(fingerprint) in self.outdated_methods

    def read_model_facts(self) -> dict[str, Fact]:
        """Return how the model has read its images and how its outputs were read."""
        return decode_facts(self.model_facts)

    def get_explained_output(self, fingerprint: str) -> str:
        """Return the key of `EXPLAINED_OUTPUTS` for the method of a fingerprint's rows."""
        return self.explained_outputs.get(self.find_method_name(fingerprint), "unknown")

    def get_read_layers(self, fingerprint: str) -> Sequence[str]:
        """Return the layers that the method of a fingerprint's rows has read, if they are known."""
        return self.read_layers.get(self.find_method_name(fingerprint), ())

    def get_method(self, fingerprint: str) -> ComponentSettings:
        """Return the settings of the method that computed a fingerprint's rows."""
        return self.methods[self.find_method_name(fingerprint)]

    def find_method_name(self, fingerprint: str) -> str:
        """Return this file's name for a fingerprint, or "". Other files may use another name."""
        return next((name for name, x in self.fingerprints.items() if x == fingerprint), "")


def keep_distinct_settings(stored_settings: Iterable[StoredSettings]) -> list[StoredSettings]:
    """Keep one of all equal metadata, at the place of the first."""
    return list({stored.key: stored for stored in stored_settings}.values())


def choose_most_complete(stored_settings: Sequence[StoredSettings]) -> StoredSettings:
    """Of the metadata of one model, return the last one that has the most entries."""
    return max(reversed(stored_settings), key=lambda stored: len(stored.provenance))


def list_fingerprints(provenance: Mapping[str, Any]) -> set[str]:
    """Return the fingerprints of the rows that a provenance describes."""
    return set(_get_fingerprints(provenance).values())


def find_owners(provenances: Sequence[Mapping[str, Any]]) -> dict[str, str]:
    """Map each fingerprint to the name of its method if that is the user's code, or else to ""."""
    owners = {}
    for provenance in provenances:
        methods = _get_mapping(_get_mapping(provenance, "config"), "methods")
        for name, fingerprint in _get_fingerprints(provenance).items():
            owners[fingerprint] = name if names_user_code(methods.get(name)) else ""
    return owners


def select_provenances(
    provenances: Sequence[Mapping[str, Any]], fingerprints: Collection[str]
) -> Sequence[Mapping[str, Any]]:
    """Keep the provenances that list any of the fingerprints, or all if none of them does."""
    listing = [x for x in provenances if not list_fingerprints(x).isdisjoint(fingerprints)]
    return listing or provenances


def _get_fingerprints(provenance: Mapping[str, Any]) -> dict[str, str]:
    """Return the fingerprint of each method. A damaged entry lists none."""
    entries = _get_mapping(provenance, "fingerprints").items()
    return {name: fingerprint for name, fingerprint in entries if isinstance(fingerprint, str)}


def _get_mapping(entries: Mapping[str, Any], name: str) -> Mapping[str, Any]:
    """Return an entry, or an empty mapping if it is missing or damaged."""
    value = entries.get(name)
    return value if isinstance(value, Mapping) else {}


def _derive_input_facts(provenance: Mapping[str, Any]) -> dict[str, Any]:
    """Describe the stored preprocessing. Only the settings reveal the source of a value."""
    try:
        given = provenance["config"].get("model", {}).get("preprocessing") or {}
        sources = dict.fromkeys(given, GIVEN)
        unknown = Source("unknown", "an earlier release")
        return encode_facts(describe_input(provenance["preprocessing"], sources, unknown))
    except KeyError, TypeError, AttributeError:  # Readers also open damaged or foreign files.
        return {}
