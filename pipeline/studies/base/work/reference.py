"""Prove that a process computes with the network and the inputs of the Python call behind it.

The caller's own objects give the inputs, logits and gradients of a few real images. The driver and
every worker repeat them with what they have loaded, before they reuse or store any row.
"""

import io
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Self

import fsspec
import torch
from torch import Tensor

from ....core.facts import Source
from ....core.system.devices import is_out_of_memory
from ....core.system.error_messages import translate_errors
from ....data import Sample
from ....errors import UsageError
from ....inference.players.model_input import read_model_input
from ....models import Model

MAX_LEVEL_ERROR = 1.5
"""Two ways to resize are the same if no pixel differs by more than this many of 255 levels."""
DITHER = 0.01
"""Noise of this relative size breaks the ties in flat areas, where a gradient is not unique."""
TOLERANCES = {23: (5e-4, 0.02), 10: (0.03, 0.5), 7: (0.2, 1.0)}
"""The relative errors that logits and gradients may have, by the bits of the coarser mantissa."""
MIN_NUDGE = 1e-5
NUDGE_FACTOR = 3
"""A larger error is still rounding up to this multiple of what a nudge of the input changes."""
NETWORK_ADVICE = (
    "Something that changes your network is not part of the module, such as a replaced function of "
    "a library, a global hook, a changed variable of an imported file, or a file that was edited "
    "after its import. Make it a hook, a method or an attribute of a layer, or restart Python. "
    "If only one attribution method needs a patch, apply it inside that method's function."
)


class Outputs(NamedTuple):
    """What a network gives for some inputs. The gradients are None if it passes none back."""

    logits_BK: Tensor
    gradients_BCHW: Tensor | None


@dataclass(frozen=True, kw_only=True)
class Reference:
    """What the caller's objects have computed.

    Attributes:
        samples: The images as the command reads them. It is empty if the inputs are not images.
        inputs_BCHW: The caller's input for each sample.
        outputs: The outputs of the caller's module, or None if the command loads its own model.
        mantissa_bits: The precision in which the caller has computed them.
        max_logit: The limit beyond which logits are not compared, because a sigmoid saturates.
        sources: The true source of each key of the preprocessing, which reaches the command as a
            setting.
    """

    samples: Sequence[Sample]
    inputs_BCHW: Tensor
    outputs: Outputs | None = None
    mantissa_bits: int = 23
    max_logit: float = math.inf
    sources: Mapping[str, Source] = field(default_factory=dict)

    def serialise(self) -> bytes:
        """Return the content of a file that holds only plain values and tensors."""
        fields = ("shard", "key", "encoded", "exif", "window", "ignores_alpha")
        samples = [{name: getattr(sample, name) for name in fields} for sample in self.samples]
        values = {"samples": samples, "outputs": self.outputs and tuple(self.outputs)}
        values["sources"] = {key: tuple(source) for key, source in self.sources.items()}
        torch.save(vars(self) | values, buffer := io.BytesIO())
        return buffer.getvalue()

    @classmethod
    def load(cls, location: str) -> Self:
        """Read a file of `serialise`, without running any code."""
        with translate_errors(f"{location} cannot be read", "All hosts must share `out`."):
            filesystem, path = fsspec.core.url_to_fs(location)
            values = torch.load(io.BytesIO(filesystem.cat_file(path)), weights_only=True)
        values["samples"] = [Sample(label=None, **sample) for sample in values["samples"]]
        values["outputs"] = values["outputs"] and Outputs(*values["outputs"])
        values["sources"] = {key: Source(*source) for key, source in values["sources"].items()}
        return cls(**values)

    def check(self, model: Model) -> None:
        """Raise UsageError if a model's input, forward pass or backward pass differs."""
        for sample, input_CHW in zip(self.samples, self.inputs_BCHW, strict=False):
            _check_input(model, sample, input_CHW)
        if self.outputs is None:
            return
        bits = min(self.mantissa_bits, count_mantissa_bits(model.dtype))

        def run(inputs_BCHW: Tensor) -> Outputs:
            moved_BCHW = inputs_BCHW.to(model.device, model.dtype)
            return compute_outputs(model.logits, moved_BCHW, self.max_logit)

        outputs = run(self.inputs_BCHW)
        errors = measure_errors(outputs, self.outputs)
        tolerances = torch.tensor(TOLERANCES[bits])
        if (errors > tolerances).any():  # Quantised or very deep networks amplify rounding.
            noise = measure_errors(run(nudge(self.inputs_BCHW, bits)), outputs)
            tolerances = tolerances.maximum(NUDGE_FACTOR * noise)
        for index, (step, values) in enumerate([("forward", "logits"), ("backward", "gradients")]):
            if errors[index] > tolerances[index]:
                amount = f"by {errors[index]:.2%}" if errors[index] < math.inf else "completely"
                raise UsageError(
                    f"model: The {step} pass differs from that of your module. For the same input, "
                    f"the {values} of its copy on {model.device} differ {amount}, where rounding "
                    f"explains {tolerances[index]:.2%}. {NETWORK_ADVICE}"
                )


def count_mantissa_bits(dtype: torch.dtype) -> int:
    """Return the key of `TOLERANCES` for a dtype."""
    return {torch.bfloat16: 7, torch.float16: 10}.get(dtype, 23)


@torch.inference_mode(False)
def compute_outputs(
    network: Callable[[Tensor], Tensor], inputs_BCHW: Tensor, max_logit: float = math.inf
) -> Outputs:
    """Return the logits, and the gradient of a fixed random sum of them, on the CPU."""
    with torch.no_grad():
        logits_BK = network(inputs_BCHW.clone()).clamp(-max_logit, max_logit).cpu()
    # For a batch of one image, PyTorch's batch norm can give a wrong gradient on a CPU.
    pair_BCHW = inputs_BCHW[[0, -1]]
    dither_BCHW = DITHER * pair_BCHW.std() * make_noise(pair_BCHW.shape).to(pair_BCHW)
    x_BCHW = (pair_BCHW + dither_BCHW).requires_grad_()
    try:
        with torch.enable_grad():
            traced_BK = network(x_BCHW.clone()).clamp(-max_logit, max_logit)
            weights_BK = make_noise(traced_BK.shape).to(traced_BK)
            (gradients_BCHW,) = torch.autograd.grad((traced_BK * weights_BK).sum(), x_BCHW)
    except RuntimeError as error:
        if is_out_of_memory(error):
            raise
        return Outputs(logits_BK, None)
    return Outputs(logits_BK, gradients_BCHW.cpu())


def measure_errors(actual: Outputs, expected: Outputs) -> Tensor:
    """Return the relative errors of the logits and of the gradients.

    The better of the gradients counts, because rounding can switch a ReLU for a single image.
    """
    logit_error = measure_error(actual.logits_BK, expected.logits_BK)
    if expected.gradients_BCHW is None:
        return torch.tensor([logit_error, 0.0])
    if actual.gradients_BCHW is None:
        return torch.tensor([logit_error, math.inf])
    gradient_errors = map(
        measure_error, actual.gradients_BCHW, expected.gradients_BCHW, strict=True
    )
    return torch.tensor([logit_error, min(gradient_errors)])


def measure_error(actual: Tensor, expected: Tensor) -> float:
    """Return the relative Euclidean distance, which is infinite for different shapes."""
    if actual.shape != expected.shape:
        return math.inf
    actual, expected = (values.double().nan_to_num(0, 0, 0) for values in (actual, expected))
    return float((actual - expected).norm() / expected.norm().clamp_min(1e-30))


def nudge(inputs: Tensor, mantissa_bits: int) -> Tensor:
    """Change each value about as much as rounding to a precision does."""
    return inputs * (1 + max(2.0**-mantissa_bits, MIN_NUDGE) * make_noise(inputs.shape))


def make_noise(shape: torch.Size) -> Tensor:
    """Return uniform noise from -1 to 1, which unlike Gaussian noise is equal on all processors."""
    generator = torch.Generator().manual_seed(0)
    return 2 * torch.rand(shape, generator=generator, dtype=torch.float32) - 1


def _check_input(model: Model, sample: Sample, expected_CHW: Tensor) -> None:
    actual_CHW = read_model_input(sample, model.transform)
    if actual_CHW.shape != expected_CHW.shape:
        difference = f"has the shape {tuple(actual_CHW.shape)}, not {tuple(expected_CHW.shape)}"
    else:
        error = float((actual_CHW - expected_CHW).abs().max())
        if error <= MAX_LEVEL_ERROR / 255 / min(model.preprocessing["std"]):
            return
        difference = f"is off by up to {error:.3g}"
    raise UsageError(
        f"transform: The input differs from yours. With the preprocessing {model.preprocessing}, "
        f"the tensor of '{sample.key}' {difference}. Remove any setting that changes how images "
        "are read, or pass a data set that returns your finished tensors."
    )
