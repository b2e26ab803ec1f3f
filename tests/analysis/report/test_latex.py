"""A table compiles with pdfLaTeX and booktabs alone, and fits the page, whatever its names are."""

import random
import re
import subprocess

import pytest

from pixel_quorum.analysis.report.latex import escape_latex
from pixel_quorum.analysis.report.score_tables import Label, Layout, MarkedValue, Score, ScoreTable
from pixel_quorum.analysis.report.tables import Table
from tests.support.latex import NEEDS_LATEX, check_latex

SIZE = r"\fontsize{7}{7}\selectfont "
ALPHABETS = ("abcdefgh ilrt", "WM@%&#_{}~^\\$", "0123456789=.,- ", "λ₁²≤→∑ é注意[*(\"'")


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("LRP-ε", r"LRP-$\varepsilon$"),
        ("λ₁Ω²", rf"$\lambda$\textsubscript{{{SIZE}1}}$\Omega$\textsuperscript{{{SIZE}2}}"),
        ("∇ ≤ ∞", r"$\nabla$ $\leq$ $\infty$"),
        ("Cafe\N{COMBINING ACUTE ACCENT}\t注意", "Café 注意"),
    ],
)
def test_symbols_become_commands_and_other_letters_stay(name, expected):
    assert escape_latex(name) == expected


def test_a_character_without_a_font_gets_a_substitute_that_identifies_it():
    latex = Table(["method"], [["注"], ["ệ"]], title="意").to_latex()
    assert r"\detokenize{注}\endcsname{{[U+6CE8]}}" in latex
    assert r"\detokenize{ệ}\endcsname{e}" in latex
    assert r"\caption[{{[U+610F]}}]{意}" in latex


@NEEDS_LATEX
def test_pdflatex_compiles_every_kind_of_character(tmp_path):
    codes = [*range(32, 0x500), *range(0x1E00, 0x2300), 0, 0x4E2D, 0xAC00, 0x1F600, 0xDC80]
    texts = ["".join(map(chr, codes[start : start + 100])) for start in range(0, len(codes), 100)]
    tables = "".join(rf"{Table([x], [[x]], title=x).to_latex()}\clearpage" for x in texts)
    start = r"\documentclass{article}\usepackage{booktabs}\begin{document}\listoftables"
    (tmp_path / "paper.tex").write_text(rf"{start}{tables}\end{{document}}", encoding="utf-8")
    for _ in range(2):  # The second pass reads the list of tables.
        command = ["pdflatex", "-draftmode", "-interaction=nonstopmode", "paper"]
        result = subprocess.run(command, cwd=tmp_path, capture_output=True, check=False)
        assert result.returncode == 0, result.stdout[-2000:]


def make_sweep_table(n_cells: int) -> Table:
    heads = ["method", "curve", *(f"cell {number}" for number in range(n_cells))]
    row = ["MoXI (fast)", "insertion ↑", *["0.509† ±0.228"] * n_cells]
    return Table(heads, [row], bold_cells={(0, 2)}, n_label_columns=2)


def test_only_a_table_that_is_too_wide_has_its_intervals_below_the_means():
    assert r"\textbf{0.509$\dagger$ $\pm$0.228}" in make_sweep_table(3).to_latex()
    stacked = make_sweep_table(5).to_latex()
    assert r"\textbf{0.509$\dagger$} & " in stacked and "\n &  & $\\pm$0.228 & " in stacked


def test_each_part_of_a_split_table_repeats_the_labels_and_no_column_is_lost():
    parts = make_sweep_table(20).to_latex().split(r"\begin{tabular}")[1:]
    assert len(parts) > 1 and all(r"MoXI (fast) & insertion $\uparrow$ &" in x for x in parts)
    assert re.findall(r"cell (\d+)", "".join(parts)) == list(map(str, range(20)))


def test_a_long_table_continues_and_then_leaves_its_rows_to_the_csv_file():
    def format_rows(n_rows: int) -> str:
        return Table(["image"], [[f"key{number}"] for number in range(n_rows)]).to_latex()

    assert re.findall(r"key(\d+)", format_rows(120)) == list(map(str, range(120)))
    assert "CSV" not in format_rows(120) and "CSV file has the remaining" in format_rows(5000)


def draw_text(rng: random.Random, lengths=(1, 4, 8, 12, 26, 60, 400)) -> str:
    return "".join(rng.choices(rng.choice(ALPHABETS), k=rng.choice(lengths)))


def draw_table(rng: random.Random) -> Table:
    """Draw the names, the numbers of rows and of columns, and the marks of a table."""
    lengths = rng.choice([(3, 8), (4, 12, 26), (1, 8, 60, 400)])
    rows, columns = ([f"{side}{i}" for i in range(rng.randint(1, 3))] for side in "rc")
    labels = {
        axis: [Label(draw_text(rng, lengths), key=str(i)) for i in range(rng.randint(1, 5))]
        for axis in rows + columns
    }
    scores = [
        Score(
            {axis: rng.choice(own) for axis, own in labels.items()},
            MarkedValue(
                f"{rng.uniform(-1, 1) * 10 ** rng.randint(0, 4):.3f}",
                rng.choice(["best", "tie", None]),
                rng.random() < 0.3,
                rng.choice(["", "±0.012", "[-0.123, 0.456]"]),
                rng.choice(["", "", "", draw_text(rng, lengths)]),
            ),
        )
        for _ in range(rng.choice([3, 12, 30]))
    ]
    caption = [draw_text(rng) for _ in range(rng.choice([1, 5, 30]))]
    return ScoreTable(scores, Layout(rows=rows, columns=columns, is_sorted=True)).build(caption)


@NEEDS_LATEX
def test_tables_with_any_names_widths_and_marks_compile_and_fit_the_page():
    rng = random.Random(0)
    check_latex(draw_table(rng).to_all_formats()["tex"] for _ in range(30))
