"""The problems, the checks and the charts of a verdict, from generated rows."""

import re

import numpy as np
import pyarrow as pa
import pytest
from scipy.special import expit
from sklearn.metrics import roc_auc_score

from pixel_quorum.analysis.report.page import write_report
from pixel_quorum.analysis.statistics.classifications import convert_to_log_odds
from pixel_quorum.audits.findings.results import NOT_SEARCHED, StoredFindings
from pixel_quorum.audits.similarity.leaks import Copy, LeakSearch
from pixel_quorum.audits.verdict.audit_setup import AuditSetup
from pixel_quorum.audits.verdict.charts import build_chart_data, build_tracker_charts, list_mistakes
from pixel_quorum.audits.verdict.presentation import build_section
from pixel_quorum.audits.verdict.results import build_verdict
from pixel_quorum.audits.verdict.terminal import format_screen
from pixel_quorum.core.storage import Storage
from pixel_quorum.studies.base import AggregationOptions
from tests.analysis.report.test_browser import browser  # noqa: F401

MARKUP = '</script><img src=x onerror="window.injected=1"><b>'


class NamedClasses:
    """Stands in for the reader of a dataset whose images are gone."""

    def format_class(self, index):
        return f"{MARKUP}{index} ({index})"

    def try_read(self, shard, key):
        return False


def judge(tmp_path, n_classes=2, n_images=400, shift=0.0, leaks=None):
    """Return the verdict on a model whose last class gets `shift` too much, and its rows."""
    rng, label_n = np.random.default_rng(0), np.arange(n_images) % n_classes
    logits_nK = rng.normal(size=(n_images, n_classes)) + 3 * np.eye(n_classes)[label_n]
    logits_nK[:, -1] += shift
    columns = dict.fromkeys(("dataset", "shard", "model", "weights"), ["toy"] * n_images)
    columns |= {"key": [f"{rng.bytes(4).hex()}" for _ in label_n], "label": label_n}
    columns["class_log_odds"] = list(convert_to_log_odds(logits_nK).astype(np.float32))
    rows = pa.table(columns | {"prediction": logits_nK.argmax(1)})
    stored = StoredFindings(verdict=NOT_SEARCHED, image_reader=NamedClasses())
    if leaks is not None:
        copies = [Copy("toy", key, "train", key, 1.0) for key in columns["key"][:leaks]]
        leaks = LeakSearch(n_training=1000, copies=copies)
    setup = AuditSetup(leaks=leaks)
    return build_verdict(str(tmp_path), rows, stored, AggregationOptions(), 0, setup), rows


def test_a_leak_outweighs_a_wrong_threshold_and_either_stops_the_shipping(tmp_path):
    verdict, _ = judge(tmp_path, shift=3, leaks=100)
    leak, threshold, *_ = verdict.problems
    assert "100 of 400 images are copies" in leak.text and "Split the data" in leak.step.text
    assert (leak.severity, threshold.check, threshold.severity) == (
        "blocker",
        "threshold",
        "blocker",
    )
    assert "Do not ship it yet: these images cannot show" in format_screen(verdict)
    without_leaks, _ = judge(tmp_path, shift=3)
    assert "Do not ship it yet: it has a serious problem" in format_screen(without_leaks)


def test_a_check_that_did_not_run_is_never_passed(tmp_path):
    verdict, _ = judge(tmp_path)
    passed = [name for name, result in verdict.checks.items() if result.status == "passed"]
    assert passed == ["setup", "labels", "chance", "threshold", "classes"]
    assert (
        "but 8 checks gave no answer, so the model may still rely on backgrounds, stamps and "
        "tints, the image border or other things beside the object."
    ) in " ".join(format_screen(verdict).split())


@pytest.mark.slow
def test_the_verdict_on_a_thousand_classes_fits_on_a_screen(tmp_path):
    verdict, _ = judge(tmp_path, n_classes=1000, n_images=2000)
    lines = format_screen(verdict).splitlines()
    assert len(lines) <= 24 and any(line.startswith("6 worst of 1,000 classes") for line in lines)


def test_the_charts_agree_with_the_rows(tmp_path):
    verdict, rows = judge(tmp_path)
    data, label_n = build_chart_data(verdict, lambda _: None, 0), rows["label"].to_numpy()
    (curve,) = (entry for entry in data["curves"] if entry["name"].endswith("1"))
    false_rate_s, recall_s = np.transpose(curve["roc"])
    auroc = roc_auc_score(label_n, np.array(rows["class_log_odds"].to_pylist())[:, 1])
    assert np.trapezoid(recall_s, false_rate_s) == pytest.approx(auroc, abs=0.003)
    matrix = build_tracker_charts(verdict)["verdict/charts/confusion_matrix"].table
    assert sum(row["nPredictions"] for row in matrix.records) == 400
    assert len(list_mistakes(verdict, lambda _: None, 0)) == sum(
        rows["prediction"].to_numpy() != label_n
    )


def open_report(browser, verdict, width=1280):  # noqa: F811
    path = write_report(Storage(verdict.out), [build_section(verdict, False, 1)], confidence=0.95)
    page, errors = browser.new_page(viewport={"width": width, "height": 800}), []
    page.on("pageerror", lambda error: errors.append(str(error)))
    page.goto(f"file://{path}")
    assert errors == []
    return page


def assert_markup_is_text(page):
    assert page.locator("#verdict img[src=x], #verdict .charts b").count() == 0
    assert page.evaluate("window.injected") is None
    for chart in (".matrix", ".intervals", ".charts select", "[data-cell-images]"):
        assert MARKUP in page.locator(f"#verdict {chart}").first.text_content()


@pytest.mark.browser
def test_a_cell_and_the_threshold_give_the_counts_of_the_rows(tmp_path, browser):  # noqa: F811
    verdict, rows = judge(tmp_path, shift=2)
    page, label_n = open_report(browser, verdict), rows["label"].to_numpy()
    is_in_cell_n = (label_n == 0) & (rows["prediction"].to_numpy() == 1)
    page.click('[data-cell="0,1"]')
    text = page.inner_text("[data-cell-images]")
    assert f": {is_in_cell_n.sum()} images" in text
    listed = set(re.findall(r"\b[0-9a-f]{8}\b", text))
    assert listed and listed <= set(rows["key"].filter(is_in_cell_n).to_pylist())

    probability_n = expit(np.array(rows["class_log_odds"].to_pylist())[:, 1])
    page.focus("input[aria-label=threshold]")
    for key in ("PageUp", "PageUp", "Home", "End"):
        page.keyboard.press(key)
        is_above_n = probability_n > float(page.inner_text("#verdict output"))
        expected = np.bincount(2 * label_n + is_above_n, minlength=4).tolist()
        assert (
            list(map(int, page.locator("[data-threshold-counts] td").all_inner_texts())) == expected
        )
    assert_markup_is_text(page)


@pytest.mark.browser
def test_a_thousand_classes_work_on_a_phone_by_keyboard_and_in_print(tmp_path, browser):  # noqa: F811
    verdict, rows = judge(tmp_path, n_classes=1000, n_images=3000)
    page = open_report(browser, verdict, width=360)
    page.select_option("select[aria-label=Classes]", "7")
    prediction = rows["prediction"][7].as_py()
    page.focus(f'[data-cell="7,{prediction}"]')
    page.keyboard.press("Enter")
    assert rows["key"][7].as_py() in page.inner_text("[data-cell-images]")
    assert page.evaluate("document.documentElement.scrollWidth") <= 360
    name = page.locator(".intervals th").first
    name.evaluate("x => (x.textContent = 'Images of a class whose brightness is below 0.25')")
    assert name.evaluate("x => x.scrollWidth <= x.clientWidth")  # Its end tells groups apart.
    name.evaluate("x => (x.textContent = x.title)")
    assert_markup_is_text(page)
    page.emulate_media(media="print")
    assert page.locator(".curves svg").first.is_visible()
