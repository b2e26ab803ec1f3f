"""A default run and a sweep print little, and each of their numbers is the same in all outputs.

tests/jobs/tables compares the means of many other commands with an oracle, and
tests/reevaluation does the same for a night.
"""

import contextlib
import io
import re
from pathlib import Path
from statistics import fmean, median

import pyarrow.parquet as pq
import pytest

from pixel_quorum.api import load_comparison
from pixel_quorum.core.system.csv_text import parse_csv
from tests.jobs.tables import outputs, parsers
from tests.support import paper
from tests.support.commands import DEFAULT_METRICS
from tests.support.latex import NEEDS_LATEX, check_latex_files
from tests.support.wandb_files import read_wandb_runs

pytestmark = pytest.mark.thorough

ARGUMENTS = {
    "run": ("players.grid=3",),
    "sweep": ("-m", "players.grid=3,2", "masking=zero,blur"),
}
PROGRESS = re.compile(r"Evaluation: |This will take |Computing |\d+ images in |.* \.\.\.$")


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    """Return the folder, and the printed lines of each command."""
    folder, printed = tmp_path_factory.mktemp("outputs"), {}
    with contextlib.chdir(folder):
        paper.create_project(8)
        for out, arguments in ARGUMENTS.items():
            tracking = ("tracking=offline", "tracking.private=false", "tracking.samples=0")
            text = io.StringIO()
            with contextlib.redirect_stdout(text), contextlib.redirect_stderr(text):
                paper.run(*arguments, DEFAULT_METRICS, *tracking, f"out={out}")
            printed[out] = text.getvalue()
    return folder, printed


def read_rows(out: Path, **labels) -> list[dict]:
    """Read rows without the library."""
    rows = (x for file in out.glob("results/**/*.parquet") for x in pq.read_table(file).to_pylist())
    return [row for row in rows if labels.items() <= row.items()]


def read_logged(out: Path) -> dict:
    summaries = (run["state"]["summary"] for run in read_wandb_runs(out))
    return next(summary for summary in summaries if "results/legend" in summary)


@pytest.mark.parametrize(("out", "limit"), [("run", 25), ("sweep", 35)])
def test_the_terminal_is_short_and_has_one_table(project, out, limit):
    text = project[1][out]
    assert len([line for line in text.splitlines() if not PROGRESS.match(line)]) <= limit, text
    assert len(parsers.parse_text(text)) == 1 and "report: " in text.splitlines()[-1]


def test_each_mean_of_a_run_has_one_value_and_one_mark(project):
    out, text = project[0] / "run", project[1]["run"]
    records = parse_csv((out / "tables/results.csv").read_text())
    shown = [
        parsers.parse_text(text)[0].rows,
        parsers.parse_html((out / "report/index.html").read_text())[0].rows,
        parsers.parse_latex((out / "tables/results.tex").read_text()).rows,
    ]
    logged, scores = read_logged(out), pq.read_table(out / "scores.parquet").to_pylist()
    columns = [(x, y) for x in ("regions", "imputed") for y in ("insertion", "deletion")]
    for row, record in enumerate(records):
        names = [name.removesuffix("/n") for name in record if name.endswith("/n")]
        for column, (name, (metric, objective)) in enumerate(zip(names, columns, strict=True), 1):
            labels = {"method": record["method"], "metric": metric, "objective": objective}
            mean = fmean(x["value"] for x in read_rows(out, **labels))
            title = f"{record['method']}_imputed" if metric == "imputed" else record["method"]
            values = [
                float(record[name]),
                fmean(x["value"] for x in scores if labels.items() <= x.items()),
                outputs.read_logged_number(logged[f"{objective}/{title}/auc_probability"]),
            ]
            assert values == pytest.approx([mean] * 3, abs=1e-6)
            for cell in (table[row][column] for table in shown):
                assert f"{mean:.3f}" in cell
                assert ("*" in cell or parsers.BOLD in cell) == (record[f"{name}/mark"] == "best")


@pytest.mark.slow
def test_each_mean_of_a_sweep_has_one_value_and_each_cell_one_name(project):
    out, text = project[0] / "sweep", project[1]["sweep"]
    cells = {f"grid={x}, {y}": (f"grid{x}", y) for x in (3, 2) for y in ("zero", "blur")}
    (printed,) = parsers.parse_text(text)
    tables = parsers.parse_html((out / "report/index.html").read_text())
    page = [table for table in tables if table.headings[:2] == ["method", "curve"]][1]
    assert (
        printed.headings[2:6] == list(cells) == [x.replace(",  ", ", ") for x in page.headings[2:6]]
    )
    python = [x for x in load_comparison(out).cells.to_pylist() if x["metric"] == "imputed"]
    for row, record in enumerate(parse_csv((out / "tables/cells_imputed.csv").read_text())):
        for column, (name, (players, masking)) in enumerate(cells.items(), start=2):
            labels = {key: record[key] for key in ("method", "objective")}
            rows = read_rows(out, **labels, metric="imputed", players=players, masking=masking)
            mean = fmean(x["value"] for x in rows)
            values = [float(record[f"value/{name}"]), python[row][f"value/{name}"]]
            assert values == pytest.approx([mean] * 2, abs=1e-6)
            assert all(f"{mean:.3f}" in table.rows[row][column] for table in (printed, page))
    files = parse_csv((out / "tables/files.csv").read_text())
    assert [x["cells"] for x in files if x["file"].startswith("results")] == ["grid=3", "grid=2"]


def read_marked_means(rows) -> set[tuple[str, str | None]]:
    """Return each mean of some rows, with its interval and its mark, whatever the format."""
    signs = {"*": "best", parsers.BOLD: "best", "~": "tie", parsers.UNDERLINED: "tie"}
    return {
        (" ".join(mean.groups()), next((x for sign, x in signs.items() if sign in cell), None))
        for row in rows
        for cell in map(str, row)
        if (mean := re.search(r"(\d\.\d+)\D*(±\d\.\d+)", cell))
    }


@pytest.mark.slow
def test_no_mark_and_no_verdict_of_a_sweep_contradicts_another(project):
    out, text = project[0] / "sweep", project[1]["sweep"]
    page = (out / "report/index.html").read_text()
    shown = {"terminal": parsers.parse_text(text)[0].rows}
    ranked = (x for x in parsers.parse_html(page) if not any("top-1" in y for y in x.headings))
    shown["page"] = [row for table in ranked for row in table.rows]
    for stem in ("results", "results_2", "cells", "cells_imputed", "sweep"):
        files = {x: (out / f"tables/{stem}.{x}").read_text() for x in ("txt", "md", "tex")}
        shown[f"{stem}.txt"] = [re.split("  +", line) for line in files["txt"].splitlines()]
        shown[f"{stem}.md"] = parsers.parse_markdown(files["md"]).rows
        shown[f"{stem}.tex"] = parsers.parse_latex(files["tex"]).rows
    logged = outputs.read_wandb_tables(out)
    shown |= {x: logged[f"{x}/table"]["data"] for x in ("results", "results_2", "cells_imputed")}
    expected = read_marked_means([*shown["results.txt"], *shown["results_2.txt"]])
    assert {mark for _, mark in expected} == {"best", "tie", None}
    for name, rows in shown.items():
        assert read_marked_means(rows) and read_marked_means(rows) <= expected, name

    verdicts = {"best": "not told apart", "tie": "not told apart", "": "worse"}
    comparisons = pq.read_table(out / "comparisons.parquet").to_pylist()
    sentences = [page, " ".join(map(str, read_logged(out).values()))]
    for stem, players in (("results", "grid3"), ("results_2", "grid2")):
        records = parse_csv((out / f"tables/{stem}.csv").read_text())
        for objective in ("insertion", "deletion"):
            (name,) = (x for x in records[0] if re.fullmatch(f"{objective} imputed.*/mark", x))
            best = [x["shown_name"] for x in records if x[name] == "best"]
            own = [x for x in comparisons if (x["players"], x["objective"]) == (players, objective)]
            rivals = sorted(verdicts[x[name]] for x in records if x["shown_name"] != best[0])
            assert sorted(x["verdict"] for x in own) == rivals
            start = re.escape(f"{objective} AUC, imputed patches (grid={players[-1]}): ")
            for output in sentences:
                (claim,) = set(re.findall(start + r"([^.]*)\.", output))
                assert claim.startswith(tuple(best))
                if len(best) == 1:
                    tied = claim.partition("cannot be told apart from")[2]
                    assert all((x["shown_name"] in tied) == (x[name] == "tie") for x in records)
    assert page.index("Result of the sweep") < page.index("<table")


@NEEDS_LATEX
def test_every_table_of_a_default_run_and_of_a_sweep_fits_the_page(project):
    check_latex_files(project[0] / "run", project[0] / "sweep")


def test_the_page_of_a_sweep_names_each_method_once_and_each_configuration_differently(project):
    page = (project[0] / "sweep/report/index.html").read_text()
    headings = re.findall("<h2>How the rows were computed(.*?)</h2>", page)
    assert len(set(headings)) == len(headings) > 1 and all("grid=" in x for x in headings)
    (methods, *_) = re.findall(r"We evaluated (.*?) on 8 images", page)
    assert len(re.split(", | and ", methods)) == 4


def test_a_heatmap_that_the_swept_masking_cannot_change_has_one_row(project):
    records = parse_csv((project[0] / "sweep/tables/results.csv").read_text())
    searches = [f"moxi_{x}, {y}" for x in ("fast", "robust") for y in ("blur", "zero")]
    methods = ["gradcam", *searches, "random_0"]
    assert sorted(record["method"] for record in records) == methods


def test_the_patches_until_the_flip_have_one_median_and_means_of_common_images(project):
    out = project[0] / "run"
    html, logged = (out / "report/index.html").read_text(), read_logged(out)
    rows = read_rows(out, metric="regions", objective="insertion")
    needed = median(x["flip"] for x in rows if x["method"] == "moxi_fast" and x["flip"])
    for text in (html, logged["answer"] + logged["interactions/findings"]):
        medians = re.findall(
            r"needs a median of ([\d.]+) of 9|([\d.]+) of 9 patches (?:is|are) enough", text
        )
        assert len(medians) >= 2 and {float("".join(x)) for x in medians} == {needed}

    (steps,) = (x for x in parsers.parse_html(html) if "steps needed" in x.headings[1])
    summary = pq.read_table(out / "summary.parquet").to_pylist()
    rows = read_rows(out, metric="regions", objective="deletion")
    lacking = {row["key"] for row in rows if row["flip"] is None}
    assert int(steps.rows[-1][2]) == 8 - len(lacking)
    for record, line in zip(load_comparison(out).table.to_pylist(), steps.rows, strict=False):
        own = [x for x in rows if x["method"] == record["method"] and x["key"] not in lacking]
        mean = fmean(x["flip"] for x in own)
        (stored,) = (
            x for x in summary if all(x[k] == own[0][k] for k in ("fingerprint", "objective"))
        )
        assert stored["flip"] == pytest.approx(mean)
        assert line[2] == f"{mean:.1f}" + "†" * record["method"].startswith("moxi")


@pytest.mark.parametrize("out", ARGUMENTS)
def test_the_protocol_claims_exactly_the_stored_comparisons(project, out):
    out = project[0] / out
    comparisons = pq.read_table(out / "comparisons.parquet").to_pylist()
    protocols = load_comparison(out).protocol.split("\n\n")
    for players, protocol in zip(("grid3", "grid2"), protocols, strict=False):
        stored = {
            f"{x['objective']} AUC, {'imputed ' * ('imputation' in x['judge'])}patches"
            for x in comparisons
            if x["players"] == players
        }
        (claim,) = re.findall(r"For (\"[^.]*), we compared the methods with the best", protocol)
        assert set(re.findall(r'"([^"]*)"', claim)) == stored and len(stored) == 2
        assert re.search(r'MoXI[^.]* had optimised "insertion AUC, patches', protocol)


@pytest.mark.slow
def test_the_protocol_claims_no_test_of_too_few_images(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    paper.create_project(4)
    paper.run("methods=[saliency,controls]")
    assert "paired tests" not in load_comparison("run").protocol


@pytest.mark.slow
def test_a_metric_has_no_best_method_until_it_declares_a_direction(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    paper.create_project(6)
    arguments = ("methods=[mine.py:ours,random_0]", "metrics=[mine.py:kept]")
    paper.run(*arguments)
    assert "kept has no best method until" in " ".join(capsys.readouterr().out.split())
    result = load_comparison("run", against="random_0")
    assert result.table["kept/mark"].null_count == 2 and "paired tests" in result.protocol
    assert result.scores["more_is_better"].null_count == len(result.scores)
    assert not {"better", "worse"} & set(result.differences["verdict"].to_pylist())
    paper.run(*arguments, "metrics.kept.better=lower")
    best = min(load_comparison("run", rows="last").table.to_pylist(), key=lambda x: x["kept"])
    assert best["kept/mark"] == "best"
