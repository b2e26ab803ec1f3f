"""The sequence of an audit: choose the images, check the model, reach the verdict, find evidence.

Whatever needs PyTorch is imported late, so that Ray can start meanwhile.
"""

import logging
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from ..core.components.options import read_options
from ..core.storage import RowScope
from ..core.system.counts import format_count
from ..core.system.logged_warnings import collect_warnings
from ..data import build_dataset
from ..data.listings import share_listings
from ..data.selection_checks import check_listed_keys
from ..data.shards import Shards
from ..errors import RunError, UsageError
from ..runtime import tracking
from ..runtime.completion import print_failed_rows
from ..runtime.config.composition import compose_dataset
from ..runtime.config.history import get_single_command, record_command
from ..runtime.run.outcome import Outcome
from ..runtime.run.session import RunSession
from ..runtime.run.stopping import listen_for_stop
from ..runtime.verification.default_directory import check_run_directory
from ..studies.base import StudySummary
from ..studies.base.registry import build_checks
from . import reporting
from .evidence.rows import AUDIT
from .findings.options import FindingsOptions

if TYPE_CHECKING:
    from ..studies.base.work import Work
    from .findings.manifest import Located
    from .verdict.audited_data import AuditedData
    from .verdict.results import Verdict
    from .verdict.steps import AuditSteps

MAX_COUNTED_IMAGES = 1000
"""No further shard is indexed before the start, once this many images have been counted."""
logger = logging.getLogger(__name__)

SETUP_LOGGERS = ("pixel_quorum.models", "pixel_quorum.data.packers.list_labels")
"""Their warnings cast doubt on the predictions or the labels, so the verdict repeats them."""
FINDINGS_ANNOUNCEMENT = "Looking for error slices and shortcuts ..."


def audit_model(settings: dict[str, Any], earlier: str | None = None) -> Verdict | None:
    """Compute the missing rows of the verdict and then of the evidence, and report each.

    All steps share one start of Ray and one loaded model. `earlier` is the run directory of
    another model's audit of the same data, whose work on the images alone is reused.

    If too many rows fail, the successful rows are reported before the `RunError` is raised.
    """
    audit = _choose_images(_check_settings(settings))
    print("Checking a few images ...", flush=True)
    try:
        with (
            listen_for_stop(audit.settings) as stop,
            share_listings(),
            RunSession(
                "audit",
                stop,
                record=lambda known, _: record_command(known, is_repeat=True),
                announces_work=True,
            ) as session,
        ):
            work, warnings = audit.check_model(session)
            search_error = audit.reach_verdict(session, work, warnings, earlier)
            if not audit.has_evidence:
                return reporting.write_report(audit.settings, {"findings": None})
            outcome = audit.search_evidence(session, work)
    except RunError:
        audit.report_so_far()
        raise
    verdict = None
    if outcome.failure is None or outcome.row_counts.failures.total() < outcome.row_counts.present:
        verdict = reporting.write_report(audit.settings, audit.scopes)
    if failure := outcome.failure or search_error:
        raise failure
    return verdict


class _Audit:
    """The steps of an audit that need the model, in their order, and the state that they share.

    Attributes:
        settings: The settings, which each step completes with its choices.
        scopes: The rows to report, by the name of their study.
    """

    def __init__(self, settings: dict[str, Any], parts: AuditedData):
        self.settings = settings
        self.scopes: dict[str, RowScope | None] = {}
        self.has_evidence: bool = settings["evidence"]["enabled"]
        self._parts = parts
        self._findings = read_options(FindingsOptions, settings["findings"])
        self._n_images, self._is_counted = _count_images(build_dataset(settings))
        self._requested_fills = {role: settings[role] for role in ("masking", "second_masking")}
        self._verdict: StudySummary | None = None

    def check_model(self, session: RunSession) -> tuple[Work, list[str]]:
        """Complete, check and record the settings for the model, and return the doubts too."""
        settings = self.settings
        with collect_warnings(*SETUP_LOGGERS) as warnings:
            model = session.load_model(settings)
            from .evidence.build import build, choose_masking
            from .predictions.table_model import TableModel
            from .verdict.steps import (
                build_table_work,
                check_renamed_folders,
                check_threshold,
            )

            if isinstance(model, TableModel):
                work = build_table_work(settings, self._findings, model)
            else:
                settings = choose_masking(settings, model)
                work = build(settings, model=model)
        build_checks(work).check_settings()
        check_threshold(settings["threshold"], model)
        warnings += check_renamed_folders(settings, work)
        images = format_count(self._n_images, "images")
        if not self._is_counted:
            images = f"{self._n_images} or more images"
        print(f"{work.data.name}: {images}, {model.name}", flush=True)
        check = session.model.resolve_facts(settings, work)
        warnings += [work.classes.warning, check.question]
        session.lock_run_directory(settings["out"], settings["lock"]["wait_s"])
        record_command([settings])
        self.settings = settings
        return work, warnings

    def reach_verdict(
        self, session: RunSession, work: Work, warnings: list[str], earlier: str | None
    ) -> RunError | None:
        """Run the steps of the verdict. An error that still allows the evidence is returned."""
        from .verdict.steps import AuditSteps, describe_setup, reuse_earlier_audit

        located = reuse_earlier_audit(earlier, self.settings, work)
        setup, identities = describe_setup(self.settings, self._parts, work, warnings)
        steps = AuditSteps(
            session,
            self.settings,
            self._parts,
            replace(setup, command=get_single_command("audit")),
            identities,
            work.model.transform.channels,
            on_first_answer=reporting.announce_first_answer,
            on_verdict=partial(self._announce_verdict, session),
        )
        search_error = None
        try:
            if self.settings["findings"]["enabled"]:
                _compute_findings(session, steps, self._findings, located)
        except RunError as error:
            if session.stop.reason is not None or not self.has_evidence:
                raise
            search_error = error  # The images that can be read still get their evidence.
        if self.has_evidence:
            steps.record_leaks()
        return search_error

    def _announce_verdict(self, session: RunSession) -> None:
        """If the evidence follows, report the verdict now, and put the mistakes first."""
        if self.has_evidence:
            self.scopes["findings"] = None
            self._verdict = reporting.announce_verdict(self.settings)
            if self._verdict is not None:
                confusions = self._verdict.results.confusions
                session.first_images = {image for entry in confusions for image in entry.images}

    def search_evidence(self, session: RunSession, work: Work) -> Outcome:
        """Choose the fill and the images, and compute the evidence of each image."""
        from .fill_trial.choice import choose_fill

        n_images, is_counted = self._n_images, self._is_counted
        requested = self.settings | self._requested_fills
        settings = choose_fill(session, requested, work, n_images, partial(print, flush=True))
        limit, preview = settings["evidence"]["images"], None
        if limit and (limit < n_images or not is_counted):
            settings = _limit_evidence(session, settings, self._verdict)
        elif self._verdict is None:
            preview = self.report_so_far
        with tracking.track_evaluation(settings, self._verdict) as log_outcome:
            run = session.open_run(settings)
            self.scopes["audit"] = run.request.scope
            worklist = session.reconcile_rows(run)
            reporting.announce_evidence(worklist)
            outcome = session.compute(run, worklist, preview).raise_early_end()
            if outcome.computed_images:
                print(outcome.format_summary())
            log_outcome(outcome)
        if outcome.failure is None:
            print_failed_rows(outcome)
        return outcome

    def report_so_far(self) -> None:
        """Report the evidence that is stored for the latest request, if there is any."""
        scope = self.scopes.get("audit")
        if scope and scope.open(self.settings["out"], AUDIT).count_rows():
            reporting.write_report(self.settings, self.scopes, is_final=False)


def _check_settings(settings: dict[str, Any]) -> dict[str, Any]:
    """Refuse what is wrong whatever the model and the images are, and return the settings."""
    if _is_table(settings):  # The evidence needs the network, so only the first pass is left.
        switches = {"evidence": False, "findings": True}
        settings = settings | {x: settings[x] | {"enabled": switches[x]} for x in switches}
    has_findings = settings["findings"]["enabled"]
    if not (has_findings or settings["evidence"]["enabled"]):
        raise UsageError(
            "findings.enabled=false and evidence.enabled=false leave nothing to compute. Remove "
            "one of them."
        )
    if settings["threshold"] is not None and not has_findings:
        raise UsageError(
            "threshold needs the scores that findings.enabled=false leaves out. Remove one of them."
        )
    if settings["require"] or settings["checks"]:
        from .verdict.steps import check_gate_settings

        check_gate_settings(settings)
    check_run_directory(settings)
    tracking.check_tracker_available(settings)
    return settings


def _is_table(settings: Mapping[str, Any]) -> bool:
    """Return whether a table of predictions stands for the model, without importing PyTorch."""
    return settings["model"]["_target_"].endswith(".PredictionTable")


@share_listings()
def _choose_images(settings: dict[str, Any]) -> _Audit:
    """Choose the held-out images and the training images."""
    from .verdict.audited_data import NO_TRAINING, divide_data

    check_listed_keys(build_dataset(settings))
    path = settings["train"]
    parts = divide_data(settings, None if path in (None, NO_TRAINING) else compose_dataset(path))
    settings = {**settings, "dataset": parts.held_out}
    if _is_table(settings):
        settings, parts = _import_table(settings, parts)
    return _Audit(settings, parts)


def _import_table(
    settings: dict[str, Any], parts: AuditedData
) -> tuple[dict[str, Any], AuditedData]:
    """Match a table of predictions to the images, and leave out the images that it lacks."""
    from .similarity.build import select_images
    from .verdict.prediction_import import import_predictions

    table = import_predictions(settings)
    print(table.reading, flush=True)
    for warning in table.warnings:
        logger.warning("%s", warning)
    settings = {**settings, "model": table.model}
    if table.images is not None:
        requested = select_images(settings, [*table.images, *table.missing])["dataset"]
        settings, parts = select_images(settings, table.images), replace(parts, requested=requested)
    dataset, warnings = settings["dataset"], [*parts.warnings, *table.warnings]
    return settings, replace(
        parts, held_out=dataset, warnings=warnings, table_reading=table.reading
    )


def _count_images(data: Shards) -> tuple[int, bool]:
    """Count the images of the first shards, and return whether the dataset has no further shard.

    This reports a mistake in the dataset before the model is loaded.
    """
    n_images = 0
    for _, positions in data.select_samples():
        if n_images >= MAX_COUNTED_IMAGES:
            return n_images, False
        n_images += len(positions)
    return n_images, True


def _compute_findings(
    session: RunSession, steps: AuditSteps, options: FindingsOptions, located: Located | None
) -> None:
    """Compute the rows behind the verdict, or warn if the model or the dataset rules that out."""
    from .findings.base.step_runner import HelperStudy
    from .findings.search.steps import compute_findings

    settings = steps.settings
    print(f"\n{FINDINGS_ANNOUNCEMENT}", flush=True)
    try:
        helper = HelperStudy(session, "findings")
        compute_findings(settings, helper, options, steps.list_steps(), located)
    except UsageError as error:
        if not settings["evidence"]["enabled"]:
            raise
        logger.warning("The search for shortcuts is left out. %s", error)


def _limit_evidence(
    session: RunSession, settings: dict[str, Any], verdict: StudySummary | None
) -> dict[str, Any]:
    """Select `evidence.images` images. The run directory still records the whole dataset."""
    from .similarity.build import select_images
    from .verdict.evidence_images import choose_evidence_images

    confusions = verdict.results.confusions if verdict else ()
    limit = settings["evidence"]["images"]
    images = choose_evidence_images(build_dataset(settings), confusions, limit)
    print(f"Sufficient subsets are searched in {format_count(len(images), 'images')}.", flush=True)
    session.study.record = lambda *_: record_command([settings], is_repeat=True)
    return select_images(settings, images)


def get_exit_status(settings: Mapping[str, Any], verdict: Verdict | None) -> int:
    """Return the status of the command. Without a verdict, any requirements are undecided."""
    from .verdict.decision import EXIT_STATUSES

    if verdict is None:
        return EXIT_STATUSES["undecided"] if settings["require"] else 0
    return verdict.assessment.exit_status
