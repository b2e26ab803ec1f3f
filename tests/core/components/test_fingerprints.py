"""Test which settings affect the names and the fingerprints of components."""

import json
from dataclasses import dataclass, field

import pytest

from pixel_quorum.attribution.methods.random import Random
from pixel_quorum.attribution.methods.subset import Subset
from pixel_quorum.attribution.metrics.regions import Regions
from pixel_quorum.attribution.scores.target import Target
from pixel_quorum.attribution.searches.greedy import Greedy
from pixel_quorum.core.components import compute_fingerprint, describe_component, get_component_name
from pixel_quorum.curves.build import build
from pixel_quorum.inference.masking.adversarial import Adversarial
from pixel_quorum.inference.masking.blur import Blur
from pixel_quorum.inference.masking.corruption import Corruption
from pixel_quorum.inference.masking.token_drop import TokenDrop
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.jobs import run as main_job
from pixel_quorum.models.timm import TimmModel
from pixel_quorum.runtime.config.composition import load_preset
from tests.support.preset_fingerprints import (
    FINGERPRINTS_PATH,
    fingerprint_preset,
    list_pinned_presets,
)

BASE_OVERRIDES = (
    *("dataset.name=x", "dataset.shards=x.tar", "out=run", "methods=[random_0,gradcam]"),
    *("model=timm", "model.name=test_efficientnet", "model.weights=random"),
)


@dataclass(frozen=True, kw_only=True)
class Cut:
    """A plugin's players, which have another component as a setting."""

    masking: Blur = field(default_factory=Blur)


@pytest.mark.parametrize(
    ("component", "name"),
    [
        (PatchGrid(grid=7), "grid7"),
        (Zero(), "zero"),
        (TokenDrop(), "token_drop"),
        (Blur(), "blur"),
        (Blur(sigma=3.0), "blur(sigma=3)"),
        (Blur(sigma=2.5, kernel=9), "blur(sigma=2.5, kernel=9)"),
        (Corruption(kind="fog"), "corruption(kind=fog)"),
        (Adversarial(attack="fgsm"), "adversarial(attack=fgsm)"),
        (Cut(), "cut"),
        (Cut(masking=Blur(sigma=3.0)), "cut(masking=blur(sigma=3))"),
    ],
)
def test_component_name_lists_non_default_settings(component, name):
    assert get_component_name(component) == name


def test_description_includes_class_version_and_nested_settings(monkeypatch):
    search = Subset(score=Target(), search=Greedy())
    before = describe_component(search)
    assert before["class"] == "pipeline.methods.subset.Subset" and before["version"] == 1
    assert before["score"]["read"] == "log_odds" and "grid" not in before
    assert describe_component(Subset(score=Target(), search=Greedy(), stop="flip")) != before
    monkeypatch.setattr(Greedy, "version", 2)
    assert describe_component(search)["search"]["version"] == 2
    assert compute_fingerprint(describe_component(search)) != compute_fingerprint(before)


def compute_fingerprints(*overrides: str, **changes) -> tuple[dict, dict]:
    """Return the order fingerprints and the row fingerprints, each by method."""
    work = build(
        main_job.main.settings([*BASE_OVERRIDES, "metrics=[regions]", *overrides]) | changes
    )
    return dict(work.order_fingerprints), dict(work.fingerprints)


@pytest.fixture
def baseline(tiny_model, monkeypatch):
    """The fingerprints to compare with. Loading a model is replaced by a stub for speed."""
    monkeypatch.setattr(TimmModel, "load", lambda *_: tiny_model)
    return compute_fingerprints("players=patch7", "masking=blur")


@pytest.mark.parametrize(
    "overrides",
    [
        ("players=patch14", "players.grid=7", "masking=blur"),
        ("players=patch7", "masking=blur", "masking.sigma=5"),
        ("players=patch7", "masking=blur", "dataset.shards=y.tar", "out=elsewhere"),
        ("players=patch7", "masking=blur", "model.label=mine", "cluster.actors=3"),
    ],
    ids=str,
)
def test_fingerprints_ignore_file_names_and_model_labels(baseline, overrides):
    assert compute_fingerprints(*overrides) == baseline


def test_fingerprints_ignore_the_name_of_a_method(baseline):
    methods = main_job.main.settings([*BASE_OVERRIDES])["methods"]
    orders, rows = compute_fingerprints(
        "players=patch7", "masking=blur", methods={"mine": methods["random_0"]}
    )
    assert orders == {"mine": baseline[0]["random_0"]} and rows == {"mine": baseline[1]["random_0"]}


@pytest.mark.parametrize(
    "overrides",
    [
        ("players=patch14", "masking=blur"),
        ("players=patch7", "masking=blur", "masking.sigma=3"),
        ("players=patch7", "masking=blur", "target=label"),
        ("players=patch7", "masking=blur", "+model.kwargs.num_classes=10"),
    ],
    ids=str,
)
def test_settings_that_affect_the_order_change_both_fingerprints(baseline, overrides):
    for after, before in zip(compute_fingerprints(*overrides), baseline, strict=True):
        assert after.keys() == before.keys() and not set(after.values()) & set(before.values())


@pytest.mark.thorough
def test_target_name_and_target_index_give_the_same_fingerprints():
    overrides = ("players=patch7", "dataset.class_names=imagenet")
    assert compute_fingerprints(*overrides, "target='tiger cat'") == compute_fingerprints(
        *overrides, "target=282"
    )


def test_metric_settings_change_only_the_row_fingerprint(baseline, monkeypatch):
    orders, rows = compute_fingerprints(
        "players=patch7", "masking=blur", "metrics.regions.masking=zero"
    )
    assert orders == baseline[0] and not set(rows.values()) & set(baseline[1].values())
    monkeypatch.setattr(Regions, "version", 2)
    orders, rows = compute_fingerprints("players=patch7", "masking=blur")
    assert orders == baseline[0] and not set(rows.values()) & set(baseline[1].values())


def test_new_component_version_changes_only_dependent_fingerprints(baseline, monkeypatch):
    monkeypatch.setattr(Random, "version", 2)
    for after, before in zip(
        compute_fingerprints("players=patch7", "masking=blur"), baseline, strict=True
    ):
        assert after["random_0"] != before["random_0"] and after["gradcam"] == before["gradcam"]
    monkeypatch.setattr(PatchGrid, "version", 2, raising=False)
    for after, before in zip(
        compute_fingerprints("players=patch7", "masking=blur"), baseline, strict=True
    ):
        assert after["gradcam"] != before["gradcam"]


def test_loaded_preset_is_an_independent_copy():
    load_preset("methods", "occlusion")["occlusion"]["patch"] = 1
    assert load_preset("methods", "occlusion")["occlusion"]["patch"] != 1


def test_every_preset_keeps_its_pinned_fingerprint():
    """After increasing a `version`, run `python -m tests.support.preset_fingerprints`."""
    pinned = {
        name: fingerprint
        for name, fingerprint in json.loads(FINGERPRINTS_PATH.read_text()).items()
        if not name.startswith("experiment/")
    }
    assert {preset_name: fingerprint_preset(preset_name) for preset_name in pinned} == pinned
    assert set(list_pinned_presets()) == set(pinned)
