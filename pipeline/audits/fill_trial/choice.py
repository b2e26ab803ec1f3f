"""Choose the fill of an audit by a trial on a few images, before the long search begins."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any

import numpy as np

from ...core.components import build_from_settings, get_class_path, get_component_name
from ...core.storage import RunDir
from ...core.system.name_hashes import hash_name
from ...data import SampleRef
from ...data.shard_index import ShardIndex
from ...data.shards import Shards
from ...inference.masking.donors import Donors
from ...runtime.run.session import RunSession
from ...studies.base.work import Work
from ..evidence.build import choose_masking
from ..evidence.fill_results import FillChoice, FillResult
from ..evidence.rows import AUDIT
from ..evidence.sentences import describe_fill_choice
from ..findings.base.step_runner import StepInputs
from ..findings.sampling import take_in_turn
from .rows import FILL_TRIAL

TRIAL_IMAGES = 12
"""The images of a trial, which come from the classes in turn, each also with a wrong class.

The usual fill is `token_drop` for a Vision Transformer whose tokens fit the grid, and otherwise
`zero`. A masking that the user gives is only tested. A directory that has evidence for the same
weights keeps its masking without a trial."""
MAX_SAMPLED_SHARDS = 16
MIN_AUDITED_IMAGES = 2 * TRIAL_IMAGES + 1
"""A smaller audit has no trial, because the trial would take longer than the audit."""
SUFFICIENT_RATE = 0.75
"""If the control of the usual fill holds, and this share of the images has evidence that holds
under the unused fill, donors are not tried."""
DONORS = ({"_target_": get_class_path(Donors)}, {"_target_": get_class_path(Donors), "count": 1})
"""The mean of several donors leaves more images with evidence than a single donor does. However, it
is smoother than a real image, and some models take that for a class too."""

Settings = Mapping[str, Any]


def choose_fill(
    session: RunSession,
    requested: Settings,
    work: Work,
    n_images: int,
    log: Callable[[str], object],
) -> dict[str, Any]:
    """Return the settings with both fills of the search for evidence.

    `requested` has the fills that the user has given, which are only tested. A directory that has
    evidence for these weights keeps its fill.
    """
    run = RunDir(requested["out"], AUDIT)
    weights = work.model.weights_hash
    candidates = [choose_masking(requested, work.model)]
    if not requested.get("masking"):
        candidates += [
            choose_masking({**requested, "masking": fill}, work.model) for fill in DONORS
        ]
    has_evidence = any(entry.get("weights_hash") == weights for entry in run.read_all_metadata())
    if has_evidence or n_images < MIN_AUDITED_IMAGES or not requested["evidence"]["controls"]:
        stored = FillChoice.load(run, weights) if has_evidence else None
        kept = (
            settings for settings in candidates if stored and settings["masking"] == stored.masking
        )
        return next(kept, candidates[0])

    log(f"Testing the search for subsets on {TRIAL_IMAGES} images, to check its masking ...")
    refs = islice(_draw_balanced_refs(work.data), TRIAL_IMAGES)
    dataset = StepInputs(run, "findings").select_images(
        requested["dataset"], [(ref.shard, ref.key) for ref in refs]
    )
    if dataset.get("only_with_boxes"):  # The drawn images need not have boxes.
        dataset["only_with_boxes"] = False
    results: list[FillResult] = []
    for settings in candidates:
        results.append(_try_fill(session, {**settings, "dataset": dataset}))
        if _is_decided(results):
            break
    best = _select_best(results)
    choice = FillChoice(results=results, chosen=best, masking=candidates[best]["masking"])
    choice.save(run, weights)
    log(describe_fill_choice(choice))
    if not choice.result.holds:
        log("To skip the long search, press Ctrl-C, and add evidence.enabled=false.")
    return candidates[best]


def _is_decided(results: Sequence[FillResult]) -> bool:
    """Return whether a tested masking is good enough to skip the remaining candidates."""
    usual, *donors = results
    if not donors:
        return usual.holds and usual.n_held >= SUFFICIENT_RATE * usual.n
    return any(result.holds for result in results)


def _select_best(results: Sequence[FillResult]) -> int:
    """Return the index of the fill with most evidence among those that hold, or else 0.

    Donors do not qualify if they make more images fail, as they do if a class is very small.
    """
    qualified = [
        index
        for index, result in enumerate(results)
        if result.holds and result.n_failed <= results[0].n_failed
    ]
    return max(qualified, key=lambda index: results[index].n_held, default=0)


def _try_fill(session: RunSession, settings: Settings) -> FillResult:
    """Search all images of the settings, each with a wrong class too, and count the outcomes."""
    step_settings = {name: value for name, value in settings.items() if name != "label_check"}
    step_settings |= {
        "evidence": settings["evidence"] | {"controls": 1.0},
        "max_failed": 1.0,
        "step_file": settings["dataset"]["keys"],
    }
    outcome = session.complete_step(
        step_settings, stage="Trial of the masking", helper_study=FILL_TRIAL.study
    )
    rows = outcome.scope.open(settings["out"], FILL_TRIAL).read()
    return FillResult.count(rows, get_component_name(build_from_settings(settings, "masking")))


def _draw_balanced_refs(data: Shards) -> Iterator[SampleRef]:
    """Yield the images of a few shards in a reproducible random order, from the classes in turn.

    An added image leaves the order of the others as it is.
    """
    queues: dict[int, list[tuple[int, ShardIndex, int]]] = defaultdict(list)
    shards = data.sample_labels(MAX_SAMPLED_SHARDS, np.random.default_rng(0))
    for index, positions, labels in shards:
        keys = index.keys.take(positions).to_pylist()
        for position, key, label in zip(positions.tolist(), keys, labels.tolist(), strict=True):
            queues[label].append((hash_name("trial", key), index, position))
    ordered = sorted(
        (sorted(queue, key=lambda entry: entry[0]) for queue in queues.values()),
        key=lambda queue: queue[0][0],
    )
    for _, index, position in take_in_turn(ordered):
        yield index.get_ref(position)
