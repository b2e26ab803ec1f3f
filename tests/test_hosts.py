"""A cluster whose hosts lose their power or their cable: every row is there once, with the orders
of a run that nobody disturbed."""

import time

import hosted
import pytest
from hosted import Driven, Stored, gpu, unharmed

made, cluster, undisturbed, shards = hosted.made, hosted.cluster, hosted.undisturbed, hosted.shards


@pytest.mark.thorough
def test_a_host_loses_its_power(tmp_path, shards, undisturbed, cluster):
    run = Driven(tmp_path, shards, cluster)
    process = run.start()
    run.until(process, 40)
    run.at_work(cluster).kill()
    waited = run.goes_on(process)
    said = run.end(process)
    unharmed("a worker's host dies", run, undisturbed, waited, said)


@pytest.mark.parametrize("seconds", [10, 60, 0])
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
