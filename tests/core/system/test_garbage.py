"""The garbage collector can be paused, and is then left as it was found."""

import gc
import weakref

import pytest

from pixel_quorum.core.system.garbage import pause_collection


class Cycle:
    def __init__(self):
        self.itself = self


def test_collection_is_paused_only_during_the_block():
    with pause_collection():
        assert not gc.isenabled()
    assert gc.isenabled()


def test_collection_resumes_after_an_error():
    with pytest.raises(ImportError), pause_collection():
        raise ImportError
    assert gc.isenabled()


def test_a_disabled_collector_stays_disabled():
    gc.disable()
    try:
        with pause_collection():
            pass
        assert not gc.isenabled()
    finally:
        gc.enable()


def test_the_garbage_of_a_pause_is_freed_later():
    with pause_collection():
        reference = weakref.ref(Cycle())
    gc.collect()
    assert reference() is None
