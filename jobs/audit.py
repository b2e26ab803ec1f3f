"""Say how good a model is, where it fails and why, and show the evidence of each prediction.

A first answer with the accuracy is printed as soon as every image is classified. The verdict gives
the accuracy, the groups of images on which the model fails, and the shortcuts behind its mistakes.
It is printed, and written to the report and to <out>/report/verdict.json. Without boxes, a detector
locates each object from its class name. With -m, several checkpoints are audited and compared.
With require.<metric>=<minimum>, the exit status is 3 if the model misses a requirement or is
blocked, and 4 if the images cannot tell. findings.budget limits the forward passes of the tests of
shortcuts, and the verdict says which tests it has not covered.

Of a dataset with splits, the held-out images are judged. The training split, or train=<path>, is
searched for copies of them and for their subjects, which dataset.identity names.

Instead of a model, a table with each image's predicted class or scores will do. The verdict then
lists the shortcuts as not tested, and there is no evidence.

The evidence of single images follows, beginning with the misclassified ones. It is a small set of
patches that alone gives the predicted class, and is tested under another fill and against a wrong
class. A trial on a few images chooses the fill first. After Ctrl-C, the report covers the finished
images, and the same command continues the audit. There is one row for each image in <out>/audit.
evidence.images limits their number, and with evidence.enabled=false, the command ends after the
verdict.

    pixel-quorum audit photos/ model=resnet50
    pixel-quorum audit photos/ model=google/vit-base-patch16-224 dataset.limit=100
    pixel-quorum audit photos/ model=resnet18 model.weights=mine.pth model.preprocessing=release
    pixel-quorum audit -m photos/ model=resnet18 model.weights=a.pth,b.pth \\
        model.preprocessing=release evidence.enabled=false
    pixel-quorum audit photos/ model=resnet18 require.classes.recall=0.8 'require.checks=[leaks]'
    pixel-quorum audit val.csv train=train.csv model=mine.onnx dataset.identity=patient
    pixel-quorum audit val.csv train=train.csv model=predictions.csv
    pixel-quorum audit photos/ model=resnet18 'findings.phrases.n042=sea bird'
    pixel-quorum audit photos/ model=resnet50 findings.enabled=false tracking=online
"""

import sys
from dataclasses import dataclass, field
from typing import Any

from omegaconf import MISSING

from pixel_quorum.audits.findings.options import AUTO_BUDGET, BUDGET, FindingsOptions
from pixel_quorum.core.components.limits import at_least, between, inside, one_of, setting, up_to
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
class EvidenceConfig:
    """The definition of evidence, and its control. conf/audit.yaml describes each setting."""

    share: float | None = setting(None, between(0, 1))
    log_odds_share: float = setting(0.5, between(0, 1))
    max_size: float = setting(0.5, up_to(1))
    heatmap: bool = True
    controls: float = setting(0.1, between(0, 1))
    seed: int = setting(0, at_least(0))
    enabled: bool = True
    images: int | None = setting(None, at_least(1))


@dataclass(frozen=True)
class AuditFindingsConfig(FindingsOptions):
    """The search for error slices and shortcuts. conf/audit.yaml describes it."""

    enabled: bool = True
    budget: int | str = setting(AUTO_BUDGET, BUDGET)


@dataclass(frozen=True)
class AuditEngineConfig(EngineConfig):
    """The engine of an audit, whose search for evidence may use a fast copy of the model."""

    ranking: str | None = setting("auto", one_of("auto", "fp32", "int8", "bf16", "fp16"))


@dataclass(frozen=True)
class AuditConfig:
    """The settings of this job. conf/audit.yaml describes them."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    dataset: Any = MISSING
    model: Any = MISSING
    players: Any = MISSING
    masking: Any = None
    second_masking: Any = None
    train: str | None = None
    threshold: float | None = setting(None, inside(0, 1))
    require: dict[str, Any] = field(default_factory=dict)
    checks: list[str] = field(default_factory=list)
    evidence: EvidenceConfig = field(default_factory=EvidenceConfig)
    findings: AuditFindingsConfig = field(default_factory=AuditFindingsConfig)
    engine: AuditEngineConfig = field(default_factory=AuditEngineConfig)
    cluster: ClusterConfig = field(default_factory=ClusterConfig)
    label_check: str = setting("stop", LABEL_CHECK_MODE)
    retry: str = setting("none", one_of("none", "failed"))
    max_failed: float = setting(0.05, between(0, 1))
    lock: LockConfig = field(default_factory=LockConfig)
    tracking: TrackingConfig = field(default_factory=TrackingConfig)
    plugins: list[str] = field(default_factory=list)


def run_sweep(sweep: Sweep) -> int:
    """Audit each cell in turn. If the cells differ only in their model, say which one to ship."""
    from pixel_quorum.audits.sweep import sweep_audits

    return sweep_audits(sweep)


@entry_point("audit", AuditConfig, sweep=run_sweep, positional_setting="dataset")
def main(settings: dict[str, Any]) -> None:
    """Audit one model. With requirements, the exit status is 3 or 4 unless it can be shipped."""
    from pixel_quorum.audits.run import audit_model, get_exit_status

    if status := get_exit_status(settings, audit_model(settings)):
        sys.exit(status)


if __name__ == "__main__":
    main()
