"""Build the Dockerfile and run its containers, with Docker or else with buildah.

`python -m tests.support.image` installs what is missing. The variable BASE chooses the base image.
Without it, buildah gets a Debian from mmdebstrap, so that no registry is needed.
"""

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import psutil

DEBIAN_PACKAGES = {"buildah": "buildah", "mmdebstrap": "mmdebstrap", "ip": "iproute2"}
DEBIAN_BASE = "localhost/pixel-quorum-base"
DEBIAN_SUITE = "forky"
"""The first release of Debian that has Python 3.14."""
CLIENT_SETTINGS = ("/etc/pip.conf", "/usr/local/share/ca-certificates")
"""The files with which a site's machines reach their package mirrors."""
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
MOUNT_SCRIPT = """
set -eu
root=$1 volume=$2 tmp_mode=$3
shift 3
ip link set lo up
mount --bind "$root" "$root"
mount -t proc proc "$root/proc"
mount --rbind /dev "$root/dev"
mount -t tmpfs -o size=64m shm "$root/dev/shm"
mount -t tmpfs -o "$tmp_mode" tmp "$root/tmp"
mount --bind "$volume" "$root/data"
mount -o remount,bind,ro "$root"
exec "$@"
"""


@dataclass(frozen=True, kw_only=True)
class Options:
    """A container's options. It always has a read-only root, and no network but loopback."""

    volume: Path
    user: int
    has_tmp: bool = True
    env: Mapping[str, str] = field(default_factory=dict)


class Docker:
    """Needs a running engine."""

    def build(self, context: Path, tag: str) -> None:
        base = ["--build-arg=BASE"] if os.environ.get("BASE") else []
        subprocess.run(["docker", "build", *base, f"--tag={tag}", context], check=True)

    def read_layer_sizes(self, tag: str) -> dict[str, int]:
        columns = "--format={{.Size}} {{.CreatedAt}} {{.CreatedBy}}"
        lines = _read_output("docker", "history", "--human=false", columns, tag).splitlines()
        return {name: int(size) for size, _, name in (line.partition(" ") for line in lines)}

    def remove(self, tag: str) -> None:
        _read_output("docker", "rmi", tag)

    @contextmanager
    def start(self, tag: str, arguments: Sequence[str], options: Options) -> Iterator[psutil.Popen]:
        command = ["docker", "run", "--rm", "--read-only", "--network=none", "--cap-drop=ALL"]
        command += [f"--user={options.user}", f"--volume={options.volume}:/data"]
        command += ["--tmpfs=/tmp:exec"] * options.has_tmp
        command += [f"--env={name}={value}" for name, value in options.env.items()]
        with _start_process([*command, tag, *arguments]) as process:
            yield process

    def terminate(self, container: psutil.Popen) -> None:
        container.send_signal(signal.SIGTERM)  # The client passes it on to process 1.


class Buildah:
    """Needs root. `buildah run` has no read-only root, so the containers are made by unshare."""

    def build(self, context: Path, tag: str) -> None:
        command = ["buildah", "bud", "--isolation=chroot", "--layers", "--format=docker"]
        command += [f"--build-arg=BASE={os.environ.get('BASE') or bootstrap_debian(DEBIAN_BASE)}"]
        subprocess.run([*command, f"--tag={tag}", context], check=True)

    def read_layer_sizes(self, tag: str) -> dict[str, int]:
        layers = json.loads(self._inspect(tag)["Manifest"])["layers"]
        return {layer["digest"]: layer["size"] for layer in layers}

    def remove(self, tag: str) -> None:
        _read_output("buildah", "rmi", tag)

    @contextmanager
    def start(self, tag: str, arguments: Sequence[str], options: Options) -> Iterator[psutil.Popen]:
        config = self._inspect(tag)["Docker"]["config"]
        name = _read_output("buildah", "from", "--pull-never", tag)
        try:
            root = _read_output("buildah", "mount", name)
            Path(root, "etc/hosts").write_text(f"127.0.0.1 localhost {socket.gethostname()}\n")
            command = ["unshare", "--mount", "--net", "--pid", "--kill-child", "sh", "-c"]
            command += [MOUNT_SCRIPT, "sh", root, options.volume, "rw" if options.has_tmp else "ro"]
            command += ["chroot", f"--userspec={options.user}:0", "--groups=", root]
            command += ["env", "-i", f"--chdir={config['WorkingDir']}", "HOME=/", *config["Env"]]
            command += [f"{name}={value}" for name, value in options.env.items()]
            command += [*config["Entrypoint"], *(arguments or config["Cmd"])]
            with _start_process(command) as process:
                yield process
        finally:
            _read_output("buildah", "rm", name)

    def terminate(self, container: psutil.Popen) -> None:
        (process_1,) = container.children()
        process_1.send_signal(signal.SIGTERM)

    def _inspect(self, tag: str) -> dict:
        return json.loads(_read_output("buildah", "inspect", "--type=image", tag))


def bootstrap_debian(tag: str) -> str:
    """Create a minimal Debian image unless it exists, and return its tag."""
    if subprocess.run(["buildah", "images", tag], capture_output=True).returncode == 0:
        return tag
    with tempfile.TemporaryDirectory() as folder:
        archive = f"{folder}/base.tar"
        subprocess.run(["mmdebstrap", "--variant=minbase", DEBIAN_SUITE, archive], check=True)
        name = _read_output("buildah", "from", "scratch")
        _read_output("buildah", "add", name, archive, "/")
    for path in filter(os.path.exists, CLIENT_SETTINGS):
        _read_output("buildah", "copy", name, path, path)
    _read_output("buildah", "config", f"--env=PATH={SYSTEM_PATH}", name)
    _read_output("buildah", "commit", "--rm", name, tag)
    return tag


def find_engine() -> Docker | Buildah | None:
    """Return Docker if an engine is set up, and otherwise buildah if it can be used."""
    has_engine = os.environ.get("DOCKER_HOST") or os.access("/var/run/docker.sock", os.W_OK)
    if has_engine and shutil.which("docker"):
        return Docker()
    return Buildah() if os.getuid() == 0 and all(map(shutil.which, DEBIAN_PACKAGES)) else None


def install_programs() -> str:
    """Install buildah if there is no engine, and return what the user must do if that fails."""
    command = "apt-get update && apt-get install -y --no-install-recommends "
    command += " ".join(DEBIAN_PACKAGES.values())
    if find_engine() or (subprocess.call(command, shell=True) == 0 and find_engine()):
        return ""
    return f"The image cannot be tested. Start Docker, or be root and run: {command}"


@contextmanager
def _start_process(command: Sequence[str | Path]) -> Iterator[psutil.Popen]:
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with psutil.Popen(command, text=True, **pipes) as process:
        try:
            yield process
        finally:
            if process.poll() is None:
                process.kill()


def _read_output(*command: str) -> str:
    return subprocess.check_output(command, text=True).strip()


if __name__ == "__main__":
    sys.exit(install_programs() or 0)
