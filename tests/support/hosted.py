"""Fixtures and helpers for the tests that run on several simulated hosts."""

import os
import subprocess
import sys
import time
from glob import glob
from pathlib import Path

import pytest

from tests.support import fault_runs, hosts
from tests.support.fault_runs import IMAGES, Run, same
from tests.support.forked_workers import forked_workers

shards = fault_runs.shards  # A fixture.
WORKERS = int(os.environ.get("WORKER_HOSTS", 2))
"""The number of worker hosts. `make hosts` uses four."""


def gpu(seconds: float = 0.0, side: int = 8) -> str:
    """Return the overrides for a simulated GPU model with this batch time and input size."""
    network = "model=module model.name=faulty.gpu.StandIn"
    size = f"+model.kwargs.side={side} model.preprocessing={{input_size:[3,{side},{side}]}}"
    return f"{network} {size} +model.kwargs.seconds={seconds}"


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    """Create the hosts without starting Ray, or skip the test if this machine cannot."""
    if reason := hosts.find_missing_requirement():
        pytest.skip(reason)
    folder = tmp_path_factory.mktemp("hosts")
    env = {
        "RAY_AUTH_MODE": "token",
        "RAY_AUTH_TOKEN": "0" * 64,
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "RAY_worker_niceness": "0",  # Otherwise the workers would wait for the other hosts' work.
        "FAULT_LOG": str(folder / "log"),
        "FAULT_GPUS": str(folder / "gpus"),
    }
    with (
        forked_workers(f"{hosts.ROOT}/tests/fixtures", str(hosts.ROOT)) as forked,
        hosts.hosts(folder / "of", WORKERS, env | forked) as cluster,
    ):
        yield cluster


@pytest.fixture
def cluster(made):
    """Return the hosts with a healthy Ray node on each."""
    made.begin()
    return made


@pytest.fixture(scope="module")
def undisturbed(tmp_path_factory, shards) -> dict[tuple, dict]:
    """Return the rows of a run without any fault, as the reference."""
    run = Run(tmp_path_factory.mktemp("undisturbed"), shards)
    run.model = gpu()
    run.end(run.start())
    return run.whole()


class Driven(Run):
    """A run on the cluster whose driver is on one of the hosts, by default the head."""

    model = f"{gpu(0.15)} engine.images_in_flight=6"

    def __init__(self, folder, shards, cluster: hosts.Hosts, driver: hosts.Host | None = None):
        more = (f"cluster.address={cluster.address}", f"cluster.actors={WORKERS}")
        super().__init__(folder, shards, *more, **cluster.env)
        self.log = Path(cluster.env["FAULT_LOG"])
        self.log.write_text("")
        self.popen = (driver or cluster.head).popen
        self.ended: list[int] = []

    def end(self, process: subprocess.Popen, code: int | None = 0) -> str:
        output = super().end(process, code)
        self.ended.append(process.returncode)
        return output

    def at_work(self, cluster: hosts.Hosts) -> hosts.Host:
        """Return the host that computed the last batch. A fault on an idle host tests nothing."""
        process = Path(self.env["FAULT_GPUS"]).read_text().splitlines()[-1].split()[0]
        return next(host for host in cluster.workers if process in host.processes())

    def goes_on(self, process: subprocess.Popen) -> float:
        """Wait until three more images are started or the run ends, and return the seconds."""
        since, before = time.monotonic(), len(self.begun())
        while len(self.begun()) < before + 3 and process.poll() is None:
            assert time.monotonic() - since < 300, "The run makes no progress."
            time.sleep(0.05)
        return time.monotonic() - since


class Stored(Driven):
    """A run on the cluster whose images and results are in the object store."""

    def __init__(self, folder, shards, cluster: hosts.Hosts):
        if hosts.STORE is None:
            pytest.skip("needs SeaweedFS, which `make hosts` installs")
        cluster.open()
        super().__init__(folder, shards, cluster)
        self.copy, self.out = folder / "run", f"s3://bucket/{folder.name}"
        self.shards = "s3://bucket/noise-*.tar"
        self._do(f"s.makedirs('bucket', exist_ok=True); s.put({glob(shards)}, 's3://bucket/')")

    def get_local_path(self) -> Path:
        if not self.copy.exists():
            self._do(f"s.get({self.out!r}, {str(self.copy)!r}, recursive=True)")
        return self.copy

    def _do(self, statement: str) -> None:
        """Run a Python statement on the driver's host, with the S3 file system as `s`."""
        code = f"import s3fs; s = s3fs.S3FileSystem(); {statement}"
        process = self.popen([sys.executable, "-c", code], env=os.environ | self.env)
        assert process.wait(100) == 0


def unharmed(fault: str, run: Driven, undisturbed: dict, goes_on: float, output: str) -> None:
    """Assert that the rows equal those of an undisturbed run, and print the cost of the fault."""
    rows = run.whole()
    same(rows, undisturbed)
    print(
        f"| {fault} | {3 * IMAGES} rows expected, {len(rows)} there, none twice "
        f"| {run.again()} images again | went on after {goes_on:.0f} s | exit status {run.ended} "
        f"| {output.strip().splitlines()[-1]} |"
    )
