"""The program behind docs/papers.md chooses its images fairly, resumes, and judges by its rule."""

import subprocess
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace

import pytest

from benchmarks.paper_claims import papers
from benchmarks.reproduction import running, smdl, undesirable
from benchmarks.reproduction.definitions import (
    ImageList,
    Line,
    Measure,
    Run,
    Source,
    claim_direction,
    claim_level,
    is_correct,
    is_mistake,
)
from benchmarks.reproduction.images import choose_images, shuffle_samples
from benchmarks.reproduction.running import Measurement
from benchmarks.reproduction.summary import Interval, decide_verdict, format_results, summarize_line
from pixel_quorum.core.components import build_component
from pixel_quorum.errors import UsageError
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

TINY_MODEL = ("model=timm", "model.name=test_efficientnet", "model.weights=random")
RUN = Run("toy", ("experiment=toy",), ImageList(TINY_MODEL, is_correct), 40)
FLIP = Measure("patches", "insertion", lambda row: row["flip"], within=(0, 100), digits=2)
LINE = Line("Grad-CAM", FLIP, Source(RUN, "gradcam"), Source(RUN, "moxi"), claim_direction(1.5))


def store_rows(out: Path, method: str, flips: dict, fingerprint: str = "", **columns) -> None:
    """Store one row for each key of `flips`. The value `failed` gives a failed row."""
    fingerprint = fingerprint or method
    rows = [
        make_curve_row(key, fingerprint, method, status="failed")
        if flip == "failed"
        else make_curve_row(key, fingerprint, method, flip=flip, **columns)
        for key, flip in flips.items()
    ]
    write_parts(out / RUN.name, (rows, make_provenance(fingerprint, method)))


def build_measurement(out: Path, keys, line: Line = LINE) -> Measurement:
    return Measurement([line], {RUN: [("s.tar", key) for key in keys]}, out)


@pytest.mark.parametrize(
    ("claim", "low", "high", "n", "verdict"),
    [
        (claim_direction(0.1), 0.01, 0.02, 6, "reproduced"),
        (claim_direction(0.1), 0.01, 0.02, 5, "inconclusive"),
        (claim_direction(0.1), -0.01, 0.5, 50, "inconclusive"),
        (claim_direction(0.1), 0, 0, 50, "inconclusive"),
        (claim_direction(0.1), -0.2, -0.1, 50, "not found"),
        (claim_direction(-0.1), -0.2, -0.1, 50, "reproduced"),
        (claim_direction(-0.1), 0.1, 0.2, 50, "not found"),
        (claim_level(40), 31, 49, 50, "reproduced"),
        (claim_level(40), 29, 45, 50, "inconclusive"),
        (claim_level(40), 20, 29, 50, "not found"),
        (claim_level(40), 51, 60, 50, "not found"),
    ],
)
def test_the_whole_interval_decides_the_verdict(claim, low, high, n, verdict):
    assert decide_verdict(Interval((low + high) / 2, low, high, n), claim) == verdict


def test_a_line_pairs_the_images_before_the_first_gap(tmp_path):
    store_rows(tmp_path, "moxi", {"a": 1, "b": 2, "c": 3, "d": 9, "e": 9, "f": 9})
    store_rows(tmp_path, "gradcam", {"a": 3, "b": 4, "c": 5, "d": "failed", "f": 50})
    text = format_results("Toy", [summarize_line(build_measurement(tmp_path, "dcbaef"), LINE)])
    # Student's t for three images is 4.303, and the standard error is 1 / sqrt(3).
    assert text.splitlines()[-1] == (
        "| Grad-CAM | patches | 3 (1 left out) | 4.00 [1.52, 6.48] | 2.00 | +2.00 [+2.00, +2.00] "
        "| +1.5 | inconclusive |"
    )


@pytest.mark.parametrize(("level", "answer"), [(41, "yes"), (45, "no")])
def test_a_line_says_whether_its_interval_holds_the_published_level(tmp_path, level, answer):
    store_rows(tmp_path, "gradcam", dict(zip("abcdef", range(38, 44), strict=True)))
    line = Line("Grad-CAM", FLIP, LINE.source, claim=claim_level(level))
    result = summarize_line(build_measurement(tmp_path, "abcdef", line), line)
    assert f"| {level} | {answer} | reproduced |" in format_results("Toy", [result])


def test_a_line_without_rows_is_not_measured(tmp_path):
    result = summarize_line(build_measurement(tmp_path, "ab"), LINE)
    assert result.verdict is None and "| 0 | not measured |" in format_results("Toy", [result])


def test_equal_proportions_still_have_an_uncertain_difference(tmp_path):
    for method in ("moxi", "gradcam"):
        store_rows(tmp_path, method, dict.fromkeys("abcdefgh", 1))
    proportion = Measure("right", "insertion", FLIP.read, is_proportion=True)
    line = Line("Grad-CAM", proportion, *LINE.sources)
    difference = summarize_line(build_measurement(tmp_path, "abcdefgh", line), line).difference
    assert difference == pytest.approx((0, -0.196, 0.196, 8), abs=1e-3)


def test_rows_with_different_settings_are_never_mixed(tmp_path):
    store_rows(tmp_path, "gradcam", {"a": 1}, "first", curve_masking="black")
    store_rows(tmp_path, "gradcam", {"a": 2}, "second", curve_masking="zero")
    measurement = build_measurement(tmp_path, "a")
    with pytest.raises(UsageError, match="different settings"):
        measurement.read_rows(LINE.source, "insertion")
    rows = measurement.read_rows(Source(RUN, "gradcam", {"curve_masking": "zero"}), "insertion")
    assert [row["flip"] for row in rows.values()] == [2]


def test_rounds_grow_skip_what_is_stored_and_survive_a_failed_run(tmp_path, monkeypatch):
    keys = [f"k{index}" for index in range(40)]
    for method in ("moxi", "gradcam"):
        store_rows(tmp_path, method, dict.fromkeys(keys[:25], 1))
    broken = Run("broken", ("experiment=broken",), RUN.images, 8)
    jobs = []

    def record_job(job, *overrides):
        settings = dict(override.split("=") for override in overrides)
        listed = Path(settings["dataset.keys"].strip("'")).read_text().split()[1::2]
        jobs.append((settings["experiment"], listed))
        if settings["experiment"] == "broken":
            raise subprocess.CalledProcessError(1, job)

    monkeypatch.setattr(running, "run_job", record_job)
    monkeypatch.setattr(running, "MIN_IMAGES_PER_ROUND", 10)
    images = [("s.tar", key) for key in keys]
    lines = [LINE, Line("broken", FLIP, Source(broken, "moxi"))]
    measurement = Measurement(lines, {RUN: images, broken: images[:8]}, tmp_path)
    assert measurement.compute_missing_rows() == [broken]
    assert jobs == [("broken", keys[:2]), ("toy", keys[:30]), ("toy", keys)]


def test_random_order_does_not_depend_on_shards_or_further_images():
    refs = [SimpleNamespace(shard=f"{index // 10}.tar", key=f"k{index}") for index in range(50)]
    moved = [SimpleNamespace(shard="all.tar", key=ref.key) for ref in refs[:30][::-1]]
    order = [ref.key for ref in shuffle_samples(refs)]
    assert order != [ref.key for ref in refs]
    assert [ref.key for ref in shuffle_samples(moved)] == [k for k in order if int(k[1:]) < 30]


@pytest.mark.thorough
def test_more_images_extend_the_same_list(demo_shards):
    data = [f"dataset.shards={demo_shards}", "dataset.split=null", "cluster.threads=1"]
    mistakes = choose_images(ImageList(TINY_MODEL, is_mistake), 100, data)
    assert 3 < len(mistakes) < 100
    assert choose_images(ImageList(TINY_MODEL, is_mistake), 3, data) == mistakes[:3]
    assert not set(choose_images(ImageList(TINY_MODEL, is_correct), 100, data)) & set(mistakes)


def test_one_part_of_a_table_needs_only_its_own_run():
    table = papers.TABLES["smdl_table1"]
    lines = papers.select_lines(table, ["rise"])
    assert {source.run.name for line in lines for source in line.sources} == {"smdl_table1_rise"}
    with pytest.raises(UsageError, match="Choose from saliency, gradcam, "):
        papers.select_lines(table, ["raise"])


@pytest.mark.slow
@pytest.mark.parametrize("name", ["smdl_table1", "smdl_table2"])
def test_smdl_is_compared_with_the_baseline_that_formed_its_groups(name):
    command = import_module("pixel_quorum.jobs.run").main
    lines = smdl.TABLES[name].lines
    runs = {source.run for line in lines for source in line.sources}
    settings = {run: command.settings(run.overrides) for run in runs}
    for line in lines:
        run_settings = settings[line.source.run]
        assert line.reference is not None
        assert (
            run_settings["methods"][line.source.method]["score"]["terms"]["confidence"]["weight"]
            == 0
        )
        if line.reference.run == line.source.run:
            assert (
                run_settings["players"]["prior"] == run_settings["methods"][line.reference.method]
            )
        fill = "Black" if line.measure in smdl.HIGHEST_CONFIDENCES else "Zero"
        metric = run_settings["metrics"]["smdl_mistakes" if fill == "Black" else "smdl_iclr"]
        assert metric["insertion_masking"]["_target_"].endswith(fill)
        assert metric["insertion_steps"] == 25
        assert run_settings["masking"]["_target_"].endswith(
            "Zero" if "mean colour" in line.label else "Black"
        )


@pytest.mark.thorough
@pytest.mark.parametrize(
    "name", ["libragrad_table2", "moxi_shapley", "smdl_divisions", "undesirable_torchvision"]
)
def test_a_run_computes_exactly_the_methods_that_its_table_reads(name):
    sources = [source for line in papers.TABLES[name].lines for source in line.sources]
    for run in {source.run for source in sources}:
        settings = import_module(f"pixel_quorum.jobs.{run.job}").main.settings(run.overrides)
        assert set(settings["methods"]) == {
            source.method for source in sources if source.run == run
        }
        for node in settings["methods"].values():
            build_component(node, allowed=settings["plugins"])


@pytest.mark.parametrize(
    ("name", "top1", "expected"),
    [
        ("accuracy, 4% visible", [0, 0, 1, 0, 1], 1),
        ("accuracy, 10% masked", [1, 1, 1, 1, 1, 0, 1], 0),
        ("patches until right", [1, 0, 0, 1, 1], 3),
        ("patches until wrong", [1, 1, 0, 1, 0], 2),
        ("patches until wrong", [1, 1, 1, 1, 1], 4),
    ],
)
def test_the_shapley_table_reads_its_measures_from_whole_curves(name, top1, expected):
    measures = {line.measure.name: line.measure for line in papers.TABLES["moxi_shapley"].lines}
    assert measures[name].read({"top1": top1}) == expected


@pytest.mark.thorough
def test_faces_score_only_the_search_on_shrunk_ranks():
    lines = [line for line in smdl.define_face_table().lines if "shrunk" in line.label]
    assert len(lines) == len(smdl.FACE_BASELINES)
    metrics = []
    for source in lines[0].sources:
        settings = import_module("pixel_quorum.jobs.run").main.settings(source.run.overrides)
        metrics.append(
            build_component(settings["metrics"]["smdl_iclr"], allowed=settings["plugins"])
        )
    assert [type(metric).__name__ for metric in metrics] == ["ShrunkSteps", "PixelSteps"]
    assert [metric.insertion_steps for metric in metrics] == [10, 10]


def test_trials_are_compared_only_if_all_have_succeeded():
    top, left = [0.0, 0.0, 1.0, 1.0], [0.0, 1.0, 0.0, 1.0]
    trials = [{"status": "ok", "mask": mask} for mask in (top, top, top, left, left)]
    # Four of the ten pairs are equal, and the others are uncorrelated.
    assert undesirable.read_similarity(1, {"trials": trials}) == pytest.approx(0.4)
    assert undesirable.read_similarity(1, {"trials": [*trials[1:], {"status": "failed"}]}) is None
