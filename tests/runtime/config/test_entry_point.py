"""A command's main function receives its settings in the form that it declares."""

from dataclasses import FrozenInstanceError
from typing import Any

import pytest

from pixel_quorum.jobs.compact import CompactConfig
from pixel_quorum.runtime.config import entry_point

ARGUMENTS = ["out=runs/mine", "lock.wait_s=3"]


def test_config_is_typed_and_frozen_at_every_level():
    configs: list[Any] = []
    command = entry_point("compact", CompactConfig)(lambda config: configs.append(config))
    command.job(command.settings(ARGUMENTS))
    (config,) = configs
    assert isinstance(config, CompactConfig)
    assert (config.out, config.lock.wait_s) == ("runs/mine", 3)
    for node, name in ((config, "out"), (config.lock, "wait_s")):
        with pytest.raises(FrozenInstanceError):
            setattr(node, name, None)


def test_dictionary_is_passed_to_a_function_that_asks_for_it():
    calls = []
    command = entry_point("compact", CompactConfig)(
        lambda config, settings: calls.append((config.out, settings))
    )
    settings = command.settings(ARGUMENTS)
    command.job(settings)
    assert calls == [("runs/mine", settings)]
