"""Explain boxes, regions and words about handwritten digits, where the evidence is known.

Draws pictures with two or three digits, trains a detector, a segmenter and a small language model
that reads digits out, explains an answer of each about every picture, and prints how often the
first player lies on the digit that the answer is about. The same command again makes only what is
missing.

    pixel-quorum answers out=runs/answers
    pixel-quorum answers out=runs/boxes '~explained.mask' '~explained.words'
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING, Any

from jobs.evaluate import EvaluateConfig, report_row_counts
from pipeline.components.limits import at_least, inside, setting
from pipeline.config import entry_point, record_command
from pipeline.errors import UsageError

if TYPE_CHECKING:
    from pipeline.run.outcome import Outcome


@dataclass
class AnswersConfig(EvaluateConfig):
    """Settings: those of an evaluation; in `explained`, by kind of answer, what differs from it and
    the steps of its network's training. See conf/answers.yaml."""

    model: Any = None
    explained: dict[str, Any] = field(default_factory=dict)
    pictures: int = setting(200, at_least(1))
    test_share: float = setting(0.2, inside(0, 1))
    seed: int = setting(0, at_least(0))
    confidence: float = setting(0.95, inside(0, 1))


@entry_point("answers", AnswersConfig)
def main(settings: dict[str, Any]) -> None:
    """Make what is missing, and print the table."""
    import numpy as np

    from pipeline.data.packing import pack_shards, plan_packing
    from pipeline.evaluation.rows import CURVES
    from pipeline.reproductions.digits import hit_rates
    from pipeline.reproductions.digits.images import DigitImageSource, DigitPainter
    from pipeline.reproductions.digits.networks import NETWORKS, prepare_network
    from pipeline.reproductions.setsum.digits import load_digit_splits
    from pipeline.storage import RunDir
    from pipeline.storage.directory import Storage

    explained, seed = settings.pop("explained"), settings["seed"]
    if others := [kind for kind in explained if kind not in NETWORKS]:
        raise UsageError(f"explained.{others[0]}: use {', '.join(NETWORKS)}")
    run = RunDir(settings["out"], CURVES)
    if not run.is_local:
        raise UsageError(f"out={run.out}: networks are trained into it; give a folder")
    train, test = load_digit_splits(test_share=settings["test_share"], seed=seed)
    pictures = DigitPainter(test).draw(settings["pictures"], np.random.default_rng([seed, 2]))
    plan = plan_packing(DigitImageSource(pictures), name="digits")
    pack_shards(
        plan, Storage(run.path("pictures")), source={"seed": seed, "pictures": len(pictures)}
    )
    cells = {}
    for kind, given in explained.items():
        steps, folder = given.pop("steps"), Path(run.path("networks", kind))
        if Path(given["model"]["name"]).absolute() == folder.absolute():
            prepare_network(kind, folder, train, pictures, steps=steps, seed=seed)
        cells[kind] = settings | given
    outcomes = _explained(cells)
    names = (*hit_rates.COLUMNS, *hit_rates.ANSWER_COLUMNS)
    rows = run.read([*names]).to_pylist()
    found = {
        kind: hit_rates.count_hits(rows, pictures, outcome.fingerprints)
        for kind, outcome in outcomes.items()
    }
    print(f"\n{hit_rates.format_hit_rates(found, settings['confidence'])}\n")
    for kind, outcome in outcomes.items():
        print(f"{kind}: ", end="")
        report_row_counts(outcome)
    print(f"next: pixel-quorum aggregate {quote(f'out={run.out}')}")


def _explained(cells: Mapping[str, dict[str, Any]]) -> "dict[str, Outcome]":
    """What became of each kind, explained by one Ray after the other. Raises what ended one
    early."""
    from pipeline.run.lock import listen_for_stop
    from pipeline.run.session import RunSession

    outcomes = {}
    with (
        listen_for_stop(next(iter(cells.values()))) as stop,
        RunSession("curves", stop, record=record_command, cells=len(cells)) as session,
    ):
        for kind, settings in cells.items():
            outcome = outcomes[kind] = session.complete(settings, kind)
            if outcome.error is not None:
                raise outcome.error
            if outcome.computed_images:
                print(f"{kind}: {outcome.format_summary()}")
    return outcomes


if __name__ == "__main__":
    main()
