"""Fuzz tests: an arbitrary file among the parts is read, or rejected with a one-line error."""

import io
import json
from contextlib import suppress

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import given
from hypothesis import strategies as st

from pixel_quorum.core.storage import (
    METADATA_KEY,
    CommittedIndex,
    RunDir,
    parts,
    rewrite,
)
from pixel_quorum.core.storage.compaction import PartSizeLimit, compact_parts
from pixel_quorum.curves.rows import CURVES, SCHEMA
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.verification import verify_run
from tests.support.fuzzing import fuzz_settings
from tests.support.synthetic import make_curve_row, make_provenance

WANTED = [("f", "insertion"), ("f", "deletion")]
PROVENANCE = make_provenance("f", dataset=None)
PART = parts.serialize_table(
    parts.build_table([make_curve_row(k, "f") for k in "abc"], PROVENANCE, SCHEMA)
)
FOOTER_START = len(PART) - 8 - int.from_bytes(PART[-8:-4], "little")
"""Parquet has checksums only for the pages, which come before it."""
edits = st.lists(
    st.tuples(st.integers(0, len(PART) - 1), st.binary(max_size=8), st.integers(0, 8)),
    min_size=1,
    max_size=4,
)
values = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(-(2**63), 2**63 - 1),
    st.floats(),
    st.text(max_size=5),
    st.binary(max_size=5),
    st.sampled_from(["s.tar", "a", "f", "insertion", "ok", "failed"]),
    st.lists(st.integers(-(2**31), 2**31), max_size=2),
    st.dictionaries(st.text("ab", min_size=1, max_size=1), st.integers(0, 9), max_size=2),
)
uniform = values.flatmap(lambda v: st.tuples(st.just(v), st.just(v)) if v else st.just((v, None)))
names = st.one_of(st.sampled_from(SCHEMA.names), st.text(max_size=4))
tables = st.dictionaries(names, uniform, min_size=1, max_size=12)
json_or_bytes = st.one_of(
    st.binary(max_size=8),
    st.recursive(
        st.one_of(st.none(), st.integers(), st.text(max_size=3)),
        lambda inner: st.one_of(
            st.lists(inner, max_size=3),
            st.dictionaries(
                st.sampled_from(["config", "fingerprints", "wanted", "dataset", "methods"]),
                inner,
                max_size=5,
            ),
        ),
        max_leaves=8,
    ).map(lambda value: json.dumps(value).encode()),
)


def run_all_readers(run: RunDir):
    """Call every function that reads parts, and tolerate only `UsageError`."""
    name = run.list_parts()[0]
    for read in (
        run.read,
        lambda: run.read(["key", "auc_probability"]).to_pylist(),
        run.read_all_metadata,
        lambda: run.read_rows(name, shard="s.tar", key="a"),
        lambda: (
            CommittedIndex.read(run, WANTED, ["o", "o"])
            .get_shard_status("s.tar", ["a", "b"])
            .row_counts_nW
        ),
        lambda: verify_run(run),
        lambda: rewrite.discard_rows(run, lambda t: np.zeros(len(t), bool)),
        lambda: list(compact_parts(run, PartSizeLimit(100))),
    ):
        with suppress(UsageError):
            read()


def write_run(tmp_path, content: bytes) -> RunDir:
    """Write a run directory with one valid part and one part that holds `content`."""
    run = RunDir(str(tmp_path), CURVES)
    folder = tmp_path / "results"
    folder.mkdir(exist_ok=True)
    for old in folder.iterdir():
        old.unlink()
    (folder / "a.parquet").write_bytes(content)
    (folder / "b.parquet").write_bytes(PART)
    return run


def check_damaged_part(tmp_path, changes) -> None:
    content = bytearray(PART)
    for offset, new, dropped in changes:
        content[offset : offset + dropped] = new
    run_all_readers(write_run(tmp_path, bytes(content)))


def check_foreign_part(tmp_path, columns, metadata) -> None:
    try:
        table = pa.table({name: list(pair) for name, pair in columns.items()})
        table = table.replace_schema_metadata({METADATA_KEY: metadata})
        buffer = io.BytesIO()
        pq.write_table(table, buffer)
    except pa.ArrowException, UnicodeEncodeError, OverflowError:
        return  # Arrow cannot store these columns.
    run_all_readers(write_run(tmp_path, buffer.getvalue()))


def check_rewrite_plan(tmp_path, content) -> None:
    run = write_run(tmp_path, PART)
    run.write(run.path("staging", "results", "rewrite.json"), content)
    try:
        rewrite.recover_rewrite(run)
    except UsageError:
        assert len(run.list_parts()) == 2


@pytest.mark.thorough
@fuzz_settings(50)
@given(changes=edits)
def test_damaged_part_is_read_or_raises_usage_error(tmp_path, changes):
    check_damaged_part(tmp_path, changes)


@pytest.mark.slow
@fuzz_settings(50)
@given(columns=tables, metadata=json_or_bytes)
def test_foreign_part_is_read_or_raises_usage_error(tmp_path, columns, metadata):
    check_foreign_part(tmp_path, columns, metadata)


@pytest.mark.thorough
@fuzz_settings(100)
@given(content=json_or_bytes)
def test_rejected_rewrite_plan_removes_no_part(tmp_path, content):
    check_rewrite_plan(tmp_path, content)


@pytest.mark.thorough
@fuzz_settings(100)
@given(offset=st.integers(4, FOOTER_START - 1), bit=st.integers(0, 7))
def test_flipped_bit_is_detected_or_harmless(tmp_path, offset, bit):
    content = bytearray(PART)
    content[offset] ^= 1 << bit
    run = write_run(tmp_path, bytes(content))
    original = pq.read_table(io.BytesIO(PART))
    try:
        table = parts.read_table(run.fs, run.path("results", "a.parquet"))
    except UsageError:
        return
    assert table.equals(original)
