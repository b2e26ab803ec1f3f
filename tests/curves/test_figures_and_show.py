"""`figures` draws mean curves for a paper, and `show` draws the orders of one image."""

from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from pixel_quorum.analysis.statistics.summary_files import replace_table
from pixel_quorum.core.storage import RunDir
from pixel_quorum.errors import UsageError
from pixel_quorum.jobs import figures, show
from tests.support.commands import run_job_inline
from tests.support.files import encode, write_tar
from tests.support.summaries import summarize_with
from tests.support.synthetic import PREPROCESSING, make_curve_row, make_provenance, write_parts


@pytest.fixture
def run(tmp_path) -> RunDir:
    """A run of two shards that share the key b. One of its two methods has no deletion rows."""
    noise = np.random.default_rng(0).integers(0, 255, (8, 8, 3), dtype=np.uint8)
    png = encode(Image.fromarray(noise), "PNG")
    for shard, keys in (("s", "ab"), ("t", "bc")):
        write_tar(tmp_path / f"{shard}.tar", {f"{key}.png": png for key in keys})
    data = {
        "_target_": "pixel_quorum.data.shards.Shards",
        "name": "toy",
        "shards": [f"{tmp_path}/s.tar", f"{tmp_path}/t.tar"],
    }
    parts = []
    for method, objectives in (("moxi", ["insertion"]), ("gradcam", ["insertion", "deletion"])):
        method_config = {"_target_": "pixel_quorum.attribution.methods.gone.Gone"}
        rows = [
            make_curve_row(key, method, method, objective=objective, shard=shard)
            for shard, keys in (("s.tar", "ab"), ("t.tar", "bc"))
            for key in keys
            for objective in objectives
        ]
        metadata = make_provenance(method, method, dataset=data, methods={method: method_config})
        parts.append((rows, metadata | {"preprocessing": PREPROCESSING}))
    return write_parts(tmp_path / "run", *parts)


@pytest.fixture
def aggregated_run(run) -> RunDir:
    settings = {"subset": "all", "grid": 5, "resamples": 20, "confidence": 0.95, "seed": 0}
    (study,) = summarize_with(settings | {"out": run.out})
    replace_table(run, "curves", study.extra_files["curves"])
    return run


def call_job(job, *overrides: str) -> None:
    run_job_inline(job.main.name, *overrides)


@pytest.mark.slow
def test_figures_are_reproducible_in_every_format_and_width(aggregated_run, capsys):
    call_job(figures, f"out={aggregated_run.out}")
    names = {
        f"{name}.{extension}"
        for name in (
            *(
                f"{objective}_{quantity}_single"
                for objective in ("insertion", "deletion")
                for quantity in ("probability", "top1")
            ),
            *(f"{quantity}_double" for quantity in ("probability", "top1")),
            *("insertion_grid", "deletion_grid", "heatmap_grid"),
        )
        for extension in ("pdf", "svg", "png")
    }
    assert set(aggregated_run.list_names("figures")) == names
    assert len(capsys.readouterr().out.splitlines()) == len(names)
    widths = {}
    for name in ("insertion_probability_single", "probability_double"):
        with Image.open(aggregated_run.path("figures", f"{name}.png")) as image:
            widths[name] = image.width / 300
    assert list(widths.values()) == pytest.approx([3.25, 6.75], abs=0.01)
    with open(aggregated_run.path("figures", "probability_double.svg")) as file:
        svg = file.read()
    assert "Grad-CAM" in svg and "probability of the target" in svg, "Labels must remain text."
    with open(aggregated_run.path("figures", "probability_double.pdf"), "rb") as file:
        first_pdf = file.read()
    assert b"/Type3" not in first_pdf
    call_job(figures, f"out={aggregated_run.out}", "formats=[pdf]")
    with open(aggregated_run.path("figures", "probability_double.pdf"), "rb") as file:
        assert file.read() == first_pdf, "The same curves must give the same bytes."


@pytest.mark.parametrize(
    ("override", "message"),
    [
        (
            "quantities=[area]",
            "quantities: area is not supported. Choose among probability, top1, log_odds",
        ),
        ("formats=[gif]", "formats: gif is not supported. Choose among pdf, svg, png"),
        ("formats=[]", "formats: The list is empty"),
        ("subset=wrong", "subset=wrong: The run has no curves of this subset. Use one of all"),
    ],
)
def test_invalid_figure_settings_are_rejected(aggregated_run, override, message):
    with pytest.raises(UsageError, match=message):
        call_job(figures, f"out={aggregated_run.out}", override)


@pytest.mark.thorough
def test_show_draws_an_image_to_the_requested_file_and_resolution(run, capsys):
    call_job(show, f"out={run.out}", "key=a")
    path = capsys.readouterr().out.strip()
    assert path == run.path("shown", "a.png")
    with Image.open(path) as figure:
        size = figure.size
        assert figure.format == "PNG" and len(set(figure.convert("L").get_flattened_data())) > 50
    call_job(show, f"out={run.out}", "key=a", "only=[moxi]", "dpi=65", f"file={run.out}/x.png")
    with Image.open(f"{run.out}/x.png") as small_figure:
        assert small_figure.width == pytest.approx(size[0] / 2, abs=1)


@pytest.mark.parametrize(
    ("overrides", "message"),
    [
        (("key=z",), "key=z: The run has no such image. Use a key that the run's report"),
        (("key=a", "shard=t.tar"), "The run has no such image in shard=t.tar"),
        (("key=b",), r"Several images have this key, in toy/s.tar, toy/t.tar. .* shard=<name>"),
        (("key=a", "only=[lime]"), "image a has no row of lime. Choose among gradcam, moxi"),
    ],
)
def test_show_rejects_a_missing_or_ambiguous_image(run, overrides, message):
    with pytest.raises(UsageError, match=message):
        call_job(show, f"out={run.out}", *overrides)


def test_shard_selects_among_images_with_the_same_key(run, capsys):
    call_job(show, f"out={run.out}", "key=b", "shard=t.tar")
    assert capsys.readouterr().out.strip().endswith("shown/b.png")


def test_one_grid_holds_all_models_and_says_which_prediction_is_wrong(run):
    (stored, *_) = run.read_all_metadata()
    wrong = {"model": "other", "prediction": 0, "target": 0}
    rows = [make_curve_row("a", "second", **wrong)]
    write_parts(run.out, (rows, make_provenance("second", dataset=stored["config"]["dataset"])))
    assert run_job_inline("aggregate", f"out={run.out}", "gallery=0", "resamples=2") == 0
    arguments = ("keys=[a]", "formats=[svg]", "quantities=[log_odds]", "only=[moxi]")
    assert run_job_inline("figures", f"out={run.out}", *arguments) == 0
    both, right = (Path(run.path("figures", f"{x}insertion_grid.svg")) for x in ("", "timm_"))
    assert ">timm<" in both.read_text() and ">other<" in both.read_text()
    assert both.read_text().count("wrong, the label is") == 1 and "wrong" not in right.read_text()
