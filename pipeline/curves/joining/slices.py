"""Say why slices do not add up to one result, and give up those that have been repeated."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import permutations
from typing import NamedTuple

from ...core.storage.gaps import list_missing_slices
from ...core.storage.requests import WHOLE, RequestedResult, list_stored_results
from ...studies.base.description import ResultDescription
from ...studies.base.differences import find_differences, format_differences
from .directories import Directory
from .index import RowIndex

FREE_FIELDS = ("images.location", "images.selection.slice", "input.given_preprocessing")
"""The fields that do not explain why two slices belong to different results."""
UNKNOWN_CAUSE = "their settings are equal, but another release or other files have computed them"


class _PartialResult(NamedTuple):
    """A result that lacks slices, with the slices that it has and a directory that holds one."""

    request: RequestedResult
    slices: set[str]
    directory: Directory
    description: ResultDescription


def explain_missing_slices(
    requests: Sequence[RequestedResult], directories: Sequence[Directory]
) -> list[RequestedResult]:
    """Give the requests a `mismatch` where their missing slices exist under other settings."""
    by_method: dict[tuple[str, ...], list[_PartialResult]] = defaultdict(list)
    for result in _iter_partial_results(requests, directories):
        metric = result.description.stored.metric_name
        by_method[result.request.method, metric].append(result)
    mismatches: dict[object, str] = {}
    for results in by_method.values():
        mismatches |= _find_mismatches(results)
    return [replace(x, mismatch=mismatches.get(x.subject, "")) for x in requests]


def withdraw_renamed_slices(index: RowIndex) -> set[str]:
    """Leave out the rows that their sources have repeated with another `dataset.name`.

    The result holds the fingerprints that only these sources have supplied to the target.
    """
    for source in index.sources:
        index.current_N &= ~(
            index.directory.mark([source]) & index.fingerprint.mark(source.renamed)
        )
    target = index.target
    renamed = {(x.location, fingerprint) for x in index.sources for fingerprint in x.renamed}
    joined = {(request.source, request.fingerprint) for request in target.requests}
    withdrawn = {x for _, x in joined & renamed} - {x for _, x in joined - renamed}
    index.current_N &= ~(index.in_target_N & index.fingerprint.mark(withdrawn))
    return withdrawn


def _iter_partial_results(
    requests: Sequence[RequestedResult], directories: Sequence[Directory]
) -> Iterator[_PartialResult]:
    slices: dict[object, set[str]] = defaultdict(set)
    for request in requests:
        slices[request.subject].add(request.part)
    origins = {}
    for directory in directories:  # A source comes after the target, which only has its copy.
        for description in directory.descriptions:
            for request in list_stored_results(description.stored):
                if request.method == description.method.name:
                    origins[request.subject] = directory, description
    for request in {x.subject: x for x in requests}.values():
        own, origin = slices[request.subject], origins.get(request.subject)
        if origin and WHOLE not in own and list_missing_slices(own):
            yield _PartialResult(request, own, *origin)


def _find_mismatches(results: Sequence[_PartialResult]) -> Mapping[object, str]:
    """Describe how each result differs from the most similar one that has other slices."""
    closest: dict[object, tuple[int, str]] = {}
    for own, other in permutations(results, 2):
        if not own.slices.isdisjoint(other.slices):
            continue
        first, second = sorted((own, other), key=lambda result: min(result.slices))
        differences = find_differences(first.description, second.description, FREE_FIELDS)
        places = (f"in {result.directory.name}" for result in (first, second))
        candidate = len(differences), format_differences(differences, *places) or UNKNOWN_CAUSE
        closest[own.request.subject] = min(closest.get(own.request.subject, candidate), candidate)
    return {result: text for result, (_, text) in closest.items()}
