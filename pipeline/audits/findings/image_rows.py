"""Read the rows of the first pass, and keep their wide columns only for a sample of the images.

A row has about 10 kB, most of it in features and scores. Beyond `MAX_SAMPLED_IMAGES`, these columns
are streamed, and are null outside the sample.
"""

from collections.abc import Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.statistics.units import format_image_ids, list_image_names
from ...core.storage import RunDir
from .manifest import Manifest, get_located
from .rows import DESCRIPTION_COLUMNS
from .sampling import draw_sort_keys

MAX_SAMPLED_IMAGES = 50_000
"""Half of a sample is drawn from all images. The other half fills up the smallest classes.

The sample serves the tests of shortcuts, the confounders, the check of boxes, and the error slices
by embedding or concept. That search for slices shares its false alarms with the search on all
images. A repair uses at most the random half, and further images of each group.
"""
MAX_SCORES = 50_000_000
"""If the scores of all classes in all images are more, only the first half of the sample has them.
A multi-label model keeps them all, because they decide whether an image is right."""
ROWS_PER_CHUNK = 2048
"""Taking or filtering a chunk of lists needs several times its memory."""
FEATURE_COLUMNS = ("cells", "heat", "features", "embedding", "thumbnail")
NARROW_COLUMNS = (
    *("dataset", "shard", "key", "model", "weights", "fingerprint", "content", "status"),
    *("label", "prediction", "log_odds", "grid", "share", "outside", "evaluations", "seconds"),
    *("object_share", "object_error", "box_bounds"),
    *("truth", "header", "brightness", "sharpness", "pixels", "attributes"),
)


def read_images(run: RunDir, manifest: Manifest) -> pa.Table:
    """Read the stored prediction and properties of every image, sorted by shard and key.

    The table includes what later steps have added: the area of each located object, and the image
    properties that an earlier release did not store. In a large dataset, only a sample of the
    images has features.
    """
    rows = read_step_rows(run, manifest, "evidence", NARROW_COLUMNS)
    rows = rows.sort_by([("shard", "ascending"), ("key", "ascending")])
    first_pass, description = manifest["evidence"], get_description_fingerprint(manifest)
    if description != first_pass:
        columns = [name for name in DESCRIPTION_COLUMNS if name in NARROW_COLUMNS]
        rows = attach_columns(run, description, rows, columns)
    if objects := get_located(manifest)["objects"]:
        entries = map(objects.get, format_image_ids(rows).to_pylist())
        shares = pa.array([entry and entry["share"] for entry in entries])
        rows = rows.drop_columns("object_share").append_column("object_share", shares)
    is_random_n, is_sampled_n = draw_sample(rows)
    own = [name for name in FEATURE_COLUMNS if name not in DESCRIPTION_COLUMNS]
    rows = attach_columns(run, first_pass, rows, own, is_sampled_n)
    rows = attach_columns(run, description, rows, ["embedding", "thumbnail"], is_sampled_n)
    return attach_scores(run, description, rows, is_random_n)


def get_description_fingerprint(manifest: Manifest) -> str:
    """Return the fingerprint of the stored rows with image embeddings, scores and metadata."""
    return manifest.get("survey", manifest["evidence"])


def read_step_rows(
    run: RunDir, manifest: Manifest, step: str, columns: Sequence[str] | None = None
) -> pa.Table:
    """Read the successful rows of one step, without the images that have left the dataset.

    The table is empty if the step did not run. Any `columns` must include `shard` and `key`, and
    for a step with groups also `finding`.
    """
    if step not in manifest:
        return run.kind.schema.empty_table().select(list(columns or run.kind.schema.names))
    rows = run.read(list(columns) if columns else None, fingerprint=manifest[step], status="ok")
    if unreached := manifest.get("unreached", {}).get(step):  # A larger budget may have left rows.
        rows = rows.filter(~pc.field("finding").isin(unreached))
    removed_images = manifest.get("gone")
    if not removed_images:
        return rows
    return rows.filter(pc.invert(pc.is_in(format_image_ids(rows), pa.array(removed_images))))


def draw_sample(rows: pa.Table) -> tuple[np.ndarray, np.ndarray]:
    """Choose the images of a large dataset whose features are loaded, as two boolean masks.

    The first mask is a simple random sample of half the allowed size. The second adds images that
    fill up the smallest classes. In a small dataset, both masks cover all images.
    """
    if len(rows) <= MAX_SAMPLED_IMAGES:
        return np.ones(len(rows), bool), np.ones(len(rows), bool)
    rank_n = draw_sort_keys(rows).argsort().argsort()
    is_random_n = rank_n < MAX_SAMPLED_IMAGES // 2
    class_n = pc.coalesce(rows["label"], rows["prediction"]).to_numpy()
    order_n = np.lexsort((rank_n, class_n))
    rank_in_class_n = np.empty_like(rank_n)
    rank_in_class_n[order_n] = np.arange(len(rows)) - class_n[order_n].searchsorted(
        class_n[order_n]
    )
    is_sampled_n = np.zeros(len(rows), bool)
    is_sampled_n[np.lexsort((rank_n, rank_in_class_n, ~is_random_n))[:MAX_SAMPLED_IMAGES]] = True
    return is_random_n, is_sampled_n


def mark_sampled(rows: pa.Table) -> np.ndarray:
    """Return a mask of the images whose features were loaded, or all True if none has features."""
    if "features" not in rows.column_names or rows["features"].null_count == len(rows):
        return np.ones(len(rows), bool)
    return np.asarray(rows["features"].is_valid())


def attach_scores(
    run: RunDir, fingerprint: str, rows: pa.Table, is_random_n: np.ndarray
) -> pa.Table:
    """Add the log-odds of all classes to each image's row, or to a random sample if too large."""
    has_room = is_random_n.all() or rows["truth"].null_count < len(rows)
    if not has_room:
        n_classes = run.read_provenance(fingerprint).get("n_classes") or MAX_SCORES
        has_room = len(rows) * n_classes <= MAX_SCORES
    return attach_columns(run, fingerprint, rows, ["class_log_odds"], is_random_n | has_room)


def attach_columns(
    run: RunDir,
    fingerprint: str,
    rows: pa.Table,
    columns: Sequence[str],
    is_wanted_n: np.ndarray | None = None,
) -> pa.Table:
    """Load stored columns in batches and join them to a table of images by shard and key.

    Rows outside the mask `is_wanted_n` get nulls.
    """
    names = rows.select(["shard", "key"])
    is_partial = is_wanted_n is not None and not is_wanted_n.all()
    wanted = set(list_image_names(names.filter(is_wanted_n))) if is_partial else None

    def select(batch: pa.Table) -> pa.Table:
        """Keep only the rows of the wanted images in a batch of stored rows."""
        if wanted is None:
            return batch
        return batch.filter(pa.array(map(wanted.__contains__, list_image_names(batch)), pa.bool_()))

    read = ["shard", "key", *columns]
    empty = run.kind.schema.empty_table().select(read)
    stored = pa.concat_tables([empty, *run.map_batches(read, select, fingerprint)])
    positions = pc.index_in(format_image_ids(names), format_image_ids(stored).combine_chunks())
    positions = positions.combine_chunks()
    for name in columns:
        rows = rows.drop_columns([name] if name in rows.column_names else [])
        values, stored = stored[name].combine_chunks(), stored.drop_columns(name)
        starts = range(0, len(positions), ROWS_PER_CHUNK)
        chunks = [values.take(positions[start : start + ROWS_PER_CHUNK]) for start in starts]
        rows = rows.append_column(name, pa.chunked_array(chunks, values.type))
        pa.default_memory_pool().release_unused()
    return rows


def project_embeddings(rows: pa.Table, direction_D: np.ndarray) -> np.ndarray:
    """Return the product of each image's embedding with a direction, or NaN if it has none."""
    score_n, start = np.full(len(rows), np.nan), 0
    for chunk in rows["embedding"].chunks:
        embeddings_nD = np.asarray(chunk.flatten(), np.float32).reshape(-1, len(direction_D))
        score_n[start + np.flatnonzero(chunk.is_valid())] = embeddings_nD @ direction_D
        start += len(chunk)
    return score_n
