"""Settings that several jobs share; a job's own stand beside the job."""

import os
import socket
from dataclasses import dataclass, field
from pathlib import Path

import yaml

from pipeline.components.limits import Limit, above, at_least, between, inside, one_of, setting
from pipeline.config.files import CONF

CONNECT_S = 3.0
"""How long a cluster's address may take to answer."""
# of whatever file a user has instead, the values of ours are the defaults
_CLUSTER, _UNTIL, _TRACKING = (
    yaml.safe_load((CONF / f"{one}.yaml").read_bytes())
    for one in ("cluster/local", "until/never", "tracking/offline")
)


def _can_write(out: str) -> bool:
    if "://" in out and not out.startswith("file://"):
        return True
    path = Path(out.removeprefix("file://")).absolute()
    there = next(place for place in (path, *path.parents) if place.exists())
    return there.is_dir() and os.access(there, os.W_OK | os.X_OK)


DIRECTORY = Limit("a directory that can be written to; this is none", _can_write, here=True)
"""A folder that is there or can be made, or a URL, whose store has its own say."""


def _answers(address: str) -> bool:
    """Whether it is auto, local, or an address at which somebody accepts connections."""
    host, _, port = address.rpartition("://")[2].rpartition(":")
    if address in ("auto", "local"):
        return True
    if not host or not port.isdigit():
        return False
    try:
        socket.create_connection((host.strip("[]"), int(port)), timeout=CONNECT_S).close()
    except (OSError, OverflowError):
        return False
    return True


LISTENING = Limit(
    "the address of a running Ray, auto or null; nobody answers there", _answers, here=True
)
WHOLE_OR_SHARE = Limit(
    "a share of a GPU above 0 and up to 1, or a whole number",
    lambda value: value > 0 and (value <= 1 or value == int(value)),
)
"""What Ray can reserve of a GPU."""


@dataclass
class EngineConfig:
    """How a worker computes; none of this changes what a row means, but for `precision`."""

    precision: str = setting("fp32", one_of("fp32", "tf32", "bf16", "verified"))
    tokens_per_batch: int | None = setting(None, at_least(1))
    images_in_flight: int | None = setting(None, at_least(1))


@dataclass
class ClusterConfig:
    """Where workers run: see conf/cluster."""

    address: str | None = setting(_CLUSTER["address"], LISTENING)
    actors: int | None = setting(_CLUSTER["actors"], at_least(1))
    threads: int = setting(_CLUSTER["threads"], at_least(1))
    gpus_per_actor: float = setting(_CLUSTER["gpus_per_actor"], WHOLE_OR_SHARE)
    cpu_actors: int = setting(_CLUSTER["cpu_actors"], at_least(0))
    placement_timeout_s: float = setting(_CLUSTER["placement_timeout_s"], above(0))
    image_deadline_s: float = setting(_CLUSTER["image_deadline_s"], above(0))
    tries: int = setting(_CLUSTER["tries"], at_least(1))
    grace_s: float = setting(_CLUSTER["grace_s"], at_least(0))
    time_limit_s: float | None = setting(_CLUSTER["time_limit_s"], above(0))


@dataclass
class UntilConfig:
    """When to stop before the last image: see conf/until; without a method, never."""

    method: str | None = _UNTIL["method"]
    against: str | None = _UNTIL["against"]
    objective: str = setting(_UNTIL["objective"], one_of("insertion", "deletion"))
    quantity: str = setting(_UNTIL["quantity"], one_of("auc_probability", "auc_top1"))
    margin: float = setting(_UNTIL["margin"], between(0, 1))
    alpha: float = setting(_UNTIL["alpha"], inside(0, 1))
    seed: int = setting(_UNTIL["seed"], at_least(0))


@dataclass
class LockConfig:
    """One command at a time writes rows into a run directory; 0 refuses to wait for another."""

    wait_s: float = setting(600.0, at_least(0))


@dataclass
class TrackingConfig:
    """W&B, TensorBoard or nobody: see conf/tracking."""

    mode: str = setting(_TRACKING["mode"], one_of("offline", "online", "tensorboard", "disabled"))
    project: str = _TRACKING["project"]
    entity: str | None = _TRACKING["entity"]
    group: str | None = _TRACKING["group"]
    tags: list[str] = field(default_factory=_TRACKING["tags"].copy)
    samples: int = setting(_TRACKING["samples"], at_least(0))
