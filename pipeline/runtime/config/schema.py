"""Schemas of the settings that several jobs share. Each job's own schema is in its module."""

import os
import socket
from dataclasses import dataclass, field
from typing import Any

import yaml
from hydra.core.config_store import ConfigStore
from omegaconf import DictConfig, OmegaConf

from ...core.components.limits import Limit, above, at_least, between, inside, one_of, setting
from ...core.components.run_settings import PRECISIONS
from ...core.system.containers import explain_unwritable, find_existing_ancestor
from .yaml_files import CONF_DIR

CONNECT_TIMEOUT_S = 3.0
"""How long the address of a Ray cluster may take to accept a connection."""


def register_schema(name: str, schema: type, group: str | None = None) -> None:
    """Add a schema to Hydra's global config store.

    OmegaConf makes the node of a frozen dataclass read-only, but the overrides must change it.
    """
    node = OmegaConf.structured(schema)
    _make_writable(node)
    ConfigStore.instance().store(name, node, group=group, package="_global_" if group else None)


def _make_writable(node: DictConfig) -> None:
    OmegaConf.set_readonly(node, None)
    for _, child in node.items_ex(resolve=False):
        if isinstance(child, DictConfig):
            _make_writable(child)


def _read_defaults(preset: str) -> dict[str, Any]:
    """Read one of our presets. Its values also fill the gaps in a user's own file of that group."""
    return yaml.safe_load((CONF_DIR / f"{preset}.yaml").read_bytes())


_CLUSTER_DEFAULTS = _read_defaults("cluster/local")
_UNTIL_DEFAULTS = _read_defaults("until/never")
_TRACKING_DEFAULTS = _read_defaults("tracking/offline")


def _can_be_directory(location: str) -> bool:
    """Return whether a local path is a directory, or lies below one. Remote URLs always pass."""
    existing = find_existing_ancestor(location)
    return existing is None or existing.is_dir()


def _can_create_files_in(out: str) -> bool:
    """Return whether a local directory is writable or can be created. Remote URLs always pass."""
    existing = find_existing_ancestor(out)
    return existing is None or (existing.is_dir() and os.access(existing, os.W_OK | os.X_OK))


def _is_reachable(address: str) -> bool:
    """Return whether a Ray address is `auto`, `local`, or a host and port that can be reached."""
    if address in ("auto", "local"):
        return True
    host, _, port = address.rpartition("://")[2].rpartition(":")
    if not host or not port.isdecimal() or int(port) >= 2**16:
        return False
    try:
        socket.create_connection((host.strip("[]"), int(port)), timeout=CONNECT_TIMEOUT_S).close()
    except OSError, OverflowError:
        return False
    return True


DIRECTORY = Limit("a directory", _can_be_directory, is_local=True)
WRITABLE_DIRECTORY = Limit(
    "a directory that you can create or write to",
    _can_create_files_in,
    is_local=True,
    explain=explain_unwritable,
)
REACHABLE_ADDRESS = Limit(
    "the host:port of a running Ray cluster, auto or null. No connection could be made to this "
    "address",
    _is_reachable,
    is_local=True,
)
LABEL_CHECK_MODE = one_of("stop", "warn", "skip")
GPU_AMOUNT = Limit(
    "a fraction of a GPU (from 0 to 1) or a whole number of GPUs",
    lambda value: value >= 0 and (value <= 1 or value == int(value)),
)
NO_FAST_COPY = Limit(
    "fp32, because only `audit` uses a fast copy of the model",
    lambda value: value == "fp32",
    explain=lambda _: "Use engine.precision=mixed to speed up a long run.",
)


@dataclass(frozen=True)
class EngineConfig:
    """How a worker batches forward passes. Only `precision` and `ranking` affect the rows."""

    precision: str = setting("fp32", one_of(*PRECISIONS))
    ranking: str | None = setting("fp32", NO_FAST_COPY)
    tokens_per_batch: int | None = setting(None, at_least(1))
    images_in_flight: int | None = setting(None, at_least(1))


@dataclass(frozen=True)
class ClusterConfig:
    """The placement and time limits of workers. `conf/cluster/local.yaml` explains each field."""

    address: str | None = setting(_CLUSTER_DEFAULTS["address"], REACHABLE_ADDRESS)
    actors: int | None = setting(_CLUSTER_DEFAULTS["actors"], at_least(0))
    threads: int | None = setting(_CLUSTER_DEFAULTS["threads"], at_least(1))
    gpus_per_actor: float | None = setting(_CLUSTER_DEFAULTS["gpus_per_actor"], GPU_AMOUNT)
    cpu_actors: int = setting(_CLUSTER_DEFAULTS["cpu_actors"], at_least(0))
    nodes: int | None = setting(_CLUSTER_DEFAULTS["nodes"], at_least(1))
    node_cpus: int | None = setting(_CLUSTER_DEFAULTS["node_cpus"], at_least(1))
    node_gpus: int | None = setting(_CLUSTER_DEFAULTS["node_gpus"], at_least(0))
    placement_timeout_s: float = setting(_CLUSTER_DEFAULTS["placement_timeout_s"], above(0))
    image_deadline_s: float = setting(_CLUSTER_DEFAULTS["image_deadline_s"], above(0))
    tries: int = setting(_CLUSTER_DEFAULTS["tries"], at_least(1))
    grace_s: float = setting(_CLUSTER_DEFAULTS["grace_s"], at_least(0))
    time_limit_s: float | None = setting(_CLUSTER_DEFAULTS["time_limit_s"], above(0))


@dataclass(frozen=True)
class UntilConfig:
    """The comparison whose decision ends a run early. `conf/until/` explains each field.

    If `method` is None, the run processes all images.
    """

    method: str | None = _UNTIL_DEFAULTS["method"]
    against: str | None = _UNTIL_DEFAULTS["against"]
    objective: str = setting(_UNTIL_DEFAULTS["objective"], one_of("insertion", "deletion"))
    quantity: str = setting(_UNTIL_DEFAULTS["quantity"], one_of("auc_probability", "auc_top1"))
    margin: float = setting(_UNTIL_DEFAULTS["margin"], between(0, 1))
    alpha: float = setting(_UNTIL_DEFAULTS["alpha"], inside(0, 1))
    seed: int = setting(_UNTIL_DEFAULTS["seed"], at_least(0))


@dataclass(frozen=True)
class LockConfig:
    """The lock that lets only one command at a time write rows into a run directory.

    Attributes:
        wait_s: How long to wait for another command to finish. With 0, the command fails at once.
    """

    wait_s: float = setting(600.0, at_least(0))


@dataclass(frozen=True)
class TrackingConfig:
    """Whether and where to log to W&B or TensorBoard. `conf/tracking/` explains each field."""

    mode: str = setting(
        _TRACKING_DEFAULTS["mode"], one_of("offline", "online", "tensorboard", "disabled")
    )
    project: str = _TRACKING_DEFAULTS["project"]
    entity: str | None = _TRACKING_DEFAULTS["entity"]
    group: str | None = _TRACKING_DEFAULTS["group"]
    tags: list[str] = field(default_factory=_TRACKING_DEFAULTS["tags"].copy)
    samples: int = setting(_TRACKING_DEFAULTS["samples"], at_least(0))
    private: bool = _TRACKING_DEFAULTS["private"]
