"""Reproduce Fig. 5 of MoXI with ground truth: explain each class of two images side by side.

The method first hides regions until the class becomes the prediction (phase A). It then hides the
regions that support the class (phase B). The command prints how often the class became the
prediction, and which fraction of the supporting regions lies in the half that shows the class.

    pixel-quorum fig5
"""

import json
from collections.abc import Sequence
from pathlib import Path
from shlex import quote
from statistics import fmean
from typing import Any

from pixel_quorum.core.components.metric_settings import check_single_metric
from pixel_quorum.runtime.config import entry_point, record_command
from pixel_quorum.runtime.config.job_schemas import RunConfig


@entry_point("fig5", RunConfig)
def main(config: RunConfig, settings: dict[str, Any]) -> None:
    """Pack pairs of images side by side, compute their missing rows and print the results.

    Failed rows are reported, but do not change the exit status.
    """
    from pixel_quorum.core.storage import Storage
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.curves.run import prepare_run, write_report
    from pixel_quorum.data.packing import pack_shards, plan_packing
    from pixel_quorum.runtime.completion import RETRY_HINT
    from pixel_quorum.runtime.run.session import run_study

    from .reproductions.composites import Composites

    check_single_metric(config.metrics)
    shard_directory = Storage(str(Path(config.dataset["shards"]).parent))
    plan = plan_packing(Composites(), name="composite", samples_per_shard=28)
    # The source is stored with the shards and compared later, so its wording must not change.
    pack_shards(plan, shard_directory, source={"composites": "of the demo's photographs"})
    outcome = run_study("curves", prepare_run(settings), record=record_command)
    rows = outcome.scope.open(config.out, CURVES).read().to_pylist()
    _print_results([row for row in rows if row["method"] == "class_targeted"])
    print(outcome.row_counts)
    # Failed rows do not fail this command, because the model may recognise neither half's class.
    if outcome.failure_summary:
        print(outcome.failure_summary, RETRY_HINT, sep="\n")
    if config.report:
        write_report(settings, scope=outcome.scope)
    else:
        print(f"next: pixel-quorum aggregate {quote(f'out={config.out}')}")


def _print_results(rows: Sequence[dict[str, Any]]) -> None:
    """Print how often the class became the prediction, and where its regions lie.

    Phase A hides regions until the class is predicted, and phase B hides the regions that support
    it. Failed rows are only counted. The regions are described only for rows whose class became the
    prediction.
    """
    results = [row | json.loads(row["details"]) for row in rows if row["status"] == "ok"]
    print(f"{len(results)} composites and classes ({len(rows) - len(results)} failed)")
    print(f"The class became the prediction: {_format_rate([row['reached'] for row in results])}")
    reached = [row for row in results if row["reached"]]
    if not reached:
        return
    fractions = [_measure_fraction_in_label_half(row) for row in reached]
    is_mostly_inside = [fraction > 0.5 for fraction in fractions]
    mean_hidden = fmean(row["phase_a"] for row in reached)
    print(f"Mean number of regions hidden in phase A: {mean_hidden:.1f}")
    print(f"Mean fraction of phase B's regions in the class's half: {100 * fmean(fractions):.0f} %")
    print(f"Most regions of phase B lie in the class's half: {_format_rate(is_mostly_inside)}")
    not_predicted_at_first = [
        is_inside
        for row, is_inside in zip(reached, is_mostly_inside, strict=True)
        if row["prediction"] != row["target"]
    ]
    if not_predicted_at_first:
        rate = _format_rate(not_predicted_at_first)
        print(f"The same, only for classes that were not predicted at first: {rate}")


def _format_rate(outcomes: list[bool]) -> str:
    """Return how many outcomes are true, as a count and in percent with Wilson's interval.

    The result is "none" if there are no outcomes.
    """
    from pixel_quorum.analysis.statistics.intervals import estimate_proportion

    if not outcomes:
        return "none"
    rate, low, high = (100 * value for value in estimate_proportion(sum(outcomes), len(outcomes)))
    return f"{sum(outcomes)} of {len(outcomes)}, {rate:.0f} % [{low:.0f}, {high:.0f}]"


def _measure_fraction_in_label_half(row: dict[str, Any]) -> float:
    """Return the fraction of the supporting regions that lie in the label's half of the image.

    A region that lies on the middle line counts half.

    The supporting regions are the regions that the class-targeted search hid in its phase B.
    """
    import numpy as np

    grid = round(row["n_players"] ** 0.5)
    columns = np.array(row["order"][row["phase_a"] :]) % grid
    left_fraction = np.clip(grid / 2 - columns, 0, 1).mean()
    return float(left_fraction if row["key"].endswith("left") else 1 - left_fraction)


if __name__ == "__main__":
    main()
