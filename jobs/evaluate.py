"""Evaluate attribution methods over a data set: rows into <out>/results, only those missing.

One row is one (image, method, objective); the same command again computes what is not there yet.

    pixel-quorum evaluate dataset.name=pets dataset.shards=/data/pets-000000.tar
    pixel-quorum evaluate experiment=quickstart
    pixel-quorum evaluate dataset=imagenet model=timm model.name=resnet18 cluster.address=auto
    pixel-quorum evaluate methods=[moxi_insertion,gradcam] players=patch7 masking=blur ...
    pixel-quorum evaluate until=decided until.method=rise until.against=gradcam ...
    pixel-quorum evaluate -m masking=zero,blur players=patch7,patch14 ...  # docs/sweeps.md
    pixel-quorum evaluate model=timm model.name=resnet50 orders=runs/resnet18 out=runs/on50 ...
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from shlex import quote
from typing import TYPE_CHECKING, Any

from omegaconf import MISSING

from pipeline.components.limits import between, one_of, setting
from pipeline.config import entry_point, record_command
from pipeline.config.schema import (
    WRITABLE_DIRECTORY,
    ClusterConfig,
    EngineConfig,
    LockConfig,
    TrackingConfig,
    UntilConfig,
)
from pipeline.sweep import Sweep

if TYPE_CHECKING:
    from pipeline.run.outcome import Outcome
    from pipeline.run.session import Preview
    from pipeline.run.worklist import Worklist
    from pipeline.storage import RowKind
    from pipeline.sweep.running import PrepareSettings

RETRY_HINT = "retry=failed computes them again"


@dataclass
class EvaluateConfig:
    """Settings: see conf/evaluate.yaml."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    dataset: Any = MISSING
    model: Any = MISSING
    answer: Any = None
    players: Any = MISSING
    masking: Any = MISSING
    curve_masking: Any = MISSING
    judge: Any = MISSING
    methods: dict[str, Any] = field(default_factory=dict)
    orders: Any = None
    target: str = "prediction"
    engine: EngineConfig = field(default_factory=EngineConfig)
    cluster: ClusterConfig = field(default_factory=ClusterConfig)
    retry: str = setting("none", one_of("none", "failed"))
    max_failed: float = setting(0.05, between(0, 1))
    until: UntilConfig = field(default_factory=UntilConfig)
    lock: LockConfig = field(default_factory=LockConfig)
    tracking: TrackingConfig = field(default_factory=TrackingConfig)
    published: dict[str, Any] = field(default_factory=dict)
    table: Any = None
    plugins: list[str] = field(default_factory=list)
    sweep: Any = None


def complete_study(study: str, settings: dict[str, Any]) -> "Outcome":
    """Compute a study's rows that are missing, say what was done, and return it.

    Raises RunError where too many of them failed.
    """
    outcome = compute_missing_rows(study, settings)
    report_row_counts(outcome)
    place = quote(f"out={settings['out']}")
    print(f"next: pixel-quorum aggregate {place}")
    return outcome


def compute_missing_rows(
    study: str,
    settings: dict[str, Any],
    on_worklist: "Callable[[Worklist], None] | None" = None,
    preview: "Preview | None" = None,
) -> "Outcome":
    """Compute what is missing, and tell trackers. `look`, `first`: see `run.session.run`."""
    from pipeline import tracking
    from pipeline.run.session import run_study

    if settings.get("orders"):
        from pipeline.evaluation.stored_orders import resolve_stored_orders

        settings = resolve_stored_orders(settings)
    with tracking.track_evaluation(settings) as tell:
        outcome = run_study(
            study, settings, record=record_command, on_worklist=on_worklist, preview=preview
        )
        if outcome.computed_images:
            print(outcome.format_summary())
        elif outcome.remarks:
            print(*outcome.remarks, sep="\n")
        tell(outcome)
    return outcome


def report_row_counts(outcome: "Outcome") -> None:
    """Say how many rows are there and how many of them failed, whichever run made them.

    Raises RunError where rows are missing or too many failed.
    """
    print(outcome.row_counts)
    if outcome.failure is not None:
        raise outcome.failure
    if outcome.row_counts.failures:
        print(f"{outcome.failure_summary}; {RETRY_HINT}")


def complete_sweep(study: str, kind: "RowKind", sweep: Sweep, prepare: "PrepareSettings") -> int:
    """Complete the cells of a sweep and say what has become of each; an exit status."""
    from pipeline import tracking
    from pipeline.sweep import running

    def checked(settings: Mapping[str, Any]) -> dict[str, Any]:
        tracking.check_tracker_available(settings)
        return prepare(settings)

    swept = running.run_sweep(study, kind, sweep, checked, record_command)
    total, done = swept.total, [one for one in swept.cells if one.failure is None]
    if total.computed_images:
        print(total.format_summary())
        first = next(one.cell.settings for one in swept.cells if one.outcome)
        with tracking.track_evaluation(first) as tell:
            tell(total)
    if swept.cells:
        print(f"\n{swept.format_table()}\n\n{total.row_counts}")
    if total.failure_summary:
        print(f"{total.failure_summary}; {RETRY_HINT}")
    for out in dict.fromkeys(one.cell.settings["out"] for one in done):
        print(f"next: pixel-quorum aggregate {quote(f'out={out}')}")
    return swept.exit_status


def run_curves_sweep(found: Sweep) -> int:
    """Rows of curves, of many cells."""
    from pipeline.evaluation.rows import CURVES
    from pipeline.evaluation.stored_orders import resolve_stored_orders

    return complete_sweep("curves", CURVES, found, resolve_stored_orders)


@entry_point("evaluate", EvaluateConfig, sweep=run_curves_sweep, positional_setting="dataset")
def main(settings: dict[str, Any]) -> None:
    """Rows of curves."""
    complete_study("curves", settings)


if __name__ == "__main__":
    main()
