"""Check that the caller's functions give the same results in the caller's process as in a command.

Copies of the functions run, so that the caller's own objects remember nothing of these calls.
"""

import json
import threading
import time
from contextlib import AbstractContextManager, nullcontext, suppress
from pathlib import Path
from typing import Any

from torch import nn

from ..core.components.options import read_options
from ..core.components.user_code.debugging import skip_breakpoints
from ..core.components.user_code.functions import admit_stored_functions, lend_functions
from ..core.storage import Storage
from ..core.storage.trials import Trial, read_trial_image, read_trials
from ..core.system.error_messages import format_one_line
from ..core.system.logged_warnings import collect_warnings
from ..core.system.terminal import announce_if_slow
from ..curves.trial_subjects import build_subjects
from ..errors import UsageError
from ..models.library_patches import confine_patches, list_library_patches
from ..runtime.run.settings import RunOptions
from ..runtime.run.user_code.caller_trials import ANSWER_FILE, SETTINGS_FILE
from ..runtime.run.user_code.examination_sites import describe_trial
from ..runtime.run.user_code.trial_calls import Repetition, TrialCalls
from ..runtime.run.workers.local_pool import choose_local_device
from ..studies.base.work import load_configured_model
from ..studies.base.work.trials import Subject, TrialImage
from .caller_process import borrow_process

CPU_PATIENCE_S = 5.0
"""The longest time that the caller's CPU spends on the trial of a GPU."""
ADVICE = "Apply it inside the function, or pass workers=0."
UNCHECKED_ADVICE = "A function with a code_version is not compared."


def answer_trial_request(folder: str) -> None:
    """Repeat the trials in a command's folder, and write the answer for which it waits."""
    directory, refusal = Storage(folder), "The caller was interrupted."
    try:
        settings = json.loads(Path(folder, SETTINGS_FILE).read_text("utf8"))
        # The command has already printed the warnings about the model.
        with (
            borrow_process({}, reloads=True),
            lend_functions({}),
            skip_breakpoints(),
            collect_warnings("pixel_quorum"),
        ):
            refusal = _explain_difference(settings, directory)
    finally:
        directory.write(directory.path(ANSWER_FILE), refusal.encode())


def _explain_difference(settings: dict[str, Any], directory: Storage) -> str:
    """Return the refusal, if any. This process uses its own GPU if the workers use one."""
    trials = read_trials(directory)
    admit_stored_functions(settings, Storage(settings["out"]))
    if any(trial.environment["device"] != "cpu" for trial in trials.values()):
        with suppress(UsageError, RuntimeError):  # The GPU may be full, or admit only the worker.
            device = choose_local_device(read_options(RunOptions, settings))
            return _compare_on(device, settings, directory)
    try:
        return _compare_on("cpu", settings, directory)
    except (UsageError, RuntimeError) as error:
        return (
            "Your functions cannot be compared with those of the workers, because this process "
            f"cannot run the model: {format_one_line(error)} {UNCHECKED_ADVICE}"
        )


def _compare_on(device: str, settings: dict[str, Any], directory: Storage) -> str:
    """Explain a difference that the hardware cannot cause, or a patch that may cause one."""
    model, trials = load_configured_model(settings, device), read_trials(directory)
    with confine_patches(model.unmerged_module, {}):
        repetitions = {
            subject.setting: _repeat(subject, trials[subject.key], directory)
            for subject in build_subjects(settings, model)
            if subject.key in trials
        }
    cause = "Something that this process has changed, such as a library,"
    if patches := list_library_patches(model.unmerged_module):
        cause = f"The patch of {', '.join(patches)}"
    for setting, repetition in repetitions.items():
        if repetition.error and (repetition.is_certain or patches):
            text = repetition.describe(setting, "between your process and the workers")
            return f"{text} {cause} does not reach them. {ADVICE}"
        if repetition.obstacle and patches:
            return (
                f"{setting}: {cause} does not reach the workers, and it is unknown whether that "
                f"changes the result. {repetition.obstacle} {ADVICE} {UNCHECKED_ADVICE}"
            )
    return ""


def _repeat(subject: Subject, trial: Trial, directory: Storage) -> Repetition:
    content = read_trial_image(directory, trial.image)
    assert content is not None
    on_gpu = subject.model.device.type != "cpu"
    is_slower = not on_gpu and trial.environment["device"] != "cpu"
    with (
        announce_if_slow(describe_trial(subject.setting, "your process", on_gpu=on_gpu)),
        _limit_forward_passes() if is_slower else nullcontext(),
    ):
        return TrialCalls().attempt(subject, TrialImage.decode(content), trial)


def _limit_forward_passes() -> AbstractContextManager:
    """Let every layer that this thread calls raise UsageError once the time is up."""
    thread, deadline = threading.get_ident(), time.monotonic() + CPU_PATIENCE_S

    def check(*_: Any) -> None:
        if threading.get_ident() == thread and time.monotonic() > deadline:
            raise UsageError(f"It takes more than {CPU_PATIENCE_S:g} s without a GPU.")

    return nn.modules.module.register_module_forward_pre_hook(check)
