"""Test that the page is self-contained, stores each image once, and escapes all data."""

import json
import re

import numpy as np
import pytest
from matplotlib.colors import rgb_to_hsv, to_rgb
from PIL import Image

from pixel_quorum.analysis.report import bundle, page, paper
from pixel_quorum.analysis.report.method_styles import CONTROL_NAMES, MethodStyles
from pixel_quorum.analysis.statistics.summary_files import replace_table
from pixel_quorum.core.storage import RunDir, Storage
from pixel_quorum.errors import UsageError
from tests.jobs.tables.parsers import parse_html
from tests.support.files import encode, write_tar
from tests.support.report_data import read_image_index, read_inline_images, read_json_element
from tests.support.summaries import summarize_with
from tests.support.synthetic import PREPROCESSING, make_curve_row, make_provenance, write_parts

SETTINGS = {"subset": "all", "grid": 5, "resamples": 20, "confidence": 0.95, "seed": 0}
MARKUP = "</script><img src=x onerror=alert(1)>"
RANDOM = "pixel_quorum.attribution.methods.random.Random"


@pytest.fixture
def run(tmp_path) -> RunDir:
    """Store three methods on six images. One key contains markup, and one image is a mistake."""
    noise = np.random.default_rng(0).integers(0, 255, (8, 8, 3), dtype=np.uint8)
    keys = ["a", "b", "c", "d", "e", MARKUP.replace("/", "")]
    picture = encode(Image.fromarray(noise), "PNG")
    write_tar(tmp_path / "s.tar", {f"{key}.png": picture for key in keys})
    data = {
        "_target_": "pixel_quorum.data.shards.Shards",
        "name": "toy",
        "shards": f"{tmp_path}/s.tar",
        "class_names": "imagenet",
    }
    parts = []
    for seed, method in enumerate(("moxi", "random_0", "random_1")):
        node = {"_target_": RANDOM, "seed": seed} if seed else {"_target_": "pipeline.x.Moxi"}
        rows = [
            make_curve_row(key, method, method, seed=seed, objective=o, label=1 + (key == "b"))
            | {"log_odds": [-2.0, -1.0, 0.0, 1.0, 2.0], "target": 1 + (key == "b")}
            for key in keys
            for o in ("insertion", "deletion")
        ]
        if not seed:
            rows[0] |= {"status": "failed", "error": MARKUP}
        entry = make_provenance(method, method, dataset=data, methods={method: node}, note=MARKUP)
        parts.append((rows, entry | {"preprocessing": PREPROCESSING}))
    return write_parts(tmp_path / "run", *parts)


def build_section(run: RunDir, gallery: int = 9, **settings):
    (summary,) = summarize_with(SETTINGS | {"out": run.out} | settings)
    return summary.build_section(gallery)


def render_page(run: RunDir, section=None) -> str:
    with open(page.write_report(run, [section or build_section(run)], confidence=0.95)) as file:
        return file.read()


def test_markup_in_keys_and_errors_is_escaped(run):
    html = render_page(run)
    assert "<img src=x" not in html and html.count("<img") == html.count('<img src="data:image/')
    assert (
        MARKUP
        in json.dumps(read_image_index(html)[0]["errors"]) + read_image_index(html)[1]["errors"][0]
    )
    # Only uPlot and the app are executed. The other script elements hold data.
    assert len(re.findall(r"<script>", html)) == 2
    assert html.count("</script>") == html.count("<script")


def test_page_is_self_contained_and_includes_the_uplot_licence(run):
    html = render_page(run)
    assert not re.search(r"(src|href)=.https?://", html)
    assert "Copyright (c) 2022 Leon Sorokin" in html and "uPlot (v1.6.32)" in html


@pytest.mark.parametrize(("label", "counts"), [(None, []), (1, []), (2, ["1"])])
def test_the_tab_of_mistakes_needs_a_mistake(tmp_path, label, counts):
    rows = [make_curve_row("a", "moxi", "moxi", label=label, prediction=1)]
    write_tar(tmp_path / "s.tar", {"a.png": encode(Image.new("RGB", (8, 8)), "PNG")})
    data = {
        "_target_": "pixel_quorum.data.shards.Shards",
        "name": "toy",
        "shards": f"{tmp_path}/s.tar",
    }
    provenance = make_provenance("moxi", "moxi", dataset=data) | {"preprocessing": PREPROCESSING}
    run = write_parts(tmp_path / "run", (rows, provenance))
    assert re.findall(r'Mistakes <span class="count">(\d+)', render_page(run)) == counts


def test_images_and_equal_regions_are_embedded_once(run):
    html = render_page(run)
    images = read_inline_images(html)
    assert len(images) == 6 and len(read_json_element(html, "regions")) == 1
    assert all(len(image["views"]) == 1 for image in images)
    assert all(image["views"][0]["photo"].startswith("data:image/webp") for image in images)
    (mistaken,) = [entry for entry in read_image_index(html) if entry["mistaken"]]
    assert mistaken["key"] == "b" and not mistaken["right"]
    assert mistaken["target"] == "great white shark (2)"


@pytest.mark.thorough
def test_an_image_of_several_sections_is_listed_once_with_all_its_views(run):
    sections = [build_section(run, gallery) for gallery in (2, 9, 1)]
    with open(page.write_report(run, sections, confidence=0.95)) as file:
        html = file.read()
    ids = [image["id"] for image in read_image_index(html)]
    assert len(ids) == len(set(ids)) == 6
    n_views = [len(image["views"]) for image in read_inline_images(html)]
    n_views_apart = [
        len(image["views"])
        for gallery in (2, 9, 1)
        for image in read_inline_images(render_page(run, build_section(run, gallery)))
    ]
    assert sum(n_views) == sum(n_views_apart) > len(ids)


def test_images_beyond_the_inline_limit_go_into_chunk_files(run, monkeypatch):
    monkeypatch.setattr(page, "MAX_INLINE_IMAGES", 2)
    monkeypatch.setattr(page, "IMAGES_PER_CHUNK", 3)
    html = render_page(run)
    assert [entry["chunk"] for entry in read_image_index(html)] == [0, 0, 1, 1, 1, 2]
    assert len(read_inline_images(html)) == 2
    with open(run.path("report", "images", "1.js")) as file:
        text = file.read()
    call, number, content = re.fullmatch(r"(\S+)\((\d+), (.*)\);\n", text, re.DOTALL).groups()
    assert (call, number) == ("pixelQuorum.chunk", "1") and "</" not in text
    assert len(json.loads(content)["images"]) == 3 and len(json.loads(content)["regions"]) == 1


def test_seeds_of_a_control_are_pooled_into_one_curve(run):
    curves = {c.name.title: c for c in list_curves(build_section(run)) if is_default_curve(c)}
    assert set(curves) == {"moxi", "random (2 seeds)"}
    pooled = curves["random (2 seeds)"]
    rows = [r for r in run.read().to_pylist() if r["objective"] == "insertion"]
    failed = {r["key"] for r in rows if r["status"] == "failed"}
    rows = [r for r in rows if r["key"] not in failed]
    probabilities = [r["probability"] for r in rows if r["method"].startswith("random")]
    assert pooled.n == 5 and pooled.band.mean_G == pytest.approx(
        np.mean(probabilities, 0), abs=1e-6
    )
    assert (pooled.band.low_G <= pooled.band.mean_G).all()


def list_curves(section):
    return [curve for chart in section.charts for curve in chart.curves]


def is_default_curve(curve) -> bool:
    selection = (curve.objective, curve.quantity, curve.subset)
    return selection == ("insertion", "probability", "all")


def test_subsets_and_quantities_have_curves_of_their_own(run):
    curves = list_curves(build_section(run))
    assert {c.quantity for c in curves} == {"probability", "top1", "log_odds"}
    n = {c.subset: c.n for c in curves if c.name.title == "random (2 seeds)"}
    assert n == {"all": 6, "correct": 5, "wrong": 1}
    assert {c.subset for c in list_curves(build_section(run, subset="wrong"))} == {"wrong"}


def test_stored_curves_equal_the_plotted_curves(run):
    (summary,) = summarize_with(SETTINGS | {"out": run.out})
    replace_table(run, "curves", summary.extra_files["curves"])
    drawn, stored = (
        list_curves(summary.build_section(0)),
        paper.parse_mean_curves(paper.read_points(run)),
    )
    by_name = {(c.name, c.objective, c.quantity, c.subset): c for c in stored}
    for drawn_curve in drawn:
        stored_curve = by_name[
            drawn_curve.name, drawn_curve.objective, drawn_curve.quantity, drawn_curve.subset
        ]
        assert stored_curve.labels.items() >= drawn_curve.labels.items()
        assert stored_curve.band.high_G == pytest.approx(drawn_curve.band.high_G, nan_ok=True)
    assert {c.name for c in stored} == {c.name for c in drawn}


def test_missing_curves_file_names_the_command_that_writes_it(tmp_path):
    with pytest.raises(UsageError, match=r"no curves.parquet\. Run pixel-quorum aggregate first"):
        paper.read_points(Storage(str(tmp_path)))


def test_page_shows_its_commands_and_provenance(run):
    run.write(run.path("command.txt"), b"2026-01-01T00:00:00+00:00 jobs.evaluate a=b 'c=[d]'\n")
    html = render_page(run)
    logged = f"pixel-quorum run report=false a=b &#39;c=[d]&#39; out={run.out}"
    assert f"{logged}\npixel-quorum aggregate out={run.out}<" in html
    assert "aae49dd47f24bcb0" in html and "&lt;/script&gt;" in html


def test_modules_are_inlined_once_each_after_what_they_import():
    text = bundle.bundle_scripts()
    names = re.findall(r"^const module_(\w+) = ", text, re.MULTILINE)
    assert sorted(names) == sorted(path.stem for path in bundle.APP_DIRECTORY.glob("*.js"))
    for name in names:
        for other in re.findall(
            r'^import .* from "\./(\w+)\.js"',
            (bundle.APP_DIRECTORY / f"{name}.js").read_text(),
            re.MULTILINE,
        ):
            assert names.index(other) < names.index(name)
    assert not re.search(r"^(import|export) ", text, re.MULTILINE)


def test_overview_states_how_many_patches_suffice_for_the_decision(tmp_path):
    """A search that stops early needs all patches. A mistake explained for its label is ignored."""
    parts = []
    short = {"order": [2, 0], "fraction": [0, 0.25, 0.5, 1], "probability": [0.0, 0.11, 0.3, 0.9]}
    short["top1"] = [False, False, False, True]
    for method, flips in {"moxi": (1, 3, 1), "short": (3, 3, 3), "random": (3, 4, 4)}.items():
        rows = [
            make_curve_row(key, method, method, flip=flip, probability=[0.0, 0.11, 0.3, 0.6, 0.9])
            | (short if method == "short" else {})
            for key, flip in zip("abc", flips, strict=True)
        ]
        rows.append(make_curve_row("d", method, method, flip=4, target=1, prediction=2))
        node = {"_target_": RANDOM} if method == "random" else {"_target_": "pipeline.x.Moxi"}
        parts.append((rows, make_provenance(method, method, methods={method: node})))
    run = write_parts(tmp_path / "run", *parts)
    section, (summary,) = build_section(run), summarize_with(SETTINGS | {"out": run.out})
    assert summary.document.texts["answer"] == (
        "1 of 4 patches is enough for the model's decision, with a probability of 0.11. These are "
        'the medians of 3 images in the order of moxi, on the curve of "insertion AUC, patches". '
        "The whole image gives a probability of 0.90."
    )
    assert "1 of 4 patches is enough for the model&#39;s decision, with a prob" in section.html
    assert "medians of 3 images" in section.html and (section.n_images, section.n_mistakes) == (
        4,
        1,
    )
    (steps,) = (x for x in parse_html(section.html) if "steps needed" in x.headings[1])
    means = {name: float(re.sub("[^0-9.]", "", text)) for name, text in steps.rows}
    assert means == {"moxi": 2.2, "Random": 3.8, "short": 4.0, "images": 4}
    style = {"name": "moxi", "colour": "#0072b2", "cell": "", "choice": "moxi"}
    assert section.methods["moxi"] == style


@pytest.mark.parametrize(
    ("flips", "phrases"),
    [
        (
            (0, 0, 0, 2),
            ("2 of 4 patches are", "medians of 1 image", "For 3 images, a blank image already"),
        ),
        ((0, 0, 0, 0), ("A blank image gives the", "for the 4 images", "masking=black")),
    ],
)
def test_images_whose_blank_gives_the_decision_are_counted_apart(tmp_path, flips, phrases):
    rows = [make_curve_row(key, "moxi", flip=flip) for key, flip in zip("abcd", flips, strict=True)]
    methods = {"moxi": {"_target_": "pipeline.x.Moxi"}}
    run = write_parts(tmp_path / "run", (rows, make_provenance("moxi", "moxi", methods=methods)))
    (summary,) = summarize_with(SETTINGS | {"out": run.out})
    assert all(phrase in summary.document.texts["answer"] for phrase in phrases)
    html = build_section(run).html
    assert "blank image" in html and "0 of 4" not in html and "nan" not in html


def test_the_recommended_methods_have_only_one_orange_or_olive_colour(tmp_path):
    methods = ["moxi_fast", "moxi_robust", "smdl_fast", "gradcam", "fullgrad", "random_0"]
    colours = MethodStyles.load(Storage(str(tmp_path)), [*methods, *CONTROL_NAMES]).colours
    hues = {name: 360 * rgb_to_hsv(to_rgb(colour))[0] for name, colour in colours.items()}
    assert [name for name in methods if 15 < hues[name] < 75] == ["gradcam"]
    assert len(set(colours.values())) == len(colours)
