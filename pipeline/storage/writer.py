"""How one process makes rows durable: groups of them, then parts, each announced before it is made.

    <out>/staging/<kind>/<writer>/000000.claim    the writer exists
    <out>/staging/<kind>/<writer>/000017.parquet  group 17: what was finished since group 16
    <out>/staging/<kind>/<writer>/000003.claim    create-only: groups 9 to 17 become parts, one for
                                                  each way that their rows were made
    <out>/<kind>/<dataset>-<writer>-000003.parquet

A claim is what a writer and whoever takes over from it contend for. Whoever has made claim n + 1
decides what becomes of all that came after claim n; the loser is fenced off, however long it was
silent. A claim says all there is to say of its parts, so doing it twice gives the same files.

Groups are not written among the parts at once, though every reader of ours counts a row once: a
worker that was given up may write on while another computes its images, and no store merges small
files in one step. SQL over the parts would see rows twice meanwhile.
"""

import json
import logging
import re
import uuid
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import pyarrow as pa

from pipeline.errors import RunError
from pipeline.storage import parts, rewrite
from pipeline.storage.directory import IMAGE_SORT_KEYS, RunDir, get_part_prefix
from pipeline.system.retry import call_with_retries

logger = logging.getLogger(__name__)

MAX_KEPT_CLAIMS = 20
"""Claims that a folder holds, so that listing it stays cheap; whoever takes over needs those that
the writer has not told of, one or two."""
_FILE = re.compile(r"(\d{6})\.(claim|parquet)")
RowIdentity = tuple[Any, ...]
"""What makes a row one and the same: its values of the kind's `identity`."""


class FencedError(RunError):
    """Another process has taken over what this writer had under way."""


@dataclass(eq=False)
class Writer:
    """Stages and seals rows that were made as `metadata` tells. `sealed`: the number of its last
    claim; `rows`: how many are staged but not sealed."""

    run: RunDir
    name: str
    metadata: Mapping[str, Any]
    last_claim: int = 0
    n_staged_rows: int = 0
    _groups: int = 0
    _open: list[pa.Table] = field(default_factory=list)

    def stage(self, rows: Sequence[dict[str, Any]]) -> None:
        """Make rows durable as one more group. Where it raises, it can be done again."""
        table = parts.build_table(rows, self.metadata, self.run.kind.schema)
        path = _path(self.run, self.name, self._groups + 1, "parquet")
        call_with_retries(partial(self.run.write, path, parts.serialize_table(table)))
        self._groups += 1
        self.n_staged_rows += len(rows)
        self._open.append(table)

    def seal(self) -> None:
        """Make parts of all groups since the last. Raises FencedError where another has."""
        if not self._open:
            return
        first = self._groups - len(self._open) + 1
        tables = dict(enumerate(self._open, start=first))
        made = _claimed(self.run, self.name, self.last_claim + 1, tables, closed=False)
        self.last_claim += 1
        for part, groups in made.items():
            _make_part(self.run, part, [tables[n] for n in groups])
        for group in range(first, self._groups + 1):
            self.run.remove(_path(self.run, self.name, group, "parquet"))
        self._open, self.n_staged_rows = [], 0
        if self.last_claim > MAX_KEPT_CLAIMS:
            self.run.remove(_path(self.run, self.name, self.last_claim - MAX_KEPT_CLAIMS, "claim"))

    def close(self) -> None:
        """Seal what is left and leave nothing behind."""
        self.seal()
        remove_writer(self.run, self.name)


def register_writer(run: RunDir) -> str:
    """Name of a new writer, known to whoever takes over from its driver."""
    name = uuid.uuid4().hex[:12]
    call_with_retries(lambda: run.create(_path(run, name, 0, "claim"), b"{}"))
    return name


def take_over_writer(run: RunDir, name: str, since: int = 0) -> set[RowIdentity]:
    """Seal what a writer has left and fence it off; the rows that it made durable after its claim
    number `since`, whether it had told of them or not. Doing it again changes nothing."""
    found: set[RowIdentity] = set()
    while True:
        groups, claims = _listed(run, name)
        if not claims:  # it has closed or was forgotten: what it staged since is nobody's
            numbers = [(part, re.search(rf"-{name}-(\d{{6}})", part)) for part in run.list_parts()]
            later = [part for part, number in numbers if number and int(number[1]) > since]
            return found.union(*(_identities(run, part) for part in later))
        last = claims[-1]
        said = [_read_claim(run, name, n) for n in claims if n > since or n == last]
        for claim in said:
            if "parts" in claim:
                found |= _settled(run, name, claim, groups)
        if said[-1].get("closed"):
            return found
        done = max((claim["groups"][1] for claim in said if "groups" in claim), default=0)
        left = {n: _read_group(run, name, n) for n in groups if n > done}
        with suppress(FencedError):  # the writer itself was quicker: look again
            _claimed(run, name, last + 1, left, closed=True)


def remove_writer(run: RunDir, name: str) -> None:
    """Remove a closed writer's folder; what it stages or seals afterwards comes to nothing."""
    folder = ("staging", run.kind.folder, name)
    for file in run.list_names(*folder, include_temporary=True):
        run.remove(run.path(*folder, file))
    if run.is_local:
        with suppress(OSError):
            run.fs.rmdir(run.path(*folder))


def recover_staging(run: RunDir) -> int:
    """Finish what earlier runs, which are over, have begun: a rewrite, and parts of all that is
    staged; the number of their writers.

    Writers that were fenced off before have come to nothing since and are forgotten.
    """
    there = run.list_names("staging", run.kind.folder)
    if rewrite.REWRITE_PLAN_FILE in there:
        rewrite.recover_rewrite(run)
    if loose := [name for name in there if re.fullmatch(r"[0-9a-f]{24}\.parquet", name)]:
        _recover_loose(run, loose)
    names = [name for name in there if "." not in name]
    for name in names:
        _, claims = _listed(run, name)
        closed = not claims or _read_claim(run, name, claims[-1]).get("closed")
        take_over_writer(run, name)
        if closed:
            remove_writer(run, name)
    return len(names)


def iter_staged_paths(run: RunDir) -> Iterator[str]:
    """Paths of groups that are not sealed."""
    for name in run.list_names("staging", run.kind.folder):
        if "." not in name:
            groups, _ = _listed(run, name)
            yield from (_path(run, name, number, "parquet") for number in groups)


def _recover_loose(run: RunDir, files: Sequence[str]) -> None:
    """Parts of what an earlier release has staged: a file an image, of no writer."""
    ways: dict[bytes, dict[str, pa.Table]] = defaultdict(dict)
    for name in files:
        table = parts.read_table(run.fs, run.path("staging", run.kind.folder, name))
        ways[table.schema.metadata[parts.METADATA_KEY]][name] = table
    for tables in ways.values():
        first = next(iter(tables))
        if (part := f"{get_part_prefix(tables[first])}-{first}") not in run.list_parts():
            _make_part(run, part, list(tables.values()))
        for name in reversed(tables):  # the first, which names the part, is the last to go
            run.remove(run.path("staging", run.kind.folder, name))


def _settled(run: RunDir, name: str, claim: dict[str, Any], groups: list[int]) -> set[RowIdentity]:
    """See to it that claimed parts are there and their groups are not; their rows. `groups`: those
    that the folder holds."""
    first, last = claim["groups"]
    left = [n for n in groups if first <= n <= last]
    # groups go once every part is there: whatever part is missing later was rewritten since
    whole = set(left).issuperset(n for mine in claim["parts"].values() for n in mine)
    found: set[RowIdentity] = set()
    for part, mine in claim["parts"].items():
        path = run.path(run.kind.folder, part)
        there = run.fs.exists(path)
        if whole and not there:
            _make_part(run, part, [_read_group(run, name, n) for n in mine])
        if whole or there:
            found |= _identities(run, part)
    for n in left:
        run.remove(_path(run, name, n, "parquet"))
    return found


def _identities(run: RunDir, part: str) -> set[RowIdentity]:
    table = parts.read_table(run.fs, run.path(run.kind.folder, part), run.kind.identity_columns)
    return set(zip(*(table[c].to_pylist() for c in run.kind.identity_columns), strict=True))


def _claimed(
    run: RunDir, name: str, number: int, tables: Mapping[int, pa.Table], *, closed: bool
) -> dict[str, list[int]]:
    """Make a claim to groups, given by number; what becomes of them: a part for each way that they
    were made, of which a writer of an earlier release may have left several.

    Raises FencedError where somebody else has made this claim or removed the one before.
    """
    ways: dict[bytes, list[int]] = defaultdict(list)
    for n, table in tables.items():
        ways[table.schema.metadata[parts.METADATA_KEY]].append(n)
    made = {}
    for place, groups in enumerate(ways.values()):
        further = f"-{place}" if place else ""
        data = get_part_prefix(tables[groups[0]])
        made[f"{data}-{name}-{number:06d}{further}.parquet"] = groups
    claim = {"groups": [min(tables), max(tables)], "parts": made} if tables else {}
    path, content = _path(run, name, number, "claim"), json.dumps(claim | {"closed": closed})
    call_with_retries(run.fs.invalidate_cache)
    if not call_with_retries(lambda: run.fs.exists(_path(run, name, number - 1, "claim"))):
        raise FencedError(f"out={run.out}: writer {name} is over")
    try:
        call_with_retries(lambda: run.create(path, content.encode()))
    except FileExistsError:
        # a store that answered too late has written it: then it is ours
        if call_with_retries(lambda: run.fs.cat_file(path)) != content.encode():
            raise FencedError(f"out={run.out}: writer {name} was taken over") from None
    return made


def _make_part(run: RunDir, part: str, tables: Sequence[pa.Table]) -> None:
    metadata = tables[0].schema.metadata
    table = parts.merge_tables([(part, table) for table in tables], pa.schema([])).sort_by(
        IMAGE_SORT_KEYS
    )
    content = parts.serialize_table(table.replace_schema_metadata(metadata))
    call_with_retries(lambda: run.write(run.path(run.kind.folder, part), content))


def _listed(run: RunDir, name: str) -> tuple[list[int], list[int]]:
    """Numbers of the groups and of the claims in a writer's folder."""
    found: dict[str, list[int]] = {"parquet": [], "claim": []}
    for file in call_with_retries(lambda: run.list_names("staging", run.kind.folder, name)):
        if match := _FILE.fullmatch(file):
            found[match[2]].append(int(match[1]))
    return found["parquet"], found["claim"]


def _read_claim(run: RunDir, name: str, number: int) -> dict[str, Any]:
    """What a claim says; nothing where its maker died of writing it, before it could act on it. One
    that lives has filled it a moment later, on a disk without hard links."""
    path = _path(run, name, number, "claim")
    try:
        return call_with_retries(lambda: json.loads(run.fs.cat_file(path)))  # type: ignore[arg-type]
    except ValueError:
        return {}


def _read_group(run: RunDir, name: str, number: int) -> pa.Table:
    return call_with_retries(lambda: parts.read_table(run.fs, _path(run, name, number, "parquet")))


def _path(run: RunDir, name: str, number: int, kind: str) -> str:
    return run.path("staging", run.kind.folder, name, f"{number:06d}.{kind}")
