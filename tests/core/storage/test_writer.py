"""Staging and sealing store each row exactly once, whenever a writer dies. Ray is not used."""

import json
import os
from contextlib import suppress
from unittest.mock import Mock

import pytest

from pixel_quorum.core.storage import METADATA_KEY, RunDir, Storage, Writer, parts, staging, writer
from pixel_quorum.core.storage.staging import FencedError
from pixel_quorum.core.storage.versions import RowVersion, VersionRecord
from pixel_quorum.core.storage.writer import (
    recover_staging,
    register_writer,
    remove_writer,
    take_over_writer,
)
from pixel_quorum.core.system import retry
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.runtime.run.reuse.lock import Lock
from tests.support.synthetic import make_curve_row, make_provenance


class Killed(BaseException):
    """Simulates the death of the process."""


@pytest.fixture(params=["local", "memory"])
def run(request, tmp_path, monkeypatch):
    monkeypatch.setattr(retry, "RETRY_DELAYS_S", (0.0,) * 4)
    monkeypatch.setattr(os, "fsync", lambda _: None)  # These tests simulate no power failure.
    directory = RunDir(str(tmp_path) if request.param == "local" else "memory://bucket/run", CURVES)
    yield directory
    if request.param == "memory" and directory.fs.exists("/bucket"):
        directory.fs.rm("/bucket", recursive=True)


def start_writer(run: RunDir) -> Writer:
    return Writer(run, register_writer(run), make_provenance("f"))


def read_keys(run: RunDir) -> list[str]:
    """Return the sorted keys of all rows in parts, including duplicates."""
    return sorted(row["key"] for name in run.list_parts() for row in run.read_rows(name))


def test_seal_merges_groups_into_sorted_part_with_provenance(run):
    row_writer = start_writer(run)
    for key in "ba":
        row_writer.stage([make_curve_row(key, "f")])
    assert read_keys(run) == [] and len(list(writer.iter_staged_paths(run))) == 2
    row_writer.seal()
    row_writer.seal()  # No new rows are staged.
    (name,) = run.list_parts()
    assert name == f"toy-w0{len(CURVES.schema)}-{row_writer.name}-000001.parquet"
    assert [row["key"] for row in run.read_rows(name)] == ["a", "b"]
    assert (
        run.read_all_metadata() == [json.loads(json.dumps(make_provenance("f")))] and METADATA_KEY
    )
    row_writer.stage([make_curve_row("c", "f")])
    row_writer.close()
    assert read_keys(run) == ["a", "b", "c"]
    assert run.list_names("staging", "results") == []


def make_row_identity(key: str) -> tuple:
    """Return the identity of an image's row."""
    return ("s.tar", key, "f", "insertion")


def kill_after(run: RunDir, monkeypatch, steps: int) -> Mock:
    """Allow `steps` more writes, creations and removals, and then raise `Killed`."""
    remaining = iter(range(steps))

    def wrap_with_kill(action):
        def step(*arguments, **options):
            if next(remaining, None) is None:
                raise Killed
            return action(*arguments, **options)

        return step

    monkeypatch.setattr(Storage, "write", wrap_with_kill(Storage.write))
    monkeypatch.setattr(Storage, "create", wrap_with_kill(Storage.create))
    monkeypatch.setattr(type(run.fs), "rm_file", wrap_with_kill(type(run.fs).rm_file))
    return Mock()


def write_seven_images(row_writer: Writer, reported: list[str]) -> None:
    """Stage seven images in four groups, seal them into two parts, and close the writer."""
    for group, seal in (("a", False), ("bc", True), ("d", False), ("efg", False)):
        row_writer.stage([make_curve_row(key, "f") for key in group])
        reported += group
        if seal:
            row_writer.seal()
    row_writer.close()


@pytest.mark.sampled(every=3)
@pytest.mark.thorough
@pytest.mark.parametrize("steps", range(17))
@pytest.mark.parametrize("recovery_steps", [[99], [0, 1, 99], [2, 99], [3, 4, 99]])
def test_rows_are_stored_once_when_writer_and_recovery_are_killed(
    run, monkeypatch, steps, recovery_steps
):
    row_writer, reported = start_writer(run), []
    with monkeypatch.context() as patch:
        kill_after(run, patch, steps)
        try:
            write_seven_images(row_writer, reported)
        except Killed:
            pass
        else:
            assert steps >= 14
    for step_limit in recovery_steps:
        with monkeypatch.context() as patch:
            kill_after(run, patch, step_limit)
            try:
                recover_staging(run)
            except Killed:
                continue
    keys = read_keys(run)
    assert sorted(set(keys)) == keys  # There are no duplicates.
    assert set(reported) <= set(keys) <= set("abcdefg")
    recover_staging(run)
    assert read_keys(run) == keys and run.list_names("staging", "results") == []


def test_legacy_staging_files_are_stored_once_when_recovery_is_killed(run, monkeypatch):
    """An earlier release staged one file per image."""
    for steps in range(5):
        for number, key in enumerate("abc"):
            table = parts.build_table(
                [make_curve_row(f"{steps}{key}", "f")], make_provenance("f"), CURVES.schema
            )
            path = run.path("staging", "results", f"{steps:02x}{number:022x}.parquet")
            run.write(path, parts.serialize_table(table))
        with monkeypatch.context() as patch, suppress(Killed):
            kill_after(run, patch, steps)
            recover_staging(run)
        recover_staging(run)
        assert read_keys(run) == [f"{step}{key}" for step in range(steps + 1) for key in "abc"]


def test_takeover_returns_unreported_rows(run):
    row_writer = start_writer(run)
    row_writer.stage([make_curve_row("a", "f"), make_curve_row("a", "g")])
    row_writer.seal()
    reported = row_writer.last_claim
    row_writer.stage([make_curve_row("b", "f")])
    row_writer.seal()
    row_writer.stage([make_curve_row("c", "f")])
    assert take_over_writer(run, row_writer.name, reported) == {
        make_row_identity("b"),
        make_row_identity("c"),
    }
    assert read_keys(run) == ["a", "a", "b", "c"]
    assert take_over_writer(run, row_writer.name, reported) == {
        make_row_identity("b"),
        make_row_identity("c"),
    }
    assert read_keys(run) == ["a", "a", "b", "c"]


def test_a_writer_that_was_taken_over_is_fenced_off(run):
    row_writer = start_writer(run)
    row_writer.stage([make_curve_row("a", "f")])
    assert take_over_writer(run, row_writer.name) == {make_row_identity("a")}
    row_writer.stage([make_curve_row("b", "f")])  # The writer has not noticed the takeover yet.
    with pytest.raises(FencedError, match="was taken over"):
        row_writer.seal()
    assert recover_staging(run) == 1
    with pytest.raises(FencedError, match="has been closed"):
        row_writer.seal()
    assert read_keys(run) == ["a"]


def test_seal_during_takeover_stores_rows_once(run, monkeypatch):
    row_writer = start_writer(run)
    row_writer.stage([make_curve_row("a", "f")])
    original = staging.create_claim

    def seal_before_claim(*claim, closed):
        monkeypatch.setattr(staging, "create_claim", original)
        row_writer.seal()
        original(*claim, closed=closed)

    monkeypatch.setattr(staging, "create_claim", seal_before_claim)
    assert take_over_writer(run, row_writer.name) == {make_row_identity("a")}
    assert read_keys(run) == ["a"]


@pytest.mark.parametrize(
    ("is_stored", "error"),
    [(True, TimeoutError), (True, FileExistsError), (False, FileExistsError)],
    ids=["late response", "repeated by the client", "conflict with a request in progress"],
)
def test_any_conditional_write_may_lose_its_response(run, monkeypatch, is_stored, error):
    create, tried_paths = Storage.create, set()

    def fail_once_for_each_file(self, path, content):
        if path in tried_paths:
            return create(self, path, content)
        tried_paths.add(path)
        if is_stored:
            create(self, path, content)
        raise error(path)

    monkeypatch.setattr(Storage, "create", fail_once_for_each_file)
    with Lock(run, wait_s=0):
        run.write(run.path("notes.txt"), b"ours")
        row_writer = start_writer(run)
        row_writer.stage([make_curve_row("a", "f")])
        row_writer.close()
    assert read_keys(run) == ["a"] and run.fs.cat_file(run.path("notes.txt")) == b"ours"


def test_staging_directory_without_claims_counts_as_closed(run):
    """Only the parts of a closed writer count. Rows that it stages later are discarded."""
    row_writer = start_writer(run)
    row_writer.stage([make_curve_row("a", "f")])
    row_writer.seal()
    reported = row_writer.last_claim
    row_writer.stage([make_curve_row("b", "f")])
    row_writer.close()  # The driver gets no report of this.
    assert take_over_writer(run, row_writer.name, reported) == {make_row_identity("b")}
    row_writer.stage([make_curve_row("c", "f")])
    assert recover_staging(run) == 1
    assert read_keys(run) == ["a", "b"] and run.list_names("staging", "results") == []


def test_recovery_removes_empty_staging_directory(tmp_path):
    run = RunDir(str(tmp_path), CURVES)
    (tmp_path / "staging" / "results" / register_writer(run) / "000000.claim").unlink()
    assert recover_staging(run) == 1
    assert run.list_names("staging", "results") == []


@pytest.mark.thorough
def test_old_claims_are_removed(run):
    row_writer = start_writer(run)
    for number in range(writer.MAX_KEPT_CLAIMS + 5):
        row_writer.stage([make_curve_row(f"{number:03}", "f")])
        row_writer.seal()
    names = run.list_names("staging", CURVES.folder, row_writer.name)
    assert len(names) == writer.MAX_KEPT_CLAIMS + 1  # The registration claim stays too.
    assert take_over_writer(run, row_writer.name, row_writer.last_claim - 1) == {
        make_row_identity(f"{number:03}")
    }
    remove_writer(run, row_writer.name)
    assert len(read_keys(run)) == number + 1


def test_reading_a_claim_waits_for_its_content(tmp_path, monkeypatch):
    """Otherwise, a takeover would write the same groups into parts again."""
    run = RunDir(str(tmp_path), CURVES)
    path = tmp_path / "staging" / "results" / "w" / "000001.claim"
    path.parent.mkdir(parents=True)
    path.touch()
    monkeypatch.setattr(retry.time, "sleep", lambda pause: path.write_bytes(b'{"closed": true}'))
    assert staging.read_claim(run, "w", 1) == {"closed": True}


@pytest.mark.parametrize("ending", ["sealed", "taken over", "killed while sealing"])
def test_a_users_method_has_its_own_parts_which_an_edit_only_moves(run, monkeypatch, ending):
    provenance = make_provenance("f")
    provenance["fingerprints"]["mine"] = "g"
    provenance["config"]["methods"]["mine"] = {"_target_": "my_package.Mine"}
    worker = Writer(run, register_writer(run), provenance)
    keys = list("abcdefghijklmnopqrst")
    for key in keys:
        worker.stage([make_curve_row(key, "f"), make_curve_row(key, "g", "mine")])
    with monkeypatch.context() as patch, suppress(Killed):
        if ending == "killed while sealing":
            patch.setattr(staging, "write_part", Mock(side_effect=Killed))
        if ending != "taken over":
            worker.close()
    recover_staging(run)
    shared, own = sorted(run.list_parts(), key=len)
    assert read_keys(run) == sorted(2 * keys)
    assert list(run.read_settings("f")["methods"]) == ["moxi"]

    record = VersionRecord(run)
    version = RowVersion(fingerprint="g", lineage="g", order_code={"mine": "1"}, metric_code={})
    record.shelve(version)
    assert (run.list_parts(), record.open_shelf(version).list_parts()) == ([shared], [own])
    assert run.read(["method"])["method"].to_pylist() == ["moxi"] * len(keys)
    record.restore(version)
    assert read_keys(run) == sorted(2 * keys)
