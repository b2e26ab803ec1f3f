"""Find the evidence for each prediction of a model, look for shortcuts, and write one report.

The evidence of an image is a small set of patches that alone gives the predicted class, with at
least half of the whole image's probability. The command also finds a small set whose removal
changes the prediction, and tests the evidence under a second fill and against a wrong class. It
then looks for shortcuts, as `pixel-quorum findings` does.

A first report covers a few images. After Ctrl-C, the report covers the finished images, and the
same command continues the audit. There is one row for each image in <out>/audit.

    pixel-quorum audit photos/ model=resnet50
    pixel-quorum audit photos/ model=google/vit-base-patch16-224 dataset.limit=100
    pixel-quorum audit photos/ model=resnet18 model.weights=mine.pth evidence.share=0.9
    pixel-quorum audit photos/ model=resnet50 findings.enabled=false tracking=online
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, ClassVar

from omegaconf import MISSING
from pixel_quorum.components.limits import at_least, between, one_of, setting, up_to
from pixel_quorum.components.options import read_options
from pixel_quorum.config import entry_point, record_command
from pixel_quorum.config.schema import (
    WRITABLE_DIRECTORY,
    ClusterConfig,
    EngineConfig,
    LockConfig,
    TrackingConfig,
)
from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.findings.options import FindingsOptions
from pixel_quorum.system.counts import format_count, format_subject

from . import aggregate, evaluate, run

if TYPE_CHECKING:
    from pixel_quorum.data.shards import Shards
    from pixel_quorum.models import Model
    from pixel_quorum.run.outcome import Outcome
    from pixel_quorum.run.session import Preview, RunSession
    from pixel_quorum.run.worklist import ScanCounts, Worklist
    from pixel_quorum.storage import RowScope

MAX_COUNTED_IMAGES = 1000
"""No further shard is indexed before the start, once this many images have been counted."""
FINDINGS_ANNOUNCEMENT = "Looking for shortcuts ..."


@dataclass
class EvidenceConfig:
    """The definition of evidence, and its control. conf/audit.yaml describes each setting."""

    share: float = setting(0.5, between(0, 1))
    max_size: float = setting(0.5, up_to(1))
    heatmap: bool = True
    controls: float = setting(0.1, between(0, 1))
    seed: int = setting(0, at_least(0))


@dataclass
class AuditFindingsConfig(FindingsOptions):
    """The search for shortcuts that follows the evidence. conf/audit.yaml describes it."""

    enabled: bool = True


@dataclass
class AuditConfig:
    """The settings of this job. conf/audit.yaml describes them."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    dataset: Any = MISSING
    model: Any = MISSING
    players: Any = MISSING
    masking: Any = None
    second_masking: Any = MISSING
    evidence: EvidenceConfig = field(default_factory=EvidenceConfig)
    findings: AuditFindingsConfig = field(default_factory=AuditFindingsConfig)
    engine: EngineConfig = field(default_factory=EngineConfig)
    cluster: ClusterConfig = field(default_factory=ClusterConfig)
    retry: str = setting("none", one_of("none", "failed"))
    max_failed: float = setting(0.05, between(0, 1))
    lock: LockConfig = field(default_factory=LockConfig)
    tracking: TrackingConfig = field(default_factory=TrackingConfig)
    plugins: list[str] = field(default_factory=list)


@entry_point("audit", AuditConfig, positional_setting="dataset")
def main(settings: dict[str, Any]) -> None:
    """Compute the missing evidence and the findings, write the report, and print its results.

    All steps share one start of Ray and one loaded model.

    Args:
        settings: The validated settings; see `AuditConfig`.

    Raises:
        UsageError: If the settings cannot work.
        RunError: If the audit ends early, or too many rows have failed. The rows that succeeded are
            reported first.
    """
    from pixel_quorum.auditing.rows import AUDIT
    from pixel_quorum.data import build_dataset
    from pixel_quorum.run.session import Preview, RunSession
    from pixel_quorum.run.stopping import listen_for_stop
    from pixel_quorum.storage import RunDir

    from pixel_quorum import tracking

    config = read_options(AuditConfig, settings)
    run.check_run_directory(settings)
    tracking.check_tracker_available(settings)
    data = build_dataset(settings)
    n_images, is_counted = _count_images(data)
    is_new = not RunDir(config.out, AUDIT).list_parts()
    preview_selection = _select_preview(config.dataset, n_images, is_counted) if is_new else None
    announcer = AuditAnnouncer(data, total_images=n_images, is_counted=is_counted)
    scopes: list[RowScope] = []

    def report_so_far() -> None:
        """Report the evidence that is stored for the latest request, if there is any."""
        if scopes and scopes[-1].open(config.out, AUDIT).count_rows():
            no_tracking = {**settings["tracking"], "mode": "disabled"}
            write_report(
                settings | {"tracking": no_tracking}, {"audit": scopes[-1]}, is_final=False
            )

    print("Checking a few images ...", flush=True)
    try:
        with (
            listen_for_stop(settings) as stop,
            RunSession(
                "audit",
                stop,
                record=record_command,
                on_worklist=announcer,
                images=n_images if preview_selection else 0,
                on_scope=scopes.append,
            ) as session,
        ):
            settings = _choose_masking(session, settings)
            preview = None
            if preview_selection:
                preview_settings = settings | {"dataset": config.dataset | preview_selection}
                preview = Preview(preview_settings, n_images, report_so_far)
            outcome = _compute_evidence(session, settings, preview)
            reported: dict[str, RowScope | None] = {"audit": outcome.scope}
            if outcome.failure is None and config.findings.enabled:
                reported |= _compute_findings(session, settings)
    except RunError:
        report_so_far()
        raise
    if outcome.failure is None or outcome.row_counts.failures.total() < outcome.row_counts.present:
        write_report(settings, reported)
    if outcome.failure is not None:
        raise outcome.failure


def write_report(
    settings: Mapping[str, Any], scopes: "Mapping[str, RowScope | None]", *, is_final: bool = True
) -> None:
    """Aggregate the rows of an audit into the HTML report, and print its results and its path.

    Args:
        settings: The settings of the audit. `out`, `tracking`, `plugins` and
            `findings.confidence` go on to `aggregate`.
        scopes: The rows to report, by the name of their study.
        is_final: Whether the audit has finished. If not, only the headline is printed.
    """
    shared_settings = {name: settings[name] for name in ("out", "tracking", "plugins")}
    shared_settings["confidence"] = settings["findings"]["confidence"]
    defaults = aggregate.main.settings([f"out={shared_settings['out']}"])
    _, report_path, summaries = aggregate.aggregate_and_report(defaults | shared_settings, scopes)
    text = "\n\n".join(summary.terminal_text for summary in summaries)
    result = f"\n{text}\n" if is_final else run.PARTIAL_REPORT_PREFIX + text.partition("\n")[0]
    print(f"{result}\nreport: {report_path}", flush=True)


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


def _choose_masking(session: "RunSession", settings: dict[str, Any]) -> dict[str, Any]:
    """Return the settings with the masking that suits the model, unless the user has chosen one."""
    if settings["masking"]:
        return settings
    model = session.load_model(settings)
    from pixel_quorum.auditing.build import choose_masking

    return choose_masking(settings, model)


def _compute_evidence(
    session: "RunSession", settings: dict[str, Any], preview: "Preview | None"
) -> "Outcome":
    """Compute the missing evidence, print how long that took, and log the run to the tracker."""
    from pixel_quorum import tracking

    with tracking.track_evaluation(settings) as log_outcome:
        outcome = session.complete_after_preview(settings, preview)
        if outcome.computed_images:
            print(outcome.format_summary())
        log_outcome(outcome)
    if outcome.failure is None:
        evaluate.print_failed_rows(outcome)
    return outcome


def _compute_findings(session: "RunSession", settings: dict[str, Any]) -> dict[str, None]:
    """Look for shortcuts with the same workers, and return the study to add to the report.

    A model or dataset that allows no findings gets a warning, and keeps its evidence.
    """
    from pixel_quorum.findings.steps import compute_findings

    print(f"\n{FINDINGS_ANNOUNCEMENT}", flush=True)
    session.switch_to_helper_study("evidence")
    try:
        compute_findings(settings, session, read_options(FindingsOptions, settings["findings"]))
    except UsageError as error:
        print(f"warning: The search for shortcuts is left out. {error}", flush=True)
        return {}
    return {"evidence": None}


@dataclass
class AuditAnnouncer(run.RunAnnouncer):
    """Prints the plan of an audit, and warnings about the first images.

    Attributes:
        is_counted: Whether `total_images` covers all shards.
    """

    has_curves: ClassVar[bool] = False
    is_counted: bool = True

    def _print_plan(self, worklist: "Worklist") -> None:
        """Print the dataset, the model, and how many images are already done."""
        work: Any = worklist.work
        n_images = self.total_images or worklist.counts.images
        images = (
            format_count(n_images, "images") if self.is_counted else f"{n_images} or more images"
        )
        print(f"{self.data.name}: {images}, {work.model.name}")
        plan = f"Searching {work.n_players} patches per image for the evidence of its prediction."
        if n_done := worklist.counts.images - worklist.counts.missing_images:
            plan += f" {format_subject(n_done, 'images', 'are')} already done."
        print(f"{plan} Ctrl-C stops the audit and reports the finished images.", flush=True)

    def _print_duration(self, model: "Model", counts: "ScanCounts") -> None:
        """Print nothing. The time depends on the fast copy, so the progress display measures it."""


if __name__ == "__main__":
    main()
