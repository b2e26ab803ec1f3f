"""Let another tool find copies across train/ and test/: peers <tool> <folder> <output file>."""

import json
import sys
from pathlib import Path

import numpy as np
from PIL import Image


class _LazyImages:
    """Decodes each image (C, H, W) when it is asked for."""

    def __init__(self, files: list[Path]):
        self._files = files

    def __len__(self) -> int:
        return len(self._files)

    def __getitem__(self, index: int) -> np.ndarray:
        return np.asarray(Image.open(self._files[index]).convert("RGB")).transpose(2, 0, 1)


def group_with_cleanvision(files: list[Path]) -> list[list[Path]]:
    """Run only the two checks for duplicates, with their defaults."""
    from cleanvision import Imagelab

    lab, checks = Imagelab(filepaths=list(map(str, files))), ("exact_duplicates", "near_duplicates")
    lab.find_issues({check: {} for check in checks}, n_jobs=1)
    return [list(map(Path, group)) for check in checks for group in lab.info[check]["sets"]]


def group_with_dataeval(files: list[Path]) -> list[list[Path]]:
    """Use the hashes that ignore quarter turns and mirroring, which its manual advises for them."""
    from dataeval.flags import ImageStats
    from dataeval.quality import Duplicates

    groups = Duplicates(flags=ImageStats.HASH_DUPLICATES_D4).evaluate(_LazyImages(files)).data()
    return [[files[index] for index in group] for group in groups["item_indices"].to_list()]


PEERS = {"cleanvision": group_with_cleanvision, "dataeval": group_with_dataeval}


def main() -> None:
    """Write a training image for each test image that has one in its group."""
    tool, folder, output = sys.argv[1:]
    pairs = {
        image.stem: other.stem
        for group in PEERS[tool](sorted(Path(folder).glob("*/*/*")))
        for image in group
        for other in group
        if (image.parts[-3], other.parts[-3]) == ("test", "train")
    }
    Path(output).write_text(json.dumps(pairs), encoding="utf-8")


if __name__ == "__main__":
    main()
