"""Time the evidence search of `audit` with a fast copy, in fp32, and in another checkout.

    python -m benchmarks.evidence_speed photos/ --model resnet50 --release ../old

Each checkout gets a process with one thread, which computes the rows as a worker does. The cases
take turns on groups of images, so a busy machine affects all of them equally. The times cover the
evidence, the removal sets and the controls. The preparation of a fast copy is listed apart.
The other checkout needs its own `.venv`, with the same version of Python.

The search gains less from a copy than a single pass does, because fp32 shares work between similar
images, and the errors of the copy cost further passes.
"""

import argparse
import multiprocessing
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from functools import cache
from pathlib import Path
from statistics import fmean
from typing import Any

from benchmarks.support.commands import ROOT, get_python

DEFINITIONS = {"one-fill": ("evidence.share=0.5",), "default": ()}

Row = dict[str, Any]


def start_process(checkout: Path) -> ProcessPoolExecutor:
    """Start a process of one thread with the Python of a checkout."""
    context = multiprocessing.get_context("spawn")
    context.set_executable(get_python(checkout))
    process = ProcessPoolExecutor(1, context)
    process.submit(configure_process, checkout).result()
    return process


def configure_process(checkout: Path) -> None:
    """Use one thread, and verify that this process has the library of a checkout."""
    import torch

    import pixel_quorum

    torch.set_num_threads(1)
    assert Path(pixel_quorum.__file__).is_relative_to(checkout)


@cache
def prepare_work(overrides: tuple[str, ...]) -> tuple[Any, float]:
    """Return a worker's computation, and the CPU seconds of choosing and loading its fast copy."""
    from pixel_quorum.core.storage import RunDir
    from pixel_quorum.jobs import audit
    from pixel_quorum.runtime.run.ranking import settle_ranking
    from pixel_quorum.runtime.run.workers.placement import plan_actor_layout
    from pixel_quorum.studies.base.registry import build_work

    settings = audit.main.settings(list(overrides))
    work: Any = build_work("audit", settings)
    settings["masking"] = {"_target_": work.masking.component_id}
    model = work.model.with_packed_weights()
    layout = plan_actor_layout(settings["cluster"], {"CPU": 2.0})
    started_at = time.process_time()
    with tempfile.TemporaryDirectory() as out:
        choice = settle_ranking(RunDir(out, work.kind), settings, work, lambda: layout)
    if choice.message:
        print(choice.message, flush=True)
    if (requested := settings["engine"]["ranking"]) not in (None, "auto", choice.precision):
        raise RuntimeError(f"engine.ranking={requested} had no effect.")
    settings["engine"]["ranking"] = choice.precision
    work = build_work("audit", settings, model=model)
    if work.model.fast_copy:
        work.model.fast_copy.load()
    return work, time.process_time() - started_at


def search_images(overrides: tuple[str, ...], positions: range) -> list[Row]:
    """Return the rows of some images of a fixed random order, with their mean time as `cpu_s`."""
    import numpy as np

    from pixel_quorum.inference.engine import Engine

    work, preparation_s = prepare_work(overrides)
    refs = sorted(work.data.index(), key=lambda ref: ref.key)
    indices = np.random.default_rng(0).permutation(len(refs))[positions]
    images = [work.prepare_image(refs[index], work.expected_rows, {}) for index in indices]
    tasks = [work.compute_rows(image, work.expected_rows, {}) for image in images]
    engine = Engine(work.model)
    in_flight = engine.choose_images_in_flight(*work.measure_smallest_request())
    started_at = time.process_time()
    rows = [row for (row,) in engine.run(tasks, in_flight=in_flight)]
    cpu_s = (time.process_time() - started_at) / len(rows)
    if errors := [row["error"] for row in rows if row["status"] != "ok"]:
        raise RuntimeError(errors[0])
    # The class of an outcome belongs to this checkout, so the main process could not unpickle it.
    return [row | {"outcome": None, "cpu_s": cpu_s, "preparation_s": preparation_s} for row in rows]


def format_case(name: str, rows: list[Row]) -> str:
    """Return the cost of one case, and the sizes of its sets by image. 0 means that none exists."""
    rows = sorted(rows, key=lambda row: row["key"])
    lines = [
        f"{name}, ranked in {rows[0]['ranking_precision']}: "
        f"{fmean(row['cpu_s'] for row in rows):.2f} CPU s and "
        f"{fmean(row['evaluations'] for row in rows):.0f} passes per image, "
        f"after {rows[0]['preparation_s']:.0f} s of preparation"
    ]
    for column in ("evidence", "removal"):
        sizes = [len(row.get(column, ())) for row in rows]
        found = [size for size in sizes if size]
        lines.append(f"  {column}: {len(found)} found, mean size {fmean(found or [0]):.2f} {sizes}")
    return "\n".join(lines)


def main() -> None:
    """Run all cases in turns, and print their results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", type=Path, help="a folder of images or of tar shards")
    parser.add_argument("--model", default="resnet50")
    parser.add_argument("--images", type=int, default=12)
    parser.add_argument("--skip", type=int, default=100, help="the images reserved for tuning")
    parser.add_argument("--group", type=int, default=6, help="the images of one turn")
    parser.add_argument("--release", type=Path, help="another checkout, which runs with one fill")
    parser.add_argument("--rankings", nargs="+", default=["fp32", "auto"])
    parser.add_argument("--definitions", nargs="+", choices=DEFINITIONS, default=list(DEFINITIONS))
    options = parser.parse_args()
    from benchmarks.support import turns

    turns.restart_in_worker_environment()
    print(turns.describe_machine(turns.torch.device("cpu")), flush=True)
    cases = {
        f"{definition}, {ranking}": (ROOT, (*DEFINITIONS[definition], f"engine.ranking={ranking}"))
        for definition in options.definitions
        for ranking in options.rankings
    }
    if options.release:
        cases["one-fill, release"] = (options.release.resolve(), DEFINITIONS["one-fill"])
    checkouts = {checkout for checkout, _ in cases.values()}
    processes = {checkout: start_process(checkout) for checkout in checkouts}
    shared = (f"dataset={options.data.resolve()}", f"model={options.model}")
    positions = range(options.skip, options.skip + options.images)
    rows: dict[str, list[Row]] = {name: [] for name in cases}
    for turn, start in enumerate(range(0, options.images, options.group)):
        group = positions[start : start + options.group]
        for name in reversed(cases) if turn % 2 else cases:
            checkout, own = cases[name]
            rows[name] += processes[checkout].submit(search_images, shared + own, group).result()
    for process in processes.values():
        process.shutdown()
    for name in cases:
        print(format_case(name, rows[name]))


if __name__ == "__main__":
    main()
