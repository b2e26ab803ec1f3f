"""Draw the images of a dataset that fill hidden pixels, or stand beside others in a mosaic."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain, islice, zip_longest
from typing import Any, NamedTuple

import numpy as np
from PIL import Image

from ....attribution.metrics.protocol import MetricTraits
from ....core.components import compute_fingerprint
from ....core.system.name_hashes import hash_name
from ....data import Sample, SampleRef
from ....data.classes.class_matching import remap_sample_label
from ....data.identities import build_subject_reader
from ....data.shards import Shards
from ....inference.masking.donors import Donors
from ....inference.players.view import Donor
from ....models import Model
from .class_matching import ClassMatch
from .loading import preprocess_sample

POOL_SIZE = 64
MAX_SAMPLED_SHARDS = 16
THUMBNAIL_SIDE = 16
MIN_COPY_CORRELATION = 0.95
MAX_VERIFIED_COPIES = 4
"""Of the donors whose thumbnails correlate that much with an image's, this many are compared with
the image in detail."""


class _Member(NamedTuple):
    """A donor image, with the data by which copies and images of one subject are excluded."""

    donor: Donor
    content: str
    subject: str
    picture_HW: np.ndarray


class DonorPool:
    """A class-balanced sample of images whose pixels replace the hidden patches of other images.

    It does not depend on the settings that select images, so a preview, a slice and the whole run
    have the same donors. Unreadable images are left out.

    Attributes:
        fingerprint: A hash of the donors, which enters the fingerprint of every row that uses them.
    """

    def __init__(self, model: Model, data: Shards, classes: ClassMatch):
        from ....analysis.copies.pictures import read_picture  # It imports OpenCV.

        self._channels = model.transform.channels
        whole = _remove_selection(data)
        if model.class_names and classes.model_indices is None:
            whole = whole.with_model_class_names(classes.names)
        refs = list(islice(draw_balanced_refs(whole, "donors"), POOL_SIZE))
        self._read_subjects = build_subject_reader(data, refs)
        self._members: list[_Member] = []
        for ref, subject in zip(refs, self._read_subjects(refs), strict=True):
            with suppress(ValueError):
                sample = whole.read(ref)
                if classes.model_indices is not None:
                    sample = remap_sample_label(sample, classes.model_indices)
                donor = Donor(preprocess_sample(model, sample), sample.label, ref.shard, ref.key)
                picture_HW = read_picture(sample, self._channels)
                self._members.append(_Member(donor, sample.content, subject, picture_HW))
        self._thumbnails_mP = [_make_thumbnail(member.picture_HW) for member in self._members]
        self.fingerprint = compute_fingerprint(
            [[member.content, member.donor.label, member.subject] for member in self._members]
        )

    def list_donors(self, ref: SampleRef, sample: Sample) -> list[Donor]:
        """Return the donors that are no copy of an image, and do not show its subject."""
        (subject,) = self._read_subjects([ref])
        copies = self._find_copies(sample)
        return [
            member.donor
            for index, member in enumerate(self._members)
            if index not in copies and not (subject and member.subject == subject)
        ]

    def _find_copies(self, sample: Sample) -> set[int]:
        """Return the indices of the members that are an image or a copy, also a mirrored one."""
        from ....analysis.copies.pictures import read_picture
        from ....analysis.copies.search import are_copies

        picture_HW = read_picture(sample, self._channels)
        thumbnails_2P = np.stack([_make_thumbnail(picture_HW[:, ::step]) for step in (1, -1)])
        correlation_m = np.array([(thumbnails_2P @ row).max() for row in self._thumbnails_mP])
        nearest = np.argsort(-correlation_m, kind="stable")[:MAX_VERIFIED_COPIES].tolist()
        identical = {
            index
            for index, member in enumerate(self._members)
            if np.array_equal(picture_HW, member.picture_HW)
        }
        return identical | {
            index
            for index in set(nearest) - identical
            if correlation_m[index] >= MIN_COPY_CORRELATION
            and are_copies(picture_HW, self._members[index].picture_HW)
        }


def build_donor_pool(
    components: Iterable[Any], model: Model, data: Shards, classes: ClassMatch
) -> DonorPool | None:
    """Draw the donors of a dataset if one of some maskings and metrics needs them."""
    return DonorPool(model, data, classes) if any(map(_needs_donors, components)) else None


def describe_donors(pool: DonorPool | None, *components: Any) -> dict[str, str]:
    """Return the entry that maskings and metrics add to a fingerprint, if they need donors."""
    return {"donors": pool.fingerprint} if pool and any(map(_needs_donors, components)) else {}


def _needs_donors(component: Any) -> bool:
    traits = MetricTraits(component)
    maskings = [component, traits.masking, traits.insertion_masking, traits.deletion_masking]
    return traits.explains_other_images or any(isinstance(x, Donors) for x in maskings)


def locate_donors(data: Shards) -> dict[tuple[str, str], SampleRef]:
    """Return where the images that may be donors are stored, by their shards and keys."""
    return {
        (ref.shard, ref.key): ref for ref in draw_balanced_refs(_remove_selection(data), "donors")
    }


def _remove_selection(data: Shards) -> Shards:
    return replace(data, keys=None, limit=None, per_class=None, seed=None, slice=None)


def draw_balanced_refs(data: Shards, purpose: str) -> Iterator[SampleRef]:
    """Yield the images of a few shards in a reproducible random order, from the classes in turn.

    Each `purpose` has its own order. An added image leaves the order of the others as it is.
    """
    queues: dict[int, list[tuple[int, Any, int]]] = defaultdict(list)
    shards = data.sample_labels(MAX_SAMPLED_SHARDS, np.random.default_rng(0))
    for index, positions, labels in shards:
        keys = index.keys.take(positions).to_pylist()
        for position, key, label in zip(positions.tolist(), keys, labels.tolist(), strict=True):
            queues[label].append((hash_name(purpose, key), index, position))
    ordered: Sequence[list[tuple[int, Any, int]]] = sorted(
        (sorted(queue, key=lambda entry: entry[0]) for queue in queues.values()),
        key=lambda queue: queue[0][0],
    )
    for _, index, position in filter(None, chain.from_iterable(zip_longest(*ordered))):
        yield index.get_ref(position)


def _make_thumbnail(picture_HW: np.ndarray) -> np.ndarray:
    """Return a small copy of a grey image as a zero-mean unit vector, to compute correlations."""
    size = (THUMBNAIL_SIDE, THUMBNAIL_SIDE)
    values_P = np.asarray(Image.fromarray(picture_HW).resize(size), np.float32).flatten()
    values_P -= values_P.mean()
    return values_P / max(float(np.linalg.norm(values_P)), 1e-6)
