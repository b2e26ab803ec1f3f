"""The figures of MoXI (CVPR 2024, arXiv:2401.03785)."""

import math

from benchmarks.reproduction.definitions import (
    ImageList,
    Line,
    Measure,
    PaperTable,
    Run,
    Source,
    is_correct,
)

SMALL_RESNET18 = ("model=resnet18", "model.preprocessing.input_size=[3,112,112]")
RESNET18_RUN = Run(
    "moxi_fig4_resnet18",
    ("experiment=moxi_fig4_resnet18",),
    ImageList(SMALL_RESNET18, is_correct),
    24,
)
PATCH_COUNTS = [
    Measure("patches until right", "insertion", lambda row: row["flip"], (0, math.inf), digits=1),
    Measure("patches until wrong", "deletion", lambda row: row["flip"], (0, math.inf), digits=1),
]

TABLES = {
    "moxi_fig4_resnet18": PaperTable(
        "MoXI, Fig. 4: ResNet-18 at 112 pixels, with MoXI as the reference",
        [
            Line(name, measure, Source(RESNET18_RUN, name), Source(RESNET18_RUN, "moxi_fast"))
            for name in ("moxi_minus", "gradcam", "kernel_shap")
            for measure in PATCH_COUNTS
        ],
    ),
}
