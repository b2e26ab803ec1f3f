"""A run plans its workers for the part of the machine that it has been given."""

import os

from pipeline.run import embedded_ray


def test_an_embedded_ray_gets_only_the_allocated_cores_and_a_small_store(monkeypatch):
    monkeypatch.setattr(os, "environ", {})
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: {5}, raising=False)
    monkeypatch.setattr(embedded_ray, "read_memory_limit", lambda: 2**31)
    options = embedded_ray.prepare_embedded_ray()
    assert options["num_cpus"] == 1 and options["object_store_memory"] < 2**31 / 4
