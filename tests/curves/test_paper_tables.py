"""Tables in the layout of a paper, and the file formats in which tables are written."""

import csv
import io

import pytest

from pixel_quorum.analysis.report.file_names import key_to_file_name, slugify
from pixel_quorum.analysis.report.tables import Table
from pixel_quorum.curves.analysis import paper_tables
from pixel_quorum.errors import UsageError
from tests.support.summaries import summarize_with
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

SETTINGS = {"subset": "all", "grid": 5, "resamples": 20, "confidence": 0.95, "seed": 0}
TABLE_SETTING = {
    "title": "Table 1, toys (TOY 2024)",
    "rows": [{"method": "gradcam", "name": "Grad-CAM"}, {"method": "moxi", "name": "+ ours"}],
    "columns": [
        {"head": "Deletion ↓", "objective": "deletion", "read": "value"},
        {"head": "4 %", "objective": "insertion", "read": "top1@0.5"},
    ],
    "source": "what the paper prints",
}
PUBLISHED = {"gradcam": {"cells": {"Deletion ↓": 0.0647}}}


def write_run(tmp_path, *datasets: str):
    parts = []
    for name in datasets:
        fingerprints = {"moxi": f"m{name}", "gradcam": f"g{name}"}
        rows = [
            make_curve_row("a", fingerprint, method, objective=objective, dataset=name)
            for method, fingerprint in fingerprints.items()
            for objective in ("insertion", "deletion")
        ]
        config = make_provenance(
            "m", table=TABLE_SETTING, published=PUBLISHED, dataset={"name": name}
        )
        parts.append((rows, config | {"fingerprints": fingerprints}))
    return write_parts(tmp_path, *parts)


def test_paper_table_has_the_configured_rows_and_columns(tmp_path):
    (study,) = summarize_with(SETTINGS | {"out": write_run(tmp_path, "toy").out})
    table = study.document.tables["table_1_toys_toy_2024"]
    assert list(table.heads) == ["method", "Deletion ↓", "4 %"]
    assert [row[0] for row in table.rows] == ["Grad-CAM", "+ ours"]
    summary = next(
        row for row in study.rows if (row["fingerprint"], row["objective"]) == ("gtoy", "deletion")
    )
    assert table.rows[0][1].startswith(f"{summary['auc_probability']:.4f} [")
    assert table.rows[0][1].endswith("(0.0647)") and "(" not in table.rows[1][1]
    assert table.rows[0][2].startswith("1.0000")  # The target is top-1 from half the image on.
    assert "in parentheses what the paper prints" in table.to_text()
    assert "the layout of the paper are in tables/" in study.document.to_text()
    (first, _) = csv.DictReader(io.StringIO(table.to_csv()))
    assert float(first["Deletion ↓"]) == summary["auc_probability"]
    assert (first["method"], first["Deletion ↓ published"]) == ("Grad-CAM", "0.0647")


def test_each_dataset_gets_its_own_columns(tmp_path):
    (study,) = summarize_with(SETTINGS | {"out": write_run(tmp_path, "cub", "celeba").out})
    table = study.document.tables["table_1_toys_toy_2024"]
    assert set(table.heads) == {"method"} | {
        f"{name} {column['head']}"
        for name in ("cub", "celeba")
        for column in TABLE_SETTING["columns"]
    }
    assert all(cell != "-" for row in table.rows for cell in row)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"rows": [{"method": "lime", "name": "LIME"}]}, r"table\.rows: None of lime"),
        ({"rows": ["moxi"]}, r"table\.rows: The row moxi must have the form"),
        (
            {"columns": [{"head": "A", "objective": "both", "read": "value"}]},
            "objective of the column A must be",
        ),
        (
            {"columns": [{"head": "A", "objective": "deletion"}]},
            "must have the form {head, objective, read}",
        ),
        (
            {"columns": [{"head": "A", "objective": "deletion", "read": "top1@x"}]},
            "a fraction from 0 to 1 must follow",
        ),
        ({"head": 1}, "must have the keys title"),
    ],
)
def test_malformed_table_setting_is_rejected(change, message):
    with pytest.raises(UsageError, match=message):
        paper_tables.check_table(TABLE_SETTING | change, ["moxi", "gradcam"])
    paper_tables.check_table(TABLE_SETTING, ["moxi", "gradcam"])
    paper_tables.check_table(None, [])


def test_tables_escape_special_characters_in_each_format():
    table = Table(["method", "AUC ↓"], [["a_b & c", "1 | 2"]], title="50 % of $x$")
    assert set(table.to_all_formats()) == {"txt", "csv", "md", "tex"}
    assert r"a\_b \& c & 1 \textbar{} 2 \\" in table.to_latex()
    assert r"\caption{50 \% of \$x\$}" in table.to_latex()
    assert r"AUC $\downarrow$" in table.to_latex()
    assert r"| a_b & c | 1 \| 2 |" in table.to_markdown()
    assert table.to_csv() == "method,AUC ↓\na_b & c,1 | 2\n"
    assert table.to_text().splitlines()[0] == "50 % of $x$"
    assert slugify("Table 1, CUB-200 (ICLR)") == "table_1_cub_200_iclr"


def test_different_keys_get_different_file_names():
    assert key_to_file_name("n01440764_10026") == "n01440764_10026"
    assert key_to_file_name("a/b 1").startswith("a_b_1_")
    similar_keys = [
        "Cat-1",
        "cat/1",
        "cat-1",
        "cat_1",
        "CAT_1",
        "cat.1",
        "cat__1",
        "_cat_1",
        "",
        "table",
    ]
    assert len({key_to_file_name(key).casefold() for key in similar_keys}) == len(similar_keys)
    keys = ["写真", "猫", "犬", "Café", "cafe", "cat 1", "cat (1)", "cat #1", "🐱", "🐶", "é" * 200]
    names = [key_to_file_name(key) for key in [*keys, "é" * 201]]
    assert len(set(names)) == len(names) and all(names)
    assert names[:3] == ["写真", "猫", "犬"] and max(len(n.encode()) for n in names) < 200
