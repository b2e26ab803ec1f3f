"""Lists saved by spreadsheets, editors and Windows are read correctly or rejected clearly."""

import codecs
import logging
import re
from pathlib import Path

import pytest

from pixel_quorum.data.classes.class_names import parse_class_names
from pixel_quorum.data.packers.csv_file import CsvFile
from pixel_quorum.data.parsing.number_parsing import (
    detect_decimal_mark,
    parse_integer,
    parse_number,
)
from pixel_quorum.data.parsing.text_encoding import decode_text
from pixel_quorum.data.shards import Shards
from pixel_quorum.errors import UsageError
from tests.support.files import write_tar

HEADER = "path,label,class_name,split,left,top,right,bottom,colour\n"
CLEAN = HEADER + (
    "cat/1.png,0,Café cat,train,1.5,2,30,1204.25,dark brown\n"
    "dog 2.png,1,Dog,test,,,,,white\n"
    "cat/3.png,0,Café cat,test,3,4,31,41.5,\n"
)


def read_entries(folder: Path, content: str | bytes, **options) -> list[tuple]:
    """Write a CSV file, and return the annotations that are read from it."""
    raw = content.encode() if isinstance(content, str) else content
    (folder / "images.csv").write_bytes(raw)
    reader = CsvFile(root=str(folder), **options)
    names = reader.class_names()
    rows = []
    for entry in reader.entries():
        name = names[entry.label] if names and entry.label is not None else None
        rows.append(
            (
                entry.key,
                entry.label,
                name,
                entry.boxes,
                entry.split,
                entry.identity,
                dict(entry.attributes),
            )
        )
    return rows


def read_labels(folder: Path, *cells: str, **options) -> list[int | None]:
    rows = "".join(f'{i}.png,"{cell}"\n' for i, cell in enumerate(cells))
    return [entry[1] for entry in read_entries(folder, f"path,label\n{rows}", **options)]


def convert_to_semicolons(text: str) -> str:
    """Rewrite a table with semicolons and decimal commas."""
    return text.replace(",", ";").replace(".5", ",5").replace(".25", ",25")


CSV_VARIANTS = {
    "byte-order mark": CLEAN.encode("utf-8-sig"),
    "UTF-16": CLEAN.replace(",", "\t").encode("utf-16"),
    "UTF-16 without a mark": CLEAN.encode("utf-16-be"),
    "UTF-32": codecs.BOM_UTF32_LE + CLEAN.encode("utf-32-le"),
    "semicolons": convert_to_semicolons(CLEAN),
    "thousands": convert_to_semicolons(CLEAN).replace("1204,25", "1.204,25"),
    "tabs": CLEAN.replace(",", "\t"),
    "bars": CLEAN.replace(",", "|"),
    "a separator's line": "sep=;\n" + convert_to_semicolons(CLEAN),
    "Windows": CLEAN.replace("\n", "\r\n"),
    "Windows twice": CLEAN.replace("\n", "\r\r\n"),
    "an old Mac": CLEAN.replace("\n", "\r"),
    "accents apart": CLEAN.replace("é", "e\N{COMBINING ACUTE ACCENT}"),
    "one accent apart": CLEAN.replace("é", "e\N{COMBINING ACUTE ACCENT}", 1),
    "a no-break space": CLEAN.replace("Café ", "Café\N{NO-BREAK SPACE}", 1),
    "empty rows": CLEAN.replace("\ndog", "\n,,,,,,,,\n\n  \ndog") + ",,,,,,,,\n" * 3,
    "empty columns": CLEAN.replace("\n", ",,\n"),
    "a title": "Our pets,,,,,,,,\n\n" + CLEAN,
    "a comment": "# exported today, by hand\n" + CLEAN,
    "capitals": CLEAN.replace(HEADER, HEADER.upper().replace("COLOUR", "colour")),
    "words": CLEAN.replace("class_name", " Class Name ").replace("label", "Label"),
    "blanks": CLEAN.replace(",", " , "),
    "quotes": "".join(f'"{line}"\n'.replace(",", '","') for line in CLEAN.splitlines()),
    "quotes taken for text": CLEAN.replace("dark brown", '"""dark brown"""'),
    "backslashes": CLEAN.replace("cat/", "cat\\"),
    "labels as floats": CLEAN.replace(",0,", ",0.0,").replace(",1,", ",1.0,"),
    "pandas": "".join(
        f"{i - 1 if i else ''},{line}\n" for i, line in enumerate(CLEAN.splitlines())
    ),
    "header twice": CLEAN + HEADER,
    "another name of path": CLEAN.replace("path", "file_name"),
}


@pytest.mark.parametrize("variant", CSV_VARIANTS)
def test_a_table_is_read_however_it_was_saved(tmp_path, variant):
    cat, dog, last = read_entries(tmp_path, CSV_VARIANTS[variant])
    assert cat[:4] == ("cat/1", 0, "Café cat", ((1.5, 2, 30, 1204.25),))
    assert dog == ("dog 2", 1, "Dog", (), "test", None, {"colour": "white"})
    assert last[2:] == ("Café cat", ((3, 4, 31, 41.5),), "test", None, {})


@pytest.mark.parametrize(
    ("cells", "expected"),
    [
        (["0.0", "1.0", "", "10.0"], [0, 1, None, 10]),
        (["2", "n/a", "10", "-1", "NaN", "None", "?", "-", "NULL"], [2, None, 10] + [None] * 6),
        (["007", "7", "8,0"], [7, 7, 8]),
        (["dog", "N/A", "cat", "", "nan"], [1, None, 0, None, None]),
        (["Ärger", "zebra", "Zug", "ant"], [3, 2, 0, 1]),
        (["4000000001", "7"], [0, 1]),  # ids, sorted as text
    ],
)
def test_missing_labels_do_not_shift_class_indices(tmp_path, cells, expected):
    assert read_labels(tmp_path, *cells) == expected


@pytest.mark.parametrize(
    ("cells", "message"),
    [
        (
            ["1", "2", "cat"],
            r"images.csv:4: Expected a class index like '1' on line 2, but found 'cat'",
        ),
        (
            ["cat", "dog", "3"],
            r"images.csv:4: Expected a class name like 'cat' on line 2, but found '3'",
        ),
        (["1", "1.000"], r"images.csv:3: Expected a class index .* found '1.000'"),
        (["1", "2.5"], r"images.csv:3: Expected a class index .* found '2.5'"),
    ],
)
def test_labels_of_two_kinds_are_refused(tmp_path, cells, message):
    with pytest.raises(
        UsageError, match=f"{message}.* set source.labels=names to treat every cell"
    ):
        read_labels(tmp_path, *cells)
    assert None not in read_labels(tmp_path, *cells, labels="names")


def test_a_class_name_column_alone_gives_labels(tmp_path):
    rows = read_entries(tmp_path, "Image;Class name\nb.png;dog\na.png;cat\n")
    assert [row[:3] for row in rows] == [("b", 1, "dog"), ("a", 0, "cat")]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("Datei,Klasse\na.png,3\n", r"images.csv:1: Expected a header .* path, .* 'Datei,Klasse'"),
        ("path,Label,LABEL\na.png,3,4\n", r"Expected one column label, .* 'Label' and 'LABEL'"),
        (
            "path,label\na.png,3\nb.png,3,4\n",
            r"csv:3: Expected 2 fields \(path, label\), but found 'b.png,3,4'",
        ),
        ("path,label\na.png\n", r"csv:2: Expected 2 fields \(path, label\), but found 'a.png'"),
        (
            'path,label\na.png,"3\nb.png,4\n',
            r"csv:2: Expected valid CSV quotes, but found 'a.png,\"3'",
        ),
        (
            "path;left;top;right;bottom\na.png;1.234;2;3;4\n",
            r"csv:2: .* only one way, but found '1.234'",
        ),
        (
            'path,left,top,right,bottom\na.png,"1,234",2,3,4\n',
            r"csv:2: .* only one way, but found '1,234'",
        ),
        (
            "path;left;top;right;bottom\na.png;1,5;2.5;3;4\n",
            r"csv:2: .* only one way, but found '2.5'",
        ),
        (
            "path,left,top,right,bottom\na.png,n/a,2,3,4\n",
            r"csv:2: Expected four .* found 'n/a,2,3,4'",
        ),
        (
            "path,label\n/elsewhere/a.png,3\n",
            r"csv:2: Expected a path below .* found '/elsewhere/a.png'",
        ),
        ("", r"images.csv:1: Expected a header .* found ''"),
    ],
)
def test_a_malformed_or_ambiguous_table_is_reported_with_its_line(tmp_path, text, message):
    with pytest.raises(UsageError, match=message) as caught:
        read_entries(tmp_path, text)
    assert "\n" not in str(caught.value)


def test_a_legacy_code_page_requires_the_encoding_setting(tmp_path):
    encoded = CLEAN.encode("cp1252")
    with pytest.raises(UsageError, match=r"csv:2: 'cat/1.png,0,Caf.' is .* source.encoding=cp1252"):
        read_entries(tmp_path, encoded)
    assert read_entries(tmp_path, encoded, encoding="cp1252") == read_entries(tmp_path, CLEAN)
    russian = "path,label\na.png,кошка\n".encode("cp1251")
    assert read_entries(tmp_path, russian, encoding="cp1251")[0][2] == "кошка"
    with pytest.raises(UsageError, match=r"csv:5: 'Caf.' is in an unknown encoding"):
        read_entries(tmp_path, CLEAN.encode("utf-8") + b"Caf\xe9.png,,,,,,,,\n")
    with pytest.raises(UsageError, match=r"images.csv is not a text file"):
        read_entries(tmp_path, CLEAN.replace("white", "white\0 "))
    with pytest.raises(UsageError, match=r"images.csv is a workbook, not a text file"):
        read_entries(tmp_path, b"PK\x03\x04\x14\x00\x06\x00\x08\x00\xff")
    with pytest.raises(UsageError, match=r"source.encoding=windows: There is no such encoding"):
        read_entries(tmp_path, CLEAN, encoding="windows")


def test_similar_class_names_stay_apart(tmp_path, caplog):
    (tmp_path / "images.csv").write_text("path,label\na.jpg,A\nb.jpg,a\nc.jpg,B\n")
    assert CsvFile(root=str(tmp_path)).class_names() == ["A", "B", "a"]
    assert not caplog.records


def test_unknown_columns_become_attributes_with_a_remark(tmp_path, caplog):
    with caplog.at_level(logging.INFO):
        (entry,) = read_entries(tmp_path, "path,Lable,Art\na.png,3,cat\n")
    assert entry[1] is None and entry[-1] == {"Lable": "3", "Art": "cat"}
    assert "kept as attributes: Lable, Art. These known columns are absent" in caplog.text


def test_numbers_are_parsed_with_either_decimal_mark_unless_ambiguous():
    assert [
        parse_integer(text) for text in ("3", "-1", "3.", "3.0", "3,00", "3.000000", " 4 ")
    ] == [*(3, -1, 3, 3, 3, 3, 4)]
    assert parse_integer("1.000000000000000000e+01") == 10
    for text in ("3.000", "3,000", "1.5", "1e5", "1.23E+05", "x", "1_0"):
        with pytest.raises(ValueError, match=re.escape(text)):
            parse_integer(text)
    assert (
        parse_number("1.234,5", ",") == parse_number("1,234.5") == parse_number("1234.5") == 1234.5
    )
    for text, mark in (("1,5", "."), ("1.5", ","), ("12,34.5", "."), ("inf", "."), ("1_0", ".")):
        with pytest.raises(ValueError, match=text):
            parse_number(text, mark)
    for texts, mark in (
        (["1", "2"], "."),
        (["1.234", "0.234"], "."),
        (["1.234", "0,5"], ","),
        (["1.234.567"], ","),
        (["1.234,5", "7"], ","),
    ):
        assert detect_decimal_mark(texts, points=False) == mark
    assert detect_decimal_mark(["1.234"], points=True) == "."


KEYS = ("a", "b c", "d, e", 'the "f"', "Café", "кошка", "x/1 2", "x/1")


@pytest.fixture
def pets(tmp_path, monkeypatch) -> Path:
    """Write a shard whose name and keys contain spaces, punctuation and non-ASCII letters."""
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))
    decomposed = {"Café": "Cafe\N{COMBINING ACUTE ACCENT}"}  # as a Mac packs it
    return write_tar(tmp_path / "my pets-0.tar", {f"{decomposed.get(k, k)}.jpg": b"" for k in KEYS})


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    "row",
    [
        "{shard} {key}\n",
        "{shard} {key} \r\n",
        "{shard}\t{key}\n",
        '"{shard}";"{quoted}"\n',
        '{shard},"{quoted}",\n',
    ],
)
def test_a_key_list_is_read_with_any_separator_and_encoding(pets, caplog, row, encoding):
    key_file = pets.with_name("keys.txt")

    def select_keys(*keys):
        lines = [row.format(shard=pets.name, key=k, quoted=k.replace('"', '""')) for k in keys]
        key_file.write_bytes("".join(lines).encode(encoding))
        data = Shards(name="x", shards=str(pets), keys=str(key_file))
        return [KEYS[position] for _, positions in data.select_samples() for position in positions]

    for key in KEYS:
        assert select_keys(key) == [key]
    assert select_keys(*KEYS[::-1]) == list(KEYS) and not caplog.text
    assert select_keys("a", "nobody") == ["a"]
    unmatched = Shards(name="x", shards=str(pets), keys=str(key_file)).list_unmatched_keys()
    assert unmatched == ["my pets-0.tar nobody"]


def test_a_list_of_paths_finds_its_samples(pets):
    key_file = pets.with_name("keys.txt")

    def select_keys(text):
        key_file.write_text(text, encoding="utf-8")
        data = Shards(name="x", shards=str(pets), keys=str(key_file))
        return [KEYS[position] for _, positions in data.select_samples() for position in positions]

    for line in ("b c.jpg 3", "b c.jpg,3", '"b c.jpg";3.0;', "pets\\b c.JPG", "./b c.jpg", "b c"):
        assert select_keys(f"{line}\n") == ["b c"]
    assert select_keys("x\\1.jpg 2\nCafé.jpg 7\n") == ["Café", "x/1"]
    with pytest.raises(
        UsageError, match=r"x/1 matches both my pets-0.tar x/1 2 and my pets-0.tar x/1. Wri"
    ):
        select_keys("x/1 2\n")  # This may be a key, or the key x/1 with the class 2.
    key_file.write_bytes("Café.jpg\n".encode("cp1252"))
    with pytest.raises(
        UsageError, match=r"keys.txt:1: 'Caf.' is in an unknown encoding. Save it as"
    ):
        Shards(name="x", shards=str(pets), keys=str(key_file)).select_samples().__next__()


def test_class_name_files_are_parsed_unless_indices_could_shift():
    def parse_names(text):
        return parse_class_names(decode_text(text.encode(), "x"), "x", is_json=False)

    expected = ["Café", "tench, Tinca", "7 up"]
    for text in (
        "Café\ntench, Tinca\n7 up",
        "\ufeffCafé\r\ntench, Tinca\r\n7 up\r\n\r\n",
        'Café\n"tench, Tinca"\n7 up\n',
        '["Cafe\N{COMBINING ACUTE ACCENT}", "tench,\\u00a0Tinca", " 7 up"]',
        'index,name\n2,7 up\n0,Café\n1,"tench, Tinca"\n',
        "1;Café;\n2;tench, Tinca;\n3;7 up;\n;;\n",
    ):
        assert parse_names(text) == expected
    assert parse_names("") is None and parse_names("0\n1\n") == ["0", "1"]
    for text, message in (
        ("cat\n\ndog\n", "x:2: The line is empty"),
        ("\ncat\n", "x:1: The line is empty"),
        ("class_name\ncat\ndog\n", "x:1: 'class_name' looks like a column header"),
        ("0,cat\n2,dog\n", "numbered, but not consecutively from 0 or 1"),
        ('{"0": "cat", "2": "dog"}', "without a gap"),
    ):
        with pytest.raises(UsageError, match=message):
            parse_class_names(text, "x", is_json=text.startswith("{"))
