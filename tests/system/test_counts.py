"""Counts in messages agree with their nouns."""

from types import SimpleNamespace
from typing import Any

import pytest

from pipeline.run.session import _announce_work
from pipeline.system.counts import format_count


@pytest.mark.parametrize(("singular", "plural"), [("image", "images"), ("class", "classes")])
def test_only_a_count_of_one_takes_the_singular(singular, plural):
    texts = [format_count(count, plural) for count in (0, 1, 21)]
    assert texts == [f"0 {plural}", f"1 {singular}", f"21 {plural}"]


def test_a_run_announces_a_single_row_in_the_singular(capsys):
    counts = SimpleNamespace(rows=3, missing_rows=1, missing_images=1)
    worklist: Any = SimpleNamespace(counts=counts, is_scanned=True)
    _announce_work("out", worklist, "findings")
    assert capsys.readouterr().out == "out: 2 of 3 rows are there; computing 1 row of 1 finding\n"
