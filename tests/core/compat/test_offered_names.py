"""The settings and the documented Python names of earlier releases still exist.

The files of ddbda8a0 and d8debf47 hold only what these releases have added to the others.
"""

import dataclasses
import json
import pkgutil
from importlib import import_module

import pytest
import yaml

from tests.support.processes import ROOT

RELEASES = ("ae770df0", "81bf06f8", "b3f14724", "248b105b", "71c80537", "ddbda8a0", "d8debf47")


def list_offered(kind):
    return [
        pytest.param(name, members, id=f"{release}-{name}")
        for release in RELEASES
        for path in [ROOT / "tests" / "fixtures" / f"offered_{release}.json"]
        for name, members in json.loads(path.read_text())[kind].items()
    ]


@pytest.mark.parametrize(("command", "paths"), list_offered("settings"))
def test_a_command_has_all_its_settings(command, paths):
    assert import_module(f"jobs.{command}").main.name == command
    settings = yaml.safe_load((ROOT / "conf" / f"{command}.yaml").read_text())
    for path in paths:
        node = settings
        for name in path.split("."):
            assert name in node, path
            node = node[name]


@pytest.mark.parametrize(("path", "names"), list_offered("names"))
def test_a_documented_name_has_all_its_members(path, names):
    value = pkgutil.resolve_name(path)
    fields = dataclasses.fields(value) if dataclasses.is_dataclass(value) else ()
    members = set(names) - {field.name for field in fields}
    members -= set(dir(value))  # The old name of a field has a value only on an instance.
    assert [name for name in members if not hasattr(value, name)] == []
