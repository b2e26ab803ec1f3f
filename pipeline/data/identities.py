"""Read the subject that each image shows, such as a patient, as `dataset.identity` describes."""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import PurePosixPath
from typing import Any, NamedTuple

from ..errors import UsageError
from .description import join_examples
from .folders.path_conventions import find_splits_in_names
from .members import WholeFile
from .parsing.number_parsing import is_missing_value
from .sample_columns import read_columns
from .samples import SampleRef
from .selection import ShardSelection, select_slice
from .shards import Shards

NO_IDENTITY = "none"
UNSETTLED_SUBJECTS_DOUBT = "Set dataset.identity, if only to none."
"""Ends the warnings about subjects that have two readings, which keep a minimum from being met."""
N_PROBED_SAMPLES = 200
"""Columns are recognised in this many samples, which are spread over the dataset."""
MAX_NAME_PARTS = 3
MIN_COMMON_WORD_SHARE = 0.9
_USUAL_COLUMNS = (
    "identity",
    "(patient|subject|participant)(id|no|number)",
    "patient|participant",
    "(person|individual|animal|case|lesion|slide|specimen|study|video)id",
    "studyinstanceuid",
)
"""The recognised columns without case or punctuation. The coarser grouping comes first."""
_ROUNDED_NUMBER = re.compile(r"\d([.,]\d+)?E\+\d+", re.IGNORECASE)
"""Matches a long ID of which a spreadsheet has kept only the first digits."""

ColumnReader = Callable[[Sequence[SampleRef]], Sequence[Mapping[str, Any]]]


class Identities(NamedTuple):
    """The subjects of a dataset's images.

    Attributes:
        values: The subject by shard and key, for the images that have one. Numbers have no leading
            zeros, so that they match those of a list that a spreadsheet has saved.
        setting: The value of `dataset.identity` that gives them, even if it was only recognised.
        source: Where they come from, such as "the column patient_id".
        warning: A sentence on images that are treated as independent after all.
    """

    values: Mapping[tuple[str, str], str]
    setting: str = NO_IDENTITY
    source: str = ""
    warning: str = ""


def read_identities(
    data: Shards,
    selections: Sequence[ShardSelection] | None = None,
    read: ColumnReader = read_columns,
) -> Identities:
    """Read the subjects of some images, which by default are those that the dataset selects.

    A setting that fits no image raises UsageError.
    """
    if data.identity == NO_IDENTITY:
        return Identities({})
    selections = list(data.select_samples()) if selections is None else selections
    n_images = sum(len(positions) for _, positions in selections)
    probed = select_slice(selections, 0, max(1, n_images // N_PROBED_SAMPLES))
    setting, columns = _choose_setting(data, _list_refs(probed), read)
    if setting is None:
        placeholders = _recognise_columns(columns)
        warning = (
            f"The images have the same value in the column {join_examples(placeholders, 3)}, so it "
            "is taken for a placeholder, and they count as independent. If subjects have several "
            f"images, the intervals are too narrow. {UNSETTLED_SUBJECTS_DOUBT}"
        )
        return Identities({}, warning=warning if placeholders else "")
    refs = _list_refs(selections)
    source, subjects = _read_subjects(setting, refs, columns, read)
    subjects = list(map(_normalise_number, subjects))
    values = {(ref.shard, ref.key): name for ref, name in zip(refs, subjects, strict=True) if name}
    is_guessed = data.identity is None
    labels = [x for own in selections if is_guessed for x in data.read_shard_labels(*own).tolist()]
    if is_guessed and _are_classes(labels, subjects):
        warning = (
            f"Each class has one value of {source}, so the classes are taken to be the subjects. "
            "The figures say nothing about other subjects."
        )
        if not _are_class_names(data, labels, subjects):  # Each class may show a single patient.
            warning += f" {UNSETTLED_SUBJECTS_DOUBT}"
        return Identities({}, warning=warning)
    if data.identity is not None and refs and not values:
        raise UsageError(
            f"dataset.identity={setting}: No image gets a subject from {source}. Give a column "
            f"({join_examples(columns, 10) or 'there is none'}), a folder level such as 2, or a "
            f"regular expression for file names such as {_get_file_name(refs[0])}."
        )
    warning = ""
    if n_without := len(refs) - len(values):
        warning = (
            f"{n_without} of {len(refs)} images get no subject from {source}, and count as "
            "independent. The intervals may be too narrow."
        )
        if not values:
            warning += f" {UNSETTLED_SUBJECTS_DOUBT}"
    return Identities(values, setting, source, warning)


def build_subject_reader(
    data: Shards, probed: Sequence[SampleRef]
) -> Callable[[Sequence[SampleRef]], list[str]]:
    """Return the function that gives the subject of each sample, or an empty string.

    Unlike `read_identities`, this does not index the dataset. Columns are recognised in `probed`.
    """
    setting, columns = _choose_setting(data, probed, read_columns)
    if setting in (None, NO_IDENTITY):
        return lambda refs: [""] * len(refs)
    return lambda refs: _read_subjects(str(setting), refs, columns, read_columns)[1]


def build_path_reader(setting: str) -> Callable[[str], str]:
    """Return the function that finds the subject in a path, for a folder level or a pattern."""
    if _is_folder_level(setting):
        return lambda path: _read_folder(path, int(setting))
    try:
        pattern = re.compile(setting)
    except re.error as error:
        raise UsageError(
            f"dataset.identity={setting}: This is no column, and no valid regular expression "
            f"({error}). For the part of each file name before _IMG, write '^(.+)_IMG'."
        ) from None

    def search_file_name(path: str) -> str:
        """Return the groups of the pattern, or else its whole match."""
        match = pattern.search(path.rpartition("/")[2])
        return "/".join(filter(None, match.groups() or [match[0]])) if match else ""

    return search_file_name


def list_path_settings(keys: Sequence[str]) -> list[str]:
    """List the values of `dataset.identity` that could read subjects from the keys of some images.

    They are the inner folders, the text before a word of nearly all names, and the first parts.
    """
    names = [key.rpartition("/")[2] for key in keys]
    words = Counter(
        word for name in names for word in dict.fromkeys(re.findall("[-_][A-Za-z]+", name))
    )
    common = [word for word, count in words.items() if count >= MIN_COMMON_WORD_SHARE * len(names)]
    return [
        *("-1", "-2"),
        # An underscore in a key can be a dot in the file's name.
        *(f"^(.+?){word.replace('_', '[_.]')}" for word in common[:MAX_NAME_PARTS]),
        "^[^-_. ]+",
        *(f"^(?:[^-_. ]+[-_. ]+){{{n_parts}}}" for n_parts in range(2, MAX_NAME_PARTS + 1)),
        "^(.+)[-_ ]",
    ]


def _list_refs(selections: Iterable[ShardSelection]) -> list[SampleRef]:
    return [ref for index, positions in selections for ref in index.iter_refs(positions)]


def _choose_setting(
    data: Shards, probed: Sequence[SampleRef], read: ColumnReader
) -> tuple[str | None, list[str]]:
    """Return the given or recognised value of `dataset.identity`, and the samples' columns.

    A column in which all samples have one value is not recognised, because anonymisers write those.
    """
    records = read(probed)
    columns = sorted({name for record in records for name in record})
    if data.identity is not None:
        return str(data.identity), columns
    for column in _recognise_columns(columns):
        cells = [str(record[column]) for record in records if column in record]
        if len(cells) == 1 or len(set(cells)) > 1:
            return column, columns
    return None, columns


def _read_subjects(
    setting: str, refs: Sequence[SampleRef], columns: Iterable[str], read: ColumnReader
) -> tuple[str, list[str]]:
    """Return the source in words, and the subject of each sample or an empty string."""
    name = _simplify(setting.removeprefix("json."))
    column = next((column for column in columns if _simplify(column) == name), None)
    if column is None and re.fullmatch(r"[^\W\d][\w ]*", setting):
        column = setting  # As a pattern, a plain word would give all its images one subject.
    if column is not None and not _is_folder_level(setting):
        cells = (str(record.get(column, "")).strip() for record in read(refs))
        subjects = ["" if is_missing_value(cell) else cell.removesuffix(".0") for cell in cells]
        return f"the column {column}", subjects
    read_path = build_path_reader(setting)
    paths = (f"{ref.key.rpartition('/')[0]}/{_get_file_name(ref)}" for ref in refs)
    source = "the folder names" if _is_folder_level(setting) else "the file names"
    return source, list(map(read_path, paths))


def _normalise_number(subject: str) -> str:
    """Remove the leading zeros of a number. A number that has lost digits names no subject."""
    if _ROUNDED_NUMBER.fullmatch(subject):
        return ""
    return (subject.lstrip("0") or "0") if subject.isdecimal() else subject


def _recognise_columns(columns: Sequence[str]) -> list[str]:
    """Return those of `_USUAL_COLUMNS` that the dataset has, in that order."""
    return [
        column
        for pattern in _USUAL_COLUMNS
        for column in columns
        if re.fullmatch(pattern, _simplify(column))
    ]


def _are_classes(labels: Sequence[int], subjects: Sequence[str]) -> bool:
    """Return whether subjects and labels correspond one to one, as in face recognition."""
    n_pairs = len(set(zip(labels, subjects, strict=True)))
    return n_pairs == len(set(labels)) == len(set(subjects)) > 1


def _are_class_names(data: Shards, labels: Sequence[int], subjects: Sequence[str]) -> bool:
    """Return whether the classes are named or numbered after the subjects."""
    names = data.names() or map(str, labels)
    return set(subjects) <= set(map(_normalise_number, names))


def _read_folder(path: str, level: int) -> str:
    """Return one folder of a path. The folder of a split has no level."""
    folders = [name for name in path.split("/")[:-1] if name]
    if level > 0 and folders and find_splits_in_names(folders[:1]):
        folders = folders[1:]
    return folders[level - (level > 0)] if 0 < abs(level) <= len(folders) else ""


def _get_file_name(ref: SampleRef) -> str:
    """Return the name of a sample's image. In a tar, its inner dots have become underscores."""
    extension, location = next(iter(ref.members.items()), ("", None))
    path = location.url if isinstance(location, WholeFile) else f"{ref.key}.{extension}"
    return PurePosixPath(path).name


def _is_folder_level(setting: str) -> bool:
    return setting.removeprefix("-").isdecimal()


def _simplify(name: str) -> str:
    """Remove the case and the separators of a column's name."""
    return re.sub(r"[ _.-]", "", name.casefold())
