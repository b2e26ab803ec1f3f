"""Compute tiny runs, and read their files without the library."""

from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
from PIL import Image

from tests.support.commands import run_job_inline

N_IMAGES = 6
OURS = "methods=[mine.py:ours]"
BOTH = "methods=[mine.py:ours,random_0]"
METHOD = """
def ours(model, images, targets):
    with open("channel.txt") as file:
        return images[:, int(file.read())]
"""
DEFAULTS = ("model=timm", "model.name=test_resnet", "model.weights=random", "players=patch2")


def save_image(path: str, seed: int) -> None:
    pixels = np.random.default_rng(seed).integers(0, 256, (4, 4, 3), np.uint8)
    Image.fromarray(pixels).resize((32, 32)).save(path)


def run(out: str, *arguments: str, data: str = "photos") -> None:
    words = {x.partition("=")[0]: x for x in (*DEFAULTS, "methods=[random_0]", *arguments)}
    assert run_job_inline("run", data, f"out={out}", *words.values()) == 0


def run_slices(*arguments: str) -> None:
    for number in range(2):
        run(f"part-{number}", f"dataset.slice={number}/2", *arguments)


def edit_method() -> None:
    Path("mine.py").write_text(METHOD.replace("return ", "return -"))


def read_rows(out: str) -> list[tuple]:
    """Return all stored rows in a fixed order, including any duplicates."""
    columns = ["key", "fingerprint", "objective", "status", "model", "content", "order", "value"]
    files = Path(out, "results").glob("*.parquet")
    return sorted(
        tuple(row.values()) for x in files for row in pq.read_table(x, columns=columns).to_pylist()
    )


def list_files(pattern: str) -> dict[Path, int]:
    return {path: path.stat().st_mtime_ns for path in Path().glob(pattern)}


def assert_nothing_to_compute(out: str, *arguments: str, data: str = "photos") -> None:
    before = list_files(f"{out}/results/*")
    run(out, *arguments, data=data)
    assert list_files(f"{out}/results/*") == before
