"""Translate the settings, class names and defaults of earlier releases.

Old settings can come from a command, a user's YAML file, a program or the metadata of stored rows.
A class that has only moved needs just an entry in `old_names.toml`. A class whose settings have
changed needs an entry in `CLASS_MIGRATIONS`.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from .imports import resolve_class_path, restore_unmoved_path

Arguments = Mapping[str, Any]
"""The settings of a component, without `_target_`."""


@dataclass(frozen=True, kw_only=True)
class ClassMigration:
    """How the settings of an old component class are expressed today.

    Attributes:
        target: The path of the class that replaces it.
        convert: Converts the old constructor arguments to those of that class.
    """

    target: str
    convert: Callable[[Arguments], Arguments] = dict


SUBSET_CLASS = "pipeline.methods.subset.Subset"
GREEDY_SEARCH = {"_target_": "pipeline.searches.greedy.Greedy"}
TARGET_SCORE = {"_target_": "pipeline.scores.target.Target", "read": "log_odds"}
SCORE_BY_OBJECTIVE = {
    "insertion": TARGET_SCORE | {"visible": "picked", "sign": 1},
    "deletion": TARGET_SCORE | {"visible": "others", "sign": -1},
}


def _convert_subset(arguments: Arguments) -> Arguments:
    """Replace `stop=gain` with the setting `gain`, and `objective` with the matching score."""
    converted = dict(arguments)
    if converted.get("stop") == "gain":
        converted |= {"stop": "full", "gain": True}
    if converted.get("objective") in SCORE_BY_OBJECTIVE:
        converted["score"] = SCORE_BY_OBJECTIVE[converted.pop("objective")]
    return converted


def _convert_moxi(arguments: Arguments) -> Arguments:
    """Express the former class `Moxi` as a greedy `Subset` search."""
    return _convert_subset({"objective": "insertion", "search": GREEDY_SEARCH} | dict(arguments))


def _convert_undesirable_greedy(arguments: Arguments) -> Arguments:
    """Express the former class `UndesirableGreedy` as a greedy `Subset` search."""
    score = TARGET_SCORE | {"visible": "others", "sign": 1}
    defaults = {"score": score, "search": GREEDY_SEARCH, "gain": True, "stop": "flip"}
    return _convert_subset(defaults | dict(arguments))


CLASS_MIGRATIONS: Mapping[str, ClassMigration] = {
    SUBSET_CLASS: ClassMigration(target=SUBSET_CLASS, convert=_convert_subset),
    "pipeline.methods.moxi.Moxi": ClassMigration(target=SUBSET_CLASS, convert=_convert_moxi),
    "pipeline.methods.undesirable_greedy.UndesirableGreedy": ClassMigration(
        target=SUBSET_CLASS, convert=_convert_undesirable_greedy
    ),
    "pipeline.models.TimmModel": ClassMigration(target="pipeline.models.timm.TimmModel"),
    "pipeline.setsum.model.SetSumModel": ClassMigration(
        target="pipeline.reproductions.setsum.model.SetSumModel"
    ),
}
"""The migration for each old value of `_target_`."""

STORED_PACKAGE_NAMES = {
    "pipeline.metrics.": "pipeline.judges.",
    "pipeline.reproductions.": "pipeline.experiments.",
}
"""The spelling that the classes of moved packages keep in resolved and stored settings.

Settings are compared with those of stored rows, and they are hashed into the names of Optuna
studies and W&B runs. A class must therefore keep one spelling, wherever its source is.
"""

_CURVE_RANGE = {"end": 1, "curves": "both"}
_MASK_VALUES = {"object_values": None, "ignored_values": None}
_LATER_METRIC_DEFAULTS: Mapping[str, Mapping[str, Any]] = {
    "regions.Regions": {
        **_CURVE_RANGE,
        "insertion_masking": None,
        "deletion_masking": None,
        "pooling": "mean",
    },
    "pixel_steps.PixelSteps": {
        **_CURVE_RANGE,
        **{"first": "most", "read": "probability", "area": "trapezoid"},
        **{"fixed_start": False, "masking": None},
    },
    "confidence.Confidence": {"masking": None},
    "masks.Masks": {**_MASK_VALUES, "pooled": False},
    "function.FunctionMetric": {**_MASK_VALUES, "heatmap_scale": None},
}
LATER_DEFAULTS: Mapping[str, Sequence[Any]] = {
    "checks": [[]],
    "curve_points": [None],
    "masks": [
        {"member": None, "folder": None},
        dict.fromkeys(("member", "folder", "object", "ignore")),
    ],
    "masks.ignore": [None],
    "masks.object": [None],
    "metrics": [{}],
    "dataset.all_images": [False],
    "dataset.allow_pipe": [False, True],  # A permission changes no row.
    "dataset.box_fit": [None],
    "dataset.box_format": [None],
    "dataset.box_units": [None],
    "dataset.boxes": [None],
    "dataset.cache_gb": [None],
    "dataset.class_in_name": [False],
    "dataset.class_level": [None],
    "dataset.class_outputs": [None],
    "dataset.identity": [None],
    "dataset.image_root": [None],
    "dataset.label_separator": [None],
    "dataset.only_with_boxes": [False],
    "dataset.path_column": [None],
    "dataset.split_column": [None],
    "display_names": [{}],
    "engine.ranking": [None, "auto"],
    "evidence.images": [None],
    "evidence.log_odds_share": [0.5],
    "findings.budget": ["auto", "unlimited"],  # A larger budget continues the same run.
    "findings.detector": ["google/owlvit-base-patch32"],
    "findings.duplicates": [True],
    "findings.image_text_model": ["google/siglip-base-patch16-224"],
    "findings.phrases": [{}],
    "label_check": ["stop", "warn", "skip"],  # The check changes no row.
    "pipeline.data.shards.Shards.labels": [None],
    "pipeline.methods.shapley.ShapleyExact.read": ["log_odds"],
    "pipeline.methods.shapley.ShapleyMoxi.read": ["log_odds"],
    "pipeline.methods.shapley.ShapleyPermutation.read": ["log_odds"],
    "require": [{}],
    "rows": ["current"],
    "threshold": [None],
    "train": [None],
    **{
        f"pipeline.judges.{metric}.{name}": [value]
        for metric, defaults in _LATER_METRIC_DEFAULTS.items()
        for name, value in defaults.items()
    },
}
"""The settings that earlier releases lack, each with the values that continue their commands.

A key is the path of the setting, or begins with a class path if only that class lacked the setting.
"""

REMOVED_SETTING = re.compile(r"methods\.\w+\.objective")
"""Matches the keys that commands still accept although no YAML file has them any more."""

_OLD_DEFAULT_MODEL = {"model": "efficientnet_lite0"}
OLD_DEFAULTS: Mapping[str, Mapping[str, str]] = {
    "evaluate": _OLD_DEFAULT_MODEL
    | {
        "players": "patch14",
        "methods": "[moxi_insertion, moxi_deletion, moxi_minus, gradcam, random_0]",
    },
    "undesirable": _OLD_DEFAULT_MODEL,
    "recommend": _OLD_DEFAULT_MODEL,
}
"""The presets that each job selected in the releases that recorded commands as `jobs.<job>`."""
_OLD_DEFAULT_METHOD_SETTING = re.compile(r"methods\.(moxi_insertion|moxi_deletion|moxi_minus)\.")


def normalize_package_name(path: str) -> str:
    """Spell an import path as settings and fingerprints do, with `pipeline` as our package."""
    return restore_unmoved_path(re.sub(r"^pixel_quorum\b", "pipeline", path))


def upgrade_settings(tree: Any) -> Any:
    """Return a copy of any settings with today's arguments and one spelling for each class."""
    if isinstance(tree, list | tuple):
        return [upgrade_settings(value) for value in tree]
    if not isinstance(tree, Mapping):
        return tree
    node = {key: upgrade_settings(value) for key, value in tree.items()}
    target = node.get("_target_")
    if not isinstance(target, str):
        return node
    migration = CLASS_MIGRATIONS.get(normalize_package_name(target))
    if migration is None:
        return node | {"_target_": _get_stored_class_path(target)}
    del node["_target_"]
    return {"_target_": _get_stored_class_path(migration.target)} | dict(migration.convert(node))


def _get_stored_class_path(path: str) -> str:
    """Return the one spelling of a class path that resolved and stored settings use."""
    current_path = restore_unmoved_path(resolve_class_path(path))
    for package, stored_package in STORED_PACKAGE_NAMES.items():
        if current_path.startswith(package):
            return stored_package + current_path.removeprefix(package)
    return current_path


def omit_later_defaults(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Leave out the `LATER_DEFAULTS` that the user has not changed, as earlier releases lack them.

    The same command then keeps the names that are hashed from its settings, such as those of its
    Optuna study and its W&B run.
    """

    def omit(node: Mapping[str, Any], prefix: str) -> dict[str, Any]:
        """Filter one level of the settings, whose keys begin with `prefix`."""
        return {
            name: omit(value, f"{prefix}{name}.") if isinstance(value, Mapping) else value
            for name, value in node.items()
            if value not in LATER_DEFAULTS.get(f"{prefix}{name}", ())
            if value not in LATER_DEFAULTS.get(f"{node.get('_target_')}.{name}", ())
        }

    return omit(settings, "")


def uses_old_defaults(command_history: str) -> bool:
    """Check whether a run directory was started with `OLD_DEFAULTS`, which it then keeps.

    `command_history` is the text of its `command.txt`. Only the releases with those defaults
    recorded an evaluation as `jobs.<job>`.
    """
    jobs = "|".join([*OLD_DEFAULTS, "run"])
    first = re.search(rf"^\S+ (jobs\.|pixel-quorum )({jobs})\b", command_history, re.MULTILINE)
    return first is not None and first[1] == "jobs."


def refers_to_old_default_method(job: str, overrides: Sequence[str]) -> bool:
    """Return whether `evaluate` chooses no methods but configures a former default method."""
    if job != "evaluate" or any(override.startswith("methods=") for override in overrides):
        return False
    return any(map(_OLD_DEFAULT_METHOD_SETTING.match, overrides))


def restore_old_defaults(job: str, text: str) -> str:
    """Rewrite the defaults list of a job's YAML file to select `OLD_DEFAULTS`."""
    for group, preset in OLD_DEFAULTS.get(job, {}).items():
        text = re.sub(rf"^(  - {group}:).*", rf"\1 {preset}", text, flags=re.MULTILINE)
    return text
