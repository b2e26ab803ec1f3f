"""The rows of the release 71c80537 open whole, and the right ones are not computed again.

The archive holds images of `tests.support.pets`, the weights `net.pth`, and the results of
`COMMANDS` and `compare`. Only the reports, the locks and the progress were left out.
"""

import shutil
import tarfile
from pathlib import Path

import pyarrow.parquet as pq
import pytest
import torch
from filelock import FileLock
from torch import nn
from torch.utils.data import TensorDataset
from torchvision import datasets, transforms

import pixel_quorum
from tests.support import pets
from tests.support.command_lines import dispatch_inline
from tests.support.inline_workers import use_inline_workers
from tests.support.processes import ROOT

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
    "pixels": ("methods=[input_x_gradient,moxi_fast]", "judge=smdl_iclr"),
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
        out=out,
        settings=["players.grid=4", "tracking=disabled", "cluster.actors=1"],
    )


@pytest.fixture(autouse=True)
def stored_runs(monkeypatch):
    with FileLock(f"{DIRECTORY}.lock"):
        shutil.rmtree(DIRECTORY, ignore_errors=True)
        DIRECTORY.mkdir(mode=0o700)
        with tarfile.open(ROOT / "tests" / "fixtures" / "release_71c80537.tar.xz") as archive:
            archive.extractall(DIRECTORY, filter="data")
        monkeypatch.chdir(DIRECTORY)
        monkeypatch.syspath_prepend(ROOT / "tests" / "fixtures")
        yield
        monkeypatch.chdir(ROOT)
        shutil.rmtree(DIRECTORY)


def read_row_files(out):
    return {path: path.read_bytes() for path in Path(out, "results").rglob("*.parquet")}


def list_numbers(summary):
    return {
        (row["method"], row["objective"], row["masking"], column): value
        for row in summary.to_pylist()
        for column, value in row.items()
        if isinstance(value, int | float)
    }


def assert_has_numbers(summary, stored):
    before, after = list_numbers(stored), list_numbers(summary)
    assert before and len(summary) == len(stored)
    assert {key: after[key] for key in before} == pytest.approx(before, nan_ok=True)


@pytest.mark.parametrize("out", [*COMMANDS, "folder", "tensors"])
def test_stored_rows_give_every_stored_number(out):
    result = pixel_quorum.load_comparison(out, plugins=["tinypkg"])
    assert_has_numbers(result.aucs, pq.read_table(f"{out}/summary.parquet"))


@pytest.mark.parametrize("out", COMMANDS)
def test_the_same_command_computes_nothing(out, monkeypatch):
    use_inline_workers(monkeypatch)
    files, stored = read_row_files(out), pq.read_table(f"{out}/summary.parquet")
    Path(out, "summary.parquet").unlink()
    assert dispatch_inline("run", *SETUP, *COMMANDS[out], f"out={out}") == 0
    assert files and read_row_files(out) == files
    assert_has_numbers(pq.read_table(f"{out}/summary.parquet"), stored)


@pytest.mark.parametrize("out", ["folder", "tensors"])
def test_the_same_call_with_a_module_computes_nothing(out, forked_processes):
    files, stored = read_row_files(out), pq.read_table(f"{out}/summary.parquet")
    result = compare(out)
    assert files and read_row_files(out) == files
    assert_has_numbers(result.aucs, stored)
