"""Run a command in the caller's process, and leave that process as it was."""

import gc
import os
import re
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from importlib import import_module, invalidate_caches
from pathlib import Path
from typing import Any

import psutil
import torch

from ..core.components.user_code.functions import lend_functions
from ..core.components.user_code.ownership import find_import_root, is_own_file
from ..core.system.credentials import redact_secrets
from ..core.system.garbage import freeze_existing_objects
from ..core.system.torch_state import (
    avoid_cudnn_attention,
    preserve_torch_settings,
    seed_global_generators,
)
from ..errors import RunError, UsageError
from ..inference.engine.memory import keep_freed_memory
from ..runtime.run.errors import RunInterruptedError
from ..runtime.tracking import preserve_wandb_session
from .borrowing import use_pytorch_defaults
from .command_output import CommandOutput

NAMES_CODE = re.compile(
    r"\+*((methods|metrics)=.*(?<!\.zip):|plugins=(?!\[torch\]$)|model\.name=[\w.]+$)"
)
"""Matches an argument that names the user's code instead of passing an object."""
_COMMAND_LOCK = threading.RLock()
"""A command changes the state of the whole process, so only one thread can run one."""


def run_in_this_process(
    job: str,
    arguments: Sequence[str],
    output: CommandOutput,
    variables: Mapping[str, str],
    functions: Mapping[str, Any],
) -> int:
    """Run a command in the calling thread, and return its exit status. Errors are raised.

    `functions` holds the caller's objects by the references that stand for them in `arguments`.
    """
    command = import_module(f"pixel_quorum.jobs.{job}").main
    with (
        borrow_process(variables, reloads=any(map(NAMES_CODE.match, arguments))),
        preserve_wandb_session(),
        output.filter_own_lines(),
        lend_functions(functions),
    ):
        try:
            return command.run(arguments)
        except RunInterruptedError as error:
            raise KeyboardInterrupt(str(error)) from None
        except (UsageError, RunError) as error:  # A notebook stores what it displays.
            error.args = tuple(redact_secrets(error.args))
            raise


@contextmanager
def borrow_process(variables: Mapping[str, str], *, reloads: bool) -> Iterator[None]:
    """Temporarily set the environment, PyTorch's state and the imports as in a new process."""
    with (
        _COMMAND_LOCK,
        _free_new_networks(),
        _set_variables(variables),
        _borrow_pytorch(),
        _import_as_a_new_process(reloads=reloads),
    ):
        yield


@contextmanager
def _free_new_networks() -> Iterator[None]:
    """Give the GPU its memory back after a block. Cycles of references hold networks there."""
    with freeze_existing_objects():
        try:
            yield
        finally:
            gc.collect()
            torch.cuda.empty_cache()


@contextmanager
def _set_variables(variables: Mapping[str, str]) -> Iterator[None]:
    """Add to the environment, and afterwards undo that and the command's own changes."""
    before = dict(os.environ)
    os.environ.update(variables)
    try:
        yield
    finally:
        for name in os.environ.keys() - before.keys():
            del os.environ[name]
        os.environ.update(before.items() - os.environ.items())


@contextmanager
def _borrow_pytorch() -> Iterator[None]:
    """Give PyTorch the state that it has in a worker, and restore the caller's state afterwards."""
    gpus = range(torch.cuda.device_count()) if torch.cuda.is_initialized() else ()
    with (
        preserve_torch_settings(),
        use_pytorch_defaults(),
        torch.autocast("cpu", enabled=False),
        torch.autocast("cuda", enabled=False),
        avoid_cudnn_attention(),
        keep_freed_memory(),
        torch.random.fork_rng(gpus),
        seed_global_generators(0),
    ):
        torch.backends.cudnn.benchmark = False  # Nearly every batch has a new shape.
        # In the deterministic mode, CUDA refuses some backward passes, as of adaptive pooling.
        torch.set_deterministic_debug_mode("default")
        torch.backends.cudnn.deterministic = False
        yield


@contextmanager
def _import_as_a_new_process(*, reloads: bool) -> Iterator[None]:
    """Find modules in the working directory and, with `reloads`, import edited projects again."""
    hidden = {name: sys.modules.pop(name) for name in _list_edited_modules()} if reloads else {}
    sys.path.append(folder := os.getcwd())
    invalidate_caches()
    try:
        yield
    finally:
        sys.modules.update(hidden)
        if sys.path[-1] == folder:
            sys.path.pop()


def _list_edited_modules() -> list[str]:
    """List the imported modules of each project that has been edited since this process began."""
    started_at = psutil.Process().create_time()
    roots, edited_roots = {}, set()
    for name, module in list(sys.modules.items()):
        file = str(getattr(module, "__dict__", {}).get("__file__"))
        is_source = os.path.isabs(file) and file.endswith(".py")
        if is_source and module is not sys.modules.get("__main__") and is_own_file(file):
            roots[name] = find_import_root(Path(file))
            with suppress(OSError):
                if os.path.getmtime(file) > started_at:
                    edited_roots.add(roots[name])
    return [name for name, root in roots.items() if root in edited_roots]
