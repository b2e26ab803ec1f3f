"""Drop rows that a run must not build on: those that failed and are to be tried again, whose image
has changed, or that today's replace."""

import json
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pipeline import studies
from pipeline.compat import old_settings as aliases
from pipeline.data.tar_index import ShardIndex
from pipeline.errors import UsageError
from pipeline.storage import RunDir, rewrite

if TYPE_CHECKING:
    from pipeline.studies.work import Work

READERS = 8
NAMES = ("_target_", "name", "weights", "prototypes", "match")
"""Settings of a model that its addresses do not hold, but that may decide how it is read."""


def drop_failed_rows(run: RunDir, work: "Work") -> int:
    """Drop the rows of this work that failed; returns how many."""
    mine = pa.array(sorted(work.fingerprints.values()))

    def failed(table: pa.Table) -> np.ndarray:
        bad = pc.fill_null(pc.not_equal(table["status"], "ok"), True)
        return np.asarray(pc.and_(bad, pc.is_in(table["fingerprint"], value_set=mine)))

    return rewrite.discard_rows(run, failed)


def drop_changed_rows(
    run: RunDir,
    work: "Work",
    changed: Mapping[str, ShardIndex],
    alike: Collection[str],
    say: Callable[[str], None],
) -> None:
    """Drop the rows of samples of these shards whose bytes are not those that the rows stand on.
    `alike`: shards that are only read in another way."""
    say(f"{len(changed)} shards are not as they were: comparing their samples' bytes ...")
    with ThreadPoolExecutor(READERS) as pool:
        now = {name: _contents(work, index, pool) for name, index in changed.items()}
    samples: set[tuple[str, str]] = set()

    def stale(table: pa.Table) -> np.ndarray:
        found = np.zeros(len(table), bool)
        shards = pa.array(list(now), pa.string())
        of_changed = np.flatnonzero(np.asarray(pc.is_in(table["shard"], value_set=shards)))
        some = table.take(pa.array(of_changed))
        columns = (some[column].to_pylist() for column in ("shard", "key", "content"))
        for row, shard, key, content in zip(of_changed, *columns, strict=True):
            if key in now[shard] and content != now[shard][key]:
                found[row] = True
                samples.add((shard, key))
        return found

    dropped = rewrite.discard_rows(run, stale)
    for index in changed.values():
        n = sum(shard == index.shard for shard, _ in samples)
        if index.shard in alike:
            say(f"{index.shard}: {n} of its {len(index)} images are read otherwise by now")
        else:
            say(f"{index.shard} has changed: the bytes of {n} of its {len(index)} samples did")
    if dropped:
        say(f"{dropped} rows of {len(samples)} changed samples are computed anew")


def _contents(work: "Work", index: ShardIndex, pool: ThreadPoolExecutor) -> dict[str, str | None]:
    """Content of each sample by key, None where it cannot be read."""

    def content(place: int) -> tuple[str, str | None]:
        ref = index.get_ref(place)
        try:
            return ref.key, work.read_sample(ref).content
        except ValueError:
            return ref.key, None

    return dict(pool.map(content, range(len(index))))


def drop_outdated_rows(
    run: RunDir,
    settings: Mapping[str, Any],
    work: "Work",
    known: "dict[str, Mapping[str, str]] | None" = None,
) -> int:
    """Remove rows that those of this work, all of which are there, replace; returns how many.
    `known`: present addresses by what parts say, kept for further works of the model.

    A class's `version` is raised where it computes another result, and a model may be read in
    another way: the address of rows changes, and what a run directory holds under the earlier one
    is wrong. Until all that take their place are there, their orders may be of use.
    """
    known = {} if known is None else known
    mine, prints = set(work.fingerprints.values()), {}
    ways = {json.dumps(made, sort_keys=True): made for made in run.read_all_metadata()}
    for said, made in ways.items():
        then = made.get("fingerprints", {})
        if made.get("config") and not mine.issuperset(then.values()):
            if said not in known:
                known[said] = _addresses(run.kind.study, made, settings, work)
            now = known[said]
            prints |= {then[m]: now[m] for m in then if now.get(m) in mine - {then[m]}}
    return rewrite.supersede_fingerprints(run, prints) if prints else 0


def _addresses(
    study: str, made: Mapping[str, Any], settings: Mapping[str, Any], work: "Work"
) -> Mapping[str, str]:
    """What rows of a part's settings have for an address today, by method; none where they are of
    another model than this work's."""
    then, now = (
        aliases.upgrade_settings(one.get("model") or {}) for one in (made["config"], settings)
    )
    if made.get("weights_hash") != work.model.weights_hash or any(
        then.get(name) != now.get(name) for name in NAMES
    ):
        return {}
    today = {"plugins": settings.get("plugins", []), "published": {}, "table": None}
    try:
        return studies.build_work(study, made["config"] | today, model=work.model).fingerprints
    except (UsageError, KeyError):  # it cannot be asked for any more
        return {}
