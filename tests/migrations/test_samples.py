"""The samples that earlier releases have drawn by position keep their images."""

import json
import random
from dataclasses import asdict

import pytest

from pixel_quorum.core.storage.requests import SAMPLES_FILE
from pixel_quorum.core.storage.selections import Selection
from pixel_quorum.core.system.command_caches import clear_command_caches
from pixel_quorum.data.moving import use_command_locations
from pixel_quorum.data.shards import Shards
from tests.support.files import write_tar

KEYS = [f"{i:03}" for i in range(260)]


def draw_by_position(limit):
    return [KEYS[i] for i in sorted(random.Random(0).sample(range(len(KEYS)), limit))]


@pytest.fixture
def select(tmp_path):
    """Return the keys of a sample in a directory with some earlier (limit, slice, keys)."""

    def select_keys(earlier, removed=(), **options):
        requests = [
            [asdict(Selection(name="x", limit=limit, seed=0)), part, [["0.tar", x] for x in keys]]
            for limit, part, keys in earlier
        ]
        (tmp_path / "scope").mkdir(exist_ok=True)
        (tmp_path / SAMPLES_FILE).write_text(json.dumps({"requests": requests}))
        tar = write_tar(tmp_path / "0.tar", {f"{x}.jpg": b"." for x in KEYS if x not in removed})
        clear_command_caches()
        with use_command_locations([str(tmp_path)]):
            return [ref.key for ref in Shards(name="x", shards=str(tar), **options).index()]

    return select_keys


def test_a_stopped_run_is_completed_with_the_rest_of_its_own_sample(select):
    sample = draw_by_position(20)
    assert select([(20, "0/1", sample[:6])], limit=20) == sample


@pytest.mark.parametrize("removed", [[], ["000"]])
def test_a_slice_keeps_its_images_also_under_a_larger_limit(select, removed):
    own = draw_by_position(20)[1::3]
    earlier = [(20, "1/3", own)]
    assert select(earlier, removed, limit=20, slice="1/3") == own
    assert set(select(earlier, removed, limit=50, slice="1/3")) > set(own)


def test_two_samples_that_are_not_nested_each_keep_their_images(select):
    small, large = draw_by_position(20), draw_by_position(100)
    earlier = [(20, "0/1", small), (100, "0/1", large)]
    removed = [min(set(KEYS) - {*small, *large})]
    assert not set(small) <= set(large)
    assert select(earlier, removed, limit=20) == small
    assert select(earlier, removed, limit=100) == large
    assert set(select(earlier, removed, limit=120)) > {*small, *large}


def test_a_smaller_limit_takes_a_random_part_of_an_earlier_sample(select):
    sample = draw_by_position(100)
    part = select([(100, "0/1", sample)], limit=20)
    assert set(part) < set(sample) and part[-1] > sample[50]
