"""Programs written against earlier releases import modules and classes by their names of then."""

import ast
import importlib
import pickle
import re
from pathlib import Path

import pytest
from pipeline.compat.renamed import MODULES, NAMES

import pipeline

OFFERED = "jobs answers api data game judges masking methods models players scores searches".split()
"""Folders that programs and plugins import from, beside `pipeline` itself."""


@pytest.mark.parametrize("earlier", MODULES)
def test_an_earlier_module_is_todays(earlier):
    assert importlib.import_module(f"pipeline.{earlier}") is importlib.import_module(
        f"pipeline.{MODULES[earlier]}"
    )


@pytest.mark.parametrize(
    ("module", "earlier", "now"), [(m, old, new) for m in NAMES for old, new in NAMES[m].items()]
)
def test_an_earlier_name_is_todays(module, earlier, now):
    place, _, name = now.rpartition(".")
    found = getattr(importlib.import_module(f"pipeline.{module}"), earlier)
    assert found is getattr(importlib.import_module(f"pipeline.{place or module}"), name)


def test_what_programs_used_of_the_first_release_is_there():
    """But `tensors`, of `explain` alone, whose images and model are read together. Modules of the
    other folders are there too, and may hold other functions."""
    lacking = set()
    for line in (
        (Path(__file__).parents[1] / "fixtures" / "released_names.txt").read_text().splitlines()
    ):
        module, _, names = line.partition(":")
        there = importlib.import_module(module)
        folder, _, _ = there.__name__.removeprefix("pipeline.").partition(".")
        if folder in ("pipeline", *OFFERED):
            lacking |= {f"{module}.{name}" for name in names.split() if not hasattr(there, name)}
    assert lacking == {"pipeline.api.inputs.tensors"}


def test_no_package_calls_anything_else_as_a_module_of_its_own():
    """Python binds a module in its package once more when it is imported by an earlier name."""
    for file in Path(pipeline.__file__).parent.rglob("__init__.py"):
        modules = {path.stem for path in file.parent.iterdir()}
        for node in ast.walk(ast.parse(file.read_text())):
            if isinstance(node, ast.ImportFrom) and (node.module or "").split(".")[-1] in modules:
                assert not modules & {one.asname or one.name for one in node.names}, file


def test_an_earlier_module_hides_nothing_of_todays_package():
    """Python binds it there by its earlier name."""
    for earlier in MODULES:
        package, _, name = f"pipeline.{earlier}".rpartition(".")
        file = importlib.import_module(package).__file__
        assert not re.search(rf"(?m)^(def|class) {name}\b", Path(file).read_text()), earlier


def test_stored_objects_find_their_classes():
    from pipeline.workers.lease import Lease

    assert pickle.loads(b"cpipeline.workers.lease\nLease\n.") is Lease


def test_other_names_are_still_unknown():
    with pytest.raises(ImportError, match="nothing"):
        importlib.import_module("pipeline.nothing")
    module = importlib.import_module("pipeline.models.weights")
    with pytest.raises(AttributeError, match="nothing"):
        _ = module.build_empty
