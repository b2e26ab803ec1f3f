"""A table compiles with pdfLaTeX and booktabs alone, whatever characters its names have."""

import shutil
import subprocess

import pytest

from pixel_quorum.analysis.report.latex import escape_latex
from pixel_quorum.analysis.report.tables import Table


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("LRP-ε", r"LRP-$\varepsilon$"),
        ("λ₁Ω²", r"$\lambda$\textsubscript{1}$\Omega$\textsuperscript{2}"),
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


@pytest.mark.skipif(not shutil.which("pdflatex"), reason="pdflatex is not installed")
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
    heads = ["method", "curve", *["grid=3\nzero‡"] * n_cells, "mean rank"]
    row = ["MoXI (fast)", "insertion ↑", *["0.509† ±0.228"] * n_cells, "1.00"]
    return Table(heads, [row], is_wide=True)


def test_only_a_table_that_is_too_wide_has_its_intervals_below_the_means():
    assert r"0.509$^\dagger$ $\pm$0.228" in make_sweep_table(3).to_latex()
    assert "\n &  & $\\pm$0.228 & $\\pm$0.228" in make_sweep_table(4).to_latex()


@pytest.mark.skipif(not shutil.which("pdflatex"), reason="pdflatex is not installed")
@pytest.mark.parametrize(("packages", "most_cells"), [("booktabs", 6), ("booktabs,graphicx", 12)])
def test_the_table_of_a_sweep_fits_a_one_column_article(tmp_path, packages, most_cells):
    tables = "".join(make_sweep_table(n_cells).to_latex() for n_cells in range(2, most_cells + 1))
    start = rf"\documentclass{{article}}\usepackage{{{packages}}}\begin{{document}}"
    (tmp_path / "paper.tex").write_text(rf"{start}{tables}\end{{document}}", encoding="utf-8")
    command = ["pdflatex", "-draftmode", "-interaction=nonstopmode", "paper"]
    assert b"Overfull" not in subprocess.check_output(command, cwd=tmp_path)
