"""Discarding rows and compacting parts lose no row, whenever the process dies."""

import shutil

import fsspec
import numpy as np
import pyarrow.compute as pc
import pytest

from pixel_quorum.core.storage import (
    CommittedIndex,
    RunDir,
    Writer,
    directory,
    rewrite,
)
from pixel_quorum.core.storage.compaction import PartSizeLimit, compact_parts, find_duplicate_rows
from pixel_quorum.core.storage.writer import recover_staging, register_writer
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from tests.support.commands import run_job_inline
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

WANTED = [("f", "insertion"), ("f", "deletion"), ("g", "insertion")]


def write_run(out) -> RunDir:
    """Write four parts with two provenances. Image `c` has a failed and a successful row."""
    return write_parts(
        out,
        (
            [make_curve_row("a", "f"), make_curve_row("a", "f", objective="deletion")],
            make_provenance("f"),
        ),
        (
            [make_curve_row("b", "f"), make_curve_row("c", "f", status="failed", error="why")],
            make_provenance("f"),
        ),
        (
            [make_curve_row("c", "f"), make_curve_row("d", "f", status="failed", error="why")],
            make_provenance("f"),
        ),
        ([make_curve_row("a", "g"), make_curve_row("b", "g")], make_provenance("g")),
    )


def read_rows(run: RunDir) -> list[dict]:
    table = run.read().sort_by([(c, "ascending") for c in run.kind.identity_columns])
    return table.to_pylist()


class Killed(BaseException):
    """Simulates the death of the process."""


@pytest.fixture
def kill_at():
    """Let the process die at a write or removal, before or after this has happened."""

    def prepare(number: int, after: bool):
        remaining = iter(range(number))

        def wrap_with_kill(action):
            def attempt(*arguments, **options):
                alive = next(remaining, None) is not None
                if alive or after:
                    action(*arguments, **options)
                if not alive:
                    raise Killed

            return attempt

        patch = pytest.MonkeyPatch()
        patch.setattr(directory.Storage, "write", wrap_with_kill(directory.Storage.write))
        fs = type(fsspec.filesystem("file"))
        patch.setattr(fs, "rm_file", wrap_with_kill(fs.rm_file))
        return patch

    return prepare


def discard_failed(run: RunDir) -> None:
    rewrite.discard_rows(run, lambda t: np.asarray(pc.equal(t["status"], "failed")))


def compact(run: RunDir) -> None:
    list(compact_parts(run, PartSizeLimit(100)))


@pytest.mark.sampled(every=2)
@pytest.mark.thorough
@pytest.mark.parametrize("operation", [discard_failed, compact])
@pytest.mark.parametrize("after", [False, True])
def test_rewrite_killed_at_any_step_loses_no_rows(operation, after, kill_at, tmp_path):
    original = write_run(tmp_path / "whole").out
    all_rows = read_rows(RunDir(original, CURVES))
    ok_rows = [row for row in all_rows if row["status"] == "ok"]
    for number in range(100):
        run = RunDir(shutil.copytree(original, f"{original}-{number}"), CURVES)
        patch = kill_at(number, after)
        try:
            operation(run)
            break
        except Killed:
            patch.undo()
            # This precedes recovery.
            assert [row for row in read_rows(run) if row["status"] == "ok"] == ok_rows
            rewrite.recover_rewrite(run)
            rewrite.recover_rewrite(run)
            assert [row for row in read_rows(run) if row["status"] == "ok"] == ok_rows
            assert "rewrite.json" not in run.list_names("staging", "results")
            operation(run)
            assert read_rows(run) == (ok_rows if operation is discard_failed else all_rows)
        finally:
            patch.undo()
    assert 6 < number < 99


def test_discard_rewrites_only_parts_with_selected_rows(tmp_path):
    run = write_run(tmp_path)
    before = run.list_parts()
    assert rewrite.discard_rows(run, lambda t: np.asarray(pc.equal(t["key"], "b"))) == 2
    assert {row["key"] for row in read_rows(run)} == {"a", "c", "d"}
    assert len(set(before) & set(run.list_parts())) == 2
    assert rewrite.discard_rows(run, lambda t: np.ones(len(t), bool)) == 6
    assert run.list_parts() == [] and run.list_names("staging", "results") == []


def test_compaction_leaves_one_part_per_provenance(tmp_path):
    run = write_run(tmp_path)
    before = read_rows(run)
    list(compact_parts(run, PartSizeLimit(100)))
    assert read_rows(run) == before and find_duplicate_rows(run) == {}
    assert len(run.list_parts()) == 2
    assert sorted(m["fingerprints"]["moxi"] for m in run.read_all_metadata()) == ["f", "g"]
    for name in run.list_parts():
        keys = [row["key"] for row in run.read_rows(name)]
        assert keys == sorted(keys)
    assert list(compact_parts(run, PartSizeLimit(100))) == []


def test_recovery_does_not_recreate_compacted_parts(tmp_path):
    run = RunDir(str(tmp_path), CURVES)
    writer = Writer(run, register_writer(run), make_provenance("f"))
    for key in "ab":
        writer.stage([make_curve_row(key, "f")])
        writer.seal()
    writer.stage([make_curve_row("c", "f")])
    for _ in range(3):  # The writer's claims outlast the first recovery.
        recover_staging(run)
        list(compact_parts(run, PartSizeLimit(100)))
        assert [row["key"] for row in read_rows(run)] == list("abc") and len(run.list_parts()) == 1


def test_reader_lists_again_when_a_part_vanishes(tmp_path, monkeypatch):
    run = write_run(tmp_path)
    before, listings = read_rows(run), [run.list_parts()]
    list(compact_parts(run, PartSizeLimit(100)))
    list_parts = RunDir.list_parts
    monkeypatch.setattr(
        RunDir, "list_parts", lambda r: listings.pop() if listings else list_parts(r)
    )
    assert read_rows(run) == before and not listings


def test_merged_parts_respect_size_limit(tmp_path):
    run = write_parts(
        tmp_path, *(([make_curve_row(f"{i:02}", "f")], make_provenance("f")) for i in range(10))
    )
    list(compact_parts(run, PartSizeLimit(4)))
    sizes = sorted(len(run.read_rows(name)) for name in run.list_parts())
    assert sizes == [2, 4, 4]


def test_invalid_rewrite_plan_is_rejected(tmp_path):
    run = write_run(tmp_path)
    for content in (b"{", b"[]", b'{"old": ["../../x"], "new": []}', b'{"old": [1], "new": []}'):
        run.write(run.path("staging", "results", "rewrite.json"), content)
        with pytest.raises(UsageError, match=r"rewrite.json is not a valid rewrite plan"):
            rewrite.recover_rewrite(run)


def test_an_ok_row_wins_over_a_failed_one(tmp_path):
    status = {
        row["key"]: row["status"]
        for row in read_rows(write_run(tmp_path))
        if row["method"] == "moxi"
    }
    assert status == {"a": "ok", "b": "ok", "c": "ok", "d": "failed"}


def test_compact_command_reports_parts_rows_and_duplicates(tmp_path, capsys):
    write_run(tmp_path)
    run_job_inline("compact", f"out={tmp_path}")
    expected = "results: 4 parts became 2. They hold 7 rows. Duplicate rows removed: 1."
    assert expected in capsys.readouterr().out
    with pytest.raises(UsageError, match="has no rows"):
        run_job_inline("compact", f"out={tmp_path}/none")


def test_committed_rows_are_found_by_shard(tmp_path):
    committed = CommittedIndex.read(write_run(tmp_path), WANTED)
    status = committed.get_shard_status("s.tar", ["d", "x", "c", "a"])
    assert status.row_counts_nW.tolist() == [[1, 0, 0], [0, 0, 0], [2, 0, 0], [1, 1, 1]]
    assert status.failed_nW.tolist() == [[True, False, False]] + [[False] * 3] * 3
    assert committed.shards == {"s.tar"}
    assert not committed.get_shard_status("other.tar", ["a"]).row_counts_nW.any()


def test_stored_orders_are_reusable_for_missing_rows(tmp_path):
    other_rows = [
        make_curve_row("a", "other", order_fingerprint="o"),
        make_curve_row("b", "other", order_fingerprint="o", status="failed"),
        make_curve_row("c", "other", order_fingerprint="o"),
        make_curve_row("d", "other", order_fingerprint="p"),
    ]
    run = write_parts(tmp_path, (other_rows, make_provenance("other")))
    (name,) = run.list_parts()
    write_parts(tmp_path, ([make_curve_row("c", "f", order_fingerprint="o")], make_provenance("f")))
    committed = CommittedIndex.read(run, [("f", "insertion"), ("f", "deletion")], ["o", "o"])
    status = committed.get_shard_status("s.tar", list("abcd"))
    assert (status.row_counts_nW > 0).tolist() == [
        [False] * 2,
        [False] * 2,
        [True, False],
        [False] * 2,
    ]
    assert np.argwhere(status.order_part_nW >= 0).tolist() == [[0, 0]]
    assert status.parts[status.order_part_nW[0, 0]] == (run.out, name)


def test_index_is_empty_without_matching_rows(tmp_path):
    assert (
        not CommittedIndex.read(RunDir(str(tmp_path), CURVES), WANTED)
        .get_shard_status("s", ["a"])
        .row_counts_nW.any()
    )
    assert CommittedIndex.read(write_run(tmp_path), [("none", "insertion")]).shards == set()
