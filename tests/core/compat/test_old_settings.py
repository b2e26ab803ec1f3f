"""The classes, presets, jobs and settings of earlier releases still work.

When you rename a class or a setting, translate its old name in pipeline/core/compat, and list it
here.
"""

import importlib

import pytest
import torch
import yaml

from jobs import aggregate, decide, evaluate, undesirable
from pipeline.attribution.methods import play
from pipeline.attribution.methods.shapley import ShapleyPermutation
from pipeline.attribution.methods.subset import Subset
from pipeline.attribution.scores.target import Target
from pipeline.attribution.searches.greedy import Greedy
from pipeline.core.components import build_component
from pipeline.curves.build import build_curves_work
from pipeline.errors import UsageError
from pipeline.runtime.config import CONF_DIR

DELETION = Target(visible="others", sign=-1)
UNDESIRABLE = Target(visible="others", sign=1)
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
"""Every class that an earlier release named in YAML, with the settings that it had."""

CHOICES = {
    "cluster": "local ray",
    "dataset": "celeba composite cub demo folder imagenet setsum vggface2 webdataset",
    "experiment": "baselines_demo moxi_fig3_deit_tiny moxi_fig3_resnet18 moxi_fig3_vit_tiny "
    "moxi_fig4 moxi_fig5 moxi_fig6 moxi_fig7 quickstart setsum smdl_clip smdl_demo smdl_division "
    "smdl_table1 smdl_table1_celeba smdl_table1_cub smdl_table1_vggface2 smdl_table2_cub "
    "two_phase_demo undesirable_consistency undesirable_demo undesirable_tables_resnet18 "
    "undesirable_tables_vgg19",
    "judge": "energy mas monotonicity moxi mu_fidelity pointing regions regions_least rise sanity "
    "smdl_iclr smdl_region srg",
    "masking": "black blur brightness fgsm fog gaussian_noise linear_imputation mean motion_blur "
    "pgd token_drop zero",
    "methods": "blurred_random center_gaussian chefer class_targeted eigencam f_ntc f_tc gradcam "
    "gradcam_moxi gradcam_pp hirescam hsic hsic_grid8 input_x_gradient integrated_gradients "
    "kernel_shap kernel_shap_slico layercam lime lime_slico mda moxi_backward moxi_backward_vit "
    "moxi_beam moxi_bidirectional moxi_both_ends moxi_both_ends_many moxi_deletion moxi_insertion "
    "moxi_joint moxi_minus moxi_phase_window moxi_rivals moxi_screened moxi_screened_deletion "
    "moxi_screened_deletion_vit moxi_screened_vit moxi_stale_scope moxi_windowed occlusion "
    "pairwise random_0 random_1 random_2 rise rise_1000 rise_players rollout saliency scorecam "
    "shapley_exact shapley_moxi shapley_permutation smdl smdl_beam smdl_bidirectional smdl_iclr "
    "smdl_joint smdl_lima smdl_paper_cosine smdl_phase_window smdl_stale_scope smdl_vggface2 "
    "smdl_vps smdl_windowed smoothgrad squaregrad undesirable_base undesirable_greedy vargrad "
    "xgradcam",
    "model": "dual_encoder efficientnet_lite0 setsum timm torchvision",
    "players": "groups_cub groups_face label_maps patch14 patch2 patch7 saliency_groups seeds "
    "segment_anything slico",
    "source": "celeba csv cub folder image_folder imagenet vggface2",
    "submit": "cronjob kuberay local ray slurm",
    "sweep": "grid optuna",
    "tracking": "disabled offline online tensorboard",
    "until": "decided never",
}
JOBS = (
    "aggregate check compact compare decide demo evaluate evidential fig5 figures pack plan "
    "prototypes reevaluate select setsum show submit sync undesirable verify"
)


@pytest.mark.parametrize("path", CLASSES)
def test_old_yaml_settings_still_build_their_component(path):
    pairs = (setting.partition("=") for setting in CLASSES[path].split())
    component = build_component(
        {"_target_": path} | {key: yaml.safe_load(value) for key, _, value in pairs}
    )
    assert type(component).__name__ in (path.rpartition(".")[2], "Subset")


def test_groups_and_jobs_keep_their_names():
    for group, names in CHOICES.items():
        assert {path.stem for path in (CONF_DIR / group).glob("*.yaml")} >= set(names.split())
    for name in JOBS.split():
        assert importlib.import_module(f"jobs.{name}").main.name == name


def test_old_method_names_build_equivalent_methods():
    """The game is additive, so the correct order is known."""
    from pipeline.methods.moxi import Moxi, MoxiMinus
    from pipeline.methods.undesirable_greedy import UndesirableGreedy

    assert Moxi(objective="deletion") == Subset(score=DELETION, search=Greedy())
    assert UndesirableGreedy(stop="gain") == Subset(score=UNDESIRABLE, search=Greedy(), gain=True)
    shapley = ShapleyPermutation(permutations=4)
    assert shapley.count_orders(99) == 4 and shapley.most_forwards(99) == 4 * 98
    for method in (Moxi(objective="insertion", stop="budget", budget=2), MoxiMinus(), shapley):
        attributions = play(method, lambda c_CN: c_CN.float() @ torch.tensor([1.0, 4, 2]), 3)
        assert attributions["insertion"].order[:2] == [1, 2]


@pytest.mark.parametrize(
    ("method", "option", "expected"),
    [
        ("shapley_permutation", "permutations=10", ShapleyPermutation(permutations=10)),
        ("undesirable_greedy", "stop=gain", Subset(score=UNDESIRABLE, search=Greedy(), gain=True)),
        ("moxi_deletion", "objective=deletion", Subset(score=DELETION, search=Greedy())),
    ],
)
def test_old_method_overrides_are_accepted(method, option, expected):
    overrides = ["dataset=demo", f"methods=[{method}]", f"methods.{method}.{option}"]
    settings = evaluate.main.settings(overrides)
    assert build_component(settings["methods"][method]) == expected


def test_odd_numbers_of_antithetic_orders_are_refused():
    with pytest.raises(UsageError, match="permutations=3: Antithetic orders come in pairs"):
        ShapleyPermutation(permutations=3)


def test_setting_can_share_its_name_with_a_config_group():
    """Hydra would read `cluster=label` as a preset, because other jobs have `cluster=ray`."""
    settings = aggregate.main.settings(["out=x", "cluster=json.site", "tracking=disabled"])
    assert (settings["cluster"], settings["tracking"]["mode"]) == ("json.site", "disabled")
    assert aggregate.main.settings(["out=x"])["cluster"] is None  # The last value is not kept.
    overrides = ["out=x", "method=a", "against=b", "judge=regions"]
    assert decide.main.settings(overrides)["judge"] == "regions"


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("experiment", "extra_overrides"),
    [
        ("moxi_fig4", []),
        ("moxi_fig6", []),
        ("moxi_fig7", []),
        ("moxi_fig3_resnet18", ["methods=[gradcam,saliency]"]),
        ("moxi_fig3_vit_tiny", ["methods=[saliency]"]),
    ],
)
def test_an_experiment_may_be_run_with_fewer_methods_than_its_table(experiment, extra_overrides):
    overrides = [f"experiment={experiment}", *extra_overrides, "model.name=none"]
    with pytest.raises(UsageError, match=r"model\.name='none'"):  # The model is checked last.
        build_curves_work(evaluate.main.settings(overrides))


def test_undesirable_accepts_its_old_settings():
    overrides = ["dataset=demo", "methods=[f_tc]", "methods.f_tc.decay=none", "greedy_grid=7"]
    assert undesirable.main.settings(overrides)["greedy_grid"] == 7


def test_configuring_an_old_default_method_restores_the_old_default_methods():
    overrides = ["dataset.name=x", "dataset.shards=x.tar", "out=nowhere"]
    restored = evaluate.main._compose_settings([*overrides, "methods.moxi_insertion.budget=3"])
    assert (
        restored["methods"]["moxi_insertion"]["budget"] == 3 and "moxi_minus" in restored["methods"]
    )
    chosen = evaluate.main._compose_settings([*overrides, "methods=[gradcam]"])
    assert list(chosen["methods"]) == ["gradcam"]


@pytest.mark.parametrize("package", ["pipeline.judges", "pipeline.metrics", "pixel_quorum.metrics"])
def test_a_moved_class_keeps_its_spelling_in_resolved_settings(package):
    """Otherwise, `verify` would not recognise stored rows, and Optuna would start a new study."""
    overrides = ["dataset=demo", f"judge._target_={package}.regions.Regions"]
    settings = evaluate.main.settings(overrides)
    assert settings["judge"]["_target_"] == "pipeline.judges.regions.Regions"
