"""The assignment of images to actors and the recovery from their deaths, without Ray or a clock."""

import resource
from math import log2

import numpy as np
import pytest

from pipeline.run.schedule import CrashBisection, Schedule, Span
from tests.support.simulation import SHARD, Cluster


def schedule(images: int, *windows: int, coming: int = 0, tries: int = 3) -> Schedule:
    """Actors a, b, ... with these windows, and so many images."""
    made = Schedule(CrashBisection(tries), deadline_s=60)
    made.add_span(Span(0, 0, images))
    made.starting_actors = coming
    for name, window in zip("abcdefgh", windows, strict=False):
        made.add_actor(name, window, 0.0)
    return made


def given(made: Schedule, actor: str, now: float = 0.0) -> list[int]:
    return [place for span in made.assign_images(actor, now) for _, place in span.list_images()]


def test_few_images_are_shared_out_evenly():
    made = schedule(8, 64, 64)
    assert [given(made, "a"), given(made, "b")] == [[0, 1, 2, 3], [4, 5]]
    made = schedule(8, 64, coming=1)  # another will be up soon
    assert given(made, "a") == [0, 1, 2, 3]


def test_slices_are_large_first_and_small_at_the_end():
    made, sizes = schedule(1000, 8, 8), []
    for now in range(1, 400):
        for actor in "ab":
            seat = made.states[actor]
            made.record_report(actor, list(seat.held)[:4], float(now))
            sizes.append(len(given(made, actor, float(now))))
    assert made.is_finished and made.done == 1000
    sizes = [size for size in sizes if size]
    # An actor's share of the waiting images is rounded up. The measured speeds of two equal actors
    # differ slightly, so a share just above a half takes both of the last two images. A larger
    # slice would mean that one actor hoards a queue while the other is idle.
    assert max(sizes) > 40 and max(sizes[-10:]) <= 2


def test_an_actor_is_held_to_its_own_speed():
    made = schedule(100_000, 2, 2)
    for now in range(1, 60):
        for actor, speed in (("a", 10), ("b", 1)):
            made.record_report(actor, list(made.states[actor].held)[:speed], float(now))
            made.assign_images(actor, float(now))
    fast, slow = (len(made.states[actor].held) for actor in "ab")
    assert fast > 150 and 20 < slow < 30
    # The window of 2 plus half of PREFETCH_S at 10 images/s would be 102. The measured speed is
    # 9.8, because the average includes the first seconds, in which the actor had few images.
    assert 100 <= made.plan_next_report("a")[0] <= 102


def test_what_had_not_begun_is_nobodys_fault():
    made = schedule(100, 4)
    for now in range(1, 4):
        made.record_report("a", list(made.states["a"].held)[:4], float(now))
        made.assign_images("a", float(now))
    held = [place for _, place in made.states["a"].held]
    assert made.remove_actor("a", {(0, held[1])}, blame_images=True) is None
    assert made.waiting == 100 - made.done - 4 and len(made.suspects.groups) == 1
    made.add_actor("b", 4, 10.0)
    assert given(made, "b", 10.0) == [held[0], *held[2:5]]  # the suspects, and nothing else
    assert given(made, "b", 10.0) == []


def test_a_death_that_no_image_caused_leaves_no_suspects():
    made = schedule(10, 4)
    first = given(made, "a")
    assert made.remove_actor("a", (), blame_images=False) is None
    made.add_actor("b", 4, 0.0)
    assert not made.suspects.groups and given(made, "b") == first


def test_only_images_that_took_long_are_suspects_where_that_is_known():
    made = schedule(10, 4)
    given(made, "a")
    made.remove_actor("a", (), blame_images=True, likely_culprits=[(0, 2)])
    made.add_actor("b", 4, 0.0)
    assert given(made, "b") == [2]
    assert made.remove_actor("b", (), blame_images=True) is None
    made.add_actor("c", 4, 0.0)
    assert given(made, "c") == [2]
    assert made.remove_actor("c", (), blame_images=True) == (0, 2)  # it was alone three times
    assert made.done == 1


def test_an_actor_that_leaves_keeps_what_it_has_begun():
    made = schedule(100, 4)
    for now in range(1, 4):
        made.record_report("a", list(made.states["a"].held)[:4], float(now))
        made.assign_images("a", float(now))
    held, waiting = list(made.states["a"].held), made.waiting
    made.states["a"].leaving = True
    made.take_back_images("a", held[6:])  # it had begun more than it had told
    assert list(made.states["a"].held) == held[:6] and made.waiting == waiting + len(held) - 6
    made.record_report("a", held[:2], 5.0)
    assert given(made, "a", 5.0) == []


def test_an_idle_actor_is_never_late_and_a_silent_one_is():
    made = schedule(2, 4, 4)
    given(made, "a", 0.0)
    given(made, "b", 0.0)
    made.record_report("b", list(made.states["b"].held), 1.0)
    assert made.find_overdue_actors({}, 59.0) == []
    assert made.find_overdue_actors({}, 61.0) == ["a"]
    assert made.find_overdue_actors({"a": 30.0}, 31.0) == [
        "a"
    ]  # it speaks of an image that takes long
    made.add_span(Span(1, 0, 1))
    given(made, "b", 1000.0)
    assert "b" not in made.find_overdue_actors({}, 1001.0)


def test_nothing_is_given_after_a_stop():
    made = schedule(10, 4)
    first = given(made, "a")
    made.stopping = True
    made.record_report("a", [(0, place) for place in first], 1.0)
    assert given(made, "a") == [] and not made.is_finished


@pytest.mark.parametrize("seed", range(20))
def test_every_image_ends_once_whatever_happens(seed):
    rng = np.random.default_rng(seed)
    made, ended, n = schedule(0), [], 0
    made.add_span(Span(0, 0, 300))
    for now in range(20000):
        names = sorted(made.states)
        event = rng.choice(["up", "give", "heard", "down", "leave"], p=[0.05, 0.4, 0.5, 0.04, 0.01])
        if (event == "up" and len(names) < 5) or not names:
            made.add_actor(f"{n}", int(rng.integers(1, 9)), float(now))
            n += 1
            continue
        name = names[rng.integers(len(names))]
        held = list(made.states[name].held)
        if event == "give":
            made.assign_images(name, float(now))
        elif event == "heard":
            done = held[: rng.integers(0, 4)]
            made.record_report(name, done, float(now))
            ended += done
        elif event == "down":
            durable = held[: rng.integers(0, 2)]
            given_up = made.remove_actor(name, durable, blame_images=bool(rng.integers(2)))
            ended += durable + ([] if given_up is None else [given_up])
        elif event == "leave":
            made.states[name].leaving = True
            made.take_back_images(name, held[rng.integers(0, 9) :])
        if made.is_finished:
            break
    assert made.is_finished and made.done == 300
    assert sorted(ended) == [(0, place) for place in range(300)]


def play(suspects: CrashBisection, first: list[int], poison: set[int]) -> tuple[set, set, int]:
    """Actors die of poison, after all images before it are done: (done, given up, deaths)."""
    done, lost, deaths = set(), set(), 0
    group, suspect = first, False
    while True:
        bad = next((i for i, image in enumerate(group) if image in poison), None)
        done.update(group[:bad])
        if bad is not None:
            deaths += 1
            lost |= {suspects.record_death(group[bad:], suspect=suspect)} - {None}
        if not suspects.groups:
            return done, lost, deaths
        group, suspect = suspects.groups.popleft(), True


@pytest.mark.parametrize("n", [1, 2, 3, 64, 100])
@pytest.mark.parametrize("tries", [1, 3])
def test_one_poison_is_found_and_costs_few_deaths(n, tries):
    for poison in range(n):
        done, lost, deaths = play(CrashBisection(tries), list(range(n)), {poison})
        assert lost == {poison} and done == set(range(n)) - lost
        assert deaths <= 2 + log2(n) + tries


def test_several_poisons_are_all_found():
    poison = {3, 17, 18, 63}
    done, lost, _ = play(CrashBisection(3), list(range(64)), poison)
    assert lost == poison and done == set(range(64)) - poison


def costs(n: int, poison: list[int], hanging: list[int]) -> np.ndarray:
    """Seconds of each image, a second on average, few of half a minute and more."""
    cost_n = np.random.default_rng(0).lognormal(-0.5, 1.0, n)
    cost_n[poison], cost_n[hanging] = -1, np.inf
    return cost_n


def check(cluster: Cluster, bad: list[int], end: float, over_all: float) -> None:
    n = len(cluster.cost_n)
    assert sorted(cluster.given_up) == [(i // SHARD, i % SHARD) for i in sorted(bad)]
    assert len(cluster.computed) == n - len(bad) and set(cluster.computed.values()) == {1}
    when = np.sort([when for when, _ in cluster.worked])
    assert cluster.utilisation(float(when[int(0.99 * len(when))])) > 0.97
    assert cluster.utilisation(end) > over_all


def test_a_hundred_actors_that_come_and_go():
    bad = [77, 9000, 5000]
    cluster = Cluster(
        costs(20_000, bad[:2], bad[2:]),
        actors=100,
        window=8,
        deadline_s=100.0,
        kill_every_s=60,
        stragglers=0.02,
    )
    # a hanging image takes three deadlines, as long as all the others together here
    check(cluster, bad, cluster.run(), over_all=0.4)


@pytest.mark.slow
def test_a_thousand_actors_and_imagenet():
    bad = [77, 9000, 640_000, 5000]
    cluster = Cluster(
        costs(1_280_000, bad[:3], bad[3:]),
        actors=1000,
        window=8,
        deadline_s=200.0,
        kill_every_s=60,
        stragglers=0.02,
    )
    end = cluster.run()
    print(f"The workers are busy for {cluster.utilisation(end):.1%} of the time.")
    check(cluster, bad, end, over_all=0.90)
    assert cluster.driver_s / 1_280_000 < 0.002
    assert resource.getrusage(resource.RUSAGE_SELF).ru_maxrss < 2e6  # kilobytes


def test_images_that_end_together_are_no_speed():
    """Five share their batches for 15 s, and the first of them is told of a second sooner."""
    schedule = Schedule(CrashBisection(3), deadline_s=600)
    schedule.add_span(Span(0, 0, 1000))
    schedule.add_actor("a", 7, 0)
    schedule.assign_images("a", 0)
    held = list(schedule.states["a"].held)
    schedule.record_report("a", held[:1], 14)
    schedule.record_report("a", held[1:5], 15)
    assert schedule.states["a"].speed == pytest.approx(5 / 15, rel=0.05)
