"""Reproduce Visual Set-Sum (MoXI, Fig. 2): train a classifier, explain it and plot the accuracy.

The command trains a classifier on 2 x 2 composites of digits, and runs MoXI and its baselines on
unseen composites. It plots the accuracy on partly visible composites into <out>/setsum.png. If you
run it again, it computes only what is missing.

    pixel-quorum setsum out=runs/setsum
    pixel-quorum setsum out=runs/setsum masking=zero
    pixel-quorum setsum out=runs/plain training.softness=0
    pixel-quorum setsum out=runs/whole training.blanking=false
"""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from pixel_quorum.core.components.limits import above, at_least, inside, setting
from pixel_quorum.core.components.metric_settings import check_single_metric
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config import entry_point, record_command
from pixel_quorum.runtime.config.job_schemas import CurvesConfig

if TYPE_CHECKING:
    import numpy as np

    from pixel_quorum.core.storage import RunDir


@dataclass(frozen=True)
class CompositesConfig:
    """The settings of the test composites. conf/setsum.yaml describes them."""

    test: int = setting(2000, at_least(1))
    test_share: float = setting(0.2, inside(0, 1))


@dataclass(frozen=True)
class ClassifierTrainingConfig:
    """The settings of the classifier's training. conf/setsum.yaml describes them."""

    steps: int = setting(3500, at_least(1))
    batch: int = setting(128, at_least(1))
    rate: float = setting(1e-3, above(0))
    weight_decay: float = setting(0.05, at_least(0))
    softness: float = setting(1.0, at_least(0))
    blanking: bool = True


@dataclass(frozen=True)
class SetSumConfig(CurvesConfig):
    """The settings of an evaluation, plus those of the data, the training and the intervals."""

    seed: int = setting(0, at_least(0))
    composites: CompositesConfig = field(default_factory=CompositesConfig)
    training: ClassifierTrainingConfig = field(default_factory=ClassifierTrainingConfig)
    resamples: int = setting(2000, at_least(1))
    confidence: float = setting(0.95, inside(0, 1))


@entry_point("setsum", SetSumConfig)
def main(config: SetSumConfig, settings: dict[str, Any]) -> None:
    """Train, pack and evaluate whatever is missing, then print the table and draw the figure."""
    from pixel_quorum.core.storage import RunDir
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.runtime.completion import report_row_counts
    from pixel_quorum.runtime.run.session import run_study

    check_single_metric(config.metrics)
    if config.curve_points:
        raise UsageError("curve_points: This command needs whole curves. Remove the setting.")
    run = RunDir(config.out, CURVES)
    digits_n4 = _prepare_model_and_data(config, run)
    outcome = run_study("curves", settings, record=record_command)
    if outcome.computed_images:
        forwards_per_s = outcome.counters.forwards / outcome.seconds
        print(
            f"{outcome.computed_images} composites in {outcome.seconds:.0f} s, "
            f"{forwards_per_s:.0f} forward passes/s"
        )
    _report_accuracy(
        config, outcome.scope.open(config.out, CURVES), digits_n4, outcome.fingerprints
    )
    report_row_counts(outcome)


def _prepare_model_and_data(config: SetSumConfig, run: RunDir) -> np.ndarray:
    """Train the classifier, pack the test composites, and return their digits (n, 4)."""
    import numpy as np

    from pixel_quorum.core.storage import Storage
    from pixel_quorum.data.packing import pack_shards, plan_packing

    from .reproductions.setsum import digits, train

    test_share = config.composites.test_share
    train_digits, test_digits = digits.load_digit_splits(test_share=test_share, seed=config.seed)
    rng = np.random.default_rng([config.seed, 2])
    images_nHW, digits_n4 = test_digits.draw_composites(config.composites.test, rng)
    vit = train.load_or_train_classifier(
        Path(config.model["weights"]),
        train.SetSumTraining(seed=config.seed, **asdict(config.training)),
        train_digits,
        width=config.model["width"],
        depth=config.model["depth"],
        test_share=test_share,
    )
    accuracy = train.measure_accuracy(vit, images_nHW, digits.compute_set_sum(digits_n4))
    print(
        f"The test accuracy is {accuracy:.1%} on {len(images_nHW)} composites of "
        f"{len(test_digits)} unseen digits."
    )
    plan = plan_packing(digits.DigitComposites(images_nHW, digits_n4), name="setsum")
    source = {"seed": config.seed, **asdict(config.composites)}
    pack_shards(plan, Storage(run.path("composites")), source=source)
    return digits_n4


def _report_accuracy(
    config: SetSumConfig, run: RunDir, digits_n4: np.ndarray, fingerprints: Mapping[str, str]
) -> None:
    """Print the table of each method's insertion accuracy, and write the figure."""
    from .reproductions.setsum import figure

    keys, curves = figure.collect_top1_curves(run.read(), fingerprints)
    result = figure.summarise_accuracy(
        curves,
        digits_n4[[int(key) for key in keys]],
        resamples=config.resamples,
        confidence=config.confidence,
    )
    print(f"Insertion on the {len(keys)} composites that are classified correctly:")
    print(figure.format_accuracy_table(result))
    print(f"figure: {figure.write_figure(run, result)}")


if __name__ == "__main__":
    main()
