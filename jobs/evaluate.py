"""Evaluate attribution methods on a dataset, and write the rows to <out>/results.

There is one row per (image, method, objective). If you run the same command again, it computes only
the rows that are missing.

    pixel-quorum evaluate dataset.name=pets dataset.shards=/data/pets-000000.tar
    pixel-quorum evaluate experiment=quickstart
    pixel-quorum evaluate dataset=imagenet model=timm model.name=resnet18 cluster.address=auto
    pixel-quorum evaluate methods=[moxi_insertion,gradcam] players=patch7 masking=blur ...
    pixel-quorum evaluate until=decided until.method=rise until.against=gradcam ...
    pixel-quorum evaluate -m masking=zero,blur players=patch7,patch14 ...  # docs/pipeline.md
    pixel-quorum evaluate model=timm model.name=resnet50 orders=runs/resnet18 out=runs/on50 ...
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from shlex import quote
from typing import TYPE_CHECKING, Any

from omegaconf import MISSING
from pixel_quorum.core.components.limits import between, one_of, setting
from pixel_quorum.core.system.error_messages import end_sentence
from pixel_quorum.runtime.config import entry_point, record_command
from pixel_quorum.runtime.config.schema import (
    LABEL_CHECK_MODE,
    WRITABLE_DIRECTORY,
    ClusterConfig,
    EngineConfig,
    LockConfig,
    TrackingConfig,
    UntilConfig,
)
from pixel_quorum.runtime.sweep import Sweep

if TYPE_CHECKING:
    from pixel_quorum.core.storage import RowKind, RowScope
    from pixel_quorum.runtime.run.outcome import Outcome
    from pixel_quorum.runtime.run.session import Preview
    from pixel_quorum.runtime.run.worklist import Worklist
    from pixel_quorum.runtime.sweep.running import PrepareSettings

RETRY_HINT = "Add retry=failed to compute the failed rows again."


@dataclass
class EvaluateConfig:
    """The settings of `evaluate` and `run`, which conf/evaluate.yaml explains."""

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
    label_check: str = setting("stop", LABEL_CHECK_MODE)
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
    """Compute the missing rows of a study, and print the row counts and the next command to run."""
    outcome = compute_missing_rows(study, settings)
    report_row_counts(outcome)
    _print_next_command(settings["out"])
    return outcome


def compute_missing_rows(
    study: str,
    settings: dict[str, Any],
    on_worklist: "Callable[[Worklist], None] | None" = None,
    preview: "Preview | None" = None,
    on_scope: "Callable[[RowScope], None] | None" = None,
    curve_maskings: Sequence[Mapping[str, Any]] = (),
) -> "Outcome":
    """Compute the missing rows of a study, print a summary, and log the run to the tracker.

    Args:
        study: The name of the study, such as `evaluate`.
        settings: The complete settings of the run.
        on_worklist: Announces the work before it starts, in place of the default message.
        preview: Some of the images to compute before all others.
        on_scope: Called with the requested rows of the preview and of the run when each ends, even
            if it ends with an error.
        curve_maskings: The settings of further maskings under which the orders are then scored.

    Returns:
        The outcome. The caller must check its `failure`, because too many failed rows do not raise.

    Raises:
        UsageError: If the settings cannot work.
        RunError: If the run ends before all rows are stored.
    """
    from pixel_quorum.runtime import tracking
    from pixel_quorum.runtime.run.session import run_study

    if settings.get("orders"):  # Without orders, this import of PyTorch may be avoidable.
        from pixel_quorum.curves.stored_orders import resolve_stored_orders

        settings = resolve_stored_orders(settings)
    with tracking.track_evaluation(settings) as log_outcome:
        outcome = run_study(
            study,
            settings,
            record=record_command,
            on_worklist=on_worklist,
            preview=preview,
            on_scope=on_scope,
            further_runs=[settings | {"curve_masking": masking} for masking in curve_maskings],
        )
        if outcome.computed_images:
            print(outcome.format_summary())
        elif outcome.remarks:
            print(*outcome.remarks, sep="\n")
        log_outcome(outcome)
    return outcome


def report_row_counts(outcome: "Outcome") -> None:
    """Print how many rows are stored and how many have failed, and raise if the run has failed.

    The counts include the rows of earlier runs.
    """
    print(outcome.row_counts)
    if outcome.failure is not None:
        raise outcome.failure
    print_failed_rows(outcome)


def print_failed_rows(outcome: "Outcome") -> None:
    """Print the errors of the failed rows and how to retry them, if any rows have failed."""
    if outcome.failure_summary:
        print(f"{end_sentence(outcome.failure_summary)} {RETRY_HINT}")


def complete_sweep(study: str, kind: "RowKind", sweep: Sweep, prepare: "PrepareSettings") -> int:
    """Run the cells of a sweep, and print a table with the result of each cell.

    A cell is one run of a sweep, with one value for each swept setting.

    `prepare` is applied to the settings of each cell. The returned exit status is 0 if every cell
    succeeded, 2 if every cell had a usage error, and 1 otherwise.
    """
    from pixel_quorum.runtime import tracking
    from pixel_quorum.runtime.sweep.running import run_sweep

    def check_and_prepare(settings: Mapping[str, Any]) -> dict[str, Any]:
        """Verify that the tracker of one run of the sweep is usable, and prepare its settings."""
        tracking.check_tracker_available(settings)
        return prepare(settings)

    results = run_sweep(study, kind, sweep, check_and_prepare, record_command)
    total = results.total
    if total.computed_images:
        print(total.format_summary())
        first_settings = next(result.cell.settings for result in results.cells if result.outcome)
        with tracking.track_evaluation(first_settings) as log_outcome:
            log_outcome(total)
    if results.cells:
        print(f"\n{results.format_table()}\n\n{total.row_counts}")
    print_failed_rows(total)
    successful_cells = [result.cell for result in results.cells if result.failure is None]
    for out in dict.fromkeys(cell.settings["out"] for cell in successful_cells):
        _print_next_command(out)
    return results.exit_status


def run_curves_sweep(sweep: Sweep) -> int:
    """Compute the curves of every cell of `evaluate -m`, and return the exit status.

    A cell is one run of a sweep, with one value for each swept setting.
    """
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.curves.stored_orders import resolve_stored_orders

    return complete_sweep("evaluate", CURVES, sweep, resolve_stored_orders)


def _print_next_command(out: str) -> None:
    """Print the command that summarises a run directory."""
    print(f"next: pixel-quorum aggregate {quote(f'out={out}')}")


@entry_point("evaluate", EvaluateConfig, sweep=run_curves_sweep, positional_setting="dataset")
def main(settings: dict[str, Any]) -> None:
    """Compute the missing insertion and deletion curves."""
    complete_study("evaluate", settings)


if __name__ == "__main__":
    main()
