"""Reconstruct how a baseline was evaluated, from the metadata of its result files."""

from collections.abc import Mapping, Sequence
from typing import Any

from ..core.components import check_targets
from ..core.components.metric_settings import replace_metrics
from ..core.storage import RunDir
from ..core.storage.provenance import StoredSettings
from ..errors import UsageError
from ..studies.base.work import SCHEMA_VERSION
from .baselines import Baseline

SHARED_SETTINGS = ("players", "masking", "curve_masking", "target", "orders")
"""The settings that all methods of a baseline must share, besides the model and the dataset."""


def list_baseline_evaluations(
    baseline: Baseline, run: RunDir, plugins: Sequence[str]
) -> list[dict[str, Any]]:
    """Return the settings of evaluations that together compute the baseline's rows in `run`.

    Metrics share an evaluation if they have the same methods, `curve_points` and `released_maps`.
    The files must have the current schema version, agree in `SHARED_SETTINGS`, and name only
    allowed classes.
    """
    stored = run.select_provenance(set(baseline.fingerprints.values()))
    provenances = [provenance for provenance in stored if provenance.get("config")]
    _check_reproducible(baseline, provenances)
    sources = {
        fingerprint: (provenance["config"], name)
        for provenance in provenances
        for name, fingerprint in provenance["fingerprints"].items()
    }
    player_maps = {
        fingerprint: settings.get_player_map(fingerprint)
        for settings in map(StoredSettings.parse, provenances)
        for fingerprint in settings.fingerprints.values()
    }
    latest: dict[str, Any] = {**provenances[-1]["config"], "plugins": list(plugins)}
    # The latest command may have had no metric that reads the boxes.
    for dataset in (provenance["config"].get("dataset", {}) for provenance in provenances[::-1]):
        if dataset.get("boxes") and not latest["dataset"].get("boxes"):
            boxes = {name: value for name, value in dataset.items() if name.startswith("box")}
            latest["dataset"] = latest["dataset"] | boxes

    groups: dict[str, tuple[dict[str, Any], dict[str, Any]]] = {}
    for metric, fingerprints in baseline.group_by_metric().items():
        own = {method: sources[fingerprint] for method, fingerprint in fingerprints.items()}
        methods = {method: config["methods"][name] for method, (config, name) in own.items()}
        config, _ = next(iter(own.values()))
        changes = {"methods": methods, "curve_points": config.get("curve_points")}
        changes["released_maps"] = [
            method for method, value in fingerprints.items() if player_maps[value] == "released"
        ]
        _, metrics = groups.setdefault(repr(changes), (latest | changes, {}))
        metrics[metric] = config.get("judge")
    evaluations = [replace_metrics(settings, metrics) for settings, metrics in groups.values()]
    for settings in evaluations:
        check_targets(settings, plugins)
    return evaluations


def _check_reproducible(baseline: Baseline, provenances: Sequence[Mapping[str, Any]]) -> None:
    """Raise `UsageError` unless today's evaluations can reproduce all rows of the baseline."""
    if not provenances:
        raise UsageError(
            f"The result files of {baseline.run} do not store their settings. Evaluate the "
            "baseline again in a new directory."
        )
    if any(provenance["schema_version"] != SCHEMA_VERSION for provenance in provenances):
        raise UsageError(
            f"The run {baseline.run} was written by a release with incompatible rows (schema "
            f"version {provenances[0]['schema_version']}, now {SCHEMA_VERSION}). Evaluate the "
            "baseline again in a new directory, and promote the new run."
        )
    latest_config = provenances[-1]["config"]
    for provenance in provenances:
        for name in SHARED_SETTINGS:
            if provenance["config"].get(name) != latest_config.get(name):
                raise UsageError(
                    f"The setting {name} differs between the methods of the baseline "
                    f"{baseline.name} in {baseline.run}. Choose methods that share it with "
                    "+where.method=[...]."
                )
