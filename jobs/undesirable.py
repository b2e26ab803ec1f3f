"""Find undesirable pixels: optimise masks whose blur raises a class's probability (F-TC, F-NTC).

The command writes one row for each image, method and trial into <out>/masks. If you run it again,
it computes only the rows that are missing.

    pixel-quorum undesirable experiment=undesirable_demo
    pixel-quorum undesirable dataset.name=pets dataset.shards=/data/pets-000000.tar target=label
    pixel-quorum undesirable methods=[f_tc] trials=5 methods.f_tc.noise=0.2 ...
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from omegaconf import MISSING

from pixel_quorum.core.components.limits import MASK_CONTROLS, at_least, between, one_of, setting
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.schema import (
    LABEL_CHECK_MODE,
    WRITABLE_DIRECTORY,
    ClusterConfig,
    EngineConfig,
    LockConfig,
    TrackingConfig,
)
from pixel_quorum.runtime.sweep import Sweep


@dataclass(frozen=True)
class UndesirableConfig:
    """The settings of this job. conf/undesirable.yaml describes them."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    dataset: Any = MISSING
    model: Any = MISSING
    methods: dict[str, Any] = field(default_factory=dict)
    target: str = "prediction"
    trials: int = setting(1, at_least(1))
    controls: list[str] = field(default_factory=lambda: list(MASK_CONTROLS))
    greedy_grid: int = setting(14, at_least(1))
    engine: EngineConfig = field(default_factory=EngineConfig)
    cluster: ClusterConfig = field(default_factory=ClusterConfig)
    label_check: str = setting("stop", LABEL_CHECK_MODE)
    retry: str = setting("none", one_of("none", "failed"))
    max_failed: float = setting(0.05, between(0, 1))
    lock: LockConfig = field(default_factory=LockConfig)
    tracking: TrackingConfig = field(default_factory=TrackingConfig)
    plugins: list[str] = field(default_factory=list)
    sweep: Any = None


def _check_images(settings: Mapping[str, Any]) -> dict[str, Any]:
    from pixel_quorum.data import build_dataset
    from pixel_quorum.data.selection_checks import check_selection

    check_selection(build_dataset(settings))
    return dict(settings)


def run_sweep(sweep: Sweep) -> int:
    """Compute the missing masks of every run of a sweep, and return the exit status."""
    from pixel_quorum.runtime.completion import compute_sweep, print_cells
    from pixel_quorum.studies.undesirable.rows import MASKS

    results = compute_sweep("undesirable", MASKS, sweep, _check_images)
    print_cells(results)
    return results.exit_status


@entry_point("undesirable", UndesirableConfig, sweep=run_sweep)
def main(settings: dict[str, Any]) -> None:
    """Compute the masks that the run directory does not hold yet."""
    from pixel_quorum.runtime.completion import complete_study
    from pixel_quorum.runtime.verification.default_directory import check_run_directory

    check_run_directory(settings)
    complete_study("undesirable", _check_images(settings))


if __name__ == "__main__":
    main()
