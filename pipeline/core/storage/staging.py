"""The files in a writer's staging directory, and the protocol that turns groups into parts.

    <out>/staging/<kind>/<writer>/000000.claim    Shows that the writer exists.
    <out>/staging/<kind>/<writer>/000017.parquet  Group 17: the rows finished since group 16.
    <out>/staging/<kind>/<writer>/000003.claim    Claim 3: for example, groups 9 to 17 become parts,
                                                  one part for each footer.
    <out>/<kind>/<dataset>-<writer>-000003.parquet

A claim can be created only once. A writer and a process that takes over from it compete for the
next claim. The process that creates claim n + 1 decides about everything staged after claim n, and
the loser is fenced off, however long it has been silent. A claim describes its parts completely, so
carrying it out twice gives the same files.

The rows of all metrics share their parts (see `footers`). A method that is the user's code gets
parts of its own, so that an edit rewrites no other rows.

Groups are not written directly among the parts, although our own readers count each row once. A
worker that was given up may keep writing while another worker recomputes its images, and no store
can merge small files atomically. SQL queries over the parts would see duplicates in the meantime.
"""

import json
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import pyarrow as pa

from ...errors import RunError
from ..system.retry import call_with_retries
from . import parts
from .directory import READ_THREADS, RunDir
from .extracts import extract_rows
from .parts import METADATA_KEY
from .provenance import find_owners

_STAGED_FILE_NAME = re.compile(r"(\d{6})\.(claim|parquet)")


class FencedError(RunError):
    """Another process has taken over this writer's rows, so the writer must stop."""


def get_group_path(run: RunDir, writer: str, number: int) -> str:
    """Build the path of a staged group of rows. Groups are numbered from 1."""
    return run.path("staging", run.kind.folder, writer, f"{number:06d}.parquet")


def get_claim_path(run: RunDir, writer: str, number: int) -> str:
    """Build the path of a claim, the file that assigns staged rows to final Parquet files.

    Claim 0 registers the writer.
    """
    return run.path("staging", run.kind.folder, writer, f"{number:06d}.claim")


def list_staged_files(run: RunDir, writer: str) -> tuple[list[int], list[int]]:
    """Return the numbers of a writer's staged groups and of its claims, both ascending."""
    numbers: dict[str, list[int]] = {"parquet": [], "claim": []}
    for name in call_with_retries(lambda: run.list_names("staging", run.kind.folder, writer)):
        if match := _STAGED_FILE_NAME.fullmatch(name):
            numbers[match[2]].append(int(match[1]))
    return numbers["parquet"], numbers["claim"]


def read_groups(run: RunDir, writer: str, numbers: Sequence[int]) -> list[pa.Table]:
    """Read staged groups of rows, retrying while the storage fails."""

    def read(path: str) -> pa.Table:
        return call_with_retries(lambda: parts.read_table(run.fs, path))

    return _map_groups(run, writer, numbers, read)


def remove_groups(run: RunDir, writer: str, numbers: Iterable[int]) -> None:
    """Remove staged groups of rows."""
    _map_groups(run, writer, numbers, run.remove)


def _map_groups[Result](
    run: RunDir, writer: str, numbers: Iterable[int], function: Callable[[str], Result]
) -> list[Result]:
    """Apply a function to the paths of groups. An object store gets many requests at once."""
    paths = [get_group_path(run, writer, number) for number in numbers]
    if run.is_local or len(paths) < READ_THREADS:
        return list(map(function, paths))
    with ThreadPoolExecutor(READ_THREADS) as pool:
        return list(pool.map(function, paths))


def read_claim(run: RunDir, writer: str, number: int) -> dict[str, Any]:
    """Read a claim, the file that assigns staged groups of rows to final Parquet files (parts).

    On a disk without hard links, a claim is briefly empty after its creation. The retries wait for
    a living process to fill it.

    Returns:
        The keys `groups` (first and last number), `parts` (group numbers by part name),
        `fingerprints` (for each part that takes only some rows of its groups) and `closed`, as far
        as the claim has them. The result is empty if the creator died while writing the claim,
        which is before it could act on the claim.
    """
    path = get_claim_path(run, writer, number)
    try:
        return call_with_retries(lambda: json.loads(run.fs.cat_file(path)))  # type: ignore[arg-type]
    except ValueError:
        return {}


def create_claim(
    run: RunDir, writer: str, number: int, groups: Mapping[int, pa.Table], *, closed: bool
) -> dict[str, Any]:
    """Claim some staged groups, which gives the caller the sole right to make parts of them.

    `number` must follow the writer's latest claim, and `groups` may be empty. After a `closed`
    claim, the writer can store no more rows. The result is what `read_claim` would return.

    Raises:
        FencedError: If another process has created this claim or removed the previous claim.
    """
    claim = (_assign_groups_to_parts(writer, number, groups) if groups else {}) | {"closed": closed}
    _write_claim(run, writer, number, json.dumps(claim).encode())
    return claim


def write_part(
    run: RunDir, part: str, tables: Sequence[pa.Table], fingerprints: Sequence[str] | None = None
) -> None:
    """Merge groups of rows with one footer, sort them by image, and write them as one part.

    With `fingerprints`, the part has only their rows, and its provenances name only their methods.
    """
    rows = parts.merge_tables([(part, table) for table in tables], tables[0].schema)
    rows = rows.replace_schema_metadata(tables[0].schema.metadata).combine_chunks()
    if fingerprints is not None:
        rows = extract_rows(rows, fingerprints)
    content = parts.serialize_table(rows.sort_by(parts.IMAGE_SORT_KEYS))
    run.write_with_retries(run.get_part_path(part), content)


def _assign_groups_to_parts(
    writer: str, claim_number: int, groups: Mapping[int, pa.Table]
) -> dict[str, Any]:
    """Name the parts of each footer. Footers differ if some images needed only some metrics."""
    numbers_by_footer: dict[bytes, list[int]] = defaultdict(list)
    for number, table in groups.items():
        numbers_by_footer[table.schema.metadata[METADATA_KEY]].append(number)
    claim = {"groups": [min(groups), max(groups)], "parts": {}, "fingerprints": {}}
    for numbers in numbers_by_footer.values():
        tables = [groups[number] for number in numbers]
        for fingerprints in _separate_user_methods(tables) or [None]:
            suffix = f"-{len(claim['parts'])}" if claim["parts"] else ""
            part = f"{parts.get_part_prefix(tables[0])}-{writer}-{claim_number:06d}{suffix}.parquet"
            claim["parts"][part] = numbers
            if fingerprints:
                claim["fingerprints"][part] = fingerprints
    return claim


def _separate_user_methods(tables: Sequence[pa.Table]) -> list[list[str]]:
    """List the fingerprints of each part, or nothing if no method is the user's code."""
    owners = find_owners(parts.get_provenances(tables[0]))
    if not any(owners.values()):
        return []
    present = {x for table in tables for x in table["fingerprint"].unique().to_pylist()}
    owners = dict.fromkeys(present, "") | owners
    selections = [
        sorted(fingerprint for fingerprint in owners if owners[fingerprint] == owner)
        for owner in sorted(set(owners.values()))
    ]
    return [selection for selection in selections if present.intersection(selection)]


def _write_claim(run: RunDir, writer: str, number: int, content: bytes) -> None:
    """Create a claim, the file that assigns staged groups of rows to final Parquet files.

    An existing claim with the same content counts as success.
    """
    previous_path = get_claim_path(run, writer, number - 1)
    call_with_retries(run.fs.invalidate_cache)
    if not call_with_retries(lambda: run.fs.exists(previous_path)):
        raise FencedError(
            f"out={run.out}: The writer {writer} has been closed and can store no more rows. Run "
            "the command again to compute any missing rows."
        )
    path = get_claim_path(run, writer, number)
    if call_with_retries(lambda: _create_or_read(run, path, content)) != content:
        raise FencedError(
            f"out={run.out}: The writer {writer} was taken over by another process. Run the "
            "command again to compute any missing rows."
        )


def _create_or_read(run: RunDir, path: str, content: bytes) -> object:
    """Return a file's content after trying to create it. An earlier attempt may have succeeded."""
    with suppress(FileExistsError):
        run.create(path, content)
        return content
    with suppress(FileNotFoundError):
        return run.fs.cat_file(path)
    # S3 also refuses a write while another request for that name is still in progress.
    raise OSError(f"{path} is still being written by another request.")
