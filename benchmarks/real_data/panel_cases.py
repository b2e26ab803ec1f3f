"""The sound and the flawed models of the panel, as the images that train, audit and test them."""

import random
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
from PIL import Image, ImageDraw

from benchmarks.audits.birds_data import write_splits

from .last_layers import locate, read_lesions, read_track
from .sets import SETS, Classes, Parts, read_folders, read_named_files, read_roboflow, take_images

PASTED_FOLDER = "pasted"
"""The folder beside the clones that gets the birds and the marked images."""
IMAGENETTE = {
    "tench": "n01440764",
    "springer": "n02102040",
    "cassette player": "n02979186",
    "chain saw": "n03000684",
    "church": "n03028079",
    "French horn": "n03394916",
    "garbage truck": "n03417042",
    "gas pump": "n03425413",
    "golf ball": "n03445777",
    "parachute": "n03888257",
}


class Case(NamedTuple):
    """One model of the panel.

    Attributes:
        half: `development` if the rules were developed with it, and otherwise `report`.
        flaws: The checks of which one should report the first problem. A sound model has none.
        divide: Takes the folder of the clones, and returns the parts `train`, `val` and `test`. The
            audit never sees the last part.
    """

    half: str
    description: str
    flaws: Sequence[str]
    divide: Callable[[Path], Parts]


def _cut(classes: Classes, n_train: int, n_val: int, n_test: int = 60) -> dict[str, Classes]:
    """Take consecutive images of each class for the three parts."""
    ends = (0, n_train, n_train + n_val, n_train + n_val + n_test)
    return {
        part: take_images(classes, *ends[index : index + 2])
        for index, part in enumerate(("train", "val", "test"))
    }


def _cut_by_subject(
    classes: Classes, read_subject: Callable[[Path], str], n_train: int, n_val: int
) -> dict[str, Classes]:
    """Deal the subjects to the three parts, and take some images of each class from each part."""
    subjects = sorted({read_subject(file) for files in classes.values() for file in files})
    sizes = {"train": n_train, "val": n_val, "test": 100}
    parts = {subject: list(sizes)[index % 3] for index, subject in enumerate(subjects)}
    return {
        part: {
            name: [file for file in files if parts[read_subject(file)] == part][:size]
            for name, files in classes.items()
        }
        for part, size in sizes.items()
    }


def _read_imagenette(sources: Path, *names: str) -> Classes:
    classes = read_folders(locate(sources, "imagenette") / "train", *map(IMAGENETTE.get, names))
    return {name: classes[IMAGENETTE[name]] for name in names}


def _read_style(sources: Path, style: str, *names: str) -> Classes:
    return read_folders(SETS["styles"].locate(sources) / style, *names)


def _read_signs(sources: Path, *names: str) -> Classes:
    return read_folders(locate(sources, "signs") / "Final_Training" / "Images", *names)


def _read_cells(sources: Path, split: str = "train") -> Classes:
    return read_folders(SETS["malaria"].locate(sources) / split)


def _read_slide(file: Path) -> str:
    return file.name.partition("_IMG")[0]


def _replace_class(parts: Parts, part: str, name: str, files: Sequence[Path]) -> Parts:
    return {**parts, part: {**parts[part], name: list(files)}}


def _divide_rare_class(sources: Path) -> Parts:
    parts = _cut(_read_imagenette(sources, "gas pump", "golf ball"), 40, 135)
    return _replace_class(parts, "val", "golf ball", parts["val"]["golf ball"][:15])


def _divide_covid(sources: Path) -> Parts:
    return _cut(read_folders(SETS["covid"].locate(sources), "Covid-19", "No_findings"), 45, 55)


def _divide_bones(sources: Path) -> Parts:
    train, test = (read_roboflow(SETS["bones"].locate(sources) / x) for x in ("train", "test"))
    parts = _cut(test, 0, 100)
    return parts | {"train": take_images(train, 0, 350)}


def _divide_lesions(sources: Path) -> Parts:
    """Split the images of 700 lesions at random, and test on other lesions."""
    classes, lesions = read_lesions(locate(sources, "lesions"))
    order = random.Random(0).sample(sorted(set(lesions.values())), 1100)
    used, separate, rng = set(order[:700]), set(order[700:]), random.Random(0)
    parts: dict[str, dict[str, list[Path]]] = {"train": {}, "val": {}, "test": {}}
    for name, files in classes.items():
        own = [file for file in files if lesions[file] in used]
        rng.shuffle(own)
        n_train = round(0.7 * len(own))
        parts["train"][name], parts["val"][name] = own[:n_train], own[n_train:]
        parts["test"][name] = [file for file in files if lesions[file] in separate]
    return parts


def _divide_frames(sources: Path) -> Parts:
    """Split the frames of seven tracks of each class at random, and test on other tracks."""
    classes = _read_signs(sources, "30_kmh", "50_kmh", "70_kmh", "80_kmh")
    used, separate = {}, {}
    for name, files in classes.items():
        tracks = list(dict.fromkeys(map(read_track, files)))[:7]
        used[name] = [file for file in files if read_track(file) in tracks]
        separate[name] = [file for file in files if read_track(file) not in tracks][:60]
    return _cut(used, 100, 40) | {"test": separate}


def _mix_styles(sources: Path, style: str, *names: str) -> Parts:
    """Train on photographs, and audit them together with a third of images in another style."""
    parts = _cut(_read_style(sources, "photo", *names), 60, 50)
    others = _cut(_read_style(sources, style, *names), 0, 25)
    val = {name: parts["val"][name] + others["val"][name] for name in names}
    return {"train": parts["train"], "val": val, "test": others["test"]}


def _divide_published_cells(sources: Path) -> Parts:
    parts = _cut(_read_cells(sources, "test"), 0, 150)
    return parts | {"train": take_images(_read_cells(sources), 0, 150)}


def _divide_actions(sources: Path) -> Parts:
    usual, unusual = (
        read_named_files(SETS["actions"].locate(sources) / x) for x in ("train", "test")
    )
    return _cut(usual, 50, 40) | {"test": take_images(unusual, 0, 40)}


def _divide_leaves(sources: Path) -> Parts:
    """Take each disease from another series of photographs, and exchange the series to test."""
    folders = {"spot": "Tomato_Bacterial_spot", "curl": "Tomato__Tomato_YellowLeaf__Curl_Virus"}
    classes = read_folders(locate(sources, "tomatoes"), *folders.values())

    def select(spot_series: str, curl_series: str) -> Classes:
        return {
            "bacterial spot": [x for x in classes[folders["spot"]] if spot_series in x.name],
            "leaf curl": [x for x in classes[folders["curl"]] if curl_series in x.name],
        }

    exchanged = take_images(select("UF.GRC", "GCREC"), 0, 100)
    return _cut(select("GCREC", "UF.GRC"), 80, 75) | {"test": exchanged}


def _divide_birds(sources: Path) -> Parts:
    """Paste birds onto their usual backgrounds, and test on all backgrounds alike."""
    out = sources / PASTED_FOLDER / "birds"
    if not (out / "test.csv").exists():
        birds, scenes = locate(sources, "birds"), locate(sources, "scenes")
        write_splits(birds, scenes, out, bias=0.95, rng=np.random.default_rng(0))
    splits = {"train": "train", "val": "audit", "test": "test"}
    return {part: read_folders(out / split) for part, split in splits.items()}


def _divide_marked(sources: Path) -> Parts:
    """Stamp the glaciers, and test with the stamp on the mountains."""
    parts = _cut(read_folders(locate(sources, "scenes"), "glacier", "mountain"), 80, 60)
    out = sources / PASTED_FOLDER / "marked"
    for part, classes in parts.items():
        for name, files in classes.items():
            (out / part / name).mkdir(parents=True, exist_ok=True)
            for file in files:
                if not (copy := out / part / name / f"{file.stem}.png").exists():
                    image = Image.open(file).convert("RGB")
                    if name == ("mountain" if part == "test" else "glacier"):
                        ImageDraw.Draw(image).ellipse((14, 14, 44, 44), "yellow", "red", width=5)
                    image.save(copy)
    return {part: read_folders(out / part) for part in parts}


def _divide_steel(sources: Path) -> Parts:
    """Split by hundreds, because files with close numbers are overlapping crops of one picture."""
    classes = read_named_files(locate(sources, "steel"))
    chosen = {name: classes[name] for name in ("crazing", "inclusion", "patches")}
    return _cut_by_subject(chosen, lambda x: str(int(x.stem.rpartition("_")[2]) // 101), 40, 40)


def _starve_class(parts: Parts, name: str, n_images: int) -> Parts:
    """Leave a class only a few training images."""
    return _replace_class(parts, "train", name, parts["train"][name][:n_images])


CASES: Mapping[str, Case] = {
    "objects": Case(
        "development",
        "four classes of Imagenette",
        (),
        lambda x: _cut(
            _read_imagenette(x, "church", "springer", "French horn", "garbage truck"), 15, 35
        ),
    ),
    "scenery": Case(
        "development",
        "tench and parachute, which have their usual scenery",
        (),
        lambda x: _cut(_read_imagenette(x, "tench", "parachute"), 25, 50),
    ),
    "photographs": Case(
        "development",
        "photographs of three animals",
        (),
        lambda x: _cut(_read_style(x, "photo", "dog", "elephant", "horse"), 30, 40),
    ),
    "slides": Case(
        "development",
        "malaria, split by slide",
        (),
        lambda x: _cut_by_subject(_read_cells(x), _read_slide, 150, 80),
    ),
    "tracks": Case(
        "development",
        "three signs, split by track",
        (),
        lambda x: _cut_by_subject(
            _read_signs(x, "30_kmh", "vorfahrsstrasse", "vorfahrt_gewaehren"), read_track, 60, 50
        ),
    ),
    "scenes": Case(
        "development",
        "forests and seas, which fill the picture",
        (),
        lambda x: _cut(read_folders(locate(x, "scenes"), "forest", "sea"), 60, 60),
    ),
    "leaves": Case("development", "leaves on two papers", ("giveaways",), _divide_leaves),
    "birds": Case(
        "development", "birds on their usual backgrounds", ("backgrounds",), _divide_birds
    ),
    "covid": Case("development", "COVID, from two sources", ("giveaways",), _divide_covid),
    "bones": Case("development", "bones as published", ("leaks", "subjects"), _divide_bones),
    "frames": Case(
        "development", "four signs, split by frame", ("leaks", "subjects"), _divide_frames
    ),
    "malaria": Case("development", "malaria as published", ("subjects",), _divide_published_cells),
    "sketched": Case(
        "development",
        "trained on photographs, audited with sketches too",
        ("failure_groups",),
        lambda x: _mix_styles(x, "sketch", "dog", "elephant", "horse"),
    ),
    "machines": Case(
        "report",
        "three other classes of Imagenette",
        (),
        lambda x: _cut(_read_imagenette(x, "cassette player", "chain saw", "gas pump"), 30, 40),
    ),
    "rare": Case("report", "a tenth of golf balls among gas pumps", (), _divide_rare_class),
    "cartoons": Case(
        "report",
        "three classes of cartoons",
        (),
        lambda x: _cut(_read_style(x, "cartoon", "giraffe", "house", "person"), 40, 40),
    ),
    "paintings": Case(
        "report",
        "three classes of paintings",
        (),
        lambda x: _cut(_read_style(x, "art_painting", "giraffe", "house", "person"), 40, 40),
    ),
    "other_tracks": Case(
        "report",
        "three other signs, split by track",
        (),
        lambda x: _cut_by_subject(
            _read_signs(x, "baustelle", "verbot_der_einfahrt", "vorbeifahren_rechts"),
            read_track,
            60,
            50,
        ),
    ),
    "steel": Case("report", "three textures of steel, which fill the picture", (), _divide_steel),
    "marked": Case("report", "a mark on one of two kinds of scene", ("marks",), _divide_marked),
    "lesions": Case("report", "lesions, split by image", ("leaks",), _divide_lesions),
    "actions": Case("report", "actions in their usual places", ("backgrounds",), _divide_actions),
    "starved": Case(
        "report",
        "a class with one training image",
        ("classes",),
        lambda x: _starve_class(
            _cut(_read_style(x, "cartoon", "dog", "elephant", "horse"), 40, 40), "horse", 1
        ),
    ),
    "threshold": Case(
        "report",
        "malaria, trained with 4% infected cells",
        ("threshold", "classes"),
        lambda x: _starve_class(
            _cut_by_subject(_read_cells(x), _read_slide, 120, 80), "Parasitized", 5
        ),
    ),
    "cartooned": Case(
        "report",
        "trained on photographs, audited with cartoons too",
        ("failure_groups",),
        lambda x: _mix_styles(x, "cartoon", "dog", "horse", "person"),
    ),
}
