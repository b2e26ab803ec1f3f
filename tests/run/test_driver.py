"""The driver's response to dying actors, failing stores and stop requests, without Ray."""

import errno
from collections import Counter
from concurrent.futures import Future
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from ray.exceptions import OutOfMemoryError, RayActorError, RayTaskError

from pipeline.components.options import read_options
from pipeline.data.shards import Shards
from pipeline.engine import Counters
from pipeline.errors import RunError, UsageError
from pipeline.evaluation.rows import CURVES
from pipeline.run import actors
from pipeline.run import driver as module
from pipeline.run.driver import Driver
from pipeline.run.placement import ActorGroup, ActorLayout
from pipeline.run.schedule import ActorReport
from pipeline.run.session import RunSession, _Run, _RunOptions
from pipeline.run.stopping import StopSignal
from pipeline.run.worklist import Worklist
from pipeline.storage import CommittedIndex, RunDir
from pipeline.system import retry
from tests.support.actor_pools import Crew
from tests.support.files import write_tar
from tests.support.synthetic import curve

DEATH = RayActorError(error_msg="killed")


class Toy(SimpleNamespace):
    kind = CURVES
    expected_rows = [("moxi", "insertion")]
    fingerprints = {"moxi": "f"}
    order_fingerprints: dict = {}

    def estimate_forwards(self, wanted, known):
        return 1

    def build_failed_rows(self, shard, key, wanted, error):
        return [curve(key, "f", status="failed", error=error)]


@pytest.fixture
def make(monkeypatch, tmp_path):
    """A driver of so many images; its actors are up and never answer by themselves."""
    monkeypatch.setattr(module, "build_provenance", lambda *_: {})
    monkeypatch.setattr(retry, "RETRY_DELAYS_S", (0.0,) * 4)
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))

    def made(images: int, actors: int = 1, window: int = 64, up: bool = True) -> Driver:
        tar = write_tar(tmp_path / "s.tar", {f"{i:03}.jpg": b"x" for i in range(images)})
        work = Toy(data=Shards(name="toy", shards=str(tar)))
        worklist = Worklist(work, CommittedIndex(1, {}), work.data.select_samples())  # type: ignore[arg-type]
        worklist.scan()
        cluster = {"tries": 3, "image_deadline_s": 60, "grace_s": 5, "placement_timeout_s": 60}
        settings = {"out": str(tmp_path / "run"), "cluster": cluster}
        stop = SimpleNamespace(reason=None)
        pool = Crew(actors)
        driver = Driver(settings, worklist, pool, Mock(), Mock(), stop)  # type: ignore[arg-type]
        driver.health = SimpleNamespace(check=lambda: frozenset(), stop=Mock())  # type: ignore
        driver._tick()
        if up:
            for name in list(driver.pool.members):
                rise(driver, name, window)
        return driver

    return made


def answer(driver: Driver, name: str, event: str, what) -> None:
    """An actor answers, with an error where it is one."""
    future: Future = Future()
    if isinstance(what, BaseException):
        future.set_exception(what)
    else:
        future.set_result(what)
    driver._handle_answer(driver.pool.members[name], event, future)


def rise(driver: Driver, name: str, window: int, node: str = "node") -> None:
    answer(driver, name, "begin", (window, node, "host"))


def report(*done: int, refused: Exception | None = None, failed: str = "") -> ActorReport:
    return ActorReport(
        done=[(0, place) for place in done],
        rows=len(done),
        failures=Counter({failed: 1} if failed else {}),
        counters=Counters(),
        seconds=1.0,
        commit_error=refused,
    )


def row(key: str) -> tuple:
    """The identity of an image's row."""
    return ("s.tar", key, "f", "insertion")


def given(driver: Driver) -> dict[str, list[int]]:
    return {name: driver.pool.given[name] for name in driver.pool.members}  # type: ignore


def test_suspects_share_an_actor_and_no_innocent_joins_them(make):
    driver = make(images=12, actors=2, window=4)
    assert given(driver) == {"a": [0, 1, 2, 3], "b": [4, 5, 6, 7]}
    answer(driver, "a", "exchange", DEATH)
    driver._tick()
    rise(driver, "c", 4)
    assert given(driver) == {"b": [4, 5, 6, 7], "c": [0, 1, 2, 3]}
    answer(driver, "c", "exchange", DEATH)
    driver._tick()
    rise(driver, "d", 4)
    assert given(driver)["d"] == [0, 1]  # the other half waits
    answer(driver, "d", "exchange", report(0, 1))
    assert given(driver)["d"] == [0, 1, 2, 3]


def test_what_was_durable_is_not_computed_again(make):
    driver = make(images=4, window=4)
    driver.pool.durable["a"] = {row("001"), row("003")}
    answer(driver, "a", "exchange", DEATH)
    driver._tick()
    rise(driver, "b", 4)
    assert given(driver) == {"b": [0, 2]} and driver.schedule.done == 2


def test_a_shard_that_cannot_be_read_ends_a_run_whose_other_images_are_done(make):
    driver = make(images=2)
    answer(driver, "a", "exchange", report(0, 1))
    assert driver.is_finished
    driver.worklist.scan_error = UsageError(
        "y.tar is damaged"
    )  # found while nothing else was to do
    assert not driver.is_finished
    with pytest.raises(UsageError, match="damaged"):
        driver._tick()


def test_suspects_whose_rows_were_all_durable_leave_nobody_to_suspect(make):
    driver = make(images=4, window=4)
    answer(driver, "a", "exchange", DEATH)
    driver._tick()
    rise(driver, "b", 4)  # has all four, suspects
    driver.pool.durable["b"] = {row(f"{i:03}") for i in range(4)}
    answer(driver, "b", "exchange", DEATH)
    assert driver.is_finished and driver.pool.job.rows == 4


FULL = OutOfMemoryError("1 worker was killed due to the node running low on memory\nand so on")


@pytest.mark.parametrize(
    ("death", "said"),
    [(DEATH, "killed"), (FULL, "Ray killed the worker because the machine ran out of memory")],
)
def test_a_poison_becomes_failed_rows(make, death, said):
    driver = make(images=1)
    for name in "abc":
        answer(driver, name, "exchange", death)
        if name != "c":
            driver._tick()
            rise(driver, "bcd"["abc".index(name)], 4)
    assert driver.is_finished and driver.schedule.done == 1
    (found,) = RunDir(driver.run.out, CURVES).read(["key", "error"]).to_pylist()
    assert found["error"].startswith(f"The worker process died 3 times on this image: {said}")
    assert sum(driver.pool.job.failures.values()) == 1


def test_a_node_that_died_makes_nobody_suspect(make):
    driver = make(images=4, window=4)
    gone = RayActorError(error_msg="The actor died because its node has died.")
    answer(driver, "a", "exchange", gone)
    assert not driver.schedule.suspects.groups and driver.schedule.waiting == 4


def test_early_deaths_count_in_a_row_and_only_while_nobody_works(make):
    driver = make(images=9, actors=2, up=False)
    for name in "ab":
        answer(driver, name, "begin", DEATH)
    driver._tick()
    with pytest.raises(RunError, match="The workers cannot start: killed"):
        answer(driver, "c", "begin", DEATH)
    driver = make(images=90, actors=2, up=False)
    rise(driver, "a", 1)  # this one works
    for name, left in (("b", 2), ("c", 2), ("d", 1)):
        answer(driver, name, "begin", DEATH)
        driver._tick()
        assert len(driver.pool.members) == left


def test_an_actor_that_becomes_ready_ends_a_row_of_early_deaths(make):
    driver = make(images=900, up=False)
    names = iter("abcdefghijklmnopqrstuvwxyz")
    for _ in range(5):
        for _ in range(2):
            answer(driver, next(names), "begin", DEATH)
            driver._tick()
        name = next(names)
        rise(driver, name, 1)
        answer(driver, name, "exchange", DEATH)
        driver._tick()


def test_actors_that_rise_together_share_what_there_is(make):
    driver = make(images=2, actors=2)
    assert given(driver) == {"a": [0], "b": [1]}


def test_nobody_is_placed_only_where_nobody_ever_was(make):
    driver = make(images=9, up=False)
    rise(driver, "a", 1)
    driver._started_at -= 100
    answer(driver, "a", "exchange", DEATH)
    driver._tick()  # its place is filled again
    assert list(driver.pool.members) == ["b"]
    driver = make(images=9, up=False)
    driver._started_at -= 100
    with pytest.raises(UsageError, match="No actor could be placed"):
        driver._tick()


def refusal(cause: Exception) -> RayTaskError:
    return RayTaskError("exchange", "traceback", cause)


BUSY = OSError(errno.EBUSY, "SlowDown")


def test_an_actor_that_cannot_commit_is_replaced_and_its_images_go_back(make, caplog):
    driver = make(images=4, actors=2, window=2)
    answer(driver, "a", "exchange", report(refused=BUSY))
    driver._tick()
    rise(driver, "c", 2)
    assert given(driver) == {"b": [2], "c": [0, 1]} and not driver.schedule.suspects.groups
    assert "could not commit its rows and is replaced: [Errno 16] SlowDown" in caplog.text


def test_actors_that_can_never_commit_end_the_run_with_the_reason(make):
    driver = make(images=64, actors=1)
    names = iter("abcdefgh")
    for name in (next(names), next(names)):
        answer(driver, name, "exchange", report(refused=OSError("no space left")))
        driver._tick()
        rise(driver, chr(ord(name) + 1), 64)
    answer(driver, "c", "exchange", report(0))  # the store is well for a moment
    for name in "cd":
        answer(driver, name, "exchange", report(refused=OSError("no space left")))
        driver._tick()
        rise(driver, chr(ord(name) + 1), 64)
    with pytest.raises(RunError, match="A worker cannot continue: no space left"):
        answer(driver, "e", "exchange", report(refused=OSError("no space left")))


def test_a_node_that_can_never_commit_ends_no_run_that_others_are_at_work_on(make):
    driver = make(images=64, actors=2, up=False)
    rise(driver, "a", 1, "good")
    for name in "bcdefghij":
        rise(driver, name, 1, "bad")
        answer(driver, name, "exchange", report(refused=OSError("its clock is wrong")))
        driver._tick()
    with pytest.raises(RunError, match="A worker cannot continue: no space left"):
        answer(driver, "a", "exchange", report(refused=OSError("no space left")))


def test_settings_that_a_worker_refuses_end_the_run(make):
    driver = make(images=4, up=False)
    with pytest.raises(UsageError, match="A worker cannot continue: grid=9"):
        answer(driver, "a", "begin", refusal(UsageError("grid=9")))


def test_a_silent_actor_is_ended(make, monkeypatch):
    driver = make(images=4, window=4)
    later = driver.schedule.states["a"].last_report_at + 61
    monkeypatch.setattr(module.time, "monotonic", lambda: later)
    driver._tick()
    assert driver.pool.ended == ["a"]
    assert len(driver.schedule.suspects.groups) == 1


def test_a_stop_waits_for_what_is_under_way(make):
    driver = make(images=100, window=4)
    answer(driver, "a", "exchange", report(0, 1))
    driver.stop.reason = "SIGTERM"
    driver._tick()
    assert driver.pool.drained == ["a"]
    answer(driver, "a", "drain", list(driver.schedule.states["a"].held)[4:])
    assert not driver._should_end()
    before = list(driver.pool.given["a"])
    held = [place for _, place in driver.schedule.states["a"].held]
    assert len(held) <= 4
    answer(driver, "a", "exchange", report(*held))
    assert driver._should_end() and not driver.is_finished
    assert driver.pool.given["a"] == before


def test_a_stop_ends_when_the_grace_is_over(make, monkeypatch):
    driver = make(images=100, window=4)
    driver.stop.reason = "Ctrl-C"
    driver._tick()
    assert not driver._should_end()
    later = module.time.monotonic() + 6
    monkeypatch.setattr(module.time, "monotonic", lambda: later)
    assert driver._should_end()


def test_a_node_that_is_about_to_go_is_left(make):
    driver = make(images=100, actors=2, window=4)
    driver.health.check = lambda: frozenset({"node"})
    driver.pool.members["b"].node = "another"
    driver._tick()
    assert driver.schedule.states["a"].leaving and not driver.schedule.states["b"].leaving
    answer(driver, "a", "drain", list(driver.schedule.states["a"].held)[4:])
    held = [place for _, place in driver.schedule.states["a"].held]
    answer(driver, "a", "exchange", report(*held))
    assert driver.pool.closed == ["a"] and "a" not in driver.schedule.states
    driver._tick()
    assert "c" in driver.pool.members  # another in its place


def test_nothing_is_sealed_once_the_lock_is_lost(make, monkeypatch):
    driver = make(images=4)
    pool, health = driver.pool, driver.health
    monkeypatch.setattr(module, "HealthMonitor", lambda: health)
    driver.check_lock, driver._last_tick_at = Mock(side_effect=RunError("taken over")), 0.0
    with pytest.raises(RunError, match="taken over"):
        driver.evaluate()
    assert pool.closed == pool.ended == [] and not pool.members
    health.stop.assert_called_once()


def test_images_that_are_done_say_what_the_others_take(make):
    driver = make(images=50)
    driver.worklist.counts.forwards = 50 * 400
    assert driver.get_status().forwards == 20_000  # as searches usually do
    driver.pool.job.counters = Counters(images=4, finished=4 * 900, forwards=5000)
    assert driver.get_status().forwards == 50 * (400 + 4 * 900) / 5


def test_failures_and_counters_survive_the_actor(make):
    driver = make(images=4, window=4)
    answer(driver, "a", "exchange", report(0, failed="no image"))
    answer(driver, "a", "exchange", DEATH)
    assert driver.get_status().failures == {"no image": 1}
    assert driver.get_status().done == 1


@pytest.mark.parametrize("how", ["told", "durable"])
def test_what_an_actor_did_last_is_counted_when_the_grace_is_over(make, how):
    driver = make(images=4, window=4)
    did = {"told": [(0, 1), (0, 3)], "durable": {row("001"), row("003")}}
    setattr(driver.pool, how, {"a": did[how]})
    driver._close_members(list(driver.pool.members.values()), run_is_complete=False)
    assert driver.schedule.done == 2 and not driver.is_finished


@pytest.fixture
def closing(tmp_path, monkeypatch):
    """A pool of one member, which has been asked for a report and answers when it is closed."""

    def made(**last: int) -> tuple:
        said = {"asked before": report(0, 1), "close": replace(report(2), **last)}
        monkeypatch.setattr(actors.ray, "wait", lambda calls, **_: (calls, []))
        monkeypatch.setattr(actors.ray, "get", said.pop)  # each is heard once
        monkeypatch.setattr(actors.ray, "kill", Mock())
        pool = actors.ActorPool({}, ActorLayout(groups=(), threads=1))
        pool.job = actors.PoolJob(RunDir(str(tmp_path), CURVES), {})
        member = actors.PoolActor(
            "a", Mock(), ActorGroup(actors=1, resources={}), 0.0, is_ready=True
        )
        member.pending_call = "asked before"
        member.handle.close.remote.return_value = "close"
        pool.members["a"] = member
        return pool, member

    return made


def test_an_answer_that_nobody_heard_is_heard_when_its_actor_is_closed(closing):
    pool, member = closing()
    found = pool.close_members([member], run_is_complete=False)
    assert found == {"a": ([(0, 0), (0, 1), (0, 2)], set())}
    assert pool.job.rows == 3 and not pool.members
    actors.ray.kill.assert_called_once_with(member.handle)


@pytest.mark.parametrize(("under_way", "idle"), [(0, 1), (1, 0)])
def test_an_actor_waits_for_the_next_run_unless_it_is_still_busy(closing, under_way, idle):
    pool, member = closing(in_flight=under_way)
    pool.close_members([member], run_is_complete=True)
    assert len(pool.idle) == idle and not pool.members


def test_a_run_that_is_stopped_has_computed_the_rows_that_are_durable(make, monkeypatch):
    driver = make(images=4, window=4)
    answer(driver, "a", "exchange", report(0))
    monkeypatch.setattr(driver, "evaluate", Mock())
    monkeypatch.setattr(module, "Driver", lambda *_: driver)
    started = Mock(**{"result.return_value": driver.pool})
    settings = {"out": driver.run.out, "cluster": {"address": "auto"}, "lock": {"wait_s": 0}}
    with RunSession("curves", StopSignal(), record=Mock()) as session:
        monkeypatch.setattr(session._workers, "start", lambda _: started)
        session.lock_run_directory(settings)
        run = _Run(settings, read_options(_RunOptions, settings), driver.run, "")
        outcome = session._compute_missing_rows(run, driver.worklist, None)
    assert (outcome.computed_images, outcome.computed_rows) == (1, 1) and "1 of 4 images" in str(
        outcome.error
    )
