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
