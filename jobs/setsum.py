"""Visual Set-Sum (MoXI, Fig. 2): train the classifier, explain composites, plot the accuracies.

Trains a classifier of 2 x 2 composites of digits, plays MoXI and its baselines on unseen ones, and
plots the accuracy of partial composites into <out>/setsum.png. The same command again makes only
what is missing.

    pixel-quorum setsum out=runs/setsum
    pixel-quorum setsum out=runs/setsum masking=zero
    pixel-quorum setsum out=runs/plain training.softness=0
    pixel-quorum setsum out=runs/whole training.blanking=false
"""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from jobs.evaluate import EvaluateConfig, report_row_counts
from pipeline.components.limits import above, at_least, inside, setting
from pipeline.config import entry_point, record_command


@dataclass
class CompositesConfig:
    """Composites of digits: see conf/setsum.yaml."""

    test: int = setting(2000, at_least(1))
    test_share: float = setting(0.2, inside(0, 1))


@dataclass
class ClassifierTrainingConfig:
    """How the classifier is trained: see conf/setsum.yaml."""

    steps: int = setting(3500, at_least(1))
    batch: int = setting(128, at_least(1))
    rate: float = setting(1e-3, above(0))
    weight_decay: float = setting(0.05, at_least(0))
    softness: float = setting(1.0, at_least(0))
    blanking: bool = True


TrainingConfig = ClassifierTrainingConfig  # as earlier releases called it


@dataclass
class SetSumConfig(EvaluateConfig):
    """Settings: those of an evaluation, and what it stands on."""

    seed: int = setting(0, at_least(0))
    composites: CompositesConfig = field(default_factory=CompositesConfig)
    training: ClassifierTrainingConfig = field(default_factory=ClassifierTrainingConfig)
    resamples: int = setting(2000, at_least(1))
    confidence: float = setting(0.95, inside(0, 1))


@entry_point("setsum", SetSumConfig)
def main(settings: dict[str, Any]) -> None:
    """Make what is missing, print the table and draw the figure."""
    import numpy as np

    from pipeline import studies
    from pipeline.data.packing import pack_shards, plan_packing
    from pipeline.evaluation.rows import CURVES
    from pipeline.reproductions.setsum import digits, figure
    from pipeline.reproductions.setsum.train import (
        SetSumTraining,
        load_or_train_classifier,
        measure_accuracy,
    )
    from pipeline.run.session import run_study
    from pipeline.storage import RunDir
    from pipeline.storage.directory import Storage

    place = RunDir(settings["out"], CURVES)
    seed, composites = settings["seed"], settings["composites"]
    share, model = composites["test_share"], settings["model"]
    train, test = digits.load_digit_splits(test_share=share, seed=seed)
    images_nHW, digits_n4 = test.draw_composites(
        composites["test"], np.random.default_rng([seed, 2])
    )
    vit = load_or_train_classifier(
        Path(model["weights"]),
        SetSumTraining(seed=seed, **settings["training"]),
        train,
        width=model["width"],
        depth=model["depth"],
        test_share=share,
    )
    labels_n = digits.compute_set_sum(digits_n4)
    correct = measure_accuracy(vit, images_nHW, labels_n)
    print(f"test accuracy {correct:.1%} on {len(labels_n)} composites of {len(test)} unseen digits")
    plan = plan_packing(digits.DigitComposites(images_nHW, digits_n4), name="setsum")
    pack_shards(plan, Storage(place.path("composites")), source={"seed": seed, **composites})
    outcome = run_study("curves", settings, record=record_command)
    if outcome.computed_images:
        rate = outcome.counters.forwards / outcome.seconds
        print(
            f"{outcome.computed_images} composites in {outcome.seconds:.0f} s, {rate:.0f} forwards/s"
        )
    keys, curves = figure.collect_top1_curves(
        place.read(), studies.build_work("curves", settings).fingerprints
    )
    found = figure.summarise_accuracy(
        curves,
        digits_n4[[int(key) for key in keys]],
        resamples=settings["resamples"],
        confidence=settings["confidence"],
    )
    print(f"insertion over the {len(keys)} composites classified correctly")
    print(figure.format_accuracy_table(found))
    print(f"figure: {figure.write_figure(place, found)}")
    report_row_counts(outcome)


if __name__ == "__main__":
    main()
