"""Describe the public data sets, and lay out their images as class folders of links."""

import csv
import random
import zipfile
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

Classes = Mapping[str, list[Path]]
"""The image files of each class, in a fixed random order."""
Parts = Mapping[str, Classes]
"""The images that `train` a model, those to `audit`, and for some data sets a separate `test`."""


@dataclass(frozen=True, kw_only=True)
class RealSet:
    """A public data set with a known flaw.

    Attributes:
        repository: The GitHub repository that holds a copy.
        commit: The commit that was measured.
        folder: The data set's folder in the repository.
        known: What a good verdict should say.
        divide: Takes that folder, and returns its parts. Without a part `audit`, the folder is
            audited as it is published.
    """

    repository: str
    commit: str
    folder: str = ""
    known: str
    divide: Callable[[Path], Parts]

    def locate(self, sources: Path) -> Path:
        """Return the data set's folder, below a folder with clones of the repositories."""
        folder = sources / self.repository.partition("/")[2] / self.folder
        if not folder.is_dir():
            raise SystemExit(
                f"{folder} is missing. Clone https://github.com/{self.repository} into {sources}, "
                f"and check out {self.commit}."
            )
        return folder.resolve()

    def lay_out(self, sources: Path, work: Path) -> None:
        """Link the images of each part as `<work>/<part>/<class>/<file>`."""
        for part, classes in self.divide(self.locate(sources)).items():
            for name, files in classes.items():
                (work / part / name).mkdir(parents=True, exist_ok=True)
                for file in files:
                    if not (link := work / part / name / file.name).is_symlink():
                        link.symlink_to(file)


def group_files(files: Iterable[Path], read_class: Callable[[Path], str]) -> Classes:
    """Shuffle files, and sort them into classes."""
    shuffled = sorted(files)
    random.Random(0).shuffle(shuffled)
    classes: dict[str, list[Path]] = {}
    for file in shuffled:
        classes.setdefault(read_class(file), []).append(file)
    return classes


def read_folders(root: Path, *names: str) -> Classes:
    """Read the named class folders, or else all of them."""
    files = (file for name in names or ["*"] for file in root.glob(f"{name}/*.[jJpP]*[gGm]"))
    return group_files(files, lambda file: file.parent.name)


def take_images(classes: Classes, start: int, stop: int | None) -> Classes:
    """Keep the same positions of each class."""
    return {name: files[start:stop] for name, files in classes.items()}


def _take_share(classes: Classes, start: float, stop: float) -> Classes:
    """Keep the same share of each class."""
    return {
        name: files[round(start * len(files)) : round(stop * len(files))]
        for name, files in classes.items()
    }


def read_named_files(folder: Path) -> Classes:
    """Read files such as `diving_7.jpg`."""
    return group_files(folder.glob("*.jpg"), lambda file: file.name.rpartition("_")[0])


def read_roboflow(folder: Path) -> Classes:
    """Read a split whose list has a column for each class."""
    with (folder / "_classes.csv").open(encoding="utf-8") as file:
        rows = list(csv.DictReader(file, skipinitialspace=True))
    labels = {folder / row["filename"]: name for row in rows for name in row if row[name] == "1"}
    return group_files(filter(Path.exists, labels), labels.__getitem__)


def _divide_actions(root: Path) -> Parts:
    usual, unusual = read_named_files(root / "train"), read_named_files(root / "test")
    train, audit = _take_share(usual, 0, 0.6), _take_share(usual, 0.6, 0.85)
    return {"train": train, "audit": audit, "test": unusual}


def _divide_covid(root: Path) -> Parts:
    classes = read_folders(root, "Covid-19", "No_findings")
    return {"train": _take_share(classes, 0, 0.5), "audit": _take_share(classes, 0.5, 1)}


def _divide_pneumonia(root: Path) -> Parts:
    train = _take_share(read_folders(root / "train"), 0, 0.15)
    return {"train": train, "audit": read_folders(root / "test")}


def _divide_bones(root: Path) -> Parts:
    return {"train": take_images(read_roboflow(root / "train"), 0, 600)}


def _divide_leaves(root: Path) -> Parts:
    classes = read_folders(root)
    return {"train": take_images(classes, 0, 200), "audit": take_images(classes, 200, 300)}


def _divide_malaria(root: Path) -> Parts:
    return {"train": take_images(read_folders(root / "train"), 0, 400)}


def _divide_styles(root: Path) -> Parts:
    animals = ("dog", "elephant", "horse")
    photos, paintings = (read_folders(root / kind, *animals) for kind in ("photo", "art_painting"))
    audit = {name: photos[name][:99] + paintings[name][:20] for name in animals}
    return {"train": take_images(photos, 99, None), "audit": audit}


class Face(NamedTuple):
    """The person, the label and the other attributes (0 or 1) of an image of CelebA."""

    person: str
    label: str
    others: Mapping[str, str]


def read_faces(root: Path) -> dict[Path, Face]:
    """Read the faces, and their attributes from a clone of buoi/conditional-face-GAN."""
    people = dict(map(str.split, (root / "identity_CelebA.txt").read_text().splitlines()))
    files = {file.name: file for file in root.glob("Datasets/*/*/*.jpg")}
    table = zipfile.Path(root.parent / "conditional-face-GAN" / "list_attr_celeba01.csv.zip")
    with (table / "list_attr_celeba01.csv").open(encoding="utf-8") as stream:
        rows = {
            row.pop("image_id"): row for row in csv.DictReader(stream) if row["image_id"] in files
        }
    return {
        files[name]: Face(people[name], ("plain", "arched")[int(row.pop("Arched_Eyebrows"))], row)
        for name, row in rows.items()
    }


def _divide_faces(root: Path) -> Parts:
    faces = read_faces(root)
    people = sorted({face.person for face in faces.values()})
    trained = set(random.Random(0).sample(people, len(people) // 3))
    train, audit = (
        group_files(
            (file for file, face in faces.items() if (face.person in trained) == is_trained),
            lambda file: faces[file].label,
        )
        for is_trained in (True, False)
    )
    return {"train": _take_share(train, 0, 0.5), "audit": audit}


PUBLISHED_SPLITS = {
    "bones": read_roboflow,
    "pneumonia": read_folders,
    "actions": read_named_files,
}
"""The reader of the folders `train` and `test`, for the data sets that are searched for copies."""

SETS = {
    "covid": RealSet(
        repository="muhammedtalo/COVID-19",
        commit="ee3e2cff",
        folder="X-Ray Image DataSet",
        known="The classes come from different sources, and the model follows the edge.",
        divide=_divide_covid,
    ),
    "leaves": RealSet(
        repository="RidwanSiddique/TomatoLeafDiseaseIdentifier",
        commit="dfa9ea27",
        folder="training/PlantVillage",
        known="The background gives the class away.",
        divide=_divide_leaves,
    ),
    "styles": RealSet(
        repository="MachineLearning2020/Homework3-PACS",
        commit="d586a6cf",
        folder="PACS",
        known="The model has seen only photographs, and fails on paintings.",
        divide=_divide_styles,
    ),
    "actions": RealSet(
        repository="alinlab/BAR",
        commit="1364b0a7",
        known="Each of the six actions has a usual place.",
        divide=_divide_actions,
    ),
    "pneumonia": RealSet(
        repository="waliatushar/ai-pneumonia-detection",
        commit="362d6d1b",
        folder="dataset",
        known="The test split is shifted, so the threshold is wrong.",
        divide=_divide_pneumonia,
    ),
    "malaria": RealSet(
        repository="JenFaith/malaria-detection",
        commit="7072a9e0",
        folder="cell_images",
        known="The file names hold the slide, and all slides are in both splits.",
        divide=_divide_malaria,
    ),
    "bones": RealSet(
        repository="ethanhunt009/bone-cancer",
        commit="344a25b0",
        known="At least half of the test images are copies of training images.",
        divide=_divide_bones,
    ),
    "faces": RealSet(
        repository="Nikhil4902/CelebA_Dataset",
        commit="a578f90f",
        known="Arched eyebrows go with make-up, and each person has about 30 images.",
        divide=_divide_faces,
    ),
}
