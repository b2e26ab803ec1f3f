"""The steps of earlier searches get today's settings."""

import pytest

from pixel_quorum.migrations.audits import upgrade_step_settings


@pytest.mark.parametrize("step", ["trials", "census"])
def test_a_setting_with_the_name_of_a_step_becomes_that_step_and_its_file(step):
    upgraded = upgrade_step_settings({step: "findings/a.json"})
    assert (upgraded["step"], upgraded["step_file"]) == (step, "findings/a.json")


def test_the_settings_of_a_present_step_are_unchanged():
    settings = {"step": "trials", "step_file": "findings/a.json"}
    assert upgrade_step_settings(settings) == settings
