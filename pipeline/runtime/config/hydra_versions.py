"""Call Hydra 1.3 and 1.4, and OmegaConf 2.3 and 2.4, in the way that each expects.

The older releases warn about the calls of the newer releases, and the newer about the older.
"""

from argparse import ArgumentParser
from collections.abc import Callable
from typing import Any

import hydra
import omegaconf
from omegaconf import OmegaConf

VERSION_BASE_OPTIONS: dict[str, Any] = (
    {"version_base": "1.3"} if hydra.__version__.startswith("1.3.") else {}
)
"""The keyword arguments that make `hydra.main` and `hydra.initialize` behave as Hydra 1.3 does."""


def register_resolver(name: str, resolver: Callable[..., Any]) -> None:
    """Register a function for `${name:...}` with OmegaConf, and replace any earlier one."""
    has_old_name = omegaconf.__version__.startswith(("2.2.", "2.3."))
    register: Any = OmegaConf.register_new_resolver if has_old_name else OmegaConf.register_resolver
    register(name, resolver, replace=True)


def answer_hydra_flags(directory: str, job: str) -> None:
    """Let Hydra answer a flag of its own, such as `--info`.

    From Python 3.14, argparse refuses one of Hydra's help texts (Hydra's issue 3121).
    """
    from unittest.mock import patch  # Other commands do not need this slow import.

    with patch.object(ArgumentParser, "_check_help", create=True):
        hydra.main(directory, job, **VERSION_BASE_OPTIONS)(lambda config: None)()
