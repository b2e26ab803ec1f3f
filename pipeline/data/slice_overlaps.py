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
from ..core.storage.earlier_samples import has_earlier_sample
from ..core.storage.gaps import count_shared_images, explain_overlap
from ..core.storage.requests import WHOLE, RequestedResult, load_requests
from ..core.storage.task_directories import is_task_directory
from ..core.system.command_caches import cache_for_command
from ..core.system.counts import format_count
from ..errors import UsageError

logger = logging.getLogger(__name__)

_RECORDED_SLICE = re.compile(rb"(?m)^ +slice: '?\d+/\d+")


def check_overlapping_slices(run: RunDir, request: RequestedResult) -> None:
    """Refuse a new slice that shares images with another slice in a directory beside `run`.

    A slice that `run` has requested before only gets a warning, because two outdated slices can be
    renewed only one after the other. So does a task of an array, whose join counts an image once.
    """
    if request.part == WHOLE:
        return
    for out, other in _list_neighbouring_slices(run):
        if other.selection != request.selection:
            continue
        if n_shared := count_shared_images(request, other):
            directories = (run, Storage(out))
            is_earlier = any(has_earlier_sample(place, request.selection) for place in directories)
            cause, advice = explain_overlap(is_earlier=is_earlier)
            overlap = (
                f"dataset.slice={request.part} shares {format_count(n_shared, 'images')} with the "
                f"slice {other.part} in {out}, because {cause}."
            )
            if _was_requested(run, request) or is_task_directory(run.location()):
                logger.warning("%s%s", overlap, advice)
                continue
            remedy = (
                f"Compute the slice {other.part} again in a new directory, and move {out} into "
                "another folder."
                if is_earlier
                else f"Repeat the command of {out} first."
            )
            raise UsageError(
                f"{overlap} {remedy} If the two runs need not be disjoint, choose an out in "
                "another folder instead."
            )


def _was_requested(run: RunDir, request: RequestedResult) -> bool:
    """Check whether an earlier command has requested the same slice of a selection in `run`."""
    return any(
        (earlier.selection, earlier.part) == (request.selection, request.part)
        for earlier in load_requests(run)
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
