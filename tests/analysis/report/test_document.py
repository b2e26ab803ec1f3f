"""Test that each output shows exactly its own blocks of a document."""

from types import SimpleNamespace

import numpy as np

from pixel_quorum.analysis.report.document import (
    Chart,
    Document,
    LazyBlocks,
    Output,
    Pictures,
    TableBlock,
    Text,
)
from pixel_quorum.analysis.report.tables import Table
from pixel_quorum.analysis.report.templates import MAX_TABLE_ROWS, render_document
from pixel_quorum.analysis.statistics.bootstrap import Band
from pixel_quorum.runtime.tracking.results import TrackedResults

EVERYWHERE = Output.SCREENS | Output.FILES | Output.ANY_TRACKER
RECORDS = [{"method": "rise", "mean": 0.25, "reason": "cat.png is damaged"}]


def build_document() -> Document:
    table = Table(["method", "mean\nvalue"], [["rise", "0.250"]], "The legend.", RECORDS, {(0, 1)})
    x_G = np.array([0.0, 1.0])
    lines = {"rise": Band(mean_G=x_G, low_G=x_G, high_G=x_G)}
    picture_HWC = np.zeros((2, 2, 3), np.uint8)
    return Document(
        answer=Text("A <b>plain</b> answer.", EVERYWHERE),
        images=Text("cat.png has changed.", Output.PAGE | Output.TRACKER),
        empty=Text("", EVERYWHERE, heading="Nothing"),
        results=TableBlock(table, EVERYWHERE, heading="Results", named_columns=["reason"]),
        chart=Chart(name="a", quantity="b", axis="c", x_G=x_G, lines=lines, outputs=EVERYWHERE),
        examples=Pictures(lambda n: [{"photo": picture_HWC, "key": "cat"}][:n], EVERYWHERE),
    )


def track(document: Document, *, is_private: bool) -> TrackedResults:
    summary = SimpleNamespace(
        document=document, name="", rows=[], numbers={}, anonymous_numbers={}, directions={}
    )
    return TrackedResults.collect(summary, 1, is_private=is_private)


def test_the_terminal_and_the_files_show_their_own_blocks():
    document = build_document()
    assert document.to_text().splitlines() == [
        *("A <b>plain</b> answer.", "", "Results", "method  mean", "        value"),
        *("------  -----", "rise    0.250", "The legend."),
    ]
    assert list(document.tables) == ["results"]


def test_the_page_shows_all_four_kinds():
    html = render_document(build_document())
    for part in ("A &lt;b&gt;plain", "<h2>Results</h2>", "<b>0.250</b>", "The legend.", "<svg"):
        assert part in html
    assert 'data-table="results"' in html and '<img src="data:image/webp' in html
    assert "Nothing" not in html


def test_the_page_shortens_a_long_table_only_if_a_file_has_all_rows():
    table = Table(["key"], [[f"image-{n}"] for n in range(MAX_TABLE_ROWS + 1)])
    for outputs, n_rows in ((EVERYWHERE, MAX_TABLE_ROWS), (Output.PAGE, MAX_TABLE_ROWS + 1)):
        assert render_document(Document(x=TableBlock(table, outputs))).count("image-") == n_rows


def test_a_private_tracker_gets_no_names_legends_or_pictures():
    public, private = (track(build_document(), is_private=x) for x in (False, True))
    assert public.tables["results/values"] == RECORDS and "examples" in public.tables
    assert public.values.keys() == {"answer", "images", "results/legend"}
    assert private.values.keys() == {"answer"} and list(private.charts) == ["chart"]
    assert private.tables == {
        "results/values": [{"method": "rise", "mean": 0.25}],
        "results/table": [{"method": "rise", "mean value": "0.250"}],
    }


def test_lazy_blocks_are_built_once_and_only_for_their_outputs():
    calls = []

    def build():
        calls.append(1)
        return {"late": Text("Late.", Output.TRACKER)}

    document = Document(costly=LazyBlocks(build, Output.TRACKER))
    assert (document.to_text(), document.tables, calls) == ("", {}, [])
    for _ in range(2):
        assert track(document, is_private=False).values == {"late": "Late."}
    assert calls == [1]
