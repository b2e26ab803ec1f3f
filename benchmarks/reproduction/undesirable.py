"""Tables 1 and 2 of F-TC and F-NTC (arXiv:1909.12446), with ResNet-18 on ImageNet.

The result is the mask after the last of 200 steps, with the paper's constant learning rate and
without noise. The paper uses 1,000 images, and also VGG-19. `undesirable_torchvision` takes 100
random images, and `undesirable_tables` takes 200 uncertain images with `resnet18.a1_in1k`.
"""

import math
from dataclasses import replace

from benchmarks.reproduction.definitions import (
    ImageList,
    Line,
    Measure,
    PaperTable,
    Prediction,
    Row,
    Run,
    Source,
    accept_any,
    claim_level,
)
from pipeline.studies.undesirable.measurements import compute_phi

MAX_PROBABILITY = 0.9
"""Blurring the published 3.6% of an image costs 0.1 in the loss, which the gain must repay."""


def has_probability_to_gain(prediction: Prediction) -> bool:
    """Return whether the top class has a probability of at most `MAX_PROBABILITY`."""
    return prediction.probability <= MAX_PROBABILITY


RUN = Run(
    "undesirable_tables",
    ("experiment=undesirable_tables_released",),
    ImageList(("model=resnet18",), has_probability_to_gain),
    200,
    job="undesirable",
)
TORCHVISION_MODEL = ("model=timm", "model.name=resnet18.tv_in1k")
TORCHVISION_RUN = Run(
    "undesirable_torchvision",
    (*RUN.overrides, *TORCHVISION_MODEL),
    ImageList(TORCHVISION_MODEL, accept_any),
    100,
    job="undesirable",
)
PHI = Measure("phi, %", None, lambda row: row["phi"], (-math.inf, 100), digits=1)
RANDOM_PHI = Measure(
    "phi of random masks of the same area, %",
    None,
    lambda row: compute_phi(row["residual_before"], row["residual_random"]),
    (-math.inf, 100),
    digits=1,
)
AREA = Measure(
    "undesirable pixels, %", None, lambda row: 100 * row["undesirable"], (0, 100), digits=2
)


def restrict_to_uncertain_images(measure: Measure) -> Measure:
    """Leave out the images whose top probability is above `MAX_PROBABILITY`."""

    def read(row: Row) -> float | None:
        return measure.read(row) if row["probability_before"] <= MAX_PROBABILITY else None

    return replace(measure, name=f"{measure.name}, p <= {MAX_PROBABILITY}", read=read)


def build_table(run: Run, subject: str) -> PaperTable:
    """Describe both of the paper's tables. `subject` names the run's weights and images."""
    f_tc, f_ntc = Source(run, "f_tc"), Source(run, "f_ntc")
    lines = [
        Line("F-TC", PHI, f_tc, claim=claim_level(44.898)),
        Line("F-NTC", PHI, f_ntc, claim=claim_level(44.688)),
        Line("F-TC", AREA, f_tc, claim=claim_level(3.60)),
        Line("F-NTC", AREA, f_ntc, claim=claim_level(3.98)),
        Line("F-TC", RANDOM_PHI, f_tc),
        Line("F-NTC", RANDOM_PHI, f_ntc),
        Line("F-NTC against F-TC", PHI, f_ntc, f_tc),
    ]
    if run.images and run.images.accepts is accept_any:
        lines += [
            Line(line.label, restrict_to_uncertain_images(line.measure), line.source)
            for line in lines
            if line.claim
        ]
    return PaperTable(f"F-TC and F-NTC, Tables 1 and 2: {subject}", lines)


TABLES = {
    "undesirable_tables": build_table(
        RUN, f"ResNet-18, images with a top probability of at most {MAX_PROBABILITY}"
    ),
    "undesirable_torchvision": build_table(
        TORCHVISION_RUN, "torchvision's ResNet-18, random images"
    ),
}
