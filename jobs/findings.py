"""Find the shortcuts that a model relies on, such as a watermark or a colour, and test each.

The command reads the orders of an evaluation run, and computes any that are missing. For each image
it finds the evidence: the pixels that are enough for the prediction. Images with the same
prediction and similar evidence form a group. A mark, colour, position or pattern that a group has
in common is then added to images of other classes, to measure how often the prediction follows it.
If the command is interrupted, run it again to continue.

    pixel-quorum findings out=runs/mine
    pixel-quorum aggregate out=runs/mine    # add the findings to the report
    pixel-quorum findings out=runs/mine to=curated    # export a table and a FiftyOne dataset
"""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any

from omegaconf import MISSING
from pixel_quorum.components.limits import at_least, inside, one_of, setting
from pixel_quorum.components.options import read_options
from pixel_quorum.config import entry_point
from pixel_quorum.config.schema import WRITABLE_DIRECTORY
from pixel_quorum.errors import UsageError

from .evaluate import report_row_counts
from .reevaluate import BoxesConfig

if TYPE_CHECKING:
    from pixel_quorum.run.session import RunSession
    from pixel_quorum.storage import RunDir

PREFERRED_METHODS = ("moxi_fast", "moxi_insertion", "moxi_both_ends", "moxi_rivals")
"""Without the setting `method`, the first of these that the run has is used. Their orders reach the
prediction with the fewest players."""


@dataclass
class FindingsConfig:
    """The settings of this job. conf/findings.yaml describes them."""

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
    """Search a run for shortcuts of the model, print the findings and optionally export them.

    Orders that the run lacks are computed first.

    Args:
        settings: The resolved settings of `FindingsConfig`.
    """
    from pixel_quorum.evaluation.rows import CURVES
    from pixel_quorum.findings.rows import EVIDENCE
    from pixel_quorum.findings.steps import run_steps
    from pixel_quorum.findings.study import summarise_findings
    from pixel_quorum.run.session import RunSession
    from pixel_quorum.run.stopping import listen_for_stop
    from pixel_quorum.storage import RunDir
    from pixel_quorum.studies import AggregationOptions

    config = read_options(FindingsConfig, settings)
    curves_run = RunDir(config.out, CURVES)
    evaluation = _read_evaluation_settings(curves_run, config.method, config.plugins)
    evaluation["retry"] = config.retry
    run = RunDir(config.out, EVIDENCE)
    with listen_for_stop(evaluation) as stop:
        open_session = partial(
            RunSession, stop=stop, record=_keep_recorded_settings, record_scope=False
        )
        with open_session("curves") as session:
            report_row_counts(session.complete(evaluation))
        with open_session("evidence") as session:
            run_steps(
                run,
                evaluation | {"boxes": asdict(config.boxes)},
                partial(_compute_step_rows, session),
                images_per_group=config.images,
                max_groups=config.groups,
                confidence=config.confidence,
            )
    options = AggregationOptions(confidence=config.confidence, plugins=config.plugins)
    print(f"\n{summarise_findings(run, options).terminal_text}")
    if config.to:
        from pixel_quorum.export.findings import export_findings

        print(export_findings(run, settings))


def _read_evaluation_settings(
    run: "RunDir", method: str | None, plugins: Sequence[str]
) -> dict[str, Any]:
    """Return the latest settings with which a run evaluated one method, adapted for findings.

    Raises:
        UsageError: If the run is empty, lacks the method, or does not explain a classifier.
    """
    from pixel_quorum.verification import read_last_accepted_settings

    stored = [metadata["config"] for metadata in run.read_all_metadata() if metadata.get("config")]
    if not stored:
        raise UsageError(
            f"out={run.out}: This directory has no results. Run pixel-quorum evaluate first."
        )
    last = read_last_accepted_settings(run)
    if last:  # The findings are about the model of the last command.
        stored = [settings for settings in stored if _has_same_model(settings, last[-1])]
    # Later entries win, so the settings of the last command take precedence.
    settings_by_method = {
        name: evaluation for evaluation in [*stored, *last] for name in evaluation["methods"]
    }
    last_methods = [name for evaluation in last for name in evaluation["methods"]]
    has_default = not method and any(name in last_methods for name in PREFERRED_METHODS)
    name = _choose_method(
        method, sorted(last_methods if has_default else settings_by_method), run.out
    )
    evaluation = settings_by_method[name]
    if evaluation.get("answer") or evaluation.get("model", {}).get("output") == "scalar":
        raise UsageError(
            f"out={run.out}: The model of this run predicts no classes. Findings need the run of a "
            "classifier."
        )
    return evaluation | {
        "until": {},
        "published": {},
        "table": None,
        "plugins": list(plugins),
        "target": "prediction",  # Findings explain predictions, even if the run explained labels.
        "out": run.out,
        "methods": {name: evaluation["methods"][name]},
    }


def _has_same_model(first: Mapping[str, Any], second: Mapping[str, Any]) -> bool:
    """Return whether two runs agree on the model settings that both have, as releases add some."""
    names = first["model"].keys() & second["model"].keys() - {"label"}
    return all(first["model"][name] == second["model"][name] for name in names)


def _choose_method(requested: str | None, available: Sequence[str], out: str) -> str:
    """Return the requested method, or else the first of `PREFERRED_METHODS` that is available.

    Raises:
        UsageError: If the run has no such method.
    """
    for name in [requested] if requested else PREFERRED_METHODS:
        if name in available:
            return name
    if requested:
        problem = f"The run has no rows of method={requested}."
    else:
        problem = f"The run has none of the default methods ({', '.join(PREFERRED_METHODS)})."
    raise UsageError(f"out={out}: {problem} Set method to one of {', '.join(available)}.")


def _keep_recorded_settings(known: Sequence[Mapping[str, Any]], again: bool) -> None:
    """Record nothing, so that config.yaml and command.txt still describe the evaluation."""


def _compute_step_rows(session: "RunSession", settings: Mapping[str, Any], description: str) -> str:
    """Announce a step, compute its missing rows, and return their fingerprint."""
    print(f"\n{description}", flush=True)
    outcome = session.complete(settings)
    report_row_counts(outcome)
    (fingerprint,) = outcome.fingerprints.values()
    return fingerprint


if __name__ == "__main__":
    main()
