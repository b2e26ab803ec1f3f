"""Tables and lists of classes are read as clinics and labelling tools write them."""

from dataclasses import replace

import pytest
from PIL import Image

from pixel_quorum.audits.verdict.group_kinds import split_by_column
from pixel_quorum.core.system.csv_text import format_csv
from pixel_quorum.data.classes.class_names import read_class_names
from pixel_quorum.data.parsing.ordered_columns import format_date, parse_ordered_column
from pixel_quorum.data.unpacked import Images
from pixel_quorum.errors import UsageError
from pixel_quorum.studies.base.work.missing_labels import check_samples_have_labels

FLAGS = "filename, crack, deep dent\n0.png, 1, 0\n1.png, 1, 1\n2.png, 0, 0\n"


@pytest.fixture
def folder(tmp_path):
    for number in range(3):
        Image.new("RGB", (8, 8)).save(tmp_path / f"{number}.png")
    return tmp_path


def read_list(file, text, **settings) -> Images:
    file.write_text(text)
    return Images(name="list", path=str(file), **settings)


def test_a_label_column_may_begin_with_empty_and_uncertain_cells(folder):
    text = "path,Edema,Empty\n0.png,,\n1.png,-1.0,\n2.png,1.0,\n"
    data = read_list(folder / "a.csv", text, label="Edema")
    (folder / "keys.txt").write_text("0.png\n1.png\n")
    unlabelled = replace(data, keys=str(folder / "keys.txt"))
    check_samples_have_labels(unlabelled, unlabelled.index())
    assert [data.read(ref).label for ref in data.index()] == [None, None, 1]
    data = read_list(folder / "a.csv", text, label="Empty")
    with pytest.raises(UsageError, match="have no label"):
        check_samples_have_labels(data, data.index())


def test_the_columns_of_roboflow_are_the_classes(folder):
    for data in (read_list(folder / "_classes.csv", FLAGS), Images(name="a", path=str(folder))):
        labels = [(sample.label, *sample.other_labels) for sample in map(data.read, data.index())]
        assert labels == [(0,), (0, 1), (None,)] and data.names() == ["crack", "deep dent"]


def test_other_columns_of_flags_are_offered_as_classes(folder, caplog):
    caplog.set_level("INFO", "pixel_quorum")
    list(read_list(folder / "a.csv", FLAGS).index())
    assert """'dataset.label=[crack,"deep dent"]'""" in caplog.text


def test_a_written_table_of_boxes_is_read_back_without_its_apostrophes(folder):
    (folder / "0.png").rename(folder / "+ve.png")
    box = {"path": "+ve", "class_name": "-ve", "left": 1, "top": 1, "right": 5, "bottom": 5}
    (folder / "b.csv").write_text(format_csv(list(box), [box]))
    data = Images(name="a", path=str(folder), boxes=str(folder / "b.csv"), only_with_boxes=True)
    assert [ref.key for ref in data.index()] == ["+ve"] and data.names() == ["-ve"]


@pytest.mark.parametrize(
    "text",
    [
        "0 wasp\r\n1 ant\r\n",
        "1. wasp\n2. ant",
        "1 - ant\n0 - wasp",
        "ant,1\nwasp,0",
        "0 : wasp\n1 : ant",
    ],
)
def test_numbered_class_names_lose_their_numbers(text, tmp_path):
    (file := tmp_path / "labels.txt").write_text(text)
    assert read_class_names("names", str(file), "") == ["wasp", "ant"]


@pytest.mark.parametrize(
    "text", ["1 star\n2 stars\n3 stars", "grade 1\ngrade 0", "5 euro\n10 cent"]
)
def test_numbers_that_belong_to_class_names_stay(text, tmp_path):
    (file := tmp_path / "labels.txt").write_text(text)
    assert read_class_names("names", str(file), "") == text.split("\n")


@pytest.mark.parametrize(
    "cells",
    [["7", "45", "90+"], ["007Y", "045Y", "090Y", "011M"], ["7,0", "45", ">90", "unknown", "n/a"]],
)
def test_ages_are_numbers_despite_bounds_units_and_words(cells):
    column = parse_ordered_column(cells)
    assert column.numbers == dict(zip(cells, (7, 45, 90), strict=False))
    assert cells[3] in column.doubt if cells[3:] else not column.doubt


@pytest.mark.parametrize(
    "cells",
    [
        ["2024-02-01", "2024-03-25 14:00:00"],
        ["45323", "45376.5"],
        ["2/1/24", "3/25/24"],
        ["01/02/2024", "25/03/2024"],
        ["1-Feb-24", "March 25, 2024"],
        ["20240201", "25.03.2024"],
    ],
)
def test_dates_are_the_same_in_every_spelling(cells):
    numbers = parse_ordered_column(cells, "StudyDate").numbers
    assert [format_date(numbers[cell]) for cell in cells] == ["2024-02-01", "2024-03-25"]


def test_ambiguous_dates_stay_text_with_a_reason():
    column = parse_ordered_column(["01/02/2024", "03/01/2024"])
    assert not column.numbers and "day or the month" in column.doubt


def test_ranges_of_ages_and_dates_are_candidate_failure_groups():
    ages = [*map(str, range(71, 90)), "90+"]
    dates = [f"{day}/03/2024" for day in range(1, 21)]
    for cells, bound in ((ages, "81"), (dates, "2024-03-11")):
        members = {split.condition: split.mark(20) for split in split_by_column("x", cells)}
        assert members[f"with x at least {bound}"].tolist() == [False] * 10 + [True] * 10
