"""One formula gets the same values as a built-in method, as a function and as a file."""

from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest
import torch
from PIL import Image
from torch import nn
from torch.nn.functional import avg_pool2d, interpolate

import pixel_quorum
from pixel_quorum.attribution.methods.rollout import Rollout
from pixel_quorum.attribution.metrics.importance import apply_heatmap_scale
from pixel_quorum.errors import UsageError
from tests.support import plain_curves as plain
from tests.support.commands import run_job_inline

pytestmark = [
    pytest.mark.thorough,
    pytest.mark.filterwarnings("ignore:images. The normalisation"),
    pytest.mark.usefixtures("one_thread", "without_report"),
]

INPUTS = list(map(plain.TRANSFORM, plain.draw_images()))
CODE = """
import torch

def cam(model, images, targets, power=1):
    features = model[:6](images.requires_grad_())
    (slope,) = torch.autograd.grad(model[6:](features)[0, targets[0]], features)
    cells = (slope.mean((2, 3), keepdim=True) * features).sum(1).relu()
    return 50 * (cells - cells.min()) ** power

def kept(model, images, targets, heatmaps):
    return model(images * heatmaps[:, None]).softmax(1).gather(1, targets[:, None])

def peak(heatmaps):
    return heatmaps.max()
"""
METRICS = (
    "regions imputed srg mas monotonicity sparseness entropy mu_fidelity average_drop rise "
    "mask_energy mask_iou mask_ap mask_pointing mine.py:kept"
).split()


def build_network():
    """Return a network whose last feature map has as many cells as a grid of 4 has players."""
    torch.manual_seed(0)
    layers = [nn.Conv2d(3, 8, 3, 2, 1), nn.BatchNorm2d(8), nn.ReLU(), nn.Conv2d(8, 8, 4, 4)]
    head = [nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(8, 3)]
    return plain.randomise(nn.Sequential(*layers, nn.Identity(), nn.Softplus(), *head))


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Return a function that runs a command, and gives its rows."""
    monkeypatch.chdir(tmp_path)
    plain.save_images(tmp_path / "photos", plain.draw_images())
    Path("mine.py").write_text(CODE)

    def run_command(*settings, out="out"):
        model = ("model=module", f"model.name={__name__}.build_network", "plugins=[tests]")
        preprocessing = f"{{input_size:[3,32,32],mean:{plain.MEAN},std:{plain.STD}}}"
        fixed = (f"model.preprocessing={preprocessing}", "players.grid=4", "label_check=skip")
        arguments = (*model, *fixed, "cluster.actors=0", *settings, f"out={out}")
        assert run_job_inline("run", "photos/", *arguments) == 0
        return pq.read_table(f"{out}/results").to_pylist()

    return run_command


def read_values(rows, method):
    own = (row for row in rows if row["method"] == method)
    return {(row["judge"], row["key"], row["objective"]): row["value"] for row in own}


def compute_cells():
    exec(CODE, namespace := {})
    network = build_network()
    batches = [image[None].clone() for image in INPUTS]
    return [namespace["cam"](network, x, network(x).argmax(1))[0].detach() for x in batches]


@pytest.mark.slow
def test_grad_cam_gets_the_same_values_in_all_forms_under_every_metric(run):
    plain.save_images(Path("masks"), [Image.fromarray(np.tri(32, dtype=np.uint8) * 255)] * 2)
    np.savez("maps.npz", **{str(key): cells for key, cells in enumerate(compute_cells())})
    metrics = ",".join([*METRICS, "max_sensitivity", "relative_stability", "sanity"])
    methods = ("methods=[gradcam,mine.py:cam,heatmaps]", "methods.heatmaps.path=maps.npz")
    rows = run(*methods, f"metrics=[{metrics}]", "masks.folder=masks")
    built_in, stored = read_values(rows, "gradcam"), read_values(rows, "heatmaps")
    assert read_values(rows, "cam") == pytest.approx(built_in, rel=2e-3, abs=1e-3)
    assert len({judge for judge, *_ in stored}) == len(METRICS)
    assert stored == pytest.approx({key: built_in[key] for key in stored}, abs=1e-3)


def test_python_enlarges_and_scales_as_a_command_does():
    def brightest(heatmaps):
        return heatmaps.max()

    cells_Bhw, network, images = torch.stack(compute_cells()), build_network(), torch.stack(INPUTS)
    expected = avg_pool2d(interpolate(cells_Bhw[:, None], 32, mode="bilinear"), 8).flatten(1)
    arguments = {"grid": 4, "metric": brightest, "output": "softmax"}
    results = [
        pixel_quorum.evaluate_heatmaps(cells_Bhw, network, images, **arguments),
        pixel_quorum.explain(network, images, method=lambda *_: cells_Bhw[:1], **arguments),
    ]
    for result in results:
        assert result.scores[0] == pytest.approx(expected[0].tolist(), abs=1e-4)
        assert result.curve[0].value == 1


def test_rollout_gets_the_same_scores_as_its_tokens_from_a_function():
    network = plain.build_vit()
    blocks = Rollout(smooth=False)
    options = {"grid": 4, "output": "softmax"}
    tokens = pixel_quorum.explain(network, INPUTS[0][None], method=blocks, **options).scores[0]
    tokens_11hw = torch.as_tensor(tokens).float().view(1, 1, 4, 4)
    expected = avg_pool2d(interpolate(tokens_11hw, 32, mode="bilinear"), 8).flatten().tolist()
    for method in ("rollout", lambda *_: tokens_11hw):
        result = pixel_quorum.explain(network, INPUTS[0][None], method=method, **options)
        assert result.scores[0] == pytest.approx(expected, abs=1e-5)


def test_a_metric_of_the_user_can_ask_for_another_scale(run):
    settings = ("methods=[mine.py:cam]", "metrics=[mine.py:peak]")
    assert set(read_values(run(*settings), "cam").values()) == {1}
    peaks = [float(interpolate(x[None, None], 32, mode="bilinear").max()) for x in compute_cells()]
    rows = run(*settings, "metrics.peak.heatmap_scale=raw", out="raw")
    assert sorted({*read_values(rows, "cam").values()}) == pytest.approx(sorted(peaks), rel=1e-3)
    Path("mine.py").write_text(f"{CODE}\npeak.heatmap_scale = 'raw'\n")
    assert read_values(run(*settings, out="declared"), "cam") == read_values(rows, "cam")


def test_equal_values_share_their_mean_rank():
    ranks_HW = apply_heatmap_scale(torch.tensor([[5.0, -1.0, 0.0, 0.0, 9.0]]), "rank")
    assert ranks_HW.tolist() == [[0.75, 0, 0.375, 0.375, 1]]


def test_the_shapley_estimators_agree_with_their_exact_reference(run):
    rows = run("methods=[shapley_exact,kernel_shap]", "players.grid=2", "metrics=[regions]")
    scores = {(row["method"], row["key"]): row["scores"] for row in rows}
    for key in "01":
        assert scores["shapley_exact", key] == pytest.approx(scores["kernel_shap", key], abs=1e-4)


class Ending(nn.Module):
    def __init__(self, finish):
        super().__init__()
        self.body, self.finish = build_network(), finish

    def forward(self, images):
        return self.finish(self.body(images))


def input_x_gradient(model, images, targets):
    output = model(images.requires_grad_())
    output = output["scores"] if isinstance(output, dict) else output
    return images * torch.autograd.grad(output[0, targets[0]], images)[0]


@pytest.mark.parametrize(
    ("finish", "output"),
    [
        (nn.Softmax(1), None),
        (nn.LogSoftmax(1), None),
        (lambda logits: 100 * logits.softmax(1), None),
        (lambda logits: {"scores": logits.log_softmax(1), "class": logits.argmax(1)}, None),
        (nn.Sigmoid(), "sigmoid"),
        (torch.sigmoid, "sigmoid"),
    ],
)
def test_a_function_explains_the_logit_before_a_final_activation(finish, output):
    network, image_1CHW = Ending(finish).eval(), INPUTS[0][None]
    heat_1CHW = input_x_gradient(network.body, image_1CHW.clone(), [1])
    expected = avg_pool2d(heat_1CHW.sum(1), 8).flatten().tolist()

    def logit(model, images, targets):
        result = model(images)
        return (result["scores"] if isinstance(result, dict) else result)[0, targets]

    arguments = {"grid": 4, "output": output, "metric": logit}
    result = pixel_quorum.explain(network, image_1CHW, 1, input_x_gradient, **arguments)
    assert result.scores[0] == pytest.approx(expected, abs=1e-6)
    with torch.no_grad():
        true_logit = float(network.body(image_1CHW)[0, 1])
    assert result.curve[0].value == pytest.approx(true_logit, abs=1e-5)


def test_a_part_of_the_network_lacks_the_final_softmax_too():
    exec(CODE, namespace := {})
    network = nn.Sequential(*build_network(), nn.Softmax(1)).eval()
    result = pixel_quorum.explain(network, INPUTS[0][None], method=namespace["cam"], grid=4)
    enlarged_11HW = interpolate(compute_cells()[0][None, None], 32, mode="bilinear")
    assert result.scores[0] == pytest.approx(
        avg_pool2d(enlarged_11HW, 8).flatten().tolist(), abs=1e-4
    )
    assert isinstance(network[-1], nn.Softmax)


def test_a_metric_that_may_mean_the_true_classes_is_refused(run):
    Path("mine.py").write_text("def mine(model, images, labels, heatmaps):\n    return 1.0\n")
    with pytest.raises(UsageError, match="third parameter labels"):
        run("methods=[random_0]", "metrics=[mine.py:mine]")
