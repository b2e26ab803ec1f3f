"""Run one job of an array that `submit` has sent to Slurm.

python -m pixel_quorum.jobs._array <part> <number of tasks> <ID> <job> key=value ...

The part is the index of a task, or `join` for the last job. The ID covers the settings and the
code at the time of the submission. The rest is the user's own command.
"""

import importlib
import sys
from dataclasses import replace
from functools import partial

from pixel_quorum.curves.array_tasks import TaskArray
from pixel_quorum.runtime.config.command import Command


def main() -> None:
    """Run the part that the command line names."""
    part, n_tasks, id, name, *arguments = sys.argv[1:]
    sys.argv[1:] = arguments
    build_command(part, int(n_tasks), id, name)()


def build_command(part: str, n_tasks: int, id: str, name: str) -> Command:
    """Return a command that reads its arguments as the job `name` does, but does only one part."""
    module = importlib.import_module(f"{__package__}.{name}")
    command = module.main
    array = TaskArray(
        name=id,
        n_tasks=n_tasks,
        list_optional_methods=getattr(module, "list_optional_methods", list),
    )
    if part == "join":
        job = partial(array.finish_run, command.job)
        sweep = partial(array.finish_sweep, command.sweep)
    else:
        job = partial(array.compute_slice, int(part))
        sweep = partial(array.compute_sweep_slice, int(part))
    return replace(command, job=job, sweep=sweep)


if __name__ == "__main__":
    main()
