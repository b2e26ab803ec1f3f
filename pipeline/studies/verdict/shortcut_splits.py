"""Pick the images that have the shortcut of another class, or lack that of their own."""

from collections.abc import Iterator

import numpy as np

from ..findings.concepts.verdicts import Concept
from ..findings.results import StoredFindings
from ..findings.wording import format_name, quote_class_name
from .accuracy import LabelledImages
from .split import Split


def list_directed_findings(stored: StoredFindings) -> list[Concept]:
    """Return the findings for which any image can be scored by its features."""
    return [
        finding
        for finding in stored.findings
        if isinstance(finding, Concept) and finding.profile.get("direction")
    ]


def split_by_concepts(images: LabelledImages, stored: StoredFindings) -> Iterator[Split]:
    """Yield the images whose context is unusual for their class, for each context finding.

    Every image is scored along the direction of the context, and has it if its score is nearer to
    the median of the context's class than to that of the other classes. A concept that is a finding
    is treated alike.
    """
    concepts = list_directed_findings(stored)
    if not concepts:
        return
    directions_DQ = np.array([concept.profile["direction"] for concept in concepts], np.float32).T
    scores_nQ = np.full((len(images.names), len(concepts)), np.nan)
    start = 0
    for chunk in images.rows["embedding"].chunks:
        embeddings_nD = np.asarray(chunk.flatten(), np.float32).reshape(-1, len(directions_DQ))
        scores_nQ[start + np.flatnonzero(chunk.is_valid())] = embeddings_nD @ directions_DQ
        start += len(chunk)
    for concept, score_n in zip(concepts, scores_nQ.T, strict=True):
        is_own_n = images.label_n == concept.target
        if is_own_n.all() or not is_own_n.any():
            continue
        own, other = np.nanmedian(score_n[is_own_n]), np.nanmedian(score_n[~is_own_n])
        if own > other:
            unusual_n = (score_n - (own + other) / 2) * np.where(is_own_n, -1, 1)
            condition, own_condition = _describe_concept(concept, stored)
            yield Split(
                kind=concept.kind,
                attribute=concept.id,
                condition=condition,
                is_member_n=unusual_n > 0,
                score_n=unusual_n,
                own_class=concept.target,
                own_condition=own_condition,
            )


def _describe_concept(concept: Concept, stored: StoredFindings) -> tuple[str, str]:
    """Return the words for the images that have a concept or a context, and those that lack it."""
    name = format_name(concept)
    if concept.kind == "concept":
        return f"with {concept.id}{name}", f"without {concept.id}{name}"
    class_name = quote_class_name(stored.format_class(concept.target))
    return (
        f"on the usual background of {class_name}{name}",
        f"without their usual background{name and f' (not {concept.name}, model-labelled)'}",
    )
