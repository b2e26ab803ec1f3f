"""Estimate the cost of `pixel-quorum run` with the same settings, and choose the size of a run.

The command computes a few images on this machine and writes no files. For each method it prints the
forward passes, the device hours, the memory that the largest batch needs in addition to the model,
and the disk space. dataset.limit may exceed the images that you have here.

With difference= and a finished pilot run in out, it finds the cheapest numbers of images and of
curve points that resolve this difference between any two methods, and prints the command.

    pixel-quorum plan photos/ model=resnet50 dataset.limit=50000
    pixel-quorum run photos/ model=resnet50 dataset.limit=30 out=runs/paper   # the pilot
    pixel-quorum plan photos/ model=resnet50 difference=0.01 out=runs/paper
"""

import math
import random
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from pixel_quorum.core.components.limits import above, at_least, setting
from pixel_quorum.core.system.counts import format_count
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.job_schemas import RunConfig

if TYPE_CHECKING:
    from pixel_quorum.data.shards import Shards

TIMING_BUDGET_S = 60
MAX_TIMED_IMAGES = 30


@dataclass(frozen=True)
class PlanConfig(RunConfig):
    """The settings of `pixel-quorum run`, plus those of the plan."""

    timed_images: int | None = setting(None, at_least(1))
    difference: float | None = setting(None, above(0))


@entry_point("plan", PlanConfig, positional_setting="dataset")
def main(config: PlanConfig, settings: dict[str, Any]) -> None:
    """Time a few images on this machine, and print the cost of the given or the needed run."""
    from pixel_quorum.core.system.devices import choose_device
    from pixel_quorum.curves.build import build
    from pixel_quorum.curves.forecast import CurvesForecast
    from pixel_quorum.curves.planning.costs import estimate_costs
    from pixel_quorum.curves.planning.pilot import read_own_forwards, read_pilot
    from pixel_quorum.curves.planning.sizes import list_run_sizes
    from pixel_quorum.curves.planning.text import PricedRun, format_command, format_sizes
    from pixel_quorum.curves.run import prepare_run
    from pixel_quorum.data.summary import summarize_dataset
    from pixel_quorum.inference.acceleration import pack_weights, supports_mixed_precision
    from pixel_quorum.preflight.mixed_precision import try_mixed_precision
    from pixel_quorum.studies.base.work import load_configured_model

    evaluation = prepare_run(settings)
    device = choose_device()
    _print_progress("Loading the model")
    work = build(evaluation, model=pack_weights(load_configured_model(settings, device)))
    _print_progress("Indexing the dataset")
    print(summarize_dataset(work.data), flush=True)
    refs = list(work.data.index())
    random.Random(0).shuffle(refs)  # The first images may all have one class.
    forecast = CurvesForecast(work, work.expected_rows, ())
    pilot = read_pilot(work, evaluation) if config.difference else None
    sizes = (
        list_run_sizes(forecast, pilot, config.difference) if pilot and config.difference else []
    )
    costs = estimate_costs(
        work,
        refs,
        timed_images=config.timed_images or MAX_TIMED_IMAGES,
        seconds=math.inf if config.timed_images else TIMING_BUDGET_S,
        report_progress=_print_progress,
    )
    stored_forwards = read_own_forwards(work, config.out)
    costs = [cost.with_pilot(stored_forwards.get(cost.method, ())) for cost in costs]

    run = PricedRun(forecast, costs, _count_priced_images(work.data, len(refs)))
    selections = work.data.select_samples_without("limit", "per_class", "slice")
    n_available = sum(len(positions) for _, positions in selections)
    command = ""
    if pilot and config.difference:
        runs = {size: run.resize(size.n_images, size.curve_points) for size in sizes}
        possible = [size for size in sizes if size.n_images <= n_available] or sizes
        cheapest = min(possible, key=lambda size: runs[size].hours)
        print(format_sizes(pilot, config.difference, runs, cheapest), end="\n\n")
        run, command = runs[cheapest], format_command(cheapest)
    images = format_count(run.n_images, "images")
    print(f"{config.dataset['name']}: {images}. The times are for one {device} of this machine.")
    print(run.format_costs(), flush=True)
    if config.engine.precision == "fp32" and supports_mixed_precision(work.model):
        print(run.describe_mixed_precision(try_mixed_precision(work)))
    lines = [] if pilot else [run.describe_curve_points()]
    lines += [*run.list_caveats(), *work.scorings[0].metric_list.describe_gaps()]
    if run.n_images > n_available:
        lines.append(f"The data set has only {format_count(n_available, 'images')} here.")
    print(*filter(None, [*lines, command]), sep="\n")


def _print_progress(step: str) -> None:
    """Print the description of a step at once, before the step runs."""
    print(f"{step} ...", flush=True)


def _count_priced_images(data: Shards, n_found: int) -> int:
    """Return `dataset.limit` even if fewer images are here, unless other settings choose fewer."""
    is_narrowed = data.slice or data.per_class or data.keys is not None
    return n_found if is_narrowed else data.limit or n_found


if __name__ == "__main__":
    main()
