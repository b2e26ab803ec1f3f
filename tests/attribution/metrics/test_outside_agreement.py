"""Every preset gives the values that the benchmarks have recorded from outside code."""

import json

import pytest
import timm

from benchmarks.metric_agreement.__main__ import RECORD
from benchmarks.metric_agreement.cases import CASES, compute_our_values, load_model
from benchmarks.paper_protocols import ours as protocols
from pixel_quorum.api.presets import build_preset
from pixel_quorum.runtime.config.composition import list_presets
from tests.support.hub import skip_without_hub

OUTSIDE = json.loads(RECORD.read_text())
AUTHORS = json.loads(protocols.RECORD.read_text())
MAX_CHEAP_FORWARDS = 10


def test_every_preset_has_outside_values():
    in_plain_loops = ("mosaic", "mosaic_energy", "imputed")  # See tests/jobs/test_mosaic.py.
    assert {*OUTSIDE, *protocols.CHEFER_METRICS, *in_plain_loops} == set(list_presets("metrics"))


@pytest.mark.sampled(every=4)
@pytest.mark.thorough
@pytest.mark.usefixtures("one_thread")
@pytest.mark.parametrize("metric", OUTSIDE)
def test_values_agree_with_an_outside_implementation(metric):
    with skip_without_hub():
        load_model()
    is_cheap = build_preset("metrics", metric).forwards(49) <= MAX_CHEAP_FORWARDS
    # Every fourth case gives each kind of heatmap once, each on another photograph.
    for case in CASES if is_cheap else CASES[::4]:
        expected = pytest.approx(OUTSIDE[metric][str(case)], abs=0.002, rel=0.002)
        assert compute_our_values(metric, case) == expected, str(case)


@pytest.fixture
def examples(tmp_path, one_thread):
    with skip_without_hub():
        timm.create_model(protocols.MODEL, pretrained=True)
    protocols.write_examples(tmp_path)
    return tmp_path


@pytest.mark.slow
@pytest.mark.parametrize("target", ["prediction", "label"])
def test_table_equals_that_of_chefers_scripts(examples, target):
    table = protocols.compute_chefer_table(examples, AUTHORS[target]["heatmaps"], target, examples)
    assert table == pytest.approx(AUTHORS[target]["values"], abs=0.001)


@pytest.mark.slow
def test_curves_equal_those_of_tis(examples):
    tis = AUTHORS["tis"]
    curves = protocols.compute_tis_curves(examples, tis["heatmaps"], tis["steps"], examples)
    for name, (*points, mean) in tis["values"].items():
        assert curves[name][-1] == pytest.approx(mean, abs=2e-4)
        assert curves[name][:-1] == pytest.approx(points, abs=5e-4)
