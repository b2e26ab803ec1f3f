"""Draw a few images with the object hidden, so that the user can check the annotations."""

from dataclasses import replace
from itertools import chain, islice, zip_longest
from typing import Any

from ....core.storage import RunDir
from ....inference.players import View
from ..annotations.check import group_annotated_rows
from ..annotations.locator import ObjectLocator
from ..editing.tiles import encode_tile
from ..results import StoredFindings
from ..sampling import draw_sort_key

MAX_TILES = 16


def draw_hidden_objects(run: RunDir, stored: StoredFindings) -> list[dict[str, str]]:
    """Draw thumbnails with the annotated object hidden, so that users can check their annotations.

    Each entry has an `image`, a `key` and a `class_name`. The list is empty if a detector has found
    the boxes, because the report shows those elsewhere.
    """
    reader = stored.image_reader
    rows = [] if "located" in stored.manifest else _sample_rows(stored)
    if reader is None or not rows:
        return []
    config = run.read_settings(stored.manifest["evidence"])
    objects = ObjectLocator.from_settings(config.get("boxes") or {}, config.get("masks") or {})
    tiles = []
    for target, row in rows:
        try:
            reader.read(row["shard"], row["key"], objects.members)
            image_CHW, sample = reader.view.image_CHW, reader.view.sample
            assert sample is not None
            # The row has the model's index of the class, whereas the reader has the dataset's.
            sample = replace(sample, label=target, class_names=reader.class_names)
            object_HW = objects.locate(View(image_CHW, reader.preprocessing, sample), target)
        except ValueError, OSError:  # A report can be written where the dataset is absent.
            continue
        if object_HW is not None:
            image = encode_tile(View(image_CHW * ~object_HW, reader.preprocessing))
            class_name = stored.format_class(target)
            tiles.append({"image": image, "key": row["key"], "class_name": class_name})
    return tiles


def _sample_rows(stored: StoredFindings) -> list[tuple[int, dict[str, Any]]]:
    """Sample annotated images evenly by class, preferring classes with a shortcut or problem."""
    urgent = {finding.target for finding in stored.findings}
    urgent.update(map(int, stored.manifest.get("object_problems", {})))
    rows_by_class = group_annotated_rows(stored.evidence)
    queues = []
    for target in sorted(rows_by_class, key=lambda target: (target not in urgent, target)):
        rows = sorted(rows_by_class[target], key=lambda row: draw_sort_key(None, "", row["key"]))
        queues.append([(target, row) for row in rows if row["object_share"] is not None])
    chosen = islice(filter(None, chain.from_iterable(zip_longest(*queues))), MAX_TILES)
    return sorted(chosen, key=lambda entry: entry[0])
