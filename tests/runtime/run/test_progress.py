"""The progress display: prompt and regular lines without repeats, and honest time estimates."""

import io
import json

import pytest

from pixel_quorum.core.system.failures import (
    format_failure_reasons,
    format_failure_summary,
    group_failure_reasons,
)
from pixel_quorum.inference.engine import Counters
from pixel_quorum.runtime.run.errors import RunStoppedError
from pixel_quorum.runtime.run.progress import Progress, format_duration_range
from pixel_quorum.runtime.run.progress_marker import PROGRESS_MARKER_VARIABLE
from pixel_quorum.runtime.run.rate import RateEstimator
from pixel_quorum.runtime.run.status import ActorStatus, Status


class SimulatedRun:
    """A progress display with a simulated clock, which advances with each status."""

    def __init__(self, out=None):
        self.now, self.stream = 0.0, io.StringIO()
        self.progress = Progress(out, started=0.0, clock=lambda: self.now, stream=self.stream)

    def advance(self, seconds: float = 0.5, **status) -> None:
        self.now += seconds
        self.progress(Status(**status))

    @property
    def lines(self) -> list[str]:
        return self.stream.getvalue().splitlines()


def make_status(done=0, forwards=0, **overrides):
    counters = Counters(forwards=forwards)
    return {
        "images": 8,
        "done": done,
        "in_flight": 2,
        "forwards": 800,
        "counters": counters,
    } | overrides


@pytest.mark.parametrize("done", [0, 1])
def test_progress_marker_exists_only_after_a_finished_image(tmp_path, monkeypatch, done):
    monkeypatch.setenv(PROGRESS_MARKER_VARIABLE, str(tmp_path / "marker"))
    run = SimulatedRun()
    with run.progress:
        run.advance(**make_status(done=done, forwards=50))
    assert (tmp_path / "marker").exists() == bool(done)


def test_a_log_gets_two_lines_a_minute_and_the_first_failure_at_once():
    run = SimulatedRun()
    run.advance(images=5, total_is_known=False)
    for step in range(130):  # These steps take 65 s.
        run.advance(**make_status(done=step // 100, forwards=2 * step))
    run.advance(**make_status(done=1, forwards=260, failures={"no image": 1}))
    start, early, later, failure = run.lines
    assert start == "indexing shards: 5 images found, 0 s so far"
    assert (
        early == "0/8 images, 2 in progress, forward passes: 118 (about 14 % of all), 30 s so far"
    )
    assert later.startswith("1/8 images, 12 %, ") and later.endswith(" to go")
    assert failure.endswith("to go, 1 row failed: no image (1)")


def test_a_step_about_classes_counts_classes_and_names_no_image():
    run = SimulatedRun()
    run.progress.unit, run.progress.stage = "classes", "Context"
    for step in range(1, 30):
        run.advance(2, **make_status(done=1, forwards=25 * step), slowest=("s.tar/17", 95.0))
    assert run.lines[-1].startswith("Context: 1/8 classes, ") and "to go" not in run.lines[-1]
    assert ", one of the classes has been running for 95 s" in run.lines[-1]


def test_a_short_step_after_a_recent_line_prints_nothing():
    run = SimulatedRun()
    run.progress.is_step, run.progress.printed_at = True, -5.0
    with run.progress:
        run.advance(**make_status(forwards=100))
        run.advance(**make_status(done=8, in_flight=0, forwards=800))
    assert run.lines == []


def test_final_line_is_printed_once():
    run = SimulatedRun()
    with run.progress:
        run.advance(**make_status(forwards=700))
        run.advance(**make_status(done=8, in_flight=0, forwards=790))
        run.advance(**make_status(done=8, in_flight=0, forwards=800))
    assert len(run.lines) == len(set(run.lines)) == 2
    assert "8/8 images" in run.lines[-1] and "100 %" in run.lines[-1]
    assert "to go" not in run.lines[-1]


def test_the_percentage_agrees_with_the_count_and_is_a_hundred_only_at_the_end():
    run = SimulatedRun()
    run.advance(seconds=0, **make_status(forwards=1))
    run.advance(seconds=30, **make_status(forwards=712))
    assert (
        run.lines[-1]
        == "0/8 images, 2 in progress, forward passes: 712 (about 89 % of all), 30 s so far"
    )
    run.advance(seconds=30, **make_status(images=1000, done=999, in_flight=1, forwards=900))
    assert run.lines[-1] == "999/1000 images, 99 %, 1 in progress, 60 s so far"


def test_remaining_time_range_widens_with_rate_variation():
    steady, unsteady = RateEstimator(), RateEstimator()
    for step in range(13):
        for estimator, done in ((steady, 100 * step), (unsteady, 100 * step + 80 * (step % 2))):
            estimator.update(
                5.0 * step,
                Status(images=8, done=4, forwards=2400, counters=Counters(forwards=done)),
            )
        assert (steady.remaining_s is None) == (step < 3)
    assert steady.rate == 20 and steady.remaining_s == pytest.approx((60 / 1.05, 60 / 0.95))
    assert (
        unsteady.remaining_s[0] < steady.remaining_s[0]
        and unsteady.remaining_s[1] > steady.remaining_s[1]
    )
    assert (
        format_duration_range(180, 240) == "3 to 4 min"
        and format_duration_range(58, 62) == "58 to 62 s"
    )
    assert (
        format_duration_range(3600 * 5, 3600 * 5.2) == "5 h"
        and format_duration_range(0.1, 0.2) == "0 to 1 s"
    )


@pytest.mark.parametrize(("estimated_total", "is_estimated"), [(4500, True), (3400, False)])
def test_no_estimate_promises_an_early_end_because_cheap_images_finish_first(
    estimated_total, is_estimated
):
    """Half of the images are done after 30 s, so about 30 s remain."""
    estimator = RateEstimator()
    for step in range(7):
        status = make_status(done=10 * step, forwards=500 * step, images=120, in_flight=32)
        estimator.update(5.0 * step, Status(**status | {"forwards": estimated_total}))
    if is_estimated:
        assert estimator.remaining_s == pytest.approx((15 / 1.05, 30 / 0.95))
    else:
        assert estimator.remaining_s is None


def test_preview_status_scales_to_all_images():
    preview = Status(**make_status(done=2, forwards=300))
    assert (
        preview.scale_to(80).images,
        preview.scale_to(80).forwards,
        preview.scale_to(80).done,
    ) == (
        80,
        8000,
        2,
    )
    assert preview.scale_to(0) == preview.scale_to(8) == preview


def test_slow_images_and_unresponsive_workers_are_reported():
    run = SimulatedRun()
    workers = [ActorStatus(name="a"), ActorStatus(name="b", state="silent")]
    run.advance(**make_status(forwards=1, actors=workers, slowest=("s.tar/17", 12.0)))
    assert run.lines[-1].endswith("1 of 2 workers not responding, 0 s so far")
    run.advance(seconds=50, **make_status(forwards=101, actors=workers, slowest=("s.tar/17", 95.0)))
    assert run.lines[-1].endswith("not responding, 50 s so far")  # Two images take 100 s.
    run.advance(seconds=50, **make_status(forwards=701, actors=workers, slowest=("s.tar/17", 95.0)))
    assert "s.tar/17 has been running for 95 s" in run.lines[-1]


def test_progress_file_records_current_status(tmp_path):
    run = SimulatedRun(str(tmp_path))
    with run.progress:
        run.advance(**make_status(forwards=40, failures={"no image 1": 2, "no image 2": 1}))
        record = json.loads((tmp_path / "progress.json").read_text())
        assert record["state"] == "running" and record["failures"] == {"no image #": 3}
        assert record["images"] == 8 and record["failed_rows"] == 3 and record["share"] == 0.05
        run.advance(**make_status(done=8, forwards=800))
    record = json.loads((tmp_path / "progress.json").read_text())
    assert record["state"] == "finished" and record["done"] == 8 and record["to_go_s"] is None


@pytest.mark.parametrize(
    ("error", "state"),
    [(RuntimeError, "failed"), (KeyboardInterrupt, "stopped"), (RunStoppedError, "stopped")],
)
def test_progress_file_records_failure_or_interruption(error, state, tmp_path):
    run = SimulatedRun(str(tmp_path))
    with pytest.raises(error), run.progress:  # noqa: PT012
        run.advance(**make_status(forwards=40))
        raise error
    assert json.loads((tmp_path / "progress.json").read_text())["state"] == state


def test_unwritable_progress_file_does_not_fail_the_run(tmp_path):
    (tmp_path / "file").write_text("")
    run = SimulatedRun(f"{tmp_path}/file/run")
    with run.progress:
        run.advance(**make_status(forwards=40))
    assert len(run.lines) == 1


def test_progress_bar_is_shown_on_a_terminal():
    run = SimulatedRun()
    run.stream.isatty = lambda: True
    run.progress.stage = "Evidence"
    with run.progress:
        run.advance(**make_status(done=3, forwards=400))
    output = run.stream.getvalue()
    assert "Evidence: 3/8 images" in output and "37 %" in output


def test_errors_differing_only_in_paths_and_numbers_are_grouped():
    failures = {f"class {i} is not one of the model's {j}": 1 for i in range(5) for j in (10, 20)}
    failures |= {"cannot read /data/a.tar": 1, "cannot read /data/b.tar": 2, "x": 1, "y": 1, "z": 1}
    classes = "class # is not one of the model's #"
    largest_groups = [
        (pattern, messages.total()) for pattern, messages in group_failure_reasons(failures)[:2]
    ]
    assert largest_groups == [(classes, 10), ("cannot read ...", 3)]
    expected = (
        "class 0 is not one of the model's 10 (10 similar); cannot read /data/b.tar (3 similar)"
    )
    assert format_failure_reasons(failures) == f"{expected}; x (1); other errors (2)"
    assert (
        format_failure_summary({}, 5) == ""
        and format_failure_summary({"x": 2}, 5) == "2 of 5 rows failed: x (2)"
    )
