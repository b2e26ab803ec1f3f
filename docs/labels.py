"""Write docs/reference/labels.md: what the code that decides makes of usual folders and tables.

python -m docs.labels
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path, PurePosixPath

from pixel_quorum.data.classes.class_matching import load_imagenet_spellings, match_class_names
from pixel_quorum.data.classes.labels import (
    AmbiguousLabelError,
    format_cell,
    index_class_directories,
    interpret_label_column,
)
from pixel_quorum.data.folders.path_conventions import infer_directory_roles, match_split_in_path

PAGE = Path(__file__).resolve().parent / "reference" / "labels.md"
FOLDERS = (
    "cat/1.jpg dog/2.jpg",
    "train/cat/1.jpg val/dog/2.jpg",
    "train2017/cat/images/1.jpg val2017/images/2.jpg",
    "seg_train/sea/1.jpg seg_test/sky/2.jpg",
    "PetImages/Cat/1.jpg PetImages/Dog/2.jpg",
    "label=cat/1.jpg label=dog/2.jpg",
    "bus/1.jpg train/2.jpg",
    "0/1.jpg 1/2.jpg",
    "2/1.jpg 10/2.jpg",
    "cat/1.jpg 2.jpg",
)
"""Data sets of two images."""
FILES = (
    "pets-val-0.tar",
    "pets-latest-test-0.tar",
    "valid/0000.parquet",
    "pets-trainval-0.tar",
    "train-val-0.tar",
)
COLUMNS: Sequence[Sequence[object]] = (
    ("cat", "dog", None),
    ("0", "2", "10"),
    (3.0, None, 0.0),
    (True, False),
    ("007", "cat"),
)
NAMES = ("kuvasz", "Egyptian_cat", "n02123045", "crane", "my dog")


def page() -> str:
    """The page, as it should be."""
    parts = [
        "# Classes and splits\n\nThese examples show how folders, files and labels are read. "
        "`python -m docs.labels` computes them with the code that reads your data. "
        "[Data sets](../datasets.md) explains the rules.",
        "## Folders\n\nEach line is a data set of two images, with their paths below the folder "
        "that you give. The number after a class is its index.",
        _table(("images", "classes", "splits"), map(_of_folders, FOLDERS)),
        "## Label columns and JSON fields\n\nThe values of a label column give these class "
        "indices, whether they come from CSV, JSON, Parquet or tars.",
        _table(("values", "classes"), map(_of_column, COLUMNS)),
        "## Tars and tables of one split\n\nThe name of a file decides its split if there is "
        "neither a manifest nor a column or field named `split`.",
        _table(
            ("file", "`dataset.split=validation`"),
            ((f"`{name}`", _taken(name)) for name in FILES),
        ),
        "## Names and a model's classes\n\nA class name is matched with the model's own names, or "
        "with ImageNet's names, synonyms and WordNet IDs.",
        _table(("name", "class of an ImageNet model"), map(_of_name, NAMES)),
        "If named labels leave most numbers unused, as 0, 217 and 482 do, and no name belongs to "
        "another output, a class with an unknown name keeps its number.",
    ]
    return "\n\n".join(parts) + "\n"


def _table(heads: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [heads, ["---"] * len(heads), *rows]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def _of_folders(images: str) -> tuple[str, str, str]:
    folders = [PurePosixPath(image).parts[:-1] for image in images.split()]
    roles = infer_directory_roles(Counter(folders))
    said = [(roles[folder].split, next(iter(roles[folder].classes), "")) for folder in folders]
    shown = ", ".join(f"`{image}`" for image in images.split())
    index = index_class_directories({name for _, name in said} - {""}, "dataset.labels", None)
    named = [f"{name} ({index[name]})" if name else "none" for _, name in said]
    return shown, ", ".join(named), ", ".join(split for split, _ in said if split)


def _of_column(values: Sequence[object]) -> tuple[str, str]:
    cells = {format_cell(value): at for at, value in enumerate(values, 1)}
    shown = ", ".join("empty" if value is None else repr(value) for value in values)
    try:
        index = interpret_label_column(cells).index
    except AmbiguousLabelError:
        return shown, "refused, unless `dataset.labels=names` makes all of them names"
    return shown, ", ".join("none" if index[one] is None else str(index[one]) for one in cells)


def _taken(name: str) -> str:
    said = match_split_in_path(name, "validation", 0)
    if said is None:
        return "unknown; the setting is refused if no file has a known split"
    return "selected" if said else "left out"


def _of_name(name: str) -> tuple[str, str]:
    (found,) = match_class_names([name], load_imagenet_spellings())
    return name, " or ".join(map(str, found)) or "none, so the image has no label"


if __name__ == "__main__":
    PAGE.write_text(page())
