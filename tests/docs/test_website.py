"""`make docs` builds a small manual with the project's settings, and fails if it has a fault."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import nbformat
import pytest

from tests.support.processes import ROOT

pytestmark = pytest.mark.thorough

NAVIGATION = "{root: README.md, entries: [{file: docs/guide.md}, {file: docs/notebook.ipynb}]}"


@pytest.fixture
def manual(tmp_path):
    shutil.copytree(ROOT / "docs/website", tmp_path / "docs/website")
    (tmp_path / "docs/website/navigation.yml").write_text(NAVIGATION)
    (tmp_path / "README.md").write_text("# Home\n\n[Logging](docs/guide.md#wb-and-log_every)\n")
    (tmp_path / "docs/guide.md").write_text("# Guide\n\n## W&B and `log_every`\n")
    write_notebook(tmp_path, "[Home](../README.md)")
    return tmp_path


def write_notebook(manual: Path, text: str) -> None:
    cell = nbformat.v4.new_markdown_cell(f"# Notebook\n\n{text}")
    nbformat.write(nbformat.v4.new_notebook(cells=[cell]), manual / "docs/notebook.ipynb")


def build_website(manual: Path) -> subprocess.CompletedProcess[str]:
    """Run `make docs` in the tests' environment, without installing anything."""
    command = ["make", "-f", ROOT / "Makefile", "--old-file=setup", f"VENV={sys.prefix}", "docs"]
    return subprocess.run(command, cwd=manual, capture_output=True, text=True)


def test_website_opens_at_the_readme_and_loads_nothing_from_other_hosts(manual):
    build = build_website(manual)
    assert build.returncode == 0, build.stderr
    assert "url=README.html" in (manual / "build/site/index.html").read_text()
    for page in manual.glob("build/site/**/*.html"):
        assert not re.findall(r'<(?:script|link|img)[^>]*="(?:https?:)?//', page.read_text()), page


@pytest.mark.slow
def test_api_entry_hides_the_old_names_of_members(manual):
    entry = ".. autoclass:: pixel_quorum.attribution.searches.Stop"
    (manual / "README.md").write_text(f"# Home\n\n```{{eval-rst}}\n{entry}\n```\n")
    assert build_website(manual).returncode == 0
    page = (manual / "build/site/README.html").read_text()
    assert "Stop.is_too_slow" in page and "Stop.slow" not in page


@pytest.mark.slow
def test_renaming_a_heading_fails_the_next_build(manual):
    assert build_website(manual).returncode == 0
    (manual / "docs/guide.md").write_text("# Guide\n\n## Logging\n")
    build = build_website(manual)
    assert build.returncode != 0 and "wb-and-log_every" in build.stderr


def test_build_fails_and_names_every_fault(manual):
    faults = {
        "no-page": "[link](docs/no-page.md)",
        "no-file": "[link](docs/no-file.py)",
        "no-image": "![image](docs/no-image.png)",
        "no-local-anchor": "[link](#no-local-anchor)",
        "no_function": "```{eval-rst}\n.. autofunction:: json.no_function\n```",
    }
    (manual / "README.md").write_text("\n\n".join(["# Home", *faults.values()]))
    (manual / "docs/unlisted.md").write_text("# A page that the navigation lacks\n")
    write_notebook(manual, "[link](guide.md#no-anchor)")
    build = build_website(manual)
    assert build.returncode != 0
    assert [name for name in [*faults, "unlisted", "no-anchor"] if name not in build.stderr] == []
