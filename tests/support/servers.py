"""Run real servers on loopback. `python -m tests.support.servers` installs their programs."""

import os
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from unittest.mock import patch

import pytest
import requests
import s3fs

PREFIX = f"{sys.prefix}/servers"
PROGRAM_PATH = f"{PREFIX}/bin:{os.environ['PATH']}"
DEBIAN_PACKAGES = {
    "munged": "munge",
    "slurmctld": "slurmctld",
    "slurmd": "slurmd",
    "sbatch": "slurm-client",
    "slurmdbd": "slurmdbd",
    "mariadbd": "mariadb-server-core",
}
CONDA_PACKAGES = {
    "weed": "seaweedfs",
    "etcd": "etcd",
    "kube-apiserver": "kubernetes-server",
    "kubectl": "kubernetes-client",
}


def find_program(name: str) -> str:
    """Return the path of a program, or skip the test."""
    return shutil.which(name, path=PROGRAM_PATH) or pytest.skip(
        f"{name} is missing. Run: python -m tests.support.servers"
    )


def find_free_ports(n: int) -> list[int]:
    with ExitStack() as stack:
        probes = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(n)]
        return [probe.getsockname()[1] for probe in probes]


def wait_until(condition: Callable[[], object], explain: Callable[[], str] = str) -> None:
    """Poll a condition, which does not hold while its file or its server is missing."""
    deadline = time.monotonic() + 600
    while True:
        with suppress(OSError):
            if condition():
                return
        assert time.monotonic() < deadline, explain()
        time.sleep(0.3)


@contextmanager
def serve(folder: Path, command: list[str], is_ready: Callable[[], object]) -> Iterator[None]:
    """Run a server for the duration of the block, with its log in `folder`."""
    log = folder / f"{command[0]}.out"
    with log.open("wb") as output:
        program = find_program(command[0])
        process = subprocess.Popen([program, *command[1:]], stdout=output, stderr=output)
    try:
        wait_until(lambda: process.poll() is not None or is_ready(), log.read_text)
        assert process.poll() is None, log.read_text()
        yield
    finally:
        process.kill()
        process.wait()


@contextmanager
def serve_bucket(folder: Path) -> Iterator[s3fs.S3FileSystem]:
    """Serve s3://bucket with SeaweedFS, and set the variables that lead to it."""
    folder.mkdir()
    parts = ("master", "volume", "filer", "s3")
    options = [f"-{part}.port{kind}" for part in parts for kind in ("", ".grpc")]
    ports = dict(zip(options, find_free_ports(len(options)), strict=True))
    command = ["weed", "server", "-s3", "-ip=127.0.0.1", f"-dir={folder}", "-volume.max=20"]
    command += ["-master.volumeSizeLimitMB=64", "-master.telemetry=false", "-s3.port.iceberg=0"]
    command += [f"{option}={port}" for option, port in ports.items()]
    endpoint = f"http://127.0.0.1:{ports['-s3.port']}"
    variables = {
        "AWS_ENDPOINT_URL": endpoint,
        "AWS_ACCESS_KEY_ID": "x",  # The server creates this user.
        "AWS_SECRET_ACCESS_KEY": "y",
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    with (
        patch.dict(os.environ, variables),
        serve(folder, command, lambda: requests.get(endpoint, timeout=60).status_code),
    ):
        # An early write can take longer than s3fs waits. The server would carry out the repeated
        # request too, and thereby change the modification time of a job's input.
        store = s3fs.S3FileSystem(
            endpoint_url=endpoint, use_listings_cache=False, config_kwargs={"read_timeout": 120}
        )
        store.mkdir("bucket")
        yield store


def install_programs() -> str:
    """Install the missing programs, and return what the user must do if that is impossible."""

    def is_incomplete(packages: dict[str, str]) -> bool:
        return not all(shutil.which(name, path=PROGRAM_PATH) for name in packages)

    conda = next(filter(shutil.which, ("micromamba", "mamba", "conda")), "micromamba")
    installers = {
        "apt-get update && apt-get install -y --no-install-recommends": DEBIAN_PACKAGES,
        f"{conda} create -qy -p '{PREFIX}' --override-channels -c conda-forge": CONDA_PACKAGES,
    }
    commands = [
        " ".join([installer, *packages.values()])
        for installer, packages in installers.items()
        if is_incomplete(packages)
    ]
    failed = [command for command in commands if subprocess.call(command, shell=True)]
    return "\n".join(f"Some tests will be skipped until this has run: {x}" for x in failed)


if __name__ == "__main__":
    sys.exit(install_programs() or 0)
