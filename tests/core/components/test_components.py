"""Test which classes a `_target_` may name, and the errors for invalid arguments."""

import dataclasses
import sys

import pytest
from hydra.utils import get_class

from pixel_quorum.core.components import build_component, check_plugins
from pixel_quorum.core.storage import RunDir, parts
from pixel_quorum.curves.rows import CURVES, SCHEMA
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.masking.blur import Blur
from pixel_quorum.jobs.aggregate import main as aggregate
from pixel_quorum.jobs.run import main as run_command
from pixel_quorum.runtime.config import CONF_DIR
from pixel_quorum.runtime.config.composition import load_preset
from pixel_quorum.studies.base import work
from tests.support.commands import run_job_inline

PRESET_FILES = [
    path for path in sorted(CONF_DIR.glob("*/*.yaml")) if path.parent.name != "experiment"
]
GRID = {"_target_": "pixel_quorum.inference.players.patch_grid.PatchGrid", "grid": 2}


def build_forbidden_settings(marker):
    """Return settings that must be rejected. Several would create `marker` if they were built."""
    arguments = {"name": str(marker), "exist_ok": True}
    return {
        "another package": {"_target_": "os.makedirs", **arguments},
        "nested": GRID | {"grid": {"_target_": "os.makedirs", **arguments}},
        "nested in a list": GRID | {"grid": [{"_target_": "os.makedirs", **arguments}]},
        "a module of ours": {"_target_": "pixel_quorum.core.storage.os.makedirs", **arguments},
        "a module of ours, a class": {
            "_target_": "pixel_quorum.core.storage.directory.Path",
            **arguments,
        },
        "a function of ours": {
            "_target_": "pixel_quorum.core.components.import_module",
            "name": "this",
        },
        "a third-party class": {"_target_": "pixel_quorum.models.VisionTransformer"},
        "positional": GRID | {"_args_": [str(marker)]},
        "partial": GRID | {"_partial_": True},
        "recursive": GRID | {"_recursive_": False},
        "convert": GRID | {"_convert_": "all"},
        "no text": {"_target_": ["os", "makedirs"], **arguments},
        "a script": {"_target_": "pipeline.__main__.X"},
    }


def load_component_settings(path):
    """Load the components of a preset. Calling this during collection would slow every worker."""
    content = load_preset(path.parent.name, path.stem)
    nodes = [content, *[value for value in content.values() if isinstance(value, dict)]]
    return [node for node in nodes if "_target_" in node]


@pytest.mark.parametrize("path", PRESET_FILES, ids=lambda path: str(path.relative_to(CONF_DIR)))
def test_yaml_keys_are_the_constructors_arguments(path):
    for node in load_component_settings(path):
        target = get_class(node["_target_"])
        assert dataclasses.is_dataclass(target)
        assert set(node) - {"_target_"} == {
            field.name for field in dataclasses.fields(target) if field.init
        }


def test_every_component_folder_is_covered():
    assert len([node for path in PRESET_FILES for node in load_component_settings(path)]) >= 14


@pytest.mark.parametrize("case", build_forbidden_settings(""))
def test_only_classes_of_allowed_packages_can_be_built(case, tmp_path):
    marker = tmp_path / "marker"
    with pytest.raises(UsageError) as caught:
        build_component(build_forbidden_settings(marker)[case], "players")
    assert "players" in str(caught.value) and "\n" not in str(caught.value)
    assert not marker.exists() and "this" not in sys.modules


def test_nothing_is_imported_before_the_whole_tree_is_checked():
    module = "pixel_quorum.jobs.reproductions.setsum.digits"
    sys.modules.pop(module, None)
    node = {"_target_": f"{module}.Digits", "x": {"_target_": "builtins.print"}}
    with pytest.raises(
        UsageError, match=r"x\._target_: builtins\.print is not part of Pixel Quorum"
    ):
        build_component(node)
    assert module not in sys.modules


@pytest.mark.parametrize(
    "override",
    [
        "+model.kwargs.x._target_=torch.load",
        "+players.x={_target_: builtins.print, _args_: [1]}",
        "players._target_=os.makedirs",
        "+tracking.x._target_=os.makedirs",
        "+players._partial_=true",
    ],
)
def test_overrides_with_forbidden_targets_are_rejected(override):
    with pytest.raises(UsageError, match=r"\A[^\n]*\Z"):
        run_command.settings(["dataset.name=x", "dataset.shards=x.tar", override])


def write_run(out, config):
    """Write a run directory with one row, whose metadata stores `config`."""
    row = {"dataset": "x", "shard": "s", "key": "k", "method": "random_0", "fingerprint": "f"}
    row |= {"objective": "insertion", "status": "ok", "fraction": [0.0, 1.0], "flip": None}
    row |= {name: [0.0, 1.0] for name in ("probability", "log_odds")} | {"top1": [False, True]}
    row |= {"auc_probability": 0.5, "auc_top1": 0.5, "n_players": 1, "order": [0], "seconds": 1.0}
    row |= dict.fromkeys(("label", "prediction", "target", "evaluations"), 0)
    row |= dict.fromkeys(("model", "players", "masking", "curve_masking"), "x")
    preprocessing = {"input_size": [3, 32, 32], "mean": [0.5] * 3, "std": [0.5] * 3}
    metadata = {"config": config, "fingerprints": {"random_0": "f"}, "weights_hash": "w"}
    metadata |= {"preprocessing": preprocessing, "schema_version": 1}
    run = RunDir(str(out), CURVES)
    content = parts.serialize_table(parts.build_table([row], metadata, SCHEMA))
    run.write(run.path("results", "x-0.parquet"), content)


@pytest.mark.parametrize("case", build_forbidden_settings(""))
def test_stored_settings_with_forbidden_targets_are_rejected(case, tmp_path):
    marker = tmp_path / "marker"
    write_run(
        tmp_path / "run", {"dataset": build_forbidden_settings(marker)[case], "players": GRID}
    )
    settings = aggregate.settings([f"out={tmp_path / 'run'}", "tracking=disabled", "resamples=2"])
    with pytest.raises(UsageError, match=r"\A[^\n]*\Z"):
        aggregate.job(settings)
    assert not marker.exists() and "this" not in sys.modules


def test_only_the_current_command_can_allow_plugins(tmp_path, monkeypatch):
    (tmp_path / "tinymod.py").write_text("class Data:\n    def __init__(self): 1 / 0\n")
    monkeypatch.syspath_prepend(tmp_path)
    data = {"_target_": "tinymod.Data"}
    write_run(tmp_path / "run", {"dataset": data, "players": GRID, "plugins": ["tinymod"]})
    overrides = [f"out={tmp_path / 'run'}", "tracking=disabled", "resamples=2"]
    with pytest.raises(UsageError, match=r"tinymod\.Data is not part of Pixel Quorum"):
        run_job_inline("aggregate", *overrides)
    assert "tinymod" not in sys.modules
    with pytest.raises(ZeroDivisionError):
        run_job_inline("aggregate", *overrides, "plugins=[tinymod]")


def test_missing_or_malformed_plugins_are_rejected(tmp_path, monkeypatch):
    (tmp_path / "boom.py").write_text("raise SystemExit('imported')")
    monkeypatch.syspath_prepend(tmp_path)
    check_plugins(["boom"])  # The package is found without being imported.
    for invalid_names in (["nowhere_to_be_found"], ["os.path"], ["../x"]):
        with pytest.raises(UsageError, match="plugins: "):
            check_plugins(invalid_names)
    with pytest.raises(UsageError, match="plugins: nowhere is not installed"):
        aggregate.settings(["out=x", "plugins=[nowhere]"])


def test_nested_components_are_built():
    blur = {"_target_": "pixel_quorum.inference.masking.blur.Blur", "sigma": 2, "kernel": 3}
    node = {
        "_target_": "pixel_quorum.attribution.methods.Attribution",
        "order": [1],
        "evaluations": 0,
    }
    attribution = build_component(node | {"details": {"a": [blur], "b": {"c": 1}}})
    assert attribution.details == {"a": [Blur(sigma=2, kernel=3)], "b": {"c": 1}}


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"limit": "abc"}, "dataset.limit='abc': The value must be a whole number or null"),
        ({"limit": 1.5}, "dataset.limit=1.5: The value must be a whole number"),
        ({"limit": True}, "dataset.limit=True: The value must be a whole number"),
        ({"exif": 1}, "dataset.exif=1: The value must be true or false"),
        ({"name": 7}, 'dataset.name=7: The value must be text. Put it in quotes: "7"'),
        ({"name": None}, "dataset.name=None: The value must be text"),
        ({"shards": {"a": 1}}, "must be text or a list"),
        ({"limt": 3}, "dataset.limt: Shards has no such setting. Use one of limit"),
        ({"limit": 0}, "dataset.limit=0: The value must be at least 1"),
    ],
)
def test_invalid_argument_error_names_the_full_key(settings, message):
    node = {"_target_": "pixel_quorum.data.shards.Shards", "name": "x", "shards": "y"}
    with pytest.raises(UsageError) as caught:
        build_component(node | settings, "dataset")
    assert message in str(caught.value)


@pytest.mark.parametrize(
    ("target", "message"),
    [
        ("pixel_quorum.inference.masking.blur.Blurr", "Use one of Blur"),
        (
            "pixel_quorum.inference.masking.nowhere.Blur",
            "No module named 'pixel_quorum.inference.masking.nowhere'",
        ),
        ("Blur", "package.module.Class"),
        (None, "package.module.Class"),
    ],
)
def test_unresolvable_target_error_names_the_setting(target, message):
    with pytest.raises(UsageError) as caught:
        build_component({"_target_": target}, "masking")
    assert "masking._target_" in str(caught.value) and message in str(caught.value)


def test_missing_arguments_and_targets_are_named():
    with pytest.raises(
        UsageError, match=r"dataset\.shards is not set: give it a value, as Shards needs one"
    ):
        build_component({"_target_": "pixel_quorum.data.shards.Shards", "name": "x"}, "dataset")
    with pytest.raises(UsageError, match=r"methods\.x: The settings have no _target_"):
        build_component({"grid": 2}, "methods.x")
    invalid_method = {"_target_": "pixel_quorum.attribution.methods.random.Random", "seed": "a"}
    with pytest.raises(
        UsageError, match=r"methods\.random_0\.seed='a': The value must be a whole number"
    ):
        work.build_methods({"methods": {"random_0": invalid_method}})
