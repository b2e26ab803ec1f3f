"""Fork Ray's workers from a process that has already imported PyTorch.

The import would take each worker longer than its work. A Ray that is started without the
environment of `use_forked_workers` starts ordinary workers.
"""

from tests.support import gc_thresholds  # noqa: F401

# isort: split
import ctypes
import gc
import json
import os
import runpy
import signal
import socket
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from importlib import import_module
from pathlib import Path
from subprocess import Popen
from tempfile import TemporaryDirectory

from pipeline.runtime.run.settings import WORKER_ENVIRONMENT

WORKER_MODULES = """
    pipeline.runtime.run.image_pipeline pipeline.models.timm pipeline.models.tokens
    pipeline.studies.evaluate.build pipeline.studies.undesirable.build
    pipeline.studies.audit.build pipeline.studies.fill_trial.build pipeline.studies.findings.build
    pipeline.studies.repair.build pipeline.studies.similarity.build
    sklearn.decomposition sklearn.linear_model torch.fx.experimental.symbolic_shapes
    grpc pydantic.main wcwidth jsonschema requests google.protobuf.message
""".split()
"""The modules that workers and Ray import, either at startup or lazily."""


@contextmanager
def use_forked_workers(*import_paths: str) -> Iterator[dict[str, str]]:
    """Yield the environment for Ray nodes with forked workers and these extra import paths."""
    if sys.platform != "linux":
        yield {}
        return
    # The folder is private, and its path is short enough for a socket.
    with TemporaryDirectory(dir="/tmp") as folder, socket.socket(socket.AF_UNIX) as listener:
        listener.bind(name := f"{folder}/workers")
        listener.listen()
        command = [sys.executable, "-m", __name__, str(listener.fileno())]
        env = os.environ | WORKER_ENVIRONMENT | {"OMP_NUM_THREADS": "1"}
        with Popen(
            command, pass_fds=[listener.fileno()], env=env, cwd=Path(__file__).parents[2]
        ) as server:
            try:
                path = os.pathsep.join(
                    [str(Path(__file__).parents[1] / "fixtures" / "forked"), *import_paths]
                )
                yield {"FORKED_WORKERS": name, "PYTHONPATH": path}
            finally:
                server.kill()


def add_import_path(env: dict[str, str], path: Path) -> dict[str, str]:
    """Return the result of `use_forked_workers` with one more directory in `PYTHONPATH`."""
    return env | {"PYTHONPATH": os.pathsep.join(filter(None, [env.get("PYTHONPATH"), str(path)]))}


def _serve(listener: socket.socket) -> None:
    parent = os.getppid()
    for name in WORKER_MODULES:
        with suppress(ImportError):  # A worker that needs the module reports the error.
            import_module(name)
    del sys.path[0]  # A worker can import from the checkout only if its job can.
    assert "ray" not in sys.modules, "Ray must be imported with the worker's environment."
    gc.freeze()  # Otherwise garbage collection in a fork would copy the shared memory.
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # Finished workers must not become zombies.
    listener.settimeout(1)
    while os.getppid() == parent:
        try:
            caller, _ = listener.accept()
        except TimeoutError:
            continue
        with caller:
            if not os.fork():
                return _run_worker(caller)


def _run_worker(caller: socket.socket) -> None:
    """Run a worker in place of the calling process, in that process's namespaces."""
    os.setsid()  # Ray kills a worker's whole process group.
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    pid, sys.argv, env = json.loads(caller.makefile().readline())
    folder = os.readlink(f"/proc/{pid}/cwd")
    for kind in ("net", "mnt"):
        if os.readlink(namespace := f"/proc/{pid}/ns/{kind}") != os.readlink(
            f"/proc/self/ns/{kind}"
        ):
            assert ctypes.CDLL(None).setns(os.open(namespace, os.O_RDONLY), 0) == 0
    os.chdir(folder)
    os.environ.update(env)
    sys.path[:0] = env["PYTHONPATH"].split(os.pathsep)
    threading.Thread(target=lambda: (caller.recv(1), os._exit(1)), daemon=True).start()
    runpy.run_path(sys.argv[0], run_name="__main__")


if __name__ == "__main__":
    _serve(socket.socket(fileno=int(sys.argv[1])))
