"""Tables 1 and 2 and Figs. 3 and 4 of F-TC and F-NTC (arXiv:1909.12446), with ResNet-18.

The result is the mask after the last of 200 steps, with the paper's constant learning rate. The
paper uses 1,000 ImageNet images, and also VGG-19. `undesirable_torchvision` takes 100 random
images, and `undesirable_tables` takes 200 uncertain images with `resnet18.a1_in1k`.

`undesirable_noise` adds noise to the normalised image at each step, like the public code on which
the paper probably builds. The masks are then evaluated without noise. `undesirable_trials` repeats
that optimisation five times, because all trials would be equal without noise. It compares all pairs
of an image's masks. The paper only shows pictures, so the claim is that its regularisers make the
masks more similar than the base loss does.

The noise has a standard deviation of 0.2. The penalties on the mask are means over its 784 cells.
With the sums that the paper prints, the best mask blurs at most a third of a single cell. Fully
blurring 3.6% of an image, the paper's share of undesirable pixels, costs about 0.1.
"""

import math
from dataclasses import replace
from functools import partial

import numpy as np

from benchmarks.reproduction.definitions import (
    TORCHVISION_MODEL,
    Claim,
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
from pixel_quorum.studies.undesirable.measurements import compute_phi
from pixel_quorum.studies.undesirable.statistics import (
    SIMILARITY_SIDE_PIXELS,
    measure_mask_similarity,
)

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
TORCHVISION_RUN = Run(
    "undesirable_torchvision",
    (*RUN.overrides, *TORCHVISION_MODEL),
    ImageList(TORCHVISION_MODEL, accept_any),
    100,
    job="undesirable",
)
NOISE = 0.2
N_TRIALS = 5
NOISY_RUN = replace(
    TORCHVISION_RUN,
    name="undesirable_noise",
    overrides=(
        *TORCHVISION_RUN.overrides,
        *(f"methods.{name}.noise={NOISE}" for name in ("f_tc", "f_ntc")),
    ),
    n=50,
)
TRIALS_RUN = replace(
    NOISY_RUN,
    overrides=(
        *NOISY_RUN.overrides,
        *("methods=[undesirable_base,f_tc,f_ntc]", f"trials={N_TRIALS}"),
        *(f"methods.undesirable_base.noise={NOISE}", "methods.undesirable_base.decay=none"),
    ),
    n=12,
)
"""It shares the directory of `NOISY_RUN`, whose masks are its first trial."""
PHI = Measure("phi, %", None, lambda row: row["phi"], (-math.inf, 100), digits=1)
RANDOM_PHI = Measure(
    "phi of random masks of the same area, %",
    None,
    lambda row: float(compute_phi(row["residual_before"], row["residual_random"])),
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


def read_similarity(index: int, row: Row) -> float | None:
    """Return the IoU (0) or the correlation (1) of an image's masks, or None if it is undefined."""
    masks = [trial["mask"] for trial in row["trials"] if trial["status"] == "ok"]
    if len(masks) < N_TRIALS:
        return None
    similarity = measure_mask_similarity(np.float32(masks), side=SIMILARITY_SIDE_PIXELS)[index]
    return None if math.isnan(similarity) else similarity


def build_trials_table() -> PaperTable:
    """Describe the similarity of repeated masks, with the base loss as the reference."""
    base = Source(TRIALS_RUN, "undesirable_base")
    measures = [
        Measure("IoU of the undesirable pixels", None, partial(read_similarity, 0)),
        Measure("correlation of the masks", None, partial(read_similarity, 1), (-1, 1)),
    ]
    lines = [
        Line(label, measure, Source(TRIALS_RUN, method), base, Claim("higher", low=0))
        for measure in measures
        for method, label in (("f_tc", "F-TC"), ("f_ntc", "F-NTC"))
    ]
    return PaperTable(f"F-TC and F-NTC, Figs. 3 and 4: {N_TRIALS} trials with noise", lines)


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
    "undesirable_noise": build_table(NOISY_RUN, f"torchvision's ResNet-18, noise of {NOISE}"),
    "undesirable_trials": build_trials_table(),
}
