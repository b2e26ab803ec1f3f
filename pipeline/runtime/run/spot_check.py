"""Compute a few images again on the driver, to see whether stored rows fit today's code."""

from collections.abc import Iterator
from itertools import islice

import numpy as np
import pyarrow.compute as pc

from ...core.storage import RunDir
from ...data import SampleRef
from ...data.content import have_different_inputs
from ...inference.engine import Engine
from ...studies.base.work import Row, Work

N_IMAGES = 3
MAX_TRIED_IMAGES = 20
TOLERANCE = 1e-3
"""The share of a column's largest value by which another device or batch may change a result."""


def list_usable_fingerprints(run: RunDir, work: Work, method: str) -> list[str]:
    """List the stored fingerprints whose rows or orders a method's run would use."""
    if not run.list_parts():
        return []
    where = {"fingerprint": work.fingerprints[method]}
    if method in work.order_fingerprints and not work.source_run:
        where = {"order_fingerprint": work.order_fingerprints[method]}
    return sorted(run.read(["fingerprint"], **where)["fingerprint"].unique().to_pylist())


def agrees_with_stored_rows(run: RunDir, work: Work, method: str, fingerprint: str) -> bool:
    """Check whether up to `N_IMAGES` unchanged images, and at least one, give their stored rows."""
    if work.source_run:  # Scoring the orders of another run does not run their method.
        return True
    requested = [row_id for row_id in work.expected_rows if row_id[0] == method]
    variant = run.kind.identity_columns[-1]
    engine, n_agreeing = Engine(work.model), 0
    for ref in islice(_iter_stored_samples(run, work, fingerprint), MAX_TRIED_IMAGES):
        where = {"fingerprint": fingerprint, "shard": ref.shard, "key": ref.key, "status": "ok"}
        stored_rows = run.read(None, **where).to_pylist()
        try:
            if have_different_inputs(stored_rows[0]["content"], work.read_sample(ref).content):
                continue
            image = work.prepare_image(ref, requested, {})
        except ValueError:
            continue
        (rows,) = engine.run([work.compute_rows(image, requested, {})], in_flight=1)
        by_variant = {row[variant]: row for row in rows}
        if not all(_agree(stored, by_variant.get(stored[variant], {})) for stored in stored_rows):
            return False
        if (n_agreeing := n_agreeing + 1) == N_IMAGES:
            break
    return n_agreeing > 0


def _iter_stored_samples(run: RunDir, work: Work, fingerprint: str) -> Iterator[SampleRef]:
    stored = run.read(["shard", "key"], fingerprint=fingerprint, status="ok")
    for index, _ in work.data.select_samples():
        keys = stored.filter(pc.field("shard") == index.shard)["key"].unique()
        yield from index.iter_refs(np.flatnonzero(np.asarray(pc.is_in(index.keys, keys))))


def _agree(stored: Row, computed: Row) -> bool:
    """Compare two rows. Of a row with another metric, only the explanation counts."""
    columns = ["order" if stored.get("scores") is None else "scores"]
    if stored["fingerprint"] == computed.get("fingerprint"):
        columns += ["probability", "value", "phi"]
    for column in (column for column in columns if stored.get(column) is not None):
        old, new = np.asarray(stored[column], float), np.asarray(computed.get(column), float)
        tolerance = TOLERANCE * np.abs(old[np.isfinite(old)]).max(initial=0)
        if old.shape != new.shape or not np.allclose(old, new, 0, tolerance, equal_nan=True):
            return False
    return computed.get("status") == "ok"
