"""The components that earlier releases have stored are built as today's classes."""

import json

import pytest
import yaml

from pixel_quorum.attribution.methods.subset import Subset
from pixel_quorum.attribution.scores.target import Target
from pixel_quorum.attribution.searches.greedy import Greedy
from pixel_quorum.audits.predictions.table_model import PredictionTable
from pixel_quorum.core.components import build_component
from pixel_quorum.errors import UsageError
from pixel_quorum.migrations.settings import load_json, upgrade_components, upgrade_settings

SHARDS = "name=x shards=x.tar label=cls class_names=null keys=null limit=9 seed=0 exif=false"
MASK = (
    "anchor=none gamma=.3 tv_weight=1.7 l1_weight=3. beta=2. cells=28 steps=200 rate=.1 decay=none "
    "reduction=mean tv=root norm=mean score=probability start=ones noise=0. kernel=11 sigma=5. "
    "align_corners=true seed=0"
)
TIMM = "name=resnet18 weights=hub match=name cam_layer=null kwargs={} preprocessing={}"
CLASSES = {
    "pipeline.data.shards.Shards": SHARDS,
    "pipeline.masking.adversarial.Adversarial": "attack=pgd epsilon=.03 steps=9 step_size=.01",
    "pipeline.masking.black.Black": "",
    "pipeline.masking.blur.Blur": "sigma=5. kernel=11",
    "pipeline.masking.corruption.Corruption": "kind=fog severity=5 seed=0",
    "pipeline.masking.mean.Mean": "",
    "pipeline.masking.token_drop.TokenDrop": "",
    "pipeline.masking.zero.Zero": "",
    "pipeline.methods.class_targeted.ClassTargeted": "",
    "pipeline.methods.gradcam.GradCam": "eigen_smooth=false aug_smooth=false",
    "pipeline.methods.moxi.Moxi": "objective=insertion stop=budget budget=3",
    "pipeline.methods.moxi.MoxiMinus": "",
    "pipeline.methods.moxi_minus.MoxiMinus": "",
    "pipeline.methods.pairwise.Pairwise": "",
    "pipeline.methods.random.Random": "seed=0",
    "pipeline.methods.rollout.Rollout": "",
    "pipeline.methods.shapley.ShapleyExact": "",
    "pipeline.methods.shapley.ShapleyMoxi": "rounds=200 seed=0",
    "pipeline.methods.shapley.ShapleyPermutation": "permutations=50 antithetic=true seed=0",
    "pipeline.methods.undesirable.Undesirable": MASK,
    "pipeline.methods.undesirable_greedy.UndesirableGreedy": "stop=gain budget=null",
    "pipeline.models.TimmModel": TIMM,
    "pipeline.models.timm.TimmModel": f"{TIMM} label=null output=softmax",
    "pipeline.players.patch_grid.PatchGrid": "grid=7",
    "pipeline.setsum.model.SetSumModel": "weights=x.safetensors width=128 depth=3",
    "pipeline.experiments.setsum.model.SetSumModel": "weights=x.safetensors width=128 depth=3",
}
"""Every class that an earlier release has stored, with the settings that it had."""


@pytest.mark.parametrize("path", CLASSES)
def test_stored_settings_build_their_component(path):
    pairs = (setting.partition("=") for setting in CLASSES[path].split())
    stored = {"_target_": path} | {key: yaml.safe_load(value) for key, _, value in pairs}
    upgraded = load_json(json.dumps(stored).encode())
    assert type(build_component(upgraded)).__name__ in (path.rpartition(".")[2], "Subset")
    assert upgrade_components(stored) == upgraded == upgrade_components(upgraded)


@pytest.mark.parametrize(
    ("name", "arguments", "sign", "gain"),
    [
        ("moxi.Moxi", {"objective": "deletion"}, -1, False),
        ("undesirable_greedy.UndesirableGreedy", {"stop": "gain"}, 1, True),
    ],
)
def test_the_former_greedy_classes_become_equivalent_searches(name, arguments, sign, gain):
    upgraded = upgrade_components({"_target_": f"pipeline.methods.{name}", **arguments})
    score = Target(visible="others", sign=sign)
    assert build_component(upgraded) == Subset(score=score, search=Greedy(), gain=gain)


@pytest.mark.parametrize("path", ["pipeline.methods.gradcam.MyCam", "pipeline.steps.Random"])
def test_a_plugin_in_a_package_called_pipeline_keeps_its_path(path):
    assert upgrade_components({"_target_": path}) == {"_target_": path}


def test_the_former_precision_verified_becomes_fp32():
    upgraded = upgrade_settings({"engine": {"precision": "verified", "ranking": "int8"}})
    assert upgraded == {"engine": {"precision": "fp32", "ranking": "int8"}}


@pytest.mark.parametrize("package", ["pipeline", "pixel_quorum"])
def test_a_stored_table_of_predictions_is_found_in_the_audit(package):
    stored = {"_target_": f"{package}.models.prediction_table.PredictionTable", "name": "a.csv"}
    assert build_component(upgrade_components(stored)) == PredictionTable(name="a.csv")


def test_a_command_cannot_name_a_stored_path():
    with pytest.raises(UsageError, match="is not part of Pixel Quorum"):
        build_component({"_target_": "pipeline.masking.zero.Zero"})


def test_the_former_setting_names_is_dropped():
    assert upgrade_settings({"names": {"model": "timm"}, "target": "label"}) == {"target": "label"}
