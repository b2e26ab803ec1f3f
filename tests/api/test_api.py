"""Tests of `explain` and `judge` with real weights and real images."""

import re
import sys
import tempfile
from hashlib import sha1
from types import SimpleNamespace
from unittest.mock import Mock

import numpy as np
import pytest
import timm
import torch
from PIL import Image, ImageShow

from pipeline.api import evaluate_heatmaps, explain, judge
from pipeline.errors import UsageError
from pipeline.methods.random import Random
from pipeline.methods.subset import Subset
from pipeline.models import Model
from pipeline.models.timm import TimmModel
from pipeline.players import compute_assigned_values, compute_two_sided_values
from pipeline.scores.target import Target
from pipeline.searches.greedy import Greedy
from tests.support.processes import ROOT

SNIPPETS = [
    code
    for page in ("README.md", "docs/running.md")
    for code in re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)
    if "pixel_quorum" in code and "phrase=" not in code  # which tests/answers/test_words.py runs
]


@pytest.fixture(scope="module")
def pictures(photographs, tmp_path_factory) -> list[Image.Image]:
    folder = tmp_path_factory.mktemp("photographs")
    for name in ("chelsea.png", "coffee.png"):
        (folder / name).write_bytes(photographs[name])
    return [Image.open(folder / name) for name in ("chelsea.png", "coffee.png")]


@pytest.mark.thorough
@pytest.mark.parametrize("place", ["script", "terminal", "notebook", "headless"])
def test_a_picture_is_shown_wherever_one_is(place, linear, monkeypatch, capsys, tmp_path):
    """Whether IPython is installed says nothing."""
    shown, opened = Mock(), Mock()
    shell = {"terminal": "TerminalInteractiveShell", "notebook": "ZMQInteractiveShell"}.get(place)
    display = SimpleNamespace(Image=bytes, display=shown)
    ipython = SimpleNamespace(display=display, version_info=(9, 0))
    ipython.get_ipython = lambda: shell and type(shell, (), {"execution_count": 1})()
    monkeypatch.setitem(sys.modules, "IPython", ipython)
    monkeypatch.setitem(sys.modules, "IPython.display", display)
    monkeypatch.setattr(Image.Image, "show", opened)
    monkeypatch.setattr(ImageShow, "_viewers", [] if place == "headless" else [object()])
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setenv("DISPLAY", ":0")
    found = explain(linear.module, torch.rand(3, 12, 12), grid=2)
    assert found.show() is found
    assert (found._repr_png_() is None) == (place == "notebook")  # a cell shows it once
    assert shown.called == (place == "notebook")
    assert opened.called == (place in ("script", "terminal"))
    files = [str(file) for file in tmp_path.iterdir()]
    assert len(files) == (place == "headless") and "".join(files) in capsys.readouterr().out


def remembered(encode):
    """`Model.encode` that computes an image once for the same weights."""
    known: dict[tuple, torch.Tensor] = {}

    def once(model: Model, x_BCHW: torch.Tensor) -> torch.Tensor:
        if torch.is_grad_enabled():
            return encode(model, x_BCHW)
        keys = [(model.weights_hash, sha1(x.numpy().tobytes()).digest()) for x in x_BCHW]
        if not all(key in known for key in keys):
            known.update(zip(keys, encode(model, x_BCHW), strict=True))
        return torch.stack([known[key] for key in keys])

    return once


@pytest.mark.thorough
def test_snippets_of_the_pages_run_as_they_are_written(pictures, tmp_path, monkeypatch):
    assert len(SNIPPETS) == 2 and all(len(code.strip().splitlines()) <= 5 for code in SNIPPETS)
    pictures[0].convert("RGB").save(tmp_path / "photo.jpg")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(Image.Image, "show", lambda self: None)
    monkeypatch.setattr(Model, "encode", remembered(Model.encode))  # both pages ask the same
    there: dict = {"images": Image.open(tmp_path / "photo.jpg")}
    exec(SNIPPETS[0], there)
    found = there["found"]
    assert sorted(found.order[0]) == list(range(49)) and found.target == [285]
    assert found.heat_BHW.shape == (1, 224, 224) and found.scores[0].argmax() == found.order[0][0]
    assert found.curve[0].auc_probability == found.auc[0] > 0.2
    assert found._repr_png_().startswith(b"\x89PNG")
    there["attributions_BHW"] = found.heat_BHW
    exec(SNIPPETS[1], there)
    judged = there["judged"]
    assert judged.order[0] == found.order[0]
    assert judged.auc[0] == pytest.approx(found.auc[0], abs=1e-5)  # an order is an order
    assert judged.forwards == 2 + 2 * 48  # two ends, two curves; a map costs nothing


def test_one_image_is_read_without_its_place_too(tiny_model):
    x_BCHW = torch.randn(2, 3, 160, 160, generator=torch.Generator().manual_seed(0))
    one, two = explain(tiny_model, x_BCHW[:1], grid=2), explain(tiny_model, x_BCHW, grid=2)
    assert one.order == one.order[0] == two.order[0] and [*one.order] == [one.order[0]]
    assert one.curve.flip == one.curve[0].flip and float(one.auc) == one.auc[0]
    assert f"{one.auc:.3f}" == f"{one.auc[0]:.3f}"
    assert len(two.order) == 2 and not hasattr(two.curve, "flip")


@pytest.mark.thorough
def test_a_folder_a_pattern_and_a_class_by_name(pictures, tmp_path):
    for i, picture in enumerate(pictures):
        picture.save(tmp_path / f"{i}.png")
    model = TimmModel(name="resnet18", weights="random", preprocessing={"input_size": (3, 64, 64)})
    found = explain(model, tmp_path, target="tiger cat", method="random_0", grid=2)
    assert found.target == [282, 282] and found.answer(1).startswith("tiger cat: ")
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
def test_any_module_and_a_tensor(tiny_model):
    module = timm.create_model("test_vit", num_classes=7)
    x_BCHW = torch.randn(2, 3, 160, 160, generator=torch.Generator().manual_seed(0))
    found = explain(module, x_BCHW, target=[3, 4], grid=5, masking="token_drop")
    assert found.target == [3, 4] and len(found.order[0]) == 25
    logits_BK = module(x_BCHW)
    assert found.prediction == logits_BK.argmax(1).tolist()
    p_B = logits_BK.softmax(1)[[0, 1], [3, 4]].detach().numpy()
    assert [c.probability[-1] for c in found.curve] == pytest.approx(p_B, abs=1e-5)
    other = explain(tiny_model, x_BCHW[0], method=Random(seed=1), grid=2)
    assert set(other.curves[0]) == {"insertion", "deletion"}


def test_every_pixel_of_a_map_has_a_value(tiny_model):
    x_BCHW = torch.randn(2, 3, 160, 160, generator=torch.Generator().manual_seed(0))
    found = explain(tiny_model, x_BCHW, method="moxi_insertion", grid=2, masking="black")
    rank_BHW, assigned_BHW = found.maps("rank"), found.maps("assigned")
    assert rank_BHW.shape == assigned_BHW.shape == (2, 160, 160)
    assert set(np.unique(rank_BHW)) == {1, 2, 3, 4}
    for i, order in enumerate(found.order):
        values_G = found.curve[i].probability
        expected = compute_assigned_values(order, values_G, 4)
        assert [assigned_BHW[i][found.regions[i] == p][0] for p in range(4)] == list(expected)
    few = Subset(score=Target(), search=Greedy(), stop="budget", budget=2)
    stopped = explain(tiny_model, x_BCHW, method=few, grid=2, masking="black")
    for kind in ("rank", "assigned"):
        first = stopped.maps(kind)[0]
        there_HW = np.isin(stopped.regions[0], stopped.order[0])
        assert first[there_HW].min() > first[~there_HW].max()
    with pytest.raises(UsageError, match="kind='heat': Use 'rank' or 'assigned'"):
        found.maps("heat")


def test_a_map_looks_both_ways_where_one_order_serves_both_objectives(tiny_model):
    x_CHW = torch.randn(3, 160, 160, generator=torch.Generator().manual_seed(0))
    found = explain(tiny_model, x_CHW, method=Random(seed=1), grid=2)
    curves = found.curves[0]
    values_G = compute_two_sided_values(
        curves["insertion"].probability, curves["deletion"].probability
    )
    expected_N = compute_assigned_values(found.order[0], values_G, 4)
    assert found.maps("assigned")[0] == pytest.approx(expected_N[found.regions[0]])


def test_a_module_without_a_word_on_its_images_needs_a_transform(pictures):
    module = torch.nn.Sequential(torch.nn.Flatten(), torch.nn.Linear(3 * 8 * 8, 4))

    def transform(image):
        small = image.convert("RGB").resize((8, 8))
        return torch.from_numpy(np.asarray(small).copy()).permute(2, 0, 1) / 255

    found = explain(module, pictures, grid=2, masking="black", transform=transform)
    assert [len(order) for order in found.order] == [4, 4]
    with pytest.raises(UsageError, match="transform="):
        explain(module, pictures, grid=2)


@pytest.mark.parametrize(
    ("given", "said"),
    [
        ({"method": "moxi"}, "method='moxi'.*moxi_insertion"),
        ({"masking": "grey"}, "masking='grey'.*blur"),
        ({"grid": 161}, "grid=161: .* at most 160"),
        ({"target": [1, 2, 3]}, "3 classes for 1 images"),
        ({"target": 10}, "Class 10 is not one of the model's 10"),
    ],
)
def test_what_does_not_fit_is_said_in_a_line(given, said, tiny_model):
    with pytest.raises(UsageError, match=said) as caught:
        explain(tiny_model, torch.zeros(3, 160, 160), **({"grid": 2} | given))
    assert "\n" not in str(caught.value)


def test_older_and_newer_names_give_the_same_values(tiny_model):
    x_BCHW = torch.randn(1, 3, 160, 160, generator=torch.Generator().manual_seed(0))
    result = explain(tiny_model, x_BCHW, method="random_0", grid=2)
    assert np.array_equal(result.heatmaps_BHW, result.heat_BHW)
    assert result.describe(0) == result.answer(0)
    assert result.answer_details == result.said == [{}] and result.class_names == result.names
    arguments = (result.heatmaps_BHW, tiny_model, x_BCHW)
    newer = evaluate_heatmaps(*arguments, grid=2, metric="srg").curve[0]
    older = judge(*arguments, grid=2, by="srg").curve[0]
    assert (newer.measure, newer.value) == (older.measure, older.value)
    assert newer.measure != result.curve[0].measure
    with pytest.raises(UsageError, match="Pass only `metric`"):
        judge(*arguments, grid=2, metric="srg", by="moxi")


def test_maps_that_do_not_fit_are_refused(tiny_model):
    images_BCHW = torch.randn(2, 3, 160, 160)
    with pytest.raises(UsageError, match="1 heatmaps for 2 images"):
        judge(torch.rand(1, 160, 160), tiny_model, images_BCHW, grid=2)
    with pytest.raises(UsageError, match="interpolate"):
        judge(torch.rand(2, 7, 7), tiny_model, images_BCHW, grid=2)
    with pytest.raises(ValueError, match="constant"):
        judge(torch.ones(2, 160, 160), tiny_model, images_BCHW, grid=2)
