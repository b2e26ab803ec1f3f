"""What does a model rely on? Groups of images whose decisions rest on the same thing, each tested.

Takes the orders of a run, finds those that are missing, and asks the model what it makes of each
image's evidence alone: the pixels that were enough for its decision. Images of one prediction whose
evidence is alike are a group. A mark, colour, place or pattern that its images have in common is
then put on photographs of other classes: how often does the prediction come along? The same
command again goes on where it ended.

    pixel-quorum findings out=runs/mine
    pixel-quorum aggregate out=runs/mine    # the report shows them
    pixel-quorum findings out=runs/mine to=curated    # for FiftyOne, and as a table
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any

from omegaconf import MISSING

from jobs.evaluate import report_row_counts
from jobs.reevaluate import BoxesConfig
from pipeline.components.limits import at_least, inside, one_of, setting
from pipeline.config import entry_point
from pipeline.config.schema import WRITABLE_DIRECTORY
from pipeline.errors import UsageError

if TYPE_CHECKING:
    from pipeline.run.session import RunSession
    from pipeline.storage import RunDir

BEST = ("moxi_fast", "moxi_insertion", "moxi_both_ends", "moxi_rivals")
"""Whose orders are taken where a run has several: the first that shows the target soonest."""


@dataclass
class FindingsConfig:
    """Settings: see conf/findings.yaml."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    method: str | None = None
    images: int = setting(24, at_least(2))
    groups: int = setting(10000, at_least(1))
    confidence: float = setting(0.95, inside(0, 1))
    boxes: BoxesConfig = field(default_factory=BoxesConfig)
    to: str | None = setting(None, WRITABLE_DIRECTORY)
    retry: str = setting("none", one_of("none", "failed"))
    plugins: list[str] = field(default_factory=list)


@entry_point("findings", FindingsConfig)
def main(settings: dict[str, Any]) -> None:
    """Evidence of each image, groups of it, trials of these; then the table."""
    from pipeline.evaluation.rows import CURVES
    from pipeline.findings.rows import EVIDENCE
    from pipeline.findings.steps import run_steps
    from pipeline.findings.study import summarise_findings
    from pipeline.run.lock import listen_for_stop
    from pipeline.run.session import RunSession
    from pipeline.storage import RunDir

    out = settings["out"]
    asked = _read_evaluation_settings(RunDir(out, CURVES), settings["method"], settings["plugins"])
    asked["retry"] = settings["retry"]
    run = RunDir(out, EVIDENCE)
    with listen_for_stop(asked) as stop:
        with RunSession("curves", stop, record=_silent) as session:
            report_row_counts(session.complete(asked))
        with RunSession("evidence", stop, record=_silent) as session:
            asked |= {"boxes": settings["boxes"]}
            run_steps(run, asked, settings, partial(_complete, session))
    print(f"\n{summarise_findings(run, settings).terminal_text}")
    if settings["to"]:
        from pipeline.export.findings import export_findings

        print(export_findings(run, settings))


def _read_evaluation_settings(
    run: "RunDir", method: str | None, plugins: Sequence[str]
) -> dict[str, Any]:
    """The settings by which a run was made, the last ones, for one of its methods."""
    from pipeline.verification import read_last_accepted_settings

    made = [one["config"] for one in run.read_all_metadata() if one.get("config")]
    if not made:
        raise UsageError(f"out={run.out}: no results there; run pixel-quorum evaluate first")
    every = [*made, *read_last_accepted_settings(run)]
    held = {name: config for config in every for name in config["methods"]}
    name = method or next((name for name in BEST if name in held), None)
    if name not in held:
        said = f"method={method}: it has" if method else "none of its methods searches; it has"
        raise UsageError(f"out={run.out}: {said} {', '.join(sorted(held))}; give method=<name>")
    if held[name].get("answer") or held[name].get("model", {}).get("output") == "scalar":
        raise UsageError(f"out={run.out}: its model gives no classes, which findings are about")
    once = {"until": {}, "published": {}, "table": None, "plugins": list(plugins)}
    once["target"] = "prediction"  # what a label rests on is another question
    return held[name] | once | {"out": run.out, "methods": {name: held[name]["methods"][name]}}


def _silent(known: Sequence[Mapping[str, Any]], again: bool) -> None:
    """The run's own settings stay written down."""


def _complete(session: "RunSession", settings: Mapping[str, Any], question: str) -> str:
    """The address of rows, once all are there."""
    print(f"\n{question}", flush=True)
    outcome = session.complete(settings)
    report_row_counts(outcome)
    (address,) = outcome.fingerprints.values()
    return address


if __name__ == "__main__":
    main()
