"""Counts in messages agree with their nouns."""

from types import SimpleNamespace

import pytest

from pixel_quorum.core.system.counts import format_count, format_subject
from pixel_quorum.runtime.run.session_display import describe_missing_rows


@pytest.mark.parametrize(("singular", "plural"), [("image", "images"), ("class", "classes")])
def test_only_a_count_of_one_takes_the_singular(singular, plural):
    texts = [format_count(count, plural) for count in (0, 1, 21)]
    assert texts == [f"0 {plural}", f"1 {singular}", f"21 {plural}"]


def test_a_verb_agrees_with_its_count():
    assert [format_subject(count, "rows", "are") for count in (1, 2)] == ["1 row is", "2 rows are"]
    assert format_subject(1, "classes", "have") == "1 class has"


def test_a_run_announces_a_single_row_in_the_singular():
    worklist = SimpleNamespace(n_requested_rows=3, n_missing_rows=1, images=[(0, 0)])
    message = describe_missing_rows("out", worklist, "findings")
    assert message == "out: 2 of 3 rows are there; computing 1 row of 1 finding"
