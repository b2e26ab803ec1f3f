"""Check that the caller's functions give the same results in the caller's process as in a command.

Copies of the functions run, so that the caller's own objects remember nothing of these calls.
"""

import json
from pathlib import Path
from typing import Any

from ..core.components.user_code.debugging import skip_breakpoints
from ..core.components.user_code.functions import admit_stored_functions, lend_functions
from ..core.storage import Storage
from ..core.system.logged_warnings import collect_warnings
from ..curves.trial_subjects import build_subjects
from ..errors import UsageError
from ..models.library_patches import list_library_patches, undo_new_patches
from ..runtime.run.caller_trials import ANSWER_FILE, SETTINGS_FILE
from ..studies.base.work import load_configured_model
from ..studies.base.work.trials import repeat_trials
from .caller_process import borrow_process
from .caller_warnings import warn_caller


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
    except UsageError as error:
        refusal = ""
        warn_caller(f"The results of the workers cannot be compared with this process. {error}")
    finally:
        directory.write(directory.path(ANSWER_FILE), refusal.encode())


def _explain_difference(settings: dict[str, Any], directory: Storage) -> str:
    admit_stored_functions(settings, Storage(settings["out"]))
    model = load_configured_model(settings, "cpu")
    with undo_new_patches(model.unmerged_module):
        difference = next(repeat_trials(directory, build_subjects(settings, model)), None)
    if difference is None:
        return ""
    cause = "Something that this process has changed, such as a library,"
    if patches := list_library_patches(model.unmerged_module):
        cause = f"The patch of {', '.join(patches)}"
    return (
        f"{difference.describe('between your process and the workers')} {cause} does not reach "
        "them. Apply it inside the function, or pass workers=0."
    )
