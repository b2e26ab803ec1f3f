"""Translate the settings that earlier releases have stored with their rows."""

import json
from typing import Any

STORED_CLASSES = """
adversarial.Adversarial attention_relevance.AttentionRelevance backward.Backward
banzhaf_pairs.BanzhafPairs beam.Beam bidirectional.Bidirectional black.Black blur.Blur
both_ends.BothEnds box.Box boxes.Boxes cams.Cam cams.EigenCam captum.Captum
class_targeted.ClassTargeted clip.Clip collaboration.Collaboration complexity.Complexity
confidence.Confidence consistency.Consistency controls.AlmostFlat controls.BlurredRandom
controls.CenterGaussian controls.PixelNoise controls.SobelEdges core.Core corruption.Corruption
donors.Donors dual_encoder.DualEncoder effectiveness.Effectiveness estimated.Estimated fast.Fast
fast.FastSubmodular first_order.FirstOrder fullgrad.FullGrad function.FunctionMethod
function.FunctionMetric function.MethodObject functions.FunctionModel grad_eclip.GradEclip
gradcam.GradCam greedy.Greedy hsic.Hsic input_x_gradient.InputXGradient
integrated_gradients.IntegratedGradients joint.Joint kernel_shap.KernelShap kv_frozen.KvFrozen
label_maps.LabelMaps legrad.LeGrad libra_fullgrad.LibraFullGradPlus libragrad.LibraGrad lime.Lime
linear_imputation.LinearImputation lrp.Lrp mas.Mas mask.Mask masks.Masks mda.Mda mean.Mean
model.SetSumModel models.TimmModel monotonicity.Monotonicity mosaic.Mosaic moxi.Moxi moxi.MoxiMinus
moxi_minus.MoxiMinus mu_fidelity.MuFidelity occlusion.Occlusion onnx_file.OnnxFile
own_network.OwnNetwork own_players.OwnPlayers pairwise.Pairwise patch_grid.PatchGrid
phase_window.PhaseWindow pickled_network.PickledNetwork pixel_steps.PixelSteps
prediction_table.PredictionTable random.Random regions.Regions revised.Revised rise.Rise
rise_blur.RiseBlur rise_players.RisePlayers rivals.Rivals robust.Robust rollout.Rollout
saliency.Saliency saliency_groups.SaliencyGroups sanity.Sanity saved_program.SavedProgram
score.Score scorecam.ScoreCam screened.Screened seeds.Seeds segment_anything.SegmentAnything
shapley.ShapleyExact shapley.ShapleyMoxi shapley.ShapleyPermutation shards.Shards
similarity.Similarity slico.Slico smoothgrad.SmoothGrad srg.Srg stability.Stability stale.Stale
stale_scope.StaleScope stored_heatmaps.StoredHeatmaps submodular.Submodular subset.Subset
target.Target timm.TimmModel token_drop.TokenDrop tokentm.TokenTM torchvision.TorchvisionModel
transformers.TransformersModel undesirable.Undesirable undesirable_greedy.UndesirableGreedy
unpacked.Images windowed.Windowed words.Words zero.Zero
""".split()
"""The module and name of each class that was stored below `pipeline`, which a plugin's package may
also be called."""
MOVED_PACKAGES = {
    "answers": "inference.answers",
    "experiments": "jobs.reproductions",
    "judges": "attribution.metrics",
    "masking": "inference.masking",
    "methods": "attribution.methods",
    "metrics": "attribution.metrics",
    "players": "inference.players",
    "reproductions": "jobs.reproductions",
    "scores": "attribution.scores",
    "searches": "attribution.searches",
    "setsum": "jobs.reproductions.setsum",
}
"""The present place of each package that stored class paths name below `pipeline`."""
MOVED_CLASSES = {
    "models.TimmModel": "models.timm.TimmModel",
    "methods.moxi.MoxiMinus": "methods.moxi_minus.MoxiMinus",
    "methods.moxi.Moxi": "methods.subset.Subset",
    "methods.undesirable_greedy.UndesirableGreedy": "methods.subset.Subset",
}
MOVED_TO_BENCHMARKS = {
    f"pixel_quorum.attribution.searches.{name}": f"benchmarks.attribution.other_searches.{name}"
    for name in ("beam.Beam", "joint.Joint", "windowed.Windowed")
}
MOVED_TO_AUDITS = {
    "pixel_quorum.models.prediction_table.PredictionTable": (
        "pixel_quorum.audits.predictions.table_model.PredictionTable"
    )
}

_ROBUST = "pixel_quorum.attribution.methods.robust.Robust"
_GREEDY = {"_target_": "pixel_quorum.attribution.searches.greedy.Greedy"}
_TARGET = {"_target_": "pixel_quorum.attribution.scores.target.Target", "read": "log_odds"}
_SCORES = {
    "insertion": _TARGET | {"visible": "picked", "sign": 1},
    "deletion": _TARGET | {"visible": "others", "sign": -1},
    "undesirable": _TARGET | {"visible": "others", "sign": 1},
}
_SUBSET_DEFAULTS = {
    "Moxi": {"objective": "insertion", "search": _GREEDY},
    "UndesirableGreedy": {
        "objective": "undesirable",
        "search": _GREEDY,
        "gain": True,
        "stop": "flip",
    },
}
"""The arguments that each former class of a greedy search implied."""


def load_json(content: bytes) -> Any:
    """Parse any stored JSON, and upgrade the components in it."""
    return json.loads(content, object_hook=_upgrade_component)


def upgrade_settings(stored: Any, metric_name: str = "") -> Any:
    """Return the stored settings of a command in today's form.

    `metric_name` is the name that the command has given its metric, if that is known.
    """
    settings = upgrade_components(stored)
    if not isinstance(settings, dict):
        return settings
    settings.pop("names", None)  # It only repeated the names in the rows' columns.
    if metric := settings.pop("judge", None):
        settings["metrics"] = {metric_name or _derive_metric_name(metric): metric}
    engine = settings.get("engine")
    if isinstance(engine, dict) and engine.get("precision") == "verified":
        engine["precision"] = "fp32"  # `ranking` records any fast copy that was used.
    return settings


def upgrade_components(tree: Any) -> Any:
    """Return a copy of any nested settings, with today's class paths and arguments."""
    if isinstance(tree, list):
        return [upgrade_components(value) for value in tree]
    if isinstance(tree, dict):
        return _upgrade_component({key: upgrade_components(value) for key, value in tree.items()})
    return tree


def _upgrade_component(node: dict[str, Any]) -> dict[str, Any]:
    node = _leave_former_package(node)
    target = str(node.get("_target_"))
    if moved := MOVED_TO_BENCHMARKS.get(target) or MOVED_TO_AUDITS.get(target):
        node["_target_"] = moved
    if node.get("_target_") == _ROBUST and "memory" in node:  # Only the earlier search had it.
        node["_target_"] = "pixel_quorum.migrations.robust_search.EarlierRobust"
    return node


def _leave_former_package(node: dict[str, Any]) -> dict[str, Any]:
    top_level, _, path = str(node.get("_target_")).partition(".")
    if top_level != "pipeline" or ".".join(path.split(".")[-2:]) not in STORED_CLASSES:
        return node
    package, dot, rest = MOVED_CLASSES.get(path, path).partition(".")
    node["_target_"] = f"pixel_quorum.{MOVED_PACKAGES.get(package, package)}{dot}{rest}"
    if rest == "subset.Subset":
        return _upgrade_subset(_SUBSET_DEFAULTS.get(path.rpartition(".")[2], {}) | node)
    return node


def _derive_metric_name(metric: dict[str, Any]) -> str:
    """Name the metric of the former setting `judge` after its function, measure or module."""
    module = metric.get("_target_", "").rpartition(".")[0].rpartition(".")[2]
    return metric.get("name") or metric.get("measure") or module


def _upgrade_subset(node: dict[str, Any]) -> dict[str, Any]:
    """Replace `stop=gain` with the setting `gain`, and `objective` with the matching score."""
    if node.get("stop") == "gain":
        node |= {"stop": "full", "gain": True}
    if node.get("objective") in _SCORES:
        node["score"] = _SCORES[node.pop("objective")]
    return node
