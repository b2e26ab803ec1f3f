"""Say how good a model is, where it fails and why, and show the evidence of each prediction.

A first answer with the accuracy is printed as soon as every image is classified. The verdict gives
the accuracy, the groups of images on which the model fails, and the shortcuts behind its mistakes.
It is printed, and written to the report and to <out>/report/verdict.json. Without boxes, a detector
locates each object from its class name. With -m, several checkpoints are audited and compared.
With require.<metric>=<minimum>, the exit status is 3 if the model misses a requirement, and 4 if
the images cannot tell. findings.budget limits the forward passes of the tests of shortcuts, and the
verdict says which tests it has not covered.

Of a dataset with splits, the held-out images are judged. The training split, or train=<path>, is
searched for copies of them and for their subjects, which dataset.identity names.

Instead of a model, a table with each image's predicted class or scores will do. The verdict then
lists the shortcuts as not tested, and there is no evidence.

The evidence of single images follows, beginning with the misclassified ones. It is a small set of
patches that alone gives the predicted class, and is tested under another fill and against a wrong
class. A trial on a few images chooses the fill first. After Ctrl-C, the report covers the finished
images, and the same command continues the audit. There is one row for each image in <out>/audit.
evidence.images limits their number, and with evidence.enabled=false, the command ends after the
verdict.

    pixel-quorum audit photos/ model=resnet50
    pixel-quorum audit photos/ model=google/vit-base-patch16-224 dataset.limit=100
    pixel-quorum audit photos/ model=resnet18 model.weights=mine.pth evidence.enabled=false
    pixel-quorum audit -m photos/ model=resnet18 model.weights=a.pth,b.pth evidence.enabled=false
    pixel-quorum audit photos/ model=resnet18 require.classes.recall=0.8 'require.checks=[leaks]'
    pixel-quorum audit val.csv train=train.csv model=mine.onnx dataset.identity=patient
    pixel-quorum audit val.csv train=train.csv model=predictions.csv
    pixel-quorum audit photos/ model=resnet18 'findings.phrases.n042=sea bird'
    pixel-quorum audit photos/ model=resnet50 findings.enabled=false tracking=online
"""

import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any

from omegaconf import MISSING
from pixel_quorum.audits.findings.options import AUTO_BUDGET, BUDGET, FindingsOptions
from pixel_quorum.core.components.limits import at_least, between, inside, one_of, setting, up_to
from pixel_quorum.core.components.options import read_options
from pixel_quorum.core.system.counts import format_count, format_subject
from pixel_quorum.core.system.logged_warnings import collect_warnings
from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.runtime.config import entry_point, record_command
from pixel_quorum.runtime.config.history import get_single_command
from pixel_quorum.runtime.config.schema import (
    LABEL_CHECK_MODE,
    WRITABLE_DIRECTORY,
    ClusterConfig,
    EngineConfig,
    LockConfig,
    TrackingConfig,
)
from pixel_quorum.runtime.sweep import Sweep
from pixel_quorum.runtime.sweep.grid import run_in_turn

from . import aggregate, evaluate, run

if TYPE_CHECKING:
    from pixel_quorum.audits.findings.manifest import Located
    from pixel_quorum.audits.verdict.audited_data import AuditedData
    from pixel_quorum.audits.verdict.results import Verdict
    from pixel_quorum.audits.verdict.steps import AuditSteps
    from pixel_quorum.core.storage import RowScope
    from pixel_quorum.data.shards import Shards
    from pixel_quorum.models import Model
    from pixel_quorum.runtime.run.outcome import Outcome
    from pixel_quorum.runtime.run.session import Preview, RunSession
    from pixel_quorum.runtime.run.worklist import Worklist
    from pixel_quorum.studies.base import StudySummary
    from pixel_quorum.studies.base.work import Work

MAX_COUNTED_IMAGES = 1000
"""No further shard is indexed before the start, once this many images have been counted."""
SETUP_LOGGERS = ("pixel_quorum.models", "pixel_quorum.data.packers.list_labels")
"""Their warnings cast doubt on the predictions or the labels, so the verdict repeats them."""
FINDINGS_ANNOUNCEMENT = "Looking for failure groups and shortcuts ..."


@dataclass
class EvidenceConfig:
    """The definition of evidence, and its control. conf/audit.yaml describes each setting."""

    share: float | None = setting(None, between(0, 1))
    log_odds_share: float = setting(0.5, between(0, 1))
    max_size: float = setting(0.5, up_to(1))
    heatmap: bool = True
    controls: float = setting(0.1, between(0, 1))
    seed: int = setting(0, at_least(0))
    enabled: bool = True
    images: int | None = setting(None, at_least(1))


@dataclass
class AuditFindingsConfig(FindingsOptions):
    """The search for failure groups and shortcuts. conf/audit.yaml describes it."""

    enabled: bool = True
    budget: int | str = setting(AUTO_BUDGET, BUDGET)


@dataclass
class AuditConfig:
    """The settings of this job. conf/audit.yaml describes them."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    dataset: Any = MISSING
    model: Any = MISSING
    players: Any = MISSING
    masking: Any = None
    second_masking: Any = None
    train: str | None = None
    threshold: float | None = setting(None, inside(0, 1))
    require: dict[str, Any] = field(default_factory=dict)
    checks: list[str] = field(default_factory=list)
    evidence: EvidenceConfig = field(default_factory=EvidenceConfig)
    findings: AuditFindingsConfig = field(default_factory=AuditFindingsConfig)
    engine: EngineConfig = field(default_factory=EngineConfig)
    cluster: ClusterConfig = field(default_factory=ClusterConfig)
    label_check: str = setting("stop", LABEL_CHECK_MODE)
    retry: str = setting("none", one_of("none", "failed"))
    max_failed: float = setting(0.05, between(0, 1))
    lock: LockConfig = field(default_factory=LockConfig)
    tracking: TrackingConfig = field(default_factory=TrackingConfig)
    plugins: list[str] = field(default_factory=list)


def run_sweep(sweep: Sweep) -> int:
    """Audit each cell in turn. If the cells differ only in their model, say which one to ship."""
    if {axis.option.lstrip("+").partition(".")[0] for axis in sweep.axes} == {"model"}:
        from ._checkpoints import compare_audits

        return compare_audits(sweep, audit_model)
    statuses: set[int] = set()
    run_in_turn(sweep, lambda cell: statuses.add(_get_exit_status(cell, audit_model(cell))))
    return min(statuses - {0}, default=0)


@entry_point("audit", AuditConfig, sweep=run_sweep, positional_setting="dataset")
def main(settings: dict[str, Any]) -> None:
    """Audit one model. The exit status is 3 or 4 if it does not meet the requirements."""
    if status := _get_exit_status(settings, audit_model(settings)):
        sys.exit(status)


def _get_exit_status(settings: Mapping[str, Any], verdict: "Verdict | None") -> int:
    """Return the status that the requirements give. Without a verdict, they are undecided."""
    from pixel_quorum.audits.verdict.decision import EXIT_STATUSES

    if verdict is None:
        return EXIT_STATUSES["undecided" if settings["require"] else None]
    return verdict.assessment.exit_status


def audit_model(settings: dict[str, Any], earlier: str | None = None) -> "Verdict | None":
    """Compute the missing rows of the verdict and then of the evidence, and report each.

    All steps share one start of Ray and one loaded model. `earlier` is the run directory of
    another model's audit of the same data, whose work on the images alone is reused.

    If too many rows fail, the successful rows are reported before the `RunError` is raised.
    """
    from pixel_quorum.audits.evidence.rows import AUDIT
    from pixel_quorum.core.storage import RunDir
    from pixel_quorum.data import build_dataset
    from pixel_quorum.data.listings import share_listings
    from pixel_quorum.runtime import tracking
    from pixel_quorum.runtime.run.session import RunSession
    from pixel_quorum.runtime.run.stopping import listen_for_stop

    is_table = settings["model"]["_target_"].endswith(".PredictionTable")
    if is_table:  # The evidence needs the network, and the first pass is all that is left.
        switches = {"evidence": False, "findings": True}
        settings = settings | {x: settings[x] | {"enabled": switches[x]} for x in switches}
    config = read_options(AuditConfig, settings)
    if not (config.findings.enabled or config.evidence.enabled):
        raise UsageError(
            "findings.enabled=false and evidence.enabled=false leave nothing to compute. Remove "
            "one of them."
        )
    if config.threshold is not None and not config.findings.enabled:
        raise UsageError(
            "threshold needs the scores that findings.enabled=false leaves out. Remove one of them."
        )
    if config.require or config.checks:
        from pixel_quorum.audits.verdict.steps import check_gate_settings

        check_gate_settings(settings)
    run.check_run_directory(settings)
    tracking.check_tracker_available(settings)
    with share_listings():
        parts = _divide_data(settings)
        settings = {**settings, "dataset": parts.computed}
        if is_table:
            settings, parts = _import_table(settings, parts)
        data = build_dataset(settings)
        n_images, is_counted = _count_images(data)
    is_new = not RunDir(config.out, AUDIT).list_parts()
    announcer = AuditAnnouncer(data, total_images=n_images, is_counted=is_counted)
    reported: dict[str, RowScope | None] = {}
    verdict_summary: StudySummary | None = None

    def announce_verdict() -> None:
        """Report the verdict, and keep it for the later reports."""
        nonlocal verdict_summary
        reported["findings"] = None
        verdict_summary = _announce_verdict(session, settings)

    def report_so_far() -> None:
        """Report the evidence that is stored for the latest request, if there is any."""
        if (scope := reported.get("audit")) and scope.open(config.out, AUDIT).count_rows():
            write_report(settings, reported, is_final=False)

    print("Checking a few images ...", flush=True)
    try:
        with (
            listen_for_stop(settings) as stop,
            share_listings(),
            RunSession(
                "audit",
                stop,
                record=lambda known, _: record_command(known, is_repeat=True),
                on_worklist=announcer,
                on_scope=lambda scope: reported.update(audit=scope),
            ) as session,
        ):
            requested_fills = {role: settings[role] for role in ("masking", "second_masking")}
            settings, work, warnings = _check_and_record_settings(session, settings, announcer)
            from pixel_quorum.audits.verdict.shared_work import reuse_earlier_audit
            from pixel_quorum.audits.verdict.steps import AuditSteps, describe_setup

            located = reuse_earlier_audit(earlier, settings, work)
            setup, identities = describe_setup(settings, parts, work.model, warnings)
            steps = AuditSteps(
                session,
                settings,
                parts,
                replace(setup, command=get_single_command("audit")),
                identities,
                work.model.transform.channels,
                on_first_answer=_announce_first_answer,
                on_verdict=announce_verdict if config.evidence.enabled else lambda: None,
            )
            if not config.evidence.enabled:
                _compute_findings(session, steps, located)
                return write_report(settings, {"findings": None})
            search_error, preview = None, None
            try:
                if config.findings.enabled:
                    _compute_findings(session, steps, located)
            except RunError as error:
                if stop.reason is not None:
                    raise
                search_error = error  # The images that can be read still get their evidence.
            steps.record_leaks()
            from pixel_quorum.audits.fill_trial.choice import choose_fill

            log = partial(print, flush=True)
            settings = choose_fill(session, settings | requested_fills, work, n_images, log)
            if config.evidence.images and (config.evidence.images < n_images or not is_counted):
                settings = _limit_evidence(session, settings, verdict_summary)
            elif is_new and verdict_summary is None:
                preview = _plan_preview(settings, n_images, is_counted, report_so_far)
                session.images = n_images if preview else 0
            outcome = _compute_evidence(session, settings, preview, verdict_summary)
            reported["audit"] = outcome.scope
    except RunError:
        report_so_far()
        raise
    verdict = None
    if outcome.failure is None or outcome.row_counts.failures.total() < outcome.row_counts.present:
        verdict = write_report(settings, reported)
    if failure := outcome.failure or search_error:
        raise failure
    return verdict


def write_report(
    settings: Mapping[str, Any], scopes: "Mapping[str, RowScope | None]", *, is_final: bool = True
) -> "Verdict | None":
    """Aggregate the rows of an audit into the HTML report, and print its results and its path.

    `scopes` selects the rows of each study. Unless `is_final`, only the headline is printed.
    """
    report_path, summaries = _aggregate(settings, scopes, is_tracked=is_final)
    verdict = summaries[0].results if summaries[0].name == "failure_groups" else None
    if not is_final:
        text = next(summary.terminal_text for summary in summaries if summary.name == "audit")
        headline = text.partition("\n")[0]
        print(f"{run.PARTIAL_REPORT_PREFIX}{headline}\nreport: {report_path}", flush=True)
        return verdict
    if "findings" in scopes and verdict:
        # The verdict came first and has scrolled away, so it is repeated last. It stands for the
        # tables of the search, which `aggregate` and the report show.
        summaries = [*(entry for entry in summaries if entry.name == "audit"), summaries[0]]
    text = "\n\n".join(summary.terminal_text for summary in summaries)
    print(f"\n{text}\n\nreport: {report_path}", flush=True)
    return verdict


def _aggregate(
    settings: Mapping[str, Any], scopes: "Mapping[str, RowScope | None]", *, is_tracked: bool
) -> "tuple[str, Sequence[StudySummary]]":
    """Write the result files and the report, and return the report's path and the summaries."""
    shared_settings = {name: settings[name] for name in ("out", "tracking", "plugins")}
    shared_settings["confidence"] = settings["findings"]["confidence"]
    if not is_tracked:
        shared_settings["tracking"] = {**settings["tracking"], "mode": "disabled"}
    defaults = aggregate.main.settings([f"out={shared_settings['out']}"])
    _, report_path, summaries = aggregate.aggregate_and_report(defaults | shared_settings, scopes)
    return report_path, summaries


def _divide_data(settings: Mapping[str, Any]) -> "AuditedData":
    """Choose the held-out images, and the training images."""
    from pixel_quorum.audits.verdict.audited_data import NO_TRAINING, divide_data
    from pixel_quorum.runtime.config.composition import compose_dataset

    path = settings["train"]
    return divide_data(settings, None if path in (None, NO_TRAINING) else compose_dataset(path))


def _import_table(
    settings: dict[str, Any], parts: "AuditedData"
) -> "tuple[dict[str, Any], AuditedData]":
    """Match a table of predictions to the images, and leave out the images that it lacks."""
    from pixel_quorum.audits.similarity.build import select_images
    from pixel_quorum.audits.verdict.prediction_import import import_predictions

    table = import_predictions(settings)
    for warning in table.warnings:
        print(f"warning: {warning}", flush=True)
    settings = {**settings, "model": table.model}
    if table.images is not None:
        settings = select_images(settings, table.images)
    dataset, warnings = settings["dataset"], [*parts.warnings, *table.warnings]
    return settings, replace(parts, computed=dataset, held_out=dataset, warnings=warnings)


def _count_images(data: "Shards") -> tuple[int, bool]:
    """Count the images of the first shards, and return whether the dataset has no further shard.

    This reports a mistake in the dataset before the model is loaded.
    """
    n_images = 0
    for _, positions in data.select_samples():
        if n_images >= MAX_COUNTED_IMAGES:
            return n_images, False
        n_images += len(positions)
    return n_images, True


def _plan_preview(
    settings: Mapping[str, Any], n_images: int, is_counted: bool, on_done: Callable[[], None]
) -> "Preview | None":
    """Return the small run that gives an audit without a verdict its first report, if any."""
    from pixel_quorum.runtime.run.session import Preview

    selection = _select_preview(settings["dataset"], n_images, is_counted)
    if selection is None:
        return None
    return Preview({**settings, "dataset": settings["dataset"] | selection}, n_images, on_done)


def _select_preview(
    dataset: Mapping[str, Any], n_images: int, is_counted: bool
) -> dict[str, Any] | None:
    """Return the dataset settings that select the images of the first report, or None without one.

    The images are spread over the dataset. If it has not been indexed to its end, they are the
    first images, so that the first report does not wait for the index.
    """
    if n_images < 3 * run.PREVIEW_IMAGES or dataset.get("slice"):
        return None
    if is_counted or dataset.get("limit"):
        return {"slice": f"0/{n_images // run.PREVIEW_IMAGES}"}
    return {"limit": run.PREVIEW_IMAGES} if "limit" in dataset else None


def _check_and_record_settings(
    session: "RunSession",
    settings: dict[str, Any],
    announcer: "AuditAnnouncer",
) -> "tuple[dict[str, Any], Work, list[str]]":
    """Complete the settings for the model and check them, and return the doubts about them too."""
    with collect_warnings(*SETUP_LOGGERS) as warnings:
        model = session.load_model(settings)
        from pixel_quorum.audits.evidence.build import build, choose_masking, keep_stored_definition
        from pixel_quorum.audits.verdict.steps import (
            build_table_work,
            check_class_count,
            check_threshold,
        )
        from pixel_quorum.models.prediction_table import TableModel

        if isinstance(model, TableModel):
            work = build_table_work(settings, model)
        else:
            settings = choose_masking(keep_stored_definition(settings), model)
            work = build(settings, model=model)
    work.check_settings()
    check_threshold(settings["threshold"], model)
    warnings += check_class_count(settings, work)
    announcer.introduce(model)
    warnings += [work.classes.warning, *session.check_labels(settings, work)]
    session.lock_run_directory(settings, record_settings=False)
    record_command([settings])
    return settings, work, warnings


def _compute_findings(
    session: "RunSession", steps: "AuditSteps", located: "Located | None"
) -> None:
    """Compute the rows behind the verdict, or warn if the model or the dataset rules that out."""
    from pixel_quorum.audits.findings.search.steps import compute_findings

    settings = steps.settings
    print(f"\n{FINDINGS_ANNOUNCEMENT}", flush=True)
    try:
        options = read_options(FindingsOptions, settings["findings"])
        with session.switch_to_helper_study("findings"):
            compute_findings(settings, session, options, steps.list_steps(), located)
    except UsageError as error:
        if not settings["evidence"]["enabled"]:
            raise
        print(f"warning: The search for shortcuts is left out. {error}", flush=True)


def _announce_first_answer(verdict: "Verdict") -> None:
    """Print an unfinished verdict, and write it as the report. verdict.json waits for the rest."""
    from pixel_quorum.analysis.report.page import write_report
    from pixel_quorum.audits.verdict.presentation import build_section
    from pixel_quorum.audits.verdict.terminal import format_screen
    from pixel_quorum.core.storage import Storage

    section = build_section(verdict, has_gallery=False, gallery_size=1)
    report_path = write_report(Storage(verdict.out), [section], confidence=verdict.confidence)
    subject = "provisional verdict" if verdict.stored.manifest else "first answer"
    print(f"\n{format_screen(verdict)}\n\nThe {subject} is in {report_path}", flush=True)


def _announce_verdict(session: "RunSession", settings: dict[str, Any]) -> "StudySummary | None":
    """Write and print the verdict, and let the session begin with the misclassified images."""
    report_path, (summary, *others) = _aggregate(settings, {"findings": None}, is_tracked=False)
    if not others:  # No image could be classified, so there is only the summary of the search.
        return None
    print(f"\n{summary.terminal_text}\n\nThe verdict is in {report_path}\n", flush=True)
    confusions = summary.results.confusions
    session.first_images = {image for confusion in confusions for image in confusion.images}
    return summary


def _limit_evidence(
    session: "RunSession", settings: dict[str, Any], verdict: "StudySummary | None"
) -> dict[str, Any]:
    """Select `evidence.images` images. The run directory still records the whole dataset."""
    from pixel_quorum.audits.similarity.build import select_images
    from pixel_quorum.audits.verdict.evidence_images import choose_evidence_images
    from pixel_quorum.data import build_dataset

    confusions = verdict.results.confusions if verdict else ()
    limit = settings["evidence"]["images"]
    images = choose_evidence_images(build_dataset(settings), confusions, limit)
    print(f"The evidence is searched for {format_count(len(images), 'images')}.", flush=True)
    session.record = lambda *_: record_command([settings], is_repeat=True)
    return select_images(settings, images)


def _compute_evidence(
    session: "RunSession",
    settings: dict[str, Any],
    preview: "Preview | None",
    verdict: "StudySummary | None",
) -> "Outcome":
    """Compute the missing evidence, and log it to the tracker in a run that has the verdict."""
    from pixel_quorum.runtime import tracking

    known_values = None
    if verdict:
        is_private = settings["tracking"].get("private")
        known_values = {
            **(verdict.anonymous_numbers if is_private else verdict.numbers),
            **verdict.texts,
        }
    with tracking.track_evaluation(settings, known_values) as log_outcome:
        outcome = session.complete_after_preview(settings, preview)
        if outcome.computed_images:
            print(outcome.format_summary())
        log_outcome(outcome)
    if outcome.failure is None:
        evaluate.print_failed_rows(outcome)
    return outcome


@dataclass
class AuditAnnouncer(run.RunAnnouncer):
    """Prints the plan of an audit.

    Attributes:
        is_counted: Whether `total_images` covers all shards.
    """

    is_counted: bool = True

    def introduce(self, model: "Model") -> None:
        """Print the dataset and the model."""
        n_images = self.total_images or 0
        images = (
            format_count(n_images, "images") if self.is_counted else f"{n_images} or more images"
        )
        print(f"{self.data.name}: {images}, {model.name}", flush=True)

    def __call__(self, worklist: "Worklist") -> None:
        """Print the plan of the evidence on the first call."""
        if not self.has_announced:
            self.has_announced = True
            self._print_plan(worklist)

    def _print_plan(self, worklist: "Worklist") -> None:
        """Print what is searched, and how many images are already done."""
        work: Any = worklist.work
        plan = f"Searching {work.n_players} patches per image for the evidence of its prediction."
        if n_done := worklist.counts.images - worklist.counts.missing_images:
            plan += f" {format_subject(n_done, 'images', 'are')} already done."
        print(f"{plan} Ctrl-C stops the audit and reports the finished images.", flush=True)


if __name__ == "__main__":
    main()
