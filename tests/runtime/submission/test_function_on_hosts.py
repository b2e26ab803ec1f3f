"""A function is submitted to hosts that lack its files."""

import shutil
import time

import pyarrow.parquet as pq
import pytest
import torch
from torch.nn.functional import avg_pool2d, interpolate

from tests.runtime.submission.test_audit_on_hosts import finish, start_on_laptop
from tests.support import hosted, pets

simulated_hosts = hosted.simulated_hosts


@pytest.mark.slow
def test_the_hosts_compute_with_the_submitted_code(tmp_path, simulated_hosts):
    cluster, project = simulated_hosts, tmp_path / "project"
    pets.save_pets(tmp_path / "pets", [{"name": "cat"}, {"name": "dog"}] * 4, with_boxes=False)
    torch.save(pets.network().state_dict(), tmp_path / "pets.pth")
    project.mkdir()
    (project / "cells.py").write_text("import torch\nCELLS = torch.tensor([[0.5, 4, 2, 3]])")
    (project / "mine.py").write_text(
        "def ours(model, images, targets):\n    from cells import CELLS\n    return CELLS"
    )
    cluster.start_ray(head=f"--dashboard-host={cluster.head.address}")
    cluster.laptop.wait_for_port(cluster.head.address, 8265)
    address = f"submit.address=http://{cluster.head.address}:8265"
    submit = (
        "-m",
        "pixel_quorum",
        "submit",
        "submit=ray",
        address,
        "submit.working_dir=null",
        "id=own",
    )
    command = [
        "run",
        "report=false",
        f"{tmp_path}/pets",
        *pets.SETTINGS,
        f"model.weights={tmp_path}/pets.pth",
    ]
    command += [f"methods=[{project}/mine.py:ours]", f"out={tmp_path}/run", "tracking=disabled"]
    command += [f"cluster.actors={hosted.N_WORKER_HOSTS}", "cluster.threads=1", "metrics=[regions]"]
    finish(start_on_laptop(cluster, *submit, "wait=false", "--", *command))
    shutil.rmtree(project)  # The simulated hosts share this disk.
    assert not (tmp_path / "run/code").exists()
    deadline = time.monotonic() + 600
    while "succeeded" not in finish(start_on_laptop(cluster, *submit, "action=status")):
        assert time.monotonic() < deadline
        time.sleep(10)
    heatmap = interpolate(torch.tensor([[[[0.5, 4], [2, 3]]]]), 32, mode="bilinear")
    expected = pytest.approx(avg_pool2d(heatmap, 16).flatten().tolist())
    assert pq.read_table(tmp_path / "run/results")["scores"].to_pylist() == [expected] * 16
