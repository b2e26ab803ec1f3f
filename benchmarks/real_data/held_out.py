"""Divide the images that a model has not seen into those of a repair and those that judge it."""

import csv
import random
import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from .sets import SETS, read_faces

MAX_AUDITED, MAX_JUDGED = 1000, 2000
FACE_CORRELATE = "Heavy_Makeup"


class Picture(NamedTuple):
    """An image. `group` divides its class for the worst group, and the audit gets the `columns`."""

    path: Path
    label: str
    subject: str
    group: str = ""
    columns: Mapping[str, str] = {}


def list_pictures(folder: Path, read_subject: Callable[[str], str] = str) -> list[Picture]:
    """List class folders. `read_subject` takes the name of a file."""
    return [
        Picture(file.resolve(), file.parent.name, read_subject(file.name))
        for file in sorted(folder.glob("*/*.[jJpP]*[gG]"))
    ]


def list_unseen(name: str, sources: Path, work: Path) -> list[Picture]:
    """List the images of a data set that its models were not trained on."""
    if name == "malaria":
        folder = SETS[name].locate(sources) / "test"
        return list_pictures(folder, lambda file: file.partition("_IMG")[0])
    if name == "pneumonia":  # The names end in the number of the image, as in person12_virus_35.
        return list_pictures(work / "audit", lambda file: re.split(r"(?<=\D)_\d|-000\d\b", file)[0])
    pictures = list_pictures(work / "audit")
    if name == "styles":
        return [picture._replace(group=picture.path.parts[-3]) for picture in pictures]
    faces = read_faces(SETS[name].locate(sources))
    return [
        picture._replace(
            subject=face.person, group=face.others[FACE_CORRELATE], columns=face.others
        )
        for picture in pictures
        if (face := faces[picture.path])
    ]


def divide_subjects(pictures: Sequence[Picture], half: int) -> tuple[list[Picture], list[Picture]]:
    """Return the audited images of one half of the subjects, and the images of other subjects."""
    by_subject: dict[str, list[Picture]] = {}
    for picture in pictures:
        by_subject.setdefault(picture.subject, []).append(picture)
    subjects = list(by_subject.values())
    random.Random(0).shuffle(subjects)
    audited: list[Picture] = []
    for members in subjects[half::2]:
        if len(audited) < MAX_AUDITED:
            audited += members
    return audited, [picture for members in subjects[1 - half :: 2] for picture in members][
        :MAX_JUDGED
    ]


def write_list(pictures: Sequence[Picture], file: Path, *, with_subjects: bool) -> Path:
    """Write a list of images for an audit or a repair, and return its path."""
    records = [
        {"path": picture.path, "label": picture.label, **picture.columns}
        | ({"identity": picture.subject} if with_subjects else {})
        for picture in pictures
    ]
    file.parent.mkdir(parents=True, exist_ok=True)
    with file.open("w", newline="", encoding="utf-8") as stream:
        writer = csv.DictWriter(stream, list(records[0]))
        writer.writeheader()
        writer.writerows(records)
    return file
