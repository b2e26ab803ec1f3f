"""Tests of `explain` and `judge` with real weights and real images."""

import re
import sys
import tempfile
from types import SimpleNamespace
from unittest.mock import Mock

import numpy as np
import pytest
import timm
import torch
from PIL import Image, ImageShow

from pixel_quorum.api import evaluate_heatmaps, explain
from pixel_quorum.attribution.methods.random import Random
from pixel_quorum.attribution.methods.subset import Subset
from pixel_quorum.attribution.scores.target import Target
from pixel_quorum.attribution.searches.greedy import Greedy
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.players import compute_assigned_values, compute_two_sided_values
from pixel_quorum.models.timm import TimmModel
from tests.support.processes import ROOT
from tests.support.shared_passes import share_forward_passes

SNIPPETS = [
    code
    for code in re.findall(
        r"```python\n(.*?)```", (ROOT / "docs/attribution-methods.md").read_text(), re.DOTALL
    )
    if re.search(r"import .*\bexplain\b", code)
    and "phrase=" not in code  # tests/inference/answers runs those with a phrase.
]


@pytest.fixture(scope="module")
def images(photographs, tmp_path_factory) -> list[Image.Image]:
    folder = tmp_path_factory.mktemp("photographs")
    for name in ("chelsea.png", "coffee.png"):
        (folder / name).write_bytes(photographs[name])
    return [Image.open(folder / name) for name in ("chelsea.png", "coffee.png")]


@pytest.mark.thorough
@pytest.mark.parametrize("environment", ["script", "terminal", "notebook", "headless"])
def test_show_uses_the_display_of_the_environment(
    environment, linear, monkeypatch, capsys, tmp_path
):
    """IPython is importable in every case, so its presence must not decide."""
    shown, opened = Mock(), Mock()
    shell = {"terminal": "TerminalInteractiveShell", "notebook": "ZMQInteractiveShell"}.get(
        environment
    )
    display = SimpleNamespace(Image=bytes, display=shown)
    ipython = SimpleNamespace(display=display, version_info=(9, 0))
    ipython.get_ipython = lambda: shell and type(shell, (), {"execution_count": 1})()
    monkeypatch.setitem(sys.modules, "IPython", ipython)
    monkeypatch.setitem(sys.modules, "IPython.display", display)
    monkeypatch.setattr(Image.Image, "show", opened)
    monkeypatch.setattr(ImageShow, "_viewers", [] if environment == "headless" else [object()])
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setenv("DISPLAY", ":0")
    result = explain(linear.module, torch.rand(3, 12, 12), grid=2, output="softmax")
    assert result.show() is result
    assert (result._repr_png_() is None) == (environment == "notebook")  # It is not drawn twice.
    assert shown.called == (environment == "notebook")
    assert opened.called == (environment in ("script", "terminal"))
    files = [str(file) for file in tmp_path.iterdir()]
    assert len(files) == (environment == "headless") and "".join(files) in capsys.readouterr().out


@pytest.mark.slow
def test_documentation_snippets_run_unchanged(images, tmp_path, monkeypatch):
    assert len(SNIPPETS) == 2
    images[0].convert("RGB").save(tmp_path / "photo.jpg")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(Image.Image, "show", lambda self: None)
    share_forward_passes(monkeypatch)  # Both snippets share inputs.
    namespace: dict = {"images": Image.open(tmp_path / "photo.jpg")}
    exec(SNIPPETS[0], namespace)
    result = namespace["found"]
    assert sorted(result.order[0]) == list(range(49)) and result.target == [285]
    assert (
        result.heatmaps_BHW.shape == (1, 224, 224)
        and result.scores[0].argmax() == result.order[0][0]
    )
    assert result.curve[0].auc_probability == result.auc[0] > 0.2
    assert result._repr_png_().startswith(b"\x89PNG")
    namespace["attributions_BHW"] = result.heatmaps_BHW
    exec(SNIPPETS[1], namespace)
    judged = namespace["judged"]
    assert judged.order[0] == result.order[0]
    assert judged.auc[0] == pytest.approx(result.auc[0], abs=1e-5)  # The orders are equal.
    assert judged.forwards == 2 + 2 * 48  # Only the two end points and two curves need passes.


def test_result_of_a_single_image_needs_no_index(tiny_model):
    x_BCHW = torch.randn(2, 3, 160, 160, generator=torch.Generator().manual_seed(0))
    single, batch = explain(tiny_model, x_BCHW[:1], grid=2), explain(tiny_model, x_BCHW, grid=2)
    assert single.order == single.order[0] == batch.order[0] and [*single.order] == [
        single.order[0]
    ]
    assert single.curve.flip == single.curve[0].flip and float(single.auc) == single.auc[0]
    assert f"{single.auc:.3f}" == f"{single.auc[0]:.3f}"
    assert len(batch.order) == 2 and not hasattr(batch.curve, "flip")


@pytest.mark.thorough
def test_explain_accepts_folders_patterns_and_class_names(images, tmp_path):
    for i, image in enumerate(images):
        image.save(tmp_path / f"{i}.png")
    model = TimmModel(name="resnet18", weights="random", preprocessing={"input_size": (3, 64, 64)})
    result = explain(model, tmp_path, target="tiger cat", method="random_0", grid=2)
    assert result.target == [282, 282] and result.describe(1).startswith("tiger cat: ")
    assert explain(model, f"{tmp_path}/1*", method="random_0", grid=2).pixels[0].shape == (
        64,
        64,
        3,
    )
    with pytest.raises(
        UsageError, match=r"target: 'dog' does not identify a class.*such as .*hunting dog"
    ):
        explain(model, tmp_path, target="dog")
    with pytest.raises(UsageError, match="images: No image file matches"):
        explain(model, f"{tmp_path}/*.jpg")


@pytest.mark.thorough
def test_explain_accepts_a_bare_module_and_tensors(tiny_model):
    module = timm.create_model("test_vit", num_classes=7)
    x_BCHW = torch.randn(2, 3, 160, 160, generator=torch.Generator().manual_seed(0))
    result = explain(module, x_BCHW, target=[3, 4], grid=5, masking="token_drop")
    assert result.target == [3, 4] and len(result.order[0]) == 25
    logits_BK = module(x_BCHW)
    assert result.prediction == logits_BK.argmax(1).tolist()
    p_B = logits_BK.softmax(1)[[0, 1], [3, 4]].detach().numpy()
    assert [c.probability[-1] for c in result.curve] == pytest.approx(p_B, abs=1e-5)
    other = explain(tiny_model, x_BCHW[0], method=Random(seed=1), grid=2)
    assert set(other.curves[0]) == {"insertion", "deletion"}


def test_rank_and_assigned_maps_give_every_pixel_a_value(tiny_model):
    x_BCHW = torch.randn(2, 3, 160, 160, generator=torch.Generator().manual_seed(0))
    result = explain(tiny_model, x_BCHW, method="moxi_insertion", grid=2, masking="black")
    rank_BHW, assigned_BHW = result.maps("rank"), result.maps("assigned")
    assert rank_BHW.shape == assigned_BHW.shape == (2, 160, 160)
    assert set(np.unique(rank_BHW)) == {1, 2, 3, 4}
    for i, order in enumerate(result.order):
        values_G = result.curve[i].probability
        expected = compute_assigned_values(order, values_G, 4)
        assert [assigned_BHW[i][result.regions[i] == p][0] for p in range(4)] == list(expected)
    budget_method = Subset(score=Target(), search=Greedy(), stop="budget", budget=2)
    stopped = explain(tiny_model, x_BCHW, method=budget_method, grid=2, masking="black")
    for kind in ("gain", "rank", "assigned"):
        map_HW = stopped.maps(kind)[0]
        is_ranked_HW = np.isin(stopped.regions[0], stopped.order[0])
        assert map_HW[is_ranked_HW].min() > map_HW[~is_ranked_HW].max()
    with pytest.raises(UsageError, match="kind='heat': Use 'gain', 'rank' or 'assigned'"):
        result.maps("heat")


def test_assigned_map_uses_both_curves_if_one_order_serves_both_objectives(tiny_model):
    x_CHW = torch.randn(3, 160, 160, generator=torch.Generator().manual_seed(0))
    result = explain(tiny_model, x_CHW, method=Random(seed=1), grid=2)
    curves = result.curves[0]
    values_G = compute_two_sided_values(
        curves["insertion"].probability, curves["deletion"].probability
    )
    expected_N = compute_assigned_values(result.order[0], values_G, 4)
    assert result.maps("assigned")[0] == pytest.approx(expected_N[result.regions[0]])


def test_module_without_known_preprocessing_needs_a_transform(images):
    module = torch.nn.Sequential(torch.nn.Flatten(), torch.nn.Linear(3 * 8 * 8, 4))

    def transform(image):
        small = image.convert("RGB").resize((8, 8))
        return torch.from_numpy(np.asarray(small).copy()).permute(2, 0, 1) / 255

    result = explain(module, images, grid=2, masking="black", transform=transform)
    assert [len(order) for order in result.order] == [4, 4]
    with pytest.raises(UsageError, match="transform="):
        explain(module, images, grid=2)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"method": "moxi"}, "method='moxi'.*moxi_insertion"),
        ({"masking": "grey"}, "masking='grey'.*blur"),
        ({"grid": 161}, "grid=161: .* at most 160"),
        ({"target": [1, 2, 3]}, "3 classes for 1 images"),
        ({"target": 10}, "Class 10 is not one of the model's 10"),
    ],
)
def test_invalid_argument_raises_a_one_line_error(arguments, message, tiny_model):
    with pytest.raises(UsageError, match=message) as caught:
        explain(tiny_model, torch.zeros(3, 160, 160), **({"grid": 2} | arguments))
    assert "\n" not in str(caught.value)


def test_wrong_shapes_are_refused_and_constant_heatmaps_are_reported(tiny_model):
    images_BCHW = torch.randn(2, 3, 160, 160)
    with pytest.raises(UsageError, match="1 heatmaps for 2 images"):
        evaluate_heatmaps(torch.rand(1, 160, 160), tiny_model, images_BCHW, grid=2)
    with pytest.raises(UsageError, match="Resize"):
        evaluate_heatmaps(torch.rand(2, 200, 200), tiny_model, images_BCHW, grid=2)
    with pytest.warns(UserWarning, match="2 of 2 heatmaps are constant"):
        evaluate_heatmaps(torch.ones(2, 160, 160), tiny_model, images_BCHW, grid=2)
