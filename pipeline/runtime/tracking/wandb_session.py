"""Share W&B's session, of which a process has only one, with a caller or with `wandb agent`.

W&B is imported late, so that a command without W&B does not load it.
"""

import os
import sys
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import Future, wait
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

from ...core.system.error_messages import end_sentence, format_one_line
from ...errors import RunError

SERVICE_VARIABLE = "WANDB_SERVICE"
"""W&B sets this variable while its service process runs."""
_CALLERS_SERVICES: list[str | None] = []
"""For each command that runs in a caller's process, the service that the caller had, if any."""
SETUP_MARGIN_S = 30.0
"""How much longer the start of a session may take than W&B itself waits for its service."""
_ABANDONED_SETUPS: list[Future] = []


@contextmanager
def preserve_wandb_session() -> Iterator[None]:
    """Leave W&B as a block has found it. Once started, it ignores its variables and hooks exits."""
    hooks = (sys.exit, sys.excepthook)
    _CALLERS_SERVICES.append(os.environ.get(SERVICE_VARIABLE))
    try:
        yield
    finally:
        if shut_down_service():
            sys.exit, sys.excepthook = hooks
        _CALLERS_SERVICES.pop()


def shut_down_service() -> bool:
    """End W&B's session and its service process, or return False if they are a caller's.

    A scheduler may have signalled all processes of the job. If W&B missed its service only at exit,
    it would print a long traceback.
    """
    if any(_CALLERS_SERVICES):
        return False
    if SERVICE_VARIABLE in os.environ:
        import wandb

        with suppress(Exception, SystemExit):
            is_disabled = wandb.setup().settings.mode == "disabled"
            wandb.teardown()
            if is_disabled:  # A caller may have set this mode, in which W&B starts no service.
                wandb.setup(wandb.Settings(mode="disabled"))
    return True


@contextmanager
def override_settings(**values: Any) -> Iterator[None]:
    """Change some settings of W&B's session during a block."""
    settings = _start_session().settings
    with ExitStack() as undo:
        for name, value in values.items():
            undo.callback(setattr, settings, name, getattr(settings, name))
            setattr(settings, name, value)
        yield


@contextmanager
def hide_agent() -> Iterator[None]:
    """Keep the ID, project and parameters of a trial of `wandb agent` from the runs of a block."""
    with tempfile.NamedTemporaryFile(suffix=".yaml", buffering=0) as no_parameters:
        no_parameters.write(b"{}")
        with override_settings(sweep_id=None, sweep_param_path=no_parameters.name, launch=False):
            yield


def _start_session() -> Any:
    """Start W&B with a time limit, and return its session. Raise `RunError` after a timeout.

    If W&B's background service fails or starts too late, `wandb.setup()` deadlocks. It therefore
    runs in a thread that can be abandoned. While such a thread is blocked, calls fail at once.
    """
    import wandb

    session: Future = Future()

    def set_up() -> None:
        try:
            session.set_result(wandb.setup())
        except BaseException as error:
            session.set_exception(error)

    cause = ""
    if all(setup.done() for setup in _ABANDONED_SETUPS):
        timeout_s = float(os.environ.get("WANDB__SERVICE_WAIT") or 30) + SETUP_MARGIN_S
        threading.Thread(target=set_up, name="wandb", daemon=True).start()
        if not wait([session], timeout_s).done:
            _ABANDONED_SETUPS.append(session)
        elif isinstance(error := session.exception(), wandb.Error):
            cause = f" {end_sentence(format_one_line(error))}"
        else:
            return session.result()
    raise RunError(
        f"W&B's service has not started.{cause} Set WANDB__SERVICE_WAIT to wait more seconds, or "
        "use tracking=disabled."
    )
