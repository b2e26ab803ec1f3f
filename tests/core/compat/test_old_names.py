"""Programs written against earlier releases can import modules and classes by their old names."""

import ast
import pickle
import re
from importlib import import_module
from pathlib import Path

import pytest

from pipeline.core.compat.imports import OLD_ATTRIBUTES, OLD_MODULES, resolve_class_path
from tests.support.processes import ROOT

PUBLIC_PACKAGES = "answers api data game judges masking methods models players scores searches"


@pytest.mark.parametrize("old_name", OLD_MODULES)
def test_an_old_module_is_the_current_module(old_name):
    current = import_module(f"pixel_quorum.{OLD_MODULES[old_name]}")
    assert import_module(f"pipeline.{old_name}") is current
    assert import_module(f"pixel_quorum.{old_name}") is current


@pytest.mark.parametrize("module_name", OLD_ATTRIBUTES)
def test_an_old_attribute_is_the_current_object(module_name):
    module = import_module(f"pixel_quorum.{module_name}")
    for old_name, current_path in OLD_ATTRIBUTES[module_name].items():
        current_module, _, name = current_path.rpartition(".")
        current = getattr(import_module(f"pixel_quorum.{current_module or module_name}"), name)
        assert getattr(module, old_name) is current, old_name


def test_the_public_names_of_the_first_release_exist():
    """`tensors` was internal to `explain`, which now reads its images and its model together."""
    public = re.compile(rf"jobs\b|pipeline$|pipeline\.({'|'.join(PUBLIC_PACKAGES.split())})\b")
    missing = set()
    for line in (ROOT / "tests" / "fixtures" / "released_names.txt").read_text().splitlines():
        module_name, _, names = line.partition(":")
        if public.match(module_name):
            module = import_module(module_name)
            missing |= {f"{module_name}.{n}" for n in names.split() if not hasattr(module, n)}
    assert missing == {"pipeline.api.inputs.tensors"}


def test_no_package_exports_an_object_under_the_name_of_a_submodule():
    """Python binds a submodule in its package again when it is imported by another name."""
    for file in (ROOT / "pipeline").rglob("__init__.py"):
        submodules = {path.stem for path in file.parent.iterdir()}
        for node in ast.parse(file.read_text()).body:
            if isinstance(node, ast.ImportFrom) and node.module:
                exported = {alias.asname or alias.name for alias in node.names}
                is_from_submodule = node.module.split(".")[-1] in submodules
                assert not (is_from_submodule and submodules & exported), file


def test_an_old_module_name_hides_nothing_in_its_package():
    """Importing a module by its old name binds that name in the parent package."""
    for old_name in OLD_MODULES:
        package, _, name = f"pixel_quorum.{old_name}".rpartition(".")
        tree = ast.parse(Path(import_module(package).__file__).read_text())
        imported = {
            alias.name
            for node in tree.body
            if isinstance(node, ast.ImportFrom)
            for alias in node.names
        }
        assert name not in imported, old_name


def test_an_old_module_can_be_imported_from_its_moved_package():
    from pipeline.game import arena

    from pipeline.inference.game import session

    assert arena is session


def test_pickles_find_their_classes():
    from pipeline.attribution.metrics.regions import Regions

    assert pickle.loads(b"cpipeline.judges.regions\nRegions\n.") is Regions


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("pipeline.judges.regions.Regions", "pipeline.attribution.metrics.regions.Regions"),
        ("pixel_quorum.masking.blur.Blur", "pipeline.inference.masking.blur.Blur"),
        ("pipeline.methods.moxi.MoxiMinus", "pipeline.attribution.methods.moxi_minus.MoxiMinus"),
        (
            "pipeline.studies.findings.verdicts.Finding",
            "pipeline.audits.findings.cues.result.Finding",
        ),
        ("mypkg.judges.Own", "mypkg.judges.Own"),
    ],
)
def test_class_paths_in_settings_are_updated(path, expected):
    assert resolve_class_path(path) == expected


def test_unknown_modules_and_attributes_still_raise_errors():
    with pytest.raises(ImportError, match="nothing"):
        import_module("pipeline.nothing")
    with pytest.raises(AttributeError, match="nothing"):
        _ = import_module("pipeline.models.weights").nothing


def test_no_old_module_name_shadows_a_current_module():
    for old_name in OLD_MODULES:
        package, _, name = f"pixel_quorum.{old_name}".rpartition(".")
        path = Path(import_module(package).__path__[-1], name)
        assert not path.with_suffix(".py").exists(), old_name
        assert not (path / "__init__.py").exists(), old_name
