"""Two models are compared by the names of their classes."""

from pathlib import Path

import pytest
import torch

from pixel_quorum.core.storage import RunDir
from pixel_quorum.core.storage.provenance import StoredSettings
from pixel_quorum.curves.class_orders import NO_CLASS, map_classes
from pixel_quorum.curves.comparison.drift import compute_drift
from pixel_quorum.curves.comparison.matching import match_rows
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from tests.support import pets
from tests.support.commands import run_job_inline

SETTINGS = (*pets.SETTINGS, "methods=[random_0,moxi_fast]")


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        (["Dog", "cat"], {0: 1, 1: 0}),
        (["cat", "fox"], {1: NO_CLASS}),
        (["ant", "bee"], {0: NO_CLASS, 1: NO_CLASS}),
        (["LABEL_0", "LABEL_1"], {}),
        (None, {}),
    ],
)
def test_classes_are_mapped_where_both_models_have_names(names, expected):
    reference = StoredSettings(class_names=["cat", "dog"])
    assert map_classes(StoredSettings(class_names=names), reference) == expected


@pytest.fixture
def two_orders(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    pets.save_pets(Path("pets"), [{"name": "cat"}, {"name": "dog"}] * 2, with_boxes=False)
    state = pets.network().state_dict()
    torch.save({"state_dict": state, "classes": ["cat", "dog"]}, "a.pth")
    state |= {name: state[name].flip(0) for name in ("5.weight", "5.bias")}
    torch.save({"state_dict": state, "classes": ["dog", "cat"]}, "b.pth")


@pytest.mark.slow
def test_a_sweep_finds_that_two_class_orders_predict_alike(two_orders):
    assert (
        run_job_inline("run", "-m", "pets", *SETTINGS, "model.weights=a.pth,b.pth", "out=run") == 0
    )
    assert "4 of 4 images that all models predict" in Path("run/tables/models.txt").read_text()


@pytest.mark.thorough
def test_another_class_order_is_no_drift_and_scores_no_stored_orders(two_orders):
    command = ("run", "report=false", "pets/cat", *SETTINGS, "model.output=softmax")
    for name in "ab":
        run_job_inline(*command, f"model.weights={name}.pth", f"out={name}")
    matched = match_rows(RunDir("a", CURVES), RunDir("b", CURVES), across=["model"])
    assert set(compute_drift(matched, 0.5)["flipped"].to_pylist()) == {False}
    with pytest.raises(UsageError, match="'cat' is output 0 of the orders' model, but output 1"):
        run_job_inline(*command, "model.weights=b.pth", "orders=a", "out=c")
