"""The main job works in a copy of the library from which the audit has been deleted."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pyarrow.parquet as pq
import torch

from tests.support import pets

CHECKOUT = Path(__file__).parents[2]
AUDIT_COMMANDS = ("audit", "findings", "repair")
N_IMAGES = 4
EXECUTION = ("cluster.actors=0", "tracking=disabled", "plugins=[tests]")
RUN = (
    *("run", "pets", *pets.SETTINGS, "model.weights=pets.pth", "label_check=skip", *EXECUTION),
    *("methods=[moxi_fast]", "metrics=[regions]"),
)
COMMANDS = (
    (*RUN, "out=run"),
    (*RUN, "--multirun", "masking=zero,mean", "out=sweep"),
    ("export", "out=run", "to=orders"),
    ("reevaluate", "baseline=run", "model.weights=next.pth", "out=check", *EXECUTION),
)
PROGRAM = """
import json, sys
from importlib import import_module
from importlib.util import find_spec

# An editable installation would supply the deleted modules from the checkout.
sys.meta_path = [finder for finder in sys.meta_path if "editable" not in repr(finder)]
assert find_spec("pixel_quorum.audits") is None
for name, *arguments in json.loads(sys.argv[1]):
    status = import_module(f"pixel_quorum.jobs.{name}").main.run(arguments)
    is_inconclusive = name == "reevaluate" and status == 4  # Four images cannot show a pass.
    assert status == 0 or is_inconclusive, f"{name} has ended with the status {status}."
"""


def copy_library_without_audit(folder: Path) -> None:
    package = folder / "pixel_quorum"
    shutil.copytree(CHECKOUT / "pipeline", package)
    shutil.copytree(CHECKOUT / "jobs", package / "jobs")
    shutil.copytree(CHECKOUT / "conf", package / "conf")
    shutil.rmtree(package / "audits")
    for name in AUDIT_COMMANDS:
        (package / "jobs" / f"{name}.py").unlink()
        (package / "conf" / f"{name}.yaml").unlink()


def test_run_sweep_export_and_regression_check_work_without_the_audit(tmp_path):
    copy_library_without_audit(tmp_path / "library")
    animals = [{"name": "cat"}, {"name": "dog"}] * (N_IMAGES // 2)
    pets.save_pets(tmp_path / "pets", animals, with_boxes=False)
    weights = pets.network().state_dict()
    torch.save(weights, tmp_path / "pets.pth")
    torch.save({name: 1.001 * weight for name, weight in weights.items()}, tmp_path / "next.pth")

    search_path = os.pathsep.join([str(tmp_path / "library"), str(CHECKOUT)])
    process = subprocess.run(
        [sys.executable, "-c", PROGRAM, json.dumps(COMMANDS)],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": search_path},
        capture_output=True,
        text=True,
    )

    assert process.returncode == 0, process.stdout + process.stderr
    assert pq.read_table(tmp_path / "run/results")["status"].to_pylist() == ["ok"] * 2 * N_IMAGES
    assert (tmp_path / "run/report/index.html").is_file()
    maskings = pq.read_table(tmp_path / "sweep/results")["masking"]
    assert set(maskings.to_pylist()) == {"zero", "mean"}
    assert any((tmp_path / "orders").iterdir())
    verdict = json.loads((tmp_path / "check/verdict.json").read_text())
    assert verdict["images"] == N_IMAGES
