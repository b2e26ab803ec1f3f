"""The README's command gives the table below it, and its script reuses that command's rows."""

import re
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from tests.docs.test_docs import read_code_blocks, read_commands
from tests.support.commands import DEFAULT_METRICS, run_job_inline
from tests.support.hub import skip_without_hub
from tests.support.processes import ROOT

README = ROOT / "README.md"


def read_first_table(page: Path) -> list[list[str]]:
    """Return the cells of a page's first Markdown table, without the line below its heading."""
    heading, _, *rows = re.search(r"(^\|.*\n)+", page.read_text(), re.MULTILINE)[0].splitlines()
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in (heading, *rows)]


@pytest.mark.slow
def test_the_command_and_the_script_do_what_the_readme_says(
    photographs, tmp_path, monkeypatch, capsys, forked_processes
):
    monkeypatch.chdir(tmp_path)
    Path("photos").mkdir()
    for name, content in photographs.items():
        Path("photos", name).write_bytes(content)
    command, *_ = read_commands(README)
    with skip_without_hub():
        assert run_job_inline(*command, DEFAULT_METRICS) == 0

    shown, written = map(read_first_table, (README, Path("runs/first/tables/results.md")))
    assert {row[0] for row in shown} == {row[0] for row in written}
    imputed = [heading for heading in written[0] if not heading.endswith("‡")]
    assert [heading[-1] for heading in shown[0]] == [heading[-1] for heading in imputed]
    for name in re.findall(r"\(`((?:tables|report|results)/[\w.]*)`\)", README.read_text()):
        assert Path("runs/first", name).exists()

    def read_durations():
        rows = pq.read_table("runs/first/results").to_pylist()
        return {(x["method"], x["key"], x["judge"], x["objective"]): x["seconds"] for x in rows}

    before = read_durations()
    capsys.readouterr()
    (script,) = read_code_blocks(README, "python")
    exec(script, {"__name__": "__main__"})
    after = read_durations()
    assert before.items() < after.items()
    assert {method for method, *_ in after.keys() - before.keys()} == {"ours"}
    assert pq.read_table("runs/first/results").num_rows == len(after)
    assert re.search(r"^ours +\(?\d", capsys.readouterr().out, re.MULTILINE)
