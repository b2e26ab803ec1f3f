"""Build the work of the trial from the settings of an audit."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, ClassVar

from ...core.storage import RowKind
from ...models import Model
from ..evidence import build as audit_build
from ..evidence.work import AuditWork
from .rows import FILL_TRIAL


@dataclass(frozen=True, kw_only=True)
class FillTrialWork(AuditWork):
    """The search for evidence and its controls, without the removal set."""

    kind: ClassVar[RowKind] = FILL_TRIAL
    finds_removal: ClassVar[bool] = False


def build(
    settings: Mapping[str, Any], device: str = "cpu", model: Model | None = None
) -> AuditWork:
    """Build the work for the fill that the settings name."""
    return audit_build.build(settings, device, model, FillTrialWork)


build_checks = audit_build.build_checks
build_costs = audit_build.build_costs
