"""Record the images that an audit was asked to judge, and find those that it could not judge."""

import hashlib
import io
import json

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from ...analysis.statistics.classifications import NO_CLASS
from ...analysis.statistics.units import format_image_ids
from ...core.storage import Storage
from ...data.classes.class_matching import N_IMAGENET_CLASSES
from ...data.packers.column_names import MAX_NAMED_CLASSES
from ...data.sample_columns import read_columns
from ...data.shards import Shards
from ...models import Model
from ...studies.base.work.class_matching import match_classes, read_dataset_names
from ..predictions.images import list_images
from ..predictions.table_model import TableModel

FIRST_UNMATCHED_LABEL = MAX_NAMED_CLASSES
"""The classes of the data that match no output of the model are numbered from here."""
IMAGE_SCHEMA = pa.schema(
    {"shard": pa.string(), "key": pa.string(), "label": pa.int64(), "attributes": pa.string()}
)


def read_output_labels(data: Shards, model: Model) -> np.ndarray:
    """Return each image's label as an output of the model, or as an unmatched label.

    An image without a label, or of a class that `dataset.class_outputs` omits, gets `NO_CLASS`.
    """
    classes = match_classes(data, model)
    if model.class_names and classes.model_indices is None:
        data = data.with_model_class_names(classes.names)

    def convert(label: int) -> int:
        outputs = classes.get_outputs(label)
        if outputs and outputs[0] < model.n_classes:
            return outputs[0]
        is_omitted = label == NO_CLASS or data.class_outputs is not None
        return NO_CLASS if is_omitted else FIRST_UNMATCHED_LABEL + label

    labels, index_n = np.unique(data.read_listed_labels(), return_inverse=True)
    return np.array(list(map(convert, labels.tolist())), int)[index_n]


def count_required_classes(data: Shards, model: Model) -> int:
    """Count the outputs that a requirement on each class covers, even if no image has them.

    There are none for a general model, such as ImageNet's, of whose classes data has only a few.
    """
    n_classes = model.n_classes
    if isinstance(model, TableModel) and not model.has_scores:
        n_classes = len(read_dataset_names(data))  # Such a table does not list its model's classes.
    return n_classes if n_classes < N_IMAGENET_CLASSES else 0


def save_requested_images(run: Storage, data: Shards, model: Model, *, with_columns: bool) -> str:
    """Store each selected image with its label, and return the path in the run directory."""
    images = list_images(data)
    columns = read_columns(list(data.index())) if with_columns else [{}] * len(images)
    values = {
        "shard": [shard for shard, _ in images],
        "key": [key for _, key in images],
        "label": read_output_labels(data, model),
        "attributes": list(map(json.dumps, columns)),
    }
    content = io.BytesIO()
    pq.write_table(pa.table(values, schema=IMAGE_SCHEMA), content)
    path = f"findings/requested-{hashlib.sha256(content.getvalue()).hexdigest()[:16]}.parquet"
    run.write(run.path(path), content.getvalue())
    return path


def find_unjudged_images(out: str, path: str, rows: pa.Table, *, is_multi_label: bool) -> pa.Table:
    """Return the requested images that have no successful row, or whose row has lost the label."""
    if not path:
        return IMAGE_SCHEMA.empty_table()
    run = Storage(out)
    requested = pq.read_table(pa.BufferReader(run.fs.cat_file(run.path(path))))
    judged = rows.select(["shard", "key", "label"])
    if not is_multi_label:  # With several labels, an image may have none of them.
        requested, judged = requested.filter(pc.field("label") != NO_CLASS), judged.drop_null()
    is_judged_n = pc.is_in(format_image_ids(requested), format_image_ids(judged).combine_chunks())
    return requested.filter(pc.invert(is_judged_n))
