"""The first pass for a table of predictions: describe each image, and look its outputs up."""

import json
from collections.abc import Sequence
from dataclasses import dataclass

import torch

from ....inference.players import View
from ....models.prediction_table import TableModel
from ....studies.base.work import Row, Work
from ..base.work import StepWork
from .class_scores import describe_scores
from .image_properties import describe_image


@dataclass(frozen=True, kw_only=True)
class TablePassWork(StepWork):
    """The work that stores what a first pass stores, except for the features and the evidence."""

    def compute_columns(self, image: View, facets: Sequence[str]) -> list[Row]:
        """Describe an image, and look up its prediction in a table instead of running a model.

        The table's output columns are left out of the image's metadata, where they would be
        mistaken for attributes by which images can be grouped.
        """
        assert isinstance(self.model, TableModel)
        row = describe_image(image) | look_up_prediction(self, image)
        attributes = json.loads(row["attributes"])
        kept = {name: x for name, x in attributes.items() if name not in self.model.output_columns}
        row["attributes"] = json.dumps(kept, ensure_ascii=False)
        no_region_HW = torch.zeros(image.image_CHW.shape[1:], dtype=torch.bool)
        return [
            row | self.describe_region(image, no_region_HW, row["prediction"]) | {"features": []}
        ]


def look_up_prediction(work: Work, image: View) -> Row:
    """Read an image's predicted class and any class scores from a table of predictions.

    The row records a cost of zero forward passes.
    """
    assert isinstance(work.model, TableModel) and image.sample is not None
    prediction, logits_K = work.model.look_up(image.sample.shard, image.sample.key)
    scores = {} if logits_K is None else describe_scores(work, image, logits_K)
    return {"prediction": prediction, "evaluations": 0, "seconds": 0.0, **scores}
