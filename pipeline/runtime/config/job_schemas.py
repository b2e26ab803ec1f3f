"""The complete settings of the commands that other commands or the library build on."""

from dataclasses import dataclass, field
from typing import Any

from omegaconf import MISSING

from ...core.components.limits import (
    QUANTITIES,
    ROW_CHOICES,
    Limit,
    above,
    at_least,
    between,
    inside,
    one_of,
    setting,
)
from .schema import (
    DIRECTORY,
    LABEL_CHECK_MODE,
    WRITABLE_DIRECTORY,
    ClusterConfig,
    EngineConfig,
    LockConfig,
    TrackingConfig,
    UntilConfig,
    register_schema,
)

AUTO = "auto"
FRACTION_OR_AUTO = Limit(
    f"{AUTO}, or a number between 0 and 1",
    lambda value: value == AUTO or (isinstance(value, float) and 0 < value < 1),
)
POSITIVE_OR_AUTO = Limit(
    f"{AUTO}, or a number above 0",
    lambda value: value == AUTO or (isinstance(value, int | float) and value > 0),
)


@dataclass(frozen=True)
class MetricMasksConfig:
    """How the metrics find and read masks. Their presets refer to these settings."""

    member: str | None = None
    folder: str | None = None
    object: Any = None
    ignore: Any = None


@dataclass(frozen=True)
class CurvesConfig:
    """The settings of all commands that compute curves. conf/run.yaml explains them."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    dataset: Any = MISSING
    model: Any = MISSING
    answer: Any = None
    players: Any = MISSING
    masking: Any = MISSING
    metrics: Any = MISSING  # Files give a list, which becomes a mapping.
    methods: dict[str, Any] = field(default_factory=dict)
    curve_points: int | None = setting(None, at_least(1))
    masks: MetricMasksConfig = field(default_factory=MetricMasksConfig)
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


@dataclass(frozen=True)
class RunConfig(CurvesConfig):
    """The settings of `run`."""

    curve_maskings: Any = MISSING
    report: bool = True
    display_names: dict[str, Any] = field(default_factory=dict)


# conf/run.yaml names this schema, also where the file of another command includes it.
register_schema("run", RunConfig, group="schema")


@dataclass(frozen=True)
class TableConfig:
    """The layout of a user's table. conf/aggregate.yaml explains each setting."""

    name: str | None = None
    rows: list[str] = field(default_factory=lambda: ["method"])
    columns: list[str] = field(default_factory=lambda: ["metric", "objective"])
    select: dict[str, Any] = field(default_factory=dict)
    names: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class AggregateConfig:
    """The settings of `pixel-quorum aggregate`. conf/aggregate.yaml explains each of them."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    subset: str = "all"
    label_check: str = setting("stop", LABEL_CHECK_MODE)
    quantity: str = setting("value", one_of(*QUANTITIES))
    against: str | None = None
    margin: float = setting(0.0, at_least(0))
    cluster: str | None = None
    by: str | None = None
    grid: int = setting(101, at_least(2))
    resamples: int = setting(2000, at_least(1))
    confidence: float = setting(0.95, inside(0, 1))
    seed: int = setting(0, at_least(0))
    gallery: int = setting(24, at_least(0))
    tracking: TrackingConfig = field(default_factory=TrackingConfig)
    plugins: list[str] = field(default_factory=list)
    rows: str = setting("current", one_of(*ROW_CHOICES))
    shards: Any = None
    display_names: dict[str, Any] = field(default_factory=dict)
    table: TableConfig = field(default_factory=TableConfig)
    join: list[str] = field(default_factory=list)
    lock: LockConfig = field(default_factory=LockConfig)


@dataclass(frozen=True)
class ToleranceConfig:
    """The tolerated mean deterioration of each quantity. `conf/reevaluate.yaml` explains them."""

    auc: float | str | None = setting(AUTO, POSITIVE_OR_AUTO)
    metrics: dict[str, Any] = field(default_factory=dict)
    orders: float | str | None = setting(AUTO, POSITIVE_OR_AUTO)
    flips: float | str | None = setting(AUTO, FRACTION_OR_AUTO)
    moved: float | str | None = setting(AUTO, POSITIVE_OR_AUTO)
    shortcuts: float | None = setting(0.03, above(0))
    accuracy: float | None = setting(0.02, inside(0, 1))
    group_accuracy: float | None = setting(0.1, inside(0, 1))


@dataclass(frozen=True)
class BoxesConfig:
    """Where to find the bounding boxes of a sample's object.

    Attributes:
        field: The field of the sample's JSON that holds the boxes, or None to ignore boxes.
        form: "xyxy" for (left, top, right, bottom), or "xywh" for (left, top, width, height).
    """

    field: str | None = "boxes"
    form: str = setting("xyxy", one_of("xyxy", "xywh"))


@dataclass(frozen=True)
class MovedDatasetConfig:
    """The new locations of the files that describe a baseline's images."""

    boxes: Any = None
    class_names: str | None = None
    image_root: str | None = None


@dataclass(frozen=True)
class MovedMasksConfig:
    """The new location of a baseline's masks."""

    folder: str | None = None


@dataclass(frozen=True)
class PromotionConfig:
    """This limit applies only with `promote=true`. A regression check only reads `baselines`."""

    baselines: str = setting(MISSING, WRITABLE_DIRECTORY)


@dataclass(frozen=True)
class ReevaluateConfig:
    """The settings of `pixel-quorum reevaluate`. `conf/reevaluate.yaml` explains each field."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    baseline: str = MISSING
    baselines: str = setting("baselines", DIRECTORY)
    promote: bool = False
    accept: str = setting("pass", one_of("pass", "inconclusive", "regression"))
    where: dict[str, Any] = field(default_factory=dict)
    model: dict[str, Any] = field(default_factory=dict)
    threshold: float | None = setting(None, inside(0, 1))
    shards: Any = None
    dataset: MovedDatasetConfig = field(default_factory=MovedDatasetConfig)
    masks: MovedMasksConfig = field(default_factory=MovedMasksConfig)
    tolerance: ToleranceConfig = field(default_factory=ToleranceConfig)
    boxes: BoxesConfig = field(default_factory=BoxesConfig)
    max_age_days: float | None = setting(None, above(0))
    stop_early: bool = True
    strict: bool = True
    confidence: float = setting(0.95, inside(0, 1))
    power: float = setting(0.8, inside(0, 1))
    top: float = setting(0.1, between(0, 1))
    gallery: int = setting(12, at_least(0))
    history: str = MISSING
    label_check: str = setting("stop", LABEL_CHECK_MODE)
    retry: str = setting("none", one_of("none", "failed"))
    max_failed: float = setting(0.05, between(0, 1))
    cluster: ClusterConfig = field(default_factory=ClusterConfig)
    lock: LockConfig = field(default_factory=LockConfig)
    tracking: TrackingConfig = field(default_factory=TrackingConfig)
    plugins: list[str] = field(default_factory=list)
