"""Run a study that is one file. Only the rows that the run directory lacks are computed.

Give it the images, the model and a run directory of its own:

    python mystudy.py photos/ model=resnet18 out=runs/mystudy
"""

import sys
from dataclasses import dataclass, field
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from omegaconf import MISSING

from ...core.components.limits import between, one_of, setting
from ...core.storage import RowKind
from ...errors import UsageError
from ...studies.base.catalogue import find_study
from ..run.session import run_study
from .command import entry_point
from .history import CURRENT_COMMAND, record_command
from .schema import LABEL_CHECK_MODE, WRITABLE_DIRECTORY, ClusterConfig, EngineConfig, LockConfig


@dataclass(frozen=True)
class StudyConfig:
    """The settings of a study that is one file. conf/study.yaml describes them."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    dataset: Any = MISSING
    model: Any = MISSING
    engine: EngineConfig = field(default_factory=EngineConfig)
    cluster: ClusterConfig = field(default_factory=ClusterConfig)
    label_check: str = setting("stop", LABEL_CHECK_MODE)
    retry: str = setting("none", one_of("none", "failed"))
    max_failed: float = setting(0.05, between(0, 1))
    lock: LockConfig = field(default_factory=LockConfig)
    plugins: list[str] = field(default_factory=list)


def run_study_command(kind: RowKind) -> None:
    """Run the study of the main module with the settings on the command line.

    The study's package is added to `plugins`, because the user has already chosen to run it.

    Args:
        kind: The table of the study, from `RowKind.from_columns`.
    """

    @entry_point("study", StudyConfig, positional_setting="dataset")
    def main(config: StudyConfig, settings: dict[str, Any]) -> None:
        """Compute the missing rows, and print how many are stored and why any have failed."""
        _check_study_name(kind.study)
        CURRENT_COMMAND[:2] = ["python", sys.argv[0]]
        plugins = sorted({*config.plugins, kind.study.partition(".")[0]})
        settings |= {"study": kind.study, "plugins": plugins}
        outcome = run_study(kind.study, settings, record_command)
        print(outcome.row_counts)
        if outcome.failure is not None:
            raise outcome.failure
        if outcome.failure_summary:
            print(outcome.failure_summary)

    main()


def _check_study_name(study: str) -> None:
    """Raise UsageError unless the workers get the running file when they import the study."""
    if find_study(study).package:
        raise UsageError(f"Pixel Quorum has a study called {study}. Rename yours and its file.")
    spec = find_spec(study) if find_spec(study.partition(".")[0]) else None
    if not (spec and spec.origin and Path(spec.origin).resolve() == Path(sys.argv[0]).resolve()):
        raise UsageError(
            f"The study is called {study}, but `import {study}` does not load {sys.argv[0]}. Give "
            "RowKind.from_columns the name under which this file is imported."
        )
