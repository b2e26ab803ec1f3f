"""The rows of the release 71c80537 open whole, and the right ones are not computed again.

The archive holds images of `tests.support.pets`, the weights `net.pth`, and the results of
`COMMANDS` and `compare`. Only the reports, the locks and the progress were left out.
"""

from pathlib import Path

import pyarrow.parquet as pq
import pytest
import torch
from torch import nn
from torch.utils.data import TensorDataset
from torchvision import datasets, transforms

import pixel_quorum
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.processes import ROOT
from tests.support.releases import (
    assert_has_numbers,
    read_row_files,
    unpack_release_with_old_intervals,
)

pytestmark = pytest.mark.thorough
DIRECTORY = Path("/tmp/pixel-quorum-71c80537")
"""Where the rows were made. The absolute path of a saved module is part of their fingerprints."""
SETUP = ("few/", *pets.SETTINGS, "model.weights=pets.pth", "players.grid=4")
COMMANDS = {
    "plugin": (
        *("methods=[in_order,certainty]", "masking=grey", "plugins=[tests,tinypkg]"),
        f"hydra.searchpath=[file://{DIRECTORY}/tinypkg/conf]",
    ),
    "pairs": ("methods=[banzhaf_pairs,random_0]",),
    # The stored heatmaps of these small images have their full resolution.
    "pixels": ("methods=[input_x_gradient,moxi_fast]", "metrics=[smdl_iclr]"),
    "sweep": ("-m", "masking=zero,blur", "methods=[moxi_fast,lrp,libragrad]"),
}
TRANSFORM = transforms.Compose(
    [transforms.Resize((32, 32)), transforms.ToTensor(), transforms.Normalize([0.5] * 3, [0.5] * 3)]
)


def build_network() -> nn.Module:
    features = (nn.Conv2d(3, 8, 4, 4), nn.BatchNorm2d(8), nn.ReLU(), nn.AdaptiveAvgPool2d(2))
    return nn.Sequential(*features, nn.Flatten(), nn.Linear(32, 2)).eval()


def compare(out: str):
    """Pass a module with the `folder` of images, or with their normalised `tensors`."""
    network = build_network()
    network.load_state_dict(torch.load("net.pth"))
    data, transform = "few/", TRANSFORM
    if out == "tensors":
        images, labels = zip(*datasets.ImageFolder("few", TRANSFORM), strict=True)
        data, transform = TensorDataset(torch.stack(images), torch.tensor(labels)), None
    return pixel_quorum.compare_methods(
        network,
        data,
        transform=transform,
        methods=["moxi_fast", "saliency", "random_0"],
        metrics="regions",
        out=out,
        settings=["players.grid=4", "tracking=disabled", "cluster.actors=0"],
    )


@pytest.fixture(autouse=True)
def stored_runs(monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "tests" / "fixtures")
    with unpack_release_with_old_intervals("71c80537"):
        yield


@pytest.mark.parametrize("out", [*COMMANDS, "folder", "tensors"])
def test_stored_rows_give_every_stored_number(out):
    result = pixel_quorum.load_comparison(out, plugins=["tinypkg"])
    assert_has_numbers(result.aucs, pq.read_table(f"{out}/summary.parquet"))


@pytest.mark.parametrize("out", COMMANDS)
def test_the_same_command_computes_nothing(out):
    files, stored = read_row_files(out), pq.read_table(f"{out}/summary.parquet")
    Path(out, "summary.parquet").unlink()
    for preset in Path("tinypkg/conf").rglob("*.yaml"):  # The changelog asks for this step.
        preset.write_text(preset.read_text().replace("pipeline.", "pixel_quorum.attribution."))
    assert run_job_inline("run", *SETUP, *COMMANDS[out], f"out={out}") == 0
    assert files and read_row_files(out) == files
    assert_has_numbers(pq.read_table(f"{out}/summary.parquet"), stored)


@pytest.mark.parametrize("out", ["folder", "tensors"])
def test_the_same_call_with_a_module_keeps_the_rows_and_gives_their_numbers(out):
    files, stored = read_row_files(out), pq.read_table(f"{out}/summary.parquet")
    result = compare(out)
    assert files and read_row_files(out).items() >= files.items()
    means = [
        table.sort_by([("method", "ascending"), ("objective", "ascending")])[
            "auc_probability"
        ].to_pylist()
        for table in (result.aucs, stored)
    ]
    assert means[0] == pytest.approx(means[1], abs=1e-4)
