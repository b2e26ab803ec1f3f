"""The source imports only what pyproject.toml declares, and what every system has."""

import ast
import re
import sys
import tomllib
from functools import cache
from importlib.metadata import packages_distributions

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.support.processes import ROOT

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
OPTIONAL_MODULES = {
    "captum": ("captum", "captum"),
    "shapiq": ("shapiq", "shapiq"),
    "imagecorruptions": ("imagecorruptions-imaug", "corruptions"),
    "open_clip": ("open-clip-torch", "clip"),
    "optuna": ("optuna", "sweep"),
    "peft": ("peft", "lora"),
    "pillow_heif": ("pillow-heif", "heic"),
    "pydicom": ("pydicom", "dicom"),
    "segment_anything": ("segment-anything", "segment-anything"),
    "tifffile": ("tifffile", "tiff"),
    "zarr": ("zarr", "zarr"),
}
"""For each optional module, the distribution that brings it and the extra that declares that."""
CHECKED_ELSEWHERE = {
    "pipeline/data/archives/streams.py": {"aiohttp"},
    "pipeline/api/display.py": {"IPython"},  # It runs only inside a notebook.
    "pipeline/data/decoding/images.py": {"pillow_heif"},
    "pipeline/curves/export/zarr_groups.py": {"zarr"},
    "jobs/reproductions/digits/reader.py": {"tokenizers"},  # transformers requires it.
}
"""Imports that are reached only after another module has checked that the package is there."""
UNIX_MODULES = {"fcntl", "grp", "pty", "pwd", "resource", "termios", "tty"}


@cache
def read_sources() -> dict[str, str]:
    paths = [path for name in ("pipeline", "jobs") for path in (ROOT / name).rglob("*.py")]
    return {path.relative_to(ROOT).as_posix(): path.read_text("utf-8") for path in paths}


@cache
def list_imports() -> list[tuple[str, str, bool]]:
    """Return the file and the package of each absolute import, and whether it always runs."""
    imports = []
    for file, source in read_sources().items():
        tree = ast.parse(source)
        for node in ast.walk(tree):
            if isinstance(node, ast.Import):
                modules = [alias.name for alias in node.names]
            elif isinstance(node, ast.ImportFrom) and not node.level:
                modules = [node.module or ""]
            else:
                continue
            imports += [(file, module.partition(".")[0], node in tree.body) for module in modules]
    return imports


def parse_names(requirements: list[str]) -> set[str]:
    return {canonicalize_name(Requirement(text).name) for text in requirements}


def test_every_import_is_declared_or_names_its_extra():
    declared = parse_names(PROJECT["dependencies"])
    always_installed = {"pixel_quorum", *sys.stdlib_module_names}
    for module, distributions in packages_distributions().items():
        if declared & set(map(canonicalize_name, distributions)):
            always_installed.add(module)
    for file, module, always_runs in list_imports():
        if module in always_installed:
            continue
        assert not always_runs, f"{file} cannot be imported without {module}."
        if module not in CHECKED_ELSEWHERE.get(file, ()):
            assert module in OPTIONAL_MODULES, f"{file} imports {module}, which is not declared."
            advice = f"pixel-quorum[{OPTIONAL_MODULES[module][1]}]"
            assert advice in read_sources()[file], f"{file} does not name {advice}."


def test_the_extras_that_messages_name_exist_and_bring_their_package():
    extras = PROJECT["optional-dependencies"]
    named = set(re.findall(r"pixel-quorum\[([\w-]+)\]", "".join(read_sources().values())))
    assert {extra for _, extra in OPTIONAL_MODULES.values()} <= named <= set(extras)
    for distribution, extra in OPTIONAL_MODULES.values():
        assert distribution in parse_names(extras[extra])


@pytest.mark.parametrize(
    "pattern",
    [r"\bray(\.| import )_[a-z]|\bray\.util\.client", r"\bwandb(\.| import )(sdk|proto|_[a-z])"],
)
def test_no_module_uses_private_interfaces_of_ray_or_wandb(pattern):
    assert [file for file, source in read_sources().items() if re.search(pattern, source)] == []


def test_every_module_can_be_imported_on_windows():
    imports = [(file, module) for file, module, always_runs in list_imports() if always_runs]
    assert [(file, module) for file, module in imports if module in UNIX_MODULES] == []
