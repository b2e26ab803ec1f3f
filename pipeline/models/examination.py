"""Examine an unknown network once, before any result depends on its outputs.

A few images are run alone and in different batches. If the output for one image depends on the
other images, or if the network cannot read the engine's batches, it is wrapped in a `LogitsOf`
that calls it in a way that works. A network whose output is random is rejected.
"""

import random
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from ..core.components.user_code.debugging import locate_own_lines
from ..core.system.devices import is_out_of_memory
from ..core.system.error_messages import end_sentence, format_one_line
from ..errors import RunError, UsageError
from .final_softmax import ends_in_softmax
from .frozen_layers import GradientStops, ignore_gradient_stops
from .layers import get_module_device, get_module_dtype
from .logits_adapter import LogitsOf, OutputStep, detach_stored_tensors, skip_softmax
from .loose_state import DEVICE_ERROR_PATTERN, describe_device_error
from .outputs import (
    build_logits_selector,
    expand_binary_logit,
    find_steps_to_logits,
    is_feature_output,
)
from .settings import OutputKind
from .tasks.segmenters import Segmenter, extract_logit_maps, is_segmentation_output
from .tracing import (
    OperationTracer,
    has_frozen_layer,
    has_gradient,
    iter_all_operations,
    stops_only_factors,
)

N_RANDOMNESS_CHECKS = 32
"""The number of repeated runs of a network that draws random numbers. They may rarely matter."""
EXACT_TOLERANCE = 1e-5
"""The allowed difference between two batches of equal size, relative to the largest logit."""
BATCH_TOLERANCE = 0.02
"""The allowed difference between an image in a batch and alone, relative to the largest logit."""
BRIGHTNESS_FACTOR = 255
"""It turns trial values up to 1 into those of an image that nobody has scaled."""
GRADIENT_ERROR = re.compile(r"requires?[ _]grad|grad_fn")
SIZE_ERROR = re.compile(
    r"(?i)(?<![a-z])(size|shape|dim|dimension|channel|height|width|kernel|resolution)s?(?![a-z])"
)


class UnreadableInputError(UsageError):
    """A network raised an exception for an image of the given shape.

    `problem` is the message without the advice, so that a caller can give different advice.
    """

    def __init__(self, problem: str, fix: str = ""):
        super().__init__(f"{problem} {fix}".rstrip())
        self.problem = problem


def explain_network_error(error: Exception, shape: Sequence[int]) -> UnreadableInputError:
    """Describe a failed forward pass. The image's size is blamed only if the error concerns one."""
    cause = end_sentence(format_one_line(error))
    is_lookup = isinstance(error, AttributeError | NameError | TypeError | KeyError)
    if SIZE_ERROR.search(cause) and not is_lookup:
        return UnreadableInputError(
            f"model: The network cannot read an image of shape {tuple(shape)}: {cause}",
            "Resize the image with `transform` or model.preprocessing.input_size, and check "
            f"model.kwargs. A Vision Transformer of timm needs +model.kwargs.img_size={shape[-1]}.",
        )
    location = f" in {lines}" if (lines := locate_own_lines(error)) else ""
    fix = f"It was called in eval mode with only a batch of images {tuple(shape)}."
    if GRADIENT_ERROR.search(cause):
        fix = "Its weights run without gradients. Use a tensor's gradient only if it requires_grad."
    return UnreadableInputError(
        f"model: The network raised {type(error).__name__}{location}: {cause}", fix
    )


@contextmanager
def translate_network_errors(shape: Sequence[int]) -> Iterator[None]:
    """Raise the errors of a block that runs a network as those of `explain_network_error`."""
    try:
        yield
    except UsageError, RunError:
        raise
    except Exception as error:
        raise explain_network_error(error, shape) from None


@torch.inference_mode(False)
@torch.enable_grad()  # Reveals networks that disable gradients inside. The weights get none.
def examine_network(
    network: nn.Module, image_CHW: Tensor, output: OutputKind | None = None
) -> tuple[nn.Module, OutputKind]:
    """Find out how a network must be called and where its logits are, and wrap it if necessary.

    The result is a module that maps batches to logits (B, K), and their output kind. The kind is
    "softmax" if `output` is None, for a segmenter, and if a single logit was expanded to two.
    `UnreadableInputError` means that the network cannot read an image of this shape.
    """
    trial = _NetworkTrial(network, image_CHW)
    if trial.is_segmenter:
        if is_feature_output(trial.first_output, network):
            raise UsageError(
                f"model: The network returns maps {tuple(trial.first_output.shape)} of features, "
                "not class logits. Add a classifier head."
            )
        return Segmenter(trial.build_consistent_module([])), "softmax"
    steps = find_steps_to_logits(trial.first_output, trial.run_image, network, output)
    if output is None or expand_binary_logit in steps:
        output = "softmax"
    module = trial.build_consistent_module(steps)
    if output == "softmax" and ends_in_softmax(trial.first_output):
        module = trial.skip_final_softmax(module)
    return module, output


class _NetworkTrial:
    """Runs a network on three trial images: the user's image, noise, and a darker first image."""

    def __init__(self, network: nn.Module, image_CHW: Tensor):
        self._network = network
        self._is_random = False
        self._needs_gradients = False
        self._weight_dtype = get_module_dtype(network)
        self._input_dtype = self._weight_dtype
        images_ICHW = _make_trial_images(image_CHW)
        self._images_ICHW = images_ICHW.to(get_module_device(network), self._weight_dtype)

        raw_output = self._run_with_first_working_dtype()
        self.is_segmenter = is_segmentation_output(raw_output)
        is_tensor = isinstance(raw_output, Tensor)
        self._select_output: OutputStep = (
            extract_logit_maps
            if self.is_segmenter or is_tensor
            else build_logits_selector(raw_output)
        )
        self.first_output: Tensor = self._select_output(raw_output)
        self._has_usable_output = self.is_segmenter or (is_tensor and self.first_output.ndim == 2)

    def run_image(self, index: int, forced_probability: float | None = None) -> Tensor:
        """Return the traced output tensor for one trial image; see `OperationTracer`."""
        return self._select_output(self._trace(index, forced_probability))

    def build_consistent_module(self, steps: Sequence[OutputStep]) -> nn.Module:
        """Return the fastest module whose output for an image is the same in every batch.

        The module applies `steps` to the output. It is the network itself if the network needs no
        wrapper. Raises UsageError if the output is random.
        """
        if self.first_output.requires_grad and not self._needs_gradients:
            self._needs_gradients = self._fails_without_gradients()
        is_frozen = has_frozen_layer(self.first_output) or not has_gradient(self.first_output)
        stops = self._find_gradient_stops() if is_frozen else frozenset()
        input_dtype = None if self._input_dtype == self._weight_dtype else self._input_dtype
        wrap = partial(
            LogitsOf,
            self._network,
            [self._select_output, *steps],
            detach_input=is_frozen and not stops,
            input_dtype=input_dtype,
            needs_gradients=self._needs_gradients,
            gradient_stops=stops,
            has_frozen_branch=is_frozen and has_gradient(self.first_output),
            has_backward_rules=is_frozen and stops_only_factors(self.first_output),
        )
        needs_wrapper = not self._has_usable_output or steps or is_frozen or input_dtype
        direct = wrap() if needs_wrapper or self._needs_gradients else self._network
        copying = wrap(copy_input=True)
        one_at_a_time = wrap(copy_input=True, one_at_a_time=True)

        # Dynamic quantisation uses one scale for a whole batch, so its images affect each other.
        operations = iter_all_operations(self.first_output)
        mixes_images = any("dynamic" in operation.name for operation in operations)
        candidates = [one_at_a_time] if mixes_images else [direct, copying, one_at_a_time]

        expected = copying(self._images_ICHW[:1])
        module = next(
            (
                candidate
                for candidate in candidates
                if self._is_batch_independent(candidate, expected)
            ),
            None,
        )
        if module not in (None, one_at_a_time) and self._reacts_to_brighter_image(copying):
            module = one_at_a_time
            module.reads_range_of_batch = True
            self._is_random = True  # A network that remembers its inputs reacts in the same way.
        if module is None or not self._is_repeatable(copying, expected):
            raise UsageError(
                "model: The network returns a different output each time for the same image, so it "
                "cannot be explained. Switch off any dropout, noise or running statistics that are "
                "active in eval mode."
            )
        return module

    @torch.no_grad()
    def skip_final_softmax(self, module: nn.Module) -> nn.Module:
        """Return a module that gives the logits before the softmax, or `module` if that fails."""
        skipping = skip_softmax(module, self._select_output, self.first_output.numel())
        for x_BCHW in (self._images_ICHW[:1], self._images_ICHW):
            try:
                logits_BK = skipping(x_BCHW.clone())
            except RuntimeError as error:
                if is_out_of_memory(error):
                    raise
                return module
            if not _is_close(logits_BK.softmax(1), module(x_BCHW.clone()).softmax(1)):
                return module
        return skipping

    def _run_with_first_working_dtype(self) -> Any:
        """Return the raw output for the first image, and remember the input dtype that worked.

        If no dtype works, it raises UnreadableInputError, or UsageError if the network does read a
        batch of two images.
        """
        errors: list[Exception] = []
        dtypes = (self._weight_dtype, torch.float32, torch.float64, torch.float16)
        for dtype in dict.fromkeys(dtypes):
            self._input_dtype = dtype
            try:
                return self._trace(0)
            except Exception as error:
                if isinstance(error, UsageError) or is_out_of_memory(error):
                    raise
                if GRADIENT_ERROR.search(str(error)) and not self._needs_gradients:
                    self._needs_gradients = True
                    return self._run_with_first_working_dtype()
                errors.append(error)
        cause = format_one_line(errors[0])
        try:
            self._network(self._images_ICHW[:2])
        except Exception:
            if DEVICE_ERROR_PATTERN.search(cause):
                device = self._images_ICHW.device
                raise UsageError(describe_device_error(device, cause)) from None
            raise explain_network_error(errors[0], self._images_ICHW.shape[1:]) from None
        raise UsageError(
            f"model: The network reads a batch of several images but not a single image ({cause}), "
            "so its outputs may depend on the other images in a batch. Give its batch norms "
            "running statistics, or export it with a dynamic batch size."
        )

    def _find_gradient_stops(self) -> GradientStops:
        """Return the stops of a network with layers, if the gradient is whole without them."""
        if not any(weight.ndim > 1 for weight in self._network.parameters()):
            return frozenset()
        x_1CHW = self._images_ICHW[:1].to(self._input_dtype, copy=True).requires_grad_()
        try:
            with ignore_gradient_stops(None) as stops:
                traced, output = self._trace(0), self._network(x_1CHW.clone())
            torch.autograd.grad(self._select_output(output).sum(), x_1CHW)
        except Exception as error:  # The network may leave PyTorch, or use inference mode.
            if is_out_of_memory(error):
                raise
            return frozenset()
        finally:
            detach_stored_tensors(self._network)
        return frozenset(() if has_frozen_layer(self._select_output(traced)) else stops)

    def _fails_without_gradients(self) -> bool:
        """Check a network that has asked for the gradients of a tensor itself."""
        try:
            with torch.inference_mode():
                self._network(self._images_ICHW[:1].to(self._input_dtype, copy=True))
        except RuntimeError as error:
            return not is_out_of_memory(error)
        return False

    def _trace(self, index: int, forced_probability: float | None = None) -> Any:
        """Run one trial image alone under an `OperationTracer`, and return the raw output."""
        x_1CHW = self._images_ICHW[index : index + 1].to(self._input_dtype, copy=True)
        if self._needs_gradients:
            x_1CHW = x_1CHW.requires_grad_().clone()
        generators_before = _read_generator_states()
        with OperationTracer(x_1CHW, forced_probability) as tracer:
            output = self._network(x_1CHW)
        self._is_random |= tracer.is_random or _read_generator_states() != generators_before
        return output

    def _is_repeatable(self, module: nn.Module, expected: Tensor) -> bool:
        """Return whether repeated runs on the first image all reproduce `expected`."""
        if not self._is_random:
            return True
        return all(
            _is_close(module(self._images_ICHW[:1]), expected) for _ in range(N_RANDOMNESS_CHECKS)
        )

    @torch.no_grad()
    def _reacts_to_brighter_image(self, module: nn.Module) -> bool:
        """Return whether a dark image's output changes beside an image with far larger values.

        That reveals code such as `if x.max() > 1: x = x / 255`, which decides for a whole batch.
        """
        dark_CHW, bright_CHW = self._images_ICHW[2], BRIGHTNESS_FACTOR * self._images_ICHW[0]
        try:
            beside_dark, beside_bright = (
                extract_logit_maps(module(torch.stack([other_CHW, dark_CHW])))[1:]
                for other_CHW in (dark_CHW, bright_CHW)
            )
        except Exception as error:  # A network may insist on its range of values.
            if is_out_of_memory(error):
                raise
            return False
        return not _is_close(beside_bright, beside_dark)

    def _is_batch_independent(self, module: nn.Module, expected: Tensor) -> bool:
        """Return whether a module reproduces `expected` in batches like those of the engine.

        These batches are channels-last, and the module must not change them in place.

        An exception of the module gives False, except that an out-of-memory error is re-raised.
        """
        outputs = []
        for other_index in (1, 2):
            x_BCHW = self._images_ICHW[[other_index, 0]].to(memory_format=torch.channels_last)
            version_before = x_BCHW._version
            try:
                outputs.append(extract_logit_maps(module(x_BCHW))[1:])
            except Exception as error:
                if is_out_of_memory(error):
                    raise
                return False
            if x_BCHW._version != version_before:
                return False
        return _is_close(*outputs) and _is_close(outputs[0], expected, BATCH_TOLERANCE)


def _read_generator_states() -> tuple[object, ...]:
    """Return the states of the global generators of Python and NumPy, which no tracer sees."""
    _, keys, *position = np.random.get_state()
    return random.getstate(), np.asarray(keys).tobytes(), position


def _make_trial_images(image_CHW: Tensor) -> Tensor:
    """Stack the image, uniform noise with the same range, and the image divided by ten.

    An image with one constant value is first replaced by noise, from that value to that value plus
    1.
    """
    low, high = image_CHW.aminmax()
    has_contrast = high > low
    noise_CHW = torch.rand(image_CHW.shape, generator=torch.Generator().manual_seed(0))
    noise_CHW = low + noise_CHW * (high - low if has_contrast else 1)
    if not has_contrast:  # An image of a single colour would reveal little.
        image_CHW = noise_CHW.flip(-1)
    return torch.stack([image_CHW, noise_CHW, image_CHW / 10])


def _is_close(actual: Tensor, expected: Tensor, tolerance: float = EXACT_TOLERANCE) -> bool:
    """Return whether outputs agree up to a fraction of the largest logit, or up to rounding.

    Different shapes give False. NaNs at the same position count as equal.
    """
    if actual.shape != expected.shape:
        return False
    if actual.is_floating_point():
        tolerance = max(tolerance, 16 * torch.finfo(actual.dtype).eps)
    expected = expected.detach().cpu().double()
    largest = float(expected.nan_to_num(0, 0, 0).abs().max())
    return torch.allclose(
        actual.cpu().double(), expected, rtol=0, atol=tolerance * largest, equal_nan=True
    )
