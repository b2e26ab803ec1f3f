"""Group the images that are copies of one photograph: saved again, resized, brighter or mirrored.

Two images are compared by their thumbnails. They must agree in every cell, not only on average, so
that different objects in front of the same backdrop stay different images. The pair is then
verified in its fine detail, which tells apart the parts before a fixed camera.
"""

import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from functools import cache, lru_cache

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from PIL import Image
from scipy import fft, ndimage
from scipy.cluster.hierarchy import DisjointSet
from scipy.spatial import KDTree

from ..core.storage import RunDir
from .copies.pictures import read_picture
from .copies.search import are_copies
from .report.image_reader import RunImageReader
from .statistics.units import ImageName, format_image_ids, list_image_names, number_values

THUMBNAIL_SIDE = 16
THUMBNAIL_BYTES = 3 * THUMBNAIL_SIDE**2
THUMBNAILS_PER_BATCH = 1024
MIN_VERIFIED_SIDE = 64
"""A smaller image has little detail that its thumbnail lacks."""
MAX_CACHED_PICTURES = 2048
MAX_VERIFIED_CONFLICTS = 200

N_FREQUENCIES = 4
"""Candidates are the nearest neighbours in this many of the lowest frequencies along each axis."""

N_CANDIDATES = 6
NEIGHBOUR_SLACK = 1.0
"""The search may return neighbours that are farther by this factor, which keeps it fast."""

MAX_CONTRAST_RATIO = 1.5
"""Of two copies, neither has more than this many times the contrast of the other."""

MAX_MEAN_DIFFERENCE = 0.25
"""The largest root mean square difference of two copies, in units of their contrast."""

MAX_COLOUR_SHIFT = 0.2
"""The largest difference between the mean colours of two copies. White is 1."""

CELL_TOLERANCE = 0.3
EDGE_TOLERANCE = 0.3
"""A cell of two copies may differ by `CELL_TOLERANCE` times their contrast, plus `EDGE_TOLERANCE`
times the range of values around it in both. The second term allows for a slight shift or crop."""


def make_thumbnail(pixels_HWC: np.ndarray) -> bytes:
    """Shrink an RGB image to the uint8 bytes (side, side, 3) that duplicate checks compare."""
    size = (THUMBNAIL_SIDE, THUMBNAIL_SIDE)
    return Image.fromarray(pixels_HWC).resize(size, Image.Resampling.BILINEAR).tobytes()


def read_grey_picture(reader: RunImageReader, image: ImageName) -> np.ndarray:
    """Decode an image of a run as the small greyscale array that duplicate checks compare."""
    ref = reader.find_sample(*image)
    assert ref is not None
    return read_picture(reader.data.read(ref), reader.transform.channels)


def find_stored_copies(
    run: RunDir, fingerprint: str, rows: pa.Table, read: Callable[[ImageName], np.ndarray]
) -> list[list[ImageName]]:
    """Group the near-duplicate images of each class, from the thumbnails that a run has stored.

    The thumbnails are kept in a temporary file, so that only those of one class are in memory.
    """
    with tempfile.TemporaryFile() as file:
        lock = threading.Lock()

        def spool(batch: pa.Table) -> pa.Table:
            """Append thumbnails to the temporary file, and return their IDs and offsets."""
            batch = batch.drop_null()
            with lock:
                offset_n = file.tell() + THUMBNAIL_BYTES * np.arange(len(batch))
                file.write(b"".join(batch["thumbnail"].to_pylist()))
            return pa.table({"id": format_image_ids(batch), "offset": offset_n})

        def read_thumbnail(index: int) -> bytes:
            """Read the thumbnail of the image with this row index from the temporary file."""
            file.seek(offset_n[index])
            return file.read(THUMBNAIL_BYTES)

        if not len(rows):
            return []
        spooled = pa.concat_tables(
            run.map_batches(["shard", "key", "thumbnail"], spool, fingerprint)
        )
        positions = pc.index_in(format_image_ids(rows), spooled["id"].combine_chunks())
        offset_n = spooled["offset"].take(positions).to_numpy()
        return find_copies(rows, read, read_thumbnail)


def find_copies(
    rows: pa.Table,
    read: Callable[[ImageName], np.ndarray],
    read_thumbnail: Callable[[int], bytes] | None = None,
) -> list[list[ImageName]]:
    """Group the near-duplicate images of a table. Images with different labels stay apart.

    `read_thumbnail` takes the index of a row. By default, it reads the column `thumbnail`.
    """
    get_thumbnail = read_thumbnail or rows["thumbnail"].to_pylist().__getitem__
    read = lru_cache(MAX_CACHED_PICTURES)(read)
    names = rows.select(["shard", "key"]).combine_chunks()

    def group_copies_in_class(index_m: np.ndarray) -> list[list[ImageName]]:
        """Group the near-duplicates among the images of one class, given by their row indices."""
        members = list_image_names(names.take(index_m))

        @cache
        def verify(first: int, second: int) -> bool:
            """Check two images with similar thumbnails in detail. Very small images pass."""
            pictures = read(members[first]), read(members[second])
            return min(entry.size for entry in pictures) < MIN_VERIFIED_SIDE**2 or are_copies(
                *pictures
            )

        groups = group_duplicates(list(map(get_thumbnail, index_m.tolist())), verify)
        return [[members[index] for index in group] for group in groups]

    class_n = number_values(rows["label"].to_pylist())
    classes = np.split(class_n.argsort(kind="stable"), np.bincount(class_n).cumsum()[:-1])
    return [group for index_m in classes for group in group_copies_in_class(index_m)]


def find_conflicting_copies(rows: pa.Table, reader: RunImageReader) -> list[tuple[int, int]]:
    """Return the index pairs of near-duplicate images that have different labels.

    Equal thumbnails suffice. Of the other candidates, at most `MAX_VERIFIED_CONFLICTS` are read.
    """
    thumbnails, labels = rows["thumbnail"].to_pylist(), rows["label"].to_pylist()
    names, pairs = list_image_names(rows), []
    reads_left = iter(range(MAX_VERIFIED_CONFLICTS))

    def are_same_picture(first: int, second: int) -> bool:
        """Check whether two images are duplicates, by equal thumbnails or else in detail."""
        if thumbnails[first] == thumbnails[second]:
            return True
        images = names[first], names[second]
        if next(reads_left, None) is None or not all(reader.try_read(*x) for x in images):
            return False
        pictures = [read_grey_picture(reader, image) for image in images]
        is_large = min(picture.size for picture in pictures) >= MIN_VERIFIED_SIDE**2
        return is_large and are_copies(*pictures)

    @cache
    def verify(first: int, second: int) -> bool:
        """Check whether two images are duplicates with different labels, and record them if so."""
        if is_conflict := labels[first] != labels[second] and are_same_picture(first, second):
            pairs.append((first, second))
        return is_conflict

    if None not in thumbnails:
        group_duplicates(thumbnails, lambda *pair: verify(*sorted(pair)))
    return pairs


def group_duplicates(
    thumbnails: Sequence[bytes], verify: Callable[[int, int], bool] = lambda first, second: True
) -> list[list[int]]:
    """Return the indices of each group of two or more near-duplicates, in ascending order.

    Each image is compared with a few neighbours only. A group can be larger than their number, so
    the search is repeated on one image of each group until no groups merge.
    """
    if len(thumbnails) < 2:
        return []
    groups = DisjointSet(range(len(thumbnails)))
    signatures_nF = np.concatenate(
        [
            _compute_signatures(_decode(*thumbnails[start : start + THUMBNAILS_PER_BATCH]))
            for start in range(0, len(thumbnails), THUMBNAILS_PER_BATCH)
        ]
    )
    remaining = list(range(len(thumbnails)))
    while len(remaining) > 1:
        searched_nF = signatures_nF[remaining]
        k = min(N_CANDIDATES + 1, len(remaining))
        distances_nk, neighbours_nk = KDTree(searched_nF).query(
            searched_nF, k, eps=NEIGHBOUR_SLACK, distance_upper_bound=MAX_MEAN_DIFFERENCE
        )
        is_other_nk = np.asarray(neighbours_nk) != np.arange(len(remaining))[:, None]
        position_p, rank_p = np.nonzero(np.isfinite(distances_nk) & is_other_nk)
        pairs_p2 = np.array(remaining)[
            np.column_stack([position_p, np.asarray(neighbours_nk)[position_p, rank_p]])
        ]
        for first, second in _filter_duplicate_candidates(thumbnails, pairs_p2):
            if (
                not groups.connected(first, second)
                and _look_alike(*_decode(thumbnails[first], thumbnails[second]))
                and verify(min(first, second), max(first, second))
            ):
                groups.merge(first, second)
        if groups.n_subsets == len(remaining):
            break
        remaining = sorted(min(group) for group in groups.subsets())
    return sorted(sorted(group) for group in groups.subsets() if len(group) > 1)


def _filter_duplicate_candidates(
    thumbnails: Sequence[bytes], pairs_p2: np.ndarray
) -> Iterator[list[int]]:
    """Yield the index pairs whose greyscale thumbnails are close enough to be duplicates.

    This vectorised filter spares most pairs the slower comparison in `_look_alike`.
    """
    for start in range(0, len(pairs_p2), THUMBNAILS_PER_BATCH):
        batch_b2 = pairs_p2[start : start + THUMBNAILS_PER_BATCH]
        index_m, position_b2 = np.unique(batch_b2, return_inverse=True)
        grey_mHW = _standardise_brightness(_decode(*(thumbnails[index] for index in index_m)))
        first_bHW, second_bHW = grey_mHW[position_b2.reshape(-1, 2).T]
        sides = (second_bHW, second_bHW[..., ::-1])
        squared_b = np.min([np.square(first_bHW - side).mean((1, 2)) for side in sides], axis=0)
        yield from batch_b2[squared_b <= 1.001 * MAX_MEAN_DIFFERENCE**2].tolist()


def _standardise_brightness(thumbnails_nHWC: np.ndarray) -> np.ndarray:
    """Convert thumbnails to greyscale, after centring each channel and dividing by the contrast."""
    values_nCHW = np.ascontiguousarray(thumbnails_nHWC.transpose(0, 3, 1, 2), np.float32)
    values_nCHW -= values_nCHW.mean((2, 3), keepdims=True)
    return values_nCHW.mean(1) / values_nCHW.std((1, 2, 3)).clip(1)[:, None, None]


def _standardise(thumbnail_HWC: np.ndarray) -> tuple[np.ndarray, np.ndarray, float]:
    """Return a thumbnail with the mean 0 and the contrast 1, its mean colour and its contrast."""
    values_HWC = thumbnail_HWC / 255
    colour_C = values_HWC.mean((0, 1))
    contrast = max(float((values_HWC - colour_C).std()), 1 / 255)
    return (values_HWC - colour_C) / contrast, colour_C, contrast


def _decode(*thumbnails: bytes) -> np.ndarray:
    """Decode the bytes of thumbnails into one uint8 array (n, side, side, 3)."""
    values = np.frombuffer(b"".join(thumbnails), np.uint8)
    return values.reshape(-1, THUMBNAIL_SIDE, THUMBNAIL_SIDE, 3)


def _compute_signatures(thumbnails_nHWC: np.ndarray) -> np.ndarray:
    """Describe thumbnails by their lowest DCT frequencies, for a nearest-neighbour search.

    The vectors ignore mirroring, and their distance is at most the root mean square difference of
    the standardised thumbnails.
    """
    spectrum_nHW = fft.dctn(_standardise_brightness(thumbnails_nHWC), axes=(1, 2), norm="ortho")
    lowest_nFF = np.asarray(spectrum_nHW)[:, :N_FREQUENCIES, :N_FREQUENCIES] / THUMBNAIL_SIDE
    lowest_nFF[..., 1::2] = np.abs(lowest_nFF[..., 1::2])  # Mirroring changes the sign of these.
    return lowest_nFF.reshape(len(lowest_nFF), -1)


def _look_alike(first_HWC: np.ndarray, second_HWC: np.ndarray) -> bool:
    """Return whether two thumbnails may show the same picture, possibly mirrored."""
    first_HWC, first_colour_C, first_contrast = _standardise(first_HWC)
    second_HWC, second_colour_C, second_contrast = _standardise(second_HWC)
    contrasts = (first_contrast, second_contrast)
    if max(contrasts) > MAX_CONTRAST_RATIO * min(contrasts):
        return False
    shift_C = second_colour_C - first_colour_C
    if np.abs(shift_C).max() > MAX_COLOUR_SHIFT or np.ptp(shift_C) > MAX_COLOUR_SHIFT / 3:
        return False
    return _agree_everywhere(first_HWC, second_HWC) or _agree_everywhere(
        first_HWC, second_HWC[:, ::-1]
    )


def _agree_everywhere(first_HWC: np.ndarray, second_HWC: np.ndarray) -> bool:
    """Return whether two standardised thumbnails are close on average and in every cell."""
    difference_HWC = np.abs(first_HWC - second_HWC)
    if np.sqrt(np.mean(difference_HWC**2)) > MAX_MEAN_DIFFERENCE:
        return False
    ranges = [ndimage.morphological_gradient(x, size=(3, 3, 1)) for x in (first_HWC, second_HWC)]
    return bool((difference_HWC <= CELL_TOLERANCE + EDGE_TOLERANCE * np.minimum(*ranges)).all())
