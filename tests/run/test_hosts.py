"""Runs on a cluster whose hosts lose power, the network, the object store or the correct time.

Afterwards every row must be stored once, with the orders of an undisturbed run. Parallel test
processes each create their own cluster and take the tests in order, so the longest tests come
first.
"""

import json
import time

import pytest

from tests.support import hosted, hosts
from tests.support.hosted import Driven, Stored, gpu, unharmed

made, cluster, undisturbed, shards = hosted.made, hosted.cluster, hosted.undisturbed, hosted.shards


@pytest.mark.parametrize("fault", ["away for 60 s", "full for 20 s", "slow", "refusing each tenth"])
@pytest.mark.slow
def test_the_store_has_a_bad_day(tmp_path, shards, undisturbed, cluster, fault):
    run = Stored(tmp_path, shards, cluster)
    process = run.start()
    run.until(process, 40)
    if fault == "slow":
        cluster.trouble(wait_s=0.5)
    elif fault == "refusing each tenth":
        cluster.trouble(refuse=10)
    elif fault == "full for 20 s":
        cluster.fill(full=True)
        time.sleep(20)
        cluster.fill(full=False)
    else:
        cluster.store.cut()
        time.sleep(60)
        cluster.store.join()
    waited = run.goes_on(process)
    said = run.end(process, None)
    cluster.trouble()
    if process.returncode:
        run.end(run.start())
    unharmed(f"the store is {fault}", run, undisturbed, waited, said)


@pytest.mark.parametrize("seconds", [60, 0, 10])
@pytest.mark.slow
def test_a_host_is_cut_off(tmp_path, shards, undisturbed, cluster, seconds):
    """It may see the folder of results all the time, and write what others do again."""
    run = Driven(tmp_path, shards, cluster)
    if seconds == 60:  # or longer, until others are at its work: Ray takes a minute to give it up
        run = Stored(tmp_path, shards, cluster)
        run.model = f"{gpu(0.3)} engine.images_in_flight=6"
    process = run.start()
    run.until(process, 40)
    host = run.at_work(cluster)
    host.cut()
    since, lasted = time.monotonic(), "good"
    waited = run.goes_on(process)
    if seconds:
        time.sleep(max(0, seconds - waited))
        while seconds == 60 and not run.again():
            assert process.poll() is None and time.monotonic() - since < 200
            time.sleep(0.1)
        host.join()
        lasted = f"{time.monotonic() - since:.0f} s"
    said = run.end(process)
    unharmed(f"a worker is cut off for {lasted}", run, undisturbed, waited, said)


@pytest.mark.slow
def test_a_clock_is_an_hour_off(tmp_path, shards, undisturbed, cluster):
    """Stores refuse what it has signed."""
    if hosts.CLOCK is None:
        pytest.skip("needs libfaketime, which `make hosts` installs")
    cluster.workers[0].ahead_h = 1
    places = f"{hosts.ROOT}/tests/fixtures/clock:{cluster.env['PYTHONPATH']}"
    cluster.serve(cluster.workers[0], PYTHONPATH=places)
    try:
        run = Stored(tmp_path, shards, cluster)
        process = run.start()
        waited = run.goes_on(process)
        said = run.end(process)
    finally:
        cluster.workers[0].ahead_h = 0
    assert "replaced: RequestTimeTooSkewed" in said
    unharmed("a worker's clock is an hour off", run, undisturbed, waited, said)


@pytest.mark.slow
def test_the_head_dies_and_returns(tmp_path, shards, undisturbed, cluster):
    run = Driven(tmp_path, shards, cluster, driver=cluster.workers[0])
    process = run.start()
    run.until(process, 40)
    cluster.head.kill()
    said = run.end(process, 1)
    assert said.strip().splitlines()[-1].startswith("error: Ray has died")
    cluster.begin()
    process = run.start()
    waited = run.goes_on(process)
    run.end(process)
    unharmed("the head dies and returns", run, undisturbed, waited, said)


@pytest.mark.slow
def test_two_hosts_drive_one_run(tmp_path, shards, undisturbed, cluster):
    run = Stored(tmp_path, shards, cluster)
    first = run.start("cluster.actors=2")
    run.popen = cluster.workers[0].popen
    second = run.start("cluster.actors=2")
    run.until(first, 1)
    waited = run.goes_on(first)
    said = run.end(first) + run.end(second)
    unharmed("two drivers, one out in the store", run, undisturbed, waited, said)
    assert run.again() == 0


@pytest.mark.slow
def test_the_laptop_that_submits_is_closed(tmp_path, shards, undisturbed, made):
    cluster, head = made, made.head.address
    cluster.begin(head=f"--dashboard-host={head}")
    cluster.laptop.reaches(head, 8265)
    run = Driven(tmp_path, shards, cluster, driver=cluster.laptop)
    submit = f"submit submit=ray submit.address=http://{head}:8265 submit.growing=true"
    run.job = f"{submit} submit.working_dir=null --follow -- pixel-quorum evaluate"
    process = run.start()
    run.until(process, 40)
    cluster.laptop.cut()
    waited = run.goes_on(process)
    limit = time.monotonic() + 200
    while json.loads((run.out / "progress.json").read_text())["state"] == "running":
        assert time.monotonic() < limit
        time.sleep(1)
    cluster.laptop.join()
    said = run.end(process)
    unharmed("the laptop that submits is closed", run, undisturbed, waited, said)


@pytest.mark.thorough
def test_a_host_loses_its_power(tmp_path, shards, undisturbed, cluster):
    run = Driven(tmp_path, shards, cluster)
    process = run.start()
    run.until(process, 40)
    run.at_work(cluster).kill()
    waited = run.goes_on(process)
    said = run.end(process)
    unharmed("a worker's host dies", run, undisturbed, waited, said)
