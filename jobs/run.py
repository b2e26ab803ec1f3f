"""Compare attribution methods on a data set: insertion and deletion curves, AUCs and interactions.

The command checks a few images for common mistakes, and runs MoXI, Grad-CAM and a random order on
all images with Ray. It stores the rows as Parquet, prints the AUCs, writes an HTML report and logs
to W&B offline. For long runs on a folder it first writes a preview from a few images. After Ctrl-C,
the report covers the finished images, and the same command continues the run. The report covers
this command's model, settings and images, whatever else the run directory holds.

The images can be WebDataset tars, a folder, a pattern or a list of files. The model can be a name
from timm, torchvision or the Hugging Face hub, or a checkpoint.

    pixel-quorum run 'data/imagenet/*.tar' model=resnet50 dataset.limit=100
    pixel-quorum run photos/ model=vit_tiny_patch16_224 masking=token_drop
    pixel-quorum run photos/ model=resnet18 model.weights=mine.pth players.grid=14
    pixel-quorum run photos/ model=resnet50 'methods=[moxi_fast,captum.DeepLift]' tracking=online
"""

import itertools
import operator
import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import reduce
from typing import TYPE_CHECKING, Any

from pixel_quorum.core.compat.old_settings import upgrade_settings
from pixel_quorum.core.components import suggest_names
from pixel_quorum.core.components.options import read_options
from pixel_quorum.core.system.counts import format_count, format_subject
from pixel_quorum.errors import RunError, UnusableMethodError, UsageError
from pixel_quorum.runtime.config import entry_point, history
from pixel_quorum.runtime.config.composition import list_presets, load_preset

from . import aggregate, evaluate

if TYPE_CHECKING:
    from pixel_quorum.core.storage import RowScope
    from pixel_quorum.data.shards import Shards
    from pixel_quorum.models import Model
    from pixel_quorum.runtime.run.worklist import ScanCounts, Worklist

PREVIEW_IMAGES = 8
"""The approximate number of images in a preview."""
PREVIEW_THRESHOLD_S = 120.0
"""A preview report is written only if the whole run is expected to take longer than this."""
MAX_TIMED_PARAMETERS = 200_000_000
"""A larger model is not timed, because that is too slow on the driver's CPU."""
PARTIAL_REPORT_PREFIX = "so far: "
OWN_SETTINGS = ("curve_maskings", "display_names")
"""The settings that are not stored with the rows, because `evaluate` lacks them."""
TOKEN_DROP_HINT = (
    "This model is a Vision Transformer. masking=token_drop removes the hidden patches instead of "
    "filling them, as MoXI's paper does, and is faster."
)
OPTIONAL_METHOD = "gradcam"
"""The default method that does not suit every model. It is left out unless the user asks for it."""


@dataclass
class RunConfig(evaluate.EvaluateConfig):
    """The settings of `run`, which are those of `evaluate` and `OWN_SETTINGS`."""

    curve_maskings: list[str] = field(default_factory=list)
    display_names: dict[str, Any] = field(default_factory=dict)


@entry_point("run", RunConfig, positional_setting="dataset")
def main(settings: dict[str, Any]) -> None:
    """Compute the missing rows, write the report, and print its main result."""
    try:
        compute_and_report(settings)
    except UnusableMethodError as error:
        methods = {name: node for name, node in settings["methods"].items() if name != error.method}
        is_chosen = any(word.lstrip("+").startswith("methods") for word in history.CURRENT_COMMAND)
        if error.method != OPTIONAL_METHOD or is_chosen or not methods:
            raise
        print(f"warning: {OPTIONAL_METHOD} is left out. {error}", flush=True)
        compute_and_report(settings | {"methods": methods})


def compute_and_report(settings: dict[str, Any]) -> None:
    """Compute the missing rows of all methods in the settings, and report the requested rows.

    If too many rows fail, the successful rows are reported before the `RunError` is raised.
    """
    from pixel_quorum.core.storage import RunDir
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.data import build_dataset
    from pixel_quorum.runtime.run.session import Preview

    report_settings = settings
    settings = {name: value for name, value in settings.items() if name not in OWN_SETTINGS}
    curve_maskings = load_maskings(report_settings.get("curve_maskings", ()), settings)
    config = read_options(evaluate.EvaluateConfig, settings)
    check_run_directory(settings)
    data = build_dataset(settings)
    # Indexing the first shard reports a mistake in the dataset before the model is loaded. A folder
    # of images is a single shard.
    n_images = sum(len(positions) for _, positions in itertools.islice(data.select_samples(), 1))
    print("Checking a few images ...", flush=True)
    run = RunDir(config.out, CURVES)
    preview_settings = None if run.list_parts() else build_preview_settings(settings, n_images)
    announcer = RunAnnouncer(
        data,
        is_local=config.cluster.address is None,
        total_images=n_images if preview_settings else None,
    )
    scopes: list[RowScope] = []

    def write_preview_report() -> None:
        """Write a report of the preview images, without tracking, if the whole run is long."""
        if announcer.estimated_s > PREVIEW_THRESHOLD_S:
            no_tracking = {**settings["tracking"], "mode": "disabled"}
            write_report(
                report_settings | {"tracking": no_tracking}, PARTIAL_REPORT_PREFIX, scopes[-1]
            )

    preview = (
        Preview(preview_settings, n_images, write_preview_report) if preview_settings else None
    )
    try:
        outcome = evaluate.compute_missing_rows(
            "evaluate", settings, announcer, preview, scopes.append, curve_maskings
        )
    except RunError:
        scope = reduce(operator.or_, scopes) if scopes else None
        if scope and scope.open(config.out, CURVES).count_rows():
            write_report(report_settings, PARTIAL_REPORT_PREFIX, scope)
        raise
    if outcome.failure is None:
        evaluate.print_failed_rows(outcome)
    counts = outcome.row_counts
    if outcome.failure is None or counts.failures.total() < counts.present:
        write_report(report_settings, scope=outcome.scope)
    if outcome.failure is not None:
        raise outcome.failure


def load_maskings(names: Sequence[str], settings: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the settings of each preset of `masking` under which the run is not scored anyway."""
    presets = list_presets("masking")
    for name in names:
        if name not in presets:
            raise UsageError(
                f"curve_maskings: There is no masking {name}. {suggest_names(name, presets)}"
            )
    maskings = [upgrade_settings(load_preset("masking", name)) for name in dict.fromkeys(names)]
    return [masking for masking in maskings if masking != settings["curve_masking"]]


def write_report(
    settings: Mapping[str, Any], prefix: str = "", scope: "RowScope | None" = None
) -> None:
    """Aggregate the rows of a run into the HTML report, and print its main result and its path.

    Without a `scope`, the report covers all current curves.
    """
    shared_names = settings.keys() & {"out", "tracking", "plugins", "display_names"}
    shared_settings = {name: settings[name] for name in shared_names}
    defaults = aggregate.main.settings([f"out={shared_settings['out']}"])
    _, report_path, summaries = aggregate.aggregate_and_report(
        defaults | shared_settings, {"evaluate": scope}
    )
    (summary,) = summaries
    lines = [f"\n{summary.main_result}\n", prefix + summary.texts.get("answer", "")]
    print(*filter(None, lines), sep="\n")
    aggregate.print_tracking_location(settings)
    print(f"report: {report_path}", flush=True)


def build_preview_settings(settings: Mapping[str, Any], images: int) -> dict[str, Any] | None:
    """Derive the settings of a preview: about `PREVIEW_IMAGES` images, spread over the dataset.

    The result is None if the run is small, reads tar shards, or already selects or orders its
    images with `dataset.slice`, `dataset.seed` or `until`.
    """
    config = read_options(evaluate.EvaluateConfig, settings)
    dataset = config.dataset
    has_selection = dataset.get("slice") or dataset.get("seed") is not None or config.until.method
    if has_selection or "path" not in dataset or images < 3 * PREVIEW_IMAGES:
        return None
    return {**settings, "dataset": {**dataset, "slice": f"0/{images // PREVIEW_IMAGES}"}}


def check_run_directory(settings: dict[str, Any]) -> None:
    """Refuse a default run directory that holds results for another folder with the same name.

    The rows of the two folders would otherwise replace each other. An explicit `out=` is trusted.
    """
    if any(word.startswith("out=") for word in history.CURRENT_COMMAND):
        return
    from pixel_quorum.core.storage import RunDir
    from pixel_quorum.runtime.verification import read_last_accepted_settings
    from pixel_quorum.studies.base import load_row_kinds

    out = settings["out"]
    new_roots = _list_image_roots(settings["dataset"])
    old_roots = [
        root
        for kind in load_row_kinds()
        for stored in read_last_accepted_settings(RunDir(out, kind))
        for root in _list_image_roots(stored["dataset"])
    ]
    is_related = any(
        old.startswith(new) or new.startswith(old) for old in old_roots for new in new_roots
    )
    if old_roots and new_roots and not is_related:
        raise UsageError(
            f"{out} already has results for {old_roots[0]}. Add out=runs/<another name> for "
            f"the images in {new_roots[0]}, or out={out} if they are the same images."
        )


def _list_image_roots(dataset_settings: Mapping[str, Any]) -> list[str]:
    """Return each `dataset.path` as an absolute path, cut off at its first wildcard.

    The list is empty for a dataset without `path`, such as tar shards.
    """
    paths = dataset_settings.get("path") or []
    if isinstance(paths, str):
        paths = [paths]
    return [os.path.abspath(re.split(r"[*?\[{]", path)[0]) for path in paths]


@dataclass
class RunAnnouncer:
    """Prints the plan of a run and its expected duration.

    It is the `on_worklist` callback of the run, and does nothing after its first call.

    Attributes:
        data: The whole dataset.
        is_local: Whether the workers run on this machine. Only then can the duration be estimated.
        total_images: The number of all images, if the first worklist is only a preview.
        estimated_s: The estimated duration of the whole run, or 0 if there is no estimate.
        has_announced: Whether it has been called.
    """

    data: "Shards"
    is_local: bool = True
    total_images: int | None = None
    estimated_s: float = 0.0
    has_announced: bool = False

    def __call__(self, worklist: "Worklist") -> None:
        """Print the plan of the run on the first call, and do nothing on later calls.

        For a local run without a GPU, a classifier with at most `MAX_TIMED_PARAMETERS` parameters
        is also timed, which sets `estimated_s`.
        """
        from pixel_quorum.core.system.devices import choose_device

        if self.has_announced:
            return
        self.has_announced = True
        work: Any = worklist.work
        self._print_plan(worklist)
        n_parameters = sum(parameter.numel() for parameter in work.model.module.parameters())
        is_classifier = work.answer is None
        if not is_classifier or n_parameters > MAX_TIMED_PARAMETERS:
            return
        if self.is_local and choose_device() == "cpu":
            self._print_duration(work.model, worklist.counts)

    def _print_plan(self, worklist: "Worklist") -> None:
        """Print the dataset, the model, the methods, and how many images are already done."""
        from pixel_quorum.attribution.methods.fast import FLAT_MASKINGS
        from pixel_quorum.inference.masking.token_drop import can_drop_tokens

        work: Any = worklist.work
        counts = worklist.counts
        n_images = self.total_images or counts.images
        images = (
            format_count(n_images, "images")
            if worklist.is_scanned
            else f"{n_images} or more images"
        )
        print(f"{self.data.name}: {images}, {work.model.name}")
        plan = f"Ranking {work.n_players} patches per image with {', '.join(work.methods)}."
        if n_done := counts.images - counts.missing_images:
            plan += f" {format_subject(n_done, 'images', 'are')} already done."
        if counts.incomplete_rows:
            plan += f" {format_count(counts.incomplete_rows, 'stored rows')} only get interactions."
        print(plan, flush=True)
        if isinstance(work.masking, FLAT_MASKINGS) and can_drop_tokens(work.model, work.players):
            print(TOKEN_DROP_HINT, flush=True)

    def _print_duration(self, model: "Model", counts: "ScanCounts") -> None:
        """Time the model on this CPU, and set and print the estimated duration of the whole run."""
        from pixel_quorum.preflight import measure_seconds_per_forward
        from pixel_quorum.runtime.run.progress import format_duration_range

        worklist_fraction = counts.images / (self.total_images or counts.images)
        total_forwards = counts.forwards / worklist_fraction
        self.estimated_s = total_forwards * measure_seconds_per_forward(model)
        # The workers may be faster than this process, or slower if other programs use the machine.
        duration = format_duration_range(0.6 * self.estimated_s, 1.6 * self.estimated_s)
        print(f"This will take about {duration}. Ctrl-C stops it and reports the finished images.")


if __name__ == "__main__":
    main()
