"""The API reference lists every name that users import. `make docs` fails for an unknown entry."""

import ast
import inspect
import pkgutil
import re

import pixel_quorum
from tests.docs.test_docs import DOCS, read_code_blocks


def list_entries(page: str) -> set[str]:
    return set(re.findall(r"^\.\. \w+:: (\S+)", (DOCS / page).read_text(), re.MULTILINE))


def test_api_page_lists_every_exported_name():
    # `pixel_quorum.repair` is also a package, so the page lists the function under `api`.
    entries = {entry.replace(".api.repair", ".repair") for entry in list_entries("api.md")}
    assert {f"pixel_quorum.{name}" for name in pixel_quorum.__all__} <= entries


def test_every_documented_function_has_a_signature():
    """Python evaluates the annotations for it, so they must not name what is never imported."""
    entries = map(pkgutil.resolve_name, list_entries("api.md") | list_entries("api-plugins.md"))
    assert [inspect.signature(entry) for entry in entries if inspect.isfunction(entry)]


def test_api_pages_list_every_name_that_plugin_examples_import():
    imported = {
        f"{node.module}.{alias.name}"
        for code in read_code_blocks(DOCS / "extending.md", "python")
        for node in ast.walk(ast.parse(code))
        if isinstance(node, ast.ImportFrom) and str(node.module).startswith("pixel_quorum")
        for alias in node.names
    }
    assert imported and imported <= list_entries("api.md") | list_entries("api-plugins.md")
