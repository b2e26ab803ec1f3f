"""Cluster the audited images by their look. The clusters never depend on the model's mistakes."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from sklearn.cluster import KMeans
from sklearn.decomposition import PCA
from sklearn.preprocessing import normalize

from ...analysis.statistics.classifications import NO_CLASS, read_matrix
from ...analysis.statistics.units import ImageName, format_image_ids, list_image_names
from ...errors import UsageError
from ..findings.base.step_runner import Session
from ..findings.locating.plan import MIN_IMAGE_SIDE
from ..findings.networks.features import DEFAULT_ENCODER, load_encoder
from .build import run_step
from .embedding_work import EMBEDDING_SIDE_PIXELS

CLUSTER_COUNTS = (2, 4, 8)
MIN_CLUSTER_IMAGES = 8
N_COMPONENTS = 32
MAX_REMOVED_SCORES = 16


@dataclass(frozen=True, kw_only=True)
class Looks:
    """The clusters of similar images.

    Attributes:
        clusters: The images of each cluster, the most typical first. Clusters may overlap.
        note: A sentence on why the general encoder was not used, or an empty string.
    """

    clusters: Sequence[Sequence[ImageName]] = ()
    note: str = ""


class Embeddings(NamedTuple):
    """The general encoder's embeddings of m among n images."""

    is_embedded_n: np.ndarray
    embedding_mD: np.ndarray | None


def find_looks(
    session: Session,
    settings: Mapping[str, Any],
    evidence: pa.Table,
    input_side: int,
    stage: str,
) -> tuple[Looks, Embeddings | None]:
    """Embed and cluster the images of the first pass, which the model sees at `input_side`."""
    if min(input_side**2, np.median(evidence["pixels"])) < MIN_IMAGE_SIDE**2:
        note = f"Images under {MIN_IMAGE_SIDE} pixels a side are not grouped by embedding."
        return Looks(note=note), None
    try:
        load_encoder(DEFAULT_ENCODER, side=EMBEDDING_SIDE_PIXELS)
    except UsageError:
        note = (
            f"The embeddings are the model's own features, because {DEFAULT_ENCODER} could not be "
            "downloaded. Such groups tend to gather the mistakes, so judge them by their pictures."
        )
        clusters = cluster_images(evidence, _read_own_features(evidence))
        return Looks(clusters=clusters, note=note), None
    rows = run_step(session, settings, stage, "embeddings", ["embedding"])
    rows = rows.filter(pc.field("status") == "ok")
    positions = pc.index_in(format_image_ids(evidence), format_image_ids(rows).combine_chunks())
    embedding_nD = read_matrix(rows.take(positions.drop_null()), "embedding")
    note = ""
    if positions.null_count:
        note = f"{positions.null_count} images could not be embedded, and are in no cluster."
    embedded = evidence.select(["shard", "key", "label"]).filter(positions.is_valid())
    looks = Looks(clusters=cluster_images(embedded, embedding_nD), note=note)
    return looks, Embeddings(np.array(positions.is_valid().to_pylist()), embedding_nD)


def cluster_images(rows: pa.Table, embedding_nD: np.ndarray | None) -> list[list[ImageName]]:
    """Cluster the images of each class, and all images by how they differ from their class."""
    if embedding_nD is None:
        return []
    names = list_image_names(rows)
    label_n = rows["label"].fill_null(NO_CLASS).to_numpy()
    centred_nD = np.asarray(normalize(np.nan_to_num(embedding_nD).astype(np.float32)))
    classes = [np.flatnonzero(label_n == label) for label in np.unique(label_n)]
    for members in classes:
        centred_nD[members] -= centred_nD[members].mean(0)
    return [
        [names[index] for index in members[cluster].tolist()]
        for members in (np.arange(len(names)), *(classes if len(classes) > 1 else ()))
        for cluster in _iter_clusters(centred_nD[members])
    ]


def _iter_clusters(embedding_nD: np.ndarray) -> Iterator[np.ndarray]:
    """Yield the indices of each cluster of k-means at several sizes, the most typical first."""
    n_distinct = len(np.unique(embedding_nD[:, :N_COMPONENTS], axis=0))
    counts = [count for count in CLUSTER_COUNTS if count * MIN_CLUSTER_IMAGES <= n_distinct]
    if not counts:
        return
    reduced_nC = PCA(min(N_COMPONENTS, *embedding_nD.shape), random_state=0).fit_transform(
        embedding_nD
    )
    for count in counts:
        distance_nk = KMeans(count, random_state=0).fit_transform(reduced_nC)
        for number, distance_n in enumerate(distance_nk.T):
            members = np.flatnonzero(distance_nk.argmin(1) == number)
            if len(members) >= MIN_CLUSTER_IMAGES:
                yield members[np.argsort(distance_n[members], kind="stable")]


def _read_own_features(evidence: pa.Table) -> np.ndarray | None:
    """Return the model's features without what its scores explain, which would mark mistakes."""
    features_nD, scores_nK = (
        read_matrix(evidence, name) for name in ("embedding", "class_log_odds")
    )
    if features_nD is None or scores_nK is None or features_nD.shape[1] == scores_nK.shape[1]:
        return None  # The model exposes nothing but its scores.
    common = np.argsort(-np.bincount(scores_nK.argmax(1)), kind="stable")[:MAX_REMOVED_SCORES]
    basis_nB = np.column_stack([scores_nK[:, common], np.ones(len(scores_nK), np.float32)])
    features_nD = np.nan_to_num(features_nD).astype(np.float32)
    return features_nD - basis_nB @ np.linalg.lstsq(basis_nB, features_nD)[0]
