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
from pipeline.config import entry_point, record
from pipeline.config.schema import (
    DIRECTORY,
    ClusterConfig,
    EngineConfig,
    LockConfig,
    TrackingConfig,
    UntilConfig,
)
from pipeline.sweep import Sweep

if TYPE_CHECKING:
    from pipeline.run.outcome import Outcome
    from pipeline.run.session import First
    from pipeline.run.worklist import Worklist
    from pipeline.storage import RowKind
    from pipeline.sweep.running import Prepare

AGAIN = "retry=failed computes them again"


@dataclass
class EvaluateConfig:
    """Settings: see conf/evaluate.yaml."""

    out: str = setting(MISSING, DIRECTORY)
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


def complete(study: str, settings: dict[str, Any]) -> "Outcome":
    """Compute a study's rows that are missing, say what was done, and return it.

    Raises RunError where too many of them failed.
    """
    outcome = computed(study, settings)
    conclude(outcome)
    place = quote(f"out={settings['out']}")
    print(f"next: pixel-quorum aggregate {place}")
    return outcome


def computed(
    study: str,
    settings: dict[str, Any],
    look: "Callable[[Worklist], None] | None" = None,
    first: "First | None" = None,
) -> "Outcome":
    """Compute what is missing, and tell trackers. `look`, `first`: see `run.session.run`."""
    from pipeline import tracking
    from pipeline.run.session import run

    if settings.get("orders"):
        from pipeline.evaluation.stored_orders import located

        settings = located(settings)
    with tracking.evaluation(settings) as tell:
        outcome = run(study, settings, record=record, look=look, first=first)
        if outcome.computed:
            print(outcome.text())
        elif outcome.remarks:
            print(*outcome.remarks, sep="\n")
        tell(outcome)
    return outcome


def conclude(outcome: "Outcome") -> None:
    """Say how many rows are there and how many of them failed, whichever run made them.

    Raises RunError where rows are missing or too many failed.
    """
    print(outcome.counted)
    if outcome.trouble is not None:
        raise outcome.trouble
    if outcome.counted.failures:
        print(f"{outcome.failed}; {AGAIN}")


def complete_all(study: str, kind: "RowKind", sweep: Sweep, prepare: "Prepare") -> int:
    """Complete the cells of a sweep and say what has become of each; an exit status."""
    from pipeline import tracking
    from pipeline.sweep import running

    def checked(settings: Mapping[str, Any]) -> dict[str, Any]:
        tracking.check(settings)
        return prepare(settings)

    swept = running.run(study, kind, sweep, checked, record)
    total, done = swept.total, [one for one in swept.ended if one.trouble is None]
    if total.computed:
        print(total.text())
        first = next(one.cell.settings for one in swept.ended if one.outcome)
        with tracking.evaluation(first) as tell:
            tell(total)
    if swept.ended:
        print(f"\n{swept.table()}\n\n{total.counted}")
    if total.failed:
        print(f"{total.failed}; {AGAIN}")
    for out in dict.fromkeys(one.cell.settings["out"] for one in done):
        print(f"next: pixel-quorum aggregate {quote(f'out={out}')}")
    return swept.status


def sweep(found: Sweep) -> int:
    """Rows of curves, of many cells."""
    from pipeline.evaluation.rows import CURVES
    from pipeline.evaluation.stored_orders import located

    return complete_all("curves", CURVES, found, located)


@entry_point("evaluate", EvaluateConfig, sweep=sweep, places="dataset")
def main(settings: dict[str, Any]) -> None:
    """Rows of curves."""
    complete("curves", settings)


if __name__ == "__main__":
    main()
