"""A cluster that loses its head or who has submitted, has two drivers, or a wrong clock."""

import json
import time

import hosted
import hosts
import pytest
from hosted import Driven, Stored, unharmed

made, cluster, undisturbed, shards = hosted.made, hosted.cluster, hosted.undisturbed, hosted.shards
pytestmark = pytest.mark.slow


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


def test_a_clock_is_an_hour_off(tmp_path, shards, undisturbed, cluster):
    """Stores refuse what it has signed."""
    if hosts.CLOCK is None:
        pytest.skip("needs libfaketime, which `make hosts` installs")
    cluster.workers[0].ahead_h = 1
    places = f"{hosts.ROOT}/tests/data/clock:{cluster.env['PYTHONPATH']}"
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
