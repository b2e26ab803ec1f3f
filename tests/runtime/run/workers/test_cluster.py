"""Actor placement, the health monitor and stop signals. Ray is mocked except in one test."""

import json
import os
import signal
import subprocess
import sys
import time
from types import SimpleNamespace
from unittest.mock import patch

import psutil
import pytest
from ray.exceptions import RayError

from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.runtime.run.errors import ClusterLostError
from pixel_quorum.runtime.run.stopping import listen_for_stop
from pixel_quorum.runtime.run.workers import actors as actors_module
from pixel_quorum.runtime.run.workers.actors import HealthMonitor, describe_actor_error
from pixel_quorum.runtime.run.workers.cluster import connect_to_ray
from pixel_quorum.runtime.run.workers.embedded_ray import (
    PREPARED_RESOURCE,
    block_stop_signals,
    kill_on_sigterm,
    kill_processes,
)
from pixel_quorum.runtime.run.workers.placement import plan_actor_layout
from tests.support.processes import ROOT
from tests.support.ray_heads import build_offline_environment


def build_settings(**overrides) -> dict:
    defaults = {"address": None, "actors": None, "threads": 2, "placement_timeout_s": 60}
    return defaults | {"gpus_per_actor": 1.0, "cpu_actors": 0} | overrides


@pytest.fixture
def set_resources(monkeypatch):
    """Return a function that mocks a cluster of equal nodes with the given resources."""
    monkeypatch.setattr(
        "pixel_quorum.runtime.run.workers.placement.read_memory_limit", lambda: None
    )

    def configure(nodes: int = 1, **node_resources: float) -> None:
        total = {name: nodes * value for name, value in node_resources.items()}
        monkeypatch.setattr(actors_module.ray, "cluster_resources", lambda: total)
        live_nodes = [{"Alive": True, "Resources": node_resources}] * nodes
        monkeypatch.setattr(actors_module.ray, "nodes", lambda: [*live_nodes, {"Alive": False}])

    return configure


def plan_groups(**overrides) -> list[tuple[int, dict]]:
    return [
        (group.actors, dict(group.resources))
        for group in plan_actor_layout(build_settings(**overrides)).groups
    ]


def test_an_onnx_file_gets_all_cores_and_no_gpu(set_resources):
    set_resources(CPU=16, GPU=4)
    layout = plan_actor_layout(
        build_settings(), model={"_target_": "pixel_quorum.models.onnx_file.OnnxFile"}
    )
    assert [(group.actors, group.demand) for group in layout.groups] == [(8, {"CPU": 2})]
    assert "ONNX" in layout.describe()


def test_gpus_per_actor_determines_the_number_of_actors(set_resources):
    set_resources(CPU=16, GPU=4)
    assert plan_groups() == [(4, {"num_gpus": 1.0, "num_cpus": 1.0})]
    assert plan_groups(gpus_per_actor=0.5) == [(8, {"num_gpus": 0.5, "num_cpus": 1.0})]
    assert plan_groups(gpus_per_actor=2.0) == [(2, {"num_gpus": 2.0, "num_cpus": 1.0})]
    both = plan_groups(cpu_actors=3, actors=2)
    assert both == [(2, {"num_gpus": 1.0, "num_cpus": 1.0}), (3, {"num_cpus": 2.0})]
    assert [group.actors for group in plan_actor_layout(build_settings(cpu_actors=3)).groups] == [
        4,
        3,
    ]


@pytest.mark.parametrize(
    ("gpus", "nodes", "expected_actors"),
    [(0.3, 1, 12), (0.4, 1, 8), (0.6, 1, 4), (0.05, 1, 80), (3.0, 1, 1), (3.0, 2, 2), (0.3, 2, 24)],
)
def test_no_actor_spans_two_gpus_or_nodes(set_resources, gpus, nodes, expected_actors):
    """The run would wait until its end for an actor that cannot be placed."""
    set_resources(nodes, CPU=6, GPU=4)
    [(actors, resources)] = plan_groups(gpus_per_actor=gpus, address="auto")
    assert actors == expected_actors
    assert expected_actors / nodes * resources["num_cpus"] <= 6
    # An external cluster may grow, so the requested number is kept.
    assert plan_groups(gpus_per_actor=gpus, address="auto", actors=99)[0][0] == 99
    if nodes == 1:
        assert plan_groups(gpus_per_actor=gpus, actors=99)[0][0] == expected_actors


def test_cpu_actors_share_the_cores(set_resources):
    set_resources(nodes=3, CPU=3)
    assert plan_groups() == [(3, {"num_cpus": 2})]
    set_resources(CPU=8)
    assert plan_groups(actors=12) == [(12, {"num_cpus": 0.6666})]
    assert plan_groups() == [(4, {"num_cpus": 2})]
    assert plan_groups(actors=16) == [(16, {"num_cpus": 0.5})]


def test_default_actors_fit_on_nodes_with_one_core(set_resources):
    settings = {"address": "auto", "threads": None}
    set_resources(nodes=3, CPU=1)
    assert plan_groups(**settings) == [(3, {"num_cpus": 1})]
    assert plan_groups(**settings, actors=1) == [(1, {"num_cpus": 1})]
    set_resources(nodes=3, CPU=1, GPU=1)
    assert plan_groups(**settings, actors=1, cpu_actors=1)[1] == (1, {"num_cpus": 1})


def test_a_gpu_that_pytorch_cannot_use_leaves_all_cores_to_the_workers(set_resources, monkeypatch):
    def fail():
        raise RuntimeError("The NVIDIA driver is too old (found version 12020). Please update it.")

    set_resources(CPU=10, GPU=1, **{PREPARED_RESOURCE: 1})
    monkeypatch.setattr("pixel_quorum.core.system.devices.choose_device", lambda: "cpu")
    monkeypatch.setattr("torch.cuda.init", fail)
    assert plan_groups() == [(5, {"num_cpus": 2})]
    assert plan_groups(actors=3) == [(3, {"num_cpus": 2})]
    line = plan_actor_layout(build_settings()).describe()
    assert line.startswith("Computing on the CPU with up to 5 workers of 2 threads.")
    assert "driver is too old (found version 12020)." in line


def test_a_usable_gpu_is_named_and_can_be_declined(set_resources, monkeypatch):
    set_resources(CPU=10, GPU=1, **{PREPARED_RESOURCE: 1})
    monkeypatch.setattr("pixel_quorum.core.system.devices.choose_device", lambda: "mps")
    assert (
        plan_actor_layout(build_settings()).describe() == "Computing on 1 GPU (mps) with 1 worker."
    )
    assert plan_groups(gpus_per_actor=0) == [(5, {"num_cpus": 2})]


@pytest.mark.parametrize(("visible", "expected"), [("2,5", "0,1"), ("", "")])
def test_amd_gpus_of_slurm_are_named_as_ray_requires(monkeypatch, visible, expected):
    seen = []
    monkeypatch.setattr(
        actors_module.ray, "init", lambda **_: seen.append(os.getenv("HIP_VISIBLE_DEVICES"))
    )
    monkeypatch.setattr(actors_module.ray, "shutdown", lambda: None)
    monkeypatch.setattr("pixel_quorum.runtime.run.workers.cluster.read_ray_token", lambda: None)
    with patch.dict(os.environ, ROCR_VISIBLE_DEVICES=visible):
        os.environ.pop("HIP_VISIBLE_DEVICES", None)
        with connect_to_ray(build_settings(address="auto")):
            assert seen == [expected]
        assert "HIP_VISIBLE_DEVICES" not in os.environ


@pytest.mark.parametrize("wrap", [RuntimeError, lambda text: RayError(f"The actor died.\n{text}")])
def test_cuda_error_is_described_by_its_cause(wrap):
    cause = "CUDA error: device-side assert triggered"
    assert describe_actor_error(wrap(f"{cause}\nTo debug it, set a variable.\n")) == cause


def test_missing_resources_fail_locally_and_are_awaited_on_a_cluster(set_resources, caplog):
    set_resources(CPU=16, GPU=1)
    with pytest.raises(UsageError, match="One actor needs 2 GPU, which is more than this machine"):
        plan_actor_layout(build_settings(gpus_per_actor=2.0))
    plan_actor_layout(build_settings(gpus_per_actor=2.0, address="auto"))  # A cluster may grow.
    assert "Waiting up to 60 s for new nodes" in caplog.text


@pytest.mark.parametrize(
    ("settings", "needed"),
    [({"gpus_per_actor": 2.0}, "2 GPU"), ({"gpus_per_actor": 0, "threads": 8}, "8 CPU")],
)
def test_an_actor_that_fits_on_no_single_node_is_reported(set_resources, caplog, settings, needed):
    set_resources(nodes=4, CPU=4, GPU=1)
    plan_groups(address="auto")
    plan_groups(address="auto", gpus_per_actor=0, threads=4)
    assert not caplog.text
    plan_groups(address="auto", **settings)
    assert f"One actor needs {needed}, which is more than any node has" in caplog.text


EMBEDDED_RAY_SCRIPT = """
import json, psutil
from pixel_quorum.runtime.run.workers.cluster import connect_to_ray
with connect_to_ray({"address": None}):
    import ray
    from ray._private.authentication.authentication_utils import is_token_auth_enabled
    ray.get(ray.remote(lambda: None).remote())
    children = psutil.Process().children(recursive=True)
    sockets = [x for process in (psutil.Process(), *children) for x in process.net_connections()]
    print(json.dumps({
        "commands": {process.pid: " ".join(process.cmdline()) for process in children},
        "hosts": [socket.laddr.ip for socket in sockets if socket.status == "LISTEN"],
        "needs_token": is_token_auth_enabled(),
    }))
"""


@pytest.mark.thorough
def test_embedded_ray_is_private_and_leaves_no_process(tmp_path):
    """The dashboard's process would query the metadata servers of cloud providers."""
    environment = os.environ | build_offline_environment(tmp_path)
    command = [sys.executable, "-c", EMBEDDED_RAY_SCRIPT]
    process = subprocess.run(command, capture_output=True, text=True, cwd=ROOT, env=environment)
    assert (process.returncode, process.stderr) == (0, "")
    report = json.loads(process.stdout)
    assert report["needs_token"]
    assert {host.removeprefix("::ffff:") for host in report["hosts"]} == {"127.0.0.1"}
    assert not any("dashboard.py" in command for command in report["commands"].values())
    statuses = {x.pid: x.info["status"] for x in psutil.process_iter(["status"])}
    assert {statuses.get(int(pid)) for pid in report["commands"]} <= {None, psutil.STATUS_ZOMBIE}


@pytest.mark.skipif(sys.platform != "linux", reason="Only Linux shows a pending signal.")
def test_only_a_sigterm_during_the_shutdown_kills_a_process_that_blocks_it():
    with block_stop_signals():
        processes = [psutil.Popen(["sleep", "600"]) for _ in range(3)]
    signalled_earlier, unsignalled, signalled = processes
    try:
        signalled_earlier.terminate()
        with kill_on_sigterm(processes):
            signalled.terminate()
            assert signalled.wait(60) == -signal.SIGKILL
        assert (signalled_earlier.poll(), unsignalled.poll()) == (None, None)
    finally:
        kill_processes(processes)


@pytest.fixture
def cluster_state(monkeypatch):
    """Mock a healthy cluster of one node, and return its state for the test to change."""
    state = SimpleNamespace(nodes=[{"NodeID": "me", "Alive": True}])
    context = SimpleNamespace(get_node_id=lambda: "me")
    monkeypatch.setattr(actors_module.ray, "get_runtime_context", lambda: context)
    monkeypatch.setattr(actors_module.ray, "nodes", lambda: state.nodes)
    monkeypatch.setattr(actors_module, "HEALTH_CHECK_INTERVAL_S", 0.01)
    return state


def wait_and_check(health: HealthMonitor) -> None:
    time.sleep(0.2)
    health.check()


def test_immediately_repeated_sigterm_counts_as_one_request(monkeypatch):
    with listen_for_stop({"cluster": {"time_limit_s": None, "grace_s": 0}}) as stop:
        for _ in range(2):
            signal.raise_signal(signal.SIGTERM)
        assert stop.reason == "SIGTERM"
        monkeypatch.setattr("pixel_quorum.runtime.run.stopping.DUPLICATE_SIGTERM_S", 0.0)
        with pytest.raises(KeyboardInterrupt):
            signal.raise_signal(signal.SIGTERM)


def test_only_the_death_of_the_drivers_node_raises_cluster_lost(cluster_state):
    health = HealthMonitor()
    cluster_state.nodes.append({"NodeID": "other", "Alive": False})
    wait_and_check(health)
    cluster_state.nodes = [{"NodeID": "me", "Alive": False}]
    message = r"^Ray has died \(the driver's own node is dead\)\. The finished rows are kept"
    with pytest.raises(ClusterLostError, match=message):
        wait_and_check(health)


def test_a_suspension_of_the_driver_is_no_silence_of_ray(cluster_state, monkeypatch):
    health = HealthMonitor()
    health.stop()  # After a suspension, the check may come before the next poll.
    later = time.monotonic() + 3600
    monkeypatch.setattr(time, "monotonic", lambda: later)
    health.check()
    for _ in range(3):
        later += 4
        health.check()
    later += 4
    with pytest.raises(ClusterLostError, match="no response for 21 s"):
        health.check()


def test_the_first_signal_ends_a_preparation_but_no_later_work():
    settings = {"cluster": {"time_limit_s": None, "grace_s": 0}}
    with (
        pytest.raises(RunError, match="stopped by SIGTERM before its work began"),
        listen_for_stop(settings) as stop,
        stop.interrupt_preparation(),
    ):
        signal.raise_signal(signal.SIGTERM)
    with listen_for_stop(settings) as stop:
        with stop.interrupt_preparation():
            pass
        signal.raise_signal(signal.SIGTERM)
        assert stop.reason == "SIGTERM"


def test_unresponsive_ray_raises_cluster_lost(cluster_state, monkeypatch):
    monkeypatch.setattr(actors_module, "CLUSTER_TIMEOUT_S", 0.1)
    monkeypatch.setattr(actors_module.ray, "nodes", lambda: time.sleep(60))
    health = HealthMonitor()
    with pytest.raises(ClusterLostError, match="no response for 0 s"):
        wait_and_check(health)


UV_DRIVER = """
from pixel_quorum.runtime.run.workers.cluster import connect_to_ray
with connect_to_ray({"address": None}):
    import os, ray
    print(ray.get(ray.remote(lambda: os.getcwd()).remote()))
"""


@pytest.mark.slow
def test_workers_stay_in_the_working_directory_under_uv_run(tmp_path):
    """Ray recognises uv by the command line of an ancestor, so a shell can stand for it."""
    (tmp_path / "pyproject.toml").write_text('[project]\nname = "study"\nversion = "1"\n')
    folder = tmp_path / "notebooks"
    folder.mkdir()
    (folder / "driver.py").write_text(UV_DRIVER)
    (folder / "run").write_text(f"'{sys.executable}' driver.py\nexit\n")
    variables = {name: value for name, value in os.environ.items() if not name.startswith("RAY_")}
    process = subprocess.run(
        ["uv", "run", "pixel-quorum"],
        executable="/bin/sh",
        cwd=folder,
        env=variables | build_offline_environment(tmp_path / "home"),
        capture_output=True,
        text=True,
        timeout=300,
    )
    assert process.stdout.strip() == str(folder), process.stderr
