"""Run `pixel-quorum <job> key=value ...`, or list the jobs."""

import ast
import importlib
import os
import sys
import textwrap
from collections.abc import Collection, Mapping
from difflib import get_close_matches
from importlib.metadata import version
from pathlib import Path

from pixel_quorum.core.system.terminal import guard_output

HELP = """\
Find the groups of pixels that carry a vision model's decisions, over whole data sets.
  pixel-quorum run 'shards/*.tar' model=resnet50    # compares methods in a table of metrics
  pixel-quorum audit val/ model=resnet50            # finds a model's flaws and shortcuts

Main commands
  quickstart    Compare attribution methods on six example photographs.
  run           Compare attribution methods on WebDataset tars or a folder. Run it again to resume.
  show          Plot the orders, curves and interactions of one image.
  recommend     Find the best attribution method for a model, using as few images as possible.
  undesirable   Find the pixels that lower the probability of a class (F-TC and F-NTC).
  audit         Say how good a model is, where it fails and why, and write a report.
  repair        Remove shortcuts by refitting the last layer, and measure what that costs.
  reevaluate    Check a new checkpoint for regressions against a baseline.

Further commands
  Steps:        check, plan, aggregate, submit
  Results:      compare, export, figures, verify, sync
  Data:         pack, prototypes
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
        similar = " or ".join(get_close_matches(name, jobs, 3, 0.5))
        advice = f"Did you mean {similar}?" if similar else f"Use one of {', '.join(jobs)}."
        print(f"error: {name!r} is not a job. {advice}", file=sys.stderr)
        sys.exit(2)


def complete(jobs: Collection[str]) -> None:
    """Answer a shell's request for tab completion.

    A job completes its own settings, for which it reads the rewritten variable `COMP_LINE`.
    """
    if "query" not in sys.argv[-1]:  # The shell asks for the script that installs the completion.
        _run_job("run")
        return
    *finished_words, last_word = os.environ["COMP_LINE"].split(" ")[1:]
    words = [word for word in finished_words if word]
    if not words:
        print(*jobs)
    elif words[0] in jobs:
        overrides = [word for word in words if "=" in word]
        os.environ["COMP_LINE"] = " ".join(["pixel-quorum", *overrides, last_word])
        _run_job(words[0])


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
