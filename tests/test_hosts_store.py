"""A cluster whose object store has a bad day."""

import time

import hosted
import pytest
from hosted import Stored, unharmed

made, cluster, undisturbed, shards = hosted.made, hosted.cluster, hosted.undisturbed, hosted.shards
pytestmark = pytest.mark.slow


@pytest.mark.parametrize("fault", ["away for 60 s", "slow", "refusing each tenth", "full for 20 s"])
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
