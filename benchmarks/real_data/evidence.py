"""Compare the evidence of fine-tuned models under the flat fills and under donors.

    python -m benchmarks.real_data.evidence clones/ work/ --seed 2

The audit's own trial chooses a fill on reserved images. Each fill then searches other images, the
same number of each class, for the prediction and for a wrong class. Finished results are kept in
`<data set>/evidence.json`.

The test under an unused fill is harder for donors, because other donors differ more than `mean`
differs from `zero`. For comparison, the released ResNet-50 has evidence for all of 20 images of
Imagenette, with a median of 5 patches. Twelve of these sets hold under blur
(`masking@second_masking=blur engine.ranking=fp32`), and none of 8 wrong classes has evidence.

Unlike the donors of an audit, those of the manual's table came from a class-balanced sample of 64
images.
"""

import argparse
import json
import time
from collections import defaultdict
from pathlib import Path
from statistics import fmean, median
from typing import Any

import numpy as np
import torch

from benchmarks.support.commands import Results, measure_command
from pixel_quorum.audits.evidence.fill_results import CHOICES_FILE
from pixel_quorum.data import SampleRef
from pixel_quorum.data.key_lists import format_key_list
from pixel_quorum.inference.engine import Engine
from pixel_quorum.jobs import audit
from pixel_quorum.studies.base.registry import build_work

from .audits import ROOT, build_parser, prepare_model
from .training import MODEL_SETTINGS

RESERVED_PER_CLASS = 16
"""These images of each class served to choose the settings, and supply the audit's trial."""
FILLS = ("zero", "donors", "donors masking.count=1")
"""The values of `masking` in the order of the trial. The last is measured only if it is chosen."""


def list_arguments(weights: Path) -> list[str]:
    """Return the arguments that name a model and the images beside it."""
    return [f"dataset={weights.parent / 'audit'}", *MODEL_SETTINGS, f"model.weights={weights}"]


def build_search(weights: Path, fill: str) -> Any:
    """Return the search for evidence and for a wrong class, which leaves out the removal sets."""
    arguments = [*list_arguments(weights), *f"masking={fill}".split(), "evidence.controls=1"]
    return build_work("fill_trial", audit.main.settings(arguments))


def divide_images(work: Any, n_images: int) -> tuple[list[SampleRef], list[SampleRef]]:
    """Return the reserved images and the measured images."""
    refs = sorted(work.data.index(), key=lambda ref: ref.key)
    classes = defaultdict(list)
    for index in np.random.default_rng(0).permutation(len(refs)):
        classes[refs[index].key.partition("/")[0]].append(refs[index])
    end = RESERVED_PER_CLASS + n_images // len(classes)
    return (
        [ref for members in classes.values() for ref in members[:RESERVED_PER_CLASS]],
        [ref for members in classes.values() for ref in members[RESERVED_PER_CLASS:end]],
    )


def run_trial(weights: Path) -> dict[str, Any]:
    """Run an audit of the reserved images until it has chosen its fill, and return that choice."""
    out = weights.with_name(f"trial-{weights.stem}")
    reserved, _ = divide_images(build_search(weights, FILLS[0]), 0)
    keys = out.with_suffix(".txt")
    keys.write_text(format_key_list([(ref.shard, ref.key) for ref in reserved]), encoding="utf-8")
    arguments = [*list_arguments(weights), f"dataset.keys={keys}", "findings.enabled=false"]
    command = [
        "pixel_quorum.jobs.audit",
        *arguments,
        f"out={out}",
        "cluster.actors=1",
        "cluster.threads=1",
    ]
    measure_command(ROOT, command, out.with_suffix(".log"), until="Searching 49 patches")
    (choice,) = json.loads((out / CHOICES_FILE).read_bytes()).values()
    return choice


def search_images(weights: Path, fill: str, n_images: int) -> dict[str, Any]:
    """Return the main columns of the measured images, and the CPU seconds of one image."""
    work = build_search(weights, fill)
    _, refs = divide_images(work, n_images)
    started_at = time.process_time()
    images = (work.prepare_image(ref, work.expected_rows, {}) for ref in refs)
    tasks = (work.compute_rows(image, work.expected_rows, {}) for image in images)
    rows = [row for (row,) in Engine(work.model).run(tasks, in_flight=8)]
    if errors := [row["error"] for row in rows if row["status"] != "ok"]:
        raise RuntimeError(errors[0])
    columns = ("key", "prediction", "evidence", "second_holds", "wrong_class_found", "evaluations")
    return {
        "rows": [{column: row.get(column) for column in columns} for row in rows],
        "cpu_s": (time.process_time() - started_at) / len(rows),
    }


def format_cells(result: dict[str, Any]) -> str:
    """Return the counts, the size of the evidence and the cost, as cells of a Markdown table."""
    rows = result["rows"]

    def format_flags(column: str) -> str:
        flags = [row[column] for row in rows if row[column] is not None]
        return f"{sum(flags)} of {len(flags)}"

    sizes = [len(row["evidence"]) for row in rows if row["evidence"]]
    return (
        f"{len(sizes)} of {len(rows)} | {format_flags('wrong_class_found')} | "
        f"{format_flags('second_holds')} | {median(sizes or [0]):g} | "
        f"{fmean(row['evaluations'] for row in rows):.0f} | {result['cpu_s']:.1f}"
    )


def print_rows(options: argparse.Namespace, name: str) -> None:
    """Measure one data set, and print a row for each fill."""
    weights = prepare_model(options, name, options.seed)
    results = Results(weights.with_name("evidence.json"))
    choice = results.compute_once(f"{options.seed} trial", run_trial, weights)
    for index, fill in enumerate(FILLS[: max(2, choice["chosen"] + 1)]):
        key = f"{options.seed} {fill} {options.images}"
        result = results.compute_once(key, search_images, weights, fill, options.images)
        mark = " (chosen)" if index == choice["chosen"] else ""
        print(f"| {name} | {fill}{mark} | {format_cells(result)} |", flush=True)


def main() -> None:
    """Print a row for each data set and fill."""
    parser = build_parser(__doc__)
    parser.add_argument("--sets", nargs="+", default=["covid", "leaves", "actions"])
    parser.add_argument("--seed", type=int, default=2, help="The seed of the models.")
    parser.add_argument("--images", type=int, default=60)
    options = parser.parse_args()
    torch.set_num_threads(1)
    print("| data | fill | evidence | wrong class | holds | median patches | passes | CPU s |")
    print("|---|---|---|---|---|---|---|---|")
    for name in options.sets:
        print_rows(options, name)


if __name__ == "__main__":
    main()
