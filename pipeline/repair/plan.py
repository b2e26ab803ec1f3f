"""Divide the images of a run into two roles, and decide which pairs are built from each."""

from collections.abc import Sequence
from itertools import cycle
from typing import NamedTuple

from ..errors import UsageError
from ..findings.concepts.verdicts import Concept
from ..findings.results import AnyFinding, StoredFindings
from ..findings.rows import ImageRecord
from ..findings.sampling import has_context, shuffle_images

ROLES = ("report", "fit")
"""The images of each class take these roles in turn."""
MAX_CLASS_IMAGES = 240
"""This many images of a finding's class are used, even if the random sample has fewer."""
MAX_PAIRS_OF_OTHER_FINDINGS = 96
"""The number of report images on which a finding is tested if it is not repaired."""


class Edit(NamedTuple):
    """The request to build the pairs of one finding from one image.

    Attributes:
        finding: The ID of the finding.
        donor: The index of the planned image that fills the control's region. A cue has none.
        host: The index of the planned image onto which the region is pasted. A cue has none.
    """

    finding: str
    donor: int | None = None
    host: int | None = None


class PlannedImage(NamedTuple):
    """One image of a repair. It is stored in JSON as a list.

    Attributes:
        record: The image, without the cells of its evidence.
        role: `fit` or `report`.
        is_sampled: Whether it belongs to the random sample of all images, which accuracies use.
        edits: The pairs to build. Their donors and hosts have the same role.
    """

    record: ImageRecord
    role: str
    is_sampled: bool
    edits: list[Edit]


def get_class(image: ImageRecord) -> int:
    """Return the label of an image, or its prediction if it has no usable label.

    Args:
        image: The image.

    Returns:
        Its label, or the original model's prediction if it has no label.
    """
    return image.label if has_label(image) and image.label is not None else image.prediction


def has_label(image: ImageRecord) -> bool:
    """Check whether an image is labelled with one of the model's classes.

    Args:
        image: The image.

    Returns:
        False for a missing label, and for a negative label, which stands for an unknown class.
    """
    return image.label is not None and image.label >= 0


def select_findings(stored: StoredFindings, ids: Sequence[str]) -> list[AnyFinding]:
    """Look up the findings that the user wants to repair.

    Args:
        stored: The results of the search.
        ids: The setting `findings`.

    Returns:
        The findings or concepts, sorted by ID and without duplicates.

    Raises:
        UsageError: If there is no ID, or if an ID is unknown or names the object itself.
    """
    if not ids:
        listed = ",".join(finding.id for finding in stored.findings)
        raise UsageError(
            "findings=[]: Nothing was chosen for the repair. "
            + (
                f"List IDs from the report, such as 'findings=[{listed}]'."
                if listed
                else "The run has no findings, but you can give the ID of a concept in its report."
            )
        )
    try:
        chosen = [stored.find(finding_id) for finding_id in sorted(set(ids))]
    except UsageError as error:
        raise UsageError(f"findings={error}") from None
    for finding in chosen:
        if isinstance(finding, Concept) and finding.role == "object":
            raise UsageError(
                f"findings={finding.id}: This concept is the object itself, on which the model "
                "should rely. If it is not, mark it with `pixel-quorum findings out=<run> "
                f"'context=[{finding.id}]'` first."
            )
    return chosen


def plan_images(
    stored: StoredFindings, chosen: Sequence[AnyFinding], n_images: int
) -> list[PlannedImage]:
    """Choose the images of a repair, with their roles and their edits.

    Args:
        stored: The results of the search, all of whose findings are tested on the report images.
        chosen: The findings to repair.
        n_images: The size of the random sample.

    Returns:
        The images in a random order that depends only on their names.
    """
    chosen_ids = {finding.id for finding in chosen}
    others = [finding for finding in stored.findings if finding.id not in chosen_ids]
    shuffled = _list_distinct_images(stored)
    sampled = set(shuffled[:n_images])
    selected = set(sampled)
    for finding in [*chosen, *(other for other in others if isinstance(other, Concept))]:
        members = [image for image in shuffled if get_class(image) == finding.target]
        selected.update(members[:MAX_CLASS_IMAGES])
    images = [image for image in shuffled if image in selected]

    # A cue is estimated from these images, so the counter-examples contain their pixels.
    cue_sources = {
        ImageRecord(*values).content.split()[0]
        for finding in chosen
        if not isinstance(finding, Concept)
        for values in finding.group["tried"]
    }
    free = [image for image in images if image.content.split()[0] not in cue_sources]
    free.sort(key=get_class)
    roles = dict(zip(free, cycle(ROLES), strict=False))
    plan = [PlannedImage(image, roles.get(image, "fit"), image in sampled, []) for image in images]
    for finding in chosen:
        for role in ROLES:
            _plan_edits(plan, finding, role)
    for finding in others:
        _plan_edits(plan, finding, "report", MAX_PAIRS_OF_OTHER_FINDINGS)
    return plan


def _list_distinct_images(stored: StoredFindings) -> list[ImageRecord]:
    """Return the run's images in random order. Copies are left out, so no two roles share one."""
    columns = [name for name in ImageRecord._fields if name != "cells"]
    rows = stored.evidence.select(columns).to_pylist()
    distinct: dict[str, ImageRecord] = {}
    dataset = stored.evidence["dataset"][0].as_py()
    for image in shuffle_images((ImageRecord(**row, cells="") for row in rows), dataset):
        if not stored.duplicates.is_copy(image.shard, image.key):
            distinct.setdefault(image.content.split()[0], image)  # The other words are annotations.
    return list(distinct.values())


def _plan_edits(
    plan: Sequence[PlannedImage], finding: AnyFinding, role: str, limit: int | None = None
) -> None:
    """Add a finding's edit to the images of one role that suit it, or to the first `limit`."""
    images = {index: image.record for index, image in enumerate(plan) if image.role == role}
    others = [
        index
        for index, image in images.items()
        if finding.target not in (image.prediction, image.label)
    ]
    if not isinstance(finding, Concept):
        # Every image is searched for a cue that is repaired.
        for index in images if limit is None else others[:limit]:
            plan[index].edits.append(Edit(finding.id))
        return

    def is_usable(index: int) -> bool:
        """Return whether an image has the annotations that the finding's tests need."""
        return not finding.row["cut_object"] or has_context(images[index])

    members = [index for index, image in images.items() if get_class(image) == finding.target]
    donors = list(filter(is_usable, others))
    hosts = donors[1:] + donors[:1]
    triples = zip(filter(is_usable, members), cycle(donors), cycle(hosts), strict=False)
    # The intervals need independent pairs, so no donor serves two report images.
    n_triples = min(len(donors), limit or len(donors)) if role == "report" else None
    for member, donor, host in list(triples)[:n_triples]:
        plan[member].edits.append(Edit(finding.id, donor, host))
