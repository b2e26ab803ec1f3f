"""Notice paths that seem to name subjects, such as `patient3_07.png`, without a look at the images.

Only the user knows whether they do, so a run asks for `dataset.identity`.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain

import numpy as np

from .identities import NO_IDENTITY, build_path_reader, list_path_settings, read_identities
from .shards import Shards

MAX_INSPECTED_SHARDS = 4
MAX_INSPECTED_IMAGES = 20_000
"""The images of a subject are usually neighbours, so the first images of a shard suffice."""
MIN_SUBJECTS = 6
MIN_NAMED_SHARE = 0.9
MIN_REPEATED_SHARE = 0.1
"""Without a telling word, this share of the images must repeat the name of an earlier image."""
MAX_SUBJECTS_PER_CLASS = 2
"""Names that hardly divide the classes any further stand for these classes."""
_SUBJECT = re.compile(
    r"(?<![a-z])(patient|subject|participant|person|case|slide|video|sub|subj|pat|pt)"
    r"[-_ ]?(id)?[-_ ]?[a-z]?[0-9]+",
    re.IGNORECASE,
)
_OTHER_NUMBER = re.compile(r"(?<![0-9])(n[0-9]{8}|(19|20)[0-9]{2}([-_]?[01][0-9]|(?![0-9])))")
"""Matches a class of WordNet, a year or a date."""


def ask_for_subjects(data: Shards, n_classes: int) -> str:
    """Return the request for `dataset.identity`, or no text if nothing suggests subjects."""
    if data.identity is not None:
        return ""
    keys, labels, selections = [], [], []
    for index, positions, own in data.sample_labels(MAX_INSPECTED_SHARDS, np.random.default_rng(0)):
        selections.append((index, positions[:MAX_INSPECTED_IMAGES]))
        keys += index.keys.take(positions[:MAX_INSPECTED_IMAGES]).to_pylist()
        labels += own[:MAX_INSPECTED_IMAGES].tolist()
    found = next(chain(_read_words(keys, labels, n_classes), _read_numbers(keys, labels)), None)
    if found is None or read_identities(data, selections).values:
        return ""
    setting, subjects = found
    example, count = Counter(filter(None, subjects)).most_common(1)[0]
    return (
        f"The paths seem to name subjects, such as patients: {count} images share {example}. Their "
        f'intervals would be too narrow. Add "dataset.identity={setting}" to the settings, or '
        f"dataset.identity={NO_IDENTITY} if the images are independent."
    )


def _read_words(
    keys: Sequence[str], labels: Sequence[int], n_classes: int
) -> Iterator[tuple[str, list[str]]]:
    """Yield the settings that read a word such as `patient` with a number, and their subjects."""
    words = Counter(x[1] for key in keys if (x := _SUBJECT.search(key.rpartition("/")[2])))
    patterns = [f"{word}[-_.a-zA-Z]*[0-9]+" for word, _ in words.most_common(1)]
    for setting in (*patterns, "-1", "-2", "-3"):
        subjects = list(map(build_path_reader(setting), keys))
        names = {name for name in subjects if _SUBJECT.match(name)}
        n_named = sum(name in names for name in subjects)
        n_pairs = len(set(zip(subjects, labels, strict=True)))
        are_classes = len(names) == n_pairs == len(set(labels)) == n_classes
        if 1 < len(names) < n_named and not are_classes:
            yield setting, [name if name in names else "" for name in subjects]


def _read_numbers(keys: Sequence[str], labels: Sequence[int]) -> Iterator[tuple[str, list[str]]]:
    """Yield the settings that read a repeated ID from the start of the file names."""
    for setting in list_path_settings(keys):
        if setting.startswith("-"):  # Numbered folders are more often classes, days or shards.
            continue
        subjects = list(map(build_path_reader(setting), keys))
        names = {x for x in set(subjects) if re.search("[0-9]", x) and not _OTHER_NUMBER.search(x)}
        n_named = sum(name in names for name in subjects)
        is_enough = len(names) >= max(MIN_SUBJECTS, MAX_SUBJECTS_PER_CLASS * len(set(labels)))
        # Numbers often restart in each folder, so only a repetition within a folder counts.
        places = {(key.rpartition("/")[0], name) for key, name in zip(keys, subjects, strict=True)}
        is_repeated = len(keys) - len(places) >= MIN_REPEATED_SHARE * len(keys)
        if is_enough and is_repeated and n_named >= MIN_NAMED_SHARE * len(keys):
            yield setting, subjects
