"""Staging and sealing store each row exactly once, whenever a writer dies. Ray is not used."""

import json
import os
from contextlib import suppress
from unittest.mock import Mock

import pytest

from pipeline.evaluation.rows import CURVES
from pipeline.storage import METADATA_KEY, RunDir, Storage, Writer, parts, staging, writer
from pipeline.storage.staging import FencedError
from pipeline.storage.writer import (
    recover_staging,
    register_writer,
    remove_writer,
    take_over_writer,
)
from pipeline.system import retry
from tests.support.synthetic import curve, made


class Killed(BaseException):
    """The process is no more."""


@pytest.fixture(params=["local", "memory"])
def run(request, tmp_path, monkeypatch):
    monkeypatch.setattr(retry, "RETRY_DELAYS_S", (0.0,) * 4)
    monkeypatch.setattr(os, "fsync", lambda _: None)  # no power is lost here
    found = RunDir(str(tmp_path) if request.param == "local" else "memory://bucket/run", CURVES)
    yield found
    if request.param == "memory" and found.fs.exists("/bucket"):
        found.fs.rm("/bucket", recursive=True)


def begun(run: RunDir) -> Writer:
    return Writer(run, register_writer(run), made("f"))


def keys(run: RunDir) -> list[str]:
    """Of every row that lies in parts, however often."""
    return sorted(row["key"] for name in run.list_parts() for row in run.read_rows(name))


def test_groups_become_a_part_that_says_how_it_was_made(run):
    one = begun(run)
    for key in "ba":
        one.stage([curve(key, "f")])
    assert keys(run) == [] and len(list(writer.iter_staged_paths(run))) == 2
    one.seal()
    one.seal()  # nothing new
    (name,) = run.list_parts()
    assert name == f"toy-{one.name}-000001.parquet"
    assert [row["key"] for row in run.read_rows(name)] == ["a", "b"]
    assert run.read_all_metadata() == [json.loads(json.dumps(made("f")))] and METADATA_KEY
    one.stage([curve("c", "f")])
    one.close()
    assert keys(run) == ["a", "b", "c"]
    assert run.list_names("staging", "results") == []


def row(key: str) -> tuple:
    """The identity of a row."""
    return ("s.tar", key, "f", "insertion")


def killing(run: RunDir, monkeypatch, steps: int) -> Mock:
    """Of the writes, creations and removals from now on, so many are done; at the next the process
    dies, before or after it is done."""
    left = iter(range(steps))

    def dying(action):
        def step(*arguments, **options):
            if next(left, None) is None:
                raise Killed
            return action(*arguments, **options)

        return step

    monkeypatch.setattr(Storage, "write", dying(Storage.write))
    monkeypatch.setattr(Storage, "create", dying(Storage.create))
    monkeypatch.setattr(type(run.fs), "rm_file", dying(type(run.fs).rm_file))
    return Mock()


def life(one: Writer, told: list[str]) -> None:
    """Seven images in groups of one to three, two parts, an end."""
    for group, seal in (("a", False), ("bc", True), ("d", False), ("efg", False)):
        one.stage([curve(key, "f") for key in group])
        told += group
        if seal:
            one.seal()
    one.close()


@pytest.mark.thorough
@pytest.mark.parametrize("steps", range(17))
@pytest.mark.parametrize("heirs", [[99], [0, 1, 99], [2, 99], [3, 4, 99]])
def test_whenever_a_writer_dies_and_its_heirs_too_each_row_is_there_once(
    run, monkeypatch, steps, heirs
):
    one, told = begun(run), []
    with monkeypatch.context() as patch:
        killing(run, patch, steps)
        try:
            life(one, told)
        except Killed:
            pass
        else:
            assert steps >= 14
    for steps_of_heir in heirs:
        with monkeypatch.context() as patch:
            killing(run, patch, steps_of_heir)
            try:
                recover_staging(run)
            except Killed:
                continue
    found = keys(run)
    assert sorted(set(found)) == found  # once
    assert set(told) <= set(found) <= set("abcdefg")
    recover_staging(run)
    assert keys(run) == found and run.list_names("staging", "results") == []


def test_images_that_no_writer_staged_are_there_once_whenever_their_heir_dies(run, monkeypatch):
    """As an earlier release has left them: a file an image."""
    for steps in range(5):
        for number, key in enumerate("abc"):
            table = parts.build_table([curve(f"{steps}{key}", "f")], made("f"), CURVES.schema)
            path = run.path("staging", "results", f"{steps:02x}{number:022x}.parquet")
            run.write(path, parts.serialize_table(table))
        with monkeypatch.context() as patch, suppress(Killed):
            killing(run, patch, steps)
            recover_staging(run)
        recover_staging(run)
        assert keys(run) == [f"{step}{key}" for step in range(steps + 1) for key in "abc"]


def test_whoever_takes_over_hears_of_images_that_nobody_was_told_of(run):
    one = begun(run)
    one.stage([curve("a", "f"), curve("a", "g")])
    one.seal()
    reported = one.last_claim
    one.stage([curve("b", "f")])
    one.seal()
    one.stage([curve("c", "f")])
    assert take_over_writer(run, one.name, reported) == {row("b"), row("c")}
    assert keys(run) == ["a", "a", "b", "c"]
    assert take_over_writer(run, one.name, reported) == {row("b"), row("c")}
    assert keys(run) == ["a", "a", "b", "c"]


def test_a_writer_that_was_taken_over_is_fenced_off(run):
    one = begun(run)
    one.stage([curve("a", "f")])
    assert take_over_writer(run, one.name) == {row("a")}
    one.stage([curve("b", "f")])  # it does not know yet; the image is somebody else's by now
    with pytest.raises(FencedError, match="was taken over"):
        one.seal()
    assert recover_staging(run) == 1
    with pytest.raises(FencedError, match="has been closed"):
        one.seal()
    assert keys(run) == ["a"]


def test_of_a_writer_and_its_heir_that_seal_at_once_one_wins(run, monkeypatch):
    one = begun(run)
    one.stage([curve("a", "f")])
    before = staging.create_claim

    def first_the_writer(*claim, closed):
        monkeypatch.setattr(staging, "create_claim", before)
        one.seal()
        before(*claim, closed=closed)

    monkeypatch.setattr(staging, "create_claim", first_the_writer)
    assert take_over_writer(run, one.name) == {row("a")}
    assert keys(run) == ["a"]


def test_a_store_that_answers_late_has_made_the_claim(run, monkeypatch):
    one = begun(run)
    one.stage([curve("a", "f")])
    before, answers = Storage.create, iter([TimeoutError("too late")])

    def late(self, path, content):
        before(self, path, content)
        if error := next(answers, None):
            raise error

    monkeypatch.setattr(Storage, "create", late)
    one.close()
    assert keys(run) == ["a"]


def test_a_folder_without_claims_is_of_a_writer_that_is_over(run):
    """What it staged after it was forgotten, others have computed; its parts say what it made."""
    one = begun(run)
    one.stage([curve("a", "f")])
    one.seal()
    told = one.last_claim
    one.stage([curve("b", "f")])
    one.close()  # and nobody hears of it
    assert take_over_writer(run, one.name, told) == {row("b")}
    one.stage([curve("c", "f")])
    assert recover_staging(run) == 1
    assert keys(run) == ["a", "b"] and run.list_names("staging", "results") == []


def test_a_folder_that_could_not_be_removed_holds_nobody_up(tmp_path):
    run = RunDir(str(tmp_path), CURVES)
    (tmp_path / "staging" / "results" / register_writer(run) / "000000.claim").unlink()
    assert recover_staging(run) == 1
    assert run.list_names("staging", "results") == []


@pytest.mark.thorough
def test_old_claims_go(run):
    one = begun(run)
    for number in range(writer.MAX_KEPT_CLAIMS + 5):
        one.stage([curve(f"{number:03}", "f")])
        one.seal()
    names = run.list_names("staging", CURVES.folder, one.name)
    assert len(names) == writer.MAX_KEPT_CLAIMS + 1  # and that of its birth
    assert take_over_writer(run, one.name, one.last_claim - 1) == {row(f"{number:03}")}
    remove_writer(run, one.name)
    assert len(keys(run)) == number + 1


def test_a_claim_that_is_being_written_is_waited_for(tmp_path, monkeypatch):
    """Else who takes over would make parts of the same groups once more."""
    run = RunDir(str(tmp_path), CURVES)
    path = tmp_path / "staging" / "results" / "w" / "000001.claim"
    path.parent.mkdir(parents=True)
    path.touch()
    monkeypatch.setattr(retry.time, "sleep", lambda pause: path.write_bytes(b'{"closed": true}'))
    assert staging.read_claim(run, "w", 1) == {"closed": True}
