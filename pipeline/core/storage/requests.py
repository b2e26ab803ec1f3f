"""The record of what all commands have requested of a run directory.

A run adds its request to `<out>/scope/requests-<kind>.json` before it computes anything, and a join
adds those of its sources. `balance` subtracts the stored rows from these requests.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Literal

import pyarrow as pa
import pyarrow.compute as pc

from ...migrations import requests as earlier
from .directory import RunDir
from .outdated import SCOPE_FOLDER
from .provenance import StoredSettings, keep_distinct_settings
from .scope import RowScope, load_last_scope, was_joined_last
from .selections import Selection

WHOLE = "0/1"
SAMPLES_FILE = f"{SCOPE_FOLDER}/earlier-samples.json"
"""The requests whose random samples an earlier release has drawn."""
KeysByShard = Mapping[str, pa.Array]
State = Literal["open", "finished", "decided", "superseded"]


@dataclass(frozen=True, kw_only=True)
class RequestedResult:
    """The rows of one fingerprint that one run has requested for its images.

    Attributes:
        variants: Each image gets a row for each of these, such as the objectives.
        selection: The settings that have chosen the images, of which `part` is the slice.
        images: They are unknown only for a directory that has not recorded them.
        state: A run is `open` until it has all its rows, or until `until` has `decided`. It is
            `superseded` once the same settings have chosen other images, or the user withdraws it.
        source: The directory that was to compute the rows, if a join has copied the request.
        mismatch: How the slices that a joined result lacks were computed differently, if they were.
    """

    fingerprint: str
    method: str
    variants: Sequence[Any]
    selection: Selection
    part: str = WHOLE
    images: KeysByShard | None = field(default=None, repr=False, compare=False)
    state: State = "open"
    source: str = ""
    mismatch: str = ""

    @property
    def subject(self) -> tuple[str, Selection]:
        """A key that is equal for all slices of the same result and selection of images."""
        return self.fingerprint, replace(self.selection, name="")

    @property
    def slot(self) -> tuple[str, Selection, str]:
        """A key that also includes the slice, so that a repeated run replaces its request."""
        return *self.subject, self.part


def list_requested(scope: RowScope) -> list[RequestedResult]:
    """List each result of a scope with its images."""
    return [
        replace(result, images=entry.keys_by_shard)
        for entry in scope.entries
        for result in list_stored_results(entry.settings)
    ]


def list_stored_results(stored: StoredSettings) -> list[RequestedResult]:
    """List the results that some metadata names. It does not say which images they cover."""
    return [
        RequestedResult(
            fingerprint=fingerprint,
            method=method,
            variants=[variant for name, variant in stored.wanted or () if name == method],
            selection=Selection.read(stored.dataset),
            part=stored.dataset.get("slice") or WHOLE,
        )
        for method, fingerprint in stored.fingerprints.items()
    ]


def load_requests(run: RunDir) -> list[RequestedResult]:
    """Read the record, from the oldest request to the newest."""
    record = run.read_optional_json(_name_file(run), dict)
    if not record:
        return _recover_requests(run)
    return _decode(record)


def save_requests(run: RunDir, requests: Sequence[RequestedResult]) -> None:
    """Write the record. The caller must hold the directory's lock."""
    images: list[KeysByShard | None] = []  # Most requests share them.
    entries = []
    for request in requests:
        if request.images not in images:
            images.append(request.images)
        number = images.index(request.images)
        entries.append(vars(request) | {"selection": vars(request.selection), "images": number})
    record = {"requests": entries, "images": images}
    content = json.dumps(record, default=lambda keys: keys.to_pylist()).encode()
    run.write_with_retries(run.path(_name_file(run)), content)


def add_requests(
    recorded: Iterable[RequestedResult], new: Sequence[RequestedResult]
) -> list[RequestedResult]:
    """Append requests, each of which takes the place of an earlier one with the same settings."""
    successors = {request.slot: request for request in new}
    kept = []
    for request in recorded:
        if (successor := successors.get(request.slot)) is None:
            kept.append(request)
        elif not _includes(successor.images or {}, request.images or {}):
            kept.append(replace(request, state="superseded"))
    return [*kept, *new]


def withdraw_open_requests(run: RunDir) -> list[RequestedResult]:
    """Give up the requests of stopped runs, and return them. The caller must hold the lock."""
    requests = load_requests(run)
    if withdrawn := [request for request in requests if request.state == "open"]:
        kept = [request for request in requests if request.state != "open"]
        save_requests(run, [*(replace(own, state="superseded") for own in withdrawn), *kept])
    return withdrawn


def _includes(images: KeysByShard, others: KeysByShard) -> bool:
    return images == others or all(
        shard in images and pc.all(pc.is_in(keys, images[shard])).as_py()
        for shard, keys in others.items()
        if len(keys)
    )


def _name_file(run: RunDir) -> str:
    return f"{SCOPE_FOLDER}/requests-{run.kind.folder}.json"


def _decode(record: Mapping[str, Any]) -> list[RequestedResult]:
    images = [
        own if own is None else {shard: pa.array(keys, pa.string()) for shard, keys in own.items()}
        for own in record["images"]
    ]
    return [
        RequestedResult(
            **entry
            | {"selection": Selection.read(entry["selection"]), "images": images[entry["images"]]}
        )
        for entry in record["requests"]
    ]


def _recover_requests(run: RunDir) -> list[RequestedResult]:
    """Read what a directory of an earlier release tells of its joins and of its last command."""
    joined = run.read_optional_json(earlier.JOIN_FILE, dict)
    requests = _decode(earlier.upgrade_join_record(joined, run.kind.stored_name))
    if (scope := load_last_scope(run, run.kind)) is not None:
        decision = run.read_optional_json(earlier.DECISION_FILE, dict)
        state = earlier.guess_request_state([x.settings.until for x in scope.entries], decision)
        last = [] if was_joined_last(run) else list_requested(scope)
        return add_requests(requests, [replace(result, state=state) for result in last])
    if earlier.has_killed_run(run.kind.stored_name, run.list_names(SCOPE_FOLDER)):
        by_part = run.map_part_paths(run.read_part_settings)
        for stored in keep_distinct_settings(stored for own in by_part for stored in own):
            requests += list_stored_results(stored)
    return requests
