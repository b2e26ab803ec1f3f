"""`pixel-quorum <job> key=value ...`, the same as `python -m jobs.<job> key=value ...`."""

import ast
import importlib
import os
import sys
import textwrap
from collections.abc import Collection
from difflib import get_close_matches
from pathlib import Path

from pipeline.system.failures import guard_output

HELP = """\
Which pixels carry an image model's decision, and which method finds them best?

  pixel-quorum run photos/ model=resnet50

what you want
  run           photographs and a model in, a report out; the same command again goes on
  findings      what the model relies on that it should not, each tested on other photographs
  recommend     which method to use for a model, from as few photographs as it takes
  compare       two runs beside each other; reevaluate: a new checkpoint against a baseline
  show          one photograph as a picture; export: all heat maps; figures: curves for a paper
  quickstart    an example with eight photographs
step by step    check, plan, evaluate, aggregate, decide
runs            verify, compact, select, sync, submit
data, models    pack, demo, prototypes, evidential
papers          fig5, setsum, undesirable, answers

--help after a job explains it; --help-all says a line of each; --version"""


def main() -> None:
    """Run the job that the first argument names, or say what there is."""
    guard_output()
    jobs = {p.stem: p for p in sorted(Path(__file__).parent.glob("[!_]*.py"))}
    name = sys.argv[1] if len(sys.argv) > 1 else "--help"
    if name in ("--help", "-h"):
        print(HELP)
    elif name == "--help-all":
        for job, path in jobs.items():
            doc = ast.get_docstring(ast.parse(path.read_bytes())) or ""
            said = " ".join(doc.partition("\n\n")[0].split())
            print(textwrap.fill(f"{job:12}{said}", 100, subsequent_indent=" " * 12))
    elif name == "--version":
        import pipeline

        print(f"pixel-quorum {pipeline.__version__}")
    elif name in ("-sc", "--shell-completion"):
        complete(jobs)
    elif name in jobs:
        del sys.argv[1]
        importlib.import_module(f"{__package__}.{name}").main()
    else:
        choices = get_close_matches(name, jobs, 3, 0.5) or jobs
        print(f"error: {name!r} is no job; use one of {', '.join(choices)}", file=sys.stderr)
        sys.exit(2)


def complete(jobs: Collection[str]) -> None:
    """Serve Hydra's completion, which knows of settings alone."""
    name = "run"
    if "query" in sys.argv[-1]:  # else the script is asked for
        name, *settings = os.environ["COMP_LINE"].split(" ")[1:]
        if not settings:
            print(*jobs)
        known = [word for word in settings[:-1] if "=" in word]
        os.environ["COMP_LINE"] = " ".join(["pixel-quorum", *known, *settings[-1:]])
        if not settings or name not in jobs:
            return
    importlib.import_module(f"{__package__}.{name}").main()


if __name__ == "__main__":
    main()
