"""Check that the user's methods and metrics still return what they did for the baseline.

Otherwise, a night would blame the checkpoint for a change of a file that a function reads.
"""

from collections.abc import Sequence

from ..core.components.user_code.debugging import skip_breakpoints
from ..core.storage.trials import read_trials
from ..curves.rows import CURVES
from ..curves.trial_subjects import build_subjects
from ..errors import UsageError
from ..studies.base.work import load_configured_model
from ..studies.base.work.trials import repeat_trials
from .baseline_settings import list_baseline_evaluations
from .baselines import Baseline


def check_baseline_code(baseline: Baseline, plugins: Sequence[str]) -> list[str]:
    """Repeat the baseline's trials with its own checkpoint. Return notes, or raise UsageError."""
    run = baseline.open_rows(CURVES)
    if not (trials := read_trials(run)):
        return []
    evaluations = list_baseline_evaluations(baseline, run, plugins)
    try:
        model = load_configured_model(evaluations[0], "cpu")
    except UsageError:
        model = None
    if model is None or not model.weights_hash.startswith(baseline.weights):
        return [
            "The baseline's checkpoint is no longer at its path, so it is unknown whether your "
            "code still gives the baseline's results."
        ]
    subjects = {
        subject.key: subject
        for settings in evaluations
        for subject in build_subjects(settings, model)
        if subject.key in trials and not subject.has_declared_version
    }
    with skip_breakpoints():
        differences = list(repeat_trials(run, subjects.values()))
    if any(difference.subject.role == "network" for difference in differences):
        # A new architecture is what a night is meant to test, and it changes all other trials.
        return ["warning: The network's code has changed since the baseline was computed."]
    notes = []
    for difference in differences:
        text = difference.describe("from the baseline's, even with the baseline's checkpoint")
        if difference.is_certain:
            raise UsageError(
                f"{text} A file or a library that it uses has changed. Restore that, or repeat the "
                "baseline's command and promote it again."
            )
        notes.append(f"warning: {text} Another device or version of PyTorch may be the cause.")
    return notes
