"""Keep what the user's code has returned for one real image.

<out>/code/trials.json           the latest trial of each function and network, by its key
<out>/code/earlier-trials.json   the trials that they have replaced, after an edit or on other hosts
<out>/code/trials/<image>.pt     the input of some trials
"""

import json
import math
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Literal

from ..components.user_code.snapshot_files import CODE_FOLDER
from .files import Storage

RECORD = f"{CODE_FOLDER}/trials.json"
EARLIER_RECORD = f"{CODE_FOLDER}/earlier-trials.json"
TOLERANCE = 1e-3
"""The relative distance up to which two results count as equal."""
MAX_MACHINE_ERROR = 0.1
"""Another machine or thread count rounds differently, which can switch some ReLUs of a gradient."""


@dataclass(frozen=True, kw_only=True)
class Trial:
    """One result of some code.

    Attributes:
        revision: It stays the same for as long as later commands reproduce the result.
        image: The name of the stored input.
        values: A sketch of the result, whose distances approximate those between whole results.
            It is empty for a network that has failed on all tried images.
        environment: The device, and the versions of the libraries that compute on it.
        threads: A repetition uses as many, so that it rounds in the same way.
        is_repeatable: False if a second call has given another result.
        ignores_model: Whether a function runs a network of its own, whatever its `model` is.
        is_checked: Whether the code has passed the tests of its results, under any settings.
        source: The hash of a network's source code, or "" if it is unknown.
    """

    revision: str
    image: str
    values: list[float]
    environment: dict[str, str]
    threads: int
    is_repeatable: bool = True
    ignores_model: bool = False
    is_checked: bool = False
    source: str = ""


def compare_trials(
    first: Trial, second: Trial
) -> Literal["same", "different", "doubtful", "unknown"]:
    """Judge whether two trials with one key show the same code, without running it.

    A difference is `doubtful` if the machines may have caused it. Nothing is known from trials of
    different images, or of code that gives another result in each call.
    """
    if first.source and second.source and first.source != second.source:
        return "different"
    if first.revision == second.revision:
        return "same"
    if first.image != second.image or not (first.is_repeatable and second.is_repeatable):
        return "unknown"
    if len(first.values) != len(second.values):
        return "different"
    error = math.dist(first.values, second.values) / max(math.hypot(*first.values), 1e-30)
    if error <= TOLERANCE:
        return "same"
    if first.environment.get("processor") != second.environment.get("processor"):
        return "doubtful"  # Another device also draws other random numbers.
    is_alike = (first.threads, first.environment) == (second.threads, second.environment)
    return "different" if is_alike or error > MAX_MACHINE_ERROR else "doubtful"


def read_trials(directory: Storage) -> dict[str, Trial]:
    """Return the trials by their keys."""
    return {
        key: Trial(**trial) for key, trial in directory.read_optional_json(RECORD, dict).items()
    }


def read_earlier_trials(directory: Storage) -> dict[str, list[Trial]]:
    """Return the replaced trials of each key, the latest first."""
    stored = directory.read_optional_json(EARLIER_RECORD, dict)
    return {key: [Trial(**trial) for trial in trials] for key, trials in stored.items()}


def read_trial_image(directory: Storage, image: str) -> bytes | None:
    """Return a stored input, or None if it has been deleted."""
    path = directory.path(CODE_FOLDER, "trials", f"{image}.pt")
    try:
        return directory.read_with_retries(path)
    except FileNotFoundError:
        return None


def save_trials(
    directory: Storage, trials: Mapping[str, Trial], images: Mapping[str, bytes]
) -> None:
    """Add trials to the record, with those of their inputs that the directory lacks."""
    stored_files, stored = directory.list_names(CODE_FOLDER, "trials"), read_trials(directory)
    files = {
        f"{CODE_FOLDER}/trials/{trial.image}.pt": images[trial.image]
        for trial in trials.values()
        if f"{trial.image}.pt" not in stored_files and trial.image in images
    }
    if replaced := {key: old for key, old in stored.items() if trials.get(key, old) != old}:
        earlier = read_earlier_trials(directory)
        for key, old in replaced.items():
            earlier[key] = [old, *(trial for trial in earlier.get(key, ()) if trial != old)]
        files[EARLIER_RECORD] = json.dumps(earlier, default=asdict).encode()
    if (record := {**stored, **trials}) != stored:
        files[RECORD] = json.dumps(record, default=asdict).encode()
    for name, content in files.items():
        directory.write_with_retries(directory.path(name), content)


def copy_trials(source: Storage, destination: Storage) -> None:
    """Copy the record and its inputs."""
    trials = read_trials(source)
    images = {name: read_trial_image(source, name) for name in {x.image for x in trials.values()}}
    save_trials(destination, trials, {name: file for name, file in images.items() if file})
