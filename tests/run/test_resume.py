"""Resuming a run: stored rows, changed shards, and images suspected of crashing workers."""

import json
import logging
import os
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest
from PIL import Image

from pipeline.data.shards import Shards
from pipeline.evaluation.rows import CURVES
from pipeline.run.crash_history import CrashHistory
from pipeline.run.schedule import CrashBisection, Span
from pipeline.run.stamps import ShardStamps
from pipeline.run.worklist import Worklist, prepare_worklist
from pipeline.storage import RunDir, Writer, rewrite
from pipeline.storage.writer import register_writer
from tests.support.files import encode, write_tar
from tests.support.synthetic import curve, made

METHODS = {"one": "f1", "two": "f2"}
PHOTOGRAPH = b"\xff\xd8 of no concern here"


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))


@pytest.fixture
def shards(tmp_path) -> list[str]:
    return [pack(tmp_path / f"{name}.tar", "abcd") for name in ("x", "y")]


def pack(path, keys: str, **changed: bytes) -> str:
    members = {}
    for key in keys:
        members[f"{key}.jpg"] = changed.get(key, PHOTOGRAPH)
        members[f"{key}.cls"] = b"1"
    return str(write_tar(path, members))


def work(shards: list[str], **methods: str) -> SimpleNamespace:
    prints = methods or METHODS
    data = Shards(name="toy", shards=shards)
    return SimpleNamespace(
        source_kind=None,
        data=data,
        read_sample=data.read,
        kind=CURVES,
        expected_rows=[(name, "insertion") for name in prints],
        fingerprints=prints,
        order_fingerprints={name: f"o-{name}" for name in prints},
        source_run="",
        reading_stamp="",
        estimate_forwards=lambda wanted, known: 10 * len(wanted) - 9 * len(known),
    )


def commit(out, *rows: dict) -> RunDir:
    run = RunDir(str(out), CURVES)
    writer = Writer(run, register_writer(run), made("f"))
    writer.stage(list(rows))
    writer.close()
    return run


def row(shard: str, key: str, method: str, of: SimpleNamespace, **more) -> dict:
    ref = next(r for r in of.data.index() if (r.shard, r.key) == (f"{shard}.tar", key))
    content = of.data.read(ref).content
    print_, order = of.fingerprints[method], of.order_fingerprints[method]
    found = curve(key, print_, method, shard=f"{shard}.tar", content=content)
    return found | {"order_fingerprint": order} | more


def looked(out, of, said=None, **options) -> Worklist:
    run, stamps = RunDir(str(out), CURVES), ShardStamps(RunDir(str(out), CURVES))
    say = ([] if said is None else said).append
    retry = options.get("retry", False)
    worklist = prepare_worklist(run, of, of.data.select_samples(), stamps, retry=retry, log=say)
    worklist.scan(stamps)
    stamps.save()
    worklist.wait_for_missing_rows()
    return worklist


def missing(worklist: Worklist) -> dict[tuple[str, str], list[str]]:
    leases = worklist.build_leases(worklist.take_spans())
    return {(one.ref.shard, one.ref.key): [m for m, _ in one.missing_rows] for one in leases}


def test_just_what_is_missing_is_leased(tmp_path, shards):
    of = work(shards)
    rows = [row("x", key, "one", of) for key in "abcd"] + [row("x", "a", "two", of)]
    commit(tmp_path / "run", *rows)
    worklist = looked(tmp_path / "run", of)
    found = missing(worklist)
    assert ("x.tar", "a") not in found
    assert found["x.tar", "b"] == ["two"] and found["y.tar", "d"] == ["one", "two"]
    count = worklist.counts
    assert (count.images, count.rows, count.missing_images, count.missing_rows) == (8, 16, 7, 11)
    assert count.forwards == 110


def test_a_list_whose_run_is_over_is_looked_at_no_further(tmp_path, shards):
    of, run = work(shards), RunDir(str(tmp_path / "run"), CURVES)

    def chosen():
        for shard in of.data.select_samples():
            yield shard
            worklist.is_cancelled = True

    stamps = ShardStamps(run)
    worklist = prepare_worklist(run, of, chosen(), stamps, retry=False, log=print)
    worklist.scan(stamps)
    assert len(worklist.shards) == len(stamps._stamps) == 1 and not worklist.is_scanned


def test_orders_that_others_judged_are_known(tmp_path, shards):
    of = work(shards)
    other = row("x", "b", "one", of, fingerprint="judged otherwise")
    run = commit(tmp_path / "run", other)
    worklist = looked(tmp_path / "run", of)
    leases = {
        (one.ref.shard, one.ref.key): one for one in worklist.build_leases(worklist.take_spans())
    }
    assert leases["x.tar", "b"].orders == {("one", "insertion"): (run.out, run.list_parts()[0])}
    assert leases["x.tar", "a"].orders == {}
    assert worklist.counts.forwards == 8 * 20 - 9


def test_orders_of_another_run_are_known(tmp_path, shards):
    of = work(shards)
    of.source_run = str(tmp_path / "lender")
    rows = [row("x", key, "one", of, fingerprint="theirs") for key in "ab"]
    lender = commit(of.source_run, *rows, row("y", "c", "two", of, fingerprint="f2"))
    own = commit(tmp_path / "run", row("x", "a", "one", of), row("x", "b", "two", of))
    for out, there in ((tmp_path / "fresh", 0), (own.out, 2)):
        worklist = looked(out, of)
        leases = {
            (one.ref.shard, one.ref.key): one
            for one in worklist.build_leases(worklist.take_spans())
        }
        held = (lender.out, lender.list_parts()[0])
        assert leases["x.tar", "b"].orders == {("one", "insertion"): held}
        assert leases["y.tar", "c"].orders == {("two", "insertion"): held}  # a row there, none here
        assert worklist.counts.missing_rows == 16 - there
    assert [m for m, _ in leases["x.tar", "a"].missing_rows] == ["two"]
    assert not leases["x.tar", "a"].orders
    assert (
        looked(of.source_run, of).counts.missing_rows == 15
    )  # the lender itself may be written to


def test_rows_of_this_work_that_failed_are_tried_again_when_asked(tmp_path, shards):
    of = work(shards)
    bad = row("x", "a", "one", of, status="failed", error="no image")
    foreign = bad | {"fingerprint": "other", "order_fingerprint": "other"}
    run = commit(tmp_path / "run", bad, foreign, row("x", "b", "one", of))
    assert ("x.tar", "a") in missing(looked(tmp_path / "run", of))  # for its other method
    assert missing(looked(tmp_path / "run", work(shards, one="f1"))).keys() == {
        ("x.tar", "c"),
        ("x.tar", "d"),
        *(("y.tar", key) for key in "abcd"),
    }
    said: list[str] = []
    again = missing(looked(tmp_path / "run", work(shards, one="f1"), said, retry=True))
    assert ("x.tar", "a") in again and ("x.tar", "b") not in again
    assert said == [f"{run.out}: 1 failed rows will be computed again."]
    left = run.read(["key", "status", "fingerprint"]).to_pylist()
    assert len(left) == 2 and {r["fingerprint"] for r in left} == {"f1", "other"}


def test_a_shard_that_changed_costs_the_samples_whose_bytes_did(tmp_path, shards):
    of, out = work(shards, one="f1"), tmp_path / "run"
    commit(out, *(row(shard, key, "one", of) for shard in "xy" for key in "abcd"))
    assert missing(looked(out, of)) == {}
    pack(tmp_path / "x.tar", "abcd", c=PHOTOGRAPH[::-1])  # of the same size
    said: list[str] = []
    assert missing(looked(out, of, said)) == {("x.tar", "c"): ["one"]}
    assert said[1] == "x.tar has changed: 1 of its 4 samples have different bytes."
    again: list[str] = []
    looked(out, of, again)
    assert again == []  # it is known now
    os.utime(tmp_path / "y.tar", ns=(1, 1))  # copied anew: other times, the same bytes
    assert missing(looked(out, of, said)) == {("x.tar", "c"): ["one"]}
    assert not any("y.tar" in line for line in said)


def test_rows_of_photographs_on_their_side_do_not_pass_for_those_of_upright_ones(tmp_path):
    tag = Image.Exif()
    tag[274] = 6
    photo = Image.new("RGB", (9, 4))
    deep = Image.fromarray(np.zeros((4, 4), np.uint16))
    path = tmp_path / "x.tar"
    turned = {"b": encode(photo, exif=tag), "c": encode(deep, "PNG", transparency=0)}
    pack(path, "abc", a=encode(photo), **turned)
    stored, out = work([str(path)], one="f1"), tmp_path / "run"
    stored.data = replace(stored.data, exif=False)
    stored.read_sample = stored.data.read
    bytes_alone = row("x", "c", "one", stored, content="0" * 16)  # as the first release had it
    commit(out, row("x", "a", "one", stored), row("x", "b", "one", stored), bytes_alone)
    RunDir(str(out), CURVES).write(
        f"{out}/shards.json", json.dumps({"x.tar": stamp(path)}).encode()
    )
    upright = work([str(path)], one="f1")
    said: list[str] = []
    assert missing(looked(out, upright, said)).keys() == {("x.tar", "b"), ("x.tar", "c")}
    assert said[1] == "x.tar: 2 of its 3 images are now decoded differently."
    commit(out, *(row("x", key, "one", upright) for key in "bc"))
    assert missing(looked(out, upright, said)) == {} and len(said) == 3
    assert missing(looked(out, stored)).keys() == {("x.tar", "b")}


def stamp(path) -> str:
    found = path.stat()
    return f"{found.st_size}-{found.st_mtime_ns}"


def test_stamps_of_older_runs_are_sizes_and_damaged_ones_none(tmp_path, shards, caplog):
    of, run = work(shards), RunDir(str(tmp_path / "run"), CURVES)
    index = next(of.data.select_samples())[0]
    size = os.path.getsize(shards[0])
    for content, changed in (({"x.tar": size}, False), ({"x.tar": size + 1}, True), ({}, False)):
        run.write(run.path("shards.json"), json.dumps(content).encode())
        assert ShardStamps(run).has_changed(index) is changed
    run.write(run.path("shards.json"), b"{")
    with caplog.at_level(logging.WARNING):
        assert not ShardStamps(run).has_changed(index)
    assert "shards.json is damaged" in caplog.text


def test_what_a_rewrite_left_is_mended_first(tmp_path, shards, monkeypatch):
    of = work(shards, one="f1")
    run = commit(tmp_path / "run", row("x", "a", "one", of), row("x", "b", "one", of))

    def dies(*_):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(RunDir, "remove", dies)
        with pytest.raises(KeyboardInterrupt):
            rewrite.discard_rows(
                run, lambda table: [key == "a" for key in table["key"].to_pylist()]
            )
    assert len(run.list_parts()) == 2
    assert ("x.tar", "a") in missing(looked(tmp_path / "run", of))
    assert len(run.list_parts()) == 1


def test_suspects_outlive_the_driver(tmp_path, shards):
    of, run = work(shards), RunDir(str(tmp_path / "run"), CURVES)
    worklist = looked(tmp_path / "run", of)

    def history(of: CrashBisection) -> CrashHistory:
        return CrashHistory(run, of, worklist)

    suspects: CrashBisection = CrashBisection(3)
    tries = history(suspects)
    spans = worklist.take_spans()
    assert list(tries.extract_suspects(spans)) == spans
    suspects.add([(0, 1), (1, 2)])
    suspects.record_death([(1, 0)], suspect=False)
    tries.save()

    heirs: CrashBisection = CrashBisection(3)
    after = history(heirs)
    rest = [image for span in after.extract_suspects(spans) for image in span.list_images()]
    assert sorted(rest) == [(0, 0), (0, 2), (0, 3), (1, 1), (1, 3)]
    assert sorted(map(sorted, heirs.groups)) == [[(0, 1), (1, 2)], [(1, 0)]]
    assert heirs.deaths[1, 0] == 1
    rest_of_it = [span for span in spans if span.shard == 0]  # the suspect of the other is done
    of_few: CrashBisection = CrashBisection(3)
    list(history(of_few).extract_suspects([*rest_of_it, Span(1, 1, 2)]))
    assert sorted(map(sorted, of_few.groups)) == [[(0, 1)]] and not of_few.deaths
    run.remove(run.path("suspects.json"))
    assert list(history(CrashBisection(3)).extract_suspects(spans)) == spans
    assert Span(0, 0, 4) in spans
