"""Every preset gives the values that `benchmarks.metric_agreement` recorded from outside code."""

import json

import pytest

from benchmarks.metric_agreement.__main__ import RECORD
from benchmarks.metric_agreement.cases import CASES, compute_our_values, load_model
from pipeline.api.presets import build_preset
from pipeline.runtime.config.composition import list_presets
from tests.support.hub import skip_without_hub

OUTSIDE = json.loads(RECORD.read_text())
MAX_CHEAP_FORWARDS = 10


def test_every_preset_has_outside_values():
    assert set(OUTSIDE) == set(list_presets("judge"))


@pytest.mark.thorough
@pytest.mark.usefixtures("one_thread")
@pytest.mark.parametrize("metric", OUTSIDE)
def test_values_agree_with_an_outside_implementation(metric):
    with skip_without_hub():
        load_model()
    is_cheap = build_preset("judge", metric).forwards(49) <= MAX_CHEAP_FORWARDS
    # Every fourth case gives each kind of heatmap once, each on another photograph.
    for case in CASES if is_cheap else CASES[::4]:
        expected = pytest.approx(OUTSIDE[metric][str(case)], abs=0.002, rel=0.002)
        assert compute_our_values(metric, case) == expected, str(case)
