"""The images of one person share a fold, so that a repair is judged on unseen people."""

import json

import pyarrow as pa

from pipeline.studies.findings.rows import ImageRecord
from pipeline.studies.repair.plan import assign_folds, read_identities


def list_folds(identities, labels):
    images = [ImageRecord("s", str(i), "", 0, "", label) for i, label in enumerate(labels)]
    rows = [
        image._asdict() | {"attributes": json.dumps({"identity": identity})}
        for image, identity in zip(images, identities, strict=True)
    ]
    return list(assign_folds(images, read_identities(pa.Table.from_pylist(rows))).values())


def test_the_images_of_one_identity_share_a_fold_across_classes():
    identities = [0, 0, "b", None, None, "c", "b", 0]
    assert list_folds(identities, [0] * 6 + [1] * 2) == [0, 0, 1, 2, 3, 0, 1, 0]


def test_identities_that_are_the_classes_are_spread_over_the_folds():
    labels = sorted([0, 1, 2, 3, 4] * 4)
    assert list_folds(labels, labels) == [0, 1, 2, 3] * 5
