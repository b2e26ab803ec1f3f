"""Say what a run directory lacks of its requests: rows of unfinished runs, and slices of joins."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from itertools import combinations, islice
from math import gcd, lcm

from ..system.counts import join_words
from .balance import subtract_stored_rows
from .directory import RunDir
from .requests import SAMPLES_FILE, WHOLE, RequestedResult, list_requested, load_requests
from .scope import RowScope, RunView, load_last_scope

PREFIX = "The results are incomplete, because"
MISMATCH_ADVICE = (
    " The slices were not computed alike: {}. Repeat one command with the settings of the other, "
    "and join them again."
)
MAX_NAMED = 8
Gap = tuple[str, str, Collection[str]]
"""The cause, the advice, and the fingerprints that are affected."""


def list_gaps(run: RunDir) -> list[str]:
    """Return a sentence for each part of a view's rows that was requested and is missing."""
    remembered = run.remembered if isinstance(run, RunView) else {}
    if "gaps" not in remembered:
        directory = RunDir(run.out, run.kind)
        requests = load_requests(directory)
        if isinstance(run, RunView) and run.is_restricted:
            shown = {request.subject for request in list_requested(run.scope)}
            requests = [request for request in requests if request.subject in shown]
        elif any(request.state == "open" for request in requests):
            # A result without any row is in no table, unless a join waits for it.
            stored = run.index_stored_settings()
            requests = [x for x in requests if x.source or x.fingerprint in stored]
        remembered["gaps"] = describe_gaps(directory, requests)
    return remembered["gaps"]


def lacks_rows(run: RunDir, fingerprints: Collection[str] = ()) -> bool:
    """Check whether a directory lacks rows that its last command or any join has requested.

    With `fingerprints`, the last command counts only for these.
    """
    requests = reopen_last_requests(run)
    scope = load_last_scope(run, run.kind)
    last = {request.subject for request in (list_requested(scope) if scope else requests)}
    own = {subject for subject in last if subject[0] in fingerprints or not fingerprints}
    own |= {request.subject for request in requests if request.source}
    return bool(describe_gaps(run, [request for request in requests if request.subject in own]))


def reopen_last_requests(run: RunDir) -> list[RequestedResult]:
    """Load the requests, with those of the last command marked open so their rows are counted."""
    last = {x.slot for x in list_requested(load_last_scope(run, run.kind) or RowScope())}
    return [
        replace(x, state="open") if x.state == "finished" and x.images and x.slot in last else x
        for x in load_requests(run)
    ]


def describe_gaps(run: RunDir, requests: Sequence[RequestedResult]) -> list[str]:
    """Return a sentence for each unfinished run, and for missing or shifted slices of a join."""
    requests = [request for request in requests if request.state != "superseded"]
    affected: dict[tuple[str, str], set[str]] = defaultdict(set)
    gaps = (*find_unfinished(run, requests), *_check_slices(run, requests))
    for cause, advice, fingerprints in gaps:
        affected[cause, advice].update(fingerprints)
    methods = {request.fingerprint: request.method for request in requests}
    sentences = []
    for (cause, advice), fingerprints in affected.items():
        names = _name_first(sorted({methods[fingerprint] for fingerprint in fingerprints}))
        subject = (
            f" for some results of {names}" if names and fingerprints != methods.keys() else ""
        )
        sentences.append(f"{PREFIX} {cause}{subject}.{advice}")
    return sentences


def find_unfinished(run: RunDir, requests: Sequence[RequestedResult]) -> Iterator[Gap]:
    """Yield a gap for each directory whose open requests lack rows.

    Without its images, a request counts as unfinished until finished slices cover its own.
    """
    finished: dict[object, set[str]] = defaultdict(set)
    by_source: dict[str, list[RequestedResult]] = defaultdict(list)
    for request in requests:
        if request.state == "finished":
            finished[request.subject].add(request.part)
        elif request.state == "open":
            by_source[request.source].append(request)
    for source, own in by_source.items():
        advice = " Repeat the run to finish it."
        advice = " Let its command finish, and join it again." if source else advice
        name = source or "the run"
        if missing := subtract_stored_rows(run, own).count_missing():
            cause = f"{name} lacks {missing.total():,} of its rows"
            yield cause, advice, {fingerprint for fingerprint, _ in missing}
        elif unknown := [
            x for x in own if x.images is None and not _covers(finished[x.subject], x.part)
        ]:
            yield f"{name} has not finished", advice, {request.fingerprint for request in unknown}


def _check_slices(run: RunDir, requests: Sequence[RequestedResult]) -> Iterator[Gap]:
    """Yield the gaps between the slices of each joined result."""
    by_subject: dict[object, list[RequestedResult]] = defaultdict(list)
    for request in requests:
        by_subject[request.subject].append(request)
    are_shifted: dict[tuple[int, ...], bool] = {}  # Most results share their images.
    for own in by_subject.values():
        if not any(request.source for request in own):
            continue
        fingerprints = {own[0].fingerprint}
        if missing := list_missing_slices({request.part for request in own}):
            mismatch = max(request.mismatch for request in own)
            cause = f"no joined directory has dataset.slice={_name_first(missing)}"
            yield cause, MISMATCH_ADVICE.format(mismatch) if mismatch else "", fingerprints
        if (key := tuple(id(request.images) for request in own)) not in are_shifted:
            are_shifted[key] = _are_shifted(own)
        if are_shifted[key]:
            earlier = run.read_optional_json(SAMPLES_FILE, dict).get("requests", ())
            is_earlier = any(selection == vars(own[0].selection) for selection, *_ in earlier)
            cause, advice = explain_overlap(is_earlier=is_earlier)
            yield cause, f"{advice} Then repeat the join.", fingerprints


def explain_overlap(*, is_earlier: bool) -> tuple[str, str]:
    """Return why two slices share images, and the advice. `is_earlier` means an old sample."""
    if is_earlier:
        return (
            "the sample of one slice was drawn by version 0.6 or earlier, which chose other images",
            " Compute that slice again in a new directory.",
        )
    return (
        "images were added or removed between the runs of two slices",
        " Repeat the commands of both slices.",
    )


def count_shared_images(first: RequestedResult, second: RequestedResult) -> int:
    """Count the images that two slices share although they should not, as 0/2 and 1/4."""
    (first_number, first_n), (second_number, second_n) = map(
        _parse_slice, (first.part, second.part)
    )
    if (first_number - second_number) % gcd(first_n, second_n) == 0:
        return 0
    first_images, second_images = first.images or {}, second.images or {}
    return sum(
        len(set(first_images[shard].to_pylist()) & set(second_images[shard].to_pylist()))
        for shard in first_images.keys() & second_images.keys()
    )


def _are_shifted(requests: Sequence[RequestedResult]) -> bool:
    """Check whether slices overlap, which means that they were taken from different selections.

    That does no harm if all slices of a later division are there, and share none.
    """
    latest = {request.part: request for request in requests if request.images}
    divisions: dict[int, list[set[tuple[str, str]]]] = defaultdict(list)
    for part, request in latest.items() if len(latest) > 1 else ():
        images = request.images or {}
        names = {(shard, key) for shard, keys in images.items() for key in keys.to_pylist()}
        divisions[_parse_slice(part)[1]].append(names)
    is_shifted = len(divisions) > 1 and any(
        count_shared_images(first, second)
        for first, second in combinations(latest.values(), 2)
        if _parse_slice(first.part)[1] != _parse_slice(second.part)[1]
    )
    for n_slices, own in divisions.items():
        overlaps = len(set().union(*own)) < sum(map(len, own))
        is_shifted = overlaps or (is_shifted and len(own) < n_slices)
    return is_shifted


def list_missing_slices(parts: Collection[str], within: str = WHOLE) -> list[str]:
    """List the first slices that `parts` lack to cover `within`. 0/2 covers 0/4 and 2/4."""
    slices = set(map(_parse_slice, parts))
    sizes = sorted({n for _, n in slices}, reverse=True)
    first, step = _parse_slice(within)

    def list_missing(n: int) -> list[str]:
        divisors = [size for size in sizes if n % size == 0]
        numbers = range(first, n, step)
        missing = (f"{i}/{n}" for i in numbers if slices.isdisjoint((i % x, x) for x in divisors))
        return list(islice(missing, MAX_NAMED + 1))

    return min((list_missing(lcm(size, step)) for size in sizes), key=len)


def _covers(parts: Collection[str], part: str) -> bool:
    return bool(parts) and not list_missing_slices(parts, within=part)


def _parse_slice(part: str) -> tuple[int, int]:
    number, _, n_slices = part.partition("/")
    return int(number), int(n_slices)


def _name_first(names: list[str]) -> str:
    return join_words(names if len(names) <= MAX_NAMED else [*names[:MAX_NAMED], "others"])
