"""A plan predicts the forward passes of a run, and keeps its time limit."""

import time
from dataclasses import dataclass, replace
from itertools import count
from types import SimpleNamespace

import pytest
import torch
from PIL import Image

from pixel_quorum.attribution.methods.gradcam import GradCam
from pixel_quorum.attribution.methods.moxi_minus import MoxiMinus
from pixel_quorum.attribution.methods.random import Random
from pixel_quorum.attribution.methods.saliency import Saliency
from pixel_quorum.attribution.metrics.regions import Regions
from pixel_quorum.curves.planning.costs import estimate_costs
from pixel_quorum.data.shards import Shards
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.answers.box import Box
from pixel_quorum.inference.engine import Engine
from pixel_quorum.inference.masking.blur import Blur
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models import Model
from pixel_quorum.models.tasks.torchvision_detectors import TorchvisionDetector
from pixel_quorum.models.torchvision import read_detector_preprocessing
from tests.support.files import encode, write_tar
from tests.support.games import build_moxi
from tests.support.one_image import assemble_work
from tests.support.small_detectors import build_torchvision_detector

METHODS = {
    "search": build_moxi("insertion"),
    "prefix": build_moxi("deletion", stop="budget", budget=2),
    "single": MoxiMinus(),
    "heat": GradCam(aug_smooth=True),
    "chance": Random(),
}


@pytest.fixture(scope="module")
def shard(tmp_path_factory) -> str:
    torch.manual_seed(1)
    pixels = torch.randint(0, 256, (2, 40, 60, 3), dtype=torch.uint8).numpy()
    members = {f"{k}.png": encode(Image.fromarray(pixels[k]), "PNG") for k in range(2)}
    broken = {"2.png": b"no image"}
    return str(write_tar(tmp_path_factory.mktemp("plan") / "x.tar", broken | members))


@pytest.fixture
def unshared_curves(monkeypatch):
    """A plan times each method alone, so it misses the points that two methods' curves share."""
    monkeypatch.setattr("pixel_quorum.curves.explainer.Regions", type("OtherMetric", (), {}))


@pytest.mark.thorough
@pytest.mark.usefixtures("unshared_curves")
@pytest.mark.parametrize("curve_masking", [Zero(), Blur()], ids=["own", "other"])
def test_planned_forward_passes_equal_those_of_the_run(curve_masking, small_model, shard):
    work = assemble_work(
        data=Shards(name="x", shards=shard),
        model=small_model,
        players=PatchGrid(grid=4),
        masking=Zero(),
        curve_masking=curve_masking,
        metric=Regions(),
        methods=METHODS,
        names={},
        fingerprints=dict.fromkeys(METHODS, "x"),
        order_fingerprints=dict.fromkeys(METHODS, "y"),
    )
    refs = list(work.data.index())[1:]  # The first image is unreadable.
    plans = {cost.method: cost for cost in estimate_costs(work, refs, timed_images=2)}
    assert set(plans) == {*METHODS, "(end points)"}
    assert plans["search"].forwards - plans["chance"].forwards < 136 + 16
    assert all(cost.seconds >= 0 for cost in plans.values())
    engine = Engine(small_model)
    tasks = [
        work.compute_rows(work.prepare_image(ref, work.expected_rows, {}), work.expected_rows, {})
        for ref in refs
    ]
    rows = [row for image_rows in engine.run(tasks, in_flight=2) for row in image_rows]
    assert {row["status"] for row in rows} == {"ok"}, rows[0]["error"]
    assert 2 * sum(cost.forwards for cost in plans.values()) == engine.counters.forwards


@pytest.mark.thorough
@pytest.mark.usefixtures("unshared_curves")
def test_planned_forward_passes_of_a_detector_equal_those_of_the_run(shard):
    """The plan must include the forward pass that finds the box to explain."""
    network, methods = build_torchvision_detector("ssd"), {"heat": GradCam(), "chance": Random()}
    work = assemble_work(
        data=Shards(name="x", shards=shard),
        model=Model(
            module=TorchvisionDetector(network), preprocessing=read_detector_preprocessing(network)
        ),
        players=PatchGrid(grid=4),
        masking=Zero(),
        curve_masking=Zero(),
        metric=Regions(),
        methods=methods,
        names={},
        fingerprints=dict.fromkeys(methods, "x"),
        order_fingerprints=dict.fromkeys(methods, "y"),
        answer=Box(),
    )
    refs = list(work.data.index())[1:]
    engine = Engine(work.model)
    tasks = [
        work.compute_rows(work.prepare_image(ref, work.expected_rows, {}), work.expected_rows, {})
        for ref in refs
    ]
    rows = [row for image_rows in engine.run(tasks, in_flight=2) for row in image_rows]
    assert {row["status"] for row in rows} == {"ok"}, rows[0]["error"]
    assert (
        2 * sum(cost.forwards for cost in estimate_costs(work, refs, timed_images=2))
        == engine.counters.forwards
    )
    work_without_boxes = replace(work, answer=Box(least=1.0))
    with pytest.raises(
        UsageError,
        match=r"None of the 2 timed images has an answer to explain: The model finds 0 boxes",
    ):
        estimate_costs(work_without_boxes, refs, timed_images=2)


@dataclass(frozen=True, kw_only=True)
class NanSaliency(Saliency):
    """Returns heatmaps of NaN, which cannot rank the players."""

    def heatmaps(self, model, images_BCHW, targets):
        return super().heatmaps(model, images_BCHW, targets) * float("nan")


@pytest.mark.thorough
def test_plan_counts_the_failures_of_a_method(tiny_model, shard):
    methods = {"blind": NanSaliency(), "chance": Random()}
    work = assemble_work(
        data=Shards(name="x", shards=shard),
        model=tiny_model,
        players=Halves(),
        masking=Zero(),
        curve_masking=Zero(),
        metric=Regions(),
        methods=methods,
        names={},
        fingerprints=dict.fromkeys(methods, "x"),
        order_fingerprints=dict.fromkeys(methods, "y"),
    )
    _, blind, chance = estimate_costs(work, list(work.data.index()), timed_images=2)
    ((message, count),) = blind.failures.items()
    assert message.startswith("The heatmap holds NaN") and count == 2
    assert blind.forwards > 0 and not chance.failures


class Halves:
    """Divides an image into two players without a heatmap, as a plugin might."""

    def __call__(self, view):
        height, width = view.image_CHW.shape[1:]
        return (torch.arange(width) * 2 // width).expand(height, width)


@dataclass(frozen=True, kw_only=True)
class AllocatingSaliency(Saliency):
    """Allocates `n_floats` additional values in each batch."""

    n_floats: int = 1

    def heatmaps(self, model, images_BCHW, targets):
        ballast = torch.ones(self.n_floats)
        return super().heatmaps(model, images_BCHW, targets) + ballast[0] * 0


@pytest.mark.thorough
def test_peak_memory_is_measured_separately_for_each_method(tiny_model, shard):
    methods = {
        "little": AllocatingSaliency(),
        "much": AllocatingSaliency(n_floats=100_000_000),
        "after": AllocatingSaliency(),
    }
    work = assemble_work(
        data=Shards(name="x", shards=shard),
        model=tiny_model,
        players=PatchGrid(grid=4),
        masking=Zero(),
        curve_masking=Zero(),
        metric=Regions(),
        methods=methods,
        names={},
        fingerprints=dict.fromkeys(methods, "x"),
        order_fingerprints=dict.fromkeys(methods, "y"),
    )
    plans = {
        cost.method: cost for cost in estimate_costs(work, list(work.data.index()), timed_images=2)
    }
    baseline_bytes = plans["(end points)"].peak_bytes
    assert 0 < baseline_bytes < 350e6
    assert 400e6 < plans["much"].peak_bytes < 700e6
    assert all(baseline_bytes <= plans[name].peak_bytes < 350e6 for name in ("little", "after"))


def test_planning_fails_without_a_readable_image(tiny_model, tmp_path):
    shard = str(write_tar(tmp_path / "x.tar", {"a.png": b"no image"}))
    work = assemble_work(
        data=Shards(name="x", shards=shard),
        model=tiny_model,
        players=PatchGrid(grid=4),
        masking=Zero(),
        curve_masking=Zero(),
        metric=Regions(),
        methods={"chance": Random()},
        names={},
        fingerprints={"chance": "x"},
        order_fingerprints={"chance": "y"},
    )
    with pytest.raises(UsageError, match="None of the 1 images can be read"):
        estimate_costs(work, list(work.data.index()), timed_images=1)


SLOW_CALLS = []


@dataclass(frozen=True, kw_only=True)
class SlowSaliency(Saliency):
    """Needs 500 batches of 0.1 seconds, which exceeds the time limit of the plan."""

    def most_forwards(self, n_players):
        return 500 if n_players > 1 else 1  # A single heatmap needs one pass.

    def heat(self, image_CHW, target):
        for _ in range(500):
            heatmap = yield from super().heat(image_CHW, target)
        return heatmap

    def heatmaps(self, model, images_BCHW, targets):
        SLOW_CALLS.append(len(images_BCHW))
        time.sleep(0.1)
        return super().heatmaps(model, images_BCHW, targets)


@pytest.mark.thorough
def test_plan_keeps_its_time_limit_and_reports_progress(tiny_model, shard, monkeypatch):
    readings = count()
    clock = SimpleNamespace(monotonic=lambda: len(SLOW_CALLS) / 4 + next(readings) / 1000)
    monkeypatch.setattr("pixel_quorum.curves.planning.costs.time", clock)
    monkeypatch.setattr("pixel_quorum.curves.planning.rehearsal.time", clock)
    methods, messages = {"slow": SlowSaliency(), "chance": Random()}, []
    work = assemble_work(
        data=Shards(name="x", shards=shard),
        model=tiny_model,
        players=PatchGrid(grid=4),
        masking=Zero(),
        curve_masking=Zero(),
        metric=Regions(),
        methods=methods,
        names={},
        fingerprints=dict.fromkeys(methods, "x"),
        order_fingerprints=dict.fromkeys(methods, "y"),
    )
    refs = list(work.data.index())
    plans = {
        cost.method: cost
        for cost in estimate_costs(
            work, refs, timed_images=2, seconds=4, report_progress=messages.append
        )
    }
    assert clock.monotonic() <= 5  # It would take over 100 s without the limit.
    assert plans["slow"].is_extrapolated and plans["slow"].forwards == 500 + 2 * 15
    assert plans["slow"].seconds > 500 * 0.02
    assert not plans["chance"].is_extrapolated
    assert "Timing slow (2 of 2)" in messages
    assert "Timing forward passes under each masking" in messages
