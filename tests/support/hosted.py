"""Fixtures and helpers for the tests that run on several simulated hosts."""

import os
import subprocess
import sys
import time
from glob import glob
from pathlib import Path

import pytest

from tests.support import fault_runs, hosts
from tests.support.fault_runs import N_IMAGES, FaultRun, assert_same_orders
from tests.support.forks import build_forking_environment

shards = fault_runs.shards  # A fixture.
N_WORKER_HOSTS = int(os.environ.get("WORKER_HOSTS", 2))
"""The number of worker hosts. `make hosts` uses four."""


def format_gpu_overrides(seconds: float = 0.0) -> str:
    """Return the overrides for a simulated GPU model with this batch time."""
    network = "model=module model.name=faulty.gpu.StandIn label_check=skip"
    size = "+model.kwargs.side=8 model.preprocessing={input_size:[3,8,8]}"
    return f"{network} {size} +model.kwargs.seconds={seconds}"


@pytest.fixture(scope="module")
def simulated_hosts(tmp_path_factory):
    """Create the hosts without starting Ray, or skip the test if this machine cannot."""
    if reason := hosts.find_missing_requirement():
        pytest.skip(reason)
    with create_forking_hosts(tmp_path_factory.mktemp("hosts"), N_WORKER_HOSTS) as cluster:
        yield cluster


def create_forking_hosts(folder: Path, n_workers: int):
    """Return a context with hosts whose workers are forks, and log into a folder."""
    env = {
        "RAY_AUTH_MODE": "token",
        "RAY_AUTH_TOKEN": "0" * 64,
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "RAY_worker_niceness": "0",  # Otherwise the workers would wait for the other hosts' work.
        "FAULT_LOG": str(folder / "log"),
        "FAULT_GPUS": str(folder / "gpus"),
    }
    return hosts.create_hosts(folder / "of", n_workers, env | build_forking_environment())


@pytest.fixture
def cluster(simulated_hosts):
    """Return the hosts with a healthy Ray node on each."""
    simulated_hosts.start_ray()
    return simulated_hosts


@pytest.fixture(scope="module")
def reference_rows(tmp_path_factory, shards) -> dict[tuple, dict]:
    """Return the rows of a run without any fault, as the reference."""
    run = FaultRun(tmp_path_factory.mktemp("undisturbed"), shards)
    run.model = format_gpu_overrides()
    run.wait_for_exit(run.start())
    return run.read_verified_rows()


class ClusterRun(FaultRun):
    """A run on the cluster whose driver is on one of the hosts, by default the head."""

    model = f"{format_gpu_overrides(0.15)} engine.images_in_flight=6"

    def __init__(self, folder, shards, cluster: hosts.Hosts, driver: hosts.Host | None = None):
        overrides = (f"cluster.address={cluster.address}", f"cluster.actors={N_WORKER_HOSTS}")
        super().__init__(folder, shards, *overrides, **cluster.env)
        self.log = Path(cluster.env["FAULT_LOG"])
        self.log.write_text("")
        self.popen = (driver or cluster.head).popen
        self.exit_codes: list[int] = []

    def wait_for_exit(self, process: subprocess.Popen, code: int | None = 0) -> str:
        output = super().wait_for_exit(process, code)
        self.exit_codes.append(process.returncode)
        return output

    def find_busy_host(self, cluster: hosts.Hosts) -> hosts.Host:
        """Return the host that computed the last batch. A fault on an idle host tests nothing."""
        process = Path(self.env["FAULT_GPUS"]).read_text().splitlines()[-1].split()[0]
        return next(host for host in cluster.workers if process in host.list_pids())

    def wait_for_progress(self, process: subprocess.Popen) -> float:
        """Wait until three more images are started or the run ends, and return the seconds."""
        started_at, n_started = time.monotonic(), len(self.read_started_keys())
        while len(self.read_started_keys()) < n_started + 3 and process.poll() is None:
            assert time.monotonic() - started_at < 300, "The run makes no progress."
            time.sleep(0.05)
        return time.monotonic() - started_at


class ObjectStoreRun(ClusterRun):
    """A run on the cluster whose images and results are in the object store."""

    def __init__(self, folder, shards, cluster: hosts.Hosts):
        if hosts.SEAWEEDFS is None:
            pytest.skip("needs SeaweedFS, which `make hosts` installs")
        cluster.start_store()
        super().__init__(folder, shards, cluster)
        self.copy, self.out = folder / "run", f"s3://bucket/{folder.name}"
        self.shards = "s3://bucket/noise-*.tar"
        self._run_s3_statement(
            f"s.makedirs('bucket', exist_ok=True); s.put({glob(shards)}, 's3://bucket/')"
        )

    def get_local_path(self) -> Path:
        if not self.copy.exists():
            self._run_s3_statement(f"s.get({self.out!r}, {str(self.copy)!r}, recursive=True)")
        return self.copy

    def _run_s3_statement(self, statement: str) -> None:
        """Run a Python statement on the driver's host, with the S3 file system as `s`."""
        code = f"import s3fs; s = s3fs.S3FileSystem(); {statement}"
        process = self.popen([sys.executable, "-c", code], env=os.environ | self.env)
        assert process.wait(100) == 0


def assert_run_recovered(
    fault: str, run: ClusterRun, reference_rows: dict, waited_s: float, output: str
) -> None:
    """Assert that the rows equal those of an undisturbed run, and print the cost of the fault."""
    rows = run.read_verified_rows()
    assert_same_orders(rows, reference_rows)
    print(
        f"| {fault} | {3 * N_IMAGES} rows expected, {len(rows)} stored, none twice "
        f"| {run.count_repeated_images()} images repeated "
        f"| continued after {waited_s:.0f} s | exit status {run.exit_codes} "
        f"| {output.strip().splitlines()[-1]} |"
    )
