"""Runs on several hosts: what tests of these share."""

import os
import subprocess
import sys
import time
from glob import glob
from pathlib import Path

import pytest

from tests.run import test_faults
from tests.run.test_faults import IMAGES, Run, same
from tests.support import hosts
from tests.support.forked_workers import forked_workers

shards = test_faults.shards  # a fixture
WORKERS = int(os.environ.get("WORKER_HOSTS", 2))
"""`make hosts` has four."""


def gpu(seconds: float = 0.0, side: int = 8) -> str:
    """A network of so many pixels that takes so long for a batch, in a GPU's place."""
    network = "model=module model.name=faulty.gpu.StandIn"
    size = f"+model.kwargs.side={side} model.preprocessing={{input_size:[3,{side},{side}]}}"
    return f"{network} {size} +model.kwargs.seconds={seconds}"


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    if lacks := hosts.lacking():
        pytest.skip(lacks)
    folder = tmp_path_factory.mktemp("hosts")
    env = {
        "RAY_AUTH_MODE": "token",
        "RAY_AUTH_TOKEN": "0" * 64,
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "RAY_worker_niceness": "0",  # or they wait for all that other hosts do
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
    """All hosts are well."""
    made.begin()
    return made


@pytest.fixture(scope="module")
def undisturbed(tmp_path_factory, shards) -> dict[tuple, dict]:
    run = Run(tmp_path_factory.mktemp("undisturbed"), shards)
    run.model = gpu()
    run.end(run.start())
    return run.whole()


class Driven(Run):
    """A run on the cluster, driven by one of its hosts."""

    model = f"{gpu(0.15)} engine.images_in_flight=6"

    def __init__(self, folder, shards, cluster: hosts.Hosts, driver: hosts.Host | None = None):
        more = (f"cluster.address={cluster.address}", f"cluster.actors={WORKERS}")
        super().__init__(folder, shards, *more, **cluster.env)
        self.log = Path(cluster.env["FAULT_LOG"])
        self.log.write_text("")
        self.popen = (driver or cluster.head).popen
        self.ended: list[int] = []

    def end(self, process: subprocess.Popen, code: int | None = 0) -> str:
        said = super().end(process, code)
        self.ended.append(process.returncode)
        return said

    def at_work(self, cluster: hosts.Hosts) -> hosts.Host:
        """The host that has computed the last batch: a fault of an idle one would show nothing."""
        process = Path(self.env["FAULT_GPUS"]).read_text().splitlines()[-1].split()[0]
        return next(host for host in cluster.workers if process in host.processes())

    def goes_on(self, process: subprocess.Popen) -> float:
        """Seconds until three more images are begun, or it ends."""
        since, before = time.monotonic(), len(self.begun())
        while len(self.begun()) < before + 3 and process.poll() is None:
            assert time.monotonic() - since < 300, "nothing happens"
            time.sleep(0.05)
        return time.monotonic() - since


class Stored(Driven):
    """One whose images and results are in the object store."""

    def __init__(self, folder, shards, cluster: hosts.Hosts):
        if hosts.STORE is None:
            pytest.skip("needs SeaweedFS, which `make hosts` installs")
        cluster.open()
        super().__init__(folder, shards, cluster)
        self.copy, self.out = folder / "run", f"s3://bucket/{folder.name}"
        self.shards = "s3://bucket/noise-*.tar"
        self._do(f"s.makedirs('bucket', exist_ok=True); s.put({glob(shards)}, 's3://bucket/')")

    def place(self) -> Path:
        if not self.copy.exists():
            self._do(f"s.get({self.out!r}, {str(self.copy)!r}, recursive=True)")
        return self.copy

    def _do(self, what: str) -> None:
        code = f"import s3fs; s = s3fs.S3FileSystem(); {what}"
        process = self.popen([sys.executable, "-c", code], env=os.environ | self.env)
        assert process.wait(100) == 0


def unharmed(fault: str, run: Driven, undisturbed: dict, goes_on: float, said: str) -> None:
    """Every row is there once, as without the fault; a line says what that has cost."""
    rows = run.whole()
    same(rows, undisturbed)
    print(
        f"| {fault} | {3 * IMAGES} rows expected, {len(rows)} there, none twice "
        f"| {run.again()} images again | went on after {goes_on:.0f} s | exit status {run.ended} "
        f"| {said.strip().splitlines()[-1]} |"
    )
