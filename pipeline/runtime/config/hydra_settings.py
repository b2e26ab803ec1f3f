"""Report the settings of Hydra that have no effect, because Hydra composes jobs but runs none."""

import logging
from collections.abc import Sequence
from functools import reduce
from typing import Any

from omegaconf import DictConfig, OmegaConf

from ...core.system.command_caches import cache_for_command
from ...errors import UsageError
from .composition import compose_cached

logger = logging.getLogger(__name__)

ADVICE = {
    "launcher": "To run on a cluster, use `pixel-quorum submit submit=slurm -- <command>`, or "
    "submit=ray or submit=kuberay. On this machine, a command uses all GPUs or cores by itself.",
    "sweeper": "Give the values on the command line, as in `-m masking=zero,blur`, and add "
    "sweep=optuna for an adaptive search.",
    "mode": "A sweep needs the flag -m.",
    "run.dir": "The run directory is out=<directory>.",
    "sweep.dir": "The run directory is out=<directory>.",
    "job.chdir": "The job stays in the current directory.",
    "job.env_set": "Export the variables before the command.",
    "callbacks": "Run such code before or after the command.",
}
"""What to do instead of changing each setting below `hydra`."""
HARMLESS_PLUGINS = {"launcher": ("basic", "joblib", "submitit_local"), "sweeper": ("basic",)}
"""The plugins with which Hydra would run the same cells on the same machine as we do."""


def reject_hydra_plugins(overrides: Sequence[str]) -> None:
    """Raise `UsageError` if a sweep's overrides choose a launcher or sweeper, installed or not."""
    for override in overrides:
        key, _, choice = override.lstrip("+").partition("=")
        for group, harmless in HARMLESS_PLUGINS.items():
            if key == f"hydra/{group}" and choice not in harmless:
                raise UsageError(f"{override}: Hydra's {group}s are not supported. {ADVICE[group]}")


def check_hydra_settings(config: DictConfig, *, is_sweep: bool) -> None:
    """Refuse a sweep that would run elsewhere or over other values, and warn of other settings."""
    given: Any = OmegaConf.to_container(config.hydra, enum_to_str=True)
    defaults: Any = OmegaConf.to_container(compose_cached(None).hydra, enum_to_str=True)
    if is_sweep or given["mode"] == "MULTIRUN":
        choices = given["runtime"]["choices"]
        reject_hydra_plugins([f"{group}={choice}" for group, choice in choices.items()])
        if given["sweeper"].get("params"):
            raise UsageError(f"hydra.sweeper.params is not supported. {ADVICE['sweeper']}")
    for key in ADVICE:
        value, default = (reduce(dict.get, key.split("."), tree) for tree in (given, defaults))
        if value and value != default:
            _warn_once(key)


@cache_for_command
def _warn_once(key: str) -> None:
    """Warn of an ignored setting only once, although every cell of a sweep has it."""
    logger.warning("hydra.%s has no effect. %s", key, ADVICE[key])
