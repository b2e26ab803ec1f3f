"""Check that a run directory is complete and undamaged. If it is not, the exit status is 1.

    pixel-quorum verify out=runs/mine

The expected rows are those that the directory's runs have requested. The command reads every byte
of every result file. It loads no model and writes nothing. It counts these cases:

missing     A sample lacks a requested row. Run the evaluation again, or give up a stopped run
            with `pixel-quorum compact withdraw=true`.
duplicate   A row is stored several times but counts once. `pixel-quorum compact` removes copies.
failed      A row has an error instead of a result. Fix the cause and run with retry=failed.
foreign     No stored settings request this row or its sample, or a file is not a result file.
unreadable  A result file is damaged. Remove it and run the evaluation again.
changed     A row's image has other pixels, other labels or another key. Run the evaluation again.
unreachable A row's image cannot be found. Give its place with shards=, or run the evaluation again.
staged      A file waits to be merged into the results. This is no error. Run the evaluation again.
stale       A later run has found a row's image removed or changed, or its request was withdrawn.
            This is no error.
"""

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from omegaconf import MISSING

from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.runtime.config import entry_point

if TYPE_CHECKING:
    from pixel_quorum.runtime.verification import RowCheck


@dataclass(frozen=True)
class VerifyConfig:
    """The settings of `pixel-quorum verify`. `conf/verify.yaml` explains each field."""

    out: str = MISSING
    shards: Any = None
    plugins: list[str] = field(default_factory=list)


@entry_point("verify", VerifyConfig)
def main(config: VerifyConfig) -> None:
    """Verify each kind of rows in a run directory, and print the problems with examples.

    The exit status is 1 if there is any problem.
    """
    from pixel_quorum.core.storage import RunDir
    from pixel_quorum.runtime.verification import verify_run
    from pixel_quorum.studies.base import load_row_kinds

    checks = [verify_run(RunDir(config.out, kind), config.plugins) for kind in load_row_kinds()]
    checks = [check for check in checks if not _is_empty(check)]
    if not checks:
        raise UsageError(
            f"out={config.out}: The directory has no rows. Set out to the directory of a run."
        )
    for check in checks:
        print(format_row_check(check))
    problems = [
        f"{tally.count:,} {name} in {check.kind}"
        for check in checks
        for name, tally in check.get_problems().items()
        if tally.count
    ]
    if problems:
        raise RunError(
            f"out={config.out}: The run is not whole: {', '.join(problems)}. "
            "`pixel-quorum verify --help` explains how to fix each case."
        )
    print(f"{config.out} is whole")


def _is_empty(check: RowCheck) -> bool:
    """Return whether a verification found neither expected nor stored rows of its kind."""
    return not check.expected and not any(tally.count for tally in check.get_tallies().values())


def format_row_check(check: RowCheck) -> str:
    """Format the result of a verification for the terminal."""
    lines = [f"{check.kind}: {check.expected:,} rows expected"]
    for name, tally in check.get_tallies().items():
        lines.append(f"  {name:12}{tally.count:,}")
        lines += [f"    {example}" for example in tally.examples]
    return "\n".join(lines)


if __name__ == "__main__":
    main()
