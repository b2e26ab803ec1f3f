"""The estimated duration of a run includes the cost of its maskings."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from pixel_quorum.attribution.methods.random import Random
from pixel_quorum.attribution.metrics.pixel_steps import PixelSteps
from pixel_quorum.curves import announcer
from pixel_quorum.curves.planning.costs import estimate_costs
from pixel_quorum.data.shards import Shards
from pixel_quorum.inference.engine import device
from pixel_quorum.inference.game import pass_sample
from pixel_quorum.inference.masking.blur import Blur
from pixel_quorum.inference.masking.linear_imputation import LinearImputation
from pixel_quorum.inference.masking.pixel_masking import PixelMasking
from tests.support.commands import run_job_inline
from tests.support.one_image import build_curves_work

IMAGES = 2
PIXELS = "metrics=[smdl_iclr] metrics.smdl_iclr.deletion_masking=linear_imputation"


@pytest.fixture
def simulated_costs(monkeypatch):
    """On its clock, an imputed image takes a second, a blur 1,000 s, and nothing else any time."""
    now = [0.0]
    fill = Blur.fill

    def impute(masking, model, parts):
        now[0] += sum(map(len, parts))
        return PixelMasking.compose(masking, model, parts)

    def blur(*arguments):
        now[0] += 1000
        return fill(*arguments)

    def read_clock():
        now[0] += 1e-6
        return now[0]

    clock = SimpleNamespace(perf_counter=read_clock, monotonic=read_clock)
    monkeypatch.setattr(device, "time", clock)
    monkeypatch.setattr(pass_sample, "time", clock)
    monkeypatch.setattr(LinearImputation, "compose", impute)
    monkeypatch.setattr(Blur, "fill", blur)


@pytest.fixture
def estimate(demo_shards, tmp_path, monkeypatch, simulated_costs):
    """Returns the seconds that `run` announces for an image."""
    estimates = []

    def stop(low_s, high_s):
        estimates.append(high_s / 1.6)
        raise KeyboardInterrupt

    monkeypatch.setattr(announcer, "format_duration_range", stop)

    def run(*settings):
        arguments = [f"dataset={demo_shards}", f"dataset.limit={IMAGES}", f"out={tmp_path}"]
        arguments += ["model=test_resnet", "model.weights=random", "players.grid=4"]
        with pytest.raises(KeyboardInterrupt):
            run_job_inline("run", *arguments, *settings)
        return estimates.pop() / IMAGES

    return run


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize(
    ("settings", "expected_s"),
    [
        ("methods=[random_0] curve_maskings=[linear_imputation]", 2 * 15),
        ("methods=[random_0] curve_maskings=[linear_imputation] curve_points=5", 2 * 5),
        (f"methods=[random_0] {PIXELS}", 9),
        (
            "methods=[moxi_insertion] masking=linear_imputation curve_maskings=[zero]",
            16 * 17 / 2,
        ),
        ("methods=[integrated_gradients] masking=linear_imputation", 2 * 15),
        ("methods=[random_0] curve_maskings=[blur]", 1000),
    ],
)
def test_each_pass_is_timed_under_its_own_masking(estimate, settings, expected_s):
    """The ends of the curves add up to three passes."""
    assert estimate(*settings.split()) == pytest.approx(expected_s, abs=3.5)


@pytest.mark.usefixtures("simulated_costs")
def test_a_plan_times_a_curve_under_the_masking_of_its_metric(small_model, demo_shards):
    metric = PixelSteps(insertion_steps=4, deletion_steps=10, deletion_masking=LinearImputation())
    data = Shards(name="demo", shards=demo_shards)
    work = build_curves_work(small_model, methods={"chance": Random()}, metric=metric)
    _, cost = estimate_costs(replace(work, data=data), list(data.index())[:1], timed_images=1)
    assert cost.seconds == pytest.approx(9, abs=1.5)
