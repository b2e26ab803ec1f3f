"""Give the target the records that one command over all sources would have written."""

import json
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

import pyarrow as pa

from ...analysis.report.method_styles import STYLES_FILE_STEM, MethodStyles
from ...analysis.statistics.summary_files import replace_table
from ...core.storage import RowScope, ScopeEntry
from ...core.storage.gaps import find_unfinished
from ...core.storage.joined import JoinedDatasets
from ...core.storage.requests import (
    WHOLE,
    KeysByShard,
    RequestedResult,
    add_requests,
    list_stored_results,
)
from ...core.storage.selections import Selection, load_coverages, record_coverages
from ...data.summary import SUMMARY_FILE
from ...runtime.config import history
from ...runtime.sweep.cell_records import load_cell_records, save_cell_records
from ...runtime.verification import read_last_accepted_settings
from .datasets import NO_SELECTION, keep_distinct
from .directories import Directory
from .index import RowIndex, list_distinct
from .slices import explain_missing_slices


def join_scopes(
    index: RowIndex, datasets: JoinedDatasets, model_names: Mapping[str, str]
) -> RowScope:
    """Unite the last commands of the sources. Slices of one command become one entry."""
    groups: dict[str, list[ScopeEntry]] = defaultdict(list)
    for source in index.sources:
        for entry in source.entries or _request_all_rows(index, source):
            rows = [entry.settings.fingerprints, sorted(entry.settings.wanted or ())]
            groups[json.dumps(rows, sort_keys=True)].append(entry)
    united: dict[frozenset[int], KeysByShard] = {}  # Most entries of a source share their keys.
    entries = []
    for group in groups.values():
        keys = {id(entry.keys_by_shard): entry.keys_by_shard for entry in group}
        if frozenset(keys) not in united:
            united[frozenset(keys)] = _unite_keys(list(keys.values()))
        first = group[0]
        names = filter(None, map(model_names.get, first.settings.fingerprints.values()))
        dataset = datasets.get(first.settings.dataset)
        entries.append(
            replace(
                first.replace_settings(dataset=dataset, out=index.target.name),
                model=next(names, first.model),
                keys_by_shard=united[frozenset(keys)],
            )
        )
    return RowScope(tuple(entries))


def join_cells(index: RowIndex) -> None:
    """Record the cells of the sources' sweeps."""
    cells = {repr(cell): cell for source in index.sources for cell in load_cell_records(source.run)}
    if cells:
        save_cell_records(index.target.run, list(cells.values()))


def join_commands(index: RowIndex, datasets: JoinedDatasets) -> None:
    """Write `command.txt`, `config.yaml` and `dataset.txt`."""
    run = index.target.run
    histories = (history.read_command_history(x.run.out) for x in index.directories)
    lines = "".join(histories).splitlines(keepends=True)
    text = "".join(dict.fromkeys(lines))
    run.write(run.path(history.COMMAND_FILE), text.encode(errors="surrogateescape"))

    documents, summaries = [], []
    for source in index.sources:
        for settings in read_last_accepted_settings(source.run):
            stored, joined = settings["dataset"], dict(datasets.get(settings["dataset"]))
            selection = {x: stored[x] for x in NO_SELECTION if x in stored and x != "slice"}
            documents.append({**settings, "out": run.out, "dataset": joined | selection})
        with suppress(FileNotFoundError):
            summaries.append(source.read_file(SUMMARY_FILE))
    if documents:
        history.record_command(keep_distinct(documents), is_repeat=not history.CURRENT_COMMAND)
    if summaries:
        run.write(run.path(SUMMARY_FILE), b"".join(dict.fromkeys(summaries)))


def join_coverages(index: RowIndex) -> None:
    """Record what the selections of the sources cover."""
    for source in index.sources:
        if coverages := load_coverages(source.run):
            record_coverages(index.target.run, coverages)


def join_display_names(index: RowIndex) -> None:
    """Give the methods that are new in the target the display names of their sources."""
    run = index.target.run
    known = MethodStyles.load(run, ()).colours
    names = {
        method: name
        for source in reversed(index.sources)
        for method, name in MethodStyles.load(source.run, ()).chosen_names.items()
        if method not in known
    }
    if names:
        styles = MethodStyles.load(run, [*index.methods.values(), *names], names)
        replace_table(run, STYLES_FILE_STEM, styles.to_table())


def _request_all_rows(index: RowIndex, source: Directory) -> list[ScopeEntry]:
    """Describe all current rows of a source that does not record its last command."""
    own_N = index.current_N & index.directory.mark([source])
    keys, objectives = defaultdict(list), defaultdict(list)
    for ((_, shard, key),) in list_distinct(own_N, index.image):
        keys[shard].append(key)
    for ((fingerprint, objective),) in list_distinct(own_N, index.row_type):
        objectives[fingerprint].append(objective)
    keys_by_shard = {shard: pa.array(own) for shard, own in keys.items()}
    entries = []
    for stored in source.stored:
        methods = stored.fingerprints.items()
        if wanted := [[name, x] for name, fingerprint in methods for x in objectives[fingerprint]]:
            entries.append(ScopeEntry.request_stored(stored, wanted, keys_by_shard))
    return entries


def _unite_keys(selections: Sequence[KeysByShard]) -> KeysByShard:
    arrays = defaultdict(list)
    for keys_by_shard in selections:
        for shard, keys in keys_by_shard.items():
            arrays[shard].append(keys)
    return {shard: pa.concat_arrays(own).unique().sort() for shard, own in sorted(arrays.items())}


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
