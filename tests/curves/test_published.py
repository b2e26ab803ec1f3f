"""Published numbers are shown beside our results, and never affect a fingerprint."""

import csv

import pytest

from jobs import evaluate
from pipeline.analysis.statistics import save_summary
from pipeline.curves.analysis import paper_tables
from pipeline.errors import UsageError
from pipeline.studies.base import build_work, registry
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

SETTINGS = {"subset": "all", "grid": 5, "resamples": 20, "confidence": 0.95, "seed": 0}
PUBLISHED = {
    "insertion": 0.5752,
    "deletion": 0.1054,
    "highest": [0.243, 0.3519, 0.3984, 0.4513],
    "source": "ICLR 2024, Tables 1 and 2",
}
SMALL_MODEL = ("players=patch2", "model=timm", "model.weights=random", "model.name=test_resnet")


def build_settings(*overrides: str) -> dict:
    required = ("dataset.name=x", "dataset.shards=x.tar", "out=run")
    return evaluate.main.settings([*required, *SMALL_MODEL, *overrides])


@pytest.mark.thorough
def test_published_numbers_do_not_change_fingerprints():
    plain = build_work("evaluate", build_settings())
    with_published = build_work(
        "evaluate", build_settings("+published.moxi_insertion={insertion: 0.5, source: x}")
    )
    assert plain.fingerprints == with_published.fingerprints


@pytest.mark.parametrize(
    ("published", "message"),
    [
        (
            {"moxi": 0.5},
            r"published.moxi=0.5: .* some of the keys insertion, deletion, highest, source",
        ),
        ({"moxi": {"auc": 0.5}}, r"published.moxi=.*: .* some of the keys"),
        (
            {"moxi": {"insertion": 57.52}},
            r"published.moxi.insertion=57.52: The value must be a number from 0",
        ),
        ({"moxi": {"deletion": "low"}}, r"published.moxi.deletion=low: The value must be a number"),
        (
            {"moxi": {"highest": [0.1]}},
            r"published.moxi.highest=\[0.1\]: The value must be 4 numbers from 0",
        ),
        ({"moxi": {"highest": 0.1}}, r"published.moxi.highest=0.1: The value must be 4 numbers"),
    ],
)
def test_invalid_published_entry_is_rejected_in_one_line(published, message):
    with pytest.raises(UsageError, match=message) as caught:
        paper_tables.check_published(published)
    assert "\n" not in str(caught.value)


def test_valid_and_empty_published_entries_are_accepted():
    paper_tables.check_published(
        {"moxi": PUBLISHED, "gradcam": {"deletion": 0, "source": "x"}, "lime": {}}
    )


def test_published_numbers_appear_in_terminal_report_and_csv(tmp_path):
    rows = [make_curve_row("a", "f", objective=o, target=3) for o in ("insertion", "deletion")]
    parts = [
        (rows, make_provenance("f", published={"moxi": PUBLISHED, "lime": {"insertion": 0.1}}))
    ]
    parts.append(([make_curve_row("a", "g", "gradcam", target=3)], make_provenance("g", "gradcam")))
    (study,) = registry.summarize_run(SETTINGS | {"out": write_parts(tmp_path, *parts).out})
    head, _, *lines = study.terminal_text.splitlines()
    assert head.split("  ")[0] == "method" and head.count("published") == 2
    (line, _) = (line for line in lines if line.startswith("moxi "))
    assert "0.5752" in line and "0.1054" in line
    (line,) = (line for line in lines if line.startswith("moxi, published"))
    assert line.split()[2:] == ["0.2430", "0.3519", "0.3984", "0.4513", "-"]
    assert study.terminal_text.endswith("published: ICLR 2024, Tables 1 and 2")
    html = study.build_section(0).html
    assert "<th>published" in html and "<td>0.1054" in html and "<td>0.4513" in html
    assert "Published: ICLR 2024, Tables 1 and 2." in html
    save_summary(study.run, study.name, study.rows)
    with open(tmp_path / "summary.csv") as file:
        columns = {(row["method"], row["objective"]): row for row in csv.DictReader(file)}
    insertion_row = columns["moxi", "insertion"]
    assert insertion_row["published_auc_probability"] == "0.5752"
    assert insertion_row["published_highest_50"] == "0.3519"
    assert columns["moxi", "deletion"]["published_auc_probability"] == "0.1054"
    assert columns["moxi", "deletion"]["published_highest_50"] == ""
    assert columns["gradcam", "insertion"]["published_source"] == ""


def test_outputs_omit_published_columns_without_published_numbers(tmp_path):
    out = write_parts(tmp_path, ([make_curve_row("a", "f")], make_provenance("f"))).out
    (study,) = registry.summarize_run(SETTINGS | {"out": out})
    html = study.build_section(0).html
    assert "ublished" not in study.terminal_text + html + str(study.rows)


def test_several_sources_are_listed_with_their_methods(tmp_path):
    parts = [
        (
            [make_curve_row("a", m, m)],
            make_provenance(m, m, published={m: {"insertion": 0.1, "source": source}}),
        )
        for m, source in (("moxi", "A, Table 1"), ("rise", "B, Table 2"))
    ]
    (study,) = registry.summarize_run(SETTINGS | {"out": write_parts(tmp_path, *parts).out})
    assert study.terminal_text.endswith("published: A, Table 1 (moxi); B, Table 2 (rise)")
