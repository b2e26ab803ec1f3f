"""Measure the search for copies of training images, beside two peers and a plain loop.

    pip install cleanvision dataeval
    python -m benchmarks.real_data.copies clones/ work/ --sets bones

All tools get the published splits under meaningless file names. A test image is a known copy if a
training image has the same name before `.rf.`. Copies under other names count as further matches,
so each tool gets a sheet of random pairs and one of random further pairs, to be viewed.
"""

import argparse
import json
import random
import shutil
from pathlib import Path
from typing import Any

from PIL import Image, ImageOps

from benchmarks.support.commands import Results, measure_command

from .audits import ROOT, build_command, build_parser, prepare_model
from .peers import PEERS
from .sets import PUBLISHED_SPLITS, SETS

TOOLS = ("ours", "ours-tenth", "loop", *PEERS)
"""`ours-tenth` searches only a tenth of the training images, and `loop` is a plain ResNet-18."""
LEAKS_FIRST = ("findings.enabled=false", "evidence.enabled=true", "evidence.controls=0")
"""With these settings, an audit searches for leaks and then goes straight to the evidence."""
END_OF_SEARCH = "patches per image for a sufficient subset"
N_SHEET_PAIRS, SHEET_COLUMNS, SHEET_SIDE = 50, 5, 150


def hide_names(options: argparse.Namespace, name: str, folder: Path, step: int) -> dict[str, Path]:
    """Link the test images and every `step`-th training image, and return the files by number."""
    files: dict[str, Path] = {}
    for split in ("test", "train"):
        classes = PUBLISHED_SPLITS[name](SETS[name].locate(options.sources) / split)
        for label, members in classes.items():
            (folder / split / label).mkdir(parents=True, exist_ok=True)
            for file in members[:: step if split == "train" else 1]:
                link = folder / split / label / f"{len(files)}{file.suffix}"
                if not link.is_symlink():
                    link.symlink_to(file)
                files[link.stem] = link
    return files


def measure_tool(tool: str, folder: Path, weights: Path, out: Path) -> dict[str, Any]:
    """Time a whole command, and return its pairs as the numbers of a test and a training image."""
    log = out.with_suffix(".log")
    if tool == "loop":
        return measure_command(ROOT, ["benchmarks.plain_loop", str(folder), "resnet18"], log)
    if tool in PEERS:
        cost = measure_command(
            ROOT, ["benchmarks.real_data.peers", tool, str(folder), str(out)], log
        )
        return cost | {"pairs": json.loads(out.read_bytes())}
    shutil.rmtree(out, ignore_errors=True)
    command = build_command(
        folder, weights, out, *LEAKS_FIRST, "engine.ranking=fp32", "label_check=skip"
    )
    cost = measure_command(ROOT, command, log, until=END_OF_SEARCH)
    copies = json.loads((out / "findings" / "setup.json").read_bytes())["leaks"]["copies"]
    return cost | {"pairs": {Path(copy[1]).name: Path(copy[3]).name for copy in copies}}


def list_known_copies(files: dict[str, Path]) -> set[str]:
    """Return the test images that Roboflow has exported from the file of a training image."""
    sources = {"train": {}, "test": {}}
    for number, link in files.items():
        source, mark, _ = link.resolve().name.partition(".rf.")
        if mark:
            sources[link.parts[-3]][number] = source
    in_training = set(sources["train"].values())
    return {number for number, source in sources["test"].items() if source in in_training}


def draw_sheet(pairs: dict[str, str], files: dict[str, Path], path: Path) -> None:
    """Save random pairs side by side."""
    chosen = random.Random(0).sample(sorted(pairs.items()), min(N_SHEET_PAIRS, len(pairs)))
    width, height = 2 * SHEET_SIDE + 12, SHEET_SIDE + 4
    sheet = Image.new(
        "RGB", (SHEET_COLUMNS * width, (1 + len(chosen[1:]) // SHEET_COLUMNS) * height), "navy"
    )
    for index, pair in enumerate(chosen):
        row, column = divmod(index, SHEET_COLUMNS)
        for side, number in enumerate(pair):
            tile = ImageOps.pad(Image.open(files[number]).convert("RGB"), (SHEET_SIDE, SHEET_SIDE))
            sheet.paste(tile, (column * width + side * SHEET_SIDE, row * height))
    sheet.save(path)


def main() -> None:
    """Print a row for each data set and tool."""
    parser = build_parser(__doc__)
    parser.add_argument(
        "--sets", nargs="+", choices=PUBLISHED_SPLITS, default=list(PUBLISHED_SPLITS)
    )
    parser.add_argument("--tools", nargs="+", choices=TOOLS, default=TOOLS)
    options = parser.parse_args()
    print(
        "| data | tool | known copies found | further matches | s | CPU s | GB |\n"
        + "|---" * 7
        + "|"
    )
    for name in options.sets:
        weights, work = prepare_model(options, name, 0), options.work / name / "copies"
        for tool in options.tools:
            step = 10 if tool == "ours-tenth" else 1
            folder = work / f"images{step}"
            files = hide_names(options, name, folder, step)
            result = Results(work / "benchmark.json").compute_once(
                tool, measure_tool, tool, folder, weights, work / tool
            )
            known, pairs = list_known_copies(files), result.get("pairs", {})
            further = {image: other for image, other in pairs.items() if image not in known}
            draw_sheet(pairs, files, work / f"{tool}.png")
            draw_sheet(further, files, work / f"{tool}-further.png")
            print(
                f"| {name} | {tool} | {len(pairs) - len(further)} of {len(known)} | "
                f"{len(further)} | "
                f"{result['wall_s']['end']:.0f} | {result['cpu_s']['end']:.0f} | "
                f"{result['peak_gb']:.1f} |",
                flush=True,
            )


if __name__ == "__main__":
    main()
