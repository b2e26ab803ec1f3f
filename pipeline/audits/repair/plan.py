"""Choose the images of a repair, their folds, and the pairs that are built from each."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import cycle
from typing import Any, NamedTuple

import numpy as np

from ...analysis.statistics.units import Units, assign_folds, iter_image_names
from ...errors import UsageError
from ..findings.image_rows import MAX_SAMPLED_IMAGES, mark_sampled
from ..findings.results import AnyFinding, StoredFindings
from ..findings.rows import ImageRecord
from ..findings.sampling import draw_sort_keys, has_context, select_independent
from ..verdict.results import Verdict
from .groups import Grouping
from .options import RepairOptions

MAX_CLASS_IMAGES = 240
"""This many images of a finding's class are used, even if the random sample has fewer."""
MIN_IMAGES_OF_GROUP = 64
FIELD_SHARD_PREFIX = "field\t"
"""It keeps the names of the field images apart from those of the audited images."""
MAX_TESTS = 256
MAX_TESTS_OF_OTHER_FINDINGS = 96
"""The number of images on which a finding is tested if it is repaired, and if it is not.

The fit hides pixels under black or under other surroundings, and the test hides them under the mean
colour. A cue is fitted at full strength, and tested at 80% (`faint`). The full strength decides
only if the original model ignores the faint cue.
"""

N_FOLDS = 4
NO_FOLD = -1
"""The fold of an image that every fit uses, and that therefore measures nothing."""


class Edit(NamedTuple):
    """The request to build the pairs of one finding from one image.

    Attributes:
        finding: The ID of the finding.
        is_tested: Whether to build the tests. A repaired finding always gets counter-examples.
        donor: The index of the planned image that fills the control's region. A cue has none.
        host: The index of the planned image onto which the region is pasted. A cue has none.
    """

    finding: str
    is_tested: bool
    donor: int | None = None
    host: int | None = None


class PlannedImage(NamedTuple):
    """One image of a repair. It is stored in JSON as a list.

    Attributes:
        record: The image, without the cells of its evidence.
        fold: The number of its fold, or `NO_FOLD`.
        is_sampled: Whether it belongs to the random sample of all images, which accuracies use.
        edits: The pairs to build. Their donors and hosts are in the same fold.
    """

    record: ImageRecord
    fold: int
    is_sampled: bool
    edits: list[Edit]

    @property
    def is_exported(self) -> bool:
        """Whether training images are made from it. The other half can test the new training."""
        return self.fold == NO_FOLD or self.fold % 2 == 1


def get_class(image: ImageRecord) -> int:
    """Return the label of an image, or its prediction if it has no usable label."""
    return image.label if has_label(image) and image.label is not None else image.prediction


def has_label(image: ImageRecord) -> bool:
    """Check whether an image is labelled with one of the model's classes.

    A negative label stands for an unknown class.
    """
    return image.label is not None and image.label >= 0


def is_from_field(image: ImageRecord) -> bool:
    """Check whether an image was given as `field`."""
    return image.shard.startswith(FIELD_SHARD_PREFIX)


def select_findings(verdict: Verdict, options: RepairOptions) -> list[AnyFinding]:
    """Return the chosen findings and concepts by ID. Error slices need no edits, and are omitted.

    Raises UsageError if an ID is unknown or names the object itself.
    """
    ids = set(options.findings) - {group.id for group in verdict.failure_groups}
    try:
        chosen = [verdict.stored.find(finding_id) for finding_id in sorted(ids)]
    except UsageError as error:
        raise UsageError(f"findings={error}") from None
    for finding in chosen:
        if finding.role == "object":
            raise UsageError(
                f"findings={finding.id}: This concept is the object itself, on which the model "
                "should rely. If it is not, mark it with `pixel-quorum findings out=<run> "
                f"'context=[{finding.id}]'` first."
            )
    return chosen


def plan_images(
    stored: StoredFindings,
    chosen: Sequence[AnyFinding],
    groupings: Sequence[Grouping],
    n_images: int,
    field: Sequence[ImageRecord] = (),
    units: Units | None = None,
) -> list[PlannedImage]:
    """Choose the images of a repair, in a random order that depends only on their names.

    Every class and every group is spread evenly over the folds, as far as the units allow. A rare
    group gets images beyond the random sample. `units` must cover the `field` images, if any.
    """
    units = units or stored.units
    chosen_ids = {finding.id for finding in chosen}
    others = [finding for finding in stored.findings if finding.id not in chosen_ids]
    shuffled = _list_images(stored, groupings)
    if len(stored.evidence) > MAX_SAMPLED_IMAGES:  # Only half of that sample is of all classes.
        n_images = min(n_images, MAX_SAMPLED_IMAGES // 2)
    sampled = set(shuffled[:n_images])
    selected = set(sampled)
    for finding in [*chosen, *(other for other in others if other.needs_partners)]:
        members = [image for image in shuffled if get_class(image) == finding.target]
        selected.update(members[:MAX_CLASS_IMAGES])
    for grouping in groupings:
        selected.update(shuffled[index] for index in _sample_groups(shuffled, grouping))
    images = [image for image in shuffled if image in selected]

    # A cue is estimated from these images, so the counter-examples contain their pixels.
    cue_sources = {
        ImageRecord(*values)
        for finding in chosen
        if not finding.needs_partners
        for values in finding.group["tried"]
    }
    stratified = sorted(
        [*field, *images],
        key=lambda image: (
            not is_from_field(image),
            has_label(image),
            get_class(image),
            has_context(image),
            [grouping.numbers.get(image[:2], 0) for grouping in groupings],
        ),
    )
    folds = divide_into_folds(stratified, units, cue_sources)
    independent = set(select_independent(images, stored.units))
    plan = [PlannedImage(image, folds[image], image in sampled, []) for image in images]
    for finding in [*chosen, *others]:
        is_chosen = finding.id in chosen_ids
        n_tests = (MAX_TESTS if is_chosen else MAX_TESTS_OF_OTHER_FINDINGS) // N_FOLDS
        for fold in (NO_FOLD, *range(N_FOLDS)):
            members = {
                index: image.record for index, image in enumerate(plan) if image.fold == fold
            }
            for index, edit in _iter_edits(members, finding, 0 if fold == NO_FOLD else n_tests):
                is_tested = edit.is_tested and members[index] in independent
                if is_chosen or is_tested:
                    plan[index].edits.append(edit._replace(is_tested=is_tested))
    return plan + [PlannedImage(image, folds[image], True, []) for image in field]


def _sample_groups(images: Iterable[Sequence[Any]], grouping: Grouping) -> Iterator[int]:
    """Yield the indices of the first `MIN_IMAGES_OF_GROUP` images of each group."""
    counts = Counter[int]()
    for index, (shard, key, *_) in enumerate(images):
        counts[number := grouping.numbers.get((shard, key), 0)] += 1
        if counts[number] <= MIN_IMAGES_OF_GROUP:
            yield index


def _list_images(stored: StoredFindings, groupings: Sequence[Grouping]) -> list[ImageRecord]:
    """Return the run's sample of images in random order, with enough images of each group."""
    order_n = draw_sort_keys(stored.evidence).argsort(kind="stable")
    columns = [name for name in ImageRecord._fields if name != "cells"]
    rows = stored.evidence.select(columns).take(order_n)
    is_listed_n = mark_sampled(stored.evidence)[order_n]
    for grouping in groupings:
        is_listed_n[list(_sample_groups(iter_image_names(rows), grouping))] = True
    return [ImageRecord(**row, cells="") for row in rows.filter(is_listed_n).to_pylist()]


def _iter_edits(
    images: Mapping[int, ImageRecord], finding: AnyFinding, n_tests: int
) -> Iterator[tuple[int, Edit]]:
    """Yield the index and the edit of each image of one fold that suits a finding."""
    others = [
        index
        for index, image in images.items()
        if finding.target not in (image.prediction, image.label)
    ]
    if not finding.needs_partners:
        tested = set(others[:n_tests])
        yield from ((index, Edit(finding.id, index in tested)) for index in images)
        return

    def is_usable(index: int) -> bool:
        """Return whether an image has the annotations that the finding's tests need."""
        return not finding.needs_objects or has_context(images[index])

    members = [index for index, image in images.items() if get_class(image) == finding.target]
    donors = list(filter(is_usable, others))
    hosts = donors[1:] + donors[:1]
    triples = zip(filter(is_usable, members), cycle(donors), cycle(hosts), strict=False)
    for number, (member, donor, host) in enumerate(triples):
        # The intervals need independent pairs, so no donor serves two tests.
        yield member, Edit(finding.id, number < min(n_tests, len(donors)), donor, host)


def divide_into_folds(
    images: Sequence[ImageRecord], units: Units, seen_by_all: Collection[ImageRecord]
) -> dict[ImageRecord, int]:
    """Deal the units to the folds in turn. The units of `seen_by_all` get `NO_FOLD`."""
    first_by_content: dict[str, ImageRecord] = {}
    # Equal files share a fold even if the search for copies is switched off.
    firsts = [
        first_by_content.setdefault(image.content.split()[0], image)
        for image in (*images, *seen_by_all)
    ]
    unit_n, seen_units = np.split(units.number_images(firsts), [len(images)])
    is_free_n = ~np.isin(unit_n, seen_units)
    fold_n = np.full(len(images), NO_FOLD)
    fold_n[is_free_n] = assign_folds(unit_n[is_free_n], N_FOLDS)
    return dict(zip(images, fold_n.tolist(), strict=True))


def describe_folds(units: Units, n_unjudged: int) -> list[str]:
    """Return sentences on what the cross-validation leaves out, and on what it keeps together."""
    sentences = []
    if n_unjudged:
        sentences.append(
            f"The figures leave out the {n_unjudged} images from which a cue was estimated, or "
            "that share a subject with them, so they can differ from those of the verdict."
        )
    if units.subjects:
        sentences.append("Each identity was judged by a layer that has not seen it.")
    return sentences
