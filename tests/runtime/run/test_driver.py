"""The driver's response to dying actors, failing stores and stop requests, without Ray."""

import errno
from collections import Counter
from concurrent.futures import Future
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from ray.exceptions import OutOfMemoryError, RayActorError, RayTaskError

from pixel_quorum.core.storage import RunDir
from pixel_quorum.core.system import retry
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data import StorageUnavailableError
from pixel_quorum.data.locations import translate_storage_errors
from pixel_quorum.data.shards import Shards
from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.inference.engine import Counters
from pixel_quorum.runtime.run import driver as module
from pixel_quorum.runtime.run.driver import Driver
from pixel_quorum.runtime.run.schedule import ActorReport
from pixel_quorum.runtime.run.settings import RunOptions
from pixel_quorum.runtime.run.workers import actors
from pixel_quorum.runtime.run.workers.placement import ActorGroup, ActorLayout
from pixel_quorum.runtime.run.workers.pool import PoolActor, PoolJob
from pixel_quorum.studies.base.work.costs import WorkCosts
from tests.support.actor_pools import FakeActorPool
from tests.support.files import write_tar
from tests.support.synthetic import make_curve_row
from tests.support.worklists import FakeWork, scan_worklist

ACTOR_DEATH = RayActorError(error_msg="killed")


class ToyWork(FakeWork):
    def build_failed_rows(self, shard, key, wanted, error):
        return [make_curve_row(key, "f", status="failed", error=error)]


@pytest.fixture
def make_driver(monkeypatch, tmp_path):
    """Return a factory for drivers whose actors respond only when the test makes them."""
    monkeypatch.setattr(module, "build_provenance", lambda *_: {})
    monkeypatch.setattr(retry, "RETRY_DELAYS_S", (0.0,) * 4)
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))

    def build(
        images: int, actors: int = 1, window: int = 64, ready: bool = True, shared_gpus: int = 0
    ) -> Driver:
        tar = write_tar(tmp_path / "s.tar", {f"{i:03}.jpg": b"x" for i in range(images)})
        data = Shards(name="toy", shards=str(tar))
        work = ToyWork(data=data, model=SimpleNamespace(name="fake"), fingerprints={"moxi": "f"})
        worklist = scan_worklist(RunDir(str(tmp_path / "unused"), CURVES), work)
        worklist = replace(worklist, costs=WorkCosts(work))  # An image takes one forward pass.
        cluster = {"tries": 3, "image_deadline_s": 60, "grace_s": 5, "placement_timeout_s": 60}
        options = RunOptions(out=str(tmp_path / "run"), cluster=cluster)
        stop = SimpleNamespace(reason=None)
        pool = FakeActorPool(actors, shared_gpus)
        driver = Driver(options, worklist, pool, Mock(), Mock(), stop)  # type: ignore[arg-type]
        driver._tick()
        if ready:
            for name in list(driver.pool.members):
                mark_ready(driver, name, window)
        return driver

    return build


def deliver_result(driver: Driver, name: str, event: str, result) -> None:
    """Pass the result or the exception of an actor's call to the driver."""
    future: Future = Future()
    if isinstance(result, BaseException):
        future.set_exception(result)
    else:
        future.set_result(result)
    driver._handle_answer(driver.pool.members[name], event, actors.translate_ray_errors(future))


def mark_ready(driver: Driver, name: str, window: int, node: str = "node") -> None:
    deliver_result(driver, name, "begin", (window, node, "host"))


def make_report(*done: int, commit_error: Exception | None = None, failed: str = "") -> ActorReport:
    return ActorReport(
        done=[(0, position) for position in done],
        rows=len(done),
        failures=Counter({failed: 1} if failed else {}),
        counters=Counters(),
        seconds=1.0,
        commit_error=commit_error,
    )


def make_row_identity(key: str) -> tuple:
    """Return the identity of an image's row."""
    return ("s.tar", key, "f", "insertion")


def get_assignments(driver: Driver) -> dict[str, list[int]]:
    return {name: driver.pool.assigned_positions[name] for name in driver.pool.members}  # type: ignore


def test_a_worker_gets_more_images_once_it_reports_a_larger_window(make_driver):
    driver = make_driver(images=40, window=3)
    deliver_result(driver, "a", "exchange", replace(make_report(), window=12))
    assert get_assignments(driver) == {"a": list(range(12))}


def test_suspects_are_bisected_apart_from_other_images(make_driver):
    driver = make_driver(images=12, actors=2, window=4)
    assert get_assignments(driver) == {"a": [0, 1, 2, 3], "b": [4, 5, 6, 7]}
    deliver_result(driver, "a", "exchange", ACTOR_DEATH)
    driver._tick()
    mark_ready(driver, "c", 4)
    assert get_assignments(driver) == {"b": [4, 5, 6, 7], "c": [0, 1, 2, 3]}
    deliver_result(driver, "c", "exchange", ACTOR_DEATH)
    driver._tick()
    mark_ready(driver, "d", 4)
    assert get_assignments(driver)["d"] == [0, 1]  # The other half waits.
    deliver_result(driver, "d", "exchange", make_report(0, 1))
    assert get_assignments(driver)["d"] == [0, 1, 2, 3]


def test_durable_rows_of_dead_actor_are_not_recomputed(make_driver):
    driver = make_driver(images=4, window=4)
    driver.pool.durable_rows["a"] = {make_row_identity("001"), make_row_identity("003")}
    deliver_result(driver, "a", "exchange", ACTOR_DEATH)
    driver._tick()
    mark_ready(driver, "b", 4)
    assert get_assignments(driver) == {"b": [0, 2]} and driver.schedule.done == 2


def test_run_finishes_when_all_suspects_have_durable_rows(make_driver):
    driver = make_driver(images=4, window=4)
    deliver_result(driver, "a", "exchange", ACTOR_DEATH)
    driver._tick()
    mark_ready(driver, "b", 4)  # This actor gets all four suspects.
    driver.pool.durable_rows["b"] = {make_row_identity(f"{i:03}") for i in range(4)}
    deliver_result(driver, "b", "exchange", ACTOR_DEATH)
    assert driver.is_finished and driver.pool.job.rows == 4


OUT_OF_MEMORY = OutOfMemoryError(
    "1 worker was killed due to the node running low on memory\nand so on"
)


@pytest.mark.parametrize(
    ("death", "message"),
    [
        (ACTOR_DEATH, "killed"),
        (OUT_OF_MEMORY, "Ray killed the worker because the machine ran out of memory"),
    ],
)
def test_image_that_keeps_crashing_workers_gets_failed_rows(make_driver, death, message):
    driver = make_driver(images=1)
    for name in "abc":
        deliver_result(driver, name, "exchange", death)
        if name != "c":
            driver._tick()
            mark_ready(driver, "bcd"["abc".index(name)], 4)
    assert driver.is_finished and driver.schedule.done == 1
    (failed_row,) = RunDir(driver.run.out, CURVES).read(["key", "error"]).to_pylist()
    assert failed_row["error"].startswith(
        f"The worker process died 3 times on this image: {message}"
    )
    assert sum(driver.pool.job.failures.values()) == 1


def test_node_death_creates_no_suspects(make_driver):
    driver = make_driver(images=4, window=4)
    node_death = RayActorError(error_msg="The actor died because its node has died.")
    deliver_result(driver, "a", "exchange", node_death)
    assert not driver.schedule.suspects.groups and driver.schedule.waiting == 4


def test_repeated_startup_deaths_fail_run_only_without_working_actor(make_driver):
    driver = make_driver(images=9, actors=2, ready=False)
    for name in "ab":
        deliver_result(driver, name, "begin", ACTOR_DEATH)
    driver._tick()
    with pytest.raises(RunError, match="The workers cannot start: killed"):
        deliver_result(driver, "c", "begin", ACTOR_DEATH)
    driver = make_driver(images=90, actors=2, ready=False)
    mark_ready(driver, "a", 1)  # This actor keeps working.
    for name, n_actors in (("b", 2), ("c", 2), ("d", 1)):
        deliver_result(driver, name, "begin", ACTOR_DEATH)
        driver._tick()
        assert len(driver.pool.members) == n_actors


def test_ready_actor_resets_count_of_startup_deaths(make_driver):
    driver = make_driver(images=900, ready=False)
    names = iter("abcdefghijklmnopqrstuvwxyz")
    for _ in range(5):
        for _ in range(2):
            deliver_result(driver, next(names), "begin", ACTOR_DEATH)
            driver._tick()
        name = next(names)
        mark_ready(driver, name, 1)
        deliver_result(driver, name, "exchange", ACTOR_DEATH)
        driver._tick()


def test_actors_that_start_together_share_the_images(make_driver):
    driver = make_driver(images=2, actors=2)
    assert get_assignments(driver) == {"a": [0], "b": [1]}


def test_placement_timeout_applies_only_before_first_ready_actor(make_driver):
    driver = make_driver(images=9, ready=False)
    mark_ready(driver, "a", 1)
    driver._started_at -= 100
    deliver_result(driver, "a", "exchange", ACTOR_DEATH)
    driver._tick()  # The actor is replaced.
    assert list(driver.pool.members) == ["b"]
    driver = make_driver(images=9, ready=False)
    driver._started_at -= 100
    with pytest.raises(UsageError, match="No actor could be placed"):
        driver._tick()


def make_task_error(cause: Exception) -> RayTaskError:
    return RayTaskError("exchange", "traceback", cause)


STORE_BUSY = OSError(errno.EBUSY, "SlowDown")


def test_commit_error_replaces_actor_and_requeues_its_images(make_driver, caplog):
    driver = make_driver(images=4, actors=2, window=2)
    deliver_result(driver, "a", "exchange", make_report(commit_error=STORE_BUSY))
    driver._tick()
    mark_ready(driver, "c", 2)
    assert (
        get_assignments(driver) == {"b": [2], "c": [0, 1]} and not driver.schedule.suspects.groups
    )
    assert "could not commit its rows and is replaced: [Errno 16] SlowDown" in caplog.text


def test_consecutive_commit_errors_fail_run_with_their_cause(make_driver):
    driver = make_driver(images=64, actors=1)
    names = iter("abcdefgh")
    for name in (next(names), next(names)):
        deliver_result(driver, name, "exchange", make_report(commit_error=OSError("no space left")))
        driver._tick()
        mark_ready(driver, chr(ord(name) + 1), 64)
    deliver_result(driver, "c", "exchange", make_report(0))  # The store recovers briefly.
    for name in "cd":
        deliver_result(driver, name, "exchange", make_report(commit_error=OSError("no space left")))
        driver._tick()
        mark_ready(driver, chr(ord(name) + 1), 64)
    with pytest.raises(RunError, match="A worker cannot continue: no space left"):
        deliver_result(driver, "e", "exchange", make_report(commit_error=OSError("no space left")))


def test_commit_errors_on_one_node_are_tolerated_while_another_works(make_driver):
    driver = make_driver(images=64, actors=2, ready=False)
    mark_ready(driver, "a", 1, "good")
    for name in "bcdefghij":
        mark_ready(driver, name, 1, "bad")
        deliver_result(
            driver, name, "exchange", make_report(commit_error=OSError("its clock is wrong"))
        )
        driver._tick()
    with pytest.raises(RunError, match="A worker cannot continue: no space left"):
        deliver_result(driver, "a", "exchange", make_report(commit_error=OSError("no space left")))


def test_usage_error_in_worker_ends_the_run(make_driver):
    driver = make_driver(images=4, ready=False)
    with pytest.raises(UsageError, match="A worker cannot continue: grid=9"):
        deliver_result(driver, "a", "begin", make_task_error(UsageError("grid=9")))


@pytest.fixture
def refused_listing():
    """The error of a worker whose request the store rejects."""
    with pytest.raises(UsageError) as caught, translate_storage_errors("shards", "s3://b/*.tar"):
        raise PermissionError("RequestTimeTooSkewed")
    return make_task_error(caught.value)


def test_workers_that_cannot_read_leave_the_images_to_a_slower_host(make_driver, refused_listing):
    driver = make_driver(images=4, actors=2, ready=False)
    for name in "bcd":
        deliver_result(driver, name, "begin", refused_listing)
        driver._tick()
    mark_ready(driver, "a", 4)
    assert get_assignments(driver) == {"a": [0, 1, 2, 3]}


def test_input_that_no_worker_can_read_ends_the_run(make_driver, refused_listing):
    driver = make_driver(images=4, actors=2, ready=False)
    for name in "abc":
        deliver_result(driver, name, "begin", refused_listing)
        driver._tick()
    with pytest.raises(UsageError, match=r"A worker cannot continue: .*RequestTimeTooSkewed"):
        deliver_result(driver, "d", "begin", refused_listing)


UNAVAILABLE_STORE = make_task_error(StorageUnavailableError("x.tar cannot be read now"))
FULL_GPU = make_task_error(RuntimeError("CUDA out of memory. Tried to allocate 2.00 MiB."))
EXCLUSIVE_GPU = RayActorError(
    error_msg="CUDA error: CUDA-capable device(s) is/are busy or unavailable\nTo debug it, ..."
)


def fail_starts(driver: Driver, names: str, error: Exception) -> None:
    for name in names:
        deliver_result(driver, name, "begin", error)
        driver._tick()


def test_the_only_worker_starts_again_while_the_store_is_unavailable(make_driver):
    driver = make_driver(images=4, ready=False)
    fail_starts(driver, "ab", UNAVAILABLE_STORE)
    mark_ready(driver, "c", 4)
    assert get_assignments(driver) == {"c": [0, 1, 2, 3]}
    with pytest.raises(RunError, match=r"cannot start: x\.tar cannot be read now\. Fix"):
        fail_starts(make_driver(images=4, ready=False), "abc", UNAVAILABLE_STORE)


def test_exclusive_gpus_get_one_worker_each_after_the_first_refusal(make_driver, caplog):
    driver = make_driver(images=16, actors=8, shared_gpus=2, ready=False)
    mark_ready(driver, "a", 8)
    fail_starts(driver, "b", EXCLUSIVE_GPU)
    assert [member.group.demand for member in driver.pool.members.values()] == [{"GPU": 1}] * 2
    assert driver.schedule.waiting == 16 and not driver.schedule.suspects.groups
    (warning,) = caplog.messages
    assert "exclusive-process mode" in warning and "cluster.gpus_per_actor=1" in warning


def test_a_worker_without_memory_is_dropped_beside_a_healthy_worker(make_driver):
    driver = make_driver(images=90, actors=2, shared_gpus=1, ready=False)
    mark_ready(driver, "a", 1)
    fail_starts(driver, "bcd", FULL_GPU)
    assert list(driver.pool.members) == ["a"]


def test_a_gpu_that_is_too_full_to_share_is_tried_whole(make_driver):
    driver = make_driver(images=90, actors=2, shared_gpus=1, ready=False)
    fail_starts(driver, "abc", FULL_GPU)
    assert driver.pool.members["e"].group.demand == {"GPU": 1}
    with pytest.raises(RunError, match="cannot start: CUDA out of memory"):
        fail_starts(driver, "efg", FULL_GPU)


def test_a_usage_error_of_the_constructor_is_reported_whole_and_without_a_guess(make_driver):
    death = RayActorError(error_msg="Traceback\nerrors.UsageError: It differs.\nSave it again.")
    with pytest.raises(RunError, match=r"cannot start: It differs\. Save it again\. Fix"):
        fail_starts(make_driver(images=9, actors=2, shared_gpus=1, ready=False), "abc", death)


def test_unresponsive_actor_is_killed_after_deadline(make_driver, monkeypatch):
    driver = make_driver(images=4, window=4)
    later = module.time.monotonic() + 7200
    monkeypatch.setattr(module.time, "monotonic", lambda: later)
    driver._tick()
    assert driver.pool.killed == []  # The driver itself was suspended.
    for _ in range(61):
        later += 1
        driver._tick()
    assert driver.pool.killed == ["a"]
    assert len(driver.schedule.suspects.groups) == 1


def test_stop_waits_for_images_in_flight(make_driver):
    driver = make_driver(images=100, window=4)
    deliver_result(driver, "a", "exchange", make_report(0, 1))
    driver.stop.reason = "SIGTERM"
    driver._tick()
    assert driver.pool.drained == ["a"]
    deliver_result(driver, "a", "drain", list(driver.schedule.states["a"].held)[4:])
    assert not driver._should_end()
    before = list(driver.pool.assigned_positions["a"])
    held = [position for _, position in driver.schedule.states["a"].held]
    assert len(held) <= 4
    deliver_result(driver, "a", "exchange", make_report(*held))
    assert driver._should_end() and not driver.is_finished
    assert driver.pool.assigned_positions["a"] == before


def test_stop_ends_run_after_grace_period(make_driver, monkeypatch):
    driver = make_driver(images=100, window=4)
    driver.stop.reason = "Ctrl-C"
    driver._tick()
    assert not driver._should_end()
    later = module.time.monotonic() + 6
    monkeypatch.setattr(module.time, "monotonic", lambda: later)
    assert driver._should_end()


def test_nothing_is_sealed_once_the_lock_is_lost(make_driver, monkeypatch):
    driver = make_driver(images=4)
    pool, health = driver.pool, Mock()
    monkeypatch.setattr(actors, "HealthMonitor", lambda: health)
    pool.watch_cluster = actors.ActorPool(Mock(), pool.layout).watch_cluster
    driver.check_lock, driver._last_tick_at = Mock(side_effect=RunError("taken over")), 0.0
    with pytest.raises(RunError, match="taken over"):
        driver.evaluate()
    assert pool.closed == pool.killed == [] and not pool.members
    health.stop.assert_called_once()


def test_finished_images_refine_estimate_of_forward_passes(make_driver):
    driver = make_driver(images=50)
    vars(driver.worklist)["n_forwards"] = 50 * 400
    assert driver.get_status().forwards == 20_000  # This is the initial estimate.
    driver.pool.job.counters = Counters(images=4, finished=4 * 900, forwards=5000)
    assert driver.get_status().forwards == 50 * (400 + 4 * 900) / 5


def test_failures_and_counters_survive_the_actor(make_driver):
    driver = make_driver(images=4, window=4)
    deliver_result(driver, "a", "exchange", make_report(0, failed="no image"))
    deliver_result(driver, "a", "exchange", ACTOR_DEATH)
    assert driver.get_status().failures == {"no image": 1}
    assert driver.get_status().done == 1


@pytest.mark.parametrize("source", ["last_reported_images", "durable_rows"])
def test_unreported_work_is_counted_when_actor_is_closed(make_driver, source):
    driver = make_driver(images=4, window=4)
    work_by_source = {
        "last_reported_images": [(0, 1), (0, 3)],
        "durable_rows": {make_row_identity("001"), make_row_identity("003")},
    }
    setattr(driver.pool, source, {"a": work_by_source[source]})
    driver._close_members(list(driver.pool.members.values()), run_is_complete=False)
    assert driver.schedule.done == 2 and not driver.is_finished


@pytest.fixture
def make_closing_pool(tmp_path, monkeypatch):
    """Return a factory for a pool with one actor, whose report is pending until it is closed."""

    def build(**last: int) -> tuple:
        pending, closing = Future(), Future()
        pending.set_result(make_report(0, 1))
        closing.set_result(replace(make_report(2), **last))
        monkeypatch.setattr(actors.ray, "kill", Mock())
        pool = actors.ActorPool(Mock(), ActorLayout(groups=(), threads=1))
        pool.job = PoolJob(RunDir(str(tmp_path), CURVES), {}, Mock())
        member = PoolActor("a", Mock(), ActorGroup(actors=1, resources={}), 0.0, is_ready=True)
        member.pending_call = pending
        member.handle.close.remote().future.return_value = closing
        pool.members["a"] = member
        return pool, member

    return build


def test_closing_actor_collects_its_pending_report(make_closing_pool):
    pool, member = make_closing_pool()
    progress = pool.close_members([member], run_is_complete=False)
    assert progress == {"a": ([(0, 0), (0, 1), (0, 2)], set())}
    assert pool.job.rows == 3 and not pool.members
    actors.ray.kill.assert_called_once_with(member.handle)


@pytest.mark.parametrize(("in_flight", "idle"), [(0, 1), (1, 0)])
def test_an_actor_waits_for_the_next_run_unless_it_is_still_busy(
    make_closing_pool, in_flight, idle
):
    pool, member = make_closing_pool(in_flight=in_flight)
    pool.close_members([member], run_is_complete=True)
    assert len(pool.idle) == idle and not pool.members


def test_a_node_gives_images_only_to_as_many_actors_as_its_memory_allows(make_driver):
    driver = make_driver(images=400, actors=4, ready=False)
    for name, node in zip(driver.pool.members, ["small", "small", "small", "other"], strict=True):
        deliver_result(driver, name, "begin", (8, node, "host", "", 2))
    driver._tick()
    has_images = [bool(driver.schedule.states[name].held) for name in driver.pool.members]
    assert has_images == [True, True, False, True]
