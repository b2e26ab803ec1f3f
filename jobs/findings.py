"""Find the shortcuts that a model relies on, such as a watermark or a background, and test each.

The command takes the model and the images of a run. It groups the regions of each class's images
into concepts, and tests each concept on other images: alone, removed, and added to images of other
classes. With boxes or masks, it also tests whether each class is predicted without its object.
Marks, colours, positions and patterns that similar images share are tested by adding them to other
images. Every test has a control. If the command is interrupted, run it again to continue.

    pixel-quorum findings out=runs/mine
    pixel-quorum aggregate out=runs/mine    # add the findings to the report
    pixel-quorum findings out=runs/mine 'context=[concept-0-3fa2]'    # this is not the object
    pixel-quorum findings out=runs/mine to=curated    # export tables, sheets and a FiftyOne dataset
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from omegaconf import MISSING

from pixel_quorum.audits.findings.options import FindingsOptions
from pixel_quorum.core.components.limits import one_of, setting
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.schema import WRITABLE_DIRECTORY


@dataclass(frozen=True)
class FindingsConfig(FindingsOptions):
    """The settings of this job. conf/findings.yaml describes them."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    method: str | None = None
    to: str | None = setting(None, WRITABLE_DIRECTORY)
    retry: str = setting("none", one_of("none", "failed"))
    plugins: list[str] = field(default_factory=list)


@entry_point("findings", FindingsConfig)
def main(config: FindingsConfig) -> None:
    """Search a run for shortcuts of the model, print the findings and optionally export them."""
    from pixel_quorum.audits.findings.rows import EVIDENCE
    from pixel_quorum.audits.findings.search.steps import (
        FIRST_STEPS,
        LAST_STEPS,
        TEST_STEPS,
        Step,
        compute_findings,
    )
    from pixel_quorum.audits.findings.study import summarise_findings
    from pixel_quorum.audits.verdict.presentation import load_verdict
    from pixel_quorum.audits.verdict.records import save_json
    from pixel_quorum.audits.verdict.sentences import format_verdict
    from pixel_quorum.audits.verdict.steps import record_looks, record_subjects
    from pixel_quorum.core.storage import RunDir
    from pixel_quorum.runtime.run.session import RunSession
    from pixel_quorum.runtime.run.stopping import listen_for_stop
    from pixel_quorum.studies.base import AggregationOptions

    run_settings = _read_run_settings(config.out, config.method)
    run_settings |= {"out": config.out, "retry": config.retry, "plugins": config.plugins}
    # Nothing is recorded, so that config.yaml and command.txt still describe the evaluation.
    with (
        listen_for_stop(run_settings) as stop,
        RunSession("findings", stop, record=lambda *_: None, record_scope=False) as session,
    ):
        session.lock_run_directory(config.out, run_settings.get("lock", {}).get("wait_s", 0.0))
        record_subjects(run_settings)
        looks = Step("groups of similar images", partial(record_looks, session, run_settings))
        steps = (*FIRST_STEPS, looks, *TEST_STEPS, *LAST_STEPS)
        compute_findings(run_settings, session, config, steps)
    run = RunDir(config.out, EVIDENCE)
    options = AggregationOptions(confidence=config.confidence, plugins=config.plugins)
    summary = summarise_findings(run, options)
    if verdict := load_verdict([summary], options):
        save_json(run, verdict)
        print(f"\n{format_verdict(verdict)}")
    print(f"\n{summary.document.to_text()}")
    if config.to:
        from pixel_quorum.audits.export import export_findings

        print(export_findings(run, summary.results, config.to))


def _read_run_settings(out: str, method: str | None) -> dict[str, Any]:
    """Return the settings of the last evaluation or audit, or of the last one with a method."""
    from pixel_quorum.audits.findings.rows import EVIDENCE
    from pixel_quorum.audits.predictions.table_model import NEEDS_NETWORK, is_prediction_table
    from pixel_quorum.core.storage import RunDir
    from pixel_quorum.runtime.verification import read_last_accepted_settings
    from pixel_quorum.studies.base import load_row_kinds

    runs = [RunDir(out, kind) for kind in load_row_kinds() if kind is not EVIDENCE]
    runs = [run for run in runs if run.kind.study != "undesirable"]
    stored = [settings for run in runs for settings in run.list_settings()]
    if not stored:
        if any(is_prediction_table(x["model"]) for x in RunDir(out, EVIDENCE).list_settings()):
            raise UsageError(NEEDS_NETWORK)
        raise UsageError(f"out={out}: This directory has no results. Run `pixel-quorum run` first.")
    last = [settings for run in runs for settings in read_last_accepted_settings(run)]
    if last:  # The findings are about the model of the last command.
        stored = [settings for settings in stored if _has_same_model(settings, last[-1])]
    candidates = [*stored, *last]
    matching = [
        settings
        for settings in candidates
        if method is None or method in settings.get("methods", ())
    ]
    if not matching:
        names = sorted({name for settings in candidates for name in settings.get("methods", ())})
        raise UsageError(
            f"out={out}: The run has no rows of method={method}. Remove that setting"
            + (f", or set it to one of {', '.join(names)}." if names else ".")
        )
    return dict(matching[-1])


def _has_same_model(first: Mapping[str, Any], second: Mapping[str, Any]) -> bool:
    """Return whether two runs agree on the model settings that both have, as releases add some."""
    names = first["model"].keys() & second["model"].keys() - {"label"}
    return all(first["model"][name] == second["model"][name] for name in names)


if __name__ == "__main__":
    main()
