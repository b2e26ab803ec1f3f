"""The tables of docs/papers.md, each from ImageNet's tars to its cells by one command.

    python -m benchmarks.papers smdl_table2_small

Lists the photographs that the experiment wants, runs it, and prints each method's mean and its
difference from another on the same photographs. What follows the name goes to `jobs.evaluate`. The
same command goes on where an earlier one ended.
"""

import argparse
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pipeline.evaluation.analysis.curve_sums import HIGHEST_COLUMNS, compute_highest_confidence
from pipeline.evaluation.rows import CURVES
from pipeline.report.tables import Table
from pipeline.statistics.certainty import estimate_mean, estimate_proportion
from pipeline.storage import RunDir

SMALL = "model.preprocessing.input_size=[3,112,112]"
LISTS = {
    "correct-resnet18-112": ("model=resnet18", SMALL),
    "mistakes-resnet18-112": ("model=resnet18", SMALL),
    "correct-resnet50-112": ("model=resnet50", SMALL),
    "correct-vit_base": ("model=google/vit-base-patch16-224", "dataset.limit=16", "dataset.seed=0"),
}
"""Of photographs, with the settings of the model that is right or wrong about them."""


class Experiment(NamedTuple):
    """`photographs`: one of LISTS, or all; `columns`: each an objective and what is read of its
    rows, where `top1@8` is accuracy after 8 players; `against`: of a method, the one that it is
    held against; `fog`: the experiment whose orders are judged under fog; `cuts`: settings of
    players, where these are compared instead of methods."""

    photographs: str | None
    columns: Sequence[tuple[str, str]]
    against: Mapping[str, str]
    fog: str | None = None
    cuts: Sequence[str] = ()


AREAS = [("insertion", "value"), ("deletion", "value")]
PATCHES = [("insertion", "flip"), ("deletion", "flip")]
PATCHES += [("insertion", "top1@2"), ("deletion", "top1@5")]
BEHIND = ("moxi_minus", "gradcam", "rise", "rollout", "kernel_shap", "random_0")
AGAINST_MOXI_FAST, EXACT = (
    dict.fromkeys(BEHIND, first) for first in ("moxi_fast", "moxi_insertion")
)
OURS = {"saliency_ours": "saliency", "lime_ours": "lime_slico", "rise_ours": "rise"}
OURS |= {"kernel_shap_ours": "kernel_shap_slico", "scorecam_ours": "scorecam"}
OURS |= {"hsic_ours": "hsic_grid8"}
EXPERIMENTS = {
    "moxi_fig3_small": Experiment("correct-vit_base", [("insertion", "top1@8")], {}),
    "moxi_fig4_resnet18": Experiment("correct-resnet18-112", PATCHES, AGAINST_MOXI_FAST),
    "moxi_fig4_vit_base": Experiment("correct-vit_base", PATCHES, AGAINST_MOXI_FAST),
    "moxi_fig6_resnet18": Experiment(
        "correct-resnet18-112", AREAS[1:], AGAINST_MOXI_FAST, "moxi_fig4_resnet18"
    ),
    "smdl_table1_small": Experiment(
        "correct-resnet50-112", AREAS, OURS | dict.fromkeys(("smdl_iclr", "smdl"), "gradcam")
    ),
    "smdl_table2_small": Experiment(
        "mistakes-resnet18-112",
        [("insertion", name) for name in HIGHEST_COLUMNS],
        OURS | dict.fromkeys(("smdl_iclr", "smdl"), "gradcam_pp"),
    ),
    "smdl_division_small": Experiment(
        "correct-resnet18-112",
        AREAS[:1],
        {"seeds50": "grid7", "slico15": "grid7"},
        cuts=("players=patch7", "players=seeds", "players=slico players.region_size=15"),
    ),
    "boxes_detr": Experiment(None, AREAS, EXACT),
    "words_smolvlm": Experiment(None, AREAS, EXACT),
}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("name", choices=EXPERIMENTS)
    options, given = parser.parse_known_args()
    one = EXPERIMENTS[options.name]
    name, given = one.fog or options.name, ["tracking=disabled", *given]
    if one.photographs:
        listed(one.photographs, given)
    judged = ["masking@curve_masking=fog"] if one.fog else []
    for cut in one.cuts or [""]:
        job("evaluate", f"experiment={name}", *judged, *cut.split(), *given)
    rows = RunDir(f"runs/{name}", CURVES).read().filter(pc.field("status") == "ok")
    foggy = pc.match_substring(rows["curve_masking"], "fog")
    rows = rows.filter(pc.equal(foggy, bool(one.fog)))
    if one.cuts:
        rows = rows.drop_columns("method").rename_columns({"players": "method"})
    print(build_table(rows, one).to_markdown())


def job(*words: str) -> None:
    subprocess.run([sys.executable, "-m", "jobs", *words], check=True, stdout=sys.stderr)


def listed(name: str, given: Sequence[str]) -> None:
    """Write one of LISTS where experiments look for it, unless it is there."""
    keys, (which, _, model) = Path(f"data/imagenet/{name}.txt"), name.partition("-")
    if not keys.exists():
        out = f"out=runs/predictions-{model}"
        where = [word for word in given if word.startswith(("cluster", "tracking"))]
        plainly = ("dataset=imagenet", "players.grid=1", "methods=[random_0]")
        job("evaluate", out, *plainly, *LISTS[name], *where)
        job("select", out, f"keys={keys}", f"mistakes={which == 'mistakes'}")


def build_table(rows: pa.Table, one: Experiment) -> Table:
    """A line a method."""
    lines = []
    for method in sorted(set(rows["method"].to_pylist())):
        line, images = [], 0
        for objective, read in one.columns:
            own = values(rows, method, objective, read)
            other = values(rows, one.against.get(method, ""), objective, read)
            images = max(images, len(own))
            line.append(cell(own, other, read))
        lines.append([method, one.against.get(method, ""), str(images), *line])
    return Table(["method", "against", "n", *map(" ".join, one.columns)], lines)


def values(rows: pa.Table, method: str, objective: str, read: str) -> dict[Any, float]:
    """By image, of those that have one."""
    rows = rows.filter((pc.field("method") == method) & (pc.field("objective") == objective))
    if not len(rows):
        return {}
    if len(pc.unique(rows["fingerprint"])) > 1:
        sys.exit(f"{method} has rows of several settings: move the run's folder away")
    if read in HIGHEST_COLUMNS:
        numbers = compute_highest_confidence(rows)[0][:, HIGHEST_COLUMNS.index(read)].tolist()
    else:
        column, _, step = read.partition("@")
        numbers = [one[int(step)] if step else one for one in rows[column].to_pylist()]
    images = zip(rows["shard"].to_pylist(), rows["key"].to_pylist(), strict=True)
    return {at: float(one) for at, one in zip(images, numbers, strict=True) if one is not None}


def cell(own: Mapping[Any, float], other: Mapping[Any, float], read: str) -> str:
    """The mean, and how much more it is than the other's; of accuracy Wilson's interval."""
    if not own:
        return "-"
    if read.startswith("top1"):
        return "{:.2f} [{:.2f}, {:.2f}]".format(
            *estimate_proportion(int(sum(own.values())), len(own))
        )
    mean = estimate_mean(np.array([*own.values()]), within=(0, np.inf if read == "flip" else 1))
    text = f"{mean.mean:.3f} [{mean.low:.3f}, {mean.high:.3f}]"
    if both := own.keys() & other.keys():
        more = estimate_mean(np.array([own[at] - other[at] for at in sorted(both)]))
        text += f": {more.mean:+.3f} [{more.low:.3f}, {more.high:.3f}]"
    return text


if __name__ == "__main__":
    main()
