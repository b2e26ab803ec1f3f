"""Pages for developers name folders and files that exist, and every top folder of the pipeline."""

import re
import tomllib

import pytest

from tests.support.processes import ROOT

PAGES = ("docs/architecture.md", "docs/extending.md", "CONTRIBUTING.md", "docs/benchmarks.md")


def tree() -> list[str]:
    """First words of the folder tree's lines."""
    text = (ROOT / "docs" / "architecture.md").read_text()
    (block,) = re.findall(r"```text\n(.*?)```", text, re.DOTALL)
    return [line.split()[0] for line in block.splitlines() if line.strip()]


@pytest.mark.parametrize("page", PAGES)
def test_paths_exist(page):
    text = (ROOT / page).read_text()
    named = re.findall(r"`((?:pipeline|conf|jobs|tests|docs|benchmarks)/[\w/.]*)`", text)
    for path in [*named, *(tree() if page.endswith("architecture.md") else [])]:
        assert (ROOT / path).exists(), f"{page}: {path}"


def test_the_tree_names_every_package():
    packages = {f"pipeline/{path.parent.name}/" for path in ROOT.glob("pipeline/*/__init__.py")}
    assert packages <= set(tree()), packages - set(tree())


def test_the_tree_is_sorted_by_import_level():
    """As the page says: packages import from below themselves only."""
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    layers = settings["tool"]["importlinter"]["contracts"][0]["layers"]
    level = {name.strip(): i for i, names in enumerate(layers) for name in names.split("|")}
    found = [level[path.split("/")[1]] for path in tree() if path.startswith("pipeline/")]
    assert found == sorted(found)
