"""The engine program that evaluates the coalitions of many images in shared batches."""

from dataclasses import dataclass
from textwrap import shorten
from typing import Any, ClassVar, NamedTuple, cast

import numpy as np
import torch
from torch import Tensor

from ...core.components import get_component_name
from ...core.system.devices import copy_array_to_device
from ...errors import UsageError
from ...models import Model
from ...models.questions import QuestionNetwork
from ..acceleration import get_acceleration, use_mixed_precision
from ..engine import ForwardCounter, ProgramWrapper
from ..engine.budget import count_spare_rows
from ..engine.device import to_host
from ..masking import ImageCoalitions, Masking, PixelMasking
from ..masking.pixel_masking import has_standard_composition
from ..masking.token_drop import TokenDrop, can_pack_rows
from .outputs import Outputs
from .readout import keep_classes
from .step import COMPILED_CLASSES, StepOutputs, read_features, run_step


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

    def pads_batches(self, model: Model) -> bool:
        """Return whether batches go through the step of a GPU, which pads them."""
        # A network that answers a question about each image needs exactly one image for each row.
        return (
            model.uses_gpu_batching
            and has_standard_composition(self.masking)
            and not isinstance(model.module, QuestionNetwork)
        )

    def launch(
        self, model: Model, pieces: list[CoalitionRows], count_forwards: ForwardCounter
    ) -> BatchReadout:
        """Run one forward pass for each coalition, and start to copy the readout to the host."""
        parts = [ImageCoalitions(piece.prepared, piece.coalitions_CN) for piece in pieces]
        classes_BT = _stack_requested_classes(pieces)
        n_rows = len(classes_BT)
        with torch.inference_mode():
            if self.pads_batches(model):
                outputs = self._run_step(model, parts, classes_BT)
            else:
                outputs = read_features(
                    model,
                    self.masking.encode(model, parts),
                    copy_array_to_device(classes_BT, model.device),
                    entropy=any(piece.readout.entropy for piece in pieces),
                )
            read_BR = to_host(outputs.read_BR[:n_rows])
            features_BD = None
            if any(piece.readout.features for piece in pieces):
                features_BD = to_host(outputs.features_BD[:n_rows].float())
        count_forwards(n_rows)
        return BatchReadout(
            read_BR, features_BD, outputs.n_classes, model.is_multi_label, model.is_mixed
        )

    def _run_step(
        self, model: Model, parts: list[ImageCoalitions], classes_BT: np.ndarray
    ) -> StepOutputs:
        """Pad a batch to the next size of the step, and launch the step."""
        n_rows, n_classes = classes_BT.shape
        n_spare_rows = count_spare_rows(n_rows)
        rows = cast(PixelMasking, self.masking).gather_rows(model, parts, n_rows + n_spare_rows)
        padding = ((0, n_spare_rows), (0, max(0, COMPILED_CLASSES - n_classes)))
        index_BT = copy_array_to_device(np.pad(classes_BT, padding), model.device)
        compiled_step = get_acceleration(model).compiled_step
        step = compiled_step.run if compiled_step else run_step
        return step(model, rows, index_BT)

    def answer(
        self, batch: BatchReadout, pieces: list[CoalitionRows]
    ) -> list[Outputs | UsageError]:
        """Split the batch into the `Outputs` of each request, which may be views of the batch.

        A request whose outputs hold a NaN gets a UsageError as its answer. The error is not raised.
        """
        read_BR = batch.read_BR.numpy()
        batch_has_nan = np.isnan(read_BR[:, :-2]).any()
        class_counts = {len(piece.readout.classes) for piece in pieces}
        reads_by_count = {count: keep_classes(read_BR, range(count)) for count in class_counts}
        answers: list[Outputs | UsageError] = []
        stop = 0
        for piece in pieces:
            classes, needs_entropy, needs_features = piece.readout
            start = stop
            stop += len(piece)
            read_CR = reads_by_count[len(classes)][start:stop]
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
        return self.program.launch(use_mixed_precision(model, False), pieces, count_forwards)


def _stack_requested_classes(pieces: list[CoalitionRows]) -> np.ndarray:
    """Return the classes to read for each batch row (B, T), padded with the row's first class."""
    requested = [piece.readout.classes for piece in pieces]
    n_columns = max(map(len, requested))
    padded = [classes + (classes[:1] or (0,)) * (n_columns - len(classes)) for classes in requested]
    return np.array(padded, dtype=np.int64).repeat(list(map(len, pieces)), 0)
