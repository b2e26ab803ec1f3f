"""Rows in which version 0.5 has treated methods unequally are replaced, and no others."""

from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest
from torch import nn

from pixel_quorum.attribution.methods.function import FunctionMethod
from pixel_quorum.attribution.metrics.function import FunctionMetric
from pixel_quorum.core.storage.provenance import StoredSettings
from pixel_quorum.errors import UsageError
from pixel_quorum.migrations.provenance import upgrade_provenance
from pixel_quorum.models.logits_adapter import LogitsOf
from pixel_quorum.models.outputs import invert_softmax
from pixel_quorum.studies.base.work.corrections import describe_corrections, describe_for_model
from tests.support import paper, pets

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("one_thread", "without_report")]
COARSE = "def coarse(model, images, targets):\n    return images.std(1)[:, ::4, ::4]\n"
METHODS = "pixel_quorum.attribution.methods"


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    paper.create_project(4)
    Path("cells.py").write_text(COARSE)


@contextmanager
def earlier_release():
    """Store the metadata, the trials and the column `content` as version 0.5 did."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            "pixel_quorum.curves.scoring.record_corrections", lambda *_: {"player_maps": {}}
        )
        patch.setattr("pixel_quorum.curves.trial_subjects.pad", lambda values, _: values)
        patch.setattr("pixel_quorum.curves.heatmap_inputs.READER_VERSION", 3)
        patch.setattr(f"{METHODS}.stored_heatmaps.ENLARGED_SUFFIX", ".2")
        yield


def read_times():
    rows = pq.read_table("run/results").to_pylist()
    return {(x["method"], x["key"], x["objective"]): (x["seconds"], x["content"]) for x in rows}


def test_only_the_rows_of_coarse_heatmaps_are_computed_again():
    for name, side in (("small", 8), ("large", 32)):
        np.savez(name, **dict.fromkeys("0123", np.random.default_rng(0).random((side, side))))
    command = ("methods=[cells.py:coarse,mine.py:ours,heatmaps.small,heatmaps.large,gradcam]",)
    command += ("methods.small.path=small.npz", "methods.large.path=large.npz", "metrics=[regions]")
    with earlier_release():
        paper.run(*command)
    before = read_times()
    paper.run(*command)
    after = read_times()
    assert after.keys() == before.keys()
    assert {row[0] for row in after if after[row] != before[row]} == {"coarse", "small"}


def test_a_baseline_with_coarse_heatmaps_is_refused_even_without_its_checkpoint():
    with earlier_release():
        paper.run("methods=[cells.py:coarse,mine.py:ours]", "metrics=[regions]")
    paper.promote()
    Path("first.pth").unlink()
    with pytest.raises(UsageError, match="heatmaps of coarse by other rules"):
        paper.check("second.pth")


def build_softmax_network():
    return nn.Sequential(*pets.network(), nn.Softmax(1))


def test_a_baseline_whose_function_got_probabilities_is_refused():
    with earlier_release():
        paper.run("methods=[mine.py:ours]", f"model.name={__name__}.build_softmax_network")
    paper.promote()
    with pytest.raises(UsageError, match="rows of ours from its output"):
        paper.check("second.pth")


def test_the_entries_of_the_fingerprints_never_change(tiny_model):
    activated = replace(tiny_model, module=LogitsOf(nn.Identity(), [nn.Identity(), invert_softmax]))
    method = FunctionMethod(function="mine.py:ours", snapshot="0" * 16)
    assert not {"cells", "function_output"} & describe_for_model(method, tiny_model).keys()
    assert describe_for_model(method, activated)["function_output"] == "logits"
    assert describe_for_model(replace(method, code_version="1"), tiny_model)["cells"] == "bilinear"
    for function, entry in ((lambda model: 0, "logits"), (lambda heatmaps: 0, None)):
        metric = FunctionMetric(function=function, name="own")
        assert describe_corrections(metric, method, activated).get("function_output") == entry


@pytest.mark.parametrize("is_earlier", [False, True])
def test_stored_settings_keep_their_output_and_tokens_in_blocks_are_unusable(is_earlier):
    methods = {
        "shap": {"method": {"_target_": f"{METHODS}.kernel_shap.KernelShap"}},
        "rollout": {"_target_": f"{METHODS}.rollout.Rollout"},
    }
    provenance = {
        "config": {"methods": methods},
        "fingerprints": {"shap": "a", "rollout": "b"},
        "schema_version": 3,
        "metric_traits": {"smooths_heatmaps": False},
    }
    provenance |= {} if is_earlier else {"treats_methods_alike": True}
    stored = StoredSettings.parse(upgrade_provenance(provenance))
    assert stored.methods["shap"]["method"].get("read") == ("probability" if is_earlier else None)
    assert list(stored.unusable_fingerprints) == ["b"] * is_earlier
