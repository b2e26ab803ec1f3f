"""Estimate the cost of running `pixel-quorum run` with the same settings.

The command times a few images on this machine and writes no files. For each method it prints the
forward passes, the device hours, the memory that the largest batch needs in addition to the model,
and the size of the results. A run can need a few passes less, because a point that two curves share
is evaluated once.

    pixel-quorum plan experiment=quickstart
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from pixel_quorum.core.components.limits import at_least, setting
from pixel_quorum.core.components.options import read_options
from pixel_quorum.core.system.counts import format_count
from pixel_quorum.core.system.error_messages import end_sentence
from pixel_quorum.core.system.failures import format_failure_reasons
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.job_schemas import RunConfig

if TYPE_CHECKING:
    from pixel_quorum.curves.costs import MethodCost

TIMING_BUDGET_S = 30
"""The time for all measurements. With start-up and model loading, the command takes a minute."""


@dataclass
class PlanConfig(RunConfig):
    """The settings of `pixel-quorum run`, plus the number of images to time."""

    timed_images: int = setting(4, at_least(1))


@entry_point("plan", PlanConfig, positional_setting="dataset")
def main(settings: dict[str, Any]) -> None:
    """Time a few images on this machine, and print the estimated cost of each method."""
    from pixel_quorum.core.system.devices import choose_device
    from pixel_quorum.curves.build import build
    from pixel_quorum.curves.costs import estimate_costs
    from pixel_quorum.curves.run import prepare_run
    from pixel_quorum.data.summary import summarize_dataset
    from pixel_quorum.studies.base.work import load_configured_model

    config = read_options(PlanConfig, settings)
    evaluation = prepare_run(settings)
    device = choose_device()
    _print_progress("Loading the model")
    work = build(evaluation, model=load_configured_model(settings, device))
    _print_progress("Indexing the dataset")
    print(summarize_dataset(work.data), flush=True)
    refs = list(work.data.index())
    costs = estimate_costs(
        work,
        refs,
        timed_images=config.timed_images,
        seconds=TIMING_BUDGET_S,
        report_progress=_print_progress,
    )
    dataset_name = config.dataset["name"]
    images = format_count(len(refs), "images")
    print(f"{dataset_name}: {images}. The times are for one {device} of this machine.")
    _print_cost_table(costs)
    _print_disk_space(costs, len(refs))
    _print_caveats(costs)
    for line in work.scorings[0].metric_list.describe_gaps():
        print(line)


def _print_progress(step: str) -> None:
    """Print the description of a step at once, before the step runs."""
    print(f"{step} ...", flush=True)


def _print_cost_table(costs: Sequence[MethodCost]) -> None:
    """Print one line for each method, and a line with the totals."""
    print(f"{'method':18}   forward passes  device hours peak memory     output")
    for cost in costs:
        print(
            f"{cost.method:18} {cost.forwards:16,} {cost.device_hours:13.3f} "
            f"{cost.peak_bytes / 1e6:8.0f} MB {cost.bytes / 1e6:7.2f} MB"
        )
    total_forwards = sum(cost.forwards for cost in costs)
    total_hours = sum(cost.device_hours for cost in costs)
    print(f"{'total':18} {total_forwards:16,} {total_hours:13.3f}")


def _print_disk_space(costs: Sequence[MethodCost], n_images: int) -> None:
    """Print the size of all rows, and of the rows of one image."""
    n_bytes = sum(cost.bytes for cost in costs)
    image_kb = n_bytes / n_images / 1e3
    total = f"{n_bytes / 1e9:,.1f} GB" if n_bytes >= 1e9 else f"{n_bytes / 1e6:.2f} MB"
    print(f"The rows need about {total} of disk space, or {image_kb:,.1f} kB per image.")


def _print_caveats(costs: Sequence[MethodCost]) -> None:
    """Print a line for each method that ran out of time or that failed on an image."""
    for cost in costs:
        if cost.is_extrapolated:
            print(
                f"{cost.method} is too slow to time completely, so its time is extrapolated from "
                "its first passes."
            )
        if cost.failures:
            n_failed = sum(cost.failures.values())
            reasons = end_sentence(format_failure_reasons(cost.failures))
            print(f"{cost.method} fails on {n_failed} of the timed images: {reasons}")


if __name__ == "__main__":
    main()
