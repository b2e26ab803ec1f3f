"""Run `pixel-quorum <job> key=value ...`, which is the same as `python -m jobs.<job> ...`."""

import ast
import importlib
import os
import sys
import textwrap
from collections.abc import Collection, Mapping
from difflib import get_close_matches
from importlib.metadata import version
from pathlib import Path

from pixel_quorum.system.terminal import guard_output

HELP = """\
Find the pixels that carry an image model's decisions, and the method that finds them best.

  pixel-quorum audit photos/ model=resnet50

Main commands
  audit         Say how good a model is, where it fails and why, and write a report.
  run           Compare attribution methods on a model, with whole curves. Run it again to resume.
  findings      Look for shortcuts that the model relies on, and test each on other images.
  repair        Remove shortcuts by refitting the last layer, and measure what that costs.
  recommend     Find the best attribution method for a model, using as few images as possible.
  compare       Compare two runs. reevaluate checks a new checkpoint against a baseline.
  show          Plot one image's results. export writes all heatmaps, and figures plots curves.
  quickstart    Audit a small example model that has learnt a shortcut.
Single steps    check, plan, evaluate, aggregate, decide
Managing runs   verify, compact, select, sync, submit
Data, models    pack, demo, prototypes, evidential
Papers          fig5, setsum, undesirable, answers

`pixel-quorum <job> --help` explains a job. --help-all describes all jobs. See also --version."""


def main() -> None:
    """Run the job that the first argument names, or list the available jobs.

    If the first argument is not a job or a known flag, the process exits with status 2.
    """
    guard_output()
    jobs = {path.stem: path for path in sorted(Path(__file__).parent.glob("[!_]*.py"))}
    name = sys.argv[1] if len(sys.argv) > 1 else "--help"
    if name in ("--help", "-h"):
        print(HELP)
    elif name == "--help-all":
        _print_job_summaries(jobs)
    elif name == "--version":
        print(f"pixel-quorum {version('pixel-quorum')}")
    elif name in ("-sc", "--shell-completion"):
        complete(jobs)
    elif name in jobs:
        del sys.argv[1]
        _run_job(name)
    else:
        choices = get_close_matches(name, jobs, 3, 0.5) or jobs
        print(f"error: {name!r} is not a job. Use one of {', '.join(choices)}.", file=sys.stderr)
        sys.exit(2)


def complete(jobs: Collection[str]) -> None:
    """Answer a shell's request for tab completion.

    Hydra completes only settings, so the names of jobs are completed here.

    The completions are printed. To pass a request on to Hydra, the environment variable `COMP_LINE`
    is rewritten.

    Args:
        jobs: The names of all jobs.
    """
    if "query" not in sys.argv[-1]:  # The shell asks for the script that installs the completion.
        _run_job("run")
        return
    name, *words = os.environ["COMP_LINE"].split(" ")[1:]
    if not words:
        print(*jobs)
    elif name in jobs:
        overrides = [word for word in words[:-1] if "=" in word]
        os.environ["COMP_LINE"] = " ".join(["pixel-quorum", *overrides, words[-1]])
        _run_job(name)


def _run_job(name: str) -> None:
    """Import a job's module and run its command with the arguments in `sys.argv`.

    The command may end the process with its exit status.
    """
    importlib.import_module(f"{__package__}.{name}").main()


def _print_job_summaries(jobs: Mapping[str, Path]) -> None:
    """Print the first paragraph of each job's docstring, without importing the jobs."""
    for name, path in jobs.items():
        docstring = ast.get_docstring(ast.parse(path.read_bytes())) or ""
        summary = " ".join(docstring.partition("\n\n")[0].split())
        print(textwrap.fill(f"{name:12}{summary}", 100, subsequent_indent=" " * 12))


if __name__ == "__main__":
    main()
