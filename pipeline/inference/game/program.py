"""The engine program that evaluates the coalitions of many images in shared batches."""

from collections.abc import Sequence
from dataclasses import dataclass
from textwrap import shorten
from typing import Any, ClassVar, NamedTuple

import numpy as np
import torch
from torch import Tensor

from ...core.components import get_component_name
from ...errors import UsageError
from ...models import Model, OutputKind
from ..engine import ForwardCounter, ProgramWrapper
from ..engine.device import to_device, to_host
from ..masking import ImageCoalitions, Masking
from ..masking.token_drop import TokenDrop, can_pack_rows
from .outputs import Outputs

PREDICTED_CLASS = -1
"""A placeholder for a class index. It stands for the class that is predicted for each row."""


class ReadoutSpec(NamedTuple):
    """The values to read from the model for each coalition.

    Attributes:
        classes: The classes whose logits and log-odds are read. The target class comes first.
        entropy: Whether to read the entropy over all classes, in nats.
        features: Whether to read the features before the classifier.
    """

    classes: tuple[int, ...] = ()
    entropy: bool = False
    features: bool = False


class CoalitionRows(NamedTuple):
    """The batch rows of one image, with one row for each coalition.

    Attributes:
        prepared: The image in the form that `Masking.prepare` returned.
        coalitions_CN: The coalitions. True means that the player is visible.
        readout: The values to read for each coalition.
    """

    prepared: Any
    coalitions_CN: Tensor
    readout: ReadoutSpec

    def __len__(self) -> int:
        return self.coalitions_CN.shape[0]

    def take(self, indices: np.ndarray) -> CoalitionRows:
        """Return the same image with only the coalitions at the given indices."""
        selected_CN = torch.from_numpy(self.coalitions_CN.numpy()[indices])
        return CoalitionRows(self.prepared, selected_CN, self.readout)


class BatchReadout(NamedTuple):
    """The values that were read from one device batch, after their copy to the host.

    Attributes:
        read_BR: The 2T + 2 values of each row. See `compute_readout`.
        features_BD: The features before the classifier, or None if no row requested them.
        n_classes: The number of classes of the model.
        is_multi_label: Whether each class has a sigmoid of its own.
        is_mixed: Whether the batch was computed in mixed precision.
    """

    read_BR: Tensor
    features_BD: Tensor | None
    n_classes: int
    is_multi_label: bool = False
    is_mixed: bool = False


@dataclass(frozen=True)
class CoalitionProgram:
    """An engine program that runs the model on masked images.

    All images with equal maskings share batches. `can_share_passes` tells the engine that the rows
    are similar images, whose common parts some models compute only once.
    """

    can_share_passes: ClassVar[bool] = True
    masking: Masking

    def lengths(self, model: Model, rows: CoalitionRows) -> int | np.ndarray:
        """Return the number of tokens of each row, or a single number if it holds for all rows."""
        return self.masking.lengths(model, rows.prepared, rows.coalitions_CN)

    def mixes_lengths(self, model: Model) -> bool:
        """Return whether the masking takes rows of different lengths in one batch."""
        # A plugin's subclass may rely on equal lengths.
        return type(self.masking) is TokenDrop and can_pack_rows(model)

    def launch(
        self, model: Model, pieces: list[CoalitionRows], count_forwards: ForwardCounter
    ) -> BatchReadout:
        """Run one forward pass for each coalition, and start to copy the readout to the host."""
        images = [ImageCoalitions(piece.prepared, piece.coalitions_CN) for piece in pieces]
        classes_BT = _stack_requested_classes(pieces)
        needs_entropy = any(piece.readout.entropy for piece in pieces)
        needs_features = any(piece.readout.features for piece in pieces)
        with torch.inference_mode():
            features_BD = self.masking.encode(model, images)
            logits_BK = model.classify(features_BD).float()
            n_classes = logits_BK.shape[1]
            # An invalid class must not fail the whole batch. The caller checks it with n_classes.
            index_BT = torch.from_numpy(np.minimum(classes_BT, n_classes - 1))
            read_BR = to_host(
                compute_readout(logits_BK, index_BT, entropy=needs_entropy, output=model.output)
            )
            features_BD = to_host(features_BD.float()) if needs_features else None
        count_forwards(len(classes_BT))
        return BatchReadout(read_BR, features_BD, n_classes, model.is_multi_label, model.is_mixed)

    def answer(
        self, batch: BatchReadout, pieces: list[CoalitionRows]
    ) -> list[Outputs | UsageError]:
        """Split the batch into the `Outputs` of each request, which may be views of the batch.

        A request whose outputs hold a NaN gets a UsageError as its answer. The error is not raised.
        """
        read_BR = batch.read_BR.numpy()
        n_batch_classes = (read_BR.shape[1] - 2) // 2
        batch_has_nan = np.isnan(read_BR[:, :-2]).any()
        answers: list[Outputs | UsageError] = []
        stop = 0
        for piece in pieces:
            classes, needs_entropy, needs_features = piece.readout
            start = stop
            stop += len(piece)
            read_CR = read_BR[start:stop]
            if len(classes) < n_batch_classes:
                read_CR = keep_classes(read_CR, range(len(classes)))
            if batch_has_nan:
                is_nan_C = np.isnan(read_CR[:, :-2]).any(1)
                if is_nan_C.any():
                    visible_N = piece.coalitions_CN.numpy()[is_nan_C][0]
                    answers.append(UsageError(self._format_nan_error(visible_N, batch.is_mixed)))
                    continue
            features_CD = None
            if needs_features and batch.features_BD is not None:
                features_CD = batch.features_BD[start:stop]
            answers.append(
                Outputs(
                    classes,
                    read_CR,
                    batch.n_classes,
                    features_CD,
                    needs_entropy,
                    batch.is_multi_label,
                )
            )
        return answers

    def join(self, answers: list[Outputs], order: np.ndarray) -> Outputs:
        """Concatenate the outputs of several batches, and restore the row order of the request."""
        return Outputs.cat(answers)[order]

    def _format_nan_error(self, visible_N: np.ndarray, is_mixed: bool) -> str:
        """Return the error message for a coalition whose output is NaN."""
        if visible_N.all():
            return (
                "The model returns NaN for the unmasked image. Check the weights, the precision "
                "and the preprocessing."
            )
        masking_name = get_component_name(self.masking)
        visible_players = shorten(" ".join(map(str, visible_N.nonzero()[0])), 40) or "none"
        other_masking = "mean" if masking_name.startswith("blur") else "blur"
        other_precision = "engine.precision=fp32 or " if is_mixed else ""
        return (
            f"The model returns NaN when masking={masking_name} hides part of the image (visible "
            f"players: {visible_players}, out of {len(visible_N)}). "
            f"Try {other_precision}masking={other_masking}."
        )


@dataclass(frozen=True)
class FullPrecisionProgram(ProgramWrapper):
    """Runs another program in fp32, although the model computes in mixed precision."""

    def launch(self, model: Model, pieces: list[Any], count_forwards: ForwardCounter) -> Any:
        """Launch the wrapped program without autocast."""
        return self.program.launch(model.with_mixed_precision(False), pieces, count_forwards)


def compute_readout(
    logits_BK: Tensor, index_BT: Tensor, *, entropy: bool = False, output: OutputKind = "softmax"
) -> Tensor:
    """Reduce the logits of a batch to the few values that `Outputs` holds.

    Under a softmax, the log-odds of class t are z_t - logsumexp_{j != t} z_j. Unlike
    log p - log(1 - p), this form does not saturate. For a sigmoid or scalar output, the log-odds
    equal the logits, and the entropy over classes is undefined (NaN).

    `index_BT` holds each row's classes on the host, and may contain `PREDICTED_CLASS`. Each row of
    the result (B, 2T + 2) holds T logits, T log-odds, the predicted class and the entropy. Without
    `entropy`, the last column repeats the prediction.
    """
    prediction_B1 = logits_BK.argmax(1, keepdim=True)
    reads_prediction = (index_BT.numpy() == PREDICTED_CLASS).any()
    index_BT = to_device(index_BT, logits_BK.device)
    if reads_prediction:
        index_BT = torch.where(index_BT == PREDICTED_CLASS, prediction_B1, index_BT)
    logits_BT = logits_BK.gather(1, index_BT)
    prediction_B1 = prediction_B1.float()
    if output != "softmax":
        last_column_B1 = torch.full_like(prediction_B1, torch.nan) if entropy else prediction_B1
        return torch.cat([logits_BT, logits_BT, prediction_B1, last_column_B1], 1)
    log_odds = []
    for t in range(index_BT.shape[1]):
        other_logits_BK = logits_BK.scatter(1, index_BT[:, t : t + 1], -torch.inf)
        log_odds.append(logits_BT[:, t : t + 1] - other_logits_BK.logsumexp(1, keepdim=True))
    last_column_B1 = prediction_B1
    if entropy:
        log_p_BK = logits_BK.log_softmax(1)
        last_column_B1 = -(log_p_BK.exp() * log_p_BK).sum(1, keepdim=True)
    return torch.cat([logits_BT, *log_odds, prediction_B1, last_column_B1], 1)


def keep_classes(read_CR: np.ndarray, positions: Sequence[int]) -> np.ndarray:
    """Reduce the logits and log-odds of a readout to those of the classes at some positions."""
    n_read = (read_CR.shape[1] - 2) // 2
    return read_CR[:, [*positions, *(n_read + position for position in positions), -2, -1]]


def _stack_requested_classes(pieces: list[CoalitionRows]) -> np.ndarray:
    """Return the classes to read for each batch row (B, T), padded with the row's first class."""
    requested = [piece.readout.classes for piece in pieces]
    n_columns = max(map(len, requested))
    padded = [classes + (classes[:1] or (0,)) * (n_columns - len(classes)) for classes in requested]
    return np.array(padded, dtype=np.int64).repeat(list(map(len, pieces)), 0)
