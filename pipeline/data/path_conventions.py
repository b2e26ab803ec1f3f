"""What names on a path say of an image: its split, and its class.

A split is a whole word: `val-00000-of-00001.parquet` is of val, `trainval.tar` is not.
"""

import re
from collections import Counter
from collections.abc import Collection, Mapping
from pathlib import PurePosixPath

_SPLITS = {
    "train": ("train", "training"),
    "validation": ("validation", "valid", "val", "dev"),
    "test": ("test", "testing"),
}
"""Words that mean a split."""
_USUAL = {word: split for split, words in _SPLITS.items() for word in words}
_NEUTRAL = frozenset({"image", "images", "img", "imgs", "jpegimages"})
"""Folders that say nothing of what lies in them."""
_LABELS = frozenset({"label", "class", "class_name"})
"""Names before `=` in a folder's name, behind which a class stands."""


def normalize_split_words(split: str) -> tuple[str, ...]:
    """The words of a name in lower case, those that mean a split in one spelling."""
    words = re.findall(r"[^\W_]+", split.casefold())
    return tuple(_USUAL.get(word.rstrip("0123456789")) or word for word in words)


def is_same_split(one: object, other: str) -> bool:
    """Whether two names mean one split: `val` is validation."""
    return one == other or normalize_split_words(str(one)) == normalize_split_words(other)


def match_split_in_name(name: str, split: str) -> bool | None:
    """Whether a file or folder is of a split, by its name; None where it names none or several."""
    words, asked = normalize_split_words(name), normalize_split_words(split)
    others = {word for word in words if word in _SPLITS} - set(asked)
    held = any(words[i : i + len(asked)] == asked for i in range(len(words)))
    return None if held == bool(others) else held


def match_split_in_path(path: str, split: str, shared: int) -> bool | None:
    """The same of a file by its path: by its own name, or else by the nearest folder. Of the first
    `shared` parts, which all files have, only the last counts, where it is a split's name alone."""
    parts = PurePosixPath(path).parts
    for part in reversed(parts[shared:]):
        if (said := match_split_in_name(part, split)) is not None:
            return said
    above = parts[shared - 1] if shared else ""
    return is_same_split(above, split) if _is_split(above) else None


def find_split_directory(path: PurePosixPath) -> str:
    """The first folder on a path that is called as a split, empty where none is."""
    return next((part for part in path.parts[:-1] if _is_split(part)), "")


def parse_label_directory(folder: str) -> str | None:
    """`cat` of a folder `label=cat`, as partitioned tables have it."""
    name, found, value = folder.partition("=")
    return value if found and name.casefold() in _LABELS else None


def infer_splits_and_classes(
    places: Collection[PurePosixPath],
) -> Mapping[PurePosixPath, tuple[str, str]]:
    """Of images by the folders that they lie in, empty where these say nothing:
    `<class>/`, `<split>/<class>/` or `label=<class>/`, and what else lies around and between.

    Splits are labelled where each of their images lies in a class's folder.
    """
    above = _once({place: list(place.parts[:-1]) for place in places})
    splits = dict.fromkeys(places, "")
    while tops := {folders[0] for folders in above.values() if folders}:
        if not any(splits.values()) and are_split_directories(tops, above.values()):
            splits = {
                place: folders[0].rpartition("=")[2] if folders else ""
                for place, folders in above.items()
            }
        elif len(tops) > 1 or min(map(len, above.values())) < 2 or parse_label_directory(min(tops)):
            break  # classes; else a folder around all others
        above = _once({place: folders[1:] for place, folders in above.items()})
    names = {place: _class(folders) for place, folders in above.items()}
    bare = {splits[place] for place, name in names.items() if not name}
    found = {place: "" if split in bare else names[place] for place, split in splits.items()}
    if not any(splits.values()):  # <class>/<split>/, where none of them is a class
        said = {place: find_split_directory(place) for place in places}
        splits = splits if set(said.values()) & set(found.values()) - {""} else said
    return {place: (split, found[place]) for place, split in splits.items()}


def _once(above: Mapping[PurePosixPath, list[str]]) -> dict[PurePosixPath, list[str]]:
    """Folders without the first where it holds itself, as archives are unpacked, or others that lie
    beside it too: `train/train/`, `val/cat/` beside `cat/`."""
    inside: dict[str, set[str]] = {}
    for first, *rest in filter(None, above.values()):
        inside.setdefault(first, set()).update(rest[:1])
    again = {
        first
        for first, names in inside.items()
        if names == {first} or (len(names) > 1 and names <= inside.keys() - {first})
    }
    return {p: folders[1:] if again & set(folders[:1]) else folders for p, folders in above.items()}


def _class(folders: list[str]) -> str:
    said = [value for folder in folders if (value := parse_label_directory(folder))]
    plain = [folder for folder in folders if folder.casefold() not in _NEUTRAL]
    return next(iter(said or plain), "")


def _is_split(folder: str) -> bool:
    """Whether a folder is called as a split and nothing else, such as `val2017` or `split=test`."""
    words = normalize_split_words(folder)
    named = [word for word in words if not word.isdecimal()]
    return (len(named) == 1 and named[0] in _SPLITS) or (
        words[:1] == ("split",) and len(words) == 2
    )


def are_split_directories(tops: set[str], above: Collection[list[str]]) -> bool:
    """Whether folders side by side are splits: two that differ in that word alone, `seg_train` and
    `seg_test`, or one with folders in it. Beside `bus`, `train` with images is a class."""
    rest = Counter(
        tuple(word for word in normalize_split_words(top) if word not in _SPLITS)
        for top in tops
        if not _SPLITS.keys().isdisjoint(normalize_split_words(top))
    )
    alone = {top for top in tops if _is_split(top)}
    deep = all(len(folders) > 1 for folders in above if folders and folders[0] in alone)
    return max(rest.values(), default=0) > 1 or (bool(alone) and (deep or alone == tops))
