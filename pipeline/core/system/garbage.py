"""Keep the garbage collector from scanning the objects of imported libraries again and again."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager
from threading import Event

_IS_FROZEN = Event()


@contextmanager
def freeze_existing_objects() -> Iterator[None]:
    """Collect only new objects during a block, unless the process has frozen objects already."""
    if _IS_FROZEN.is_set() or gc.get_freeze_count():
        _IS_FROZEN.set()  # That count visits every frozen object, so it is not repeated.
        yield
        return
    gc.freeze()
    _IS_FROZEN.set()
    try:
        yield
    finally:
        _IS_FROZEN.clear()
        gc.unfreeze()


@contextmanager
def pause_collection() -> Iterator[None]:
    """Collect no garbage during a block that imports large libraries, whose objects all stay."""
    if not gc.isenabled():
        yield
        return
    gc.disable()
    try:
        yield
    finally:
        # This moves the new objects to the oldest generation, so no young collection scans them.
        with freeze_existing_objects():
            gc.enable()
