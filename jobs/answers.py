"""Test explanations of boxes, masks and words on images of digits, where the evidence is known.

The command generates images with two or three handwritten digits. It trains a detector, a segmenter
and a small language model that reads the digits. It then explains one answer of each network for
every image, and prints how often the first region lies on the digit that the answer is about. If
you run it again, it computes only what is missing.

    pixel-quorum answers out=runs/answers
    pixel-quorum answers out=runs/boxes '~explained.mask' '~explained.words'
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING, Any

from pixel_quorum.core.components.limits import at_least, inside, setting
from pixel_quorum.core.components.metric_settings import check_single_metric
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config import entry_point, record_command
from pixel_quorum.runtime.config.job_schemas import CurvesConfig

if TYPE_CHECKING:
    from pixel_quorum.runtime.run.outcome import Outcome


@dataclass(frozen=True)
class AnswersConfig(CurvesConfig):
    """The settings of an evaluation, plus those of the images and networks.

    For each kind of answer, `explained` holds the settings that differ from the shared settings,
    and the number of training steps. conf/answers.yaml describes all settings.
    """

    model: Any = None
    explained: dict[str, Any] = field(default_factory=dict)
    pictures: int = setting(200, at_least(1))
    test_share: float = setting(0.2, inside(0, 1))
    seed: int = setting(0, at_least(0))
    confidence: float = setting(0.95, inside(0, 1))


@entry_point("answers", AnswersConfig)
def main(config: AnswersConfig, settings: dict[str, Any]) -> None:
    """Generate, train and evaluate whatever is missing, and print the hit rates.

    An answer is the model output that is explained, such as a detected box or a mask.
    """
    import numpy as np

    from pixel_quorum.core.storage import RunDir, Storage
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.data.packing import pack_shards, plan_packing
    from pixel_quorum.runtime.completion import report_row_counts

    from .reproductions.digits import hit_rates
    from .reproductions.digits.images import DigitImageSource, DigitPainter
    from .reproductions.digits.networks import NETWORKS, prepare_network
    from .reproductions.setsum.digits import load_digit_splits

    check_single_metric(config.metrics)
    for kind in config.explained:
        if kind not in NETWORKS:
            raise UsageError(
                f"explained.{kind}: There is no such kind of answer. Use one of "
                f"{', '.join(NETWORKS)}."
            )
    run = RunDir(config.out, CURVES)
    if not run.is_local:
        raise UsageError(
            f"out={run.out}: This command saves networks as files. Give a local directory."
        )

    train_digits, test_digits = load_digit_splits(test_share=config.test_share, seed=config.seed)
    rng = np.random.default_rng([config.seed, 2])
    test_images = DigitPainter(test_digits).draw(config.pictures, rng)
    plan = plan_packing(DigitImageSource(test_images), name="digits")
    source = {"seed": config.seed, "pictures": len(test_images)}
    pack_shards(plan, Storage(run.path("pictures")), source=source)

    shared_settings = {key: value for key, value in settings.items() if key != "explained"}
    evaluations = {}
    for kind, overrides in config.explained.items():
        steps = overrides.pop("steps")
        folder = Path(run.path("networks", kind))
        # A model elsewhere is the user's own, and is not trained.
        if Path(overrides["model"]["name"]).absolute() == folder.absolute():
            prepare_network(kind, folder, train_digits, test_images, steps=steps, seed=config.seed)
        evaluations[kind] = shared_settings | overrides
    outcomes = _run_evaluations(evaluations)

    columns = [*hit_rates.ORDER_COLUMNS, *hit_rates.ANSWER_COLUMNS]
    counts = {
        kind: hit_rates.count_hits(
            outcome.scope.open(run.out, CURVES).read(columns).to_pylist(),
            test_images,
            outcome.fingerprints,
        )
        for kind, outcome in outcomes.items()
    }
    print(f"\n{hit_rates.format_hit_rates(counts, config.confidence)}\n")
    for kind, outcome in outcomes.items():
        print(f"{kind}: ", end="")
        report_row_counts(outcome)
    print(f"next: pixel-quorum aggregate {quote(f'out={run.out}')}")


def _run_evaluations(evaluations: Mapping[str, dict[str, Any]]) -> dict[str, Outcome]:
    """Run one evaluation per kind of explained model output, and return the outcomes by kind.

    The error that ends an evaluation early is raised at once.
    """
    from pixel_quorum.runtime.run.session import RunSession
    from pixel_quorum.runtime.run.stopping import listen_for_stop

    outcomes = {}
    with (
        listen_for_stop(next(iter(evaluations.values()))) as stop,
        RunSession(
            "curves", stop, record=record_command, cells=len(evaluations), advises=True
        ) as session,
    ):
        for kind, settings in evaluations.items():
            outcome = session.complete(settings, kind)
            if outcome.error is not None:
                raise outcome.error
            if outcome.computed_images:
                print(f"{kind}: {outcome.format_summary()}")
            outcomes[kind] = outcome
    return outcomes


if __name__ == "__main__":
    main()
