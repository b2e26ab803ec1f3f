"""Unite the requests of the directories of a join. The target's gaps then follow from its rows."""

from collections.abc import Collection, Sequence
from dataclasses import replace

from ...core.storage.gaps import find_unfinished
from ...core.storage.requests import WHOLE, RequestedResult, add_requests, list_stored_results
from ...core.storage.selections import Selection
from .directories import Directory
from .index import RowIndex, list_distinct
from .slices import explain_missing_slices


def join_requests(index: RowIndex, replaced: Collection[str]) -> list[RequestedResult]:
    """Merge the requests of a join's directories. `replaced` names results that are dropped."""
    locations = {directory.location for directory in index.directories}
    requests = [
        request
        for request in _list_requests(index.target)
        # A source itself is more recent than what an earlier join has recorded of it.
        if request.fingerprint not in ("", *replaced) and request.source not in locations
    ]
    for source in index.sources:
        offered = [
            replace(request, source=request.source or source.location)
            for request in _list_requests(source)
            if request.source not in locations
        ]
        if source.is_locked and not any(find_unfinished(source.run, source.requests)):
            # Its command has not ended, and may request more, as a sweep does.
            offered = [replace(x, images=None) if x.state == "open" else x for x in offered]
        if not (offered or source.parts):  # Its command has not yet recorded anything.
            unknown = {"fingerprint": "", "method": "", "variants": (), "selection": Selection()}
            offered = [RequestedResult(**unknown, source=source.location)]
        requests = add_requests(requests, offered)
    current = {fingerprint for (fingerprint,) in list_distinct(index.current_N, index.fingerprint)}
    awaited = {"", *(x for own in index.directories for x in _list_last_fingerprints(own))}
    kept = [request for request in requests if request.fingerprint in current | awaited]
    return explain_missing_slices(kept, index.directories)


def _list_last_fingerprints(directory: Directory) -> list[str]:
    last = () if directory.was_joined_last else directory.requested
    unfinished = [x.fingerprint for x in directory.requests if x.source and x.state == "open"]
    return [*unfinished, *(x for stored in last for x in stored.fingerprints.values())]


def _list_requests(directory: Directory) -> Sequence[RequestedResult]:
    """List a directory's requests, after those that only the metadata of its rows tells of."""
    recorded = [x for x in directory.requests if x.fingerprint not in directory.renamed]
    fingerprints = {request.fingerprint for request in recorded}
    subjects, slots = {x.subject for x in recorded}, {x.slot for x in recorded}
    earlier = {
        result.slot: replace(result, state="finished")
        for stored in directory.stored
        for result in list_stored_results(stored)
        if result.fingerprint in directory.fingerprints
        if result.fingerprint not in fingerprints
        # A directory may have computed several slices in turn.
        or (result.part != WHOLE and result.subject in subjects and result.slot not in slots)
    }
    return [*earlier.values(), *recorded]
