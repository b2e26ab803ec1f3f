"""After any sequence of ordinary steps, a directory gives the results of a new one.

`SEQUENCES=200 pytest -m '' tests/jobs/test_sequences.py` tries more of the seeded sequences.
"""

import json
import os
import random
import shutil
import signal
from contextlib import suppress
from pathlib import Path
from tempfile import mkdtemp
from unittest.mock import patch

import numpy as np
import pytest

from pixel_quorum.core.storage import RunDir, open_rows
from pixel_quorum.curves.analysis.aggregate import aggregate_curves
from pixel_quorum.curves.report.metric_table import build_metric_tables
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import RunError
from pixel_quorum.runtime.run.driver import Driver
from pixel_quorum.studies.base import AggregationOptions
from tests.support import paper

DEFAULT_SEEDS = (0, 1, 11)
"""Seed 1 notices a baseline that changes, and seed 11 notices estimates that are not replaced."""
N_IMAGES, N_ROUNDS = 3, 3
METHODS = ("mine.py:ours", "saliency", "random_0")
METRICS = ("regions", "mine.py:kept", "mask_energy")
SWEEPS = ("model.weights=first.pth,second.pth", "curve_points=null,1", "metrics.kept.share=0.2,0.9")


class Researcher:
    """Changes the project and its command at random, and checks each finished command."""

    def __init__(self, seed):
        self.random, self.rng = random.Random(seed), np.random.default_rng(seed)
        self.methods = self.random.sample(METHODS[:2], self.random.randint(1, 2))
        self.metrics = self.random.sample(METRICS, 2)
        self.code = {"method": 1, "metric": 1}
        self.options = {"curve_points": self.random.choice(["null", 1]), "dataset.limit": "null"}
        self.is_promoted = False

    def add_method(self):
        self.methods = list(dict.fromkeys([*self.methods, self.random.choice(METHODS)]))

    def choose_metrics(self):
        self.metrics = self.random.sample(METRICS, self.random.randint(1, 3))

    def edit_method(self):
        self.code["method"] *= -1
        paper.write_code(**self.code)

    def edit_metric(self):
        self.code["metric"] *= -1
        paper.write_code(**self.code)

    def change_image(self):
        # The first image stays, so that a regression check has something to compare.
        paper.write_image(self.random.randrange(1, N_IMAGES), self.rng)

    def change_mask(self):
        paper.write_mask(self.random.randrange(1, N_IMAGES), self.rng)

    def change_weights(self):
        paper.write_weights("first.pth", self.random.choice([0.1, 0.15]))

    def switch_estimates(self):
        self.options["curve_points"] = 1 if self.options["curve_points"] == "null" else "null"

    def switch_limit(self):
        self.options["dataset.limit"] = 2 if self.options["dataset.limit"] == "null" else "null"

    def interrupt(self):
        """Press Ctrl-C once or twice when the first images have been handed out."""
        send, presses = Driver._send_images, [signal.SIGINT] * self.random.randint(1, 2)

        def send_and_interrupt(driver, member):
            send(driver, member)
            while presses:
                driver.pool.members[member.name].handle.pipeline.step_engine(0.1)
                signal.raise_signal(presses.pop())

        with (
            patch.object(Driver, "_send_images", send_and_interrupt),
            suppress(RunError, KeyboardInterrupt),
        ):
            paper.run(*self.list_arguments())

    CHANGES = (
        *(add_method, choose_metrics, edit_method, edit_method, edit_metric, change_image),
        *(change_mask, change_weights, switch_estimates, switch_limit, interrupt),
    )

    def list_arguments(self, sweep=""):
        options = [f"{name}={value}" for name, value in self.options.items() if name not in sweep]
        lists = [f"methods=[{','.join(self.methods)}]", f"metrics=[{','.join(self.metrics)}]"]
        return [*lists, *options, *(["-m", sweep] if sweep else [])]

    def run(self):
        """Finish a run or a sweep, and return whether it was a sweep."""
        sweeps = SWEEPS if "mine.py:kept" in self.metrics else SWEEPS[:2]
        sweep = self.random.choice(sweeps) if self.random.random() < 0.3 else ""
        print("step: run", *(arguments := self.list_arguments(sweep)))
        has_history = Path("run").exists()
        paper.run(*arguments)
        assert list_replaced_estimates() == []
        with patch.object(Driver, "evaluate", side_effect=AssertionError("The repeat computes.")):
            paper.run(*arguments)
        if has_history:
            paper.run(*arguments, f"out={(fresh := mkdtemp(dir='.'))}")
            assert read_table("run") == pytest.approx(read_table(fresh), abs=1e-5, nan_ok=True)
        return bool(sweep)

    def promote(self):
        print("step: promote")
        shutil.copytree("run", untouched := mkdtemp(dir="."), dirs_exist_ok=True)
        where = f"+where.fingerprint={json.dumps(sorted(list_requested()))}"
        paper.promote(where)
        paper.promote(where, "baseline=untouched", f"out={untouched}")
        self.is_promoted = True

    def check_checkpoint(self):
        print("step: regression check")
        status, tested = paper.check("second.pth")
        expected_status, expected = paper.check(
            "second.pth", "baseline=untouched", out=mkdtemp(dir=".")
        )
        assert status == expected_status
        assert tested == [pytest.approx(quantity, abs=1e-4) for quantity in expected]


def read_table(out):
    aggregate = aggregate_curves(
        open_rows(out, CURVES, "last"), AggregationOptions(resamples=20, grid=3)
    )
    records = [x for table in build_metric_tables(aggregate).values() for x in table.list_records()]
    assert records
    labels = [[value for value in record.values() if isinstance(value, str)] for record in records]
    return {
        (*sorted(label), column): value
        for label, record in zip(labels, records, strict=True)
        for column, value in record.items()
    }


def list_requested():
    return set(open_rows("run", CURVES, "last").read(["fingerprint"])["fingerprint"].to_pylist())


def list_replaced_estimates():
    """List the stored estimates that the last command has made needless with whole curves."""
    requested, keys = list_requested(), {}
    for row in RunDir("run", CURVES).read().to_pylist():
        keys.setdefault(
            (row["order_fingerprint"], row["measure"], row["fingerprint"] in requested), set()
        ).add(row["key"])
    return [
        order
        for (order, measure, is_requested), estimated in keys.items()
        if measure.startswith("estimated") and not is_requested
        if estimated <= keys.get((order, "auc_probability", True), set())
    ]


@pytest.mark.sampled(every=3)
@pytest.mark.thorough
@pytest.mark.usefixtures("one_thread", "without_report")
@pytest.mark.parametrize("seed", range(int(os.environ.get("SEQUENCES", 0))) or DEFAULT_SEEDS)
def test_a_used_directory_gives_the_results_of_a_new_one(seed, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    paper.create_project(N_IMAGES)
    researcher = Researcher(seed)
    for number in range(N_ROUNDS):
        for change in researcher.random.sample(Researcher.CHANGES, 3):
            print("step:", change.__name__)
            change(researcher)
        is_sweep, is_last = researcher.run(), number == N_ROUNDS - 1
        if researcher.is_promoted and (is_last or researcher.random.random() < 0.3):
            researcher.check_checkpoint()
        if not (is_sweep or is_last) and researcher.random.random() < 0.4:
            researcher.promote()
