"""Published numbers are shown beside our results, and never affect a fingerprint."""

import csv
from itertools import permutations
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest
from PIL import Image

from pixel_quorum.analysis.statistics.summary_files import save_summary
from pixel_quorum.attribution.methods.base import list_searched_maskings
from pixel_quorum.core.components import build_component, get_component_name
from pixel_quorum.curves.analysis import paper_tables
from pixel_quorum.curves.build import build
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.game import OBJECTIVES
from pixel_quorum.jobs import run as main_job
from pixel_quorum.runtime.config import CONF_DIR
from pixel_quorum.runtime.config.error_messages import read_experiment_jobs
from pixel_quorum.studies.base import build_work
from pixel_quorum.studies.base.work.loading import build_model_loader
from tests.support import paper
from tests.support.commands import run_job_inline
from tests.support.summaries import summarize_with
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

SETTINGS = {"subset": "all", "grid": 5, "resamples": 20, "confidence": 0.95, "seed": 0}
PUBLISHED = {
    "insertion": 0.5752,
    "deletion": 0.1054,
    "highest": [0.243, 0.3519, 0.3984, 0.4513],
    "source": "ICLR 2024, Tables 1 and 2",
}
SMALL_MODEL = ("players=patch2", "model=timm", "model.weights=random", "model.name=test_resnet")
IMAGENET = ((0.485, 0.456, 0.406), (0.229, 0.224, 0.225))
CLIP = ((0.48145466, 0.4578275, 0.40821073), (0.26862954, 0.26130258, 0.27577711))
FACES = (127.5 / 255, 128 / 255)
SMALL_RESNET = ("model.name=resnet10t", "model.weights=random")
SMALL_CLIP = (
    "model.name=vit_base_patch32_clip_quickgelu_224.openai",
    "model.weights=random",
    "model.kwargs={depth: 1, embed_dim: 24, num_classes: 8}",
    "model.prototypes=prototypes.npy",
)
RUN_EXPERIMENTS = [
    path.stem
    for path in sorted((CONF_DIR / "experiment").glob("*.yaml"))
    if read_experiment_jobs(path)[0] == "run"
]
"""The commands `fig5` and `setsum` take only one metric, and name no best method."""


def build_settings(*overrides: str) -> dict:
    required = ("dataset.name=x", "dataset.shards=x.tar", "out=run")
    return main_job.main.settings([*required, *SMALL_MODEL, *overrides])


@pytest.mark.thorough
def test_published_numbers_do_not_change_fingerprints():
    plain = build_work("curves", build_settings())
    with_published = build_work(
        "curves", build_settings("+published.moxi_insertion={insertion: 0.5, source: x}")
    )
    assert plain.fingerprints == with_published.fingerprints


@pytest.mark.parametrize(
    ("published", "message"),
    [
        (
            {"moxi": 0.5},
            r"published.moxi=0.5: .* some of the keys insertion, deletion, highest, source",
        ),
        ({"moxi": {"auc": 0.5}}, r"published.moxi=.*: .* some of the keys"),
        (
            {"moxi": {"insertion": 57.52}},
            r"published.moxi.insertion=57.52: The value must be a number from 0",
        ),
        ({"moxi": {"deletion": "low"}}, r"published.moxi.deletion=low: The value must be a number"),
        (
            {"moxi": {"highest": [0.1]}},
            r"published.moxi.highest=\[0.1\]: The value must be 4 numbers from 0",
        ),
        ({"moxi": {"highest": 0.1}}, r"published.moxi.highest=0.1: The value must be 4 numbers"),
    ],
)
def test_invalid_published_entry_is_rejected_in_one_line(published, message):
    with pytest.raises(UsageError, match=message) as caught:
        paper_tables.check_published(published)
    assert "\n" not in str(caught.value)


def test_valid_and_empty_published_entries_are_accepted():
    paper_tables.check_published(
        {"moxi": PUBLISHED, "gradcam": {"deletion": 0, "source": "x"}, "lime": {}}
    )


def test_published_numbers_appear_in_terminal_report_and_csv(tmp_path):
    rows = [make_curve_row("a", "f", objective=o, target=3) for o in ("insertion", "deletion")]
    parts = [
        (rows, make_provenance("f", published={"moxi": PUBLISHED, "lime": {"insertion": 0.1}}))
    ]
    parts.append(([make_curve_row("a", "g", "gradcam", target=3)], make_provenance("g", "gradcam")))
    (study,) = summarize_with(SETTINGS | {"out": write_parts(tmp_path, *parts).out})
    head, _, *lines = study.document.to_text().splitlines()
    assert head.split("  ")[0] == "method" and head.count("published") == 2
    (line,) = (line for line in lines if line.startswith("moxi "))
    assert "0.5752" in line and "0.1054" in line
    lines = study.document.tables["highest_confidence"].to_text().splitlines()
    (line,) = (line for line in lines if line.startswith("moxi, published"))
    assert line.split()[2:] == ["0.2430", "0.3519", "0.3984", "0.4513", "-"]
    assert study.document.to_text().endswith("published: ICLR 2024, Tables 1 and 2")
    html = study.build_section(0).html
    assert "<th>published" in html and "<td>0.1054" in html and "<td>0.4513" in html
    assert "Published: ICLR 2024, Tables 1 and 2." in html
    save_summary(study.run, study.name, study.rows)
    with open(tmp_path / "summary.csv") as file:
        columns = {(row["method"], row["objective"]): row for row in csv.DictReader(file)}
    insertion_row = columns["moxi", "insertion"]
    assert insertion_row["published_auc_probability"] == "0.5752"
    assert insertion_row["published_highest_50"] == "0.3519"
    assert columns["moxi", "deletion"]["published_auc_probability"] == "0.1054"
    assert columns["moxi", "deletion"]["published_highest_50"] == ""
    assert columns["gradcam", "insertion"]["published_source"] == ""


@pytest.mark.thorough
def test_run_and_aggregate_print_the_same_result(tmp_path, demo_shards, capsys):
    settings = [f"dataset={demo_shards}", "dataset.limit=2", "model=test_resnet"]
    settings += ["model.weights=random", "methods=[random_0]", "players.grid=2"]
    settings += ["published={random_0: {insertion: 0.4321, source: Table 9}}"]
    assert run_job_inline("run", *settings, f"out={tmp_path}") == 0
    printed_by_run = capsys.readouterr().out
    assert run_job_inline("aggregate", f"out={tmp_path}") == 0
    result, source, _ = capsys.readouterr().out.partition("published: Table 9")
    assert "0.4321" in result and source
    assert result + source in printed_by_run


@pytest.mark.thorough
def test_only_the_first_metric_has_the_papers_table_and_numbers(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    paper.create_project(2)
    settings = (
        "methods=[random_0]",
        "published={random_0: {insertion: 0.4321}}",
        "table={title: Toy, rows: [{method: random_0, name: Random}], "
        "columns: [{head: Insertion, objective: insertion, read: value}]}",
    )
    # The second command only reuses the rows.
    for first, second in permutations(["regions", "imputed"]):
        paper.run(f"metrics=[{first},{second}]", *settings)
        scores = pq.read_table("run/scores.parquet").to_pylist()
        own = [x for x in scores if (x["metric"], x["objective"]) == (first, "insertion")]
        (row,) = csv.DictReader(Path("run/tables/toy.csv").read_text("utf-8").splitlines())
        assert list(row) == ["method", "Insertion", "Insertion low", "Insertion high"]
        assert float(row["Insertion"]) == pytest.approx(np.mean([x["value"] for x in own]))
        summary = pq.read_table("run/summary.parquet").to_pylist()
        (published,) = (x for x in summary if x["published_auc_probability"] == 0.4321)
        assert published["fingerprint"] == own[0]["fingerprint"]


@pytest.mark.sampled(every=3)
@pytest.mark.thorough
@pytest.mark.parametrize("experiment", RUN_EXPERIMENTS)
def test_each_experiment_has_a_metric_that_no_method_has_optimised(experiment):
    settings = main_job.main.settings([f"experiment={experiment}"])
    masking = build_component(settings["masking"])
    methods = map(build_component, settings["methods"].values())
    searched = {name for method in methods for name in list_searched_maskings(method, masking)}
    maskings_by_metric = (
        {get_component_name(metric.get_masking(objective) or masking) for objective in OBJECTIVES}
        for metric in map(build_component, settings["metrics"].values())
    )
    assert any(map(searched.isdisjoint, maskings_by_metric))


def test_a_search_on_its_own_groups_has_optimised_the_curves_of_its_masking():
    settings = main_job.main.settings(["experiment=smdl_table2_cub"])
    searched = {
        name: list_searched_maskings(build_component(settings["methods"][name]), "blur")
        for name in ("scorecam_ours", "hsic_grid8")
    }
    assert searched == {"scorecam_ours": ["black"], "hsic_grid8": []}


def test_outputs_omit_published_columns_without_published_numbers(tmp_path):
    out = write_parts(tmp_path, ([make_curve_row("a", "f")], make_provenance("f"))).out
    (study,) = summarize_with(SETTINGS | {"out": out})
    html = study.build_section(0).html
    assert "ublished" not in study.document.to_text() + html + str(study.rows)


def test_several_sources_are_listed_with_their_methods(tmp_path):
    parts = [
        (
            [make_curve_row("a", m, m)],
            make_provenance(m, m, published={m: {"insertion": 0.1, "source": source}}),
        )
        for m, source in (("moxi", "A, Table 1"), ("rise", "B, Table 2"))
    ]
    (study,) = summarize_with(SETTINGS | {"out": write_parts(tmp_path, *parts).out})
    assert study.document.to_text().endswith("published: A, Table 1 (moxi); B, Table 2 (rise)")


@pytest.mark.sampled(every=4)
@pytest.mark.thorough
@pytest.mark.parametrize(
    ("experiment", "model", "side", "normalisation", "is_bgr"),
    [
        ("smdl_clip", SMALL_CLIP, 224, CLIP, True),
        ("smdl_clip", (*SMALL_CLIP, "model.preprocessing.rgb_channels=[0,1,2]"), 224, CLIP, False),
        ("smdl_table1_cub", SMALL_RESNET, 224, IMAGENET, False),
        ("smdl_table2_cub", SMALL_RESNET, 224, IMAGENET, False),
        ("smdl_table2_small", SMALL_RESNET, 112, IMAGENET, False),
        ("smdl_table1_celeba", SMALL_RESNET, 112, FACES, False),
        ("smdl_table1_vggface2", SMALL_RESNET, 112, FACES, False),
        (
            "phasewin_imagenet",
            ("model.name=resnet18", "model.weights=random"),
            224,
            IMAGENET,
            False,
        ),
        ("phasewin_imagenet", ("model=resnet10t", "model.weights=random"), 224, IMAGENET, False),
    ],
)
def test_experiments_prepare_an_image_as_the_authors_do(
    experiment, model, side, normalisation, is_bgr, tmp_path, monkeypatch, one_thread
):
    """The authors' scripts call `cv2.resize` on the whole image. Noise reveals any smoothing."""
    cv2 = pytest.importorskip("cv2")
    monkeypatch.chdir(tmp_path)
    rng = np.random.default_rng(0)
    np.save("prototypes.npy", rng.normal(size=(3, 8)).astype(np.float32))
    rgb_HWC = rng.integers(0, 256, (375, 500, 3), np.uint8)
    settings = main_job.main.settings([f"experiment={experiment}", *model])
    input_CHW = build_model_loader(settings).load().transform(Image.fromarray(rgb_HWC))
    mean, std = normalisation
    levels_HWC = 255 * (input_CHW.permute(1, 2, 0).numpy() * std + mean)
    expected_HWC = cv2.resize(rgb_HWC[..., ::-1] if is_bgr else rgb_HWC, (side, side))
    np.testing.assert_allclose(levels_HWC, expected_HWC, atol=1.01)  # OpenCV rounds differently.


@pytest.mark.thorough
def test_moxis_experiment_prepares_an_image_as_the_authors_processor_does(one_thread):
    transformers = pytest.importorskip("transformers")
    image = Image.fromarray(np.random.default_rng(0).integers(0, 256, (375, 500, 3), np.uint8))
    small_vit = ("model.weights=random", "model.kwargs={depth: 1}")
    settings = main_job.main.settings(["experiment=moxi_fig3_vit_tiny", *small_vit])
    input_CHW = build_component(settings["model"]).load().transform(image)
    (expected_CHW,) = transformers.ViTImageProcessor()(image, return_tensors="pt")["pixel_values"]
    np.testing.assert_allclose(input_CHW, expected_CHW, atol=1.01 / 127.5)  # This is one level.


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("experiment", "extra_overrides"),
    [
        ("moxi_fig4", []),
        ("moxi_fig6", []),
        ("moxi_fig7", []),
        ("moxi_fig3_resnet18", ["methods=[gradcam,saliency]"]),
        ("moxi_fig3_vit_tiny", ["methods=[saliency]"]),
    ],
)
def test_an_experiment_may_be_run_with_fewer_methods_than_its_table(experiment, extra_overrides):
    overrides = [f"experiment={experiment}", *extra_overrides, "model.name=none"]
    with pytest.raises(UsageError, match=r"model\.name='none'"):  # The model is checked last.
        build(main_job.main.settings(overrides))
