"""Workers of a Ray are forked from a process that has imported PyTorch, which would take each of
them longer than its work. For the Ray that tests share; jobs with one of their own start theirs.

Ray runs this file in a worker's place: it has one forked, and the two end together.
"""

import json
import os
import re
import runpy
import signal
import socket
import sys
import threading
from contextlib import contextmanager


@contextmanager
def forked_workers():
    """For a node that is started in this context."""
    from subprocess import Popen
    from tempfile import TemporaryDirectory
    from unittest.mock import patch

    from ray._private import services

    folder = TemporaryDirectory(dir="/tmp")  # which is ours alone, and short enough for a socket
    name, start = f"{folder.name}/workers", services.start_ray_process
    with socket.socket(socket.AF_UNIX) as door:
        door.bind(name)
        door.listen()
        serve = [sys.executable, __file__, str(door.fileno())]
        server = Popen(serve, pass_fds=[door.fileno()])

    def started(command: list[str], *more, **options):
        own = f"-I -S {__file__} {name}"
        return start(
            [re.sub(r"\S+/setup_worker\.py", own, one) for one in command], *more, **options
        )

    try:
        with folder, patch.object(services, "start_ray_process", started):
            yield
    finally:
        server.kill()
        server.wait()


def _serve(door: socket.socket) -> None:
    parent = os.getppid()
    import pipeline.run.image_pipeline  # noqa: F401

    assert "ray" not in sys.modules, "it reads a worker's environment as it is imported"
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # nobody waits for them
    door.settimeout(1)
    while os.getppid() == parent:
        try:
            caller, _ = door.accept()
        except TimeoutError:
            continue
        with caller:
            if not os.fork():
                try:
                    _work(caller)
                except Exception:
                    sys.excepthook(*sys.exc_info())
                finally:
                    os._exit(1)


def _work(caller: socket.socket) -> None:
    os.setsid()  # Ray ends a worker with its group
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    arguments, env = json.loads(caller.makefile().readline())
    os.environ.update(env)
    threading.Thread(target=lambda: (caller.recv(1), os._exit(1)), daemon=True).start()
    sys.argv = [one for one in arguments if not one.startswith("--language")]
    runpy.run_path(sys.argv[0], run_name="__main__")


if __name__ == "__main__" and sys.argv[1].isdigit():
    del sys.path[0]  # a worker does not see the tests
    _serve(socket.socket(fileno=int(sys.argv[1])))
elif __name__ == "__main__":
    with socket.socket(socket.AF_UNIX) as line:
        line.connect(sys.argv[1])
        line.sendall(json.dumps([sys.argv[2:], dict(os.environ)]).encode() + b"\n")
        line.recv(1)
