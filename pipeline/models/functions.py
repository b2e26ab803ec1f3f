"""Explain any function from an image to a number, for models that no other loader supports."""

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

from ..core.facts import GIVEN
from ..errors import UsageError
from .examination import UnreadableInputError, examine_network
from .layers import make_example_image
from .model import Model
from .preprocessing import build_resize_config
from .questions import Question, QuestionNetwork
from .settings import Device, OutputKind, Plugins
from .sources import OUTPUT_KEY

SIDE_MULTIPLE_PX = 56
"""Grids of 7, 8 and 14 patches all divide a side that is a multiple of this length."""

ImageFunction = Callable[[Image.Image], Any]
"""Takes a PIL image and returns a value that `float` accepts."""


class FunctionOf(nn.Module):
    """Wraps a function of a PIL image as a module that takes batches."""

    def __init__(self, function: ImageFunction):
        super().__init__()
        self.function = function
        # Callers find the device and dtype for their images from a module's first parameter.
        self.device = nn.Parameter(torch.zeros(1), requires_grad=False)

    def forward(self, x_BCHW: Tensor) -> Tensor:
        """Call the function on each image, rounded to 8 bits.

        The pixels range from 0 to 1. The results (B, 1) have no gradient.
        """
        pixels_BHWC = (x_BCHW.detach().float() * 255).round().clamp(0, 255).byte().movedim(1, 3)
        results = [self._call_function(pixels_HWC) for pixels_HWC in pixels_BHWC.cpu().numpy()]
        return torch.tensor(results, device=x_BCHW.device)[:, None]

    def _call_function(self, pixels_HWC: np.ndarray) -> float:
        """Pass one 8-bit image to the function as a PIL image, and return the result as a float.

        Raises UsageError if `float` does not accept the result.
        """
        pixels = pixels_HWC[..., 0] if pixels_HWC.shape[2] == 1 else pixels_HWC
        result: Any = self.function(Image.fromarray(np.ascontiguousarray(pixels)))
        try:
            return float(result)
        except TypeError, ValueError, RuntimeError:
            name = getattr(self.function, "__name__", "model")
            raise UsageError(
                f"{name}: The function returns {type(result).__name__}, not a number. Make it "
                "return one float per image."
            ) from None


class Score(QuestionNetwork):
    """Uses the result of a function, from 0 to 1, as the value to explain."""

    answer_kind: ClassVar[str] = "score"

    def compute_values(self, x_BCHW: Tensor, questions: Sequence[Question]) -> Tensor:
        """Return the function's results. Raises UsageError if one is outside the range 0 to 1."""
        value_B = self.network(x_BCHW)[:, 0]
        is_invalid_B = ~((value_B >= 0) & (value_B <= 1))  # NaN is invalid too.
        if is_invalid_B.any():
            raise UsageError(
                f"model: The function returns {float(value_B[is_invalid_B][0]):g}, not a number "
                "from 0 to 1. To allow any number, set output='scalar' in Python, or "
                "model.output=scalar in a command."
            )
        return value_B

    def compute_trial_values(self, x_BCHW: Tensor) -> Tensor:
        """Return the wrapped function's result for each image (B,), as `compute_values` does."""
        return self.compute_values(x_BCHW, ())


def wrap_function_module(
    module: FunctionOf, image_CHW: Tensor, output: OutputKind | None
) -> tuple[nn.Module, OutputKind]:
    """Test a wrapped function, and return the module that a `Model` should hold for it.

    It returns `(module, "scalar")` if `output` is "scalar". For any other `output`, including
    "sigmoid" and None, it returns `(Score(module), "softmax")`. `Score` is the wrapper that treats
    the function's result as the probability of yes in a classifier with the classes no and yes.
    """
    try:
        examine_network(module, image_CHW, "scalar")
    except UnreadableInputError as error:
        raise UnreadableInputError(
            error.problem,
            "A function must take a PIL image and return a number. To explain a network, pass its "
            "module instead of a function.",
        ) from None
    if output == "scalar":
        return module, output
    return Score(module), "softmax"


@dataclass(frozen=True, kw_only=True)
class FunctionModel:
    """Loads a function that takes a PIL image and returns a number.

    The setting `plugins` must allow the function's package.
    """

    # The function, as <package>.<module>.<name>. It must return a number from 0 to 1.
    function: str
    # The height of the images that the function receives, in pixels.
    height: int = 224
    # The width of the images that the function receives, in pixels.
    width: int = 224
    # Set this to scalar if the function can return any number, and then do not set answer.
    output: Literal["scalar"] | None = None
    # Increase this number to compute all rows again. Only `run` notices an edit.
    version: int = 1
    # The model's name in rows and figures. null uses the function's name.
    label: str | None = None

    def load(self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()) -> Model:
        """Import the function, test it on one image, and wrap it as a model.

        The precision is ignored, because the function receives 8-bit images.
        """
        size = (3, self.height, self.width)
        function = import_plugin_callable("model.function", self.function, plugins)
        image_CHW = make_example_image(size)[0].sigmoid()
        module, output = wrap_function_module(FunctionOf(function).eval(), image_CHW, self.output)
        return Model(
            module=module,
            preprocessing=build_resize_config(size),
            device=torch.device(device),
            name=self.label or self.function.rpartition(".")[2],
            weights_hash=hashlib.sha256(f"{self.function} {self.version}".encode()).hexdigest(),
            output=output,
            sources={OUTPUT_KEY: GIVEN},
        )


def import_plugin_callable(setting: str, path: str, plugins: Plugins) -> Callable[..., Any]:
    """Import a function or class from one of the user's packages."""
    prefix = f"{setting}={path!r}"
    package = path.partition(".")[0]
    if package not in plugins:
        raise UsageError(
            f"{prefix}: This package may not be imported. Allow it with plugins=[{package}]."
        )
    module_name, _, name = path.rpartition(".")
    try:  # Any other exception is a bug in the package, and its traceback shows where.
        imported = getattr(importlib.import_module(module_name), name)
    except (ImportError, AttributeError, ValueError) as error:
        raise UsageError(
            f"{prefix}: The import failed ({error}). Check the spelling, and that the package is "
            "installed or on PYTHONPATH."
        ) from None
    if not callable(imported):
        raise UsageError(f"{prefix} is not callable. Give the path of a function or a class.")
    return imported


def resize_for_patch_grids(image: Image.Image) -> Tensor:
    """Resize an image as little as possible, so that the usual grids cut it into equal patches.

    It returns an RGB tensor (C, H, W) from 0 to 1, whose sides are multiples of `SIDE_MULTIPLE_PX`.
    """
    sides = [max(1, round(side / SIDE_MULTIPLE_PX)) * SIDE_MULTIPLE_PX for side in image.size]
    return to_tensor(image.convert("RGB").resize(sides, Image.Resampling.BICUBIC))
