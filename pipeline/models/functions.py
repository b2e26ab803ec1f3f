"""Any function from an image to a number, for models that nothing else here can load."""

import hashlib
import importlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Literal

import numpy as np
import torch
from PIL import Image
from torch import Tensor, nn
from torchvision.transforms.functional import to_tensor

from pipeline.errors import UsageError
from pipeline.models import Device, Model, OutputKind, Plugins, build_resize_config
from pipeline.models.examination import UnreadableInputError, examine_network
from pipeline.models.layers import make_example_image
from pipeline.models.questions import Question, QuestionNetwork

EVEN = 56
"""Grids of 7, 8 and 14 patches divide sides that are multiples of it."""
Function = Callable[[Image.Image], Any]  # a number


class FunctionOf(nn.Module):
    """Images (B, C, H, W) of 0 to 1 to numbers (B, 1), asked one by one as PIL images."""

    def __init__(self, function: Function):
        super().__init__()
        self.function = function
        self.device = nn.Parameter(torch.zeros(1), requires_grad=False)  # where images are

    def forward(self, x_BCHW: Tensor) -> Tensor:
        """What the function says of each."""
        levels_BHWC = (x_BCHW.detach().float() * 255).round().clamp(0, 255).byte().movedim(1, 3)
        found = [self._number(one_HWC) for one_HWC in levels_BHWC.cpu().numpy()]
        return torch.tensor(found, device=x_BCHW.device)[:, None]

    def _number(self, levels_HWC: np.ndarray) -> float:
        levels = levels_HWC[..., 0] if levels_HWC.shape[2] == 1 else levels_HWC
        given: Any = self.function(Image.fromarray(np.ascontiguousarray(levels)))
        try:
            return float(given)
        except (TypeError, ValueError, RuntimeError):
            name = getattr(self.function, "__name__", "model")
            raise UsageError(f"{name}: it gives {type(given).__name__}, not a number") from None


class Score(QuestionNetwork):
    """v is what the function says, 0 to 1."""

    answer_kind: ClassVar[str] = "score"

    def values(self, x_BCHW: Tensor, questions: Sequence[Question]) -> Tensor:
        """See the class. Raises UsageError for other numbers."""
        value_B = self.network(x_BCHW)[:, 0]
        wrong_B = ~((value_B >= 0) & (value_B <= 1))
        if wrong_B.any():
            raise UsageError(
                f"model: the function gives {float(value_B[wrong_B][0]):g}, not a number from 0 to "
                "1; for others give output='scalar' (model.output=scalar)"
            )
        return value_B

    def compute_trial_values(self, x_BCHW: Tensor) -> Tensor:
        """The same."""
        return self.values(x_BCHW, ())


def wrap_function_module(
    module: FunctionOf, image_CHW: Tensor, output: OutputKind | None
) -> tuple[nn.Module, OutputKind]:
    """What can be asked of a function. Raises UsageError for one that says something else about an
    image each time."""
    try:
        examine_network(module, image_CHW, "scalar")
    except UnreadableInputError as error:
        said = "a function is given a PIL image and returns a number: for a network give its module"
        raise UnreadableInputError(f"{str(error).partition('; resize')[0]}; {said}") from None
    return (module, output) if output == "scalar" else (Score(module), "softmax")


@dataclass(frozen=True, kw_only=True)
class FunctionModel:
    """A function of a package that `plugins` allows. It takes a PIL image of `height` x `width`
    pixels and returns a number."""

    function: str  # <package>.<module>.<name>; it returns a number of 0 to 1
    height: int = 224  # of the images that it is given
    width: int = 224
    output: Literal["scalar"] | None = None  # scalar: it returns any number; leave answer out then
    version: int = 1  # raise it when the function computes something else
    label: str | None = None  # name in rows and figures; null: the function's

    def load(self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()) -> Model:
        """Raises UsageError for a function that is not there, or not allowed."""
        size = 3, self.height, self.width
        module, output = wrap_function_module(
            FunctionOf(import_plugin_callable("model.function", self.function, plugins)).eval(),
            make_example_image(size)[0].sigmoid(),
            self.output,
        )
        return Model(
            module=module,
            preprocessing=build_resize_config(size),
            device=torch.device(device),
            name=self.label or self.function.rpartition(".")[2],
            weights_hash=hashlib.sha256(f"{self.function} {self.version}".encode()).hexdigest(),
            output=output,
        )


def import_plugin_callable(setting: str, path: str, plugins: Plugins) -> Callable[..., Any]:
    """A function or class of a package that `plugins` allows. Raises UsageError for others, and for
    one that is not there."""
    said, package = f"{setting}={path!r}", path.partition(".")[0]
    if package not in plugins:
        raise UsageError(f"{said} is not imported: allow it with plugins=[{package}]")
    place, _, name = path.rpartition(".")
    try:  # any other error is the package's own, whose traceback says where
        found = getattr(importlib.import_module(place), name)
    except (ImportError, AttributeError, ValueError) as error:
        raise UsageError(f"{said}: {error}") from None
    if not callable(found):
        raise UsageError(f"{said} is no function")
    return found


def resize_for_patch_grids(image: Image.Image) -> Tensor:
    """A picture (C, H, W) of 0 to 1 as large as it is, but for what keeps equal patches out."""
    sides = [max(1, round(side / EVEN)) * EVEN for side in image.size]
    return to_tensor(image.convert("RGB").resize(sides, Image.Resampling.BICUBIC))
