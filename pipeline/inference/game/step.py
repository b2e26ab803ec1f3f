"""The step of a GPU: mask resident images, run the network, and read a few values for each row.

All pixel maskings share this step. Its batches have a few sizes, because cuDNN plans each shape,
and it can be compiled as one graph that serves all of these sizes.
"""

from typing import Literal, NamedTuple

import torch
from torch import Tensor

from ...models import Model
from ..masking.composition import ResidentRows, select_pixels
from ..masking.multigrid import convolve_padded
from .readout import compute_readout

MIN_COMPILED_ROWS = 16
"""PyTorch chooses other convolutions for smaller batches, which would need further graphs."""
COMPILED_CLASSES = 2
"""The compiled step reads so many classes, which suffices for a target and a prediction."""
COMPILER_OPTIONS = {
    # It would make convolutions channels-last, which nearly halves their speed in fp32.
    "layout_optimization": False,
    # Each worker would otherwise start a process for each core.
    "compile_threads": 1,
}


class StepOutputs(NamedTuple):
    """The result of `compute_readout`, the features and the number of classes, on the device."""

    read_BR: Tensor
    features_BD: Tensor
    n_classes: int


def run_step(model: Model, rows: ResidentRows, classes_BT: Tensor) -> StepOutputs:
    """Evaluate the masked image of each row, and read its classes and its entropy."""
    features_BD = model.encode_masked(select_pixels(model, rows))
    return read_features(model, features_BD, classes_BT, entropy=True)


def read_features(
    model: Model, features_BD: Tensor, classes_BT: Tensor, *, entropy: bool
) -> StepOutputs:
    """Apply the classifier head, and read some classes of each row."""
    logits_BK = model.classify(features_BD).float()
    n_classes = logits_BK.shape[1]
    # An invalid class must not fail the whole batch. The caller checks it with n_classes.
    index_BT = classes_BT.clamp(max=n_classes - 1)
    read_BR = compute_readout(logits_BK, index_BT, entropy=entropy, output=model.output)
    return StepOutputs(read_BR, features_BD, n_classes)


class CompiledStep:
    """The compiled forms of `run_step` and of the imputation's stencil, for one model.

    Each is compiled by its first call, which must follow a plain pass of the model. PyTorch keeps
    the code on disk, where other workers and later runs find it. After `freeze`, nothing more is
    compiled, so that only code that was tried can run. Any other input gets the plain step.

    Attributes:
        has_run: Whether any batch has suited the compiled step.
    """

    def __init__(self) -> None:
        self.has_run = False
        self._stance: Literal["default", "eager_on_recompile"] = "default"
        self._step = torch.compile(run_step, fullgraph=True, options=COMPILER_OPTIONS)
        self._convolve = torch.compile(
            convolve_padded, fullgraph=True, dynamic=True, options=COMPILER_OPTIONS
        )

    def run(self, model: Model, rows: ResidentRows, classes_BT: Tensor) -> StepOutputs:
        """Do what `run_step` does."""
        if len(classes_BT) < MIN_COMPILED_ROWS or classes_BT.shape[1] != COMPILED_CLASSES:
            return run_step(model, rows, classes_BT)
        self.has_run = True
        for tensor in (*rows, classes_BT):
            torch._dynamo.maybe_mark_dynamic(tensor, 0)
        torch._dynamo.maybe_mark_dynamic(rows.visible_BN, 1)
        with torch.compiler.set_stance(self._stance):
            return self._step(model, rows, classes_BT)

    def convolve(self, values_V: Tensor, width: int) -> Tensor:
        """Do what `convolve_padded` does, in one kernel."""
        with torch.compiler.set_stance(self._stance):
            return self._convolve(values_V, width)

    def freeze(self) -> None:
        """Compile no further graph."""
        self._stance = "eager_on_recompile"
