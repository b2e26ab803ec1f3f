"""The files in a writer's staging directory, and the protocol that turns groups into parts.

    <out>/staging/<kind>/<writer>/000000.claim    Shows that the writer exists.
    <out>/staging/<kind>/<writer>/000017.parquet  Group 17: the rows finished since group 16.
    <out>/staging/<kind>/<writer>/000003.claim    Claim 3: for example, groups 9 to 17 become parts,
                                                  one part for each provenance.
    <out>/<kind>/<dataset>-<writer>-000003.parquet

A claim can be created only once. A writer and a process that takes over from it compete for the
next claim. The process that creates claim n + 1 decides about everything staged after claim n, and
the loser is fenced off, however long it has been silent. A claim describes its parts completely, so
carrying it out twice gives the same files.

Groups are not written directly among the parts, although our own readers count each row once. A
worker that was given up may keep writing while another worker recomputes its images, and no store
can merge small files atomically. SQL queries over the parts would see duplicates in the meantime.
"""

import json
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

import pyarrow as pa

from ...errors import RunError
from ..compat.old_rows import METADATA_KEY
from ..system.retry import call_with_retries
from . import parts
from .directory import RunDir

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


def read_group(run: RunDir, writer: str, number: int) -> pa.Table:
    """Read a staged group of rows, retrying while the storage fails."""
    path = get_group_path(run, writer, number)
    return call_with_retries(lambda: parts.read_table(run.fs, path))


def read_claim(run: RunDir, writer: str, number: int) -> dict[str, Any]:
    """Read a claim, the file that assigns staged groups of rows to final Parquet files (parts).

    On a disk without hard links, a claim is briefly empty after its creation. The retries wait for
    a living process to fill it.

    Returns:
        The keys `groups` (first and last number), `parts` (group numbers by part name) and
        `closed`, as far as the claim has them. The result is empty if the creator died while
        writing the claim, which is before it could act on the claim.
    """
    path = get_claim_path(run, writer, number)
    try:
        return call_with_retries(lambda: json.loads(run.fs.cat_file(path)))  # type: ignore[arg-type]
    except ValueError:
        return {}


def create_claim(
    run: RunDir, writer: str, number: int, groups: Mapping[int, pa.Table], *, closed: bool
) -> dict[str, list[int]]:
    """Claim some staged groups, which gives the caller the sole right to make parts of them.

    Args:
        run: The run directory.
        writer: The name of the writer that staged the groups.
        number: The number of the new claim, which must follow the writer's latest claim.
        groups: The rows of each claimed group, by group number. It may be empty.
        closed: Whether this is the writer's final claim, after which it can store no more rows.

    Returns:
        The group numbers for each part that is to be written, by the part's file name. The result
        is empty if `groups` is empty.

    Raises:
        FencedError: If another process has created this claim or removed the previous claim.
    """
    groups_by_part = _assign_groups_to_parts(writer, number, groups)
    claim = {"groups": [min(groups), max(groups)], "parts": groups_by_part} if groups else {}
    _write_claim(run, writer, number, json.dumps(claim | {"closed": closed}).encode())
    return groups_by_part


def write_part(run: RunDir, part: str, tables: Sequence[pa.Table]) -> None:
    """Merge groups of rows, sort them by image, and write them as one part.

    A part is one finished Parquet file of rows. All groups must have the same provenance.
    """
    merged = parts.merge_tables([(part, table) for table in tables], pa.schema([]))
    merged = merged.sort_by(parts.IMAGE_SORT_KEYS)
    content = parts.serialize_table(merged.replace_schema_metadata(tables[0].schema.metadata))
    call_with_retries(lambda: run.write(run.get_part_path(part), content))


def _assign_groups_to_parts(
    writer: str, claim_number: int, groups: Mapping[int, pa.Table]
) -> dict[str, list[int]]:
    """Name one part per provenance. A run with several metrics has one for each metric.

    A part is one finished Parquet file of rows. Its provenance is the record of the settings that
    produced its rows.
    """
    numbers_by_provenance: dict[bytes, list[int]] = defaultdict(list)
    for number, table in groups.items():
        numbers_by_provenance[table.schema.metadata[METADATA_KEY]].append(number)
    groups_by_part = {}
    for index, numbers in enumerate(numbers_by_provenance.values()):
        prefix = parts.get_part_prefix(groups[numbers[0]])
        suffix = f"-{index}" if index else ""
        groups_by_part[f"{prefix}-{writer}-{claim_number:06d}{suffix}.parquet"] = numbers
    return groups_by_part


def _write_claim(run: RunDir, writer: str, number: int, content: bytes) -> None:
    """Create a claim, the file that assigns staged groups of rows to final Parquet files.

    An existing claim with the same content counts as success.

    Raises:
        FencedError: If the writer has been closed, or another process has taken it over.
    """
    previous_path = get_claim_path(run, writer, number - 1)
    call_with_retries(run.fs.invalidate_cache)
    if not call_with_retries(lambda: run.fs.exists(previous_path)):
        raise FencedError(
            f"out={run.out}: The writer {writer} has been closed and can store no more rows. Run "
            "the command again to compute any missing rows."
        )
    path = get_claim_path(run, writer, number)
    try:
        call_with_retries(lambda: run.create(path, content))
    except FileExistsError:
        # An earlier attempt of ours may have succeeded although its response came too late.
        if call_with_retries(lambda: run.fs.cat_file(path)) != content:
            raise FencedError(
                f"out={run.out}: The writer {writer} was taken over by another process. Run the "
                "command again to compute any missing rows."
            ) from None
