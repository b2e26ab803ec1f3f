"""List the built-in checks, and load those of plugins."""

from collections.abc import Sequence

from ....core.components import build_component
from ....errors import UsageError
from .base import Check
from .chance import Chance
from .class_recall import ClassRecall
from .failure_groups import FailureGroups
from .giveaways import Giveaways
from .label_errors import LabelErrors
from .leaks import TrainingLeaks
from .setup import Setup
from .shortcuts import Backgrounds, Edge, Marks, OtherShortcuts
from .subjects import Subjects
from .threshold import Threshold

CHECKS: tuple[Check, ...] = (
    Setup(),
    TrainingLeaks(),
    Subjects(),
    Giveaways(),
    LabelErrors(),
    Chance(),
    Threshold(),
    ClassRecall(),
    FailureGroups(),
    Backgrounds(),
    Marks(),
    Edge(),
    OtherShortcuts(),
)


def build_checks(import_paths: Sequence[str], plugins: Sequence[str]) -> list[Check]:
    """Return the built-in checks, followed by those that the setting `checks` names."""
    checks = list(CHECKS)
    for path in import_paths:
        check = build_component({"_target_": path}, "checks", plugins)
        if (
            not isinstance(check, Check)
            or not hasattr(check, "name")
            or not hasattr(check, "title")
        ):
            raise UsageError(f"checks: {path} must be a subclass of Check with a name and a title.")
        if any(check.name == other.name for other in checks):
            raise UsageError(f"checks: Another check has the name {check.name}. Rename {path}.")
        checks.append(check)
    return checks
