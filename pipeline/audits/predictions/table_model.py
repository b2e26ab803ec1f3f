"""Stand in for a network with a table of its predictions."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, ClassVar, NoReturn

import fsspec
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import torch
from torch import Tensor, nn

from ...core.components.limits import check_limits, one_of, setting
from ...core.facts import Fact
from ...errors import UsageError
from ...models import Model
from ...models.classifier_head import BodyAndHead
from ...models.preprocessing import build_resize_config
from ...models.settings import Device, Plugins

VIEW_SIZE = (3, 224, 224)
"""The size at which the whole images are described and shown."""
NEEDS_NETWORK = (
    "model: A table of predictions serves only `audit` and `reevaluate`, and only their checks "
    "that need no network. Give the model itself."
)


@dataclass(frozen=True, kw_only=True)
class PredictionTable:
    """Loads a table that has a row for each image, with its predicted class or its scores."""

    # The path of the table, as CSV or Parquet.
    name: str
    # The model's name in rows and figures. null gives <file name>@<start of the table's hash>.
    label: str | None = None
    # The column with the predicted class, as a name or an index. null recognises it. If only this
    # is given, any scores are ignored.
    prediction: str | None = None
    # The columns with the probability or logit of each class, or one column of lists. null
    # recognises them.
    scores: list[str] | None = None
    # The column with the images' paths or IDs. null recognises the usual names.
    path_column: str | None = None
    # The code page of a table that is not Unicode, such as cp1252.
    encoding: str | None = None
    # softmax (exclusive classes) or sigmoid (independent labels). null infers it from the scores.
    output: str | None = setting(None, one_of("softmax", "sigmoid"))
    # The copy of the table in the run directory, matched to the images. The audit sets this.
    matched: str | None = None

    def __post_init__(self):
        check_limits(self, "model")

    def load(self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()) -> Model:
        """Open the matched copy. Its rows are read when the first one is needed."""
        if self.matched is None:
            raise UsageError(NEEDS_NETWORK)
        with fsspec.open(self.matched) as file:
            schema = pq.read_schema(file)
        record = json.loads(schema.metadata[b"predictions"])
        return TableModel(
            module=nn.Identity(),
            preprocessing=build_resize_config(VIEW_SIZE),
            device=torch.device(device),
            name=self.label or f"{record['stem']}@{record['hash'][:8]}",
            weights_hash=record["hash"],
            output=record["output"],
            class_names=record["class_names"],
            location=self.matched,
            n_outputs=record["n_classes"],
            has_scores="logits" in schema.names,
            output_columns=record["output_columns"],
        )


def is_prediction_table(model_settings: Mapping[str, Any]) -> bool:
    """Return whether the settings below `model` describe a table of predictions."""
    return model_settings["_target_"].endswith(f".{PredictionTable.__name__}")


@dataclass(frozen=True, kw_only=True)
class TableModel(Model):
    """A model that knows its outputs for the images of one dataset, and can compute nothing.

    Attributes:
        location: The Parquet file with the `shard`, `key`, `prediction` and any `logits`.
        n_outputs: The number of classes.
        has_scores: Whether the file has `logits`.
        output_columns: The columns of the user's table that come from the model.
    """

    has_network: ClassVar[bool] = False
    location: str
    n_outputs: int
    has_scores: bool
    output_columns: Sequence[str] = field(repr=False)

    def look_up(self, shard: str, key: str) -> tuple[int, Tensor | None]:
        """Return the predicted class of an image and any logits (K,), or raise ValueError."""
        rows, table = self._rows
        if (row := rows.get((shard, key))) is None:
            raise ValueError("The table has no usable prediction for this image.")
        logits_K = None
        if self.has_scores:
            logits_K = torch.from_numpy(np.array(table["logits"][row].values))
        return table["prediction"][row].as_py(), logits_K

    @cached_property
    def _rows(self) -> tuple[dict[tuple[str, str], int], pa.Table]:
        with fsspec.open(self.location) as file:
            table = pq.read_table(file)
        names = zip(table["shard"].to_pylist(), table["key"].to_pylist(), strict=True)
        return {name: row for row, name in enumerate(names)}, table.drop_columns(["shard", "key"])

    @cached_property
    def n_classes(self) -> int:
        """The number of classes in the table."""
        return self.n_outputs

    @cached_property
    def _parts(self) -> BodyAndHead:
        return BodyAndHead(self.module, nn.Identity())

    @property
    def facts(self) -> dict[str, Fact]:
        """No facts, because the table does not say how its predictions were made."""
        return {}

    @property
    def transformer(self) -> None:
        """None, because there is no network."""

    def encode(self, x_BCHW: Tensor) -> NoReturn:
        """Raise UsageError, because there is no network."""
        raise UsageError(NEEDS_NETWORK)
