"""MoXI's Fig. 5 with ground truth: pairs of photographs, each class explained in turn.

Prints how often the class could be made the prediction, and which share of its players lies in the
half that shows it.

    pixel-quorum fig5
"""

import json
from pathlib import Path
from shlex import quote
from typing import Any

from jobs.evaluate import RETRY_HINT, EvaluateConfig
from pipeline.config import entry_point, record_command


@entry_point("fig5", EvaluateConfig)
def main(settings: dict[str, Any]) -> None:
    """Pack, evaluate what is missing, tell."""
    import numpy as np

    from pipeline.data.packing import pack_shards, plan_packing
    from pipeline.evaluation.rows import CURVES
    from pipeline.reproductions.composites import Composites
    from pipeline.run.session import run_study
    from pipeline.storage import RunDir
    from pipeline.storage.directory import Storage

    folder = Path(settings["dataset"]["shards"]).parent
    plan = plan_packing(Composites(), name="composite", samples_per_shard=28)
    pack_shards(plan, Storage(str(folder)), source={"composites": "of the demo's photographs"})
    outcome = run_study("curves", settings, record=record_command)
    every = RunDir(settings["out"], CURVES).read().to_pylist()
    rows = [r for r in every if r["method"] == "class_targeted"]
    failed = sum(r["status"] != "ok" for r in rows)
    found = [r | json.loads(r["details"]) for r in rows if r["status"] == "ok"]
    reached = [r for r in found if r["reached"]]
    inside = np.array([_measure_fraction_in_label_half(r) for r in reached])
    hidden = [r["phase_a"] for r in reached]
    print(f"{len(found)} composites and classes ({failed} failed)")
    print(f"the class became the prediction: {_share([r['reached'] for r in found])}")
    if reached:
        print(f"players hidden in phase A: {np.mean(hidden):.1f} on average")
        print(f"phase B mostly in the class's half: {_share((inside > 0.5).tolist())}")
        print(f"share of phase B's players in that half: {100 * inside.mean():.0f} % on average")
    if others := [
        _measure_fraction_in_label_half(r) > 0.5 for r in reached if r["prediction"] != r["target"]
    ]:
        print(f"mostly in it, of those not predicted at first: {_share(others)}")
    print(outcome.row_counts)
    if (
        outcome.failure_summary
    ):  # composites that the model knows no class of are no failure of the figure
        print(f"{outcome.failure_summary}; {RETRY_HINT}")
    place = quote(f"out={settings['out']}")
    print(f"next: pixel-quorum aggregate {place}")


def _share(answers: list[bool]) -> str:
    """How many are true, with Wilson's interval."""
    from pipeline.statistics.certainty import estimate_proportion

    if not answers:
        return "none"
    mean, low, high = (100 * one for one in estimate_proportion(sum(answers), len(answers)))
    return f"{sum(answers)} of {len(answers)}, {mean:.0f} % [{low:.0f}, {high:.0f}]"


def _measure_fraction_in_label_half(row: dict[str, Any]) -> float:
    """Share of phase B's players in the label's half; those that straddle the middle count half."""
    import numpy as np

    grid = round(row["n_players"] ** 0.5)
    column = np.array(row["order"][row["phase_a"] :]) % grid
    left = np.clip(grid / 2 - column, 0, 1).mean()  # how much of a player lies left of the middle
    return float(left if row["key"].endswith("left") else 1 - left)


if __name__ == "__main__":
    main()
