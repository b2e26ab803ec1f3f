"""Print what `pixel-quorum evaluate` would take with the same settings; nothing is written.

Images, forwards, device hours from a few timed images, the memory of the largest batch beyond the
model, and bytes of output, method by method.

    pixel-quorum plan experiment=quickstart
"""

from dataclasses import dataclass
from typing import Any

from jobs.evaluate import EvaluateConfig
from pipeline.components.limits import at_least, setting
from pipeline.config import entry_point

SECONDS = 30
"""For timing: with the start of the process and the model, a minute at most."""


@dataclass
class PlanConfig(EvaluateConfig):
    """Settings: those of `pixel-quorum evaluate`, and how many images are timed."""

    timed_images: int = setting(4, at_least(1))


@entry_point("plan", PlanConfig, positional_setting="dataset")
def main(settings: dict[str, Any]) -> None:
    """Time a few images on this machine's device; nothing is written."""
    import torch

    from pipeline.evaluation.build import build_curves_work
    from pipeline.evaluation.stored_orders import resolve_stored_orders
    from pipeline.preflight import plan
    from pipeline.system.failures import format_failure_reasons

    device = "cuda" if torch.cuda.is_available() else "cpu"
    _say("loading the model")
    evaluation = build_curves_work(resolve_stored_orders(settings), device)
    _say("indexing the data set")
    refs = list(evaluation.data.index())
    plans = plan.estimate_costs(
        evaluation,
        refs,
        timed_images=settings["timed_images"],
        seconds=SECONDS,
        report_progress=_say,
    )
    print(f"{settings['dataset']['name']}: {len(refs)} images; one {device}, timed on this machine")
    print(f"{'method':18} {'forwards':>16} {'device hours':>13} {'peak':>11} {'output':>10}")
    for line in plans:
        print(
            f"{line.method:18} {line.forwards:16,} {line.device_hours:13.3f} "
            f"{line.peak_bytes / 1e6:8.0f} MB {line.bytes / 1e6:7.2f} MB"
        )
    total = sum(line.device_hours for line in plans)
    print(f"{'in all':18} {sum(p.forwards for p in plans):16,} {total:13.3f}")
    for line in plans:
        if line.is_upper_bound:
            print(f"{line.method} takes long to time: counted by the forwards it may need at most")
        if failed := sum(line.failures.values()):
            print(
                f"{line.method} fails on {failed} of the timed images: {format_failure_reasons(line.failures)}"
            )


def _say(text: str) -> None:
    print(f"{text} ...", flush=True)


if __name__ == "__main__":
    main()
