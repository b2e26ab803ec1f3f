"""The tables and divisions of SMDL (ICLR 2024, arXiv:2402.09164), on ImageNet and on faces.

Each baseline has a run of its own, whose players are the groups of that baseline's heatmap. The
heatmap is computed once for the baseline's row and the groups, and every SMDL order is scored on
the groups that it has ranked. The published figures beside ImageNet are those for CUB-200-2011.

On ImageNet, our Tables 1 and 2 use 224 x 224 pixels, as the paper does for CUB. Table 1 inserts
pixels in 25 steps and deletes them in 10 steps, with hidden pixels in the mean colour. Table 2
reports the highest probability of the true class while at most 25%, 50%, 75% or 100% of the image
is visible. It also reports an insertion AUC. As in the authors' code, the hidden pixels are black
for the four highest probabilities, and have the mean colour for the AUC.

HSIC and RISE use the authors' 500 samples. Their code has given RISE 4,000 only since its commit
4b4b230 of April 2025.

The 10 x 10 cells are sorted by the heatmap's value at their centres, and four consecutive cells
form a group. For the highest probabilities, the authors give a baseline 50 steps and SMDL one step
for each group. We give both 25 steps of equal area.

The authors' recipes take 1,000 samples for Kernel SHAP and 100 for LIME. Their script also has a
disabled call of LIME with 1,000 samples, and we do not know which call made their table. For Kernel
SHAP, quickshift finds about 1,700 superpixels in our model's input. It finds about 30,000 in the
authors' input, which has another scale.

The lines that begin with "Departure" use `smdl`, whose effectiveness term has the authors' later
weight of 0.05. In Table 1, they also search under the mean colour. They test no claim of the paper.
In the table of divisions, Segment Anything has the base size instead of the authors' huge size.
"""

import math
from dataclasses import replace
from functools import partial
from typing import NamedTuple

import pyarrow as pa

from benchmarks.reproduction.definitions import (
    DELETION_AUC,
    INSERTION_AUC,
    PLUGIN_OVERRIDES,
    TORCHVISION_MODEL,
    ImageList,
    Line,
    Measure,
    PaperTable,
    Row,
    Run,
    Source,
    claim_direction,
    is_correct,
    is_mistake,
)
from benchmarks.reproduction.shrunk_steps import SHRUNK_MEASURE, ShrunkSteps
from pixel_quorum.curves.analysis.curve_readout import (
    AREA_BUDGETS_PERCENT,
    compute_highest_confidence,
)

CORRECT_IMAGES = ImageList(("model=resnet18",), is_correct)
MISTAKES = ImageList(("model=resnet18",), is_mistake)
FACES = ImageList((), is_correct)
SEARCH = "smdl_no_confidence"
N_MISTAKES = 100
N_COSTLY = 30
"""The number of images for the baselines that cost most in their table."""
N_DIVISIONS = 20
N_FACES = 50
N_FINE_FACES = 30


class Baseline(NamedTuple):
    """A method whose heatmap SMDL groups and orders anew.

    Attributes:
        label: The name in the paper.
        method: The name of the preset.
        n: The planned number of images.
        gains: For each measure of the table, the published value with SMDL minus that without.
        overrides: Further settings, relative to `methods.<method>`.
    """

    label: str
    method: str
    n: int
    gains: tuple[float, ...]
    overrides: tuple[str, ...] = ()


GRADCAM = Baseline("Grad-CAM", "gradcam", 100, (0.0007, -0.0084))
SALIENCY = Baseline("Saliency", "saliency", 40, (0.0342, -0.0007))
TABLE1_BASELINES = (
    SALIENCY,
    GRADCAM,
    Baseline("LIME", "lime_slico", 40, (0.0182, -0.0129), ("sharp=true",)),
    Baseline(
        "Kernel SHAP",
        "kernel_shap_slico",
        40,
        (0.0157, -0.0065),
        ("sharp=true", "method.read=probability"),
    ),
    Baseline("RISE", "rise", N_COSTLY, (0.0052, -0.0035), ("forwards=500",)),
    Baseline("HSIC", "hsic_grid8", N_COSTLY, (0.0419, -0.0034)),
)
AUTHORS_BASELINES = (
    Baseline("LIME on quickshift", "lime_quickshift", 40, (0.0182, -0.0129)),
    Baseline("Kernel SHAP on quickshift", "kernel_shap_quickshift", 40, (0.0157, -0.0065)),
)
"""The authors' recipes for two baselines. Their presets are in this package."""
FACE_BASELINES = (
    Baseline("Saliency", "saliency", N_FACES, (0.0833, -0.0199)),
    Baseline("Grad-CAM", "gradcam", N_FACES, (0.1206, -0.1316)),
    Baseline("LIME", "lime_slico", N_FACES, (0.0250, -0.0118), ("players.region_size=15",)),
    Baseline("HSIC", "hsic_grid8", N_FACES, (0.0060, -0.0097)),
)
TABLE1_MEASURES = (INSERTION_AUC, DELETION_AUC)

# The gains are those of the four highest confidences and of the insertion AUC. For HSIC's AUC, the
# paper's abstract implies a smaller gain than this one, which is from the authors' table.
GRADCAM_PP = Baseline(
    "Grad-CAM++", "gradcam_pp", N_MISTAKES, (0.0436, 0.1128, 0.1390, 0.1546, 0.0578)
)
TABLE2_BASELINES = (
    GRADCAM_PP,
    Baseline("Score-CAM", "scorecam", N_COSTLY, (0.0595, 0.1072, 0.1347, 0.1572, 0.0549)),
    Baseline("HSIC", "hsic_grid8", N_COSTLY, (0.0721, 0.1428, 0.1734, 0.2020, 0.0326)),
)


def read_highest_confidence(budget_index: int, row: Row) -> float:
    """Read the highest probability of an insertion curve within one of `AREA_BUDGETS_PERCENT`."""
    curve = pa.table({name: [row[name]] for name in ("fraction", "probability")})
    return float(compute_highest_confidence(curve)[0][0, budget_index])


HIGHEST_CONFIDENCES = [
    Measure(f"highest within {budget}%", "insertion", partial(read_highest_confidence, index))
    for index, budget in enumerate(AREA_BUDGETS_PERCENT)
]


def _define_run(table: int, baseline: Baseline, methods: list[str], *overrides: str) -> Run:
    """Return the run of some methods on the groups of a baseline's heatmap."""
    arguments = (
        f"experiment=smdl_table{table}_resnet18",
        f"methods=[{','.join([baseline.method, *methods])}]",
        f"players.prior=${{methods.{baseline.method}}}",
        *(f"methods.{baseline.method}.{setting}" for setting in baseline.overrides),
        *overrides,
    )
    images = CORRECT_IMAGES if table == 1 else MISTAKES
    return Run(f"smdl_table{table}_{baseline.method}", arguments, images, baseline.n)


def _define_table1_lines(run: Run, baseline: Baseline) -> list[Line]:
    """Return the changes of both AUCs with SMDL."""
    where = {"measure": "auc_probability"}
    search, reference = Source(run, SEARCH, where), Source(run, baseline.method, where)
    label = f"{baseline.label} + SMDL"
    return [
        Line(label, measure, search, reference, claim_direction(gain), baseline.method)
        for measure, gain in zip(TABLE1_MEASURES, baseline.gains, strict=True)
    ]


def _define_shrunk_line(line: Line) -> Line:
    """Return a line whose stored SMDL orders are scored again as 7 x 7 maps."""
    metric = f"metrics.smdl_iclr._target_={ShrunkSteps.__module__}.{ShrunkSteps.__name__}"
    overrides = (*line.source.run.overrides, *PLUGIN_OVERRIDES, metric)
    source = Source(
        replace(line.source.run, overrides=overrides), SEARCH, {"measure": SHRUNK_MEASURE}
    )
    return replace(line, label=f"{line.label}, shrunk to 7 x 7", source=source)


def _define_face_lines(baseline: Baseline, group_size: int) -> list[Line]:
    """Return the changes of both AUCs, with the paper's 28 x 28 cells in groups of some size."""
    settings = (f"players.size={group_size}", "metrics.smdl_iclr.insertion_steps=10")
    run = _define_run(1, baseline, [SEARCH], "players.cells=28", *settings)
    return _define_table1_lines(replace(run, images=FACES), baseline)


def define_fine_face_table() -> PaperTable:
    """Return Table 1's columns for CelebA with the paper's 98 groups, for its two largest gains."""
    lines = [
        line
        for baseline in FACE_BASELINES[:2]
        for line in _define_face_lines(baseline._replace(n=N_FINE_FACES), group_size=8)
    ]
    lines += [_define_shrunk_line(line) for line in lines if line.measure == INSERTION_AUC]
    return PaperTable("SMDL, Table 1: recognised faces in 98 groups", lines)


def define_face_table() -> PaperTable:
    """Return Table 1's columns for CelebA. `benchmarks.faces` gives the model and the images.

    The paper's 28 x 28 cells form 28 groups instead of 98, which takes a twelfth of the passes.
    """
    lines = [line for baseline in FACE_BASELINES for line in _define_face_lines(baseline, 28)]
    # Like SMDL, MoXI searches under black, and is scored under the mean colour.
    arguments = (
        "methods=[moxi_fast,random_0]",
        "masking=black",
        "metrics=[smdl_iclr]",
        "target=label",
    )
    run = Run("moxi", arguments, FACES, N_FACES)
    hsic_with_smdl = lines[-1].source
    lines += [_define_shrunk_line(line) for line in lines if line.measure == INSERTION_AUC]
    lines += [
        Line(f"{label} against HSIC + SMDL", measure, Source(run, method), hsic_with_smdl)
        for method, label in (("moxi_fast", "MoXI"), ("random_0", "Random patches"))
        for measure in TABLE1_MEASURES
    ]
    return PaperTable("SMDL, Table 1: recognised faces of different people", lines)


def _define_table1() -> PaperTable:
    """Return Table 1, followed by the searches under the fill with which it is scored."""
    lines = []
    for baseline in TABLE1_BASELINES:
        lines += _define_table1_lines(_define_run(1, baseline, [SEARCH]), baseline)
    for baseline in AUTHORS_BASELINES:
        run = _define_run(1, baseline, [SEARCH], *PLUGIN_OVERRIDES)
        lines += _define_table1_lines(run, baseline)
    # Another masking needs another run. Only these two heatmaps cost nothing to compute again.
    for baseline in (SALIENCY, GRADCAM):
        run = _define_run(1, baseline, ["smdl"], "masking=zero")
        run = replace(run, name=f"{run.name}_departure")
        search, reference = Source(run, "smdl"), Source(run, baseline.method)
        label = f"Departure: {baseline.label} + `smdl` under the mean colour"
        part = f"{baseline.method}_departure"
        lines += [Line(label, measure, search, reference, part=part) for measure in TABLE1_MEASURES]
    title = "SMDL, Table 1: images that ResNet-18 classifies correctly, against each baseline"
    return PaperTable(title, lines)


def _define_other_weights() -> PaperTable:
    """Return two rows of Table 1 with torchvision's weights, which may resist deletion less."""
    images, lines = ImageList(TORCHVISION_MODEL, is_correct), []
    for baseline in (SALIENCY, GRADCAM):
        run = _define_run(1, baseline, [SEARCH], *TORCHVISION_MODEL)
        run = replace(run, name=f"{run.name}_torchvision", images=images, n=N_COSTLY)
        lines += _define_table1_lines(run, baseline)
    return PaperTable("SMDL, Table 1: torchvision's ResNet-18, against each baseline", lines)


def _define_table2_lines(baseline: Baseline, method: str, label: str, part: str) -> list[Line]:
    """Return the highest confidences under black and the AUC under the mean colour, unclaimed."""
    run = _define_run(2, baseline, [method])
    scorings = [*((measure, "black") for measure in HIGHEST_CONFIDENCES), (INSERTION_AUC, "zero")]
    return [
        Line(
            label,
            measure,
            Source(run, method, {"curve_masking": fill}),
            Source(run, baseline.method, {"curve_masking": fill}),
            part=part,
        )
        for measure, fill in scorings
    ]


def _define_table2() -> PaperTable:
    """Return Table 2, followed by the search with the authors' later weights."""
    lines = []
    for baseline in TABLE2_BASELINES:
        label = f"{baseline.label} + SMDL"
        unclaimed = _define_table2_lines(baseline, SEARCH, label, baseline.method)
        lines += [
            replace(line, claim=claim_direction(gain))
            for line, gain in zip(unclaimed, baseline.gains, strict=True)
        ]
    label = "Departure: Grad-CAM++ + `smdl`"
    lines += _define_table2_lines(GRADCAM_PP, "smdl", label, "gradcam_pp_departure")
    return PaperTable("SMDL, Table 2: mistakes of ResNet-18, against each baseline", lines)


def _define_divisions() -> PaperTable:
    """Return the four divisions of the authors' README, whose single example is no claim.

    The curves take equal steps of pixels, because a step for each region would give a division with
    large regions a coarser curve.
    """

    def define_source(players: str, method: str = "smdl") -> Source:
        """Return the rows of a method on one kind of players."""
        overrides = (
            *("experiment=smdl_division", "model.name=resnet18.a1_in1k", "metrics=[smdl_mistakes]"),
            *("methods=[smdl,random_0]", f"players={players}"),
        )
        run = Run(f"smdl_division_{players}", overrides, CORRECT_IMAGES, N_DIVISIONS)
        return Source(run, method)

    labels = {"slico": "SLICO", "seeds": "SEEDS", "segment_anything": "Segment Anything"}
    region_count = Measure(
        "regions", "insertion", lambda row: row["n_players"], (1, math.inf), digits=1
    )
    lines = [
        Line(label, measure, define_source(players), define_source("groups_cub"), part=players)
        for measure in (*TABLE1_MEASURES, region_count)
        for players, label in labels.items()
    ]
    lines += [
        Line(f"{label}, random order", measure, define_source(players, "random_0"), part=players)
        for measure in TABLE1_MEASURES
        for players, label in ({"groups_cub": "prior map"} | labels).items()
    ]
    title = "SMDL's divisions: ResNet-18, with the groups of Grad-CAM's prior map as the reference"
    return PaperTable(title, lines)


TABLES = {
    "smdl_table1": _define_table1(),
    "smdl_torchvision": _define_other_weights(),
    "smdl_table2": _define_table2(),
    "smdl_divisions": _define_divisions(),
}
