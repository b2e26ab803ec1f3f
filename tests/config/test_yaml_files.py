"""YAML files of settings, saved as editors save them: read, or refused by file, line and reason.

Ours say what differs from their classes' defaults, and are read as if they said all.
"""

import dataclasses
import json
import re
from collections.abc import Iterator

import pytest
import yaml
from hydra.utils import get_class

from pipeline.config import CONF_DIR
from pipeline.config.class_fields import NO_DEFAULT, read_dataclass_fields
from pipeline.config.yaml_files import YamlSource, fill_in_defaults
from pipeline.errors import UsageError

GOOD = """# Café
defaults:
  - override /players: patch7
out: runs/写真
dataset:
  name: x
  keys: a (1).txt
"""


def loaded(folder, raw: bytes):
    (folder / "experiment").mkdir(exist_ok=True)
    (folder / "experiment" / "own.yaml").write_bytes(raw)
    return YamlSource("test", f"settings://{folder}").load_config("experiment/own")


def test_every_unicode_encoding_and_line_end_is_read(tmp_path):
    texts = [GOOD, GOOD.replace("\n", "\r\n"), f"# @package _global_\n{GOOD}"]
    for text in texts:
        for encoding in ("utf-8", "utf-8-sig", "utf-16", "utf-32"):
            found = loaded(tmp_path, text.encode(encoding))
            assert found.header["package"] == "_global_"  # behind a mark too, or where it lacks
            assert found.config["out"] == "runs/写真"
            assert found.config["dataset"] == {"name": "x", "keys": "a (1).txt"}


def test_a_directory_that_looks_like_a_number_keeps_its_name(tmp_path):
    found = loaded(tmp_path, b"out: 1.10  # our release\nbaseline: 007\nretry: 1.10\n").config
    assert (found["out"], found["baseline"], found["retry"]) == ("1.10", "007", 1.1)


@pytest.mark.parametrize(
    ("right", "wrong", "said"),
    [
        ("  name", "\tname", "6: YAML does not allow tabs here"),
        ("out: ", "out ", "4: The line has no colon. Write it as `name: value`"),
        ("name: x", "name x", "6: The line has no colon followed by a space"),
        ("name: x", "name:x", "6: The line has no colon followed by a space"),
        ("name: x", "name: x: y", "6: The line has a second colon"),
        ("name: x", "name: x\n  name: y", "7: The key name is given twice. Remove one"),
        ("  name", "   name", "7: The indentation differs"),
        ("a (1).txt", "{0..9}.txt", "7: Put the whole value in quotes"),
        ("a (1).txt", "%a.txt", "7: Put text that begins with % in quotes"),
        ("a (1).txt", "[a, b", "8: A bracket or a quote is not closed"),
        (GOOD, "- a\n- b\n", " The file holds a list. Write each setting as"),
        (GOOD, "# @package a b\n", " Too many components"),
    ],
)
def test_a_mistake_is_told_with_its_line(tmp_path, right, wrong, said):
    with pytest.raises(UsageError) as caught:
        loaded(tmp_path, GOOD.replace(right, wrong).encode())
    assert f"{tmp_path}/experiment/own.yaml:{said}" in str(caught.value)
    assert "\n" not in str(caught.value)


def test_a_code_page_is_named(tmp_path):
    with pytest.raises(UsageError, match=r"own.yaml:1: '# Café' is in an unknown code page"):
        loaded(tmp_path, GOOD.replace("写真", "x").encode("cp1252"))


def test_defaults_are_read_from_the_source_as_python_has_them():
    named = "\n".join(path.read_text() for path in CONF_DIR.rglob("*.yaml"))
    for target in sorted(set(re.findall(r"_target_: (\S+)", named))):
        found = {name: one.default for name, one in (read_dataclass_fields(target) or {}).items()}
        fields = [field for field in dataclasses.fields(get_class(target)) if field.init]
        assert list(found) == [field.name for field in fields], target
        for field in fields:
            made = field.default_factory is not dataclasses.MISSING
            default = field.default_factory() if made else field.default
            try:
                json.dumps(default)
            except TypeError:  # none, or a component: those stand in files
                default = NO_DEFAULT
            assert found[field.name] == default, f"{target}.{field.name}"


def components(node: object) -> Iterator[dict]:
    """All mappings that name a class."""
    if isinstance(node, dict):
        yield from [node] if "_target_" in node else []
        node = list(node.values())
    for one in node if isinstance(node, list) else []:
        yield from components(one)


@pytest.mark.thorough
def test_a_file_says_what_differs_and_is_read_as_if_it_said_all():
    for path in CONF_DIR.rglob("*.yaml"):
        for node in components(yaml.safe_load(path.read_text())):
            known = read_dataclass_fields(node["_target_"]) or {}
            for name, value in node.items():
                assert name == "_target_" or known[name].default != value, f"{path}: {name}"
        for node in components(yaml.safe_load(fill_in_defaults(path.read_text()))):
            known = read_dataclass_fields(node["_target_"]) or {}
            assert {name for name, one in known.items() if one.default is not NO_DEFAULT} <= set(
                node
            )
