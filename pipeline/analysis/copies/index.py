"""Propose the indexed pictures of which a picture may be a copy, and align it with each.

Each keypoint votes for the pictures with the nearest descriptors, and RANSAC aligns the pictures
with the most votes. Thumbnails propose the uncropped copies that have too few keypoints.
"""

from collections.abc import Iterator, Sequence
from itertools import product
from typing import NamedTuple

import cv2
import numpy as np

from .pictures import Keypoints

N_NEIGHBOURS = 8
N_CANDIDATES = 6
N_COMPONENTS = 32
"""The trees hold only this many principal components of a vector."""
MAX_PCA_VECTORS = 20_000
FLANN_TREES = {"algorithm": 1, "trees": 4}
FLANN_SEARCH = {"checks": 48}
FLANN_EXHAUSTIVE = {"algorithm": 0}
MAX_EXHAUSTIVE_VECTORS = 64
"""FLANN's trees can fail to find `N_NEIGHBOURS` among hardly more vectors, and then raise."""
MAX_THUMBNAIL_DISTANCE = 0.04
"""The squared distance of standardised thumbnails whose correlation is 0.98."""
MAX_DISTANCE_RATIO = 0.8
"""Two keypoints match if their distance is below this share of that of the second best match."""
MIN_INLIERS = 6
INLIER_TOLERANCE_PIXELS = 2.0
MAX_RANSAC_ITERATIONS = 300
MAX_SCALE = 8.0
MAX_STRETCH = 2.5


class Proposal(NamedTuple):
    """The number of an indexed picture, and the transform from the sought picture onto it."""

    number: int
    transform_23: np.ndarray


class _NeighbourSearch:
    """Approximate nearest neighbours in FLANN's randomised trees, the same in every process."""

    def __init__(self, vectors: Sequence[np.ndarray]):
        self._owner_N = np.repeat(np.arange(len(vectors)), list(map(len, vectors)))
        step = 1 + len(self._owner_N) // MAX_PCA_VECTORS
        sample_ND = np.concatenate(vectors[::step]).astype(float)
        centred_ND = sample_ND - sample_ND.sum(0) / max(1, len(sample_ND))
        _, basis_DD = np.linalg.eigh(centred_ND.T @ centred_ND)
        self._basis_DC = basis_DD[:, -N_COMPONENTS:].astype(np.float32)
        if len(self._owner_N):
            cv2.setRNGSeed(0)
            reduced_NC = np.concatenate([vectors_PD @ self._basis_DC for vectors_PD in vectors])
            is_small = len(reduced_NC) <= MAX_EXHAUSTIVE_VECTORS
            self._trees = cv2.flann.Index(
                reduced_NC, dict(FLANN_EXHAUSTIVE if is_small else FLANN_TREES)
            )

    def query(self, vectors_PD: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
        """Return the pictures (P, k) that own the nearest vectors, and the squared distances."""
        k = min(N_NEIGHBOURS, len(self._owner_N))
        if not k or not len(vectors_PD):
            return np.empty((0, 1), int), np.empty((0, 1))
        index_Pk, distance_Pk = self._trees.knnSearch(
            vectors_PD @ self._basis_DC, k, params=dict(FLANN_SEARCH)
        )
        return self._owner_N[index_Pk.astype(int)], distance_Pk


class PictureIndex:
    """An index of one or more pictures. The cost of a query hardly depends on their number."""

    def __init__(self, pictures: Sequence[Keypoints]):
        self._pictures = pictures
        self._descriptors = _NeighbourSearch([entry.descriptor_PD for entry in pictures])
        self._thumbnails = _NeighbourSearch(
            [_standardise(entry.thumbnail_hw) for entry in pictures]
        )

    def propose(self, sought: Keypoints) -> Iterator[Proposal]:
        """Yield alignments, which have not been verified. A picture can have several."""
        yield from self._propose_by_thumbnail(sought)
        candidates = [
            (votes, number, keypoints)
            for keypoints in (sought, sought.mirror())
            for number, votes in self._count_votes(keypoints)
        ]
        for _, number, keypoints in sorted(candidates, key=lambda entry: -entry[0])[:N_CANDIDATES]:
            if (transform_23 := align_keypoints(keypoints, self._pictures[number])) is not None:
                yield Proposal(number, transform_23)

    def _count_votes(self, sought: Keypoints) -> list[tuple[int, float]]:
        """Return the best pictures. A vote weighs more, the more its match stands out."""
        owner_Pk, distance_Pk = self._descriptors.query(sought.descriptor_PD)
        weight_Pk = (1 - distance_Pk / distance_Pk[:, -1:].clip(1e-9)) ** 2
        owners, index_N = np.unique(owner_Pk.ravel(), return_inverse=True)
        votes = np.bincount(index_N, weight_Pk.ravel())
        best = np.argsort(-votes, kind="stable")[:N_CANDIDATES]
        return list(zip(owners[best].tolist(), votes[best].tolist(), strict=True))

    def _propose_by_thumbnail(self, sought: Keypoints) -> Iterator[Proposal]:
        """Yield the pictures whose whole frame is close, in any of the eight orientations."""
        candidates = []
        for is_transposed, x_sign, y_sign in product((False, True), (1, -1), (1, -1)):
            turned_hw = sought.thumbnail_hw.T if is_transposed else sought.thumbnail_hw
            owner_1k, distance_1k = self._thumbnails.query(
                _standardise(turned_hw[::y_sign, ::x_sign])
            )
            turn_22 = np.diag([x_sign, y_sign])[:, :: -1 if is_transposed else 1]
            pairs = zip(distance_1k[0].tolist(), owner_1k[0].tolist(), strict=True)
            candidates += [(distance, number, turn_22) for distance, number in pairs]
        candidates.sort(key=lambda entry: entry[0])
        for distance, number, turn_22 in candidates[:N_CANDIDATES]:
            if distance <= MAX_THUMBNAIL_DISTANCE:
                yield Proposal(
                    number, align_frames(sought.size, self._pictures[number].size, turn_22)
                )


def align_frames(source: Sequence[int], target: Sequence[int], turn_22: np.ndarray) -> np.ndarray:
    """Return the transform that turns or mirrors one frame (H, W), and stretches it to another."""
    source_2, target_2 = np.array(source[::-1]), np.array(target[::-1])
    linear_22 = target_2[:, None] * turn_22 / source_2
    return np.column_stack([linear_22, (target_2 - 1) / 2 - linear_22 @ (source_2 - 1) / 2])


def align_keypoints(source: Keypoints, target: Keypoints) -> np.ndarray | None:
    """Return the affine transform on which enough keypoints agree, if there is a plausible one."""
    if min(len(source.position_P2), len(target.position_P2)) < MIN_INLIERS:
        return None
    descriptors = (side.descriptor_PD.astype(np.float32) for side in (source, target))
    matches = {
        tuple(target.position_P2[best.trainIdx]): source.position_P2[best.queryIdx]
        for best, second in cv2.BFMatcher().knnMatch(*descriptors, k=2)
        if best.distance < MAX_DISTANCE_RATIO * second.distance
    }
    if len(matches) < MIN_INLIERS:
        return None
    transform_23, is_inlier_P = cv2.estimateAffine2D(
        np.array(list(matches.values())),
        np.array(list(matches)),
        ransacReprojThreshold=INLIER_TOLERANCE_PIXELS,
        maxIters=MAX_RANSAC_ITERATIONS,
    )
    if (
        transform_23 is None
        or is_inlier_P.sum() < MIN_INLIERS
        or not np.isfinite(transform_23).all()
    ):
        return None
    largest, smallest = np.linalg.svd(transform_23[:, :2].astype(float), compute_uv=False)
    is_plausible = smallest > 1 / MAX_SCALE and largest < min(MAX_SCALE, MAX_STRETCH * smallest)
    return transform_23 if is_plausible else None


def _standardise(thumbnail_hw: np.ndarray) -> np.ndarray:
    """Return a thumbnail as a float32 row (1, D) with the mean 0 and at most the length 1."""
    centred_1D = (thumbnail_hw - thumbnail_hw.mean()).reshape(1, -1)
    return (centred_1D / max(1.0, float(np.linalg.norm(centred_1D)))).astype(np.float32)
