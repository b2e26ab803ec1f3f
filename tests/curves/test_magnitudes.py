"""Every output says which of its quantities a sharper heatmap can win."""

import numpy as np
import pytest

from pixel_quorum.analysis.report.method_styles import MethodStyles
from pixel_quorum.analysis.statistics.summary_files import replace_table
from pixel_quorum.curves.analysis.magnitudes import build_magnitudes_note
from pixel_quorum.curves.analysis.row_settings import read_row_settings
from pixel_quorum.curves.study import summarize_curves
from pixel_quorum.reevaluation.baselines import Baseline
from pixel_quorum.reevaluation.quantities import iter_magnitude_columns
from pixel_quorum.reevaluation.report import build_verdict_section
from pixel_quorum.reevaluation.result import RegressionCheckResult
from pixel_quorum.reevaluation.verdicts import DecisionRule, Quantity, decide_quantities
from pixel_quorum.studies.base import AggregationOptions
from tests.support.commands import run_job_inline
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

SENTENCE = "sharpening or flattening it can"
CLASSES = {"search": "fast.Fast", "cam": "gradcam.GradCam", "control": "random.Random"}
TABLE = {
    "title": "Toys",
    "rows": [{"method": name, "name": name} for name in CLASSES],
    "columns": [{"head": "Deletion", "objective": "deletion", "read": "value"}],
}
RIVALS = pytest.mark.parametrize(("rival", "is_marked"), [("cam", True), ("control", False)])


def write_run(out, rival, maskings=("blur",)):
    """Write curves over patches, which read the magnitudes only of a heatmap such as `cam`."""
    parts = []
    for method in ("search", rival):
        node = {"_target_": f"pixel_quorum.attribution.methods.{CLASSES[method]}"}
        for masking in maskings:
            name = method + masking
            rows = [
                make_curve_row(key, name, method, objective=objective, curve_masking=masking)
                for key in "abc"
                for objective in ("insertion", "deletion")
            ]
            parts.append((rows, make_provenance(name, method, methods={method: node}, table=TABLE)))
    return write_parts(out, *parts)


def summarize(run):
    return summarize_curves(run, AggregationOptions(resamples=20, grid=3))


@RIVALS
def test_tables_and_charts_have_the_note_and_keep_their_columns(tmp_path, rival, is_marked):
    summary = summarize(write_run(tmp_path, rival, ("blur", "fog")))
    for name in ("toys", "maskings", "results", "comparisons"):
        files = summary.document.tables[name].to_all_formats()
        assert "‡" not in files.pop("csv")
        assert [SENTENCE in text for text in files.values()] == [is_marked] * 3, name
    assert ("unseen ↑‡" in summary.document.tables["maskings"].heads) == is_marked
    assert ("them: Deletion." in summary.document.tables["toys"].note) == is_marked
    assert ("curves/magnitudes" in summary.document.texts) == is_marked
    html = str(summary.build_section(0).html)
    charts = summary.build_section(0).charts
    assert [chart.heading.endswith("‡") for chart in charts] == [is_marked] * 4
    for start in ('id="verdicts"', "<h2>Toys"):
        assert (SENTENCE in html[html.index(start) :].partition("</section>")[0]) == is_marked


@RIVALS
def test_commands_print_the_note(tmp_path, capsys, rival, is_marked):
    run = write_run(tmp_path, rival)
    replace_table(run, "curves", summarize(run).extra_files["curves"])
    for command in (
        ("compare", f"against={run.out}", "gallery=0"),
        ("figures", "formats=[svg]", "quantities=[probability]"),
    ):
        assert run_job_inline(*command, f"out={run.out}") == 0
        printed = capsys.readouterr()
        text = printed.err if command[0] == "figures" else printed.out
        assert (SENTENCE in text) == is_marked, command
    for name in ("drift.md", "report/drift.html"):
        assert (SENTENCE in (tmp_path / name).read_text()) == is_marked


def test_regression_check_marks_the_metrics_of_heatmaps_and_the_share_in_boxes(tmp_path):
    run, fingerprints = write_run(tmp_path, "cam"), {"search": "searchblur", "cam": "camblur"}
    settings = read_row_settings(run.read_stored_settings(), dict.fromkeys(fingerprints.values()))
    quantities = [
        Quantity(
            kind=kind,
            subject=method,
            method=method,
            measure=f"{kind} of {method}",
            fingerprint=fingerprints[method],
            tolerance=0.1,
            values_n=np.zeros(20),
        )
        for method, kinds in {"search": ("auc", "moved"), "cam": ("auc", "orders")}.items()
        for kind in kinds
    ]
    marked = list(iter_magnitude_columns(quantities, settings))
    side = Baseline(
        name="b", run=run.out, fingerprints=fingerprints, model="m", weights="w", images=20
    )
    result = RegressionCheckResult(
        baseline=side,
        checkpoint=side,
        verdicts=decide_quantities(quantities, DecisionRule(confidence=0.95, power=0.8)),
        images=20,
        strict=False,
        notes=["A note."] * 30,
        marked_measures=dict(marked),
        magnitudes_note=build_magnitudes_note(MethodStyles(), marked),
    )
    html = str(build_verdict_section(result, []).html)
    assert "<th>auc of cam‡" in html and "<th>auc of search‡" not in html
    assert "‡ These results" in html and "magnitudes" not in result.to_text()
    for text in (result.to_markdown(), html):
        assert "them: moved of search; auc of cam. " in text and SENTENCE in text
        assert "the magnitudes of search are" in text
