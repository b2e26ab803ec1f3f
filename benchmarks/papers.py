"""Reproduce a table of docs/papers.md with one command, starting from the ImageNet tar files.

    python -m benchmarks.papers smdl_table2_small

The command writes the list of images that the experiment needs and runs the experiment. It prints
each method's mean, and its difference from a reference method on the same images. Further arguments
are passed to `pixel-quorum evaluate`. If you run it again, it computes only the missing rows.
"""

import argparse
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pipeline.evaluation.analysis.curve_readout import compute_highest_confidence
from pipeline.evaluation.analysis.curve_sums import HIGHEST_COLUMNS
from pipeline.evaluation.rows import CURVES
from pipeline.report.tables import Table
from pipeline.statistics.certainty import estimate_mean, estimate_proportion
from pipeline.storage import RunDir

ValuesByImage = dict[tuple[str, str], float]
"""One value for each image, which is identified by its shard and key."""

SMALL_INPUT = "model.preprocessing.input_size=[3,112,112]"
IMAGE_LISTS = {
    "correct-resnet18-112": ("model=resnet18", SMALL_INPUT),
    "mistakes-resnet18-112": ("model=resnet18", SMALL_INPUT),
    "correct-resnet50-112": ("model=resnet50", SMALL_INPUT),
    "correct-vit_base": ("model=google/vit-base-patch16-224", "dataset.limit=16", "dataset.seed=0"),
}
"""For each list of images, the settings of the model that classifies them correctly or wrongly."""


class Experiment(NamedTuple):
    """The description of one table.

    Attributes:
        image_list: A key of `IMAGE_LISTS`, or None if the experiment needs no list.
        columns: For each column, the objective and the quantity to read. A quantity is a column of
            the rows, or a point of a curve: `top1@8` is the accuracy after 8 players.
        references: For each method, the method that it is compared with.
        fog_source: The experiment whose orders are scored again under fog, if any.
        player_overrides: Overrides for the players, if the table compares players, not methods.
    """

    image_list: str | None
    columns: Sequence[tuple[str, str]]
    references: Mapping[str, str]
    fog_source: str | None = None
    player_overrides: Sequence[str] = ()


INSERTION_AUC = ("insertion", "value")
DELETION_AUC = ("deletion", "value")
AUC_COLUMNS = [INSERTION_AUC, DELETION_AUC]
PATCH_COLUMNS = [
    ("insertion", "flip"),
    ("deletion", "flip"),
    ("insertion", "top1@2"),
    ("deletion", "top1@5"),
]
MOXI_BASELINES = (
    "moxi_minus",
    "gradcam",
    "rise",
    "rollout",
    "kernel_shap",
    "random_0",
)
AGAINST_MOXI_FAST: dict[str, str] = dict.fromkeys(MOXI_BASELINES, "moxi_fast")
AGAINST_MOXI_EXACT: dict[str, str] = dict.fromkeys(MOXI_BASELINES, "moxi_insertion")
AGAINST_OWN_PRIOR = {
    "saliency_ours": "saliency",
    "lime_ours": "lime_slico",
    "rise_ours": "rise",
    "kernel_shap_ours": "kernel_shap_slico",
    "scorecam_ours": "scorecam",
    "hsic_ours": "hsic_grid8",
}
"""Each SMDL variant is compared with the baseline from whose heatmap it forms its players."""
EXPERIMENTS = {
    "moxi_fig3_small": Experiment("correct-vit_base", [("insertion", "top1@8")], {}),
    "moxi_fig4_resnet18": Experiment("correct-resnet18-112", PATCH_COLUMNS, AGAINST_MOXI_FAST),
    "moxi_fig4_vit_base": Experiment("correct-vit_base", PATCH_COLUMNS, AGAINST_MOXI_FAST),
    "moxi_fig6_resnet18": Experiment(
        "correct-resnet18-112", [DELETION_AUC], AGAINST_MOXI_FAST, fog_source="moxi_fig4_resnet18"
    ),
    "smdl_table1_small": Experiment(
        "correct-resnet50-112",
        AUC_COLUMNS,
        AGAINST_OWN_PRIOR | {"smdl_iclr": "gradcam", "smdl": "gradcam"},
    ),
    "smdl_table2_small": Experiment(
        "mistakes-resnet18-112",
        [("insertion", name) for name in HIGHEST_COLUMNS],
        AGAINST_OWN_PRIOR | {"smdl_iclr": "gradcam_pp", "smdl": "gradcam_pp"},
    ),
    "smdl_division_small": Experiment(
        "correct-resnet18-112",
        [INSERTION_AUC],
        {"seeds50": "grid7", "slico15": "grid7"},
        player_overrides=(
            "players=patch7",
            "players=seeds",
            "players=slico players.region_size=15",
        ),
    ),
    "boxes_detr": Experiment(None, AUC_COLUMNS, AGAINST_MOXI_EXACT),
    "words_smolvlm": Experiment(None, AUC_COLUMNS, AGAINST_MOXI_EXACT),
}


def run_job(*arguments: str) -> None:
    """Run a job in a separate process, with its output on stderr so that stdout has only results.

    Args:
        *arguments: The name of the job, followed by its overrides.

    Raises:
        subprocess.CalledProcessError: If the job fails.
    """
    subprocess.run([sys.executable, "-m", "jobs", *arguments], check=True, stdout=sys.stderr)


def write_image_list(name: str, overrides: Sequence[str]) -> None:
    """Classify ImageNet and write a list of images to `data/imagenet`, unless the list exists.

    Args:
        name: A key of `IMAGE_LISTS`.
        overrides: The overrides of the experiment. Only `cluster` and `tracking` are passed on.
    """
    path = Path(f"data/imagenet/{name}.txt")
    if path.exists():
        return
    selection, _, model_name = name.partition("-")
    out = f"out=runs/predictions-{model_name}"
    host_overrides = [item for item in overrides if item.startswith(("cluster", "tracking"))]
    predictions_only = ("dataset=imagenet", "players.grid=1", "methods=[random_0]")
    run_job("evaluate", out, *predictions_only, *IMAGE_LISTS[name], *host_overrides)
    run_job("select", out, f"keys={path}", f"mistakes={selection == 'mistakes'}")


def build_table(rows: pa.Table, experiment: Experiment) -> Table:
    """Summarise the rows of an experiment in a table with one line for each method.

    Args:
        rows: The successful result rows.
        experiment: The columns and the reference methods.

    Returns:
        A table with each method's reference, its number of images, and a cell for each column.
    """
    lines = []
    for method in sorted(set(rows["method"].to_pylist())):
        reference = experiment.references.get(method, "")
        cells = []
        n_images = 0
        for objective, quantity in experiment.columns:
            values = _read_values(rows, method, objective, quantity)
            reference_values = _read_values(rows, reference, objective, quantity)
            n_images = max(n_images, len(values))
            cells.append(_format_cell(values, reference_values, quantity))
        lines.append([method, reference, str(n_images), *cells])
    return Table(["method", "against", "n", *map(" ".join, experiment.columns)], lines)


def _read_values(rows: pa.Table, method: str, objective: str, quantity: str) -> ValuesByImage:
    """Return a quantity of one method and objective, for each image that has a value.

    The process exits with an error if these rows were computed with different settings.
    """
    rows = rows.filter((pc.field("method") == method) & (pc.field("objective") == objective))
    if not len(rows):
        return {}
    if len(pc.unique(rows["fingerprint"])) > 1:
        sys.exit(
            f"The run has rows of {method} with different settings. Move the run directory away "
            "and run the command again."
        )
    if quantity in HIGHEST_COLUMNS:
        values = compute_highest_confidence(rows)[0][:, HIGHEST_COLUMNS.index(quantity)].tolist()
    else:
        column, _, step = quantity.partition("@")
        values = [value[int(step)] if step else value for value in rows[column].to_pylist()]
    images = zip(rows["shard"].to_pylist(), rows["key"].to_pylist(), strict=True)
    pairs = zip(images, values, strict=True)
    return {image: float(value) for image, value in pairs if value is not None}


def _format_cell(values: ValuesByImage, reference_values: ValuesByImage, quantity: str) -> str:
    """Format an accuracy, or a mean and its difference from the reference, with intervals.

    The result is `-` without values. The difference uses only the images that both have, and is
    left out if there are none.
    """
    if not values:
        return "-"
    if quantity.startswith("top1"):
        accuracy, low, high = estimate_proportion(int(sum(values.values())), len(values))
        return f"{accuracy:.2f} [{low:.2f}, {high:.2f}]"  # This is Wilson's interval.
    upper_limit = np.inf if quantity == "flip" else 1
    estimate = estimate_mean(np.array([*values.values()]), within=(0, upper_limit))
    text = f"{estimate.mean:.3f} [{estimate.low:.3f}, {estimate.high:.3f}]"
    if common_images := sorted(values.keys() & reference_values.keys()):
        differences = [values[image] - reference_values[image] for image in common_images]
        difference = estimate_mean(np.array(differences))
        text += f": {difference.mean:+.3f} [{difference.low:.3f}, {difference.high:.3f}]"
    return text


def main() -> None:
    """Run one experiment, and print its table as Markdown."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("name", choices=EXPERIMENTS, help="The table to reproduce.")
    options, extra_overrides = parser.parse_known_args()
    experiment = EXPERIMENTS[options.name]
    run_name = experiment.fog_source or options.name
    uses_fog = experiment.fog_source is not None
    overrides = ["tracking=disabled", *extra_overrides]
    if experiment.image_list:
        write_image_list(experiment.image_list, overrides)
    fog_overrides = ["masking@curve_masking=fog"] if uses_fog else []
    for players in experiment.player_overrides or [""]:
        run_job("evaluate", f"experiment={run_name}", *fog_overrides, *players.split(), *overrides)
    rows = RunDir(f"runs/{run_name}", CURVES).read().filter(pc.field("status") == "ok")
    rows = rows.filter(pc.equal(pc.match_substring(rows["curve_masking"], "fog"), uses_fog))
    if experiment.player_overrides:
        rows = rows.drop_columns("method").rename_columns({"players": "method"})
    print(build_table(rows, experiment).to_markdown())


if __name__ == "__main__":
    main()
