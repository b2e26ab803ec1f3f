"""Re-evaluate a small network end to end, with the same weights and with changed weights."""

import json
import sys

import numpy as np
import pyarrow.parquet as pq
import pytest
import safetensors.torch
import timm
import torch
from PIL import Image

from pixel_quorum.curves.build import build
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.engine import Engine
from pixel_quorum.jobs import run as main_job
from pixel_quorum.studies.base.work import build_provenance
from tests.support.commands import run_job_inline
from tests.support.files import encode, write_tar
from tests.support.processes import run_job
from tests.support.synthetic import write_parts

N_IMAGES = 12


@pytest.fixture(scope="module")
def workspace(tmp_path_factory):
    """Return a directory with original and noisy weights, and a run over twelve images."""
    directory = tmp_path_factory.mktemp("pinned")
    rng = np.random.default_rng(0)
    images = rng.integers(0, 255, (N_IMAGES, 12, 12, 3), dtype=np.uint8)
    members = {f"{i:02}.png": encode(Image.fromarray(images[i]), "PNG") for i in range(N_IMAGES)}
    shards = write_tar(directory / "s.tar", members)
    torch.manual_seed(0)
    state = timm.create_model("test_efficientnet", num_classes=10).state_dict()
    noisy = {
        k: v + 0.5 * v.std() * torch.randn_like(v) if v.is_floating_point() and v.ndim > 1 else v
        for k, v in state.items()
    }
    for name, tensors in (("v1", state), ("v2", noisy)):
        safetensors.torch.save_file(tensors, directory / f"{name}.safetensors")
    settings = main_job.main.settings(
        [
            *("model=timm", "model.name=test_efficientnet", "+model.kwargs.num_classes=10"),
            *(f"model.weights={directory}/v1.safetensors", "model.label=v1"),
            *("+model.preprocessing.input_size=[3,64,64]", "dataset.name=toy"),
            *("model.preprocessing=release", "model.output=softmax"),
            *(f"dataset.shards={shards}", "players.grid=2", "tracking=disabled"),
            *("methods=[saliency,random_0]", "metrics=[regions]", f"out={directory}/v1"),
        ]
    )
    work = build(settings)
    prepared_images = [work.prepare_image(ref, work.expected_rows, {}) for ref in work.data.index()]
    tasks = [work.compute_rows(image, work.expected_rows, {}) for image in prepared_images]
    rows = [row for image_rows in Engine(work.model).run(tasks, in_flight=4) for row in image_rows]
    write_parts(directory / "v1", (rows, build_provenance(settings, work)))
    return directory


def run_reevaluate(directory, *overrides, out="v1"):
    """Run the command in this process, and return its exit status."""
    arguments = [
        f"out={directory}/{out}",
        "baseline=main",
        f"baselines={directory}/names",
    ]
    return run_job_inline("reevaluate", *arguments, *overrides)


@pytest.mark.thorough
def test_unchanged_checkpoint_passes_without_computing(workspace, capsys):
    assert run_reevaluate(workspace, "promote=true") == 0
    pointer = json.loads((workspace / "names" / "main.json").read_text())
    assert (pointer["run"], pointer["images"]) == (str(workspace / "v1"), N_IMAGES)
    assert run_reevaluate(workspace) == 0
    output = capsys.readouterr().out
    assert "nothing to compute" in output and "pass: v1" in output
    ray = sys.modules.get("ray")
    assert ray is None or not ray.is_initialized()
    verdict = json.loads((workspace / "v1" / "verdict.json").read_text())
    assert verdict["verdict"] == "pass" and verdict["changed_most"] == []
    assert {quantity["word"] for quantity in verdict["quantities"]} == {"pass"}
    assert (
        run_reevaluate(workspace) == 0 and len(list((workspace / "v1" / "history").iterdir())) == 1
    )


@pytest.mark.thorough
def test_changed_weights_are_a_regression_until_promoted(workspace, capsys, shared_ray):
    assert run_reevaluate(workspace, "promote=true") == 0
    names, out = workspace / "names", workspace / "nightly"
    weights = [f"model.weights={workspace}/v2.safetensors", "model.label=v2"]
    process = run_job(
        *("reevaluate", f"out={out}", "baseline=main", f"baselines={names}"),
        *(*weights, "tolerance.auc=0.0001", "tolerance.orders=0.01", "tracking=disabled"),
        *("stop_early=false", "cluster.actors=1", shared_ray),
        check=False,
    )
    assert process.returncode == 3, process.stdout + process.stderr
    assert "regression: v2" in process.stdout and "changed most: s.tar/" in process.stdout
    verdict = json.loads((out / "verdict.json").read_text())
    page = (out / "report" / "reevaluation.html").read_text()
    for image_name in verdict["changed_most"][:3]:
        assert f"<h3>{image_name.partition('/')[2]}: " in page
    assert "now: Saliency" in page and "baseline: Saliency" in page
    rows = pq.read_table(out / "drift.parquet")
    assert set(rows["against_model"].to_pylist()) == {"v1"}
    assert len(rows) == 4 * N_IMAGES  # two methods, two objectives
    measured = {
        (quantity["kind"], quantity["subject"]): quantity for quantity in verdict["quantities"]
    }
    assert {subject for _, subject in measured} == {"", "saliency, insertion", "saliency, deletion"}

    # A tolerance near the size of the change is inconclusive, so more images are suggested.
    worst_auc = max(
        (quantity for quantity in measured.values() if quantity["kind"] == "auc"),
        key=lambda quantity: quantity["mean"],
    )
    tolerance = (worst_auc["mean"] + worst_auc["high"]) / 2
    borderline_overrides = [
        *weights,
        f"tolerance.auc={tolerance}",
        "tolerance.orders=null",
        "tolerance.flips=null",
    ]
    capsys.readouterr()
    assert tolerance > 0 and run_reevaluate(workspace, *borderline_overrides, out="nightly") == 4
    output = capsys.readouterr().out
    assert "nothing to compute" in output and "more images are needed, so promote" in output
    verdict = json.loads((out / "verdict.json").read_text())
    assert verdict["verdict"] == "inconclusive" and verdict["needed"] > N_IMAGES
    assert run_reevaluate(workspace, *borderline_overrides, "strict=false", out="nightly") == 0

    # After the promotion, the new checkpoint is the baseline.
    with pytest.raises(UsageError, match="add accept=inconclusive"):
        run_reevaluate(workspace, "promote=true", out="nightly")
    assert run_reevaluate(workspace, "promote=true", "accept=inconclusive", out="nightly") == 0
    assert json.loads((names / "main.json").read_text())["model"] == "v2"
    assert run_reevaluate(workspace, out="nightly") == 0
