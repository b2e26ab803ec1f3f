"""Resuming a run: stored rows, changed shards, and images suspected of crashing workers."""

import json
import logging
import os
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest
from PIL import Image

from pixel_quorum.core.storage import RunDir, Writer, rewrite
from pixel_quorum.core.storage.writer import register_writer
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data.shards import Shards
from pixel_quorum.runtime.run.crash_history import CrashHistory
from pixel_quorum.runtime.run.reuse.stamps import ShardStamps
from pixel_quorum.runtime.run.reuse.worklist import Worklist
from pixel_quorum.runtime.run.schedule import CrashBisection
from tests.support.files import encode, write_tar
from tests.support.synthetic import make_curve_row, make_provenance
from tests.support.worklists import build_fake_work, scan_worklist

METHODS = {"one": "f1", "two": "f2"}
IMAGE_BYTES = b"\xff\xd8 of no concern here"


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))


@pytest.fixture
def shards(tmp_path) -> list[str]:
    return [pack(tmp_path / f"{name}.tar", "abcd") for name in ("x", "y")]


def pack(path, keys: str, **changed: bytes) -> str:
    members = {}
    for key in keys:
        members[f"{key}.jpg"] = changed.get(key, IMAGE_BYTES)
        members[f"{key}.cls"] = b"1"
    return str(write_tar(path, members))


def make_work(shards: list[str], **methods: str) -> SimpleNamespace:
    return build_fake_work(Shards(name="toy", shards=shards), methods or METHODS)


def commit(out, *rows: dict) -> RunDir:
    run = RunDir(str(out), CURVES)
    writer = Writer(run, register_writer(run), make_provenance("f"))
    writer.stage(list(rows))
    writer.close()
    return run


def make_row(shard: str, key: str, method: str, work: SimpleNamespace, **overrides) -> dict:
    ref = next(r for r in work.data.index() if (r.shard, r.key) == (f"{shard}.tar", key))
    content = work.data.read(ref).content
    fingerprint, order = work.fingerprints[method], work.order_fingerprints[method]
    result = make_curve_row(key, fingerprint, method, shard=f"{shard}.tar", content=content)
    return result | {"order_fingerprint": order} | overrides


def scan_run(out, work, messages=None, **options) -> Worklist:
    log = ([] if messages is None else messages).append
    return scan_worklist(RunDir(str(out), CURVES), work, log=log, **options)


def take_missing_rows(worklist: Worklist) -> dict[tuple[str, str], list[str]]:
    leases = worklist.build_leases(worklist.images)
    return {
        (lease.ref.shard, lease.ref.key): [m for m, _ in lease.missing_rows] for lease in leases
    }


def test_only_missing_rows_are_leased(tmp_path, shards):
    work = make_work(shards)
    rows = [make_row("x", key, "one", work) for key in "abcd"] + [make_row("x", "a", "two", work)]
    commit(tmp_path / "run", *rows)
    worklist = scan_run(tmp_path / "run", work)
    missing = take_missing_rows(worklist)
    assert ("x.tar", "a") not in missing
    assert missing["x.tar", "b"] == ["two"] and missing["y.tar", "d"] == ["one", "two"]
    assert (worklist.n_requested_rows, len(worklist.images), worklist.n_missing_rows) == (16, 7, 11)
    assert worklist.n_forwards == 110


def test_orders_stored_under_another_metric_are_reused(tmp_path, shards):
    work = make_work(shards)
    other = make_row("x", "b", "one", work, fingerprint="judged otherwise")
    run = commit(tmp_path / "run", other)
    worklist = scan_run(tmp_path / "run", work)
    leases = {
        (lease.ref.shard, lease.ref.key): lease for lease in worklist.build_leases(worklist.images)
    }
    assert leases["x.tar", "b"].orders == {("one", "insertion"): (run.out, run.list_parts()[0])}
    assert leases["x.tar", "a"].orders == {}
    assert worklist.n_forwards == 8 * 20 - 9


def test_orders_of_source_run_are_reused(tmp_path, shards):
    work = replace(make_work(shards), source_run=str(tmp_path / "lender"))
    rows = [make_row("x", key, "one", work, fingerprint="theirs") for key in "ab"]
    source = commit(work.source_run, *rows, make_row("y", "c", "two", work, fingerprint="f2"))
    own = commit(tmp_path / "run", make_row("x", "a", "one", work), make_row("x", "b", "two", work))
    for out, n_stored in ((tmp_path / "fresh", 0), (own.out, 2)):
        worklist = scan_run(out, work)
        leases = {
            (lease.ref.shard, lease.ref.key): lease
            for lease in worklist.build_leases(worklist.images)
        }
        source_part = (source.out, source.list_parts()[0])
        assert leases["x.tar", "b"].orders == {("one", "insertion"): source_part}
        # Only the order is reused.
        assert leases["y.tar", "c"].orders == {("two", "insertion"): source_part}
        assert worklist.n_missing_rows == 16 - n_stored
    assert [m for m, _ in leases["x.tar", "a"].missing_rows] == ["two"]
    assert not leases["x.tar", "a"].orders
    # A run can be its own source.
    assert scan_run(work.source_run, work).n_missing_rows == 15


def test_retry_drops_only_failed_rows_of_current_work(tmp_path, shards):
    work = make_work(shards)
    failed_row = make_row("x", "a", "one", work, status="failed", error="no image")
    foreign = failed_row | {"fingerprint": "other", "order_fingerprint": "other"}
    run = commit(tmp_path / "run", failed_row, foreign, make_row("x", "b", "one", work))
    # Its second method is missing.
    assert ("x.tar", "a") in take_missing_rows(scan_run(tmp_path / "run", work))
    assert take_missing_rows(scan_run(tmp_path / "run", make_work(shards, one="f1"))).keys() == {
        ("x.tar", "c"),
        ("x.tar", "d"),
        *(("y.tar", key) for key in "abcd"),
    }
    messages: list[str] = []
    missing = take_missing_rows(
        scan_run(tmp_path / "run", make_work(shards, one="f1"), messages, retry=True)
    )
    assert ("x.tar", "a") in missing and ("x.tar", "b") not in missing
    assert messages == [f"{run.out}: 1 failed rows will be computed again."]
    remaining = run.read(["key", "status", "fingerprint"]).to_pylist()
    assert len(remaining) == 2 and {r["fingerprint"] for r in remaining} == {"f1", "other"}


def test_resume_recomputes_only_changed_samples(tmp_path, shards):
    work, out = make_work(shards, one="f1"), tmp_path / "run"
    commit(out, *(make_row(shard, key, "one", work) for shard in "xy" for key in "abcd"))
    assert take_missing_rows(scan_run(out, work)) == {}
    pack(tmp_path / "x.tar", "abcd", c=IMAGE_BYTES[::-1])  # The size stays the same.
    messages: list[str] = []
    assert take_missing_rows(scan_run(out, work, messages)) == {("x.tar", "c"): ["one"]}
    assert messages[1] == "x.tar has changed: 1 of its 4 samples have different bytes."
    later_messages: list[str] = []
    scan_run(out, work, later_messages)
    assert later_messages == []  # The change is reported only once.
    os.utime(tmp_path / "y.tar", ns=(1, 1))  # A copy has a new time but the same bytes.
    assert take_missing_rows(scan_run(out, work, messages)) == {("x.tar", "c"): ["one"]}
    assert not any("y.tar" in line for line in messages)


def test_resume_recomputes_images_that_are_decoded_differently(tmp_path):
    tag = Image.Exif()
    tag[274] = 6
    photo = Image.new("RGB", (9, 4))
    image_16_bit = Image.fromarray(np.zeros((4, 4), np.uint16))
    path = tmp_path / "x.tar"
    affected = {"b": encode(photo, exif=tag), "c": encode(image_16_bit, "PNG", transparency=0)}
    pack(path, "abc", a=encode(photo), **affected)
    stored, out = make_work([str(path)], one="f1"), tmp_path / "run"
    stored = replace(stored, data=replace(stored.data, exif=False))
    # This imitates the first release.
    legacy_row = make_row("x", "c", "one", stored, content="0" * 16)
    commit(out, make_row("x", "a", "one", stored), make_row("x", "b", "one", stored), legacy_row)
    RunDir(str(out), CURVES).write(
        f"{out}/shards.json", json.dumps({"x.tar": read_stamp(path)}).encode()
    )
    upright = make_work([str(path)], one="f1")
    messages: list[str] = []
    assert take_missing_rows(scan_run(out, upright, messages)).keys() == {
        ("x.tar", "b"),
        ("x.tar", "c"),
    }
    assert messages[1] == "x.tar: 2 of its 3 images are now decoded differently."
    commit(out, *(make_row("x", key, "one", upright) for key in "bc"))
    assert take_missing_rows(scan_run(out, upright, messages)) == {} and len(messages) == 3
    assert take_missing_rows(scan_run(out, stored)).keys() == {("x.tar", "b")}


def read_stamp(path) -> str:
    result = path.stat()
    return f"{result.st_size}-{result.st_mtime_ns}"


def test_legacy_size_stamps_are_compared_and_damaged_stamps_ignored(tmp_path, shards, caplog):
    work, run = make_work(shards), RunDir(str(tmp_path / "run"), CURVES)
    index = next(work.data.select_samples())[0]
    size = os.path.getsize(shards[0])
    for content, changed in (({"x.tar": size}, False), ({"x.tar": size + 1}, True), ({}, False)):
        run.write(run.path("shards.json"), json.dumps(content).encode())
        assert ShardStamps(run).has_changed(index) is changed
    run.write(run.path("shards.json"), b"{")
    with caplog.at_level(logging.WARNING):
        assert not ShardStamps(run).has_changed(index)
    assert "shards.json is damaged" in caplog.text


def test_resume_finishes_interrupted_rewrite_first(tmp_path, shards, monkeypatch):
    work = make_work(shards, one="f1")
    run = commit(tmp_path / "run", make_row("x", "a", "one", work), make_row("x", "b", "one", work))

    def interrupt(*_):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(RunDir, "remove", interrupt)
        with pytest.raises(KeyboardInterrupt):
            rewrite.discard_rows(
                run, lambda table: [key == "a" for key in table["key"].to_pylist()]
            )
    assert len(run.list_parts()) == 2
    assert ("x.tar", "a") in take_missing_rows(scan_run(tmp_path / "run", work))
    assert len(run.list_parts()) == 1


def test_suspects_are_restored_by_next_driver(tmp_path, shards):
    work, run = make_work(shards), RunDir(str(tmp_path / "run"), CURVES)
    worklist = scan_run(tmp_path / "run", work)

    def open_history(bisection: CrashBisection) -> CrashHistory:
        return CrashHistory(run, bisection, worklist)

    suspects: CrashBisection = CrashBisection(3)
    first_history = open_history(suspects)
    assert not first_history.extract_suspects()
    suspects.add([(0, 1), (1, 2)])
    suspects.record_death([(1, 0)], suspect=False)
    first_history.save()

    restored: CrashBisection = CrashBisection(3)
    second_history = open_history(restored)
    rest = set(worklist.images) - second_history.extract_suspects()
    assert sorted(rest) == [(0, 0), (0, 2), (0, 3), (1, 1), (1, 3)]
    assert sorted(map(sorted, restored.groups)) == [[(0, 1), (1, 2)], [(1, 0)]]
    assert restored.deaths[1, 0] == 1
    fewer = replace(worklist, images=[*worklist.images[:4], (1, 1)])  # Shard 1 has no suspect left.
    partly_restored: CrashBisection = CrashBisection(3)
    CrashHistory(run, partly_restored, fewer).extract_suspects()
    assert sorted(map(sorted, partly_restored.groups)) == [[(0, 1)]] and not partly_restored.deaths
    run.remove(run.path("suspects.json"))
    assert not open_history(CrashBisection(3)).extract_suspects()
