"""A lock with a heartbeat that lets one driver at a time write to a run directory.

It works on any file system and object store:

    <out>/lock/000007.json    Generation 7: its holder, and a counter that each heartbeat raises.

The creator of the highest generation holds the lock. A generation's file can be created only once,
so exactly one of several competing processes gets the next generation. A process may try to create
it once the highest generation is released, its holder is known to be dead, or its file has not
changed for `expiry_s`. The waiting process measures that time itself, so clocks need not agree. A
holder that missed its heartbeats for so long finds a higher generation and must stop.
"""

import json
import logging
import os
import re
import shlex
import socket
import sys
import threading
import time
import uuid
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from typing import Any, Self

from ....core.components.user_code.functions import hide_packed_functions
from ....core.storage.files import Storage
from ....core.system.credentials import redact_secrets
from ....core.system.platforms import refuse_windows
from ....core.system.retry import call_with_retries
from ....errors import RunError, UsageError
from ..processes import read_machine_id, read_process_start_time

logger = logging.getLogger(__name__)

LOCK_DIRECTORY = "lock"
GENERATION_FILE_FORMAT = "{:06d}.json"
GENERATION_FILE_PATTERN = re.compile(r"(\d{6,})\.json")

Holder = dict[str, Any]
"""The content of a generation's file. It is empty if the file is still being written."""


@dataclass(eq=False)
class Lock:
    """A context manager that holds the lock of a run directory.

    Entering waits while another process holds the lock. It raises `UsageError` if the wait lasts
    longer than `wait_s`, if the directory cannot be written, or on Windows.

    Attributes:
        wait_s: The longest time to wait for another holder.
        heartbeat_s: The time between two renewals of the lock.
        expiry_s: The time without a renewal after which another process may take the lock.
        log: Called once with a message that names the other holder, if there is a wait.
        subject: The setting and the value that messages name. The default is the storage as `out`.
    """

    storage: Storage
    wait_s: float
    heartbeat_s: float = 5.0
    expiry_s: float = 30.0
    log: Callable[[str], None] = print
    subject: str = ""
    _has_logged_wait: bool = False
    _successor: Holder | None = None
    _renewal_error: Exception | None = None
    _renewal_mutex: threading.Lock = field(default_factory=threading.Lock)
    _stop: threading.Event = field(default_factory=threading.Event)

    def __enter__(self) -> Self:
        refuse_windows("A run")
        self.subject = self.subject or f"out={self.storage.out}"
        self._record = _build_holder_record()
        try:
            self._generation = self._acquire()
        except OSError as error:
            raise UsageError(
                f"{self.subject}: The directory cannot be written ({error}). Make it writable, or "
                f"choose another directory with {self._setting}=."
            ) from None
        self._renewed_at = time.monotonic()
        self._path = self._get_path(self._generation)
        self._thread = threading.Thread(target=self._run_heartbeat, name="lock", daemon=True)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()
        if self._successor is not None:
            return
        try:
            call_with_retries(partial(self._update_record, released=True))
        except Exception as error:
            logger.error(
                "The lock %s could not be released (%s). It will expire by itself.",
                self._path,
                error,
            )

    def check(self) -> None:
        """Verify that this process still holds the lock.

        If the heartbeat is late, as it is after the process was suspended, the lock is renewed
        first. A short outage of the store is tolerated. That is safe, because a process that takes
        the lock over first fences off the writers of this run.

        Raises:
            RunError: If another run has taken the lock, or if renewals have failed for longer than
                both `wait_s` and `expiry_s`.
        """
        if self._successor is None and time.monotonic() - self._renewed_at > 2 * self.heartbeat_s:
            self._renew()
        if self._successor is not None:
            raise RunError(
                f"{self.subject}: The directory was taken over by "
                f"{_describe_holder(self._successor)} while this run did not respond. The finished "
                "rows are kept. Run the same command again to compute the rest."
            )
        unrenewed_s = time.monotonic() - self._renewed_at
        if unrenewed_s > max(self.expiry_s, self.wait_s):
            raise RunError(
                f"{self.subject}: The lock could not be renewed for {unrenewed_s:.0f} s "
                f"({self._renewal_error}). Check that the storage is reachable, and run the same "
                "command again to compute the rest."
            )

    def is_held(self) -> bool:
        """Check whether a living or dead process has not released the lock. This only reads."""
        generation, holder = call_with_retries(self._read_highest_generation)
        return bool(generation) and not holder.get("released")

    @property
    def _setting(self) -> str:
        return self.subject.partition("=")[0]

    def _acquire(self) -> int:
        """Wait until this process has created the highest generation, and return its number.

        A lock that is released, expired or held by a dead process is taken over. `UsageError` is
        raised if another process still holds it after `wait_s`.
        """
        started_at = last_change_at = time.monotonic()
        last_seen: tuple[int, Holder] = (0, {})
        while True:
            generation, holder = call_with_retries(self._read_highest_generation)
            if self._is_this_lock(holder):
                return generation
            now = time.monotonic()
            if (generation, holder) != last_seen:
                last_seen = (generation, holder)
                last_change_at = now
            has_expired = now - last_change_at > self.expiry_s
            if not generation or holder.get("released") or self._is_dead(holder) or has_expired:
                self._try_to_create(generation + 1)
            else:
                self._wait_for_holder(holder, now - started_at)

    def _try_to_create(self, generation: int) -> None:
        """Create the lock file with this number, unless a competing process is faster.

        Losing to a competitor is not an error. Other errors of the store are raised as `OSError`.
        """
        create = partial(self.storage.create, self._get_path(generation), self._encode_record())
        try:
            call_with_retries(create)
        except FileExistsError:
            pass
        except FileNotFoundError:
            # A faster competitor removes half-written files, including our temporary file. If there
            # is no such competitor, the error is real.
            if self._read_highest_generation()[0] < generation:
                raise

    def _wait_for_holder(self, holder: Holder, waited_s: float) -> None:
        """Sleep briefly, or raise `UsageError` if the wait has reached `wait_s`."""
        in_use = f"{self.subject} is in use by {_describe_holder(holder)}."
        if waited_s >= self.wait_s:
            raise UsageError(
                f"{in_use} It was not released within {self.wait_s:g} s. Raise lock.wait_s, stop "
                f"the other command, or choose another directory with {self._setting}=."
            )
        if not self._has_logged_wait:
            self.log(f"{in_use} Waiting up to {self.wait_s:g} s (lock.wait_s).")
            self._has_logged_wait = True
        time.sleep(min(1.0, self.heartbeat_s))

    def _run_heartbeat(self) -> None:
        """Renew the lock at regular intervals until the context ends."""
        while not self._stop.wait(self.heartbeat_s):
            self._renew()

    def _renew(self) -> None:
        """Write a heartbeat, unless another process has taken over. Errors are only logged."""
        with self._renewal_mutex:
            try:
                generation, holder = self._read_highest_generation()
                if generation >= self._generation and not self._is_this_lock(holder):
                    self._successor = holder
                    return
                self._update_record(beats=self._record["beats"] + 1)
                self._remove_old_files()
                self._renewed_at = time.monotonic()
            except Exception as error:
                self._renewal_error = error
                logger.error(
                    "The lock %s could not be renewed (%s). The next heartbeat tries again.",
                    self._path,
                    error,
                )

    def _remove_old_files(self) -> None:
        """Remove earlier generations and the temporary files of interrupted writes."""
        current_name = GENERATION_FILE_FORMAT.format(self._generation)
        for name in self.storage.list_names(LOCK_DIRECTORY, include_temporary=True):
            # Temporary names start with a dot, which sorts before digits.
            if name < current_name and re.fullmatch(r"\.?\d{6,}\.json(\.[0-9a-f]{32})?", name):
                with suppress(FileNotFoundError):
                    self.storage.fs.rm_file(self.storage.path(LOCK_DIRECTORY, name))

    def _read_highest_generation(self) -> tuple[int, Holder]:
        """Return the highest generation's number and holder, or `(0, {})` if there is no lock."""
        while generations := self._list_generations():
            highest = max(generations)
            try:
                content: Any = self.storage.fs.cat_file(self._get_path(highest))
            except FileNotFoundError:  # The holder of a newer generation has just removed it.
                continue
            try:
                return highest, json.loads(content)
            except ValueError:  # The file is being written at this moment.
                return highest, {}
        return 0, {}

    def _list_generations(self) -> list[int]:
        """Return the numbers of the generations that have a file."""
        matches = map(GENERATION_FILE_PATTERN.fullmatch, self.storage.list_names(LOCK_DIRECTORY))
        return [int(match[1]) for match in matches if match]

    def _get_path(self, generation: int) -> str:
        """Return the path of a generation's file."""
        return self.storage.path(LOCK_DIRECTORY, GENERATION_FILE_FORMAT.format(generation))

    def _encode_record(self) -> bytes:
        """Return the content of this lock's file."""
        return json.dumps(self._record, indent=1).encode()

    def _update_record(self, **changes: Any) -> None:
        """Change some fields of this lock's record and rewrite its file."""
        self._record |= changes
        self.storage.write(self._path, self._encode_record())

    def _is_this_lock(self, holder: Holder) -> bool:
        """Return whether this object wrote a holder's record."""
        return holder.get("token") == self._record["token"]

    def _is_dead(self, holder: Holder) -> bool:
        """Return whether the holder is a process on this machine that has ended.

        The result is False for a holder on another machine, whose state is unknown.
        """
        this_machine = (self._record["host"], self._record["machine"])
        if None in this_machine or (holder.get("host"), holder.get("machine")) != this_machine:
            return False
        try:
            os.kill(holder["pid"], 0)
        except ProcessLookupError:
            return True
        except PermissionError:  # A process with that ID exists and belongs to another user.
            return False
        return read_process_start_time(holder["pid"]) != holder["started"]


def _build_holder_record() -> Holder:
    """Describe this process for a lock file, with a token that is unique to this acquisition."""
    return {
        "token": uuid.uuid4().hex,
        "host": socket.gethostname(),
        "machine": read_machine_id(),
        "pid": os.getpid(),
        "started": read_process_start_time(os.getpid()),
        "since": datetime.now(UTC).isoformat(" ", "seconds"),
        "command": shlex.join(redact_secrets(hide_packed_functions(sys.orig_argv))),
        "beats": 0,
        "released": False,
    }


def _describe_holder(holder: Holder) -> str:
    """Return the holder's host, process ID and start time as a phrase for messages.

    The result is "another run" if the holder's record is empty.
    """
    if not holder:
        return "another run"
    return f"{holder['host']} pid {holder['pid']} since {holder['since']}"
