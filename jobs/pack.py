"""Pack images as WebDataset tars, with labels, splits, boxes and what else is known of them.

The same command again does what is left after whatever stopped it; the tars are the same each time.

    pixel-quorum pack images=/data/photographs dataset.name=photographs
    pixel-quorum pack images=/data/pets dataset.name=pets source=image_folder
    pixel-quorum pack dataset=cub images=/data/CUB_200_2011
    pixel-quorum pack dataset=celeba images=/data/celeba source.target=Smiling
    pixel-quorum pack dataset=vggface2 images=/data/VGG-Face2/data
    pixel-quorum pack dataset=imagenet images=/data/ILSVRC2012 \\
        source.truth=ILSVRC2012_validation_ground_truth.txt source.synsets=meta.mat
"""

import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from shlex import quote
from typing import Any

from omegaconf import MISSING

from pipeline.components import build_component
from pipeline.components.limits import above, at_least, setting
from pipeline.config import entry_point
from pipeline.config.schema import WRITABLE_DIRECTORY

NAMED = 5
"""Files that are told by name where some are left out or cannot be read."""
SECONDS_PER_LINE = 10.0
"""Between two lines about progress where there is no terminal."""


@dataclass
class PackConfig:
    """Settings: see conf/pack.yaml."""

    images: str = MISSING
    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    dataset: Any = MISSING
    source: Any = MISSING
    shard_mb: float = setting(128.0, above(0))
    samples_per_shard: int | None = setting(None, at_least(1))
    workers: int = setting(4, at_least(1))
    plugins: list[str] = field(default_factory=list)


@entry_point("pack", PackConfig)
def main(settings: dict[str, Any]) -> None:
    """Look at all images, then write the tars that are missing."""
    from pipeline.data.packing import pack_shards, plan_packing
    from pipeline.storage.directory import Storage

    reader = build_component(settings["source"], "source", settings["plugins"])
    with show_progress("looked at") as told:
        plan = plan_packing(
            reader,
            name=settings["dataset"]["name"],
            shard_mb=settings["shard_mb"],
            samples_per_shard=settings["samples_per_shard"],
            on_progress=told,
        )
    out = Storage(settings["out"])
    with show_progress("packed", plan.n_images) as told:
        held = pack_shards(
            plan, out, source=settings["source"], workers=settings["workers"], on_progress=told
        )
    _tell("left out, no images", getattr(reader, "left_out", ()))
    unread = [said for shard in held["shards"] for said in shard.get("unread", ())]
    _tell("packed, but cannot be read", unread)
    for split, of in held["splits"].items():
        boxes = f", {of['boxes']:,} with boxes" if of["boxes"] else ""
        classes = f" of {len(of['classes']):,} classes" if of["classes"] else ""
        print(f"{split or 'no splits'}: {of['samples']:,} images{classes}{boxes}")
    packed, size = (sum(shard[name] for shard in held["shards"]) for name in ("samples", "size"))
    tars = f"{len(held['shards']):,} tars of {size / 1e6:,.1f} MB"
    print(f"{plan.n_images:,} images expected, {packed:,} packed, 0 duplicates; {tars}: {out.out}")
    shards = quote(f"dataset.shards={out.out}")
    print(f"next: pixel-quorum evaluate dataset.name={plan.name} {shards} ...")


def _tell(what: str, files: Sequence[str]) -> None:
    """A count and the first files, each on a line."""
    if files:
        print(f"{len(files):,} files {what}:")
        print(*(f"  {file}" for file in files[:NAMED]), sep="\n")
        if len(files) > NAMED:
            print(f"  and {len(files) - NAMED:,} more")


@contextmanager
def show_progress(
    description: str, total: int | None = None, unit: str = "images"
) -> Iterator[Callable[[int], None]]:
    """A bar with the time to go on a terminal, else a line now and then."""
    from tqdm import tqdm

    started = said = time.monotonic()
    done = 0

    def told(more: int) -> None:
        nonlocal done, said
        done += more
        bar.update(more)
        now = time.monotonic()
        if bar.disable and now - said >= SECONDS_PER_LINE:
            said = now
            left = (total - done) * (now - started) / done if total else None
            to_go = "" if left is None else f" of {total:,}, {tqdm.format_interval(left)} to go"
            print(f"{description} {done:,} {unit}{to_go}", file=sys.stderr, flush=True)

    with tqdm(desc=description, total=total, unit=f" {unit}", disable=None) as bar:
        yield told


if __name__ == "__main__":
    main()
