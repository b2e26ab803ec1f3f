"""Make the rows of one process durable, and recover the rows of a process that has died.

`staging` describes the files and the protocol.
"""

import re
import uuid
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import pyarrow as pa

from ...migrations.version2 import name_staged_parts
from . import parts, staging
from .directory import RunDir
from .footers import build_footer
from .provenance import select_provenances
from .rewrite import REWRITE_PLAN_FILE, recover_rewrite
from .staging import FencedError

ROWS_PER_PART = 4096
"""The rows for each provenance after which a writer seals. Every reader pays for each file."""
MAX_STAGED_GROUPS = 2048
MAX_STAGED_BYTES = 128 * 2**20
"""The staged rows also stay in memory."""
MAX_KEPT_CLAIMS = 20
"""The number of recent claims that a writer keeps, so that listing its directory stays cheap.

A takeover needs only the one or two claims that the writer has not yet reported to the driver.
"""

RowIdentity = tuple[Any, ...]
"""The values of a row in the identity columns of its kind."""


@dataclass(eq=False)
class Writer:
    """Stages the rows of one process in small groups, and seals the groups into parts.

    Attributes:
        name: The name that `register_writer` returned.
        metadata: The provenance that is stored in every file. If it has `parts`, each of them is
            the provenance of the rows with its `fingerprints`.
        last_claim: The number of the writer's latest claim.
    """

    run: RunDir
    name: str
    metadata: Mapping[str, Any]
    last_claim: int = 0
    n_staged_rows: int = 0
    _n_staged_bytes: int = 0
    _last_group: int = 0
    _unsealed_groups: dict[int, pa.Table] = field(default_factory=dict)

    @property
    def is_full(self) -> bool:
        """Whether so much is staged that it should be sealed now."""
        return (
            self.n_staged_rows >= ROWS_PER_PART * max(1, len(self.metadata.get("parts", ())))
            or len(self._unsealed_groups) >= MAX_STAGED_GROUPS
            or self._n_staged_bytes >= MAX_STAGED_BYTES
        )

    def stage(self, rows: Sequence[dict[str, Any]]) -> None:
        """Write rows durably to a staging file. Readers see them only after `seal`.

        If the call fails, it can safely be repeated.
        """
        provenances = self.metadata.get("parts", [self.metadata])
        fingerprints = {row["fingerprint"] for row in rows}
        footer = build_footer(select_provenances(provenances, fingerprints))
        table = parts.build_table(rows, footer, self.run.kind.schema)
        path = staging.get_group_path(self.run, self.name, self._last_group + 1)
        self.run.write_with_retries(path, parts.serialize_table(table))
        self._last_group += 1
        self.n_staged_rows += len(rows)
        self._n_staged_bytes += table.get_total_buffer_size()
        self._unsealed_groups[self._last_group] = table

    def seal(self) -> None:
        """Merge all staged rows into a final Parquet file, which makes them visible to readers.

        The staging files are then deleted. Nothing happens if no rows are staged.

        Raises:
            FencedError: If another process has taken over this writer.
        """
        groups = self._unsealed_groups
        if not groups:
            return
        claim = self.last_claim + 1
        content = staging.create_claim(self.run, self.name, claim, groups, closed=False)
        self.last_claim = claim
        for part, numbers in content["parts"].items():
            tables = [groups[number] for number in numbers]
            staging.write_part(self.run, part, tables, content["fingerprints"].get(part))
        staging.remove_groups(self.run, self.name, groups)
        self._unsealed_groups = {}
        self.n_staged_rows = self._n_staged_bytes = 0
        if claim > MAX_KEPT_CLAIMS:
            self.run.remove(staging.get_claim_path(self.run, self.name, claim - MAX_KEPT_CLAIMS))

    def close(self) -> None:
        """Make the staged rows visible to readers, and remove the writer's staging directory."""
        self.seal()
        remove_writer(self.run, self.name)


def register_writer(run: RunDir) -> str:
    """Create the staging directory of a new writer, so that a later run can find and recover it.

    The result is the writer's random name.
    """
    name = uuid.uuid4().hex[:12]
    # Nobody competes for this name, and a repeated conditional write would fail on its own file.
    run.write_with_retries(staging.get_claim_path(run, name, 0), b"{}")
    return name


def take_over_writer(run: RunDir, name: str, since: int = 0) -> set[RowIdentity]:
    """Move a writer's staged rows into final Parquet files, and stop it from storing more rows.

    The writer may be dead or merely silent. Repeating the call changes nothing. The result holds
    the rows that became durable after claim `since`, whether reported or not.
    """
    identities: set[RowIdentity] = set()
    while True:
        group_numbers, claim_numbers = staging.list_staged_files(run, name)
        if not claim_numbers:  # The writer has closed or was removed. Later groups do not count.
            return identities | _read_sealed_identities(run, name, since)
        last_number = claim_numbers[-1]
        claims = [
            staging.read_claim(run, name, number)
            for number in claim_numbers
            if number > since or number == last_number
        ]
        for claim in claims:
            if "parts" in claim:
                identities |= _complete_claim(run, name, claim, group_numbers)
        if claims[-1].get("closed"):
            return identities
        last_claimed = max((claim["groups"][1] for claim in claims if "groups" in claim), default=0)
        numbers = [number for number in group_numbers if number > last_claimed]
        unclaimed = dict(zip(numbers, staging.read_groups(run, name, numbers), strict=True))
        # The writer itself may win this claim. Either way, the next pass completes the claim.
        with suppress(FencedError):
            staging.create_claim(run, name, last_number + 1, unclaimed, closed=True)


def remove_writer(run: RunDir, name: str) -> None:
    """Remove the staging directory of a closed writer. Its later rows are never stored."""
    directory = ("staging", run.kind.folder, name)
    for file in run.list_names(*directory, include_temporary=True):
        run.remove(run.path(*directory, file))
    if run.is_local:
        with suppress(OSError):
            run.fs.rmdir(run.path(*directory))


def recover_staging(run: RunDir) -> int:
    """Finish what earlier runs left behind: a pending rewrite, and all staged rows.

    Staged rows are moved into final Parquet files. The earlier runs must have ended. The staging
    directory of a writer that had already been closed or taken over is removed. The result is the
    number of writers found.
    """
    names = run.list_names("staging", run.kind.folder)
    if REWRITE_PLAN_FILE in names:
        recover_rewrite(run)
    for name, part in name_staged_parts(names).items():
        run.move(run.path("staging", run.kind.folder, name), run.get_part_path(part))
    writers = _filter_writer_names(names)
    for writer in writers:
        _, claims = staging.list_staged_files(run, writer)
        was_closed = not claims or staging.read_claim(run, writer, claims[-1]).get("closed")
        take_over_writer(run, writer)
        if was_closed:
            remove_writer(run, writer)
    return len(writers)


def iter_staged_paths(run: RunDir) -> Iterator[str]:
    """List the staging files of all writers, whose rows may not be in a final file yet.

    A running writer may remove a file at any moment.
    """
    for writer in _filter_writer_names(run.list_names("staging", run.kind.folder)):
        group_numbers, _ = staging.list_staged_files(run, writer)
        for number in group_numbers:
            yield staging.get_group_path(run, writer, number)


def _filter_writer_names(names: Sequence[str]) -> list[str]:
    """Keep the names in the staging directory that are writers' directories rather than files."""
    return [name for name in names if re.fullmatch("[0-9a-f]{12}", name)]


def _complete_claim(
    run: RunDir, writer: str, claim: dict[str, Any], group_numbers: list[int]
) -> set[RowIdentity]:
    """Write a claim's missing parts, remove its groups, and return the identities of its rows.

    `group_numbers` are the groups that currently exist in the writer's directory.

    A claim assigns groups (staged files of rows) to parts (finished Parquet files). If a claimed
    group is already gone, missing parts are not written, and their rows are not in the result.
    """
    first, last = claim["groups"]
    remaining = [number for number in group_numbers if first <= number <= last]
    # Groups are removed only after all parts are written. So if a group is gone and a part is
    # missing, that part was rewritten later and must not be restored.
    claimed = [number for numbers in claim["parts"].values() for number in numbers]
    has_all_groups = set(remaining).issuperset(claimed)
    identities: set[RowIdentity] = set()
    for part, numbers in claim["parts"].items():
        part_exists = run.fs.exists(run.get_part_path(part))
        if has_all_groups and not part_exists:
            tables = staging.read_groups(run, writer, numbers)
            staging.write_part(run, part, tables, claim.get("fingerprints", {}).get(part))
        if has_all_groups or part_exists:
            identities |= _read_identities(run, part)
    staging.remove_groups(run, writer, remaining)
    return identities


def _read_sealed_identities(run: RunDir, writer: str, since: int) -> set[RowIdentity]:
    """Return the identities in a writer's parts after claim `since`, found by the parts' names."""
    identities: set[RowIdentity] = set()
    for part in run.list_parts():
        match = re.search(rf"-{writer}-(\d{{6}})", part)
        if match and int(match[1]) > since:
            identities |= _read_identities(run, part)
    return identities


def _read_identities(run: RunDir, part: str) -> set[RowIdentity]:
    """Return the identities of all rows of one finished Parquet file."""
    columns = run.kind.identity_columns
    table = parts.read_table(run.fs, run.get_part_path(part), columns)
    return set(zip(*(table[column].to_pylist() for column in columns), strict=True))
