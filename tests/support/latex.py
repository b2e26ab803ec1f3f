"""Compile tables with a real pdfLaTeX, in a one-column article that loads only booktabs."""

import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterable
from pathlib import Path

import pytest

NEEDS_LATEX = pytest.mark.skipif(not shutil.which("pdflatex"), reason="LaTeX is not installed.")
PREAMBLE = r"\pdfcompresslevel=0\documentclass{article}\usepackage{booktabs}\begin{document}"
SEVEN_POINTS = 6.97
"""A PDF measures type in points that are slightly larger than those of TeX."""


def check_latex(tables: Iterable[str]) -> None:
    """Assert that some tables compile, fit the page, and have no type below 7 points."""
    body = "".join(f"{table}\\clearpage\n" for table in tables)
    assert body and "resizebox" not in body
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "paper.tex").write_text(rf"{PREAMBLE}{body}\end{{document}}", encoding="utf-8")
        command = ["pdflatex", "-interaction=nonstopmode", "paper"]
        result = subprocess.run(command, cwd=folder, capture_output=True, check=False)
        log = result.stdout.decode(errors="replace")
        assert result.returncode == 0, log[-2000:]
        problems = re.findall("Overfull.*|Float too large.*", log)
        assert not problems, problems
        sizes = re.findall(rb"/F\d+ ([\d.]+) Tf", Path(folder, "paper.pdf").read_bytes())
    assert min(map(float, sizes)) >= SEVEN_POINTS


def check_latex_files(*directories: str | Path) -> None:
    """Check every LaTeX file in some run directories."""
    paths = sorted(path for directory in directories for path in Path(directory).rglob("*.tex"))
    check_latex(path.read_text(encoding="utf-8") for path in paths)
