"""Take many JPEG images in tars through `run`, with an almost free network.

    python -m benchmarks.large_run /data/imagenet-val --images 5000 50000 --pixels 28 --kill
    python -m benchmarks.large_run /data/imagenet-val --images 200 2000 --baseline ../a-checkout
    python -m benchmarks.large_run /data/imagenet-val --pixels 28 --table --baseline ../a-checkout

The images are random crops of the photographs, with 160 x 160 pixels. The network has two
convolutions with random weights, and a small input. The time is therefore mostly the host's:
decoding, searches, Ray, Parquet, the report and W&B. With `--kill`, all processes of the largest
run are killed halfway, and the command is repeated. The rows are counted with DuckDB, and the
report is opened in Chromium, which needs the extras `query` and `browser`.

`--table` takes nine methods and six metrics instead, and times all that is not their computation.
It computes 500 images and repeats their rows, so each size must be a multiple of 500, from 4,000.
"""

import argparse
import io
import os
import shutil
import time
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow.parquet as pq
import torch
import webdataset
from PIL import Image
from torch import nn

from benchmarks.scale import large_table
from benchmarks.support.commands import Results, measure_command

ROOT = Path(__file__).resolve().parents[2]
IMAGES_PER_TAR = 1000
ROWS_PER_IMAGE = 6
CROP_SIDE = 160


def build_network(pixels: int) -> nn.Module:
    """Build a tiny classifier of ten classes with seeded random weights."""
    network = nn.Sequential(
        *(nn.Conv2d(3, 16, 4, stride=pixels // 7), nn.ReLU(), nn.Conv2d(16, 16, 2), nn.ReLU()),
        *(nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(16, 10)),
    )
    generator = torch.Generator().manual_seed(0)
    for parameter in network.parameters():
        nn.init.normal_(parameter, std=0.35, generator=generator)
    return network


def list_model_settings(pixels: int) -> list[str]:
    """Return the arguments with which a command loads the tiny classifier."""
    return [
        *(large_table.PLUGINS, "model=module", "model.name=benchmarks.large_run.build_network"),
        f"model.kwargs.pixels={pixels}",
        f"model.preprocessing.input_size=[3,{pixels},{pixels}]",
        "model.preprocessing.mean=[0.485,0.456,0.406]",
        "model.preprocessing.std=[0.229,0.224,0.225]",
        "model.preprocessing={crop_pct:1.0,crop_mode:squash,interpolation:bilinear}",
        "model.output=softmax",
    ]


def write_checkpoint(path: Path, pixels: int) -> None:
    """Save the tiny classifier with each weight changed by about 1%."""
    generator = torch.Generator().manual_seed(1)
    weights = build_network(pixels).state_dict()
    for weight in weights.values():
        weight *= 1 + 0.01 * torch.randn(weight.shape, generator=generator)
    torch.save(weights, path)


def write_crops(photographs: Path, folder: Path, n_images: int) -> None:
    """Write the missing tars of different crops."""
    folder.mkdir(parents=True, exist_ok=True)
    tars = sorted(map(str, photographs.glob("*.tar")))
    samples = webdataset.WebDataset(tars, shardshuffle=False).slice(IMAGES_PER_TAR).decode("pil")
    images = [image.resize((256, 256)) for (image,) in samples.to_tuple("jpg;jpeg")]
    for first in range(0, n_images, IMAGES_PER_TAR):
        if (path := folder / f"crops-{first // IMAGES_PER_TAR:06}.tar").exists():
            continue
        rng = np.random.default_rng(first)
        with webdataset.TarWriter(str(path.with_suffix(".tmp"))) as writer:
            for index in range(first, first + IMAGES_PER_TAR):
                box = (*rng.uniform(0, 64, 2), *rng.uniform(192, 256, 2))
                crop = images[index % len(images)].resize((CROP_SIDE,) * 2, Image.BILINEAR, box)
                crop.save(jpeg := io.BytesIO(), "JPEG")
                writer.write({"__key__": f"{index:07}", "jpg": jpeg.getvalue()})
        path.with_suffix(".tmp").rename(path)


def measure_run(
    checkout: Path, data: Path, n_images: int, pixels: int, run: Path, kill: bool
) -> dict[str, Any]:
    """Run the command in a new directory, and return its costs and the checks of its results."""
    import duckdb

    shutil.rmtree(run, ignore_errors=True)
    command = ["pixel_quorum.jobs.run", str(data), f"dataset.limit={n_images}", f"out={run}"]
    command += ["methods=[moxi_fast,gradcam,random_0]", "metrics=[regions]"]
    command += list_model_settings(pixels)

    def is_halfway() -> bool:
        n_rows = sum(pq.read_metadata(part).num_rows for part in run.glob("results/**/*.parquet"))
        return 2 * n_rows >= ROWS_PER_IMAGE * n_images

    variables = {"PYTHONPATH": f"{checkout}{os.pathsep}{ROOT}"}
    attempts = [
        measure_command(
            checkout, command, Path(f"{run}-{index}.log"), variables=variables, kill_when=kill_when
        )
        for index, kill_when in enumerate([is_halfway, None] if kill else [None])
    ]
    rows = duckdb.read_parquet(f"{run}/results/**/*.parquet")
    counts = "count(*), count(DISTINCT (key, method, objective)), count_if(status = 'failed')"
    return {
        "wall_s": round(sum(attempt["wall_s"]["end"] for attempt in attempts)),
        "cpu_s": round(sum(attempt["cpu_s"]["end"] for attempt in attempts), 1),
        "peak_gb": round(max(attempt["peak_gb"] for attempt in attempts), 2),
        "rows (all, different, failed)": rows.aggregate(counts).fetchall()[0],
        "offline W&B runs": len(list(run.rglob("*.wandb"))),
        "report_opens_s": round(time_report(run / "report" / "index.html"), 2),
    }


def time_report(page_path: Path) -> float:
    """Return the seconds until a browser has loaded the report and shows its first chart."""
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        page = browser.new_page()
        started_at = time.monotonic()
        page.goto(page_path.as_uri())
        page.wait_for_selector(".uplot canvas")
        return time.monotonic() - started_at


def measure_tables(out: Path, options: argparse.Namespace) -> None:
    """Print the costs of `large_table` for each size. Both checkouts get the same rows."""
    folder = out / f"table-{options.pixels}px"
    write_crops(options.data, out / "crops", large_table.COMPUTED_IMAGES)
    large_table.write_tars(out / "crops", folder / "tars", max(options.images))
    write_checkpoint(folder / large_table.CHECKPOINT, options.pixels)
    results = Results(folder / "benchmark.json")
    for n_images in sorted(options.images):
        table = large_table.LargeTable(folder, n_images, list_model_settings(options.pixels))
        steps = {"rows": table.build, "Arrow's means": table.measure_arrow}
        if options.baseline:
            steps["baseline's aggregation"] = partial(
                table.measure_aggregation, options.baseline.resolve()
            )
        steps |= {
            "aggregation": table.measure_aggregation,
            "repeat": table.measure_repeat,
            "join": table.measure_join,
            "promotion": table.measure_promotion,
            "night": table.measure_night,
            "edit": table.measure_edit,
        }
        for step, measure in steps.items():
            print(
                name := f"{n_images} images, {step}",
                results.compute_once(name, measure),
                flush=True,
            )


def main() -> None:
    """Print the costs of each run, and the CPU time of a further image."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", type=Path, help="A directory of tars with photographs.")
    parser.add_argument("--images", type=int, nargs=2, default=[5000, 50_000], help="Two sizes.")
    parser.add_argument("--pixels", type=int, default=56, help="The side of the network's input.")
    parser.add_argument("--kill", action="store_true", help="Kill the larger run halfway.")
    parser.add_argument("--table", action="store_true", help="Measure a table of six metrics.")
    parser.add_argument("--baseline", type=Path, help="Another checkout to measure too.")
    parser.add_argument("--out", type=Path, default=Path("runs/large-run"))
    options = parser.parse_args()
    out, (n_few, n_many) = options.out.resolve(), sorted(options.images)
    if options.table:
        measure_tables(out, options)
        return
    write_crops(options.data, out / "crops", n_many)
    results = Results(out / "benchmark.json")
    checkouts = {"ours": ROOT} | ({"baseline": options.baseline} if options.baseline else {})
    for side, checkout in checkouts.items():
        cpu_s = []
        for n_images, kill in ((n_few, False), (n_many, options.kill)):
            name = f"{side}-{n_images}-{options.pixels}px"
            arguments = (
                checkout.resolve(),
                out / "crops",
                n_images,
                options.pixels,
                out / name,
                kill,
            )
            print(name, result := results.compute_once(name, measure_run, *arguments), flush=True)
            cpu_s.append(result["cpu_s"])
        image_ms = 1e3 * (cpu_s[1] - cpu_s[0]) / (n_many - n_few)
        print(f"{side}: each further image takes {image_ms:.1f} ms of the CPU.")


if __name__ == "__main__":
    main()
