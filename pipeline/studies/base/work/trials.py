"""Judge the user's code by what it returns for one real image.

No analysis of the source sees a retrained explainer or a patched library, but a result shows both.
"""

import hashlib
import io
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass, fields, replace
from functools import cached_property
from importlib.metadata import version
from typing import ClassVar, Literal, Self

import numpy as np
import torch
from torch import Tensor

from ....core.storage.provenance import StoredSettings
from ....core.storage.trials import TOLERANCE, Trial
from ....core.system.devices import describe_device
from ....core.system.torch_state import preserve_torch_settings
from ....models import Model
from .reference import NUDGE_FACTOR, count_mantissa_bits, make_noise, measure_error, nudge

SKETCH_SIZE = 64
OTHER_SEEDS = 3
"""Two random values of a metric can agree by chance, so several are drawn."""


@dataclass(frozen=True, kw_only=True, eq=False)
class TrialImage:
    """All inputs of a trial. They are stored, so that it does not depend on the data set.

    Attributes:
        key: The sample's key, which seeds the random numbers.
        annotations: The labels and masks that a metric's function asks for.
    """

    key: str
    image_CHW: Tensor
    regions_HW: Tensor
    target: int
    annotations: dict[str, Tensor]

    @cached_property
    def content(self) -> bytes:
        """The serialised inputs, which hold only plain values and tensors."""
        values = {entry.name: getattr(self, entry.name) for entry in fields(self)}
        torch.save(values | {"regions_HW": self.regions_HW.int()}, buffer := io.BytesIO())
        return buffer.getvalue()

    @cached_property
    def name(self) -> str:
        """A hash of the inputs."""
        tensors = (self.image_CHW, self.regions_HW, *self.annotations.values())
        parts = [repr((self.key, self.target)).encode(), *(x.numpy().tobytes() for x in tensors)]
        return hashlib.sha256(b"".join(parts)).hexdigest()[:16]

    @classmethod
    def decode(cls, content: bytes) -> Self:
        """Read a `content` without running any code."""
        values = torch.load(io.BytesIO(content), weights_only=True)
        return cls(**values | {"regions_HW": values["regions_HW"].long()})


@dataclass(frozen=True, kw_only=True)
class Subject(ABC):
    """A function, plugin or network of the user, together with the model that it needs.

    Attributes:
        setting: The key that names it, such as `methods.ours`.
        key: A hash of the settings, the source code and the weights that determine its results.
        has_declared_version: Whether `code_version` alone decides if its rows are kept.
        must_succeed: Whether it is refused if it fails on every tried image.
        is_from_caller: Whether it is a copy of an object that a Python call has passed.
    """

    role: ClassVar[Literal["network", "method", "metric"]]
    tolerance: ClassVar[float] = TOLERANCE
    setting: str
    key: str
    model: Model
    has_declared_version: bool = False
    must_succeed: bool = False
    is_from_caller: bool = False

    @property
    def needs_trial(self) -> bool:
        """Whether a run calls the code before its first image."""
        return not self.has_declared_version

    @property
    def is_plugin(self) -> bool:
        """Whether it is a plugin's method, which the dry run of the settings calls too."""
        return self.role == "method" and not self.must_succeed

    @abstractmethod
    def compute(self, image: TrialImage) -> Tensor:
        """Call the code once, and return a sketch of the result. Errors become UsageError."""

    def ignores_model(self, image: TrialImage, trial: Trial) -> bool:
        """Check, after a call, whether the code explains another network than the model."""
        return False

    def check_results(self, image: TrialImage, trial: Trial) -> Trial:
        """Return the trial to store, or raise UsageError if the run would misread the results."""
        return trial

    def check_trial(self, trial: Trial, stored: Sequence[StoredSettings]) -> None:
        """Raise UsageError if the calls have revealed something that would falsify a result.

        `stored` describes the rows that the run directory already holds.
        """
        return

    @property
    def source(self) -> str:
        """The hash of any source code that is not part of `key`."""
        return ""

    @property
    def environment(self) -> dict[str, str]:
        """What may change a result although the code is the same."""
        device = self.model.device
        return {
            "device": device.type,
            "processor": describe_device(str(device)),
            "host": str(getattr(torch.cpu, "get_capabilities", dict)().get("cpu_name")),
            "instructions": torch.backends.cpu.get_cpu_capability(),
            "torch": version("torch"),
            "numpy": np.__version__,
        }

    def run(self, image: TrialImage, threads: int) -> Tensor:
        """Call the code with a number of threads."""
        with preserve_torch_settings():
            if threads != torch.get_num_threads():
                torch.set_num_threads(threads)
            if self.model.device.type == "cuda":  # Iterations can amplify the order of a sum.
                torch.backends.cudnn.deterministic = True
            return self.compute(image)

    def agrees(self, values: Tensor, trial: Trial) -> bool:
        """Check whether a result equals that of a trial within the tolerance."""
        return measure_error(values, torch.tensor(trial.values)) <= self.tolerance

    def measure_difference(self, image: TrialImage, values: Tensor, trial: Trial) -> float:
        """Return the relative error of a result, or 0 if rounding may explain it."""
        if (error := measure_error(values, torch.tensor(trial.values))) <= self.tolerance:
            return 0.0
        nudged_CHW = nudge(image.image_CHW, count_mantissa_bits(self.model.dtype))
        noise = measure_error(self.run(replace(image, image_CHW=nudged_CHW), trial.threads), values)
        return 0.0 if error <= NUDGE_FACTOR * noise else error

    def depends_on_seed(self, image: TrialImage, threads: int, values: Tensor) -> bool:
        """Check whether other random numbers change the `values` of an image."""
        reseeded = (replace(image, key=f"{image.key}.{seed}") for seed in range(OTHER_SEEDS))
        errors = (measure_error(self.run(other, threads), values) for other in reseeded)
        return any(error > self.tolerance for error in errors)


def sketch_values(values: Tensor) -> Tensor:
    """Compress many values into their mean and a few random projections."""
    values = values.detach().cpu().double().flatten().nan_to_num(0, 0, 0)
    if len(values) <= SKETCH_SIZE:
        return values
    weighted = (values - values.mean()) * make_noise(values.shape)
    sums = torch.bincount(torch.arange(len(values)) % SKETCH_SIZE, weighted)
    return torch.cat([sums, values.mean()[None]])
