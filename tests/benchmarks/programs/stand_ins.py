"""Replacements that make a benchmark small, or that stand for code which is not installed."""

import json
import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from benchmarks.paper_protocols import ours
from tests.support.forks import TIMEOUT_S, ForkedProcess
from tests.support.processes import ROOT

NO_RAY = "cluster.actors=0"
JOBS_WITH_WORKERS = [f"pixel_quorum.jobs.{x}" for x in ("run", "audit", "repair", "reevaluate")]
PROTOCOLS = json.loads(ours.RECORD.read_text())
METRICS = json.loads((ROOT / "tests/fixtures/outside_metrics.json").read_text())


@dataclass(frozen=True)
class Changed:
    """A patch whose value is computed from the original value."""

    change: Callable[[Any], Any]


def bind(**options: Any) -> Changed:
    """Give a function other defaults."""
    return Changed(lambda function: partial(function, **options))


def force(**options: Any) -> Changed:
    """Replace some keyword arguments in every call of a function."""
    return Changed(lambda function: lambda *args, **kwargs: function(*args, **kwargs | options))


def keep_first(count: int) -> Changed:
    return Changed(lambda values: values[:count])


def extend_search(*settings: str) -> Changed:
    """Make `measure_search` compute without Ray, and with further settings."""
    return Changed(lambda search: lambda own, *rest: search([*own, NO_RAY, *settings], *rest))


def measure_fork(
    checkout, arguments, log, marks=(), *, until=None, kill_when=None, variables=None, statuses=(0,)
):
    """Stand for `measure_command`, but save each command its imports and the start of Ray."""
    arguments = [*arguments, *[NO_RAY] * (arguments[0] in JOBS_WITH_WORKERS)]
    started_at = time.monotonic()
    process = ForkedProcess(*arguments, cwd=checkout, env=os.environ | (variables or {}))
    while True:
        status = process.returncode
        log.write_text(output := process.stdout + process.stderr)
        if (until and until in output) or (kill_when and kill_when()):
            process.kill()
            break
        if status is not None or time.monotonic() - started_at > TIMEOUT_S:
            process.kill()
            assert status in statuses and not until and not kill_when, output
            break
        time.sleep(0.05)
    reached = [mark for mark in marks if mark in output]
    seconds = dict.fromkeys([*reached, "end"], time.monotonic() - started_at)
    return {"wall_s": seconds, "cpu_s": seconds, "peak_gb": 0.0}


def list_disagreements(label_n, probability_nK, **options):
    """Stand for cleanlab's `find_label_issues`."""
    return (probability_nK.argmax(1) != label_n).nonzero()[0]


def replay_outside_metrics(outside):
    """Stand for `Outside.compare_all`, with the recorded values of two metrics."""
    for metric in ("regions", "energy"):
        yield metric, METRICS[metric][str(outside.case)], None


class RecordedAuthors:
    """Stands for the scripts of Chefer et al. and of TiS, with their recorded results."""

    def __init__(self, chefer: Path, tis: Path, folder: Path):
        self._record = {}

    def explain(self, transform, target):
        self._record = PROTOCOLS["tis" if transform is ours.TIS_TRANSFORM else target]
        return self._record["heatmaps"]

    def compute_chefer_table(self, heatmaps):
        return self._record["values"]

    def compute_tis_curves(self, heatmaps, n_steps):
        return self._record["values"]
