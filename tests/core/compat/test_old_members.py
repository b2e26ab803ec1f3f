"""Plugins can call and override the members of our classes by the names of earlier releases."""

import inspect
import re
from dataclasses import dataclass, field, fields
from importlib import import_module
from typing import Any

import pytest
from torch import nn

from pipeline.core.compat.imports import OLD_MEMBERS
from pipeline.runtime.config.class_fields import read_dataclass_fields


def import_class(path: str) -> Any:
    """Import a class by its key in the table. Type checkers do not see its old members."""
    module_name, _, class_name = path.rpartition(".")
    return getattr(import_module(f"pixel_quorum.{module_name}"), class_name)


Shapley = import_class("methods.shapley.ShapleyPermutation")


@pytest.mark.parametrize("path", OLD_MEMBERS)
def test_every_old_member_resolves_to_the_current_member(path):
    cls = import_class(path)
    for old_name, new_name in OLD_MEMBERS[path].items():
        assert old_name in vars(cls), "The class needs the decorator serve_old_members."
        if hasattr(cls, new_name):
            assert getattr(cls, old_name) == getattr(cls, new_name)  # Class methods are bound anew.
        else:
            is_field = new_name in getattr(cls, "__dataclass_fields__", ())  # It may be inherited.
            pattern = rf"self\.{new_name} =| {new_name}: "
            assert is_field or re.search(pattern, inspect.getsource(cls))
            assert vars(cls)[old_name].name == new_name


@pytest.mark.parametrize("name", ["orders", "count_orders"])
def test_an_override_of_either_name_takes_effect_under_both(name):
    override = {name: lambda self, n_players: -1}
    mixin = type("Mixin", (), override)
    for plugin in (type("Direct", (Shapley,), override), type("Mixed", (mixin, Shapley), {})):
        assert plugin().orders(9) == plugin().count_orders(9) == -1


def test_overrides_can_call_super_by_either_name():
    class Old(Shapley):
        def orders(self, n_players):
            return super().orders(n_players) + 1

    class New(Old):
        def count_orders(self, n_players):
            return super().count_orders(n_players) + 1

    assert New().orders(9) == Shapley().count_orders(9) + 2


def test_old_names_implement_abstract_methods_and_set_attributes():
    class Plugin(import_class("models.questions.QuestionNetwork")):
        answers = "score"

        def values(self, x_BCHW, questions):
            return "values"

        def anything(self, x_BCHW):
            return "anything"

    network = Plugin(nn.Identity())
    network.trial_side = 32
    assert network.compute_values(None, []) == "values"
    assert Plugin.answer_kind == network.answer_kind == "score"
    assert network.max_trial_side == network.trial_side == 32


def test_a_field_can_override_an_old_name():
    @dataclass(frozen=True, kw_only=True)
    class Plugin(import_class("masking.adversarial.Adversarial")):
        passes: int = field(default=3)

    assert Plugin(passes=5).gradient_steps == 5


def test_the_class_keyword_of_components_still_works():
    plugin = type("Plugin", (Shapley,), {}, place="plugin")
    assert plugin._settings_prefix == "plugin"


def test_old_names_are_not_fields():
    names = {declared.name for declared in fields(Shapley)}
    assert "orders" not in names
    assert set(read_dataclass_fields("pipeline.methods.shapley.ShapleyPermutation") or ()) == names
