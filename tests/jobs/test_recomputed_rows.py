"""A plain loop gives each curve from its row, the image, the model and the stored settings."""

import io
from contextlib import chdir
from importlib import import_module
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest
import torch
from PIL import Image
from torch import nn

from pixel_quorum import explain
from pixel_quorum.attribution.metrics.protocol import MetricTraits
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.runtime.config import CONF_DIR
from pixel_quorum.runtime.config.composition import load_preset
from tests.inference.masking.test_imputation import solve_directly
from tests.support.commands import run_job_inline

pytestmark = pytest.mark.usefixtures("one_thread")
SIDE, GRID = 60, 3  # Rows store a reduced copy of such a heatmap.
CODE = "def sharp(model, images, targets):\n    return (images.mean(1) + 1) ** 12\n"
SETTINGS = (
    *("photos", "model=module", f"model.name={__name__}.build_network", "model.weights=net.pth"),
    f"model.preprocessing={{input_size:[3,{SIDE},{SIDE}],mean:[0.5,0.5,0.5],std:[0.5,0.5,0.5]}}",
    *("model.preprocessing.crop_pct=1.0", f"players.grid={GRID}", "label_check=skip"),
    *("methods=[mine.py:sharp,moxi_insertion]", "methods.moxi_insertion.stop=budget"),
    *("methods.moxi_insertion.budget=5", "dataset.limit=1", "report=false"),
)


def has_curve(preset):
    module, _, name = load_preset("metrics", preset)["_target_"].rpartition(".")
    return MetricTraits(getattr(import_module(module), name)).has_curve


METRICS = sorted(filter(has_curve, (path.stem for path in (CONF_DIR / "metrics").glob("*.yaml"))))


def build_network():
    torch.manual_seed(0)
    network = nn.Sequential(nn.Conv2d(3, 4, 6, 6), nn.Tanh(), nn.Flatten(), nn.Linear(400, 3))
    network[-1].weight.data *= 5
    return network.eval()


def run(*arguments):
    assert run_job_inline("run", *SETTINGS, *arguments) == 0


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    folder = tmp_path_factory.mktemp("recomputed")
    tiles = np.random.default_rng(0).integers(0, 256, (20, 20, 3), np.uint8)
    for label in "012":  # A run takes one of these copies.
        (folder / "photos" / label).mkdir(parents=True)
        Image.fromarray(tiles).resize((SIDE, SIDE)).save(folder / "photos" / label / "0.png")
    (folder / "mine.py").write_text(CODE)
    torch.save(build_network().state_dict(), folder / "net.pth")
    return folder


@pytest.fixture(autouse=True)
def in_project(project):
    with chdir(project):
        yield


def load_image():
    return torch.tensor(np.array(Image.open("photos/0/0.png"))).permute(2, 0, 1) / 127.5 - 1


def hide(image_CHW, hidden_HW, masking):
    if masking != "linear_imputation":
        return torch.where(torch.tensor(hidden_HW), {"zero": 0, "black": -1}[masking], image_CHW)
    filled_CHW = 0 * image_CHW if hidden_HW.all() else image_CHW
    if 0 < hidden_HW.mean() < 1:
        filled_CHW = solve_directly(image_CHW, torch.tensor(hidden_HW)).float()
    noise_CHW = 0.02 * torch.randn(image_CHW.shape, generator=torch.Generator().manual_seed(0))
    return filled_CHW + torch.tensor(hidden_HW) * noise_CHW


def read_steps(row, metric):
    """Return the step at which the curve takes each pixel, as docs/columns.yaml describes it."""
    if row["pixel_steps"]:
        return np.array(Image.open(io.BytesIO(row["pixel_steps"])))
    order = row["order"]
    is_monotonicity = row["measure"] == "monotonicity" and row["objective"] == "insertion"
    if metric.get("first") == "least" or is_monotonicity:
        order = [player for player in range(GRID**2) if player not in order] + order[::-1]
    step_N = np.full(GRID**2, len(order))
    step_N[order] = range(len(order))
    return np.kron(step_N.reshape(GRID, GRID), np.ones((SIDE // GRID,) * 2, int))


@torch.no_grad()
def assert_rows_give_their_curves(out):
    network, image_CHW = build_network(), load_image()
    rows = pq.read_table(f"{out}/results").to_pylist()
    settings = RunDir(out, CURVES).index_stored_settings()
    for row in rows:
        assert row["status"] == "ok", row["error"]
        step_HW = read_steps(row, settings[row["fingerprint"]].metric)
        taken = [step_HW < n_steps for n_steps in range(step_HW.max() + 2)]
        if row["stride"]:
            taken = [x for x in taken if np.isclose(x.mean(), row["fraction"]).any()]
        hidden = taken if row["objective"] == "deletion" else [~x for x in taken]
        images_GCHW = torch.stack([hide(image_CHW, x, row["curve_masking"]) for x in hidden])
        expected_G = network(images_GCHW).softmax(1)[:, row["target"]]
        assert row["fraction"] == pytest.approx([x.mean() for x in taken]), row["judge"]
        assert row["probability"] == pytest.approx(expected_G.tolist(), abs=2e-3), row["judge"]
    return rows


@pytest.mark.slow
def test_every_metric_with_a_curve_stores_what_the_curve_has_followed():
    fills = ("metrics.rise.insertion_masking=zero", "metrics.rise_authors.insertion_masking=black")
    run(f"metrics=[{','.join(METRICS)}]", *fills, "out=all")
    rows = assert_rows_give_their_curves("all")
    assert len({row["judge"] for row in rows}) == len(METRICS) > 10
    assert {row["method"] for row in rows if row["method_order"]} == {"sharp"}


def test_reversed_and_sampled_curves_store_what_they_have_followed():
    ranks = ("metrics.regions_least.pooling=rank", "curve_points=3")
    run("metrics=[regions_least,smdl_iclr,srg]", *ranks, "out=sampled")
    assert any(x["stride"] and x["method_order"] for x in assert_rows_give_their_curves("sampled"))


def test_other_metrics_and_exports_get_the_own_order_of_the_method():
    heatmap_HW = (load_image().mean(0) + 1) ** 12
    means_N = nn.functional.adaptive_avg_pool2d(heatmap_HW[None], GRID).flatten()
    own_order = means_N.argsort(descending=True).tolist()

    run("metrics=[imputed]", "out=reused")
    assert run_job_inline("export", "out=reused", "what=order", "only=[sharp]", "to=maps") == 0
    (path,) = Path("maps").rglob("*.npy")
    assert np.load(path)[:: SIDE // GRID, :: SIDE // GRID].ravel().argsort().tolist() == own_order

    run("metrics=[regions]", "out=reused")
    rows = [x for x in pq.read_table("reused/results").to_pylist() if x["method"] == "sharp"]
    assert len(rows) == 4 and len({row["seconds"] for row in rows}) == 1  # The method ran once.
    for row in rows:
        if row["judge"] == "regions":
            assert (row["order"], row["method_order"]) == (own_order, None)
        else:
            assert row["order"] != row["method_order"] == own_order


def test_python_has_the_order_of_the_method_and_that_of_the_curve():
    heatmap_HW = torch.zeros(SIDE, SIDE)
    heatmap_HW[0, 0], heatmap_HW[-20:, -20:] = 1000, 1
    result = explain(
        build_network(),
        Image.open("photos/0/0.png"),
        output="softmax",
        method=lambda model, images, targets: heatmap_HW[None],
        grid=GRID,
        metric="imputed",
        transform=lambda _: load_image(),
    )
    assert (result.order[0][:2], result.curve[0].order[:2]) == ([0, 8], [8, 0])
    assert "patch" not in repr(result)  # The curve does not show how many of `order` suffice.
