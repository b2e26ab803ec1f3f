"""When a run works: while it holds the lock of its directory, until something asks for its end.

The lock has a heartbeat and holds on any file system: one driver at a time.

    <out>/lock/000007.json    generation 7: who holds it and a counter, rewritten at every beat

Whoever made the highest generation holds the lock. Generations are made create-only, so of many
that try for the next one wins. It may be tried for once the highest is released, its process is
known to be dead, or its content has not changed for `expiry_s` of the waiter's own clock: clocks
need not agree. A holder that was silent for so long finds a higher generation, and must stop.
"""

import json
import logging
import math
import os
import re
import shlex
import signal
import socket
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from types import FrameType
from typing import Any, Self

from pipeline.errors import RunError, UsageError
from pipeline.storage.directory import Storage
from pipeline.system.credentials import redact_secrets
from pipeline.system.retry import call_with_retries

logger = logging.getLogger(__name__)

NAME, GENERATION = "{:06d}.json", re.compile(r"(\d{6,})\.json")
DUPLICATE_SIGTERM_S = 2.0
"""A SIGTERM so soon after another is the same one: Slurm's scancel sends it to every process of a
job, and the job's script hands its own on."""
MACHINE: str | None = None
"""What pids are unique in: one boot of a machine and a namespace; None if it does not say."""
with suppress(OSError):
    _BOOT = Path("/proc/sys/kernel/random/boot_id").read_text("ascii").strip()
    MACHINE = f"{_BOOT} {os.readlink('/proc/self/ns/pid')}"


@dataclass(eq=False)
class Lock:
    """A context in which nobody else's Lock on the same folder is held.

    Waits up to `wait_s`, saying once for whom, then raises UsageError.
    """

    storage: Storage
    wait_s: float
    heartbeat_s: float = 5.0
    expiry_s: float = 30.0
    log: Callable[[str], None] = print
    _waited: bool = False
    _taker: dict[str, Any] | None = None
    _trouble: Exception | None = None
    _busy: threading.Lock = field(default_factory=threading.Lock)
    _stop: threading.Event = field(default_factory=threading.Event)

    def __enter__(self) -> Self:
        self._me: dict[str, Any] = {
            "token": uuid.uuid4().hex,
            "host": socket.gethostname(),
            "machine": MACHINE,
            "pid": os.getpid(),
            "started": read_process_start_time(os.getpid()),
            "since": datetime.now(UTC).isoformat(" ", "seconds"),
            "command": redact_secrets(shlex.join(sys.orig_argv)),
            "beats": 0,
            "released": False,
        }
        content = json.dumps(self._me, indent=1).encode()
        began = changed = time.monotonic()
        seen: tuple[int, dict[str, Any]] = (0, {})
        try:
            while (highest := call_with_retries(self._highest))[1].get("token") != self._me[
                "token"
            ]:
                (number, holder), now = highest, time.monotonic()
                if highest != seen:
                    seen, changed = highest, now
                expired = now - changed > self.expiry_s
                if number and not (holder.get("released") or self._is_dead(holder) or expired):
                    self._wait(holder, now - began)
                    continue
                path = self.storage.path("lock", NAME.format(number + 1))
                try:
                    call_with_retries(partial(self.storage.create, path, content))
                except FileExistsError:  # another has made it
                    pass
                except FileNotFoundError:  # whoever has made one sweeps what is half written
                    if self._highest()[0] <= number:
                        raise
        except OSError as error:
            raise UsageError(
                f"out={self.storage.out} cannot be written ({error}); mend it or give another out="
            ) from None
        self._number, self._renewed = highest[0], time.monotonic()
        self._path = self.storage.path("lock", NAME.format(self._number))
        self._thread = threading.Thread(target=self._beat, name="lock", daemon=True)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()
        if self._taker is None:
            try:
                call_with_retries(partial(self._write, released=True))
            except Exception as trouble:
                logger.warning("%s is not released, it will expire: %s", self._path, trouble)

    def check(self) -> None:
        """Raise RunError if another run holds the lock by now, or nobody could tell for `wait_s`.

        Looks for itself where the heartbeat is late, as in a process that was suspended. A store
        that is away for a while ends no run: whoever takes over first fences its writers off.
        """
        if self._taker is None and time.monotonic() - self._renewed > 2 * self.heartbeat_s:
            self._renew()
        if self._taker is not None:
            raise RunError(
                f"out={self.storage.out} was taken over by {_who(self._taker)} while this run was "
                "silent; what is committed stays: run the same command to do the rest"
            )
        if (silent := time.monotonic() - self._renewed) > max(self.expiry_s, self.wait_s):
            raise RunError(
                f"out={self.storage.out}: its lock could not be renewed for {silent:.0f} s "
                f"({self._trouble}); run the same command to do the rest"
            )

    def _wait(self, holder: dict[str, Any], waited_s: float) -> None:
        """A moment longer for whoever holds it. Raises UsageError after `wait_s`."""
        used = f"out={self.storage.out} is in use by {_who(holder)}"
        if waited_s >= self.wait_s:
            raise UsageError(
                f"{used}, still so after {self.wait_s:g} s: wait longer (lock.wait_s), stop "
                "that run, or give another out="
            )
        if not self._waited:
            self.log(f"{used}; waiting up to {self.wait_s:g} s (lock.wait_s)")
            self._waited = True
        time.sleep(min(1.0, self.heartbeat_s))

    def _beat(self) -> None:
        while not self._stop.wait(self.heartbeat_s):
            self._renew()

    def _renew(self) -> None:
        """Beat unless another has taken over, and remove generations that are over, and what
        interrupted writes have left; a store that fails is asked again at the next."""
        with self._busy:
            try:
                number, holder = self._highest()
                if number >= self._number and holder.get("token") != self._me["token"]:
                    self._taker = holder
                    return
                self._write(beats=self._me["beats"] + 1)
                for name in self.storage.list_names("lock", include_temporary=True):
                    if name < NAME.format(self._number):  # dots are first
                        with suppress(FileNotFoundError):
                            self.storage.fs.rm_file(self.storage.path("lock", name))
                self._renewed = time.monotonic()
            except Exception as error:
                self._trouble = error
                logger.warning("%s could not be renewed: %s", self._path, error)

    def _highest(self) -> tuple[int, dict[str, Any]]:
        """The highest generation and what its file says; nothing where it is being written at this
        moment."""
        while numbers := [
            int(match[1])
            for name in self.storage.list_names("lock")
            if (match := GENERATION.fullmatch(name))
        ]:
            with suppress(FileNotFoundError):  # swept since it was listed: there is a higher one
                path = self.storage.path("lock", NAME.format(max(numbers)))
                content: Any = self.storage.fs.cat_file(path)
                with suppress(ValueError):
                    return max(numbers), json.loads(content)
                return max(numbers), {}
        return 0, {}

    def _write(self, **said: Any) -> None:
        self._me |= said
        self.storage.write(self._path, json.dumps(self._me, indent=1).encode())

    def _is_dead(self, holder: dict[str, Any]) -> bool:
        """Whether the holder was a process of this machine that is no more."""
        here = (self._me["host"], self._me["machine"])
        if None in here or (holder.get("host"), holder.get("machine")) != here:
            return False
        try:
            os.kill(holder["pid"], 0)
        except ProcessLookupError:
            return True
        except PermissionError:  # it lives, or its number does, as somebody else's
            return False
        return read_process_start_time(holder["pid"]) != holder["started"]


def _who(holder: dict[str, Any]) -> str:
    if not holder:
        return "another run"
    return f"{holder['host']} pid {holder['pid']} since {holder['since']}"


def read_process_start_time(pid: int) -> str | None:
    """When a process began, which tells it from another of the same pid; None if it has ended."""
    try:
        said = Path(f"/proc/{pid}/stat").read_text("utf-8", "replace")  # its name is cut anywhere
        state, *fields = said.rpartition(")")[2].split()
    except OSError:
        return None
    return None if state in "ZX" else fields[18]


class ClusterLostError(RunError):
    """Ray has died under the run, and would not answer a farewell."""


@dataclass(eq=False, kw_only=True)
class StopSignal:
    """What asks for an orderly end: one of `signals`, or the clock at `until`, by the time limit.
    A second signal ends at once."""

    signals: Sequence[int] = ()
    deadline: float = math.inf
    limit_s: float | None = None
    _signal: str | None = None
    _terminated: float = -math.inf

    @property
    def reason(self) -> str | None:
        """What asked first, if anything has."""
        if self._signal is None and time.monotonic() > self.deadline:
            return f"the time limit of {self.limit_s:g} s"
        return self._signal

    def install_handlers(self) -> None:
        """Take the signals from whoever has them."""
        for number in self.signals:
            signal.signal(number, self._asked)

    def _asked(self, number: int, frame: FrameType | None) -> None:
        name = "Ctrl-C" if number == signal.SIGINT else signal.Signals(number).name
        if number == signal.SIGTERM:
            before, self._terminated = self._terminated, time.monotonic()
            if self._terminated - before < DUPLICATE_SIGTERM_S:
                return
        if self._signal is not None:
            raise KeyboardInterrupt(name)
        self._signal = name


@contextmanager
def listen_for_stop(settings: Mapping[str, Any]) -> Iterator[StopSignal]:
    """What may end a run early, in this context. The time limit is kept with the grace in it.
    Python takes signals in the main thread alone: elsewhere only the time limit counts."""
    limit_s, grace_s = settings["cluster"]["time_limit_s"], settings["cluster"]["grace_s"]
    until = math.inf if limit_s is None else time.monotonic() + limit_s - grace_s
    main = threading.current_thread() is threading.main_thread()
    signals = (signal.SIGTERM, signal.SIGINT) if main else ()
    stop = StopSignal(signals=signals, deadline=until, limit_s=limit_s)
    before = {number: signal.getsignal(number) for number in signals}
    stop.install_handlers()
    try:
        yield stop
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
