"""Pack images into WebDataset tars, together with their labels, splits and other annotations.

If the command is interrupted, run it again to finish. It always produces the same tars.

    pixel-quorum pack images=/data/photos dataset.name=photos
    pixel-quorum pack images=pets dataset.name=pets source=image_folder dataset.boxes=boxes.csv
    pixel-quorum pack dataset=cub images=/data/CUB_200_2011
    pixel-quorum pack dataset=celeba images=/data/celeba source.target=Smiling
    pixel-quorum pack dataset=vggface2 images=/data/VGG-Face2/data
    pixel-quorum pack dataset=imagenet images=/data/ILSVRC2012 \\
        source.truth=ILSVRC2012_validation_ground_truth.txt source.synsets=meta.mat
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from shlex import quote
from typing import Any

from omegaconf import MISSING

from pixel_quorum.core.components import build_component
from pixel_quorum.core.components.limits import above, at_least, setting
from pixel_quorum.core.system.counts import format_count
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.schema import WRITABLE_DIRECTORY

MAX_LISTED_FILES = 5
"""The number of skipped or unreadable files that are printed by name."""


@dataclass(frozen=True)
class PackConfig:
    """The settings of `pack`. conf/pack.yaml describes each setting."""

    images: str = MISSING
    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    dataset: Any = MISSING
    source: Any = MISSING
    shard_mb: float = setting(128.0, above(0))
    samples_per_shard: int | None = setting(None, at_least(1))
    workers: int = setting(4, at_least(1))
    plugins: list[str] = field(default_factory=list)
    skip_missing: bool = False


@entry_point("pack", PackConfig)
def main(config: PackConfig) -> None:
    """Inspect all images, write the tars that are missing, and print a summary."""
    from pixel_quorum.core.storage import Storage
    from pixel_quorum.core.system.progress_bars import show_progress
    from pixel_quorum.data.description import describe_reader
    from pixel_quorum.data.packers.boxes.coordinates import BoxConvention
    from pixel_quorum.data.packing import pack_shards, plan_packing
    from pixel_quorum.data.packing.given_boxes import ReaderWithBoxes
    from pixel_quorum.data.summary import summarize_packing

    reader = build_component(config.source, "source", config.plugins)
    if (boxes := config.dataset.get("boxes")) and boxes != "none":
        convention = BoxConvention(
            **{name: config.dataset.get(name) for name in ("box_format", "box_units", "box_class")}
        )
        paths = [boxes] if isinstance(boxes, str) else boxes
        reader = ReaderWithBoxes(reader=reader, paths=paths, convention=convention)
    with show_progress("inspected") as on_progress:
        plan = plan_packing(
            reader,
            name=config.dataset["name"],
            shard_mb=config.shard_mb,
            samples_per_shard=config.samples_per_shard,
            skip_missing=config.skip_missing,
            on_progress=on_progress,
        )
    print(summarize_packing(plan, describe_reader(reader)), flush=True)
    _print_files("were left out because they are listed but do not exist", plan.missing_images)
    out = Storage(config.out)
    with show_progress("packed", plan.n_images) as on_progress:
        manifest = pack_shards(
            plan, out, source=config.source, workers=config.workers, on_progress=on_progress
        )
    unreadable = [message for shard in manifest["shards"] for message in shard.get("unread", ())]
    _print_files("were packed but cannot be read", unreadable)
    _print_summary(manifest, config.out)


def _print_files(predicate: str, files: Sequence[str]) -> None:
    """Print "<count> files <predicate>:" and the first few files, unless there are none."""
    if not files:
        return
    print(f"{len(files):,} files {predicate}:")
    for file in files[:MAX_LISTED_FILES]:
        print(f"  {file}")
    if len(files) > MAX_LISTED_FILES:
        print(f"  and {len(files) - MAX_LISTED_FILES:,} more")


def _print_summary(manifest: Mapping[str, Any], out: str) -> None:
    """Print the size of each split, the totals, and the command that evaluates the dataset."""
    for split, counts in manifest["splits"].items():
        classes = f" of {len(counts['classes']):,} classes" if counts["classes"] else ""
        boxes = f", {counts['boxes']:,} with boxes" if counts["boxes"] else ""
        print(f"{split or 'no splits'}: {counts['samples']:,} images{classes}{boxes}")
    shards = manifest["shards"]
    n_packed = sum(shard["samples"] for shard in shards)
    size_mb = sum(shard["size"] for shard in shards) / 1e6
    print(
        f"{manifest['samples']:,} images expected, {n_packed:,} packed; "
        f"{format_count(len(shards), 'tars')} of {size_mb:,.1f} MB: {out}"
    )
    shards_setting = quote(f"dataset.shards={out}")
    print(f"next: pixel-quorum run dataset.name={manifest['name']} {shards_setting} ...")


if __name__ == "__main__":
    main()
