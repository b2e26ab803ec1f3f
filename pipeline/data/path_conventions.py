"""Infer the split and the class of an image from the names on its path.

A split must appear as a whole word: `val-00000-of-00001.parquet` belongs to the validation split,
but `trainval.tar` does not.
"""

import re
from collections import Counter
from collections.abc import Collection, Mapping
from pathlib import PurePosixPath

_SPLIT_SYNONYMS = {
    "train": ("train", "training"),
    "validation": ("validation", "valid", "val", "dev"),
    "test": ("test", "testing"),
}
_SPLIT_BY_WORD = {word: split for split, words in _SPLIT_SYNONYMS.items() for word in words}
_GENERIC_DIRECTORIES = frozenset({"image", "images", "img", "imgs", "jpegimages"})
"""Directory names that are never taken for a class."""
_LABEL_KEYS = frozenset({"label", "class", "class_name"})
"""The keys that introduce a class in a directory name such as `label=cat`."""

_Parents = dict[PurePosixPath, list[str]]
"""For each image, the directories above it that are still to be interpreted, outermost first."""


def normalize_split_words(split: str) -> tuple[str, ...]:
    """Break a name into lower-case words, and replace each synonym of a split by its usual name.

    Args:
        split: The name of a split, file or directory, such as `COCO_val2017`.

    Returns:
        The words, such as `("coco", "validation")`.
    """
    words = re.findall(r"[^\W_]+", split.casefold())
    return tuple(_SPLIT_BY_WORD.get(word.rstrip("0123456789")) or word for word in words)


def is_same_split(name: object, other: str) -> bool:
    """Check whether two names refer to the same split.

    Args:
        name: A split name from a file, which need not be a string.
        other: The split name to compare it with.

    Returns:
        True if the names are equal or synonyms, such as `val` and `validation`.
    """
    return name == other or normalize_split_words(str(name)) == normalize_split_words(other)


def match_split_in_name(name: str, split: str) -> bool | None:
    """Decide from its name whether a file or directory belongs to a split.

    Args:
        name: One part of a path.
        split: The requested split.

    Returns:
        True if the name mentions only this split, and False if it mentions only other splits. None
        if it mentions no split, or both this split and another split.
    """
    words = normalize_split_words(name)
    split_words = normalize_split_words(split)
    mentions_split = any(
        words[start : start + len(split_words)] == split_words for start in range(len(words))
    )
    mentions_other = any(word in _SPLIT_SYNONYMS and word not in split_words for word in words)
    return None if mentions_split == mentions_other else mentions_split


def match_split_in_path(path: str, split: str, shared: int) -> bool | None:
    """Decide whether a file belongs to a split, by its own name or else by the nearest directory.

    Args:
        path: The path of the file.
        split: The requested split.
        shared: The number of leading directories that all files of the dataset have in common.
            Only the last of these counts, and only if its whole name is a split.

    Returns:
        Whether the file belongs to the split, or None if the path does not reveal it.
    """
    parts = PurePosixPath(path).parts
    for part in reversed(parts[shared:]):
        is_match = match_split_in_name(part, split)
        if is_match is not None:
            return is_match
    last_shared = parts[shared - 1] if shared else ""
    return is_same_split(last_shared, split) if _is_split_name(last_shared) else None


def find_split_directory(path: PurePosixPath) -> str:
    """Find the outermost directory on a path that is named after a split.

    Args:
        path: The path of a file. The file's own name is ignored.

    Returns:
        The name of the directory, such as `val2017`, or an empty string if there is none.
    """
    return next((part for part in path.parts[:-1] if _is_split_name(part)), "")


def parse_label_directory(folder: str) -> str | None:
    """Extract the class from the name of a hive-style partition directory.

    Args:
        folder: The name of a directory, such as `label=cat`.

    Returns:
        The class, such as `cat`, or None if the name does not have this form.
    """
    key, equals_sign, value = folder.partition("=")
    return value if equals_sign and key.casefold() in _LABEL_KEYS else None


def infer_splits_and_classes(
    paths: Collection[PurePosixPath],
) -> Mapping[PurePosixPath, tuple[str, str]]:
    """Infer the split and the class of every image from the directory structure.

    The recognised layouts are `<class>/`, `<split>/<class>/`, `<class>/<split>/` and
    `label=<class>/`, with further directories around or between them. The images of a split get
    classes only if every image of that split lies in a class directory.

    Args:
        paths: The paths of all images, relative to the root of the dataset.

    Returns:
        The split name and the class name for each path. Either is empty if it is not known.
    """
    splits, parents = _strip_outer_directories(paths)
    classes = {path: _find_class_directory(directories) for path, directories in parents.items()}
    unlabelled_splits = {splits[path] for path, name in classes.items() if not name}
    classes = {path: "" if splits[path] in unlabelled_splits else classes[path] for path in splits}
    if not any(splits.values()):
        # The layout may be <class>/<split>/, unless such a directory is itself one of the classes.
        inner_splits = {path: find_split_directory(path) for path in paths}
        class_names = set(classes.values()) - {""}
        if class_names.isdisjoint(inner_splits.values()):
            splits = inner_splits
    return {path: (split, classes[path]) for path, split in splits.items()}


def _strip_outer_directories(
    paths: Collection[PurePosixPath],
) -> tuple[dict[PurePosixPath, str], _Parents]:
    """Strip wrapper and split directories, and return each image's split and remaining parents."""
    parents = _strip_redundant_directories({path: list(path.parts[:-1]) for path in paths})
    splits = dict.fromkeys(paths, "")
    while top_names := {directories[0] for directories in parents.values() if directories}:
        if not any(splits.values()) and are_split_directories(top_names, parents.values()):
            splits = {
                path: directories[0].rpartition("=")[2] if directories else ""
                for path, directories in parents.items()
            }
        elif not _is_single_wrapper(top_names, parents):
            break  # The class directories are now at the top.
        inner = {path: directories[1:] for path, directories in parents.items()}
        parents = _strip_redundant_directories(inner)
    return splits, parents


def _is_single_wrapper(top_names: set[str], parents: _Parents) -> bool:
    """Return whether the top level is one directory that merely encloses all other directories."""
    return (
        len(top_names) == 1
        and all(len(directories) >= 2 for directories in parents.values())
        and not parse_label_directory(min(top_names))
    )


def _strip_redundant_directories(parents: _Parents) -> _Parents:
    """Drop each top directory that only repeats itself or its siblings.

    Unpacked archives often give `train/train/`. The other case is `val/cat/` and `val/dog/` beside
    `cat/` and `dog/`.
    """
    children: dict[str, set[str]] = {}
    for top, *rest in filter(None, parents.values()):
        children.setdefault(top, set()).update(rest[:1])
    redundant = {
        top
        for top, names in children.items()
        if names == {top} or (len(names) > 1 and names <= children.keys() - {top})
    }
    return {
        path: directories[1:] if directories and directories[0] in redundant else directories
        for path, directories in parents.items()
    }


def _find_class_directory(directories: list[str]) -> str:
    """Return the class from a `label=<class>` directory, or else the first directory's name.

    Generic names such as `images` are skipped. The result is empty if no directory remains.
    """
    for directory in directories:
        if label := parse_label_directory(directory):
            return label
    return next((name for name in directories if name.casefold() not in _GENERIC_DIRECTORIES), "")


def _is_split_name(name: str) -> bool:
    """Return whether a name is a split and nothing else, such as `val2017` or `split=test`."""
    words = normalize_split_words(name)
    if len(words) == 2 and words[0] == "split":
        return True
    non_numeric = [word for word in words if not word.isdecimal()]
    return len(non_numeric) == 1 and non_numeric[0] in _SPLIT_SYNONYMS


def are_split_directories(top_names: set[str], parents: Collection[list[str]]) -> bool:
    """Decide whether sibling directories are splits rather than classes.

    They are splits if two names differ only in a split word (`seg_train` and `seg_test`), if all
    names are splits, or if the directories named after splits hold only subdirectories. A directory
    `train` that holds images and lies beside `bus` is therefore a class.

    Args:
        top_names: The names of the sibling directories.
        parents: For each image, its directories from one of `top_names` downwards.

    Returns:
        True if the directories are splits.
    """
    remainders: Counter[tuple[str, ...]] = Counter()
    for words in map(normalize_split_words, top_names):
        remainder = tuple(word for word in words if word not in _SPLIT_SYNONYMS)
        if len(remainder) < len(words):
            remainders[remainder] += 1
    if max(remainders.values(), default=0) > 1:
        return True
    split_names = {name for name in top_names if _is_split_name(name)}
    if not split_names:
        return False
    return split_names == top_names or all(
        len(directories) > 1
        for directories in parents
        if directories and directories[0] in split_names
    )
