"""The cells of a sweep share their workers only if they ask for the same workers."""

import pytest

from pixel_quorum.core.components.options import read_options
from pixel_quorum.jobs import run
from pixel_quorum.runtime.run.settings import RunOptions
from pixel_quorum.runtime.run.workers.worker_cache import WorkerCache


@pytest.mark.parametrize(
    ("change", "is_shared"),
    [
        ("players.grid=2", True),
        ("cluster.tries=5", True),
        ("cluster.threads=1", False),
        ("engine.tokens_per_batch=64", False),
    ],
)
def test_other_settings_of_the_workers_start_other_workers(change, is_shared):
    words = ["dataset.name=x", "dataset.shards=x.tar", "cluster.actors=0"]
    with WorkerCache(pytest.fail) as workers:
        first = workers.wait_for_pool(read_options(RunOptions, run.main.settings(words)))
        second = workers.wait_for_pool(
            read_options(RunOptions, run.main.settings([*words, change]))
        )
    assert (first is second) == is_shared
