"""Fork Ray's workers, and the commands of the Python API, from a process that has imported PyTorch.

The import would take each of them longer than its work. Without the environment of
`use_forked_workers`, they start as ordinary processes.
"""

import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from subprocess import Popen
from tempfile import TemporaryDirectory

from pipeline.runtime.run.settings import WORKER_ENVIRONMENT

TESTS = Path(__file__).parents[1]
WORKER_MODULES = """
    pipeline.runtime.run.image_pipeline pipeline.models.timm pipeline.models.tokens
    pipeline.curves.build pipeline.studies.undesirable.build
    pipeline.audits.evidence.build pipeline.audits.fill_trial.build pipeline.audits.findings.build
    pipeline.audits.repair.build pipeline.audits.similarity.build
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
    with TemporaryDirectory(dir="/tmp") as folder:
        address = f"{folder}/forks"
        command = [sys.executable, TESTS / "support/fork_server.py", address, *WORKER_MODULES]
        env = os.environ | WORKER_ENVIRONMENT | {"OMP_NUM_THREADS": "1"}
        with Popen(command, env=env, cwd=TESTS.parent) as server:
            try:
                while not os.path.exists(address):
                    assert server.poll() is None, "The fork server did not start."
                    time.sleep(0.01)
                path = os.pathsep.join([str(TESTS / "fixtures/forked"), *import_paths])
                yield {"FORK_SERVER": address, "PYTHONPATH": path}
            finally:
                server.kill()


def add_import_path(env: dict[str, str], path: Path) -> dict[str, str]:
    """Return the result of `use_forked_workers` with one more directory in `PYTHONPATH`."""
    return env | {"PYTHONPATH": os.pathsep.join(filter(None, [env.get("PYTHONPATH"), str(path)]))}
