"""What the release 3525cdf3 has stored under Python 3.11 opens whole, and is not recomputed.

The archive holds the inputs of d8debf47's archive, and the results of the commands in `write_runs`.
"""

import subprocess
import sys
from pathlib import Path

import pyarrow.parquet as pq
import pytest
import torch

import pixel_quorum
from pixel_quorum.errors import UsageError
from tests.migrations.test_release_448260c6 import (
    AUDIT,
    DATA,
    NETWORK,
    REEVALUATE,
)
from tests.support import pets
from tests.support.commands import DEFAULT_METRICS, run_job_inline
from tests.support.processes import ROOT
from tests.support.releases import (
    assert_audit_is_repeated_unchanged,
    assert_check_is_repeated_unchanged,
    assert_has_numbers,
    assert_opens_with_stored_numbers,
    read_quantities,
    read_row_files,
    unpack_release_with_old_intervals,
)

pytestmark = pytest.mark.usefixtures("one_thread")
DEFAULT_METHODS = "moxi_fast,gradcam,random_0"
TARS = ("tars/pets-*.tar", "label_check=skip", *pets.SETTINGS, "model.weights=pets.pth")
COMMANDS = {
    "default": (
        *(*NETWORK, DEFAULT_METRICS, "dataset.limit=9"),
        f"methods=[{DEFAULT_METHODS},mine.py:ours]",
    ),
    "tars_sample": (*TARS, "methods=[saliency,random_0]", "dataset.per_class=3", "dataset.seed=5"),
    "sweep": (
        *("-m", *NETWORK, "methods=[moxi_fast,saliency]"),
        *("masking=zero,blur", "dataset.limit=5"),
    ),
}
CHECK = (*REEVALUATE, "baseline=main", "out=nights", "model.weights=pets.pth")
TORCHSCRIPT = (*DATA, "model=pets.pt", pets.SETTINGS[2], "methods=[moxi_fast,saliency]")
SCRIPT = """
import torch
from torch import nn
from torchvision.transforms import Compose, Normalize, ToTensor

import pixel_quorum
from tests.support import pets


class Wrapper(nn.Module):
    def __init__(self):
        super().__init__()
        self.body = pets.network()

    def forward(self, images):
        return self.body(images)


def spread(model, images, targets):
    return torch.stack([image.std(0) for image in images])


network = Wrapper()
network.body.load_state_dict(torch.load("pets.pth"))
torch.save(network.state_dict(), "wrapper.pth")
pixel_quorum.compare_methods(
    network,
    "pets",
    methods=[spread, "saliency"],
    metrics=["regions"],
    transform=Compose([ToTensor(), Normalize([0.5] * 3, [0.5] * 3)]),
    class_names=["cat", "dog"],
    workers=0,
    settings=["players.grid=4", "label_check=skip", "tracking=disabled"],
    out="objects",
)
"""
"""The run directory holds the bytecode of its function and of its network's class."""


def run_script():
    Path("script.py").write_text(f"import sys\nsys.path.append({str(ROOT)!r})\n{SCRIPT}")
    subprocess.run([sys.executable, "script.py"], check=True)
    Path("script.py").unlink()


def write_runs():
    """Make the archive's directories, which needs the PyTorch of that release."""
    network = pets.network()
    network.load_state_dict(torch.load("pets.pth"))
    torch.jit.script(network).save("pets.pt")
    run_script()
    for command in (
        ("pack", "images=pets", "source=image_folder", "dataset.name=pets", "out=tars"),
        *(("run", *COMMANDS[out], f"out={out}") for out in COMMANDS),
        ("run", *TORCHSCRIPT, "out=torchscript"),
        ("reevaluate", "promote=true", "baseline=main", "out=default"),
        ("reevaluate", "promote=true", "baseline=objects", "out=objects"),
        CHECK,
        AUDIT,
    ):
        assert run_job_inline(*command) == 0


@pytest.fixture(autouse=True)
def stored_runs(without_report):
    with unpack_release_with_old_intervals("3525cdf3"):
        yield


@pytest.mark.parametrize("out", [*COMMANDS, "torchscript"])
def test_the_rows_give_the_stored_numbers_without_a_change_to_any_file(out):
    assert_opens_with_stored_numbers(out)


@pytest.mark.parametrize("out", COMMANDS)
def test_the_same_command_computes_nothing_and_gives_the_same_means(out):
    files, summary = read_row_files(out), pq.read_table(f"{out}/summary.parquet")
    assert files
    assert run_job_inline("run", *COMMANDS[out], f"out={out}") == 0
    assert read_row_files(out) == files
    assert_has_numbers(pixel_quorum.load_comparison(out).aucs, summary)


@pytest.mark.parametrize("is_deleted_first", [True, False])
def test_a_sample_keeps_its_images_when_another_file_goes_and_the_limit_grows(is_deleted_first):
    def list_keys():
        return set(pq.read_table("sweep/results")["key"].to_pylist())

    files, keys = read_row_files("sweep"), list_keys()
    command = ("run", *NETWORK, "methods=[saliency]", "out=sweep")
    if not is_deleted_first:
        assert run_job_inline(*command, "dataset.limit=5") == 0
    images = sorted(Path("pets").glob("*/*"))
    next(x for x in images if f"{x.parent.name}/{x.stem}" not in keys).unlink()
    for limit in (5, 3):
        assert run_job_inline(*command, f"dataset.limit={limit}") == 0
        assert read_row_files("sweep") == files
    assert run_job_inline(*command, "dataset.limit=8") == 0
    assert len(list_keys()) == 8


@pytest.mark.slow
def test_the_rows_of_python_objects_open_and_the_same_script_computes_nothing():
    files, stored = read_row_files("objects"), pq.read_table("objects/summary.parquet")
    means = pixel_quorum.load_comparison("objects").aucs["auc_probability"]
    assert means.to_pylist() == pytest.approx(stored["auc_probability"].to_pylist())
    run_script()
    assert files and read_row_files("objects") == files


@pytest.mark.slow
def test_a_baseline_of_python_objects_says_how_to_renew_it():
    check = (*REEVALUATE, "baseline=objects", "out=new", "model.weights=wrapper.pth")
    with pytest.raises(UsageError, match=r"saved by Python 3\.11.*promote"):
        run_job_inline(*check)
    run_script()
    assert run_job_inline("reevaluate", "promote=true", "baseline=objects", "out=objects") == 0
    assert run_job_inline(*check) == 0


@pytest.mark.parametrize(
    "model",
    [["model=pets.pt"], ["model=program", "model.name=pets.pt"], ["model.weights=pets.pt"]],
)
def test_a_torchscript_file_is_refused_with_lines_that_export_its_network(model):
    with pytest.raises(UsageError, match="TorchScript file") as refusal:
        run_job_inline("run", *DATA, *model, "out=new")
    lines = str(refusal.value).splitlines()
    network = pets.network()
    exec("\n".join(map(str.strip, lines[1:6])).replace("224", "32"), {"network": network})
    assert "Then give model=pets.pt2." in lines[6]
    images = torch.rand(3, 3, 32, 32)
    torch.testing.assert_close(torch.export.load("pets.pt2").module()(images), network(images))


def test_the_stored_night_keeps_its_rows_and_its_quantities():
    assert_check_is_repeated_unchanged(CHECK, "nights")


def test_the_baseline_passes_a_new_night_with_its_own_checkpoint():
    assert run_job_inline(*REEVALUATE, "baseline=main", "out=new", "model.weights=pets.pth") == 0
    assert read_quantities("new").keys() == read_quantities("nights").keys()


def test_the_same_audit_keeps_its_rows_and_its_verdict():
    assert_audit_is_repeated_unchanged(AUDIT)
