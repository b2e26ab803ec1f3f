"""Several hosts on one machine: network namespaces on a bridge of their own, which leads nowhere.

Each host has an address, and a Ray whose files others do not see. Needs root and Linux.
"""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PORT = 6379
RAY = Path(sys.executable).with_name("ray")
PROGRAMS = f"{sys.prefix}/hosts/bin:{os.environ['PATH']}"
STORE = shutil.which("weed", path=PROGRAMS)
"""SeaweedFS, which speaks S3."""
HEAD, WORKER = "--include-dashboard=false", "--num-cpus=1"
"""What Ray's nodes are given as a rule."""
QUIET = "--disable-usage-stats --include-log-monitor=false"
SPARING = {
    "PYTHONUNBUFFERED": "1",
    "RAY_prestart_worker_first_driver": "0",
    "RAY_enable_worker_prestart": "0",
    "RAY_enable_metrics_collection": "0",
    "REPORTER_UPDATE_INTERVAL_MS": "60000",
}
"""All hosts have the cores of one machine: none are spent on idle workers, metrics and logs."""
CLOCK = shutil.which("faketime", path=PROGRAMS)
INSTALL = (
    f"create -qy -p {sys.prefix}/hosts --override-channels -c conda-forge seaweedfs libfaketime"
)


def lacking() -> str:
    """What this machine would need; empty where it has all."""
    if sys.platform != "linux" or not shutil.which("ip"):
        return "hosts are network namespaces: needs root, Linux and iproute2"
    tried = subprocess.run(["ip", "netns", "add", f"pq-{os.getpid()}"], capture_output=True)
    if tried.returncode:
        return "needs root, to make hosts with addresses of their own"
    subprocess.run(["ip", "netns", "delete", f"pq-{os.getpid()}"], check=True)
    return ""


def lacking_programs() -> str:
    """Likewise, of the store and the wrong clock, which are installed if that can be done."""
    conda = next(filter(None, map(shutil.which, ("micromamba", "mamba", "conda"))), None)
    if (STORE and CLOCK) or (conda and not subprocess.call([conda, *INSTALL.split()])):
        return ""
    return f"needs SeaweedFS and libfaketime: micromamba {INSTALL}"


def _ip(command: str) -> None:
    subprocess.run(["ip", *command.split()], check=True)


class Host:
    """One of them; `number` is the last part of its address."""

    def __init__(self, net: str, bridge: str, number: int, folder: Path):
        self.space, self.link = f"{bridge}-{number}", f"{bridge}v{number}"
        self.address, self.own = f"{net}.{number}", folder / str(number)
        self.well = False
        """Whether Ray runs on it as it was begun."""
        self.ahead_h = 0
        """By how much its clock is wrong; processes have it from their start."""
        self.own.mkdir()
        _ip(f"netns add {self.space}")
        _ip(f"link add {self.link} type veth peer name eth0 netns {self.space}")
        _ip(f"link set {self.link} master {bridge} up")
        _ip(f"-n {self.space} addr add {self.address}/24 dev eth0")
        for device in ("eth0", "lo"):
            _ip(f"-n {self.space} link set {device} up")

    def popen(self, command: Sequence[str], **options) -> subprocess.Popen:
        """`subprocess.Popen` on it, where the host's own files of Ray are seen."""
        mine = 'mkdir -p /tmp/ray && mount --bind "$0" /tmp/ray && exec "$@"'
        clock = f"{CLOCK} -m --exclude-monotonic -f +{self.ahead_h}h" if self.ahead_h else ""
        given = ["ip", "netns", "exec", self.space, "sh", "-c", mine, str(self.own)]
        return subprocess.Popen([*given, *clock.split(), *command], **options)

    def ray(self, options: str, env: Mapping[str, str]) -> None:
        """Start a node of Ray in the place of whatever is there, and wait for it: nodes that begin
        together on few cores give themselves up."""
        command = f"start --block {QUIET} --node-ip-address={self.address} {options}"
        said, env = self.own / "ray.log", os.environ | dict(env) | SPARING
        self.join()
        for _ in range(3):
            self.kill()
            for session in self.own.glob("session_2*"):  # as a reboot does, for its old sockets
                shutil.rmtree(session)
            with said.open("wb") as log:
                words = [str(RAY), *command.split()]
                node = self.popen(words, env=env, cwd=ROOT, stdout=log, stderr=log)
            limit = time.monotonic() + 90
            while node.poll() is None and time.monotonic() < limit:
                if b"Ray runtime started" in said.read_bytes():
                    self.well = not self.ahead_h
                    return
                time.sleep(0.1)
        raise RuntimeError(f"Ray does not start on {self.address}: {said.read_text()}")

    def reaches(self, address: str, port: int) -> None:
        """Wait until somebody listens there."""
        opened = f"until : > /dev/tcp/{address}/{port}; do sleep 0.5; done"
        self.popen(["bash", "-c", opened], stderr=subprocess.DEVNULL).wait(120)

    def cut(self) -> None:
        """Pull its cable."""
        self.well = False
        _ip(f"link set {self.link} down")

    def join(self) -> None:
        """Put it back."""
        _ip(f"link set {self.link} up")

    def processes(self) -> list[str]:
        """By their ids."""
        listed = subprocess.run(["ip", "netns", "pids", self.space], capture_output=True, text=True)
        return listed.stdout.split()

    def kill(self) -> None:
        """Everything on it, as if it lost its power."""
        self.well = False
        while processes := self.processes():
            for process in processes:
                with suppress(ProcessLookupError):
                    os.kill(int(process), 9)
            time.sleep(0.1)


class Hosts:
    """A head without room for actors, and workers with room for one each."""

    def __init__(self, folder: Path, bridge: str, workers: int, env: Mapping[str, str]):
        self.folder, self.bridge, self.env = folder, bridge, dict(env)
        used = subprocess.run(["ip", "-o", "addr"], capture_output=True, text=True).stdout
        free = [net for i in range(1, 255) if f" {(net := f'10.77.{i}')}." not in used]
        self.net = free[os.getpid() % len(free)]  # Ray looks for others of its address everywhere
        _ip(f"link add {bridge} type bridge")
        _ip(f"link set {bridge} up")
        self.every = [Host(self.net, bridge, number, folder) for number in range(1, workers + 2)]
        self.head, *self.workers = self.every
        self.laptop = Host(self.net, bridge, workers + 3, folder)
        self.store = Host(self.net, bridge, workers + 2, folder)
        self.disk, self.faults = self.store.own / "disk", self.store.own / "faults"
        self.env |= {
            "AWS_ENDPOINT_URL_S3": f"http://{self.store.address}:8000",
            "AWS_ACCESS_KEY_ID": "x",
            "AWS_SECRET_ACCESS_KEY": "y",
            "AWS_DEFAULT_REGION": "us-east-1",
            "FAULTS": str(self.faults),
        }
        self.options = (HEAD, WORKER)
        # SeaweedFS's parts meet at sockets in /tmp that are named by their ports: two stores with
        # the same ports would answer for each other, whatever hosts they are on
        first = 20000 + 4 * (os.getpid() % 600)
        self.ports = {part: first + i for i, part in enumerate(("master", "volume", "filer", "s3"))}

    def open(self) -> None:
        """Have the store begin, on a small disk, behind a door that can be slow."""
        if self.disk.exists():
            return
        self.disk.mkdir()
        subprocess.run(f"mount -t tmpfs -o size=64m tmpfs {self.disk}".split(), check=True)
        self.trouble()
        weed = f"{STORE} server -s3 -volume.max=20 -master.volumeSizeLimitMB=64 -dir={self.disk}"
        weed += "".join(f" -{part}.port={port}" for part, port in self.ports.items())
        door = (
            f"{sys.executable} {ROOT}/tests/support/slow_store.py 8000 127.0.0.1:{self.ports['s3']}"
        )
        for command in (f"{weed} -ip=127.0.0.1", door):
            with (self.store.own / "store.log").open("ab") as log:
                self.store.popen(command.split(), env=os.environ | self.env, stdout=log, stderr=log)
        self.store.reaches("127.0.0.1", self.ports["s3"])

    def trouble(self, *, wait_s: float = 0, refuse: int = 0) -> None:
        """What the store does from here on: answer late, refuse each so-many-th request."""
        self.faults.write_text(f"{wait_s} {refuse}")

    def fill(self, *, full: bool) -> None:
        """Leave no room in the store, or make some again."""
        with suppress(OSError):
            (self.disk / "filler").write_bytes(bytes(2**26 * full))

    @property
    def address(self) -> str:
        """Of the cluster."""
        return f"{self.head.address}:{PORT}"

    def begin(self, head: str = HEAD, worker: str = WORKER) -> None:
        """Ray on all hosts, with these options; it stays where it is well."""
        if not self.head.well or self.options != (head, worker):
            self.options = (head, worker)
            for host in self.every:
                host.kill()
            self.head.ray(f"--head --port={PORT} --num-cpus=0 {head}", self.env)
        for one in self.workers:
            if not one.well:
                self.serve(one, worker)

    def serve(self, worker: Host, options: str = WORKER, **env: str) -> None:
        """Ray on one of the workers."""
        memory = "--object-store-memory=200000000"
        worker.ray(f"--address={self.address} {memory} {options}", self.env | env)

    def end(self) -> None:
        """Leave nothing behind."""
        for host in [*self.every, self.laptop, self.store]:
            host.kill()
            _ip(f"netns delete {host.space}")
        if self.disk.exists():
            subprocess.run(["umount", "-l", str(self.disk)], check=True)
            for part, port in self.ports.items():
                for name in (f"{part}-{port}", f"{part}-grpc-{port + 10000}"):
                    Path(f"/tmp/seaweedfs-{name}.sock").unlink(missing_ok=True)
        _ip(f"link delete {self.bridge}")


@contextmanager
def hosts(folder: Path, workers: int, env: Mapping[str, str]) -> Iterator[Hosts]:
    """So many workers and a head, and their end."""
    folder.mkdir()
    made = Hosts(folder, f"pq{os.getpid() % 10**6}", workers, env)
    try:
        yield made
    finally:
        made.end()


if __name__ == "__main__":
    sys.exit(lacking() or lacking_programs() or 0)
