"""Choose samples of a dataset, and convert their labels and annotations to the model's classes."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ....data import Sample, SampleRef
from ....data.annotations.box_settings import renumber_box_classes
from ....data.classes.class_matching import remap_sample_label
from ....data.content import CLASSES_INPUT, add_inputs
from ....data.shards import Shards
from .class_matching import ClassMatch


def iter_spread_refs(data: Shards, count: int, ignored: Sequence[str] = ()) -> Iterator[SampleRef]:
    """Yield up to `count` samples, spread evenly over the first shards.

    `ignored` names settings of the data set that do not restrict the choice.
    """
    refs = (
        ref
        for index, positions in data.select_samples_without(*ignored)
        for ref in index.iter_refs(positions[:: max(1, math.ceil(len(positions) / count))])
    )
    return islice(refs, count)


def iter_refs_of_rows(data: Shards, rows: pa.Table) -> Iterator[SampleRef]:
    """Yield the samples of the dataset that the columns `shard` and `key` name."""
    for index, _ in data.select_samples():
        keys = rows.filter(pc.field("shard") == index.shard)["key"].unique()
        yield from index.iter_refs(np.flatnonzero(np.asarray(pc.is_in(index.keys, keys))))


def match_sample(
    sample: Sample, data: Shards, classes: ClassMatch, *, has_class_target: bool
) -> Sample:
    """Convert the label of a sample, and the classes of its boxes, to the model's class indices."""
    sample = replace(sample, class_names=classes.names, has_class_target=has_class_target)
    if classes.model_indices is not None:
        sample = remap_sample_label(sample, classes.model_indices)
    if "json" in sample.members and has_class_target and _renumbers_labels(data, classes):
        find_output = partial(_find_output_of_number, data, classes)
        record = renumber_box_classes(sample.members["json"], find_output)
        sample = replace(sample, members={**sample.members, "json": record})
    return sample


def add_annotation_inputs(sample: Sample, members: Sequence[str], classes: ClassMatch) -> Sample:
    """Add members that were read without being hashed to a sample's `content`."""
    inputs = {name: sample.members[name] for name in members if name in sample.members}
    if inputs:  # A metric may choose the annotations of a class by its name.
        inputs[CLASSES_INPUT] = classes.names_hash.encode()
    return add_inputs(sample, inputs)


def _renumbers_labels(data: Shards, classes: ClassMatch) -> bool:
    """Check whether labels are numbered otherwise than the outputs, and not matched by names."""
    is_mapped = classes.model_indices is not None and not data.has_own_names
    return is_mapped or data.class_outputs is not None or data.counts_labels_from_one


def _find_output_of_number(data: Shards, classes: ClassMatch, label: int) -> int:
    """Convert a number like a label. A number that is no label is taken as an output."""
    label -= data.counts_labels_from_one
    if label not in (classes.model_indices or {}):
        return label
    return next(iter(classes.get_outputs(label)), -1)
