"""The pages for developers name only existing paths, and they list every top package."""

import re
import tomllib

import pytest

from tests.support.processes import ROOT

PAGES = (
    "docs/architecture.md",
    "docs/extending.md",
    "CONTRIBUTING.md",
    "docs/benchmarks.md",
    "docs/validation.md",
    "docs/audit-validation.md",
)


def read_tree_paths() -> list[str]:
    """Return the path of each line of the folder tree."""
    text = (ROOT / "docs" / "architecture.md").read_text()
    (block,) = re.findall(r"```text\n(.*?)```", text, re.DOTALL)
    return [line.split()[0] for line in block.splitlines()]


@pytest.mark.parametrize("page", PAGES)
def test_documented_paths_exist(page):
    text = (ROOT / page).read_text()
    paths = re.findall(r"`((?:pipeline|conf|jobs|tests|docs|benchmarks)/[\w/.]*)`", text)
    for path in [*paths, *(read_tree_paths() if page.endswith("architecture.md") else [])]:
        assert (ROOT / path).exists(), f"{page}: {path}"


def test_directory_tree_lists_every_top_package():
    files = ROOT.glob("pipeline/*/__init__.py")
    packages = {f"{file.parent.relative_to(ROOT)}/" for file in files}
    assert packages <= set(read_tree_paths()), packages - set(read_tree_paths())


def test_the_tree_is_sorted_by_import_level():
    """The page states that a package imports only from the packages below it."""
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    layers = settings["tool"]["importlinter"]["contracts"][0]["layers"]
    level = {name.strip(): i for i, names in enumerate(layers) for name in names.split("|")}
    listed_levels = [
        level[path.split("/")[1]] for path in read_tree_paths() if path.startswith("pipeline/")
    ]
    assert listed_levels == sorted(listed_levels)
