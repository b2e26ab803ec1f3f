"""`plan` prices any number of images, and chooses the size of a run from a pilot."""

import json
import re
import shlex
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest

from pixel_quorum.analysis.statistics.intervals import estimate_difference
from pixel_quorum.analysis.statistics.paired import estimate_needed_images
from pixel_quorum.curves.planning.costs import MethodCost
from pixel_quorum.errors import UsageError
from tests.support import pets
from tests.support.commands import run_job_inline

pytestmark = pytest.mark.usefixtures("one_thread")
N_IMAGES = 12
SETTINGS = (
    *("pets", *pets.SETTINGS[:3], "model.weights=null", "plugins=[tests]"),
    *("players.grid=4", "label_check=skip", "report=false"),
)
PAIR = "methods=[input_x_gradient,sobel_edges]"


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    animals = [{"name": "cat"}, {"name": "dog"}] * (N_IMAGES // 2)
    pets.save_pets(Path("pets"), animals, with_boxes=False)
    monkeypatch.setattr(
        "pixel_quorum.preflight.mixed_precision.try_mixed_precision", lambda _: None
    )


@pytest.fixture
def plan(capsys):
    def run_plan(*arguments):
        capsys.readouterr()
        assert run_job_inline("plan", *SETTINGS, *arguments) == 0
        return capsys.readouterr().out

    return run_plan


def read_total(output):
    return int(re.search(r"^total +([\d,]+)", output, re.MULTILINE)[1].replace(",", ""))


def read_values(out):
    """Return the values (methods, images) of each objective."""
    rows = pq.read_table(f"{out}/results").to_pandas()
    return [
        own.pivot_table("value", "method", "key").to_numpy() for _, own in rows.groupby("objective")
    ]


@pytest.mark.slow
def test_a_search_is_priced_by_its_real_passes_for_more_images_than_there_are(plan):
    arguments = ("methods=[moxi_fast]", "players.grid=6", "out=run")
    output = plan(*arguments, f"dataset.limit={1000 * N_IMAGES}", f"timed_images={N_IMAGES}")
    assert "12000 images" in output and "has only 12 images" in output and not Path("run").exists()
    assert run_job_inline("run", *SETTINGS, *arguments) == 0
    spent = json.loads(Path("run/progress.json").read_text())["spent"]["forwards"]
    assert read_total(output) == 1000 * spent


def test_the_passes_of_a_larger_pilot_replace_those_of_the_timed_images():
    cost = MethodCost(
        method="search", forwards=150, seconds=3, own_forwards=100, own_seconds=2, n_images=2
    )
    corrected = cost.with_pilot([100, 200, 300])
    assert (corrected.forwards, corrected.seconds) == (250, 5)
    assert cost.with_pilot([300]) == cost


@pytest.mark.thorough
def test_the_planned_sizes_follow_from_the_spread_of_whole_and_of_sampled_curves(plan):
    with pytest.raises(UsageError, match="has no pilot run"):
        plan(PAIR, "difference=0.02", "out=run")
    assert run_job_inline("run", *SETTINGS, PAIR, "out=run") == 0
    output = plan(PAIR, "difference=0.02", "dataset.limit=3", "timed_images=2", "out=run")
    lines = re.findall(r"^(as piloted|\d+) +([\d,]+) ", output, re.MULTILINE)
    sizes = {points: int(n_images.replace(",", "")) for points, n_images in lines}
    gaps = [estimate_difference(first - second) for first, second in read_values("run")]
    assert sizes["as piloted"] == max(
        estimate_needed_images(gap, np.sign(gap.mean) * 0.02, 0.95) for gap in gaps
    )
    assert list(sizes) == ["as piloted", "8", "4"] and sizes["as piloted"] < sizes["4"]

    chosen = re.search(r"^(as piloted|\d+) .*chosen", output, re.MULTILINE)[1]
    program, job, *words = shlex.split(output.splitlines()[-1])
    assert (program, job) == ("pixel-quorum", "run") and f"dataset.limit={sizes[chosen]}" in words
    assert (f"curve_points={chosen}" in words) == (chosen != "as piloted")
    assert run_job_inline(job, *words) == 0
