"""Name the run directories of the tasks of a job array, which lie inside the job's directory."""

import re

from .files import Storage

TASKS_FOLDER = "tasks"


def locate_task_directory(out: str, array_name: str, task: int, n_tasks: int) -> str:
    """Return the run directory of one task of an array."""
    return Storage(out).location(TASKS_FOLDER, array_name, f"{task}-of-{n_tasks}")


def is_task_directory(location: str) -> bool:
    """Check whether a location is the run directory of a task of some array."""
    return re.search(rf"/{TASKS_FOLDER}/[^/]+/\d+-of-\d+/?$", location) is not None
