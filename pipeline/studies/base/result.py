"""One entry of a request: the rows of one method under one metric and one masking.

This module does not import PyTorch, so a stored request can be read without the model.
"""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from itertools import groupby
from typing import Any

from ...core.components.options import Settings
from ...core.facts import UNUSED_DEFAULTS_KEY
from ...core.storage.versions import RowVersion
from ...core.system.credentials import redact_secrets

Variant = str | int
"""What distinguishes the rows of one result on one image, such as the objective."""


@dataclass(frozen=True, kw_only=True)
class Result:
    """The rows that share a fingerprint. Other studies than the main job have no metric or masking.

    Attributes:
        key: The name by which a worker is asked for the rows. No other result of its run has it.
        name: The name under which sweeps and baselines record the rows.
        fingerprint: The identity of the rows. The names are not part of it.
        order_fingerprint: The identity of their orders, which other results may share.
        heatmap_fingerprint: The identity of the heatmaps that their method may keep.
        variants: Each image gets a row for each of these.
        reading_stamp: It changes when the result reads other samples from the same shards.
        draws: The names under which the rows record the other images that they show.
        uses_gradients: Whether the user's patch of a backward pass would falsify the method.
        own_settings: The settings in which a run of only this metric and masking would differ.
        directions: Whether more is better, for each measure of which the metric declares that.
        metadata: Further entries for the metadata of the rows.
        version: The user's code behind the rows, if there is any.
    """

    key: str
    name: str = ""
    method: str
    metric: str = ""
    masking: str = ""
    fingerprint: str
    order_fingerprint: str = ""
    heatmap_fingerprint: str = ""
    variants: tuple[Variant, ...]
    reading_stamp: str = ""
    draws: tuple[str, ...] = ()
    uses_gradients: bool = False
    own_settings: Settings = field(default_factory=dict, hash=False)
    directions: Mapping[str, bool | None] = field(default_factory=dict, hash=False)
    metadata: Settings = field(default_factory=dict, hash=False)
    version: RowVersion | None = field(default=None, hash=False)

    def select_settings(self, settings: Settings) -> Settings:
        """Return the settings of a run that has only this result's metric and masking."""
        omitted = ("curve_maskings", UNUSED_DEFAULTS_KEY)  # The model's facts store the latter.
        kept = {name: value for name, value in settings.items() if name not in omitted}
        return {**kept, **self.own_settings}


def group_by_scoring(results: Iterable[Result]) -> list[list[Result]]:
    """Divide the results of a run into those with the same metric and the same masking."""
    return [list(group) for _, group in groupby(results, lambda result: result.own_settings)]


def describe_results(results: list[Result], settings: Settings) -> dict[str, Any]:
    """Return the metadata of results that share a metric and a masking, as files store it."""
    return {
        "config": redact_secrets(json.loads(json.dumps(results[0].select_settings(settings)))),
        "fingerprints": {result.method: result.fingerprint for result in results},
        "wanted": [[result.method, variant] for result in results for variant in result.variants],
        "more_is_better": results[0].directions,
        **results[0].metadata,
    }
