"""Hold a checkpoint against a baseline, on the baseline's images: pass, regression or inconclusive.

    pixel-quorum evaluate dataset=... model.label=v1 out=runs/v1
    pixel-quorum reevaluate promote=true baseline=main out=runs/v1
    pixel-quorum reevaluate baseline=main out=runs/nightly model.weights=new.pth model.label=v2

The last command is for every night: it computes what is missing in `out` with the baseline's own
settings and compares image by image. Exit status 0 pass (or not decided), 3 regression, 4 not
decided and strict=true. docs/comparing.md explains it.
"""

import sys
from dataclasses import MISSING as NONE
from dataclasses import asdict, dataclass, field, fields, is_dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from omegaconf import MISSING

from jobs.evaluate import EvaluateConfig, complete_study
from pipeline.components import limits
from pipeline.components.limits import above, at_least, between, inside, one_of, setting
from pipeline.config import entry_point
from pipeline.config.schema import WRITABLE_DIRECTORY, ClusterConfig, LockConfig, TrackingConfig

if TYPE_CHECKING:
    from pipeline.reevaluation.baselines import Baseline

EXIT = {"pass": 0, "regression": 3, "inconclusive": 0}
UNDECIDED = 4
"""Exit status where nothing is decided and strict=true."""


@dataclass
class ToleranceConfig:
    """How much worse each may be, on average over images; null: not looked at."""

    auc: float | None = setting(0.02, above(0))
    orders: float | None = setting(0.2, above(0))
    flips: float | None = setting(0.05, inside(0, 1))
    moved: float | None = setting(0.05, above(0))


@dataclass
class BoxesConfig:
    """Where samples say in which boxes their object lies."""

    field: str | None = "boxes"
    form: str = setting("xyxy", one_of("xyxy", "xywh"))


@dataclass
class ReevaluateConfig:
    """Settings: see conf/reevaluate.yaml."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    baseline: str = MISSING
    baselines: str = setting("baselines", WRITABLE_DIRECTORY)
    promote: bool = False
    where: dict[str, Any] = field(default_factory=dict)
    model: dict[str, Any] = field(default_factory=dict)
    shards: Any = None
    tolerance: ToleranceConfig = field(default_factory=ToleranceConfig)
    boxes: BoxesConfig = field(default_factory=BoxesConfig)
    strict: bool = False
    confidence: float = setting(0.95, inside(0, 1))
    power: float = setting(0.8, inside(0, 1))
    resamples: int = setting(2000, at_least(1))
    seed: int = setting(0, at_least(0))
    top: float = setting(0.1, between(0, 1))
    gallery: int = setting(12, at_least(0))
    history: str = MISSING
    retry: str = setting("none", one_of("none", "failed"))
    max_failed: float = setting(0.05, between(0, 1))
    cluster: ClusterConfig = field(default_factory=ClusterConfig)
    lock: LockConfig = field(default_factory=LockConfig)
    tracking: TrackingConfig = field(default_factory=TrackingConfig)
    plugins: list[str] = field(default_factory=list)


@entry_point("reevaluate", ReevaluateConfig)
def main(settings: dict[str, Any]) -> None:
    """Promote, or evaluate and decide."""
    if settings["promote"]:
        promote_baseline(settings)
        return
    from pipeline import tracking
    from pipeline.evaluation.report.image_figure import build_panels
    from pipeline.evaluation.rows import CURVES
    from pipeline.evaluation.stored_orders import resolve_stored_orders
    from pipeline.reevaluation import baselines, nightly

    tracking.check_tracker_available(settings)
    base = baselines.load_baseline(
        settings["baselines"], settings["baseline"], CURVES, settings["where"]
    )
    asked = build_evaluation_settings(settings, base)
    prints = complete_study("curves", resolve_stored_orders(asked)).fingerprints
    night, new = nightly.compare_with_baseline(settings, base, dict(prints), CURVES, build_panels)
    if new:
        tracking.log_verdict(settings, night.to_dict(), night.format_summary())
    print("\n".join([night.build_table().to_text(), *night.notes, *night.format_summary()]))
    print(f"report: {settings['out'].rstrip('/')}/report/reevaluation.html")
    strict = settings["strict"] and night.verdict == "inconclusive"
    sys.exit(UNDECIDED if strict else EXIT[night.verdict])


def promote_baseline(settings: dict[str, Any]) -> None:
    """Point the baseline's name at what `out` holds: its last checkpoint, or what `where` says."""
    from pipeline.evaluation.rows import CURVES
    from pipeline.reevaluation import baselines, nightly
    from pipeline.storage import RunDir

    run = RunDir(settings["out"], CURVES)
    where = settings["where"] or nightly.select_latest_checkpoint(run)
    one = baselines.build_baseline(run, where, settings["baseline"])
    baselines.load_baseline_settings(one, CURVES, settings["plugins"])  # it can be done again
    place = str(Path(run.out).resolve()) if run.is_local and "://" not in run.out else run.out
    path = baselines.write_pointer(settings["baselines"], one, place)
    print(f"{path}: {one.name} is {one.model} ({one.weights}) in {place}, {one.images} images")


def build_evaluation_settings(settings: dict[str, Any], base: "Baseline") -> dict[str, Any]:
    """The baseline's settings with another model or place, on its images: as jobs.evaluate takes
    them."""
    from pipeline.evaluation.rows import CURVES
    from pipeline.reevaluation import baselines
    from pipeline.storage import Storage

    config = baselines.load_baseline_settings(base, CURVES, settings["plugins"])
    asked = {f.name: _default(f) for f in fields(EvaluateConfig)} | config
    asked |= {name: settings[name] for name in ("out", "cluster", "lock", "tracking", "retry")}
    asked["max_failed"] = settings["max_failed"]
    given = {name: value for name, value in settings["model"].items() if value is not None}
    if "weights" in given and "label" in asked["model"]:
        given = {"label": None} | given  # the baseline's label would be a false name
    asked["model"] = dict(asked["model"]) | given
    run = Storage(settings["out"])
    run.write(run.path("pinned.txt"), baselines.format_image_list(base, CURVES).encode())
    chosen = {"keys": f"{settings['out'].rstrip('/')}/pinned.txt", "limit": None, "seed": None}
    if settings["shards"]:
        chosen["path" if "path" in asked["dataset"] else "shards"] = settings["shards"]
    asked["dataset"] = dict(asked["dataset"]) | chosen
    limits.check_limits(asked, schema=EvaluateConfig)
    return asked


def _default(one: Any) -> Any:
    """Of a setting that a baseline's release did not have."""
    value = one.default if one.default is not NONE else one.default_factory()
    return asdict(value) if is_dataclass(value) and not isinstance(value, type) else value


if __name__ == "__main__":
    main()
