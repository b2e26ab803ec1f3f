"""Say whether a run directory is whole; nothing is written. Exit status 1 unless it is.

What should be there comes from the directory itself: parts say with which settings they were made,
config.yaml what was accepted last. The data sets must be where those say; no model is loaded. Every
byte of every part is read.

    pixel-quorum verify out=runs/mine

missing     a sample of a data set lacks a row that its sweep asks for: run the sweep again
duplicate   a row lies there more than once, and counts once: compact removes the others
failed      a row has no result, for the reasons given: mend these, run again with retry=failed
foreign     a row of a sample that no data set has or of settings that no part names; another file
unreadable  a part that is damaged, or no part: remove it, run the sweep again
staged      files that wait to become parts (not wrong): run the sweep again
"""

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from omegaconf import MISSING

from pipeline.config import entry_point
from pipeline.errors import RunError, UsageError

if TYPE_CHECKING:
    from pipeline.verification import RowCheck


@dataclass
class VerifyConfig:
    """Settings: see conf/verify.yaml."""

    out: str = MISSING
    plugins: list[str] = field(default_factory=list)


@entry_point("verify", VerifyConfig)
def main(settings: dict[str, Any]) -> None:
    """A table of what is wrong, with examples."""
    from pipeline.storage import RunDir
    from pipeline.studies import load_row_kinds
    from pipeline.verification import verify_run

    out = settings["out"]
    runs = [RunDir(out, kind) for kind in load_row_kinds()]
    verdicts = [verify_run(run, settings["plugins"]) for run in runs]
    verdicts = [v for v in verdicts if v.expected or any(t.count for t in v.get_tallies().values())]
    if not verdicts:
        raise UsageError(f"out={out}: no rows there; give out=<a run's directory>")
    for verdict in verdicts:
        print(format_row_check(verdict))
    wrong = [
        f"{tally.count:,} {name} in {verdict.kind}"
        for verdict in verdicts
        for name, tally in verdict.get_problems().items()
        if tally.count
    ]
    if wrong:
        raise RunError(f"out={out} is not whole: {', '.join(wrong)}")
    print(f"{out} is whole")


def format_row_check(verdict: "RowCheck") -> str:
    """A verdict as text."""
    lines = [f"{verdict.kind}: {verdict.expected:,} rows expected"]
    for name, tally in verdict.get_tallies().items():
        lines.append(f"  {name:12}{tally.count:,}")
        lines += [f"    {example}" for example in tally.examples]
    return "\n".join(lines)


if __name__ == "__main__":
    main()
