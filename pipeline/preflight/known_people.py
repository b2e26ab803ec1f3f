"""Notice a recogniser of identities that knows none of the selected people."""

import json

from ..data.shards import Shards
from .classified_sample import ClassifiedSample

MIN_MISSED_FACES = 16


def describe_unknown_people(sample: ClassifiedSample) -> str:
    """Return a message if the model has no class for any sampled person, or misses every face."""
    if len(sample):
        is_unknown = len(sample) >= MIN_MISSED_FACES and not sample.mark_correct().any()
    else:
        is_unknown = not sample.failures and not sample.is_out_of_time
    if not (is_unknown and _are_labels_people(sample.data)):
        return ""
    return (
        "The model knows none of the people in a sample of these images. The official splits of "
        "CelebA and VGGFace2 share no person. Pack the faces with source.held_out=0.2, which "
        "splits each person's images, and use a model of that training split."
    )


def _are_labels_people(data: Shards) -> bool:
    """Return whether the first sample's class is its identity, as the readers of faces write it."""
    try:
        record = json.loads(data.read(next(data.index()), ["json"]).members["json"])
        return record["class_name"] in (record["identity"], record["attributes"].get("name"))
    except ValueError, KeyError, TypeError, AttributeError, StopIteration:
        return False
