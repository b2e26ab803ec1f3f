"""Simulate several hosts on one machine, as network namespaces on an isolated bridge.

Each host has its own IP address and its own Ray directory. This needs root and Linux. Run as a
script, the module checks those requirements and installs the programs that the tests need.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from filelock import FileLock

from tests.support.ray_heads import build_offline_environment

ROOT = Path(__file__).resolve().parents[2]
PORT = 6379
RAY = Path(sys.executable).with_name("ray")
PROGRAM_PATH = f"{sys.prefix}/hosts/bin:{os.environ['PATH']}"
SEAWEEDFS = shutil.which("weed", path=PROGRAM_PATH)
"""The path of SeaweedFS, an S3-compatible store, or None if it is not installed."""
HEAD_OPTIONS, WORKER_OPTIONS = "--include-dashboard=false", "--num-cpus=1"
"""The default options of `ray start` for the head and for a worker."""
QUIET_OPTIONS = "--disable-usage-stats --include-log-monitor=false"
LOW_CPU_ENVIRONMENT = {
    "PYTHONUNBUFFERED": "1",
    "RAY_prestart_worker_first_driver": "0",
    "RAY_enable_worker_prestart": "0",
    "RAY_enable_metrics_collection": "0",
    "REPORTER_UPDATE_INTERVAL_MS": "60000",
}
"""Variables that save CPU time on idle workers and metrics, because all hosts share the cores."""
START_LOCK = FileLock(Path(tempfile.gettempdir(), "pixel-quorum-hosts.lock"))
"""Ray gives a node 30 s to start, which on few cores is too little for several nodes at once."""
FAKETIME = shutil.which("faketime", path=PROGRAM_PATH)
INSTALL_ARGUMENTS = (
    f"create -qy -p {sys.prefix}/hosts --override-channels -c conda-forge seaweedfs libfaketime"
)


def find_missing_requirement() -> str:
    """Return why this machine cannot create hosts, or an empty string if it can."""
    if sys.platform != "linux" or not shutil.which("ip"):
        return "The hosts are network namespaces, which need root, Linux and iproute2."
    probe = subprocess.run(["ip", "netns", "add", f"pq-{os.getpid()}"], capture_output=True)
    if probe.returncode:
        return "Creating hosts with their own addresses needs root."
    subprocess.run(["ip", "netns", "delete", f"pq-{os.getpid()}"], check=True)
    return ""


def install_programs() -> str:
    """Install SeaweedFS and libfaketime if necessary. Return an error message if that fails."""
    conda = next(filter(None, map(shutil.which, ("micromamba", "mamba", "conda"))), None)
    if (SEAWEEDFS and FAKETIME) or (
        conda and not subprocess.call([conda, *INSTALL_ARGUMENTS.split()])
    ):
        return ""
    return f"SeaweedFS and libfaketime are missing. Run: micromamba {INSTALL_ARGUMENTS}"


def _run_ip(command: str) -> None:
    """Run `ip` with these arguments."""
    subprocess.run(["ip", *command.split()], check=True)


class Host:
    """One simulated host. `number` is the last part of its IP address."""

    def __init__(self, net: str, bridge: str, number: int, folder: Path):
        self.namespace, self.link = f"{bridge}-{number}", f"{bridge}v{number}"
        self.address, self.directory = f"{net}.{number}", folder / str(number)
        self.is_healthy = False
        """Whether its Ray node is running and has not been disturbed."""
        self.ahead_h = 0
        """The hours by which the clock is ahead for processes that are started from now on."""
        self.directory.mkdir()
        _run_ip(f"netns add {self.namespace}")
        _run_ip(f"link add {self.link} type veth peer name eth0 netns {self.namespace}")
        _run_ip(f"link set {self.link} master {bridge} up")
        _run_ip(f"-n {self.namespace} addr add {self.address}/24 dev eth0")
        for device in ("eth0", "lo"):
            _run_ip(f"-n {self.namespace} link set {device} up")

    def popen(self, command: Sequence[str], **options) -> subprocess.Popen:
        """Start a process on this host, with the host's own directory mounted at /tmp/ray."""
        mount_script = 'mkdir -p /tmp/ray && mount --bind "$0" /tmp/ray && exec "$@"'
        clock = f"{FAKETIME} -m --exclude-monotonic -f +{self.ahead_h}h" if self.ahead_h else ""
        prefix = [
            "ip",
            "netns",
            "exec",
            self.namespace,
            "sh",
            "-c",
            mount_script,
            str(self.directory),
        ]
        return subprocess.Popen([*prefix, *clock.split(), *command], **options)

    @START_LOCK
    def start_ray_node(self, options: str, env: Mapping[str, str]) -> None:
        """Kill everything on this host, start a Ray node, and wait until it is ready."""
        command = f"start --block {QUIET_OPTIONS} --node-ip-address={self.address} {options}"
        log_path, env = self.directory / "ray.log", os.environ | dict(env) | LOW_CPU_ENVIRONMENT
        if "--head" in options:
            env |= build_offline_environment(self.directory / "home")
        self.reconnect()
        for _ in range(3):
            self.kill()
            for session in self.directory.glob(
                "session_2*"
            ):  # A reboot also removes the old sockets.
                shutil.rmtree(session)
            with log_path.open("wb") as log:
                arguments = [str(RAY), *command.split()]
                node = self.popen(arguments, env=env, cwd=ROOT, stdout=log, stderr=log)
            deadline = time.monotonic() + 90
            while node.poll() is None and time.monotonic() < deadline:
                if b"Ray runtime started" in log_path.read_bytes():
                    self.is_healthy = not self.ahead_h
                    return
                time.sleep(0.1)
        raise RuntimeError(f"Ray does not start on {self.address}: {log_path.read_text()}")

    def wait_for_port(self, address: str, port: int) -> None:
        """Wait until this host can connect to an address and port."""
        script = f"until : > /dev/tcp/{address}/{port}; do sleep 0.5; done"
        self.popen(["bash", "-c", script], stderr=subprocess.DEVNULL).wait(120)

    def disconnect(self) -> None:
        """Disconnect this host from the network."""
        self.is_healthy = False
        _run_ip(f"link set {self.link} down")

    def reconnect(self) -> None:
        """Reconnect this host to the network."""
        _run_ip(f"link set {self.link} up")

    def list_pids(self) -> list[str]:
        """Return the IDs of all processes on this host."""
        result = subprocess.run(
            ["ip", "netns", "pids", self.namespace], capture_output=True, text=True
        )
        return result.stdout.split()

    def kill(self) -> None:
        """Kill all processes on this host, as a power failure would."""
        self.is_healthy = False
        while processes := self.list_pids():
            for process in processes:
                with suppress(ProcessLookupError):
                    os.kill(int(process), 9)
            time.sleep(0.1)


class Hosts:
    """A head without CPUs for actors, workers with one CPU each, an object store and a laptop."""

    def __init__(self, folder: Path, bridge: str, workers: int, env: Mapping[str, str]):
        self.folder, self.bridge, self.env = folder, bridge, dict(env)
        used = subprocess.run(["ip", "-o", "addr"], capture_output=True, text=True).stdout
        free = [net for i in range(1, 255) if f" {(net := f'10.77.{i}')}." not in used]
        self.net = free[os.getpid() % len(free)]  # Ray finds nodes by address across namespaces.
        _run_ip(f"link add {bridge} type bridge")
        _run_ip(f"link set {bridge} up")
        self.ray_hosts = [
            Host(self.net, bridge, number, folder) for number in range(1, workers + 2)
        ]
        self.head, *self.workers = self.ray_hosts
        self.laptop = Host(self.net, bridge, workers + 3, folder)
        self.store = Host(self.net, bridge, workers + 2, folder)
        self.disk, self.faults = self.store.directory / "disk", self.store.directory / "faults"
        self.env |= {
            "AWS_ENDPOINT_URL_S3": f"http://{self.store.address}:8000",
            "AWS_ACCESS_KEY_ID": "x",
            "AWS_SECRET_ACCESS_KEY": "y",
            "AWS_DEFAULT_REGION": "us-east-1",
            "FAULTS": str(self.faults),
        }
        self.options = (HEAD_OPTIONS, WORKER_OPTIONS)
        # The services of SeaweedFS use sockets in /tmp that are named after their ports. Two stores
        # with the same ports would answer each other's requests, even on different hosts.
        first_port = 20000 + 4 * (os.getpid() % 600)
        self.ports = {
            part: first_port + i for i, part in enumerate(("master", "volume", "filer", "s3"))
        }

    def start_store(self) -> None:
        """Start the object store on a small disk, behind a proxy that can inject faults."""
        if self.disk.exists():
            return
        self.disk.mkdir()
        subprocess.run(f"mount -t tmpfs -o size=64m tmpfs {self.disk}".split(), check=True)
        self.set_store_faults()
        weed = (
            f"{SEAWEEDFS} server -s3 -volume.max=20 -master.volumeSizeLimitMB=64 -dir={self.disk}"
        )
        # Its database of file names would never accept a write again after a full disk.
        weed += f" -master.dir={self.store.directory}"
        weed += "".join(f" -{part}.port={port}" for part, port in self.ports.items())
        proxy = (
            f"{sys.executable} {ROOT}/tests/support/slow_store.py 8000 127.0.0.1:{self.ports['s3']}"
        )
        for command in (f"{weed} -ip=127.0.0.1", proxy):
            with (self.store.directory / "store.log").open("ab") as log:
                self.store.popen(command.split(), env=os.environ | self.env, stdout=log, stderr=log)
        self.store.wait_for_port("127.0.0.1", self.ports["s3"])

    def set_store_faults(self, *, wait_s: float = 0, reject_every: int = 0) -> None:
        """Make the store delay each response by `wait_s` and reject every n-th request."""
        self.faults.write_text(f"{wait_s} {reject_every}")

    def wait_for_refusal(self, code: str) -> None:
        """Wait until the store has answered a request with this S3 error."""
        deadline = time.monotonic() + 200
        while code.encode() not in (self.store.directory / "store.log").read_bytes():
            assert time.monotonic() < deadline, f"The store has not answered with {code}."
            time.sleep(0.1)

    def set_disk_full(self, *, full: bool) -> None:
        """Fill the store's disk, or free it again."""
        with suppress(OSError):
            (self.disk / "filler").write_bytes(bytes(2**26 * full))

    @property
    def address(self) -> str:
        """The address of the Ray cluster."""
        return f"{self.head.address}:{PORT}"

    def start_ray(self, head: str = HEAD_OPTIONS, worker: str = WORKER_OPTIONS) -> None:
        """Start Ray on all hosts with these options. Healthy nodes are left running."""
        if not self.head.is_healthy or self.options != (head, worker):
            self.options = (head, worker)
            for host in self.ray_hosts:
                host.kill()
            self.head.start_ray_node(f"--head --port={PORT} --num-cpus=0 {head}", self.env)
        for host in self.workers:
            if not host.is_healthy:
                self.start_worker(host, worker)

    def start_worker(self, worker: Host, options: str = WORKER_OPTIONS, **env: str) -> None:
        """Start a Ray node on one worker host."""
        memory = "--object-store-memory=200000000"
        worker.start_ray_node(f"--address={self.address} {memory} {options}", self.env | env)

    def remove(self) -> None:
        """Remove all hosts with their processes, mounts and sockets."""
        for host in [*self.ray_hosts, self.laptop, self.store]:
            host.kill()
            _run_ip(f"netns delete {host.namespace}")
        if self.disk.exists():
            subprocess.run(["umount", "-l", str(self.disk)], check=True)
            for part, port in self.ports.items():
                for name in (f"{part}-{port}", f"{part}-grpc-{port + 10000}"):
                    Path(f"/tmp/seaweedfs-{name}.sock").unlink(missing_ok=True)
        _run_ip(f"link delete {self.bridge}")


@contextmanager
def create_hosts(folder: Path, workers: int, env: Mapping[str, str]) -> Iterator[Hosts]:
    """Create a head and this many worker hosts, and remove them when the block ends."""
    folder.mkdir()
    cluster = Hosts(folder, f"pq{os.getpid() % 10**6}", workers, env)
    try:
        yield cluster
    finally:
        cluster.remove()


if __name__ == "__main__":
    sys.exit(find_missing_requirement() or install_programs() or 0)
