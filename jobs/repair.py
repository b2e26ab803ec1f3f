"""Move a model's threshold or refit its last layer, and count the mistakes that this corrects.

The command tries the smallest change first, which moves only the biases. For the chosen findings of
`audit` or `findings`, it builds counter-examples. With field=<path>, labelled images from the place
of use join the fit and judge it. On images that the fit did not see, it compares the mistakes, the
groups and the shortcuts before and after. It accepts the repair, refuses it, or says how many
images are needed to decide. It accepts nothing until the audit or dataset.identity says which
images share a subject. New weights go into a directory of their own. The exit status is 3 without
weights, and 4 if the repair has weights but is undecided. If the layer cannot be refitted, the
command writes the counter-examples as a WebDataset. Run it again to resume.

    pixel-quorum repair out=runs/mine
    pixel-quorum repair out=runs/mine dataset.identity=none
    pixel-quorum repair out=runs/mine field=photos-from-use/
    pixel-quorum repair out=runs/mine 'groups=[camera]'
    pixel-quorum repair out=runs/mine 'findings=[mark-1-5d7f]'
    pixel-quorum repair out=runs/mine 'findings=[context-0,context-701]' tolerance.accuracy=0.02
    pixel-quorum repair out=runs/mine 'findings=[context-0]' export=true to=counter-examples
"""

import dataclasses
import sys
from dataclasses import dataclass
from typing import Any

from omegaconf import MISSING

from pixel_quorum.audits.repair.options import RepairOptions
from pixel_quorum.core.components.limits import between, one_of, setting
from pixel_quorum.core.system.exit_statuses import REJECTED_STATUS, UNDECIDED_STATUS
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.schema import (
    WRITABLE_DIRECTORY,
    ClusterConfig,
    LockConfig,
    TrackingConfig,
)


@dataclass(frozen=True)
class RepairConfig(RepairOptions):
    """The settings of this job. conf/repair.yaml describes them."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    to: str | None = setting(None, WRITABLE_DIRECTORY)
    retry: str = setting("none", one_of("none", "failed"))
    max_failed: float = setting(0.05, between(0, 1))
    cluster: ClusterConfig = dataclasses.field(default_factory=ClusterConfig)
    lock: LockConfig = dataclasses.field(default_factory=LockConfig)
    tracking: TrackingConfig = dataclasses.field(default_factory=TrackingConfig)
    plugins: list[str] = dataclasses.field(default_factory=list)


@entry_point("repair", RepairConfig)
def main(config: RepairConfig, settings: dict[str, Any]) -> None:
    """Repair the chosen findings, and print, report and track the outcome.

    The exit status is 3 if no weights are written, and 4 if they are written only for a trial.
    """
    from pixel_quorum.audits.repair.steps import repair_model
    from pixel_quorum.runtime import tracking
    from pixel_quorum.runtime.config.composition import compose_dataset
    from pixel_quorum.runtime.run.session import RunSession
    from pixel_quorum.runtime.run.stopping import listen_for_stop

    tracking.check_tracker_available(settings)
    field_dataset = None if config.field is None else compose_dataset(config.field)
    with (
        listen_for_stop(settings) as stop,
        RunSession("repair", stop, record=lambda *_: None, record_scope=False) as session,
    ):
        result = repair_model(settings, session, config, field_dataset)
        report_path = result.write_report()
    details = " ".join(f"{topic.heading}. {topic.text}" for topic in result.topics)
    texts = {"status": result.status, "summary": " ".join(result.summary), "details": details}
    texts["decision"] = result.decision or result.status
    texts |= {"model": result.model, "weights": result.original_weights}
    tracking.log_repair(settings, result.fingerprint, result.numbers | texts)
    print(f"\n{result.format_screen()}\n\nreport: {report_path}")
    if result.status == "refused":
        sys.exit(REJECTED_STATUS)
    if result.decision == "undecided":
        sys.exit(UNDECIDED_STATUS)


if __name__ == "__main__":
    main()
