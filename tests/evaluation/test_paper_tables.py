"""Tables in the layout of a paper, and the file formats in which tables are written."""

import csv
import io

import pytest

from pipeline import studies
from pipeline.errors import UsageError
from pipeline.evaluation.analysis import paper_tables
from pipeline.report.file_names import key_to_file_name, slugify
from pipeline.report.tables import Table
from tests.support.synthetic import curve, made, seal

SETTINGS = {"subset": "all", "grid": 5, "resamples": 20, "confidence": 0.95, "seed": 0}
SPEC = {
    "title": "Table 1, toys (TOY 2024)",
    "rows": [{"method": "gradcam", "name": "Grad-CAM"}, {"method": "moxi", "name": "+ ours"}],
    "columns": [
        {"head": "Deletion ↓", "objective": "deletion", "read": "value"},
        {"head": "4 %", "objective": "insertion", "read": "top1@0.5"},
    ],
    "source": "what the paper prints",
}
PRINTED = {"gradcam": {"cells": {"Deletion ↓": 0.0647}}}


def run(tmp_path, *names: str):
    parts = []
    for name in names:
        prints = {"moxi": f"m{name}", "gradcam": f"g{name}"}
        rows = [
            curve("a", fingerprint, method, objective=objective, dataset=name)
            for method, fingerprint in prints.items()
            for objective in ("insertion", "deletion")
        ]
        config = made("m", table=SPEC, published=PRINTED, dataset={"name": name})
        parts.append((rows, config | {"fingerprints": prints}))
    return seal(tmp_path, *parts)


def test_rows_and_columns_are_the_paper_s(tmp_path):
    (found,) = studies.summarize_run(SETTINGS | {"out": run(tmp_path, "toy").out})
    table = found.tables["table_1_toys_toy_2024"]
    assert list(table.heads) == ["method", "Deletion ↓", "4 %"]
    assert [row[0] for row in table.rows] == ["Grad-CAM", "+ ours"]
    number = next(
        s for s in found.rows if (s["fingerprint"], s["objective"]) == ("gtoy", "deletion")
    )
    assert table.rows[0][1].startswith(f"{number['auc_probability']:.4f} [")
    assert table.rows[0][1].endswith("(0.0647)") and "(" not in table.rows[1][1]
    assert table.rows[0][2].startswith("1.0000")  # the toy's top-1 from the half on
    assert "in parentheses what the paper prints" in found.terminal_text
    (first, _) = csv.DictReader(io.StringIO(table.to_csv()))
    assert float(first["Deletion ↓"]) == number["auc_probability"]
    assert (first["method"], first["Deletion ↓ published"]) == ("Grad-CAM", "0.0647")


def test_data_sets_of_one_table_stand_side_by_side(tmp_path):
    (found,) = studies.summarize_run(SETTINGS | {"out": run(tmp_path, "cub", "celeba").out})
    table = found.tables["table_1_toys_toy_2024"]
    assert set(table.heads) == {"method"} | {
        f"{name} {column['head']}" for name in ("cub", "celeba") for column in SPEC["columns"]
    }
    assert all(cell != "-" for row in table.rows for cell in row)


@pytest.mark.parametrize(
    ("change", "said"),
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
def test_a_table_that_cannot_be_is_named(change, said):
    with pytest.raises(UsageError, match=said):
        paper_tables.check_table(SPEC | change, ["moxi", "gradcam"])
    paper_tables.check_table(SPEC, ["moxi", "gradcam"])
    paper_tables.check_table(None, [])


def test_tables_are_written_as_people_paste_them():
    table = Table(["method", "AUC ↓"], [["a_b & c", "1 | 2"]], title="50 % of $x$")
    assert set(table.to_all_formats()) == {"txt", "csv", "md", "tex"}
    assert (
        r"a\_b \& c & 1 | 2 \\" in table.to_latex()
        and r"\caption{50 \% of \$x\$}" in table.to_latex()
    )
    assert r"AUC $\downarrow$" in table.to_latex()
    assert r"| a_b & c | 1 \| 2 |" in table.to_markdown()
    assert table.to_csv() == "method,AUC ↓\na_b & c,1 | 2\n"
    assert table.to_text().splitlines()[0] == "50 % of $x$"
    assert slugify("Table 1, CUB-200 (ICLR)") == "table_1_cub_200_iclr"


def test_each_image_has_a_file_of_its_own():
    assert key_to_file_name("n01440764_10026") == "n01440764_10026"
    assert key_to_file_name("a/b 1").startswith("a_b_1_")
    alike = ["Cat-1", "cat/1", "cat-1", "cat_1", "CAT_1", "cat.1", "cat__1", "_cat_1", "", "table"]
    assert len({key_to_file_name(key).casefold() for key in alike}) == len(alike)
    keys = ["写真", "猫", "犬", "Café", "cafe", "cat 1", "cat (1)", "cat #1", "🐱", "🐶", "é" * 200]
    names = [key_to_file_name(key) for key in [*keys, "é" * 201]]
    assert len(set(names)) == len(names) and all(names)
    assert names[:3] == ["写真", "猫", "犬"] and max(len(n.encode()) for n in names) < 200
