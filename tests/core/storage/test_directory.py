"""Reading and writing a run directory, including older parts and failing object stores."""

import errno
import os
from unittest.mock import Mock

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from pixel_quorum.core.components import compute_fingerprint
from pixel_quorum.core.storage import METADATA_KEY, CommittedIndex, RowKind, RunDir, Writer, parts
from pixel_quorum.core.storage.writer import recover_staging, register_writer
from pixel_quorum.core.system import retry
from pixel_quorum.curves.rows import CURVES, SCHEMA
from pixel_quorum.errors import UsageError
from tests.support.synthetic import write_parts


def make_row(key: str, method: str = "m", **overrides) -> dict:
    return {
        "dataset": "d",
        "shard": "s.tar",
        "key": key,
        "method": method,
        "objective": "insertion",
        "fingerprint": f"f-{method}",
        "status": "ok",
        "order": [1, 0],
    } | overrides


def test_files_carry_schema_and_provenance(tmp_path):
    run = RunDir(str(tmp_path), CURVES)
    write_parts(tmp_path, ([make_row("a")], {"x": 1}), ([make_row("b")], {"x": 2}))
    assert sorted(m["x"] for m in run.read_all_metadata()) == [1, 2]  # Each has its own part.
    for name in run.list_parts():
        schema = pq.read_schema(run.path("results", name))
        assert schema.remove_metadata() == SCHEMA
        assert METADATA_KEY in schema.metadata


def test_the_marker_of_a_folder_is_not_one_of_its_entries(tmp_path, monkeypatch):
    run = RunDir(str(tmp_path), CURVES)
    monkeypatch.setattr(run.fs, "ls", lambda path, **_: [f"{path}/", f"{path}/first.json"])
    assert run.list_names("wandb-runs") == ["first.json"]
    assert run.list_names("wandb-runs", include_temporary=True) == ["first.json"]


def test_failed_write_leaves_no_file(tmp_path, monkeypatch):
    run = RunDir(str(tmp_path), CURVES)

    def fail(*_):
        raise OSError("disk full")

    monkeypatch.setattr(retry, "RETRY_DELAYS_S", (0.0,) * 4)
    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(OSError, match="disk full"):
        Writer(run, "w", {}).stage([make_row("a")])
    assert os.listdir(tmp_path / "staging" / "results" / "w") == []


def test_fingerprint_ignores_key_order_and_number_type():
    fingerprint = compute_fingerprint({"a": 1, "b": [1.0, 2.5]})
    assert fingerprint == compute_fingerprint({"b": [1, 2.5], "a": 1.0})
    assert fingerprint != compute_fingerprint({"a": 1, "b": [1.0, 2.6]})


def write_part(run: RunDir, rows: list[dict]) -> str:
    """Write a part with these rows, and return its name."""
    before = set(run.list_parts())
    write_parts(run.out, (rows, {}), kind=run.kind)
    (name,) = set(run.list_parts()) - before
    return name


NEWER_KIND = RowKind(
    "curves",
    "results",
    SCHEMA.set(SCHEMA.get_field_index("flip"), pa.field("flip", pa.int64())),
    "objective",
    "pixel_quorum.jobs.run",
)
OLDER_KIND = RowKind(
    "curves",
    "results",
    SCHEMA.remove(SCHEMA.get_field_index("order_fingerprint")),
    "objective",
    "pixel_quorum.jobs.run",
)


def test_older_and_newer_parts_are_read_as_one_table(tmp_path):
    old, new = RunDir(str(tmp_path), OLDER_KIND), RunDir(str(tmp_path), NEWER_KIND)
    write_part(old, [make_row("a", flip=1)])
    assert new.read(["key", "order_fingerprint"]).to_pylist() == [
        {"key": "a", "order_fingerprint": None}
    ]
    write_part(new, [make_row("b", flip=2**40, order_fingerprint="o")])
    for run in (old, new):
        rows = {row["key"]: row for row in run.read().to_pylist()}
        assert [(rows[k]["flip"], rows[k]["order_fingerprint"]) for k in "ab"] == [
            (1, None),
            (2**40, "o"),
        ]
        assert run.read(["flip"])["flip"].type == pa.int64()


def test_unreadable_part_or_column_is_named_in_one_line(tmp_path):
    run = RunDir(str(tmp_path), CURVES)
    write_part(run, [make_row("a")])
    with pytest.raises(UsageError, match=r"^out=.*No row has the columns nonsense\. "):
        run.read(["key", "nonsense"])
    bad_part = tmp_path / "results" / "other.parquet"

    def assert_rejected(message: str, *actions):
        for action in actions:
            with pytest.raises(UsageError, match=f"^{bad_part} {message}") as caught:
                action()
            assert "\n" not in str(caught.value)

    wanted = [("f-m", "insertion")]
    readers = (run.read, run.read_all_metadata, lambda: CommittedIndex.read(run, wanted))
    pq.write_table(pa.table({"key": ["a"]}), bad_part)
    assert_rejected("holds no rows of Pixel Quorum", *readers)
    bad_part.write_bytes(b"PAR1 and nothing else")
    assert_rejected("is not a readable Parquet file", *readers)
    flip = pa.table({"flip": ["many"]}).replace_schema_metadata({METADATA_KEY: b"{}"})
    pq.write_table(flip, bad_part)
    assert_rejected(r"does not fit the other parts \(.*flip has incompatible types", run.read)


def test_store_error_is_not_reported_as_damaged_file(tmp_path, monkeypatch):
    run = RunDir(f"memory://{tmp_path}", CURVES)
    write_part(run, [make_row("a")])
    monkeypatch.setattr(run.fs, "open", Mock(side_effect=OSError(errno.EBUSY, "SlowDown")))
    with pytest.raises(OSError, match="SlowDown") as caught:
        run.read()
    assert not isinstance(caught.value, UsageError)


def test_missing_part_raises_file_not_found():
    run = RunDir("memory://gone", CURVES)
    with pytest.raises(FileNotFoundError):
        parts.read_table(run.fs, run.path("results", "x.parquet"))


def test_row_stored_in_two_parts_is_read_once(tmp_path, caplog):
    caplog.set_level("INFO", "pixel_quorum")
    run = RunDir(str(tmp_path), CURVES)
    names = [
        write_part(run, [make_row("a", seconds=1.0), make_row("b")]),
        write_part(run, [make_row("a", seconds=2.0), make_row("c")]),
    ]
    table = run.read(["key", "seconds"]).to_pylist()
    assert sorted(row["key"] for row in table) == ["a", "b", "c"]
    (a,) = (row for row in table if row["key"] == "a")
    assert a["seconds"] == 1.0 + names.index(min(names))  # The first part by name wins.
    assert "1 rows occur twice" in caplog.text


def test_index_locates_parts_with_reusable_orders(tmp_path):
    write_part(RunDir(str(tmp_path), OLDER_KIND), [make_row("old")])
    run = RunDir(str(tmp_path), NEWER_KIND)
    rows = [
        make_row("a", order_fingerprint="o"),
        make_row("b", order_fingerprint="o", status="failed"),
    ]
    name = write_part(run, [*rows, make_row("a", "n", order_fingerprint="p")])
    index = CommittedIndex.read(run, [("new", "insertion"), ("new", "deletion")], ["o", "o"])
    status = index.get_shard_status("s.tar", ["a", "b", "old"])
    assert np.argwhere(status.order_part_nW >= 0).tolist() == [[0, 0]]
    assert status.parts[status.order_part_nW[0, 0]] == (run.out, name)
    (row,) = run.read_rows(name, shard="s.tar", key="a", order_fingerprint="o")
    assert row["order"] == [1, 0] and row["method"] == "m"
    assert row["scores"] is None
    (older,) = set(run.list_parts()) - {name}
    assert run.read_rows(older, order_fingerprint="o") == []


def fail_at_first(action, times: int):
    """Wrap `action` so that its first `times` calls fail."""
    failures = iter(range(times))

    def attempt(*arguments, **options):
        if next(failures, None) is not None:
            raise OSError(errno.EBUSY, "SlowDown")
        return action(*arguments, **options)

    return attempt


@pytest.fixture
def store(monkeypatch):
    """A run directory in an object store, without pauses between tries."""
    monkeypatch.setattr(retry, "RETRY_DELAYS_S", (0.0,) * 4)
    run = RunDir("memory://bucket/run", CURVES)
    yield run
    if run.fs.exists("/bucket"):
        run.fs.rm("/bucket", recursive=True)


@pytest.mark.parametrize("call", ["pipe_file", "rm_file", "exists"])
def test_a_busy_store_loses_no_row(store, monkeypatch, call):
    writer = Writer(store, register_writer(store), {})
    monkeypatch.setattr(store.fs, call, fail_at_first(getattr(store.fs, call), 3))
    for key in "ab":
        writer.stage([make_row(key)])
    writer.close()
    assert len(store.read()) == 2
    assert store.list_names("staging", "results") == []


def test_failed_seal_keeps_staged_rows(store, monkeypatch):
    writer = Writer(store, register_writer(store), {})
    writer.stage([make_row("a")])
    with monkeypatch.context() as patch:
        patch.setattr(store.fs, "pipe_file", fail_at_first(store.fs.pipe_file, 99))
        with pytest.raises(OSError, match="SlowDown"):
            writer.seal()
    assert recover_staging(store) == 1
    assert len(store.read()) == 1


def test_permanent_error_is_not_retried():
    action = Mock(side_effect=PermissionError("read-only"))
    with pytest.raises(PermissionError):
        retry.call_with_retries(action)
    assert action.call_count == 1


def test_create_refuses_to_replace_a_file(tmp_path):
    for run in (RunDir(str(tmp_path), CURVES), RunDir("memory://created", CURVES)):
        run.create(run.path("lock", "x"), b"first")
        with pytest.raises(FileExistsError):
            run.create(run.path("lock", "x"), b"second")
        assert run.fs.cat_file(run.path("lock", "x")) == b"first"
        run.fs.rm(run.path("lock"), recursive=True)
