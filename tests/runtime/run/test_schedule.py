"""The assignment of images to actors and the recovery from their deaths, without Ray or a clock."""

from math import log2

import numpy as np
import pytest

from pixel_quorum.runtime.run.schedule import CrashBisection, Schedule
from tests.support.simulation import SHARD_SIZE, SimulatedCluster, draw_costs


def make_schedule(images: int, *windows: int, starting: int = 0, tries: int = 3) -> Schedule:
    """Build a schedule with one actor for each window. The actors are named a, b and so on."""
    schedule = Schedule(CrashBisection(tries), deadline_s=60)
    schedule.add_images((0, position) for position in range(images))
    schedule.starting_actors = starting
    for name, window in zip("abcdefgh", windows, strict=False):
        schedule.add_actor(name, window, 0.0)
    return schedule


def assign(schedule: Schedule, actor: str, now: float = 0.0) -> list[int]:
    return [position for _, position in schedule.assign_images(actor, now)]


def test_large_windows_stay_full_until_the_end():
    schedule = make_schedule(800, 512, 512)
    assert [len(assign(schedule, actor)) for actor in "ab"] == [400, 400]


def test_few_images_are_shared_out_evenly():
    schedule = make_schedule(8, 64, 64)
    assert [assign(schedule, "a"), assign(schedule, "b")] == [[0, 1, 2, 3], [4, 5]]
    schedule = make_schedule(8, 64, starting=1)  # A second actor is starting.
    assert assign(schedule, "a") == [0, 1, 2, 3]


def test_assignments_shrink_towards_the_end():
    schedule, sizes = make_schedule(1000, 8, 8), []
    for now in range(1, 400):
        for actor in "ab":
            state = schedule.states[actor]
            schedule.record_report(actor, list(state.held)[:4], float(now))
            sizes.append(len(assign(schedule, actor, float(now))))
    assert schedule.is_finished and schedule.done == 1000
    sizes = [size for size in sizes if size]
    # An actor's share of the waiting images is rounded up. The measured speeds of two equal actors
    # differ slightly, so a share just above a half takes both of the last two images. A larger
    # slice would mean that one actor hoards a queue while the other is idle.
    assert max(sizes) > 40 and max(sizes[-10:]) <= 2


def test_queue_length_follows_actor_speed():
    schedule = make_schedule(100_000, 2, 2)
    for now in range(1, 60):
        for actor, speed in (("a", 10), ("b", 1)):
            schedule.record_report(actor, list(schedule.states[actor].held)[:speed], float(now))
            schedule.assign_images(actor, float(now))
    fast, slow = (len(schedule.states[actor].held) for actor in "ab")
    assert fast > 150 and 20 < slow < 30
    # The window of 2 plus half of PREFETCH_S at 10 images/s would be 102. The measured speed is
    # 9.8, because the average includes the first seconds, in which the actor had few images.
    assert 100 <= schedule.plan_next_report("a")[0] <= 102


def test_unstarted_images_do_not_become_suspects():
    schedule = make_schedule(100, 4)
    for now in range(1, 4):
        schedule.record_report("a", list(schedule.states["a"].held)[:4], float(now))
        schedule.assign_images("a", float(now))
    held = [position for _, position in schedule.states["a"].held]
    assert schedule.remove_actor("a", {(0, held[1])}, blame_images=True) is None
    assert schedule.waiting == 100 - schedule.done - 4 and len(schedule.suspects.groups) == 1
    schedule.add_actor("b", 4, 10.0)
    assert assign(schedule, "b", 10.0) == [held[0], *held[2:5]]  # It gets only the suspects.
    assert assign(schedule, "b", 10.0) == []


def test_blameless_actor_failure_marks_no_image_as_suspect():
    schedule = make_schedule(10, 4)
    first = assign(schedule, "a")
    assert schedule.remove_actor("a", (), blame_images=False) is None
    schedule.add_actor("b", 4, 0.0)
    assert not schedule.suspects.groups and assign(schedule, "b") == first


def test_only_likely_culprits_become_suspects_when_known():
    schedule = make_schedule(10, 4)
    assign(schedule, "a")
    schedule.remove_actor("a", (), blame_images=True, likely_culprits=[(0, 2)])
    schedule.add_actor("b", 4, 0.0)
    assert assign(schedule, "b") == [2]
    assert schedule.remove_actor("b", (), blame_images=True) is None
    schedule.add_actor("c", 4, 0.0)
    assert assign(schedule, "c") == [2]
    # It crashed three actors alone.
    assert schedule.remove_actor("c", (), blame_images=True) == (0, 2)
    assert schedule.done == 1


def test_leaving_actor_keeps_only_started_images():
    schedule = make_schedule(100, 4)
    for now in range(1, 4):
        schedule.record_report("a", list(schedule.states["a"].held)[:4], float(now))
        schedule.assign_images("a", float(now))
    held, waiting = list(schedule.states["a"].held), schedule.waiting
    schedule.states["a"].leaving = True
    schedule.take_back_images("a", held[6:])  # The actor has started more than it reported.
    assert (
        list(schedule.states["a"].held) == held[:6] and schedule.waiting == waiting + len(held) - 6
    )
    schedule.record_report("a", held[:2], 5.0)
    assert assign(schedule, "a", 5.0) == []


def test_only_actors_with_images_become_overdue():
    schedule = make_schedule(2, 4, 4)
    assign(schedule, "a", 0.0)
    assign(schedule, "b", 0.0)
    schedule.record_report("b", list(schedule.states["b"].held), 1.0)
    assert schedule.find_overdue_actors({}, 59.0) == []
    assert schedule.find_overdue_actors({}, 61.0) == ["a"]
    # The actor has reported a slow image.
    assert schedule.find_overdue_actors({"a": 30.0}, 31.0) == ["a"]
    schedule.add_images([(1, 0)])
    assign(schedule, "b", 1000.0)
    assert "b" not in schedule.find_overdue_actors({}, 1001.0)


def test_no_images_are_assigned_after_stop():
    schedule = make_schedule(10, 4)
    first = assign(schedule, "a")
    schedule.stopping = True
    schedule.record_report("a", [(0, position) for position in first], 1.0)
    assert assign(schedule, "a") == [] and not schedule.is_finished


@pytest.mark.parametrize("seed", range(20))
def test_each_image_finishes_once_under_random_events(seed):
    rng = np.random.default_rng(seed)
    schedule, ended, n = make_schedule(0), [], 0
    schedule.add_images((0, position) for position in range(300))
    for now in range(20000):
        names = sorted(schedule.states)
        event = rng.choice(["up", "give", "heard", "down", "leave"], p=[0.05, 0.4, 0.5, 0.04, 0.01])
        if (event == "up" and len(names) < 5) or not names:
            schedule.add_actor(f"{n}", int(rng.integers(1, 9)), float(now))
            n += 1
            continue
        name = names[rng.integers(len(names))]
        held = list(schedule.states[name].held)
        if event == "give":
            schedule.assign_images(name, float(now))
        elif event == "heard":
            done = held[: rng.integers(0, 4)]
            schedule.record_report(name, done, float(now))
            ended += done
        elif event == "down":
            durable = held[: rng.integers(0, 2)]
            given_up = schedule.remove_actor(name, durable, blame_images=bool(rng.integers(2)))
            ended += durable + ([] if given_up is None else [given_up])
        elif event == "leave":
            schedule.states[name].leaving = True
            schedule.take_back_images(name, held[rng.integers(0, 9) :])
        if schedule.is_finished:
            break
    assert schedule.is_finished and schedule.done == 300
    assert sorted(ended) == [(0, position) for position in range(300)]


def run_bisection(
    suspects: CrashBisection, first: list[int], crashing: set[int]
) -> tuple[set, set, int]:
    """Simulate a bisection, and return the finished images, the abandoned ones and the deaths."""
    done, given_up, deaths = set(), set(), 0
    group, suspect = first, False
    while True:
        bad = next((i for i, image in enumerate(group) if image in crashing), None)
        done.update(group[:bad])
        if bad is not None:
            deaths += 1
            given_up |= {suspects.record_death(group[bad:], suspect=suspect)} - {None}
        if not suspects.groups:
            return done, given_up, deaths
        group, suspect = suspects.groups.popleft(), True


@pytest.mark.parametrize("n", [1, 2, 3, 64, 100])
@pytest.mark.parametrize("tries", [1, 3])
def test_bisection_finds_crashing_image_in_logarithmic_deaths(n, tries):
    for crashing in range(n):
        done, given_up, deaths = run_bisection(CrashBisection(tries), list(range(n)), {crashing})
        assert given_up == {crashing} and done == set(range(n)) - given_up
        assert deaths <= 2 + log2(n) + tries


def test_bisection_finds_all_crashing_images():
    crashing = {3, 17, 18, 63}
    done, given_up, _ = run_bisection(CrashBisection(3), list(range(64)), crashing)
    assert given_up == crashing and done == set(range(64)) - crashing


def check_simulation(
    cluster: SimulatedCluster, bad: list[int], end: float, min_utilisation: float
) -> None:
    n = len(cluster.cost_n)
    assert sorted(cluster.given_up) == [(i // SHARD_SIZE, i % SHARD_SIZE) for i in sorted(bad)]
    assert len(cluster.computed) == n - len(bad) and set(cluster.computed.values()) == {1}
    when = np.sort([when for when, _ in cluster.completions])
    assert cluster.compute_utilisation(float(when[int(0.99 * len(when))])) > 0.97
    assert cluster.compute_utilisation(end) > min_utilisation


def test_hundred_unreliable_actors_stay_busy_and_compute_each_image_once():
    bad = [77, 9000, 5000]
    cluster = SimulatedCluster(
        draw_costs(20_000, bad[:2], bad[2:]),
        actors=100,
        window=8,
        deadline_s=100.0,
        kill_every_s=60,
        stragglers=0.02,
    )
    # The hanging image takes three deadlines, about as long as all other images together.
    check_simulation(cluster, bad, cluster.run(), min_utilisation=0.4)


def test_burst_of_finished_images_does_not_inflate_speed():
    """Five images share batches for 15 s, and the first is reported one second earlier."""
    schedule = Schedule(CrashBisection(3), deadline_s=600)
    schedule.add_images((0, position) for position in range(1000))
    schedule.add_actor("a", 7, 0)
    schedule.assign_images("a", 0)
    held = list(schedule.states["a"].held)
    schedule.record_report("a", held[:1], 14)
    schedule.record_report("a", held[1:5], 15)
    assert schedule.states["a"].speed == pytest.approx(5 / 15, rel=0.05)
