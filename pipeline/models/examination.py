"""One look at a network before anything stands on its answers: what it gives, and on what that
depends.

A few images are asked about alone and in different company. A network whose answer to one depends
on others, or that cannot read the engine's batches, is asked as it can be (`LogitsOf`); one that
says something else each time is refused.
"""

from collections.abc import Iterable, Sequence
from typing import Any

import torch
from torch import Tensor, nn

from pipeline.errors import UsageError
from pipeline.models import OutputKind
from pipeline.models.layers import get_module_device, get_module_dtype
from pipeline.models.outputs import (
    OperationTracer,
    build_logits_selector,
    expand_binary_logit,
    find_steps_to_logits,
    has_gradient,
    is_feature_output,
    iter_all_operations,
)
from pipeline.models.questions import LogitsOf, OutputStep, QuestionNetwork
from pipeline.models.segmenters import Segmenter, extract_logit_maps, is_segmentation_output
from pipeline.system.error_messages import format_one_line

AGAIN = 32
"""How often a network is asked that draws random numbers, which may change its answer seldom."""
EXACT, BATCH_TOLERANCE = 1e-5, 0.02
"""Of the largest logit, by what an answer may differ beside other images, and from that alone."""


class UnreadableInputError(UsageError):
    """A network cannot read images of this shape."""


@torch.inference_mode(False)
@torch.enable_grad()  # which some networks switch off inside; weights are frozen
def examine_network(
    network: nn.Module, image_CHW: Tensor, output: OutputKind | None = None
) -> tuple[nn.Module, OutputKind]:
    """The network itself, or around it what asks it as it can be asked and finds its logits (B, K),
    and what they are; of one that gives maps, a segmenter.

    `image_CHW`: such as it is going to read; `output`: None where nobody has said. Raises
    UsageError for an answer that is not clear, or not the same each time.
    """
    trial = _Trial(network, image_CHW)
    if trial.is_segmented:
        if is_feature_output(trial.first, network):
            raise UsageError(
                f"model: it gives maps {tuple(trial.first.shape)} of features, which no classifier "
                "has read"
            )
        return Segmenter(trial.steady([])), "softmax"
    steps = find_steps_to_logits(trial.first, trial.row, network, output)
    return trial.steady(steps), "softmax" if expand_binary_logit in steps else output or "softmax"


@torch.no_grad()
def describe_internal_normalisation(
    network: nn.Module, image_CHW: Tensor, mean: Iterable[float]
) -> str | None:
    """What to tell where nobody takes a mean out of images but the network itself: what its first
    layer is given for black pixels is not 0."""
    if any(mean) or isinstance(network, QuestionNetwork):
        return None
    x_1CHW = torch.zeros_like(
        image_CHW, device=get_module_device(network), dtype=get_module_dtype(network)
    )[None]
    try:
        with OperationTracer(x_1CHW) as trace:
            network(x_1CHW)
    except Exception:  # whoever explains something in black is told
        return None
    if trace.fed is None or not trace.fed.dequantize().any():
        return None
    return (
        "model: it normalises images itself, so masking=zero hides pixels in black and not in the "
        "mean colour; to change that, normalise them before (`transform`, model.preprocessing)"
    )


class _Trial:
    """A network and three images: the one that is given, noise of its range, and the first darker.

    `first`: its logits, or what they are made of, for the first; `pick`: the step to them.
    """

    def __init__(self, network: nn.Module, image_CHW: Tensor):
        self.network, self.is_random = network, False
        low, high = image_CHW.aminmax()
        noise_CHW = torch.rand(image_CHW.shape, generator=torch.Generator().manual_seed(0))
        noise_CHW = low + noise_CHW * (high - low if high > low else 1)
        first_CHW = image_CHW if high > low else noise_CHW.flip(-1)  # one colour says little
        images = first_CHW, noise_CHW, first_CHW / 10
        self.usual = get_module_dtype(network)
        self.x_ICHW = torch.stack(images).to(get_module_device(network), self.usual)
        given = self._given()
        self.is_segmented = is_segmentation_output(given)
        plain = self.is_segmented or isinstance(given, Tensor)
        self.pick: OutputStep = extract_logit_maps if plain else build_logits_selector(given)
        self.first: Tensor = self.pick(given)
        self.is_bare = plain and (self.is_segmented or self.first.ndim == 2)

    def _given(self) -> Any:
        """What it gives for the first image, in the first type of numbers that it reads."""
        failed: list[Exception] = []
        for dtype in dict.fromkeys((self.usual, torch.float32, torch.float64, torch.float16)):
            self.dtype = dtype
            try:
                return self._alone(0)
            except (UsageError, torch.OutOfMemoryError):
                raise
            except Exception as error:
                failed.append(error)
        said = format_one_line(failed[0])
        try:
            self.network(self.x_ICHW[:2])
        except Exception:
            raise UnreadableInputError(
                f"model: it cannot read an image of {tuple(self.x_ICHW.shape[1:])}: {said}; resize "
                "it (`transform`, or model.preprocessing.input_size), and check model.kwargs"
            ) from None
        raise UsageError(
            f"model: it reads several images at once and none alone ({said}), so that answers may "
            "depend on neighbours: batch norms need running statistics, an export a dynamic batch"
        )

    def _alone(self, image: int, **changed: float) -> Any:
        x_1CHW = self.x_ICHW[image : image + 1].to(self.dtype, copy=True)
        # TorchScript tries its optimisations out by operations that would be traced
        with torch.jit.optimized_execution(False), OperationTracer(x_1CHW, **changed) as trace:
            found = self.network(x_1CHW)
        self.is_random |= trace.is_random
        return found

    def row(self, image: int, **changed: float) -> Tensor:
        """What it gives for one of the images alone; see `Traced` for what can be `changed`."""
        return self.pick(self._alone(image, **changed))

    def steady(self, steps: Sequence[OutputStep]) -> nn.Module:
        """What gives the same for an image alone and in any company: the network itself, if it does
        so and has nothing around its logits."""
        how: dict[str, Any] = {"frozen": not has_gradient(self.first)}
        if self.dtype != self.usual:
            how["dtype"] = self.dtype
        steps = [self.pick, *steps]
        alone = LogitsOf(self.network, steps, copies=True, **how)
        ways: list[nn.Module] = [LogitsOf(self.network, steps, copies=True, apart=True, **how)]
        if not any(
            "dynamic" in one.name for one in iter_all_operations(self.first)
        ):  # a scale for all rows
            bare = self.is_bare and len(steps) == 1 and how == {"frozen": False}
            ways = [self.network if bare else LogitsOf(self.network, steps, **how), alone, *ways]
        expected = alone(self.x_ICHW[:1])
        module = next((one for one in ways if self._is_steady(one, expected)), None)
        again = range(AGAIN if self.is_random else 0)
        if module is None or any(not _same(alone(self.x_ICHW[:1]), expected) for _ in again):
            raise UsageError(
                "model: it says something else each time about the same image, so nothing it says "
                "can be explained; is dropout or noise on in eval mode?"
            )
        return module

    def _is_steady(self, module: nn.Module, expected: Tensor) -> bool:
        """As the engine asks it: in a batch, channels last, which it leaves as it is."""
        found = []
        for other in (1, 2):
            x_BCHW = self.x_ICHW[[other, 0]].to(memory_format=torch.channels_last)
            before = x_BCHW._version
            try:
                found.append(extract_logit_maps(module(x_BCHW))[1:])
            except torch.OutOfMemoryError:
                raise
            except Exception:
                return False
            if x_BCHW._version != before:
                return False
        return _same(*found) and _same(found[0], expected, BATCH_TOLERANCE)


def _same(found: Tensor, expected: Tensor, share: float = EXACT) -> bool:
    """Whether answers differ by no more than a share of the largest logit, or their rounding."""
    if found.shape != expected.shape:
        return False
    share = max(share, 16 * torch.finfo(found.dtype).eps if found.is_floating_point() else 0)
    found, expected = found.double(), expected.double()
    most = float(expected.nan_to_num(0, 0, 0).abs().max())
    return torch.allclose(found, expected, rtol=0, atol=share * most, equal_nan=True)
