"""Import large libraries once, and run Ray's workers and our commands as forks of this process.

    python fork_server.py <socket> <module>...

A test asks for a fork through `ForkedProcess`, and any other process in
tests/fixtures/forked/sitecustomize.py. The answers are two lines: its process ID and its exit code.
This script imports nothing of the project, so that .ci/wheel can run it beside the installed one.
"""

import atexit
import ctypes
import gc
import json
import os
import runpy
import signal
import socket
import sys
import threading
import traceback
from contextlib import suppress
from importlib import import_module


def serve(listener: socket.socket, modules: list[str]) -> None:
    """Answer requests until the parent of this process ends."""
    parent = os.getppid()
    gc.set_threshold(100_000, 5, 10)  # gc_thresholds.py gives the reason.
    for name in modules:
        with suppress(ImportError):  # A fork that needs the module reports the error.
            import_module(name)
    assert "ray" not in sys.modules, "Ray must be imported with the environment of the fork."
    gc.freeze()  # Otherwise garbage collection in a fork would copy the shared memory.
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # Finished forks must not become zombies.
    listener.settimeout(1)
    while os.getppid() == parent:
        try:
            caller, _ = listener.accept()
        except TimeoutError:
            continue
        with caller:
            if not os.fork():
                signal.signal(signal.SIGCHLD, signal.SIG_DFL)
                if program := os.fork():
                    _report_exit_status(caller, program)
                _run_and_exit(caller)


def _report_exit_status(caller: socket.socket, pid: int) -> None:
    """Send the ID of a process and then its exit code, which is negative for a signal, and end."""
    with suppress(OSError):
        caller.sendall(b"%d\n" % pid)
        caller.sendall(b"%d\n" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
    os._exit(0)


def _run_and_exit(caller: socket.socket) -> None:
    """Run the caller's program, and skip the slow disposal of the inherited modules."""
    atexit._clear()  # The inherited handlers belong to the server.
    status = 0
    try:
        _replace_caller(caller)
    except SystemExit as end:
        status = end.code or 0
    except BaseException:
        traceback.print_exc()
        status = 1
    if not isinstance(status, int):
        print(status, file=sys.stderr)
        status = 1
    atexit._run_exitfuncs()
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(status)


def _replace_caller(caller: socket.socket) -> None:
    """Run the caller's program with its streams, namespaces, environment and import path."""
    os.setsid()  # Ray kills a worker's whole process group.
    for number, stream in enumerate(socket.recv_fds(caller, 1, 3)[1]):
        os.dup2(stream, number)
        os.close(stream)
    pid, folder, words, environment, import_paths = json.loads(caller.makefile().readline())
    for kind in ("net", "mnt") if sys.platform == "linux" else ():
        namespace = f"/proc/{pid}/ns/{kind}"
        if os.readlink(namespace) != os.readlink(f"/proc/self/ns/{kind}"):
            assert ctypes.CDLL(None).setns(os.open(namespace, os.O_RDONLY), 0) == 0
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    threading.Thread(target=lambda: (caller.recv(1), os._exit(1)), daemon=True).start()
    if words[0] == "-m":
        sys.argv, sys.path[:] = words[1:], [folder, *import_paths]
        runpy.run_module(words[1], run_name="__main__", alter_sys=True)
    else:
        sys.argv, sys.path[:] = words, [os.path.dirname(words[0]), *import_paths]
        runpy.run_path(words[0], run_name="__main__")


if __name__ == "__main__":
    sys.path[0] = os.getcwd()
    server = socket.socket(socket.AF_UNIX)
    server.bind(f"{sys.argv[1]}.new")
    server.listen()
    os.rename(f"{sys.argv[1]}.new", sys.argv[1])  # Once the socket exists, callers can wait at it.
    serve(server, sys.argv[2:])
    os._exit(0)  # An ordinary end would print a long leak report of Triton.
