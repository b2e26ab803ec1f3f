"""The formats in which the steps of `pixel-quorum findings` store their results.

All steps write rows of one schema, and each step fills only its own columns. Column names and
JSON keys are a stored format, so some of them are older than the terms in the code. `row_views`
says what the columns mean for each step after the first pass.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa

from ...core.storage import RowKind
from ...core.storage.row_kind import SCORE_COLUMNS

ROWS_VERSION = 6
"""This is part of every fingerprint. Raise it when a change alters the values of any row."""
MIN_TRUSTED_VERSION = 4
"""Trials of earlier versions are not shown, because they mistook objects for marks."""
METHOD = "findings"
"""The column `method` of all rows. Up to version 5, it named the method whose orders were used."""
FAMILYWISE_ALPHA = 0.05
"""The nominal probability that a search reports any false finding."""
N_TEST_FAMILIES = 2
"""The cues are one family of tests, and all other kinds are the second. Their corrected p values
are multiplied by this number, so that each family gets half of `FAMILYWISE_ALPHA`."""
MANY_FLIPS_OVER_CHANCE = 8
"""If an edit gives a class this many times as often as a random choice among the predicted classes,
it needs less effect on the log-odds to be a finding. That is only possible with many classes."""
ID_DIGITS = 4
"""The number of hexadecimal digits that tell the findings of one kind and class apart."""
MAX_OBJECT_OUTSIDE = 0.5
"""A concept is context if more than this fraction of it lies outside the annotated objects."""
CELLS_PER_SIDE = 14
"""Regions and heatmaps are stored on a grid with this many cells per side."""
MIN_CELL_COVERAGE = 0.25
"""`encode_cells` counts a cell as part of a region if more than this fraction of it is covered."""
MANIFEST_PATH = "findings/trials.json"
"""The file in a run directory that holds the `Manifest`."""
BOXES_FILE = "located_boxes.csv"
"""The table of the boxes that the detector has found, in the run directory."""

ROW_STEPS = (
    "evidence",  # Classifies each image, and finds the part that supports its prediction most.
    "survey",  # Describes the images that an earlier release has classified.
    "phrases",  # Checks that the name of each class describes its images.
    "objects",  # Locates the labelled object of a sample of each class's images.
    "mistaken_objects",  # Does the same for misclassified images.
    "foregrounds",  # Separates the objects from their backgrounds without a name.
    "context",  # Hides the object of each class's images.
    "concepts",  # Groups the regions of each class's images, and tests each group.
    "object_concepts",  # Tests the concepts that are the object.
    "screenings",  # Does the first part of the trials, to choose among them within a budget.
    "trials",  # Adds what a group of similar images shares to images of other classes.
    "census",  # Finds the images of a finding's class that have its cue.
    "presence",  # Looks for these cues in the images of all classes.
    "cures",  # Finds the regions to hide so that misclassified images become correct.
    "swaps",  # Gives images the edge, or another part, of images of another class.
    "stress",  # Lets each finding point to a wrong class.
    "context_profiles",  # Names each context, and removes it from real mistakes.
    "concept_profiles",  # Does the same for each concept.
)
"""The values of the setting `step`, each of which stores rows."""
STEP_UNITS = {
    "screenings": "groups",
    "trials": "groups",
    "swaps": "tests",
    "stress": "findings",
    **dict.fromkeys(("phrases", "foregrounds", "context", "concepts"), "classes"),
    **dict.fromkeys(("object_concepts", "context_profiles", "concept_profiles"), "classes"),
}
"""What the progress of a step counts, if it does not count images."""
PRESENCE_COLUMNS = ("shard", "key", "cues")
PAIR_TYPE = pa.struct(
    [
        ("test", pa.string()),
        # The index of the image in the class's `tried`, and those of its partners in the pool.
        *((name, pa.int32()) for name in ("image", "donor", "host")),
        *((name, pa.bool_()) for name in ("hit", "hit_control")),
        *((name, pa.float64()) for name in ("log_odds", "log_odds_control")),
    ]
)
"""One edited image and its control, in a test of a concept or a context. The outcomes are null if
the test has stopped before this pair, or if it is left to the step `object_concepts`."""

MISTAKE_TYPE = pa.struct(
    [(name, pa.bool_()) for name in ("present", "corrected", "corrected_control")]
)
"""Whether a misclassified image has a concept or a context, and whether it gets its label once that
is removed, and after the control edit."""

STRESS_TYPE = pa.struct([("test", pa.string()), *MISTAKE_TYPE])
"""One image of the stress step: whether it suits the edit (`present`), and whether it gets its
label after the edit and after the control. The shortcut is `removed` from images of its class,
`added` to images of other classes, removed from false positives in which it is `present`, and added
to misclassified images of its class from which it is `absent`."""

FOREGROUND_TYPE = pa.struct([("boxes", pa.list_(pa.list_(pa.int32()))), ("share", pa.float64())])
"""The rectangles that make up a foreground, in pixels, and their share of the model's input."""

DESCRIPTION_COLUMNS = {
    **SCORE_COLUMNS,
    "header": pa.string(),  # The file's size, format, colour mode and compression, as JSON.
    "embedding": pa.list_(pa.float16()),  # The features that the classifier head reads.
    "thumbnail": pa.binary(),  # See `analysis.duplicates.make_thumbnail`.
    "brightness": pa.float32(),
    "sharpness": pa.float32(),
    "pixels": pa.int64(),  # The size of the image before it is resized for the model.
    "attributes": pa.string(),  # The user's own columns, as a JSON object.
}
"""The columns of the evidence step from which the verdict is computed."""

SCHEMA = pa.schema(
    [
        *((name, pa.string()) for name in ("dataset", "shard", "key", "model", "weights")),
        *((name, pa.string()) for name in ("method", "objective", "fingerprint", "content")),
        *((name, pa.int32()) for name in ("label", "prediction")),
        ("log_odds", pa.float64()),  # Of the prediction.
        ("grid", pa.list_(pa.int32())),  # The cells of the feature map. It is null without one.
        ("object_share", pa.float64()),  # The fraction of the image in the object's rectangles.
        # Why the image's annotations cannot be used, or why an object cannot be located.
        ("object_error", pa.string()),
        # The corners around all annotated boxes, in fractions of the image before it is cropped.
        ("box_bounds", pa.list_(pa.float32())),
        # The region of the evidence or of the cue, and the contribution of each cell.
        *((name, pa.list_(pa.float16())) for name in ("cells", "heat")),
        # The region's fraction of the image, and the fraction of it outside the object's boxes.
        *((name, pa.float64()) for name in ("share", "outside")),
        # The projected features of the evidence, followed by those of the whole image.
        ("features", pa.list_(pa.float16())),
        ("cure", pa.list_(pa.float16())),  # The cells to hide. It is empty if nothing helps.
        ("finding", pa.string()),  # The name of the group.
        *((name, pa.list_(pa.bool_())) for name in ("put", "put_control", "moved")),
        *((name, pa.float64()) for name in ("way", "way_control")),
        ("raised", pa.int32()),
        *((name, pa.float64()) for name in ("distinct", "beside")),
        *((name, pa.list_(pa.string())) for name in ("shown", "shown_before")),
        ("alone", pa.string()),
        ("said_before", pa.list_(pa.int32())),
        *((name, pa.int32()) for name in ("without", "without_control")),
        ("regions", pa.list_(pa.list_(pa.uint16()))),
        ("cut_object", pa.bool_()),
        ("held_out", pa.int32()),
        ("component", pa.list_(pa.float32())),
        ("screened_out", pa.bool_()),
        ("pairs", pa.list_(PAIR_TYPE)),
        *DESCRIPTION_COLUMNS.items(),
        ("boxes", pa.list_(pa.list_(pa.int32()))),
        ("name", pa.string()),
        ("direction", pa.list_(pa.float32())),
        ("mistakes", pa.list_(MISTAKE_TYPE)),
        ("stress", pa.list_(STRESS_TYPE)),
        ("cues", pa.list_(pa.string())),  # The names of the groups whose cue an image has.
        ("foregrounds", pa.list_(FOREGROUND_TYPE)),
        ("evaluations", pa.int64()),
        # The passes that a test asks for, whether computed or reused. They count against a budget.
        ("requested", pa.int64()),
        ("seconds", pa.float64()),
        ("status", pa.string()),
        ("error", pa.string()),
    ]
)
EVIDENCE = RowKind("findings", "evidence", SCHEMA, "objective", "pixel-quorum findings")

Group = Mapping[str, Any]
"""A group as it is stored in JSON. Its keys are:

- `name`: A unique name, "<prediction>/<key of the first image>".
- `predicted`: The class that the model predicts for all its images.
- `of_images`: The number of images in the whole run with this prediction.
- `of_mistakes`: The number of those images that have another label.
- `members`: The indices of its images in the sorted evidence rows, without near-duplicates.
- `tried`: The `ImageRecord`s of the images that cues are fitted to. The rows of the group's trials
  have the shard and key of the first record.
- `log_odds`: The mean log-odds of the class in those images.
- `cue`: The kind of cue that became a finding. Only the census has this key.

The group of a whole class has only `name`, `predicted`, `of_images` and `tried`. `ProfileWork`
describes the keys that it needs besides.
"""


class ImageRecord(NamedTuple):
    """The facts about one image that the later steps need. It is stored in JSON as a list.

    Attributes:
        content: The hash of the image's bytes. A changed image thus changes a trial's fingerprint.
        cells: The region that this prediction rests on, from `encode_cells`.
        object_share: The fraction of the image that its object covers, if that is annotated.
    """

    shard: str
    key: str
    content: str
    prediction: int
    cells: str
    label: int | None = None
    object_share: float | None = None

    @property
    def own_class(self) -> int:
        """The label, or the predicted class if the image has no label."""
        return self.prediction if self.label is None else self.label


def format_image_id(shard: str, key: str) -> str:
    """Join an image's shard and key with a tab, to form its ID in the run's JSON files."""
    return f"{shard}\t{key}"


def encode_cells(cells_P: np.ndarray) -> str:
    """Encode a region's mask on a coarse grid as hexadecimal text, with one bit per grid cell."""
    return np.packbits(cells_P > MIN_CELL_COVERAGE).tobytes().hex()


def decode_cells(cells: str | np.ndarray) -> np.ndarray:
    """Build a region's binary float32 mask (c, c) from hexadecimal text or per-cell coverage."""
    packed = bytes.fromhex(cells if isinstance(cells, str) else encode_cells(cells))
    bits_P = np.unpackbits(np.frombuffer(packed, np.uint8), count=CELLS_PER_SIDE**2)
    return bits_P.reshape(CELLS_PER_SIDE, CELLS_PER_SIDE).astype(np.float32)
