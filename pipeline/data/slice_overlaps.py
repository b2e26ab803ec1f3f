"""Notice that a slice shares images with another slice in a neighbouring run directory.

Slices that separate tuning from testing are never joined, so no later command would compare them.
"""

import logging
import posixpath
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import cast

from ..core.storage import RunDir, Storage
from ..core.storage.directory import READ_THREADS
from ..core.storage.gaps import count_shared_images, explain_overlap
from ..core.storage.requests import WHOLE, RequestedResult, load_requests
from ..core.system.command_caches import cache_for_command
from ..core.system.counts import format_count
from ..errors import UsageError
from .earlier_samples import has_earlier_sample

logger = logging.getLogger(__name__)

_RECORDED_SLICE = re.compile(rb"(?m)^ +slice: '?\d+/\d+")


def warn_of_overlapping_slices(run: RunDir, request: RequestedResult) -> None:
    """Warn of each directory beside `run` in which another slice has some of a request's images."""
    if request.part == WHOLE:
        return
    for out, other in _list_neighbouring_slices(run):
        if other.selection != request.selection:
            continue
        if n_shared := count_shared_images(request, other):
            directories = (run, Storage(out))
            is_earlier = any(has_earlier_sample(own, request.selection) for own in directories)
            cause, advice = explain_overlap(is_earlier=is_earlier)
            logger.warning(
                "dataset.slice=%s shares %s with the slice %s in %s, because %s.%s",
                *(request.part, format_count(n_shared, "images"), other.part, out, cause, advice),
            )


def _list_neighbouring_slices(run: RunDir) -> list[tuple[str, RequestedResult]]:
    """List the distinct slices that the other directories of the same parent have requested."""
    slices = {}
    for out in _list_sliced_neighbours(run.location().rstrip("/")):
        with suppress(UsageError, OSError):  # It may belong to someone else, or be damaged.
            for request in load_requests(RunDir(out, run.kind)):
                if request.state != "superseded":
                    slices[out, request.selection, request.part] = out, request
    return list(slices.values())


@cache_for_command
def _list_sliced_neighbours(location: str) -> list[str]:
    """List the directories beside a location whose last command has set `dataset.slice`."""
    folder, own_name = posixpath.split(location)

    def has_slice(name: str) -> bool:
        with suppress(OSError):
            settings = cast(bytes, parent.fs.cat_file(parent.path(name, "config.yaml")))
            return _RECORDED_SLICE.search(settings) is not None
        return False

    if "://" in location and not folder.partition("://")[2]:  # It is a whole bucket.
        return []
    with suppress(OSError), ThreadPoolExecutor(READ_THREADS) as pool:
        parent = Storage(folder)
        names = [name for name in parent.list_names() if name != own_name]
        are_sliced = zip(names, pool.map(has_slice, names), strict=True)
        return [parent.location(name) for name, is_sliced in are_sliced if is_sliced]
    return []
