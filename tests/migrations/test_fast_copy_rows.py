"""Rows whose searches had a fast copy in the release 448260c6 still open, and give way to fp32.

That release has written the archive with `write_runs`. Its report, tables and locks were left out.
"""

import json
from pathlib import Path

import pytest

import pixel_quorum
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.releases import unpack_release_with_old_intervals

pytestmark = pytest.mark.usefixtures("one_thread", "stored_runs")
PLUGINS = "plugins=[tests]"
COMMAND = (
    *("run", "pets", *pets.SETTINGS, "model.weights=pets.pth", "players.grid=3", PLUGINS),
    *("methods=[moxi_insertion,saliency]", "metrics=[regions]", "out=run"),
)
PROMOTION = ("reevaluate", "promote=true", "out=run", PLUGINS)
CHECK = ("reevaluate", "out=check", "gallery=0", "strict=false", PLUGINS)


def write_runs():
    run_job_inline(*COMMAND, "engine.ranking=bf16")
    run_job_inline(*PROMOTION, "baseline=both")
    run_job_inline(*PROMOTION, "baseline=heatmaps", "+where.method=[saliency]")


@pytest.fixture
def stored_runs(without_report):
    with unpack_release_with_old_intervals("448260c6_fast_copy"):
        yield


def read_precisions(out):
    return RunDir(out, CURVES).read(["ranking_precision"])["ranking_precision"].to_pylist()


def test_the_rows_open_and_the_repeated_command_replaces_them():
    before = read_precisions("run")
    assert set(before) == {"bf16"}
    assert len(pixel_quorum.load_comparison("run").rows) == len(before)
    assert run_job_inline(*COMMAND) == 0
    assert read_precisions("run") == ["fp32"] * len(before)


def test_a_baseline_with_a_search_must_be_renewed():
    with pytest.raises(UsageError, match=r"moxi_insertion in bf16.* Repeat the baseline's"):
        run_job_inline(*CHECK, "baseline=both")


def test_a_baseline_without_a_search_is_checked_in_fp32():
    assert run_job_inline(*CHECK, "baseline=heatmaps") == 0
    assert set(read_precisions("check")) == {"fp32"}
    assert json.loads(Path("check/verdict.json").read_text())["quantities"]
