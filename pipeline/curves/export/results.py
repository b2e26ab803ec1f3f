"""Look up the settings, method names and class names of the rows that are exported."""

from collections.abc import Sequence
from functools import cached_property
from typing import Any

from ...attribution.metrics.pixel_steps import PixelSteps
from ...attribution.metrics.regions import Regions
from ...core.components import build_component
from ...core.storage import RunDir
from ...errors import UsageError
from ...inference.masking import PixelMasking
from ...inference.masking.donors import Donors
from ...studies.base.titles import GroupKey, build_group_names
from ..analysis.row_settings import RowSettings
from ..analysis.row_values import read_group_settings
from ..analysis.scores import describe_group, load_distinct_class_names, name_class

CLASS_COLUMNS = ("label", "prediction", "target")


class StoredResults:
    """The settings and names of some groups of rows, which are read on first use.

    `keys` has the labels of each fingerprint and objective. The names are those of the scores.
    """

    def __init__(self, run: RunDir, keys: Sequence[GroupKey], plugins: Sequence[str]):
        self._run = run
        self._keys = keys
        self._plugins = plugins
        self._class_names: dict[str, list[str]] = {}

    @cached_property
    def _described(self) -> tuple[list[GroupKey], dict[str, RowSettings]]:
        return read_group_settings(self._run, self._keys, self._plugins)

    @property
    def settings(self) -> dict[str, RowSettings]:
        """What has produced the rows of each fingerprint."""
        return self._described[1]

    @cached_property
    def names(self) -> dict[tuple[str, str], dict[str, Any]]:
        """The names of the method, the metric and the set-up, by fingerprint and objective."""
        keys, settings = self._described
        names = build_group_names(keys, self._run.read_stored_settings())
        return {
            (x, key["objective"]): describe_group(key, names[x], settings[x])
            for key in keys
            for x in [key["fingerprint"]]
        }

    def name_classes(
        self, fingerprint: str, label: int | None, prediction: int | None, target: int | None
    ) -> dict[str, str | None]:
        """Return the columns `class_name` and `target_name` of a row."""
        if fingerprint not in self._class_names:
            stored = self.settings[fingerprint].stored
            names = load_distinct_class_names(self._run, stored, self._plugins)
            self._class_names[fingerprint] = names
        names = self._class_names[fingerprint]
        return {
            "class_name": name_class(names, prediction if label is None else label),
            "target_name": name_class(names, target),
        }

    def has_step_curve(self, key: GroupKey) -> bool:
        """Check whether a group's curves take one player per step, the most important first."""
        metric = self.settings[key["fingerprint"]].metric
        return metric.has_curve and metric.takes_players(metric.measure, key["objective"])

    def build_drawable_masking(self, key: GroupKey) -> PixelMasking | None:
        """Return the masking of a group's curves, unless it needs the network or other images."""
        own = self.settings[key["fingerprint"]]
        metric = own.metric.settings if own.metric.has_class(Regions, PixelSteps) else {}
        settings = metric.get("masking") or metric.get(f"{key['objective']}_masking")
        settings = settings or own.stored.curve_masking or own.stored.masking
        try:
            masking = build_component(settings or {}, "masking", self._plugins)
        except UsageError:
            return None
        if not isinstance(masking, PixelMasking) or isinstance(masking, Donors):
            return None
        return masking if type(masking).prepare is PixelMasking.prepare else None
