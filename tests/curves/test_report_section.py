"""The report keeps metrics apart, uses the main table's words, and has no empty parts."""

import re
from pathlib import Path

import pytest

from pixel_quorum.analysis.report import page, paper
from pixel_quorum.curves.study import summarize_curves
from pixel_quorum.studies.base import AggregationOptions
from tests.jobs.tables.parsers import parse_html
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

METHODS = "pixel_quorum.attribution.methods"
NODES = {
    "gradcam": {"_target_": f"{METHODS}.gradcam.GradCam"},
    "almost_flat": {"_target_": f"{METHODS}.controls.AlmostFlat"},
    "pixel_noise": {"_target_": f"{METHODS}.controls.PixelNoise"},
}
NAMES = {"gradcam": "Grad-CAM", "almost_flat": "Flat", "pixel_noise": "Noise"}
HEIGHTS = {"gradcam": 0.8, "almost_flat": 0.4, "pixel_noise": 0.2}
METRICS = {
    "regions": {"_target_": "pixel_quorum.attribution.metrics.regions.Regions"},
    "pixel_steps": {"_target_": "pixel_quorum.attribution.metrics.pixel_steps.PixelSteps"},
    "complexity": {"_target_": "pixel_quorum.attribution.metrics.complexity.Complexity"},
}
SCALES = {"regions": 1.0, "pixel_steps": 0.5, "complexity": 0.25}
NO_CURVE = dict.fromkeys(["fraction", "probability", "top1", "auc_probability", "auc_top1", "flip"])


def summarize(out, *metrics):
    """Each curve is level, at the height of its method times the scale of its metric."""
    parts = []
    for metric in metrics:
        for method, node in NODES.items():
            value, name = HEIGHTS[method] * SCALES[metric], method + metric
            columns = {"judge": metric, "order_fingerprint": method, "value": value}
            columns |= {"probability": [value] * 5, "auc_probability": value}
            if metric == "complexity":
                columns |= NO_CURVE | {"measure": "sparseness"}
            rows = [
                make_curve_row(key, name, method, objective=objective, **columns)
                for key in "abcdefgh"
                for objective in ("insertion", "deletion")
            ]
            settings = make_provenance(name, method, methods={method: node}, judge=METRICS[metric])
            parts.append((rows, settings))
    return summarize_curves(write_parts(out, *parts), AggregationOptions(resamples=20, grid=3))


@pytest.fixture(scope="module")
def summary(tmp_path_factory):
    return summarize(tmp_path_factory.mktemp("metrics"), *METRICS)


def get_scale(heading: str) -> float:
    if heading.startswith("sparseness"):
        return SCALES["complexity"]
    return SCALES["pixel_steps" if "pixels" in heading else "regions"]


def test_each_curve_of_the_main_table_has_a_chart_of_its_own(summary):
    section = summary.build_section(0)
    headings = [x for x in parse_html(section.html)[0].headings if "AUC" in x]
    assert sorted(chart.heading for chart in section.charts) == sorted(headings)
    assert re.findall('data-curves="(.*?)"', section.html) == ["0,1", "2,3"]
    for chart in section.charts:
        heights = {line.name: line.curves[0].band.mean_G[1] for line in chart.lines}
        scale = get_scale(chart.heading)
        assert heights == pytest.approx({NAMES[x]: HEIGHTS[x] * scale for x in NAMES})
        best_control = "Flat" if chart.objective == "insertion" else "Noise"
        assert {line.name for line in chart.lines if line.is_shown} == {"Grad-CAM", best_control}


def test_trackers_get_charts_for_each_metric_and_keep_their_keys(summary):
    charts = {chart.key.removeprefix("curves/"): chart for chart in summary.document.charts}
    assert len(charts) == 8 and {"insertion/top1", "insertion_2/top1"} <= charts.keys()
    for chart in (chart for chart in summary.document.charts if chart.quantity == "probability"):
        heights = {chart.legend[title]: band.mean_G[1] for title, band in chart.lines.items()}
        scale = get_scale(chart.title)
        assert heights == pytest.approx({NAMES[x]: HEIGHTS[x] * scale for x in NAMES})
    lines = {title for chart in summary.document.charts for title in chart.lines}
    assert lines == {method + metric for method in NODES for metric in ("", ", pixel_steps")}


def test_the_legends_of_figures_name_only_the_methods(summary):
    curves = paper.parse_mean_curves(summary.extra_files["curves"])
    curves = [curve for curve in curves if (curve.subset, curve.quantity) == ("all", "top1")]
    figures = dict(paper.draw_paper_figures(curves, 3, 6))
    assert len(figures) == 6
    for figure in figures.values():
        assert {text.get_text() for text in figure.legends[0].get_texts()} == {*NAMES.values()}


def test_further_tables_have_the_rows_of_the_main_table_and_no_column_of_dashes(summary):
    _, *tables = parse_html(summary.build_section(0).html)
    tables = [table for table in tables if table.headings[0] in ("method", "control")]
    assert len(tables) > 10
    for table in tables:
        assert {row[0] for row in table.rows} <= {*NAMES.values(), "images"}
        assert all(set(column) != {"-"} for column in zip(*table.rows, strict=True))
    statistics = [table for table in tables if "top-1 AUC" in table.headings]
    assert len(statistics) == 4
    for table in statistics:
        assert table.headings == ["method", "top-1 AUC"]
        assert {row[1][:5] for row in table.rows} == {"0.625"}
    (steps,) = (table for table in tables if "steps needed" in table.headings[1])
    assert {re.sub("[^0-9.]", "", x) for row in steps.rows[:-1] for x in row[1:]} == {"2.0"}
    assert [x.rows for x in tables if "seconds per image" in x.headings] == [[["Grad-CAM", "0.50"]]]


def test_every_control_has_its_mean_under_every_metric(summary):
    tables = parse_html(summary.build_section(0).html)
    (controls,) = (table for table in tables if table.headings[0] == "control")
    assert controls.headings[1:] == tables[0].headings[1:-1]
    for method in ("almost_flat", "pixel_noise"):
        (row,) = (row for row in controls.rows if row[0] == NAMES[method])
        expected = [HEIGHTS[method] * get_scale(heading) for heading in controls.headings[1:]]
        assert [float(cell.split()[0]) for cell in row[1:]] == pytest.approx(expected)


def test_a_table_for_papers_names_its_rows_in_the_readers_words(summary):
    files = summary.document.tables["results"].to_all_formats()
    assert "gradcam" in files["csv"]
    for text in (files["md"], files["tex"]):
        assert "Grad-CAM" in text
        assert not re.search(r"gradcam|pixel\\?_steps|auc\\?_|judge", text)


def test_the_markdown_file_of_comparisons_keeps_its_columns(summary):
    headings = "objective | measure | verdict | difference | better/worse | dz |"
    assert headings in summary.document.tables["comparisons"].to_all_formats()["md"]


def test_a_report_without_curves_says_nothing_about_curves(tmp_path):
    summary = summarize(tmp_path, "complexity")
    html = Path(page.write_report(summary.run, [summary.build_section(0)], confidence=0.95))
    overview = html.read_text().partition('id="overview"')[2].partition('id="images"')[0]
    text = re.sub("<[^>]*>", " ", overview).replace(str(tmp_path), "")
    assert "sparseness" in text
    assert not re.findall(r"(?i)\b(curves?|AUC|insertion|deletion|flip)\b", text)
