"""From photographs to an answer: which patches carry the model's decision, and who finds them.

Looks at a few photographs, then compares a search, Grad-CAM and a random order on all of them and
writes a report. Where that takes long, a first report comes sooner, and Ctrl-C leaves one of what
is done; the same command again goes on. Photographs are a folder, a pattern, a list of files or
tars; a model is one of timm, torchvision or the Hugging Face hub, or a checkpoint.

    pixel-quorum run photos/ model=resnet50
    pixel-quorum run photos/ model=google/vit-base-patch16-224 dataset.limit=100
    pixel-quorum run photos/ model=resnet18 model.weights=mine.pth players.grid=14
    pixel-quorum run photos/ model=resnet50 'methods=[moxi_fast,rise,layercam]' tracking=online
"""

import itertools
import os
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from jobs import aggregate, evaluate
from pipeline import config
from pipeline.config import entry_point
from pipeline.errors import RunError, UsageError

if TYPE_CHECKING:
    from pipeline.data.shards import Shards
    from pipeline.run.worklist import Worklist

FIRST = 8
"""Photographs that mistakes are looked for in, and those of a first report."""
PREVIEW_THRESHOLD_S = 120.0
"""Who waits no longer than that gets one report."""
LARGE = 200_000_000
"""Weights from which on that would take too long here, where no GPU helps."""


@entry_point("run", evaluate.EvaluateConfig, positional_setting="dataset")
def main(settings: dict[str, Any]) -> None:
    """Compute what is missing, write the report, say what was found."""
    from pipeline.data import build_dataset
    from pipeline.evaluation.rows import CURVES
    from pipeline.run.session import Preview
    from pipeline.storage import RunDir

    check_run_directory(settings)
    data = build_dataset(settings)
    # a mistake is told before a model is loaded
    images = sum(len(places) for _, places in itertools.islice(data.select_samples(), 1))
    print("looking at a few photographs ...", flush=True)
    run = RunDir(settings["out"], CURVES)
    some = None if run.list_parts() else build_preview_settings(settings, images)
    here = settings["cluster"]["address"] is None
    look = RunAnnouncer(data, here=here, images=images if some else None)

    def so_far() -> None:
        if look.seconds > PREVIEW_THRESHOLD_S:
            quiet = {**settings["tracking"], "mode": "disabled"}
            write_report(settings | {"tracking": quiet}, "so far: ")

    try:
        outcome = evaluate.compute_missing_rows(
            "curves", settings, look, Preview(some, images, so_far) if some else None
        )
    except RunError:
        if run.list_parts():
            write_report(settings, "so far: ")
        raise
    if outcome.failure is not None:
        raise outcome.failure
    if outcome.failure_summary:
        print(f"{outcome.failure_summary}; {evaluate.RETRY_HINT}")
    write_report(settings)


def write_report(settings: Mapping[str, Any], begin: str = "") -> None:
    """Write the report of what is there, and say what it says."""
    chosen = aggregate.main.settings([f"out={settings['out']}"])
    shared = {name: settings[name] for name in ("out", "tracking", "plugins")}
    told, place, found = aggregate.aggregate_and_report(chosen | shared)
    print(f"{begin}{found[0].texts.get('answer') or told}\nreport: {place}", flush=True)


def build_preview_settings(settings: Mapping[str, Any], images: int) -> dict[str, Any] | None:
    """Settings for some FIRST of so many images, from all over their folder; None where all are
    few, or the choice is somebody's own."""
    data = settings["dataset"]
    own = data.get("slice") or data.get("seed") is not None or settings["until"]["method"]
    if own or "path" not in data or images < 3 * FIRST:
        return None
    return {**settings, "dataset": {**data, "slice": f"0/{images // FIRST}"}}


def check_run_directory(settings: dict[str, Any]) -> None:
    """Raise UsageError where another folder of the same name has made the run directory, whose
    photographs would be in the report as well."""
    if any(word.startswith("out=") for word in config.CURRENT_COMMAND):
        return
    from pipeline.evaluation.rows import CURVES
    from pipeline.storage import RunDir
    from pipeline.verification import read_last_accepted_settings

    out, now = settings["out"], _folders(settings)
    before = [
        place for one in read_last_accepted_settings(RunDir(out, CURVES)) for place in _folders(one)
    ]
    if before and now and not any(a.startswith(b) or b.startswith(a) for a in before for b in now):
        raise UsageError(
            f"{out} has results of {before[0]}: give out=runs/<another name> for those of "
            f"{now[0]}, or out={out} if they are the same photographs"
        )


def _folders(settings: Mapping[str, Any]) -> list[str]:
    """Where images lie that are in no tars, up to the first wildcard."""
    paths = settings["dataset"].get("path") or []
    every = [paths] if isinstance(paths, str) else paths
    return [os.path.abspath(re.split(r"[*?\[{]", path)[0]) for path in every]


@dataclass
class RunAnnouncer:
    """Says once what is about to be done, how long that takes if it is done `here`, and what looks
    like a mistake in the first photographs of `data`. `images`: all of them, where the first list
    has but some."""

    data: "Shards"
    here: bool = True
    images: int | None = None
    seconds: float = 0.0
    said: bool = False

    def __call__(self, worklist: "Worklist") -> None:
        """Of what will be computed."""
        import torch

        from pipeline.preflight import check_model_and_data, measure_seconds_per_forward
        from pipeline.run.progress import format_duration_range

        if self.said:
            return
        self.said = True
        work: Any = worklist.work
        found, data = worklist.counts, self.data
        done = found.images - found.missing_images
        some = "" if worklist.is_scanned else " or more"
        print(
            f"{data.name}: {self.images or found.images}{some} images, {work.model.name}\n"
            f"which of {work.n_players} patches carry its decision? "
            f"asked: {', '.join(work.methods)}" + (f"; {done} images are done" if done else ""),
            flush=True,
        )
        weights = sum(weight.numel() for weight in work.model.module.parameters())
        if work.answer is not None or weights > LARGE:
            return
        seen = check_model_and_data(
            work.model, data, data.index(), maskings=(), images=FIRST, quick=True
        )
        for warning in seen.warnings:
            print(f"warning: {warning}", flush=True)
        if self.here and not torch.cuda.is_available():
            # workers may be faster than this process, and other programs want the machine too
            share = found.images / (self.images or found.images)
            self.seconds = found.forwards / share * measure_seconds_per_forward(work.model)
            span = format_duration_range(0.6 * self.seconds, 1.6 * self.seconds)
            print(f"this takes some {span} here; Ctrl-C ends it with a report of what is done")


if __name__ == "__main__":
    main()
